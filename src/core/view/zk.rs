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
    /// `persistent`, `ephemeral`, `container` or `ttl`.
    pub kind: ZnodeKind,
    /// The zxid of its creation.
    pub czxid: String,
    /// The zxid of the last change of its data.
    pub mzxid: String,
    /// The zxid of the last creation or deletion of a child.
    pub pzxid: String,
    /// When it was created.
    pub created_at: Time,
    /// When its data last changed.
    pub modified_at: Time,
    /// The version of its data, for `?version=`.
    pub version: i32,
    /// The number of changes of its children.
    pub cversion: i32,
    /// The number of changes of its ACL.
    pub aversion: i32,
    /// The session that owns it, if it is ephemeral.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// Its TTL in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<i64>,
    /// The size of its data in bytes.
    pub bytes: u64,
    /// The number of its children.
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
    /// Its path.
    pub path: String,
    /// Its data in Base64; null if it has none, which differs from empty data.
    pub data: Option<String>,
    /// Its stat.
    pub stat: ZkStat,
    /// Its ACL.
    pub acl: Vec<ZkAcl>,
}

/// A child in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkChild {
    /// Its name.
    pub name: String,
    /// Its path.
    pub path: String,
    /// Its stat.
    pub stat: ZkStat,
}

/// The result of writing a znode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkWritten {
    /// Its path.
    pub path: String,
    /// Whether it was created.
    pub created: bool,
    /// Its new version.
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
    /// Its path.
    pub path: String,
    /// Its level below the topmost znode.
    pub depth: u32,
    /// `persistent`, `ephemeral`, `container` or `ttl`.
    pub kind: ZnodeKind,
    /// The number of its children.
    pub children: u32,
    /// The size of its data in bytes.
    pub bytes: u64,
    /// The number of znodes in its subtree, including itself.
    pub nodes: u64,
    /// The size of the data in its subtree in bytes, including its own.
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
    /// How many of them were imported, and wait for their clients to reconnect.
    #[serde(default)]
    pub waiting_sessions: u64,
    /// Number of ephemeral znodes.
    pub ephemerals: u64,
    /// Number of container znodes and znodes with a TTL.
    pub mortals: u64,
    /// The current position in the change log, for `?since=` of the watch.
    pub position: u64,
}

/// A session of a ZooKeeper client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkSession {
    /// Its ID, for example `0x1f`.
    pub id: String,
    /// `active`; `waiting`: imported, and its client has not reconnected yet; `revoked`: ended by a
    /// restore, which its client may not know yet; `expired`; `ended`.
    pub state: ZkSessionState,
    /// Its timeout in milliseconds.
    pub timeout_ms: i32,
    /// The minimum time left for a waiting session to reconnect; a new leader restarts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_left_ms: Option<u64>,
    /// The number of its ephemeral znodes.
    pub ephemerals: u64,
    /// The first ten of their paths, shortened. Of a revoked session, the znodes below which it blocks
    /// new ephemeral ones.
    pub ephemeral_paths: Vec<String>,
}

open_enum! {
    /// The state of a ZooKeeper session.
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

/// The status of the sessions that came with a cutover or an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkClients {
    /// Their number.
    pub sessions: u64,
    /// How many have reconnected to orch.
    pub reconnected: u64,
    /// How many can still reconnect.
    pub waiting: u64,
    /// How many have expired without reconnecting.
    pub expired: u64,
    /// How many were ended before they reconnected, by an operator or a restore.
    pub ended: u64,
    /// The first ten that wait, and the first ten that have expired.
    pub missing: Vec<ZkSession>,
}

/// A warning about ZooKeeper's clients that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkWarning {
    /// `migration NAME` or `revoked sessions`.
    pub subject: String,
    /// What is wrong.
    pub sentence: String,
    /// The remedy.
    pub next_step: NextStep,
}

/// A change of a znode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkChange {
    /// Its position in the change log, for `?since=`.
    pub position: u64,
    /// `created`, `deleted` or `data`.
    pub change: String,
    /// Its path.
    pub path: String,
    /// The zxid of the change.
    pub zxid: String,
}

/// A client port of the source ensemble that was seen open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkPortSeen {
    /// `host:port`.
    pub address: String,
    /// The machine that saw it open.
    pub from: String,
    /// When it was last seen open.
    pub at: Time,
}

/// A server of the source ensemble.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkMember {
    /// Its server ID.
    pub id: i64,
    /// `host:port` of its quorum port.
    pub quorum: String,
    /// `host:port` of its client port, if it is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

/// An import of znodes, or a live migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkImportRow {
    /// Its name.
    pub name: String,
    /// The source of the import.
    pub source: String,
    /// Whether it is a live migration, which follows the source until the cutover.
    pub live: bool,
    /// `copying`, `catching_up`, `following`, `cut_over`, `stopped`, `finished`, `rolled_back` or
    /// `aborted`.
    pub phase: MigrationPhase,
    /// Why it was stopped or aborted.
    pub reason: String,
    /// A stable code for `reason`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// The generation of the copy: increases with every restart of the import.
    pub generation: u64,
    /// The number of cancelled cutover attempts.
    pub attempt: u64,
    /// Whether the ZooKeeper endpoint stays closed to clients although the import has ended.
    pub keeps_closed: bool,
    /// Client ports of the source ensemble that were seen open.
    pub ports_seen: Vec<ZkPortSeen>,
    /// The servers of the source ensemble, from its `/zookeeper/config`.
    pub members: Vec<ZkMember>,
    /// The number of the next chunk of rows.
    pub next_chunk: u64,
    /// The newest zxid of the copy.
    pub zxid: String,
    /// The digest of the copy.
    pub digest: String,
    /// The digest as computed by ZooKeeper servers with an ASCII character set.
    pub digest_ascii: String,
    /// The digest as computed by ZooKeeper servers with the character set ISO 8859-1.
    #[serde(default)]
    pub digest_latin1: String,
    /// Number of znodes in the copy.
    pub nodes: u64,
    /// The size of its paths and data in bytes.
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
    /// Number of transactions verified by equal digests.
    pub proven: u64,
    /// Number of transactions with a digest mismatch.
    pub mismatches: u64,
    /// The zxid of the first unverified transaction.
    pub unverified_since: Option<String>,
    /// The zxid at which the copy was last compared with a fresh one.
    pub compared_at: Option<String>,
    /// The zxid at which a comparison was requested, until it is done.
    pub compare_since: Option<String>,
    /// The newest known zxid of the source.
    pub source_zxid: String,
    /// Number of transactions that the copy lags behind the source; null if unknown.
    pub lag_transactions: Option<u64>,
    /// The lag of the copy in milliseconds; 0 if it is up to date.
    pub lag_ms: u64,
    /// Number of pings from the source with its zxid.
    pub heard: u64,
    /// The shortest session timeout in the copy, in milliseconds.
    pub shortest_timeout_ms: Option<i32>,
    /// When it started.
    pub started_at: Time,
    /// When the source last sent anything.
    pub heard_at: Time,
    /// Milliseconds since then, by the servers' clock; only of live migrations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_ms_ago: Option<u64>,
    /// When the cutover took place.
    pub cut_over_at: Option<Time>,
    /// The newest zxid of the source at the cutover.
    pub cut_over_zxid: Option<String>,
    /// The sessions that came with it, while clients use its tree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<ZkClients>,
    /// What was merged; only in the response to the step `merge`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<ZkMerged>,
}

open_enum! {
    /// The phase of an import or a migration of ZooKeeper data.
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

/// The znodes that a merge brought.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZkMerged {
    /// Their number.
    pub nodes: u64,
    /// The size of their paths and data in bytes.
    pub bytes: u64,
}

/// A step of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "step", rename_all = "snake_case", deny_unknown_fields)]
pub enum ZkStep {
    /// Starts the import, or resumes it if the source is the same.
    Start {
        /// The source of the import.
        source: String,
        /// Follow the source until the cutover.
        #[serde(default)]
        live: bool,
        /// Discard what was copied so far.
        #[serde(default)]
        again: bool,
    },
    /// Discards what was copied so far, and starts a new copy.
    Anew {
        /// Only if the import has this `generation`.
        generation: u64,
        /// The reason; may be empty.
        #[serde(default)]
        why: String,
    },
    /// All rows have been sent.
    Copied {
        /// Only if the import has this `generation`.
        generation: u64,
        /// The newest zxid that the copy certainly contains, for example `0x1f`.
        zxid: String,
        /// Whether it may contain some newer transactions.
        fuzzy: bool,
    },
    /// All transactions have been sent that the copy may contain in part.
    Exact {
        /// Only if the import has this `generation`.
        generation: u64,
    },
    /// Requests a comparison of the copy with a fresh one, including ACLs and sessions.
    Compare,
    /// The cutover: the copy replaces the tree that clients see.
    CutOver {
        /// Only if this is the newest zxid of the copy, for example `0x1f`.
        at: String,
        /// Only if no cutover was cancelled since the import had this `attempt`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        attempt: Option<u64>,
        /// Extra time for sessions to reconnect, in milliseconds [default: 60000].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        grace_ms: Option<u64>,
    },
    /// Cancels cutovers in flight; refused after a cutover.
    CallOff,
    /// Reports client ports of the source ensemble that are open.
    PortsOpen {
        /// `host:port` of each.
        ports: Vec<String>,
        /// The machine that saw them open.
        from: String,
    },
    /// Records settings of the source, in place of earlier ones of that kind.
    SourceSettings {
        /// Values by key.
        settings: BTreeMap<String, String>,
        /// Whether they were read from its servers; otherwise they are from its `zoo.cfg`.
        #[serde(default)]
        observed: bool,
    },
    /// Merges the copy, or a part of it, into the tree that clients see.
    Merge {
        /// Only if the import has this `generation`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<u64>,
        /// The target path; missing parents are created. At `/` the root keeps its own data and
        /// ACL, unless the whole tree is merged.
        at: String,
        /// The topmost znode to merge.
        only: String,
        /// What to do with existing znodes: `refuse`, `keep`, `overwrite` or `replace`.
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
        /// Only if the import has this `generation`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<u64>,
        /// Open the ZooKeeper endpoint to clients, with the tree that orch has; also possible after
        /// the import was aborted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        open: bool,
    },
}
