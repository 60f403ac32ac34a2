//! Copies on nodes that the state does not know, because they joined in the writes that a recovery
//! has undone, or after the snapshot of another cluster was saved.
//!
//! A replica without a copy may have got one there. It waits until a node reports that, or an
//! operator resets the volume. A job that is submitted later only gets a warning, since most are
//! new; if its copy appears after all, that counts as returned.

use serde::{Deserialize, Serialize};

use super::binding::{Replica, VolumeWait};
use super::table::{CopyId, RecordOrigin, VolumeCopy, VolumeTable};
use crate::model::job::{JobKind, JobSpec};
use crate::model::name::{JobId, ProjectName};
use crate::model::ownership::{ClusterName, NameKind};
use crate::model::time::{Millis, Timestamp};
use crate::model::volume::{VolumeEvent, VolumeId, VolumeUse};
use crate::state::format::Rule;
use crate::state::{ApplyContext, Event, State, cost};

/// How long after a recovery or restore a new volume gets a warning.
const WARNING_PERIOD: Millis = Millis::from_secs(30 * 24 * 3600);

/// A volume that may have more copies than nodes have reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnreportedVolume {
    /// The project that may reset it.
    project: ProjectName,
    /// How many copies it has if each replica has got one.
    copies: usize,
}

impl VolumeTable {
    /// When the state was last recovered, or restored from another cluster's snapshot.
    pub fn writes_lost_at(&self) -> Option<Timestamp> {
        self.writes_lost_at
    }

    /// The project of a volume whose replicas get no new copy, since one may be unreported.
    pub fn unreported_project(&self, id: &VolumeId) -> Option<&ProjectName> {
        let volume = self.unreported.get(id)?;
        (self.current_copies(id).len() < volume.copies).then_some(&volume.project)
    }

    /// The kept copies that no move has left behind.
    fn current_copies(&self, id: &VolumeId) -> Vec<&CopyId> {
        let Some(volume) = self.get(id) else { return Vec::new() };
        let current = volume.kept_copies().filter(|(copy, known)| {
            !known.may_be_outdated() && volume.outdated_since(copy).is_none()
        });
        current.map(|(copy, _)| copy).collect()
    }

    /// Whether the replicas of a volume have continued without a copy that a node is about to add.
    pub(super) fn has_continued(&self, id: &VolumeId) -> bool {
        let Some(since) = self.writes_lost_at else { return false };
        let Some(volume) = self.get(id) else { return false };
        if volume.origin != RecordOrigin::Placement || self.unreported_project(id).is_some() {
            // Its replicas still wait for that copy, or for a choice.
            return false;
        }
        // A replica may be about to start on a copy that its node has not listed yet.
        let kept = volume.kept_copies();
        let written = kept.filter(|(id, copy)| copy.last_write.is_some() || volume.is_assigned(id));
        let written: Vec<_> = written.map(|(_, copy)| copy).collect();
        let is_later = |copy: &&VolumeCopy| copy.origin.as_ref().is_some_and(|it| it.at >= since);
        // Beside several older copies, it is that of a further replica.
        written.len() == 1 || written.iter().any(is_later)
    }
}

impl State {
    /// Why a replica may not begin with an empty copy.
    pub(super) fn unreported_wait(
        &self,
        replica: Replica<'_>,
        mount: &VolumeUse,
    ) -> Option<VolumeWait> {
        let project = self.volumes.unreported_project(&mount.id)?.clone();
        self.is_binding(replica, mount)
            .then(|| VolumeWait::Unreported { volume: mount.id.name.clone(), project })
    }

    /// The warnings for a job that is submitted with volumes which an unknown node may have.
    pub fn lost_write_warnings(&self, spec: &JobSpec) -> Vec<String> {
        let Some(since) = self.volumes.writes_lost_at else { return Vec::new() };
        let id = spec.id();
        let mut warnings = Vec::new();
        for part in spec.parts().filter(|part| part.kind != JobKind::System) {
            let replica = Replica::new(&id, part, 0);
            for mount in self.volume_uses(part) {
                if !self.is_binding(replica, &mount)
                    || !self.volumes.current_copies(&mount.id).is_empty()
                {
                    continue;
                }
                if let Some(wait) = self.unreported_wait(replica, &mount) {
                    warnings.push(wait.to_string());
                } else if self.last.at.since(since) < WARNING_PERIOD {
                    warnings.push(format!(
                        "volume {} has no known copy, and may start empty; its data may be on a node \
                         that the cluster has forgotten in its recovery or restore at {}; if the \
                         job has run before, start the agent of that node first",
                        mount.id.name,
                        since.to_rfc3339()
                    ));
                }
            }
        }
        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// How many copies a volume has if each replica of a job has got one; 0 if none lacks one.
    fn possible_copies(&self, id: &JobId, spec: &JobSpec, mount: &VolumeUse) -> usize {
        let replica = Replica::new(id, spec, 0);
        if spec.kind == JobKind::System || !self.is_binding(replica, mount) {
            return 0;
        }
        let user = self.volumes.get(&mount.id).and_then(|volume| volume.users.get(id));
        let own = user.map(|user| user.replicas.clone()).unwrap_or_default();
        let current = self.volumes.current_copies(&mount.id);
        if let JobKind::Service { replicas } = spec.kind
            && !replica.needs_the_one_copy(mount)
        {
            let lacking = replicas as usize - own.range(..replicas).count();
            let used = current.iter().filter(|copy| own.values().any(|one| one == **copy)).count();
            return if lacking == 0 { 0 } else { used + lacking };
        }
        let is_lacking =
            own.is_empty() && current.iter().all(|copy| self.excludes_node(spec, &copy.node));
        if is_lacking { current.len() + 1 } else { 0 }
    }
}

impl ApplyContext<'_> {
    /// Records the volumes for which the lost writes may have placed a replica.
    pub(super) fn record_lost_writes(&mut self) {
        if !self.state.has(Rule::CopyHandovers) {
            return;
        }
        self.state.volumes.writes_lost_at = Some(self.stamp.at);
        let jobs = self.state.jobs.clone();
        for (id, job) in jobs.iter().filter(|(_, job)| !job.purged) {
            for spec in job.spec().parts() {
                for mount in self.state.volume_uses(spec) {
                    let copies = self.state.possible_copies(id, spec, &mount);
                    let name = ClusterName::new(NameKind::Volume, &mount.id.name);
                    let claim = self.state.ownership().get(&name);
                    let project = claim.map_or(&id.project, |claim| &claim.owner).clone();
                    let all = &mut self.state.volumes.unreported;
                    if copies > all.get(&mount.id).map_or(0, |known| known.copies) {
                        all.insert(mount.id, UnreportedVolume { project, copies });
                    }
                }
            }
        }
    }

    /// Forgets the volumes whose copies are all reported, so that a later removal causes no wait.
    pub(super) fn prune_unreported(&mut self) {
        let table = &mut self.state.volumes;
        self.work.add_each(table.unreported.len(), cost::LOOKUP);
        for id in table.unreported.clone().keys() {
            if table.unreported_project(id).is_none() {
                table.unreported.remove(id);
            }
        }
    }

    /// Lets the replicas of a volume begin without the copies that no node has reported.
    pub(super) fn reset_unreported(&mut self, id: &VolumeId) {
        self.state.volumes.unreported.remove(id);
        // The planner tries all replicas again after this event, whichever node it names.
        let first = self.state.nodes().next().map(|node| node.name.clone());
        if let Some(node) = first {
            let change = VolumeEvent::Listed;
            self.emit(Event::VolumeChanged { project: None, name: String::new(), node, change });
        }
    }
}
