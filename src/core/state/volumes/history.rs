//! The history of copies: where each came from, and what was last known of those that have left the
//! record of their volume. Operators choose among copies by it, and `copies` recognizes them by it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::binding::job_in_words;
use super::table::{
    CopyId, CopyStatus, RecordOrigin, Volume, VolumeCopy, VolumeTable, VolumeWrite,
};
use crate::limits::{FORMER_COPIES_KEPT, FORMER_VOLUMES_KEPT};
use crate::model::backups::{BackupId, CopyBackup};
use crate::model::name::{NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::time::Timestamp;
use crate::model::values::resources::ByteSize;
use crate::model::volumes::moves::{InactiveStatus, VolumeMove};
use crate::model::volumes::stamp::StampRecord;
use crate::model::volumes::volume::{VolumeGrant, VolumeId, VolumeIdentity};
use crate::state::ApplyContext;
use crate::state::format::Rule;
use crate::state::machine::cost;

/// How and when a copy came to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOrigin {
    pub kind: CopyOriginKind,
    pub at: Timestamp,
    /// The number of paths that a restore from a damaged snapshot has left out.
    pub unread: u64,
}

/// How a copy came to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyOriginKind {
    /// It was created empty for a replica.
    Created,
    Moved {
        from: NodeName,
    },
    /// It was restored from a file.
    File,
    /// It was restored from the snapshot of this time in a backup.
    Backup {
        backup: BackupId,
        saved_at: Timestamp,
    },
    /// Its node has listed it, and nothing else is known.
    Found,
    /// It was lost, and its node or another has listed it again.
    Returned,
}

/// What was last known of a copy that has left the record of its volume, or may be about to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerCopy {
    pub copy: CopyId,
    pub identity: VolumeIdentity,
    pub origin: Option<CopyOrigin>,
    pub last_write: Option<VolumeWrite>,
    pub size: Option<u64>,
    pub end: CopyEnd,
    pub ended_at: Timestamp,
    /// Its node was not ready then, and has not listed its volumes since.
    pub(super) is_unlisted: bool,
    /// What leads to its snapshots if it returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<Arc<CopyBackup>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stamp: Option<Box<StampRecord>>,
}

/// Why a copy is a former one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyEnd {
    /// Its record stays, but its replicas may change to another copy while its node is away.
    Unreachable,
    /// Its data has moved. The agent with `agent_id` reports that move until a task starts on the
    /// copy; none: no agent is known to do so.
    Outdated { to: NodeName, agent_id: Option<u64> },
    /// It was lost, and a copy on this node has taken its place.
    Replaced { by: NodeName },
    /// It was lost, and an operator has given it up.
    Reset,
    /// It was lost, and an operator has removed its record.
    Removed,
}

impl fmt::Display for CopyOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            CopyOriginKind::Created => f.write_str("created"),
            CopyOriginKind::Moved { from } => write!(f, "moved from {from}"),
            CopyOriginKind::File => f.write_str("restored from a file"),
            CopyOriginKind::Backup { backup, saved_at } => {
                write!(f, "restored from backup {} of {}", backup.name, saved_at.to_rfc3339())
            }
            CopyOriginKind::Found => f.write_str("found"),
            CopyOriginKind::Returned => f.write_str("returned"),
        }?;
        write!(f, " at {}", self.at.to_rfc3339())?;
        if self.unread > 0 {
            write!(f, ", incomplete (unread paths of its snapshot: {})", self.unread)?;
        }
        Ok(())
    }
}

impl VolumeWrite {
    /// The write in a message for a project.
    pub fn in_words(&self, reader: &ProjectName) -> String {
        format!("last written by {} from {}", job_in_words(&self.job, reader), self.at.to_rfc3339())
    }
}

impl FormerCopy {
    fn new(copy: &CopyId, known: &VolumeCopy, end: CopyEnd, ended_at: Timestamp) -> Self {
        Self {
            copy: copy.clone(),
            identity: known.identity.clone(),
            origin: known.origin.clone(),
            last_write: known.last_write.clone(),
            size: known.size,
            end,
            ended_at,
            is_unlisted: false,
            backup: None,
            stamp: None,
        }
    }

    /// Whether nothing distinguishes it from the copy with this identity.
    pub fn matches(&self, copy: &CopyId, identity: &VolumeIdentity) -> bool {
        self.copy == *copy && !self.identity.differs_from(identity)
    }
}

/// What a message has in place of the size of a copy that was not measured.
pub const SIZE_UNKNOWN: &str = "size unknown";

impl Volume {
    /// A copy in a message for a project: `on n1 (3Mi, last written by db from …, created at …)`.
    pub(super) fn describe(&self, id: &CopyId, reader: &ProjectName) -> String {
        let copy = self.copies.get(id).cloned().unwrap_or_default();
        let mut facts = vec![match copy.size {
            _ if copy.is_gone() => "missing".to_owned(),
            Some(size) => ByteSize(size).to_string(),
            None => SIZE_UNKNOWN.to_owned(),
        }];
        facts.push(match &copy.last_write {
            Some(last) => last.in_words(reader),
            None if copy.is_restored => "restored, not used since".to_owned(),
            None if self.origin == RecordOrigin::Snapshot && copy.outdated_at.is_none() => {
                "not used before the snapshot, so it may be the newest".to_owned()
            }
            None => "last use unknown".to_owned(),
        });
        facts.extend(copy.origin.as_ref().map(ToString::to_string));
        if copy.stamp.is_some() && copy.may_be_outdated() {
            facts.push("its data has since gone to another node".to_owned());
        }
        if let Some(since) = self.outdated_since(id) {
            facts.push(format!("outdated since {}", since.to_rfc3339()));
        } else if copy.outdated_at.is_some() && !self.is_assigned(id) {
            facts.push("written by a move after the snapshot".to_owned());
        }
        format!("on {} ({})", id.node, facts.join(", "))
    }
}

impl VolumeTable {
    /// The former copies of a volume, oldest first.
    pub fn former_copies(&self, id: &VolumeId) -> &[FormerCopy] {
        self.former.get(id).map(|all| all.as_slice()).unwrap_or_default()
    }

    /// Gives the new record of an outdated copy, which becomes a current one again, its history.
    pub(super) fn recall_history(&mut self, id: &VolumeId, copy: &CopyId, record: &mut VolumeCopy) {
        let mut all = self.former_copies(id).iter();
        if let Some(former) = all.find(|former| former.matches(copy, &record.identity)) {
            record.origin.clone_from(&former.origin);
            record.last_write.clone_from(&former.last_write);
        }
        self.forget_former(id, copy, &record.identity);
    }

    pub(super) fn forget_former(
        &mut self,
        id: &VolumeId,
        copy: &CopyId,
        identity: &VolumeIdentity,
    ) {
        let Some(all) = self.former.get_mut(id).map(Arc::make_mut) else { return };
        all.retain(|former| !former.matches(copy, identity));
        if all.is_empty() {
            self.former.remove(id);
        }
    }

    /// The volume without a record whose last copy has ended first.
    fn oldest_former_volume(&self) -> Option<VolumeId> {
        let gone = self.former.iter().filter(|(id, _)| self.get(id).is_none());
        let oldest = gone.min_by_key(|(_, all)| all.last().map(|last| last.ended_at));
        oldest.map(|(id, _)| id.clone())
    }

    /// The former copies as a state that lacks later moves can rely on them: an outdated one only if
    /// it is whole, and no move is writing it. Copies that were outdated before format 5 are added.
    pub(super) fn reliable_history(&self) -> Vec<(VolumeId, FormerCopy)> {
        let open = self.moves().filter(|one| one.phase.is_open());
        let targets: BTreeSet<_> = open
            .flat_map(|one| {
                one.members.volumes.iter().map(move |named| {
                    (one.order.to.clone(), VolumeId::of_copy(&named.name, named.is_process).0)
                })
            })
            .collect();
        let mut former = self.former.clone();
        for (node, named, inactive) in self.inactive_copies() {
            if inactive.replica.is_some() || inactive.status == InactiveStatus::Discarded {
                continue;
            }
            let (id, copy) = CopyId::parse(named, node);
            let is_target = targets.contains(&(node.clone(), id.clone()));
            let all = Arc::make_mut(former.entry(id).or_default());
            let place = all.iter().position(|one| one.matches(&copy, &inactive.identity));
            let known = place.map(|place| all.remove(place));
            if let InactiveStatus::Outdated { since, node: to, is_partial: false, .. } =
                &inactive.status
                && !is_target
            {
                let known = known.filter(|known| known.ended_at == *since);
                let known = known.unwrap_or_else(|| {
                    let end = CopyEnd::Outdated { to: to.clone(), agent_id: None };
                    FormerCopy::new(&copy, &VolumeCopy::default(), end, *since)
                });
                let identity = inactive.identity.clone();
                all.push(FormerCopy { identity, is_unlisted: true, ..known });
            }
        }
        let each = former.iter().flat_map(|(id, all)| all.iter().map(move |one| (id, one)));
        each.map(|(id, one)| (id.clone(), one.clone())).collect()
    }
}

impl ApplyContext<'_> {
    /// The origin of a copy that comes to its node now; none in a format without history.
    pub(super) fn origin_now(&self, kind: CopyOriginKind) -> Option<CopyOrigin> {
        let origin = CopyOrigin { kind, at: self.stamp.at, unread: 0 };
        self.state.has(Rule::CopyHistory).then_some(origin)
    }

    /// Records the origin of the copies that a node is about to create for a replica.
    pub(super) fn record_creation(&mut self, grants: &[VolumeGrant], node: &NodeName) {
        let Some(origin) = self.origin_now(CopyOriginKind::Created) else { return };
        for grant in grants {
            let Some(volume) = self.state.volumes.get_mut(&grant.id) else { continue };
            let id = CopyId { node: node.clone(), number: grant.number };
            // An upgrade also records copies as new, and those may be old.
            if volume.origin != RecordOrigin::Upgrade
                && let Some(copy) = volume.copies.get_mut(&id)
                && copy.status == CopyStatus::New
            {
                copy.origin.get_or_insert_with(|| origin.clone());
            }
        }
    }

    /// After a switch, the new copies have the records of the old ones, whose history ends here.
    pub(super) fn record_switch(&mut self, one: &VolumeMove) {
        let from = &one.order.from;
        let to = &one.order.to;
        let Some(origin) = self.origin_now(CopyOriginKind::Moved { from: from.clone() }) else {
            return;
        };
        // The agents that state their capabilities are those that remember a move.
        let sender = self.state.node(from).filter(|node| node.capabilities.is_some());
        let agent_id = sender.map(|node| node.agent_id);
        for moved in &one.copies {
            let (id, old) = CopyId::parse(&moved.source, from);
            let (_, new) = CopyId::parse(&moved.target, to);
            let Some(known) = self.state.volumes.copy_mut(&id, &new) else { continue };
            let end = CopyEnd::Outdated { to: to.clone(), agent_id };
            let former = FormerCopy::new(&old, known, end, origin.at);
            let unread = known.origin.as_ref().map_or(0, |old| old.unread);
            known.origin = Some(CopyOrigin { unread, ..origin.clone() });
            self.state.volumes.forget_former(&id, &new, &moved.target_identity);
            self.put_former(&id, FormerCopy { identity: moved.source_identity.clone(), ..former });
        }
    }

    /// Keeps the history of a copy that has data, before its record is replaced or removed.
    pub(super) fn remember_copy(&mut self, id: &VolumeId, copy: &CopyId, end: CopyEnd) {
        let Some(volume) = self.state.volumes.get(id) else { return };
        let Some(known) = volume.copies.get(copy) else { return };
        if !volume.is_kept(copy, known) || known.is_unrecovered {
            return;
        }
        let is_unlisted =
            self.state.node(&copy.node).is_none_or(|node| node.state != NodeState::Ready);
        let mut former =
            FormerCopy { is_unlisted, ..FormerCopy::new(copy, known, end, self.stamp.at) };
        // Only the stamp of its files tells its snapshots from those of its replacement.
        if known.stamp.is_some() && known.stamp_gap().is_none() {
            former.backup.clone_from(&known.backup);
            former.stamp.clone_from(&known.stamp);
        }
        self.put_former(id, former);
    }

    pub(super) fn put_former(&mut self, id: &VolumeId, former: FormerCopy) {
        if !self.state.has(Rule::CopyHistory) {
            return;
        }
        let table = &mut self.state.volumes;
        let max = FORMER_COPIES_KEPT + table.get(id).map_or(0, |volume| volume.copies.len());
        let all = Arc::make_mut(table.former.entry(id.clone()).or_default());
        self.work.add(cost::ROW);
        self.work.add_each(all.len(), cost::SCAN);
        all.retain(|other| !other.matches(&former.copy, &former.identity));
        all.push(former);
        let excess = all.len().saturating_sub(max);
        all.drain(..excess);
        // Volumes that still exist never lose their history to others.
        if table.former.len() > table.all.len() + FORMER_VOLUMES_KEPT {
            self.work.add_each(table.former.len(), cost::LOOKUP);
            if let Some(oldest) = table.oldest_former_volume() {
                table.former.remove(&oldest);
            }
        }
    }
}
