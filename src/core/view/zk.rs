//! Znodes, and their imports from ZooKeeper.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::next_step::NextStep;
use super::open_enum::open_enum;
use super::time::Time;

/// The stat of a znode. Zxids and session IDs are hexadecimal, for example `0x1f`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkStat {
    /// The kind of the znode.
    pub kind: ZnodeKind,
    /// The zxid of the znode's creation.
    pub czxid: String,
    /// The zxid of the last change of the znode's data.
    pub mzxid: String,
    /// The zxid of the last creation or deletion of a child.
    pub pzxid: String,
    /// The time when the znode was created.
    pub created_at: Time,
    /// The time when the znode's data last changed.
    pub modified_at: Time,
    /// The version of the znode's data, for `?version=`.
    pub version: i32,
    /// The number of changes of the znode's children.
    pub cversion: i32,
    /// The number of changes of the znode's ACL.
    pub aversion: i32,
    /// The session that owns the znode, if it is ephemeral.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The znode's TTL in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<i64>,
    /// The size of the znode's data in bytes.
    pub bytes: u64,
    /// The number of the znode's children.
    pub children: u32,
}

open_enum! {
    /// The kind of a znode, which decides when it is deleted.
    ZnodeKind {
        Persistent = "persistent",
        Ephemeral = "ephemeral",
        Container = "container",
        Ttl = "ttl",
    }
}

/// An ACL entry: the permissions of an identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkAcl {
    /// The permissions as letters: c(reate), d(elete), r(ead), w(rite), a(dmin).
    pub perms: String,
    /// The scheme: `world`, `digest`, `ip`, `x509`, `sasl`.
    pub scheme: String,
    /// The identity within the scheme.
    pub id: String,
}

/// A znode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkNode {
    /// The znode's path.
    pub path: String,
    /// The znode's data in Base64; null if it has none, which differs from empty data.
    pub data: Option<String>,
    /// The znode's stat.
    pub stat: ZkStat,
    /// The znode's ACL.
    pub acl: Vec<ZkAcl>,
}

/// A child in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkChild {
    /// The child's name.
    pub name: String,
    /// The child's path.
    pub path: String,
    /// The child's stat.
    pub stat: ZkStat,
}

/// The result of writing a znode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkWritten {
    /// The znode's path.
    pub path: String,
    /// Whether the znode was created.
    pub created: bool,
    /// The znode's new version.
    pub version: i32,
    /// The zxid of the change.
    pub zxid: String,
}

/// The result of deleting znodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkRemoved {
    /// The number of deleted znodes.
    pub nodes: u64,
}

/// A znode with the totals of its subtree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkTreeRow {
    /// The znode's path.
    pub path: String,
    /// The znode's level below the topmost znode.
    pub depth: u32,
    /// The kind of the znode.
    pub kind: ZnodeKind,
    /// The number of the znode's children.
    pub children: u32,
    /// The size of the znode's data in bytes.
    pub bytes: u64,
    /// The number of znodes in the subtree, including this one.
    pub nodes: u64,
    /// The size of the data in the subtree in bytes, including that of this znode.
    pub bytes_below: u64,
}

/// The upper levels of a znode tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkTree {
    /// The znodes, parents first.
    pub rows: Vec<ZkTreeRow>,
    /// Whether rows were left out because of the limit.
    pub cut: bool,
}

/// A summary of all znodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkSummary {
    /// The newest zxid.
    pub zxid: String,
    /// The digest of the tree, as computed by ZooKeeper 3.6 and later.
    pub digest: String,
    /// Number of znodes.
    pub nodes: u64,
    /// The size of all paths and data in bytes.
    pub bytes: u64,
    /// Number of different ACLs.
    pub acls: u64,
    /// Number of sessions.
    pub sessions: u64,
    /// The number of imported sessions that wait for their clients to reconnect.
    #[serde(default)]
    pub waiting_sessions: u64,
    /// Number of ephemeral znodes.
    pub ephemerals: u64,
    /// Number of container znodes and znodes with a TTL.
    pub mortals: u64,
    /// The current position in the log of znode changes. Pass it as `?since=` when watching znodes,
    /// to get all later changes.
    pub position: u64,
}

/// A session of a ZooKeeper client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkSession {
    /// The session's ID, for example `0x1f`.
    pub id: String,
    /// The session's state. `waiting`: it was imported from a ZooKeeper ensemble, and its client
    /// has not reconnected to orch yet. `revoked`: restoring a snapshot has ended it, which its
    /// client may not know yet.
    pub state: ZkSessionState,
    /// The session's timeout in milliseconds.
    pub timeout_ms: i32,
    /// For a session in the state `waiting`, the milliseconds that its client has at least left to
    /// reconnect. The countdown starts again when the cluster gets a new leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_left_ms: Option<u64>,
    /// The number of the session's ephemeral znodes.
    pub ephemerals: u64,
    /// The paths of the session's first ten ephemeral znodes; long paths are shortened. For a
    /// session in the state `revoked`, these are instead the parent znodes below which no ephemeral
    /// znode can be created while it has that state.
    pub ephemeral_paths: Vec<String>,
}

open_enum! {
    /// The state of a ZooKeeper session. `waiting`: it was imported from a ZooKeeper ensemble, and
    /// its client has not reconnected to orch yet. `revoked`: restoring a snapshot has ended it,
    /// which its client may not know yet.
    ZkSessionState {
        Active = "active",
        /// It was imported, and its client has not reconnected yet.
        Waiting = "waiting",
        /// A restore has ended it.
        Revoked = "revoked",
        Expired = "expired",
        Ended = "ended",
    }
}

/// The status of the client sessions that an import or a migration has taken over from a ZooKeeper
/// ensemble.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkClients {
    /// The number of sessions.
    pub sessions: u64,
    /// The number of sessions that have reconnected to orch.
    pub reconnected: u64,
    /// The number of sessions that can still reconnect.
    pub waiting: u64,
    /// The number of sessions that have expired without reconnecting.
    pub expired: u64,
    /// The number of sessions that were ended before they reconnected, by an operator or a restore.
    pub ended: u64,
    /// Sessions whose clients have not reconnected: the first ten that still can, and the first ten
    /// that have expired.
    pub missing: Vec<ZkSession>,
}

/// A warning about ZooKeeper's clients that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkWarning {
    /// The subject of the warning: `migration NAME` or `revoked sessions`.
    pub subject: String,
    /// The problem in words.
    pub sentence: String,
    /// The remedy.
    pub next_step: NextStep,
}

/// A change of a znode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkChange {
    /// The position of this change in the log of znode changes. Pass it as `?since=` to continue
    /// watching after this change.
    pub position: u64,
    /// The kind of the change: `created`, `deleted` or `data`.
    pub change: String,
    /// The znode's path.
    pub path: String,
    /// The zxid of the change.
    pub zxid: String,
}

/// A client port that was found open on the ZooKeeper ensemble from which a migration copies, so
/// that clients could still connect there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkPortSeen {
    /// The port's address, as `host:port`.
    pub address: String,
    /// The machine that saw the port open.
    pub from: String,
    /// The time when the port was last seen open.
    pub at: Time,
}

/// A server of the ZooKeeper ensemble from which an import or a migration copies data to orch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkMember {
    /// The server's ID.
    pub id: i64,
    /// The address of the server's quorum port, as `host:port`.
    pub quorum: String,
    /// The address of the server's client port, as `host:port`, if it is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

/// An import of znodes from ZooKeeper (the source) into a separate tree in orch (the copy). A live
/// migration is an import that keeps following the source ensemble until the cutover: the moment
/// when the copy replaces the tree that orch serves, and clients switch to orch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkImportRow {
    /// The import's name.
    pub name: String,
    /// The source of the import.
    pub source: String,
    /// Whether the import is a live migration, which follows the source until the cutover.
    pub live: bool,
    /// The phase of the import.
    pub phase: MigrationPhase,
    /// The reason why the import was stopped or aborted.
    pub reason: String,
    /// A stable code for `reason`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// A counter that increases whenever the import starts over with a new copy.
    pub generation: u64,
    /// The number of cancelled cutover attempts.
    pub attempt: u64,
    /// Whether orch still refuses ZooKeeper clients although the import has ended, as it does after
    /// an aborted live migration.
    pub keeps_closed: bool,
    /// Client ports of the source ensemble that were seen open.
    pub ports_seen: Vec<ZkPortSeen>,
    /// The servers of the source ensemble, from its `/zookeeper/config`.
    pub members: Vec<ZkMember>,
    /// The number of the next chunk that the import expects. The source's data is uploaded as rows,
    /// in numbered chunks.
    pub next_chunk: u64,
    /// The newest zxid of the copy.
    pub zxid: String,
    /// The digest (ZooKeeper's checksum of a tree) of the copy.
    pub digest: String,
    /// The digest of the copy as ZooKeeper servers compute it if their character set is ASCII.
    pub digest_ascii: String,
    /// The digest of the copy as ZooKeeper servers compute it if their character set is ISO 8859-1.
    #[serde(default)]
    pub digest_latin1: String,
    /// Number of znodes in the copy.
    pub nodes: u64,
    /// The size of the copy's paths and data in bytes.
    pub bytes: u64,
    /// Number of sessions in the copy.
    pub sessions: u64,
    /// Number of ephemeral znodes in the copy.
    pub ephemerals: u64,
    /// Number of ephemeral znodes without a session: they stay until they are deleted.
    #[serde(default)]
    pub orphans: u64,
    /// Number of znodes whose ACL the source itself has lost: only the super user can access them
    /// until an ACL is set.
    #[serde(default)]
    pub unknown_acls: u64,
    /// Number of transactions applied to the copy.
    pub transactions: u64,
    /// The number of transactions that were verified: after each, the copy had the same digest
    /// (checksum of the tree) as the source.
    pub proven: u64,
    /// Number of transactions with a digest mismatch.
    pub mismatches: u64,
    /// The zxid of the first unverified transaction.
    pub unverified_since: Option<String>,
    /// The zxid at which the copy was last verified by comparing it with a second, fresh copy of
    /// the source.
    pub compared_at: Option<String>,
    /// The zxid at which a comparison with a fresh copy of the source was requested; null once that
    /// comparison is done.
    pub compare_since: Option<String>,
    /// The newest known zxid of the source.
    pub source_zxid: String,
    /// Number of transactions that the copy lags behind the source; null if unknown.
    pub lag_transactions: Option<u64>,
    /// The lag of the copy in milliseconds; 0 if it is up to date.
    pub lag_ms: u64,
    /// How many times the source has reported its newest zxid in a ping.
    pub heard: u64,
    /// The shortest session timeout in the copy, in milliseconds.
    pub shortest_timeout_ms: Option<i32>,
    /// The time when the import started.
    pub started_at: Time,
    /// When the source last sent anything.
    pub heard_at: Time,
    /// The milliseconds since the source last sent anything, by the clock of orch's servers; only
    /// for live migrations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_ms_ago: Option<u64>,
    /// When the cutover took place.
    pub cut_over_at: Option<Time>,
    /// The newest zxid of the source at the cutover.
    pub cut_over_zxid: Option<String>,
    /// The status of the client sessions that were imported from the source; present while orch
    /// serves the imported tree to clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<ZkClients>,
    /// The znodes that were merged; only in the response to the step `merge`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<ZkMerged>,
}

open_enum! {
    /// The phase of an import or a live migration of ZooKeeper data to orch. `following`: orch
    /// applies the ensemble's new transactions as they happen. `cut_over`: the copied tree has
    /// replaced the one that orch serves to clients. `rolled_back`: clients have returned to the
    /// ensemble.
    MigrationPhase {
        Copying = "copying",
        CatchingUp = "catching_up",
        Following = "following",
        CutOver = "cut_over",
        Stopped = "stopped",
        Finished = "finished",
        RolledBack = "rolled_back",
        Aborted = "aborted",
    }
}

/// The znodes that were merged from an import into the tree that orch serves to ZooKeeper clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkMerged {
    /// The number of merged znodes.
    pub nodes: u64,
    /// The size of the merged znodes' paths and data in bytes.
    pub bytes: u64,
}

/// A request that advances an import of znodes from ZooKeeper (the source) into a separate tree in
/// orch (the copy). The field `step` selects the action. The cutover is the moment when the copy
/// replaces the tree that orch serves to clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "step", rename_all = "snake_case", deny_unknown_fields)]
pub enum ZkStep {
    /// Starts the import, or resumes it if the source is the same.
    Start {
        /// The source of the import.
        source: String,
        /// Whether to follow the source until the cutover.
        #[serde(default)]
        live: bool,
        /// Whether to discard what was copied so far.
        #[serde(default)]
        again: bool,
    },
    /// Discards what was copied so far, and starts a new copy.
    Anew {
        /// The import's current `generation`, a counter that increases whenever the import starts
        /// over. The step is refused if the import has another value.
        generation: u64,
        /// The reason; may be empty.
        #[serde(default)]
        why: String,
    },
    /// Reports that all of the source's data has been uploaded to the import.
    Copied {
        /// The import's current `generation`, a counter that increases whenever the import starts
        /// over. The step is refused if the import has another value.
        generation: u64,
        /// The newest zxid that the copy certainly contains, for example `0x1f`.
        zxid: String,
        /// Whether the copy may contain some transactions that are newer than `zxid`.
        fuzzy: bool,
    },
    /// Reports that the copy is consistent now: all transactions that ran in the source while it
    /// was being read, and that the copy may have contained only in part, have been sent.
    Exact {
        /// The import's current `generation`, a counter that increases whenever the import starts
        /// over. The step is refused if the import has another value.
        generation: u64,
    },
    /// Requests that the copy is verified by comparing it with a second, fresh copy of the source,
    /// including ACLs and sessions.
    Compare,
    /// The cutover: the copy replaces the tree that clients see.
    CutOver {
        /// The zxid that must be the newest of the copy, for example `0x1f`.
        at: String,
        /// The import's field `attempt`, which counts cancelled cutovers, as the caller last read
        /// it. The step applies only if no cutover has been cancelled since.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        attempt: Option<u64>,
        /// Extra time for sessions to reconnect, in milliseconds [default: 60000].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        grace_ms: Option<u64>,
    },
    /// Cancels requests for a cutover that were sent but have not taken effect yet. Refused once
    /// the cutover has taken place.
    CallOff,
    /// Reports client ports of the source ensemble that are open.
    PortsOpen {
        /// The address of each port, as `host:port`.
        ports: Vec<String>,
        /// The machine that saw the ports open.
        from: String,
    },
    /// Records settings of the source ensemble. They replace those that were recorded earlier with
    /// the same value of `observed`.
    SourceSettings {
        /// The values of the settings, by key.
        settings: BTreeMap<String, String>,
        /// Whether the settings were read from the source's servers; otherwise they are from its
        /// `zoo.cfg`.
        #[serde(default)]
        observed: bool,
    },
    /// Merges the copy, or a part of it, into the tree that clients see.
    Merge {
        /// The import's current `generation`, a counter that increases whenever the import starts
        /// over. The step is refused if the import has another value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<u64>,
        /// The target path; missing parents are created. At `/` the root keeps its own data and
        /// ACL, unless the whole tree is merged.
        at: String,
        /// The path of the subtree of the copy that is merged.
        only: String,
        /// The action for existing znodes: `refuse`, `keep`, `overwrite` or `replace`.
        existing: String,
    },
    /// Finishes a migration: clients stay on orch.
    Finish,
    /// Rolls a migration back: clients return to the source ensemble.
    RolledBack,
    /// Aborts the import. After an aborted live migration the ZooKeeper endpoint stays closed,
    /// since the clients still use the source.
    Abort {
        /// The reason.
        reason: String,
        /// The import's current `generation`, a counter that increases whenever the import starts
        /// over. The step is refused if the import has another value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<u64>,
        /// Whether to open the ZooKeeper endpoint to clients, with the tree that orch has; also
        /// possible after the import was aborted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        open: bool,
    },
}
