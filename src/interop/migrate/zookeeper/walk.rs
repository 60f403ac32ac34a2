//! Copies a tree as a client, znode by znode, while others keep writing. What clients can't see is
//! lost, and the copy is a point-in-time picture only if nothing was written meanwhile.

use std::collections::{BTreeMap, VecDeque};

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::jute::file::{AclRow, NodeRow, OPEN_ACL_KEY};
use crate::jute::rows::SnapshotRow;
use crate::jute::{Acl, ErrorCode, Stat, StatPersisted, path};
use crate::limits::{ZK_EXAMPLES_MAX, ZK_WALK_NODES_AT_ONCE};
use orch_zookeeper::client::{Client, ClientError};

/// The result of copying as a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WalkSummary {
    /// Copied znodes.
    pub nodes: u64,
    /// Ephemeral znodes, which are not copied.
    pub ephemerals: u64,
    /// Newest transaction at the start and the end; equal if nothing was written meanwhile.
    pub zxids: (i64, i64),
    /// Znodes deleted before they could be read.
    pub gone: u64,
}

/// Why copying ended early.
#[derive(Debug, thiserror::Error)]
pub enum WalkError {
    /// A znode could not be read.
    #[error("{path}: {error}")]
    Node {
        /// Its path.
        path: String,
        /// The error.
        error: ClientError,
    },
    /// Znodes without read permission.
    #[error(
        "no permission to read {count} znodes or their ACLs: {}; add --auth digest:USER:PASSWORD \
         of a user with access, for example the super user", examples.join(", ")
    )]
    NoAuth {
        /// Their number.
        count: u64,
        /// Examples of their paths.
        examples: Vec<String>,
    },
    /// The receiver stopped reading.
    #[error("{0}")]
    ReceiverStopped(String),
}

/// A znode as read.
struct FetchedZnode {
    path: String,
    data: Option<Vec<u8>>,
    acl: Vec<Acl>,
    stat: Stat,
    children: Vec<String>,
}

/// Reads all znodes at and below `top` that the client can see, parents first, and passes their
/// rows to `take`.
///
/// # Errors
/// See [`WalkError`].
pub async fn walk(
    client: &Client,
    top: &str,
    mut take: impl AsyncFnMut(&SnapshotRow<'_>) -> Result<(), String>,
) -> Result<WalkSummary, WalkError> {
    let at_root = |error| WalkError::Node { path: "/".to_owned(), error };
    client.sync("/").await.map_err(at_root)?;
    let began = client.last_zxid();
    let mut waiting = VecDeque::from([top.to_owned()]);
    let mut reading = FuturesUnordered::new();
    let mut acls = AclKeys::default();
    let mut walked = WalkSummary { zxids: (began, began), ..WalkSummary::default() };
    let mut forbidden = 0;
    let mut examples = Vec::new();
    loop {
        while reading.len() < ZK_WALK_NODES_AT_ONCE
            && let Some(path) = waiting.pop_front()
        {
            reading.push(read(client, path));
        }
        let Some((path, outcome)) = reading.next().await else { break };
        let node = match outcome {
            Ok(node) => node,
            Err(ClientError::Refused(ErrorCode::NoNode)) if path != top => {
                walked.gone += 1;
                continue;
            }
            Err(ClientError::Refused(ErrorCode::NoAuth)) => {
                forbidden += 1;
                if examples.len() < ZK_EXAMPLES_MAX {
                    examples.push(path);
                }
                continue;
            }
            Err(error) => return Err(WalkError::Node { path, error }),
        };
        if node.stat.ephemeral_owner != 0 {
            walked.ephemerals += 1;
            continue;
        }
        let (key, new) = acls.key_of(&node.acl);
        if new {
            let row = SnapshotRow::Acl(AclRow { key, acl: node.acl.clone() });
            take(&row).await.map_err(WalkError::ReceiverStopped)?;
        }
        let name = if node.path == "/" { "" } else { node.path.as_str() };
        let data = node.data.as_deref();
        let row = NodeRow { path: name, data, acl: key, stat: persisted(&node.stat) };
        take(&SnapshotRow::Node(row)).await.map_err(WalkError::ReceiverStopped)?;
        walked.nodes += 1;
        waiting.extend(node.children.iter().map(|name| path::join(&node.path, name)));
    }
    if forbidden > 0 {
        return Err(WalkError::NoAuth { count: forbidden, examples });
    }
    client.sync("/").await.map_err(at_root)?;
    walked.zxids.1 = client.last_zxid();
    Ok(walked)
}

async fn read(client: &Client, path: String) -> (String, Result<FetchedZnode, ClientError>) {
    let outcome = async {
        let (data, acl) = tokio::join!(client.get_data(&path, false), client.get_acl(&path));
        let (data, mut stat) = data?;
        let (acl, _) = acl?;
        // Clients without admin permission don't see password hashes.
        if acl.iter().any(|entry| entry.id.scheme == "digest" && entry.id.id.ends_with(":x")) {
            return Err(ClientError::Refused(ErrorCode::NoAuth));
        }
        let mut children = Vec::new();
        if stat.num_children > 0 {
            // Creations and current children: both are needed to compute the next sequence number.
            let later;
            (children, later) = client.get_children(&path, false).await?;
            (stat.cversion, stat.num_children) = (later.cversion, later.num_children);
            stat.pzxid = later.pzxid;
        }
        Ok(FetchedZnode { path: path.clone(), data, acl, stat, children })
    };
    let outcome = outcome.await;
    (path, outcome)
}

/// Converts a client's view to the stored form: clients see a `cversion` that also counts removed
/// children, while sequence numbers continue from the stored value.
fn persisted(stat: &Stat) -> StatPersisted {
    StatPersisted {
        czxid: stat.czxid,
        mzxid: stat.mzxid,
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: stat.cversion.wrapping_add(stat.num_children) / 2,
        aversion: stat.aversion,
        ephemeral_owner: 0,
        pzxid: stat.pzxid,
    }
}

/// Assigns numbers to ACLs.
#[derive(Default)]
struct AclKeys(BTreeMap<Vec<Acl>, i64>);

impl AclKeys {
    /// The number of an ACL, and whether it is new.
    fn key_of(&mut self, acl: &[Acl]) -> (i64, bool) {
        if *acl == [Acl::open()] {
            return (OPEN_ACL_KEY, false);
        }
        if let Some(key) = self.0.get(acl) {
            return (*key, false);
        }
        let key = self.0.len() as i64 + 1;
        self.0.insert(acl.to_vec(), key);
        (key, true)
    }
}

/// The kinds of data that a copy made as a client lacks.
pub fn losses(walked: &WalkSummary) -> Vec<String> {
    let mut losses = vec![
        "TTLs and containers: clients can't see them, so orch keeps those znodes until they are \
         removed"
            .to_owned(),
        "sessions: clients start new ones".to_owned(),
    ];
    if walked.ephemerals > 0 {
        losses.push(format!("{} ephemeral znodes: they belong to sessions", walked.ephemerals));
    }
    let (began, ended) = walked.zxids;
    if began != ended || walked.gone > 0 {
        losses.push(format!(
            "point-in-time consistency: clients wrote transactions {began:#x} to {ended:#x} during \
             the copy; stop the writers, or copy from the quorum port or the data directory"
        ));
    }
    losses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_sequential_nodes_go_on() {
        // 7 made, 4 of them removed: 7 + 4.
        let stat = Stat { cversion: 11, num_children: 3, ..Stat::default() };
        assert_eq!(persisted(&stat).cversion, 7);
    }

    #[test]
    fn a_list_has_one_number() {
        let mut keys = AclKeys::default();
        let mut list = vec![Acl::open()];
        assert_eq!(keys.key_of(&list), (OPEN_ACL_KEY, false));
        list[0].perms = 1;
        assert_eq!((keys.key_of(&list), keys.key_of(&list)), ((1, true), (1, false)));
    }

    #[test]
    fn losses_are_reported() {
        let still = WalkSummary { zxids: (5, 5), ..WalkSummary::default() };
        assert_eq!(losses(&still).len(), 2);
        let moving = WalkSummary { zxids: (5, 6), ephemerals: 2, ..WalkSummary::default() };
        assert!(losses(&moving).join(" ").contains("0x5 to 0x6"));
        assert_eq!(losses(&moving).len(), 4);
    }
}
