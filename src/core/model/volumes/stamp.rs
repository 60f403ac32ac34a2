//! The stamp on a copy of a volume, which shows whether its files are those that were last written.
//!
//! The stamp is on the volume's directory, and so goes back in time with its disk. The state has a
//! record of it. It rises only on the leader's order, and only on a copy that is not behind that
//! record, so an older copy never catches up. Writes after the last rise are not covered.

use serde::{Deserialize, Serialize};

use super::volume::{CopyMark, VolumeId, VolumeIdentity};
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
        let forks = std::iter::once((parent.branch, parent.generation));
        let forks = forks.chain(parent.forks.iter().copied()).take(FORKS_KEPT).collect();
        Self { branch, forks, ..parent.raised(now) }
    }

    fn raised(&self, now: Timestamp) -> Self {
        let generation = self.generation.saturating_add(1);
        Self { generation, at: now.max(self.at + Millis(1)), ..self.clone() }
    }

    /// Two copies can reach the same generation, if the reply to a rise was lost. Their times differ.
    fn follows(&self, other: &Self) -> bool {
        let mut line = std::iter::once((self.branch, self.generation)).chain(self.forks.clone());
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
}

/// What the state knows of the stamp on a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StampRecord {
    /// The copy is to get this one, whatever it has.
    Due(DataStamp),
    Written(DataStamp),
    /// The copy lacks writes, so that its jobs wait.
    Behind {
        stamp: DataStamp,
        found: DataStamp,
    },
}

/// What an agent does with the stamp of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StampAction {
    Read,
    Write(DataStamp),
    /// Unless the copy is behind the record.
    Raise {
        record: DataStamp,
        at: Timestamp,
    },
}

impl StampAction {
    /// The stamp to write in place of the one that was found.
    pub fn next(&self, found: Option<&DataStamp>) -> Option<DataStamp> {
        match self {
            Self::Read => None,
            Self::Write(stamp) => Some(stamp.clone()),
            Self::Raise { record, at } => {
                Some(found.filter(|found| record.compare(found).is_whole())?.raised(*at))
            }
        }
    }
}

/// An action in the request for a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampOrder {
    /// The volume, and the number of its copy.
    pub id: VolumeId,
    pub number: u32,
    /// The branch of the record.
    pub branch: u64,
    pub action: StampAction,
    /// The agent acts only on a directory with this identity and this mark, so that no other disk
    /// gets the stamp.
    pub identity: VolumeIdentity,
    pub mark: Option<CopyMark>,
}

/// The stamp that a copy has after an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampReading {
    /// That of the order.
    pub branch: u64,
    pub found: Option<DataStamp>,
}

impl StampRecord {
    /// The stamp that the copy should have.
    pub fn stamp(&self) -> &DataStamp {
        let (Self::Due(stamp) | Self::Written(stamp) | Self::Behind { stamp, .. }) = self;
        stamp
    }

    /// The one with which an agent compares the copy before a start.
    pub fn expected(&self) -> Option<&DataStamp> {
        (!matches!(self, Self::Due(_))).then(|| self.stamp())
    }

    /// The times of the stamp on a copy that is behind, and of its record.
    pub fn gap(&self) -> Option<(Timestamp, Timestamp)> {
        match self {
            Self::Behind { stamp, found } => Some((found.at, stamp.at)),
            Self::Due(_) | Self::Written(_) => None,
        }
    }

    /// What the next listing does. `is_written`: a task may have written since the last rise.
    pub fn action(&self, is_written: bool, now: Timestamp) -> StampAction {
        match self {
            Self::Due(stamp) => StampAction::Write(stamp.clone()),
            Self::Written(stamp) if is_written => {
                StampAction::Raise { record: stamp.clone(), at: now }
            }
            Self::Written(_) | Self::Behind { .. } => StampAction::Read,
        }
    }

    /// The record after a listing has found a stamp.
    pub fn after(&self, found: &DataStamp) -> Self {
        let stamp = self.stamp();
        match self {
            _ if stamp.compare(found).is_whole() => Self::Written(found.clone()),
            Self::Due(_) => self.clone(),
            _ => Self::Behind { stamp: stamp.clone(), found: found.clone() },
        }
    }

    /// The record after a consent to the files that are there, or after they were replaced.
    pub fn restarted(&self, branch: u64, now: Timestamp) -> Self {
        let parent = match self {
            Self::Behind { found, .. } => found,
            Self::Due(stamp) | Self::Written(stamp) => stamp,
        };
        Self::Due(DataStamp::begin(Some(parent), branch, now))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[derive(Debug, Clone, Copy)]
    enum Step {
        Write,
        Rise,
        RiseWithLostReply,
        /// Exchanges the disk with its only duplicate, as a revert or a clone does.
        Swap,
        Duplicate,
        Consent,
    }

    #[derive(Debug, Clone)]
    struct Disk {
        stamp: DataStamp,
        writes: BTreeSet<u64>,
    }

    #[derive(Debug, Clone)]
    struct Site {
        record: StampRecord,
        disk: Disk,
        duplicate: Disk,
        /// The writes of the last recorded rise, which only a consent may give up.
        owed: BTreeSet<u64>,
        now: u64,
    }

    impl Site {
        fn may_start(&self) -> bool {
            self.record.stamp().compare(&self.disk.stamp).is_whole()
        }

        fn list(&mut self, is_answered: bool) {
            let action = self.record.action(true, Timestamp(self.now));
            let next = action.next(Some(&self.disk.stamp));
            let has_risen = next.is_some();
            self.disk.stamp = next.unwrap_or(self.disk.stamp.clone());
            if is_answered {
                self.record = self.record.after(&self.disk.stamp);
                if has_risen {
                    self.owed = self.disk.writes.clone();
                }
            }
        }

        fn take(&mut self, step: Step) {
            self.now += 10;
            match step {
                Step::Write if self.may_start() => drop(self.disk.writes.insert(self.now)),
                Step::Write => {}
                Step::Rise => self.list(true),
                Step::RiseWithLostReply => self.list(false),
                Step::Swap => std::mem::swap(&mut self.disk, &mut self.duplicate),
                Step::Duplicate => self.duplicate = self.disk.clone(),
                Step::Consent => {
                    self.record = self.record.restarted(self.now, Timestamp(self.now));
                    self.list(true);
                }
            }
        }

        /// Returns how many sequences end with a refusal.
        fn explore(&self, steps: &mut Vec<Step>, left: usize) -> usize {
            let has_all = self.owed.is_subset(&self.disk.writes);
            assert!(has_all || !self.may_start(), "a start without writes after {steps:?}");
            let was_swapped = steps.iter().any(|step| matches!(step, Step::Swap));
            assert!(was_swapped || self.may_start(), "a needless refusal after {steps:?}");
            if left == 0 {
                return usize::from(!self.may_start());
            }
            use Step::{Consent, Duplicate, Rise, RiseWithLostReply, Swap, Write};
            let each = [Write, Rise, RiseWithLostReply, Swap, Duplicate, Consent].map(|step| {
                let mut next = self.clone();
                next.take(step);
                steps.push(step);
                let refusals = next.explore(steps, left - 1);
                steps.pop();
                refusals
            });
            each.iter().sum()
        }
    }

    #[test]
    fn no_sequence_of_six_events_starts_on_a_disk_that_lacks_recorded_writes() {
        let stamp = DataStamp::begin(None, 1, Timestamp(1));
        let disk = Disk { stamp: stamp.clone(), writes: BTreeSet::new() };
        let record = StampRecord::Written(stamp);
        let site = Site { record, duplicate: disk.clone(), disk, owed: BTreeSet::new(), now: 1 };
        assert!(site.explore(&mut Vec::new(), 6) > 0);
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
}
