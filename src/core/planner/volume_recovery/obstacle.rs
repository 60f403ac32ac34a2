//! Why a recovery leaves a volume out, or can't be planned at all.

use std::collections::BTreeSet;

use crate::model::backups::BackupId;
use crate::model::name::NodeName;
use crate::model::time::Timestamp;
use crate::model::values::resources::ByteSize;
use crate::scheduler::NodeRefusal;

/// Nodes that may still have the data, and may still run its jobs.
#[derive(Debug, thiserror::Error)]
#[error(
    "volumes may still be on nodes that are not connected; start their agents, or if the hosts are \
     gone for good, first: orch node remove {}",
    Vec::from_iter(.nodes.iter().map(NodeName::as_str)).join(" ")
)]
pub struct UnremovedNodes {
    pub nodes: BTreeSet<NodeName>,
}

/// Why a volume is not recovered. Each sentence follows the volume's name, and has a remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryObstacle {
    #[error("no backup and no outdated copy has it; to start its jobs without it: {reset}")]
    NoSource { reset: String },
    #[error(
        "backup {backup} may have its newest data, and can't be read: {why}; repair that, or if \
         its target is gone for good: {}",
        .backup.command("rm")
    )]
    UnreadRepository { backup: Box<BackupId>, why: String },
    #[error(
        "a backup may have it that this request can't use; repeat it for all projects, with all \
         permissions"
    )]
    WithheldRepository,
    #[error(
        "node {0} may have its data, and has not answered; start its agent, or once it is lost: \
         orch node remove {0}"
    )]
    SilentNode(NodeName),
    #[error("node {0} no longer lists it, which the cluster has not recorded yet; try again")]
    Unrecorded(NodeName),
    #[error("another copy of it has snapshots that may be the right ones; for its last: {restore}")]
    OtherSeries { restore: String },
    #[error(
        "snapshot {id} of {} is of a later copy than the one that the cluster knows; to continue \
         with that: {command}",
        .at.to_rfc3339()
    )]
    LaterCopy { id: String, at: Timestamp, command: String },
    #[error("all its snapshots have writes that were given up; for the last one: {restore}")]
    OnlyUndone { restore: String },
    #[error(
        "its files of {} on {node} are older than its jobs last had, but no backup is newer; to \
         continue with them: {reset}",
        .at.to_rfc3339()
    )]
    NewerFiles { node: NodeName, at: Timestamp, reset: String },
    #[error(
        "its newest snapshot {id} has no cluster's ID, and may be this cluster's or another's; \
         to take it: {restore}"
    )]
    UnknownWriter { id: String, restore: String },
    #[error("{why}; check that the target lists all files, or for older data: {restore}")]
    UnlistedSnapshot { why: String, restore: String },
    #[error("{loss}; for that: {restore}")]
    OpenLoss { loss: String, restore: String },
    #[error("it has a copy of unknown age on {node}; to continue with that: {command}")]
    SpareCopy { node: NodeName, command: String },
    #[error(
        "it was saved together with volume {other}, which is still there and newer; stop their \
         jobs, then restore each with: {restore}"
    )]
    NewerCompanion { other: String, restore: String },
    #[error("operation {0} has it; wait for that, see: orch status")]
    Busy(u64),
    #[error("its project may not create a volume of that name; submit a job that names it first")]
    RefusedName,
    #[error("it has to come back together with volume {0}, which can't yet")]
    Companion(String),
    #[error("its jobs have other data or replicas on {0}, and so can't run on {1}")]
    Apart(NodeName, NodeName),
    #[error("no node is ready for it; start an agent, see: orch node ls")]
    NoNode,
    #[error("node {0} is not ready or not eligible for it; see: orch node status {0}")]
    UnsuitableNode(NodeName),
    #[error("{job} can't run on {node} ({why}); change that, or add a node that fits")]
    JobRefused { job: String, node: NodeName, why: Box<NodeRefusal> },
    #[error(
        "node {node} has {free} free, and needs {needed}; free some space, or to try it anyway, \
         add --node {node}"
    )]
    NoSpace { node: NodeName, free: ByteSize, needed: ByteSize },
    #[error("{0} would start without its anonymous volumes; to accept that, add --allow-empty")]
    AnonymousLost(String),
    /// With the refusal of the state.
    #[error("{0}")]
    Rejected(String),
}
