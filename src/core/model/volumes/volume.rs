//! Named volumes that the cluster keeps records of: those whose data is on a node's own disk.

use serde::{Deserialize, Serialize};

use super::stamp::StampRecord;
use crate::jobs::allocation::Allocation;
use crate::jobs::job::{
    JobKind, JobSpec, MountOptions, TaskRuntime, TaskSpec, VolumeMount, VolumeSource,
};
use crate::name::{JobId, NodeName, ProjectName, TaskName};
use crate::projects::project::ISOLATED_VOLUME;
use crate::time::Timestamp;
use crate::values::sparse::static_default;

/// The name prefix of the further copies that a node has of a volume with `per_replica`. No job can
/// use it.
pub const FURTHER_COPY: &str = "orch-copy-";

/// Identifies a volume. Containers and processes don't see each other's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VolumeId {
    /// The volume's name in the engine, or in the agent's directory.
    pub name: String,
    pub is_process: bool,
}

impl VolumeId {
    /// The name of the copy with this number on a node.
    pub fn copy_name(&self, number: u32) -> String {
        match number {
            0 => self.name.clone(),
            _ => format!("{FURTHER_COPY}{number}.{}", self.name),
        }
    }

    /// The copy with this number, as a volume of its node.
    pub fn copy(&self, number: u32) -> Self {
        Self { name: self.copy_name(number), is_process: self.is_process }
    }

    /// The volume and the number of the copy that has this name; the reverse of [`Self::copy`].
    pub fn of_copy(name: &str, is_process: bool) -> (Self, u32) {
        let parts = name.strip_prefix(FURTHER_COPY).and_then(|rest| rest.split_once('.'));
        let parts = parts.and_then(|(number, name)| Some((name, number.parse().ok()?)));
        let (name, number) = parts.unwrap_or((name, 0));
        (Self { name: name.to_owned(), is_process }, number)
    }
}

/// The identity of a copy, which distinguishes it from a later one of the same name. It is empty if
/// it is not known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeIdentity(pub String);

impl VolumeIdentity {
    const ASSIGNED: &str = "id:";
    const MOVED: &str = "moved-";
    const UNDATED: &str = "undated";

    /// The identity of a copy which an agent has given an ID.
    pub fn assigned(id: &str) -> Self {
        Self(format!("{}{id}", Self::ASSIGNED))
    }

    /// The identity of a copy without an assigned ID, with its creation time in seconds if its
    /// engine knows it.
    pub fn created(seconds: Option<i64>) -> Self {
        Self(seconds.map_or(Self::UNDATED.to_owned(), |seconds| format!("created:{seconds}")))
    }

    /// Whether an agent has assigned the identity, so that no other copy has it.
    pub fn is_assigned(&self) -> bool {
        self.0.starts_with(Self::ASSIGNED)
    }

    /// The identity of a copy which a move makes.
    pub fn moved(id: u64) -> Self {
        Self::assigned(&format!("{}{id:016x}", Self::MOVED))
    }

    pub fn is_moved(&self) -> bool {
        self.id().is_some_and(|id| id.starts_with(Self::MOVED))
    }

    /// The ID in the identity, if that is assigned.
    pub fn id(&self) -> Option<&str> {
        self.0.strip_prefix(Self::ASSIGNED)
    }

    /// Whether the two identities are known to be those of different copies.
    pub fn differs_from(&self, other: &Self) -> bool {
        let both = [self.0.as_str(), other.0.as_str()];
        // An upgrade of the engine makes creation times known.
        let is_comparable =
            !both.contains(&Self::UNDATED) || self.is_assigned() || other.is_assigned();
        self != other && !both.contains(&"") && is_comparable
    }
}

/// A time at which an agent of 0.5.0 has reported that a copy had new contents. An older copy of its
/// data directory lacks the newest. Marks count until the copy has a stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyMark {
    /// Nanoseconds since 1970 on the agent's clock.
    pub at: u64,
    /// The node still has the agent that has made it, and not one with a new data directory.
    pub is_own: bool,
}

impl CopyMark {
    /// How many marks an agent keeps of a copy. Internal.
    pub const KEPT: usize = 64;

    /// Whether the record with these marks, oldest first, is from before this one. A record that
    /// begins later is a new one, or has dropped the mark of a cluster that was restored.
    pub fn is_missing_from(self, marks: &[u64]) -> bool {
        let begins_earlier = marks.first().is_some_and(|first| *first < self.at);
        let is_complete = self.is_own && marks.len() < Self::KEPT;
        !marks.contains(&self.at) && (begins_earlier || is_complete)
    }
}

/// The copy of a volume that an allocation mounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeGrant {
    pub id: VolumeId,
    /// The number of the copy among those on its node.
    pub number: u32,
    pub writes: bool,
    /// The identity of the copy, which has to exist and be this one; none: it may be created.
    pub expected: Option<VolumeIdentity>,
    /// The services beside which the replica has written to its former copy, or before format 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares_with: Vec<JobId>,
    /// The mark that the agent must have. An assignment has the newest; the state has one only while
    /// the copy is rolled back, so that a new mark causes no new orders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<CopyMark>,
    /// The record that the copy may not be behind. An assignment has the newest; the one in the state
    /// does not follow a rise, so that this causes no new orders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Box<StampRecord>>,
    /// In an assignment: the number of the copy's last move that the servers know of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_move: Option<u64>,
    /// The writable mounts, by task and target, that are read-only since a service runs on the
    /// database in them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_only: Vec<(TaskName, String)>,
}

impl VolumeGrant {
    /// The grant of a copy that may be created.
    pub fn new(id: VolumeId, number: u32, writes: bool) -> Self {
        let (shares_with, stamp, last_move, read_only) = Default::default();
        Self {
            id,
            number,
            writes,
            expected: None,
            shares_with,
            mark: None,
            stamp,
            last_move,
            read_only,
        }
    }
}

static_default!(Vec<VolumeGrant>, Vec::new());

/// What has happened to a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum VolumeEvent {
    /// The copy is gone or is another one, or its node was removed.
    Missing,
    /// A node has listed a copy that was missing, or not known.
    Found,
    Restored,
    Removed,
    Reset,
    /// The nodes that replicas waited for have listed their volumes.
    Listed,
    /// A move to the event's node is copying. The next variants are its other phases.
    MoveCopying,
    MoveStopping,
    MoveVerifying,
    Moved,
    MoveFailed,
    MoveCancelled,
    /// A move no longer waits for the replicas that it has stopped.
    MoveSettled,
    /// An operator has chosen the copy.
    Chosen,
    /// A restore, upload, removal or recovery has begun. The next variants are its ends.
    OperationStarted,
    OperationDone,
    OperationFailed,
    OperationCancelled,
}

impl Allocation {
    /// The allocation's copy of a volume.
    pub fn grant_of(&self, id: &VolumeId) -> Option<&VolumeGrant> {
        self.grant.volumes.iter().find(|grant| grant.id == *id)
    }

    /// Gives the volumes of a task, which has the names of an isolated project already, the names
    /// of its copies.
    pub fn name_copies(&self, task: &mut TaskSpec) {
        for place in 0..task.volumes.len() {
            let id = task.volume_of(&task.volumes[place], None);
            if let Some(grant) = id.and_then(|id| self.grant_of(&id)) {
                task.volumes[place].source = VolumeSource::Named(grant.id.copy_name(grant.number));
            }
        }
    }
}

/// How a job uses a volume, over all its mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeUse {
    pub id: VolumeId,
    pub writes: bool,
    pub is_disposable: bool,
    pub is_per_replica: bool,
    pub has_many_writers: bool,
}

impl MountOptions {
    /// Whether the data may be elsewhere than on the node.
    pub fn has_driver(&self) -> bool {
        self.driver.as_ref().is_some_and(|driver| driver != "local") || !self.driver_opts.is_empty()
    }

    /// The options without the keys that the engine does not read.
    pub fn without_cluster_keys(&self) -> Self {
        Self {
            disposable: false,
            per_replica: false,
            many_writers: false,
            exclusive_writer: false,
            auto_move: false,
            manual_move: false,
            ..self.clone()
        }
    }
}

impl TaskSpec {
    /// Whether a mount is a named volume, or a directory of the host that was made for it.
    pub fn has_local_data_at(&self, mount: &VolumeMount) -> bool {
        match mount.source {
            VolumeSource::Named(_) => true,
            VolumeSource::Path(_) => {
                let how = self.options.mounts.get(&mount.target);
                !mount.read_only && how.is_some_and(|how| how.create.is_some())
            }
            VolumeSource::Tmpfs | VolumeSource::Own => false,
        }
    }

    /// The volume of a mount, if that is a named one. `isolated` is the task's project, if that is
    /// isolated.
    pub fn volume_of(
        &self,
        mount: &VolumeMount,
        isolated: Option<&ProjectName>,
    ) -> Option<VolumeId> {
        let VolumeSource::Named(name) = &mount.source else { return None };
        let is_external = self.options.mounts.get(&mount.target).is_some_and(|how| how.external);
        let name = match isolated {
            Some(project) if !is_external => format!("{ISOLATED_VOLUME}{project}.{name}"),
            _ => name.clone(),
        };
        Some(VolumeId { name, is_process: self.runtime == TaskRuntime::Process })
    }

    /// Changes the options of its mounts, and drops those that are then empty.
    pub fn edit_mounts(&mut self, edit: impl Fn(&mut MountOptions)) {
        self.options.mounts.values_mut().for_each(edit);
        self.options.mounts.retain(|_, how| *how != MountOptions::default());
    }
}

impl JobSpec {
    /// The job's named volumes without a driver. Where its mounts disagree, the safer value holds.
    pub fn volume_uses(&self, is_isolated: bool) -> Vec<VolumeUse> {
        let usual = MountOptions::default();
        let mut uses: Vec<VolumeUse> = Vec::new();
        let mut with_driver = Vec::new();
        for task in &self.tasks {
            for mount in &task.volumes {
                let Some(id) = task.volume_of(mount, is_isolated.then_some(&self.project)) else {
                    continue;
                };
                let how = task.options.mounts.get(&mount.target).unwrap_or(&usual);
                if how.has_driver() {
                    with_driver.push(id);
                } else if let Some(known) = uses.iter_mut().find(|known| known.id == id) {
                    known.writes |= !mount.read_only;
                    known.is_disposable &= how.disposable;
                    known.is_per_replica |= how.per_replica;
                    known.has_many_writers &= how.many_writers;
                } else {
                    uses.push(VolumeUse {
                        id,
                        writes: !mount.read_only,
                        is_disposable: how.disposable,
                        is_per_replica: how.per_replica,
                        has_many_writers: how.many_writers,
                    });
                }
            }
        }
        uses.retain(|one| !with_driver.contains(&one.id));
        uses
    }

    /// Whether it runs one replica at a time.
    pub fn runs_alone(&self) -> bool {
        match self.kind {
            JobKind::Service { replicas } => {
                self.autoscale.as_ref().map_or(replicas, |policy| policy.max) <= 1
            }
            JobKind::Batch { completions, parallelism, .. } => completions.min(parallelism) <= 1,
            JobKind::Workflow => true,
            JobKind::System | JobKind::Framework => false,
        }
    }
}

/// The remedy for a lost copy. It finds the newest data in any backup, or else names the reset.
pub fn recover_command(project: &ProjectName) -> String {
    format!("orch volume recover -p {project}")
}

/// Why the jobs of a copy wait that has gone back in time. `gap` has the times of its stamp and of
/// the record; without it, its agent lacks its [`CopyMark`]. `saved_at` is the time of a backup that
/// is newer than its files.
pub fn rolled_back_text(
    name: &str,
    node: &NodeName,
    project: &ProjectName,
    gap: Option<(Timestamp, Timestamp)>,
    saved_at: Option<Timestamp>,
) -> String {
    let why = match gap {
        Some((found, recorded)) => format!(
            "has the data of {}, and its jobs last had that of {}; the disk with that data may \
             not be mounted: bring back that data",
            found.to_rfc3339(),
            recorded.to_rfc3339()
        ),
        None => "may lack later writes, since its agent has an older copy of its data directory; \
                 bring back the newer one"
            .to_owned(),
    };
    if let Some(at) = saved_at {
        return format!(
            "volume {name} on {node} {why}, or continue with the backup of {}, which deletes \
             nothing: {}",
            at.to_rfc3339(),
            recover_command(project)
        );
    }
    format!(
        "volume {name} on {node} {why}, or continue with the files that are there now, which \
         deletes nothing: orch volume reset {name} --node {node} -p {project}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_from_before_a_mark_lacks_it() {
        let later = Vec::from_iter(10..10 + CopyMark::KEPT as u64);
        for (marks, is_own, is_missing) in [
            (&[3, 5, 7][..], true, false),
            (&[3][..], true, true),
            (&[3, 7][..], false, true),
            (&[][..], true, true),
            (&[7][..], true, true),
            (&[][..], false, false),
            (&[7][..], false, false),
            (&later[..], true, false),
        ] {
            assert_eq!(CopyMark { at: 5, is_own }.is_missing_from(marks), is_missing, "{marks:?}");
        }
    }

    #[test]
    fn identities_only_differ_if_both_are_known() {
        let assigned = VolumeIdentity::assigned;
        let created = VolumeIdentity::created;
        for (one, other, differs) in [
            (assigned("a"), assigned("a"), false),
            (assigned("a"), assigned("b"), true),
            (assigned("a"), created(Some(1)), true),
            (assigned("a"), created(None), true),
            (assigned("a"), VolumeIdentity::default(), false),
            (created(Some(1)), created(Some(2)), true),
            (created(Some(1)), created(None), false),
        ] {
            assert_eq!([one.differs_from(&other), other.differs_from(&one)], [differs; 2]);
        }
    }
}
