//! The stamp on a copy of a volume, which shows whether its files are those that were last written.
//!
//! The stamp is on the volume's directory, and so goes back in time with its disk. The state has a
//! record of it. It rises only on the leader's order, and only on a copy that is not behind that
//! record, so an older copy never catches up. Writes after the last rise are not covered.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::data::DataMount;
use super::volume::{CopyMark, VolumeId, VolumeIdentity};
use crate::name::{NodeName, TaskName};
use crate::time::{Millis, Timestamp};

/// How many earlier branches a stamp names. Internal.
const FORKS_KEPT: usize = 8;

/// A point in the history of a copy's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataStamp {
    /// New at each restore, move and consent.
    pub branch: u64,
    generation: u64,
    /// When the leader ordered it.
    pub at: Timestamp,
    /// The earlier branches, newest first, each with its last generation.
    forks: Vec<(u64, u64)>,
}

/// How the stamp on a copy relates to its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StampRelation {
    Same,
    /// The servers lack a rise, since its reply was lost or they were reverted.
    Newer,
    Older,
    /// Neither has all the writes of the other.
    Forked,
    /// The directory has no stamp, as when its disk is not mounted.
    Absent,
}

impl StampRelation {
    /// Whether the copy has all writes that the record knows of.
    pub fn is_whole(self) -> bool {
        matches!(self, Self::Same | Self::Newer)
    }
}

impl DataStamp {
    /// The first stamp of a branch, which continues the data of `parent`.
    pub fn begin(parent: Option<&Self>, branch: u64, now: Timestamp) -> Self {
        let Some(parent) = parent else {
            return Self { branch, generation: 0, at: now, forks: Vec::new() };
        };
        let forks = parent.line().take(FORKS_KEPT).collect();
        Self { branch, forks, ..parent.raised(now) }
    }

    fn raised(&self, now: Timestamp) -> Self {
        let generation = self.generation.saturating_add(1);
        Self { generation, at: now.max(self.at + Millis(1)), ..self.clone() }
    }

    /// Two copies can reach the same generation, if the reply to a rise was lost. Their times differ.
    fn follows(&self, other: &Self) -> bool {
        let mut line = self.line();
        self.at > other.at
            && self.generation > other.generation
            && line.any(|(branch, last)| branch == other.branch && last >= other.generation)
    }

    /// Compares the stamp that was `found` on a copy with this one, its record.
    pub fn compare(&self, found: &Self) -> StampRelation {
        if found == self {
            StampRelation::Same
        } else if found.follows(self) {
            StampRelation::Newer
        } else if self.follows(found) {
            StampRelation::Older
        } else {
            StampRelation::Forked
        }
    }

    fn line(&self) -> impl Iterator<Item = (u64, u64)> {
        std::iter::once((self.branch, self.generation)).chain(self.forks.iter().copied())
    }

    /// Whether a move, a restore or a consent has begun its branch from the line of the other, which
    /// knows nothing of that.
    pub fn has_branched_off(&self, other: &Self) -> bool {
        let is_known = |branch: u64| other.line().any(|(own, _)| own == branch);
        !is_known(self.branch) && self.forks.iter().any(|(branch, _)| is_known(*branch))
    }

    /// Whether the two have forked from a branch that both still name.
    pub fn has_parted_from(&self, other: &Self) -> bool {
        self.compare(other) == StampRelation::Forked
            && self.line().any(|(own, _)| other.line().any(|(branch, _)| branch == own))
    }

    /// Its form in the tag of a snapshot, which may have no comma.
    pub(crate) fn to_tag(&self) -> String {
        let line = self.line().map(|(branch, generation)| format!("/{branch:x}.{generation}"));
        format!("{}{}", self.at.0, String::from_iter(line))
    }

    pub(crate) fn from_tag(text: &str) -> Option<Self> {
        let (at, line) = text.split_once('/')?;
        let mut line = line.split('/').map(|point| {
            let (branch, generation) = point.split_once('.')?;
            Some((u64::from_str_radix(branch, 16).ok()?, generation.parse().ok()?))
        });
        let (branch, generation) = line.next()??;
        let at = Timestamp(at.parse().ok()?);
        Some(Self { branch, generation, at, forks: line.collect::<Option<_>>()? })
    }
}

/// What an agent has found on a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FoundStamp {
    Stamp(DataStamp),
    /// `is_other_disk`: the directory is not the one that 0.5.0 has recorded, or a disk that the host
    /// is set up to mount there is missing.
    Absent {
        file_system: FileSystemType,
        is_other_disk: bool,
    },
    /// The directory takes no stamp.
    Unsupported(FileSystemType),
    /// The disk that the stamp names at this subdirectory is not there.
    MissingDisk(String),
}

/// The kernel's number for a type of file system; the default if the agent can't find it out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystemType(pub u32);

impl FoundStamp {
    pub fn stamp(&self) -> Option<&DataStamp> {
        if let Self::Stamp(stamp) = self { Some(stamp) } else { None }
    }
}

/// What the state knows of the stamp on a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampRecord {
    stamp: DataStamp,
    phase: StampPhase,
    /// What the last listing has found, if that lacks writes. The copy's jobs then wait.
    mismatch: Option<FoundStamp>,
}

/// Whether the copy has the stamp of its record, or else on what that may be written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum StampPhase {
    /// On a directory that is not known to be another disk. A stamp that is there is adopted.
    First,
    /// The same on any directory, since an operator has accepted it.
    Agreed,
    /// Only in place of this stamp, which a move or a restore has left, or an operator has accepted.
    Replaces(DataStamp),
    Written,
    /// Only the type of its file system shows that a share is not mounted.
    Unsupported(FileSystemType),
}

impl StampRecord {
    fn new(stamp: DataStamp, phase: StampPhase) -> Self {
        Self { stamp, phase, mismatch: None }
    }

    /// The record of a copy that has had none.
    pub fn first(branch: u64, now: Timestamp) -> Self {
        Self::new(DataStamp::begin(None, branch, now), StampPhase::First)
    }

    /// The record of a copy that has this stamp.
    pub fn written(stamp: DataStamp) -> Self {
        Self::new(stamp, StampPhase::Written)
    }

    /// The record of files that continue `parent`, and on which their agent has `found` a stamp.
    pub fn branched(
        parent: Option<&DataStamp>,
        found: Option<&DataStamp>,
        branch: u64,
        now: Timestamp,
    ) -> Self {
        let phase = found.cloned().map_or(StampPhase::Agreed, StampPhase::Replaces);
        Self::new(DataStamp::begin(parent, branch, now), phase)
    }

    /// The stamp that the copy should have.
    pub fn stamp(&self) -> &DataStamp {
        &self.stamp
    }

    /// The same, once the copy has had it.
    pub fn written_stamp(&self) -> Option<&DataStamp> {
        (self.phase == StampPhase::Written).then_some(&self.stamp)
    }

    /// Whether the copy has had no stamp that the servers know of.
    pub fn is_first(&self) -> bool {
        self.phase == StampPhase::First
    }

    /// Whether the next listing is to write the first stamp of a branch.
    pub fn is_due(&self) -> bool {
        !matches!(self.phase, StampPhase::Written | StampPhase::Unsupported(_))
    }

    /// What the copy has in place of its data.
    pub fn mismatch(&self) -> Option<&FoundStamp> {
        self.mismatch.as_ref()
    }

    /// Whether it differs from another record by rises alone.
    pub fn continues(&self, other: &Self) -> bool {
        self.stamp.branch == other.stamp.branch
            && self.phase == other.phase
            && self.mismatch == other.mismatch
    }

    /// The one comparison of a copy with its record, for servers and agents.
    pub fn compare(&self, found: &FoundStamp) -> StampRelation {
        use FoundStamp::{Absent, MissingDisk, Stamp, Unsupported};
        match (&self.phase, found) {
            (StampPhase::First, Absent { is_other_disk: true, .. } | MissingDisk(_)) => {
                StampRelation::Absent
            }
            (StampPhase::First | StampPhase::Agreed, _) => StampRelation::Same,
            (StampPhase::Replaces(old), Stamp(stamp)) if self.awaits_write(stamp) => {
                old.compare(stamp)
            }
            (_, Stamp(stamp)) => self.stamp.compare(stamp),
            (
                StampPhase::Unsupported(own),
                Absent { file_system, .. } | Unsupported(file_system),
            ) if own == file_system || *own == FileSystemType::default() => StampRelation::Same,
            _ => StampRelation::Absent,
        }
    }

    fn awaits_write(&self, found: &DataStamp) -> bool {
        matches!(self.phase, StampPhase::Replaces(_)) && !self.stamp.compare(found).is_whole()
    }

    /// Follows what a listing has found.
    pub fn observe(&mut self, found: &FoundStamp) {
        self.mismatch = (!self.compare(found).is_whole()).then(|| found.clone());
        match found {
            _ if self.mismatch.is_some() => {}
            FoundStamp::Stamp(stamp) if !self.awaits_write(stamp) => {
                *self = Self::written(stamp.clone());
            }
            FoundStamp::Unsupported(own) => self.phase = StampPhase::Unsupported(*own),
            _ => {}
        }
    }

    /// Follows a listing that has found another volume, which says nothing of this copy.
    pub fn forget_mismatch(&mut self) {
        self.mismatch = None;
    }
}

/// Whether a copy has all writes that its record knows of. Without a record, it only must not be
/// another disk.
pub fn is_whole(record: Option<&StampRecord>, found: &FoundStamp) -> bool {
    record.unwrap_or(&StampRecord::first(0, Timestamp(0))).compare(found).is_whole()
}

/// What an agent does with the stamp of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StampAction {
    Read,
    /// Unless the copy is behind the record: writes a stamp that is due, or raises it to this time.
    Follow {
        record: StampRecord,
        rise: Option<Timestamp>,
    },
    /// Tells the files that a move or a restore has just written from those before: gives them this
    /// stamp, or raises the one that they have by the least step, which makes up for no later write.
    Renew(DataStamp),
}

impl StampAction {
    /// The stamp to write in place of what was found.
    pub fn next(&self, found: &FoundStamp) -> Option<DataStamp> {
        match (self, found) {
            (Self::Read, _) | (Self::Renew(_), FoundStamp::MissingDisk(_)) => None,
            (Self::Renew(_), FoundStamp::Stamp(stamp)) => Some(stamp.raised(stamp.at)),
            (Self::Renew(first), _) => Some(first.clone()),
            (Self::Follow { record, .. }, _) if !record.compare(found).is_whole() => None,
            (Self::Follow { record, rise }, FoundStamp::Stamp(stamp))
                if !record.awaits_write(stamp) =>
            {
                rise.map(|at| stamp.raised(at))
            }
            (Self::Follow { record, .. }, _) => Some(record.stamp.clone()),
        }
    }
}

/// An action in the request for a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampOrder {
    /// The volume, and the number of its copy.
    pub id: VolumeId,
    pub number: u32,
    pub action: StampAction,
    /// The agent writes only to a volume with this identity, and with this mark of 0.5.0.
    pub identity: VolumeIdentity,
    pub mark: Option<CopyMark>,
}

impl VolumeId {
    /// What stands for a host path or an anonymous volume in orders and listings. With the node in it,
    /// two nodes that see the same directory each have their own stamp on it.
    pub fn of_mount(node: &NodeName, name: &str) -> Self {
        Self { name: format!("{node}:{name}"), is_process: false }
    }
}

/// The reverse of [`VolumeId::of_mount`]; none for the name of a volume.
pub fn mount_in(name: &str) -> Option<&str> {
    Some(name.split_once(':')?.1)
}

/// The data outside of named volumes without which no task of an allocation starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedData {
    /// By their host paths, or their names as anonymous volumes.
    pub mounts: BTreeMap<String, StampRecord>,
    pub anonymous: BTreeSet<(TaskName, DataMount)>,
}

impl ExpectedData {
    pub fn is_empty(&self) -> bool {
        self.mounts.is_empty() && self.anonymous.is_empty()
    }

    pub fn has_anonymous(&self, task: &TaskName, target: &str) -> bool {
        self.anonymous.contains(&(task.clone(), DataMount::Anonymous(target.to_owned())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn absent(file_system: u32, is_other_disk: bool) -> FoundStamp {
        FoundStamp::Absent { file_system: FileSystemType(file_system), is_other_disk }
    }

    #[test]
    fn a_branch_continues_its_parent_only_up_to_the_fork() {
        let first = DataStamp::begin(None, 1, Timestamp(1));
        let second = first.raised(Timestamp(2));
        let branch = DataStamp::begin(Some(&first), 2, Timestamp(3));
        assert_eq!(first.compare(&branch), StampRelation::Newer);
        assert_eq!(branch.compare(&first), StampRelation::Older);
        assert_eq!(second.compare(&branch.raised(Timestamp(4))), StampRelation::Forked);
    }

    #[test]
    fn only_a_consent_puts_a_first_stamp_on_another_disk() {
        let next = |record, found| StampAction::Follow { record, rise: None }.next(&found);
        assert!(next(StampRecord::first(1, Timestamp(1)), absent(1, false)).is_some());
        assert!(next(StampRecord::first(1, Timestamp(1)), absent(1, true)).is_none());
        assert!(
            next(StampRecord::branched(None, None, 1, Timestamp(1)), absent(1, true)).is_some()
        );
    }

    #[test]
    fn a_share_without_stamps_is_missed_when_it_is_not_mounted() {
        let mut record = StampRecord::first(1, Timestamp(1));
        record.observe(&FoundStamp::Unsupported(FileSystemType(7)));
        assert_eq!(record.compare(&absent(7, false)), StampRelation::Same);
        assert_eq!(record.compare(&absent(8, false)), StampRelation::Absent);
    }
}
