//! Tells a restarted agent from one on a clone of its host. A clone has every ID and setting of the
//! original, so only the original's open stream can show that there are two.
//!
//! The agent that is connected stays, unless its data is older than the record. The other one stops
//! its tasks, and repeats the verdict in each hello, so that it wins no race for a new leader.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::hub::LastHeartbeat;
use crate::auth::members::GrpcCaller;
use crate::env::remedy::{AGENT_MEMBERSHIP, move_aside};
use crate::handle::Inner;
use crate::model::name::NodeName;
use crate::model::nodes::node::{NodeSpec, NodeState};
use crate::rpc::CLONE_VERDICT;
use crate::rpc::v1::CloneVerdict;

/// A stream is dead after so many intervals without a heartbeat, which is before its node is lost.
const SILENT_INTERVALS: u32 = 3;
/// A clone that has not called for this long is gone. It may first try each server that is down.
pub(crate) const SIGHTING_LIFETIME: Duration = Duration::from_secs(30);

/// What runs on a cloned host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClonedRole {
    Agent,
    Proxy,
}

impl ClonedRole {
    /// What makes a member of its own of a clone.
    pub(crate) fn remedy(self) -> String {
        let (role, entries) = match self {
            Self::Agent => ("agent", AGENT_MEMBERSHIP),
            Self::Proxy => ("proxy", &["member.pem"][..]),
        };
        format!(
            "give its {role} another --name and a join token, and {}",
            move_aside(entries, None)
        )
    }
}

/// A refused clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CloneSighting {
    pub(crate) role: ClonedRole,
    pub(crate) name: NodeName,
    /// The source of its connection, since a clone reports the address in its settings. A server
    /// with `insecure` does not know it.
    pub(crate) from: Option<IpAddr>,
}

/// The clones that this server has refused lately, for the alert on them.
#[derive(Debug, Clone, Default)]
pub struct CloneSightings(Arc<Mutex<BTreeMap<CloneSighting, Instant>>>);

impl CloneSightings {
    pub(crate) fn record(&self, role: ClonedRole, name: &NodeName, caller: Option<&GrpcCaller>) {
        let from = caller.map(|caller| caller.from.ip().to_canonical());
        let mut all = self.0.lock();
        all.retain(|_, at| at.elapsed() < SIGHTING_LIFETIME);
        if all.insert(CloneSighting { role, name: name.clone(), from }, Instant::now()).is_none() {
            tracing::warn!(%name, ?role, ?from, "refused a clone");
        }
    }

    pub(crate) fn recent(&self) -> Vec<CloneSighting> {
        let all = self.0.lock();
        let recent = all.iter().filter(|(_, at)| at.elapsed() < SIGHTING_LIFETIME);
        recent.map(|(sighting, _)| sighting.clone()).collect()
    }
}

/// What is known of a node when an agent with its ID says hello.
#[derive(Debug, Clone, Copy, Default)]
struct NodeClaim {
    /// Another agent sends heartbeats as this node.
    has_rival: bool,
    /// The node is ready, or has data that its last agent may still write to.
    is_in_use: bool,
    /// Its last agent has listed older data than the records.
    is_outdated: bool,
}

impl NodeClaim {
    fn admits(self, verdict: CloneVerdict) -> bool {
        let is_free = !self.has_rival && !self.is_in_use;
        match verdict {
            // Without a memory of verdicts, two outdated agents would displace each other forever.
            CloneVerdict::Absent => !self.has_rival,
            CloneVerdict::None => !self.has_rival || self.is_outdated,
            CloneVerdict::Second => is_free || self.is_outdated,
            CloneVerdict::Outdated => is_free,
        }
    }
}

/// Decides whether an agent may be its node. Returns the status for a clone that it displaces.
///
/// # Errors
/// `ALREADY_EXISTS` with the verdict and the remedy.
pub(super) async fn judge(
    inner: &Inner,
    spec: &NodeSpec,
    verdict: CloneVerdict,
    caller: Option<&GrpcCaller>,
) -> Result<Option<Status>, Status> {
    let name = &spec.name;
    let state = || inner.consensus.views().borrow().state.clone();
    if state().node(name).is_none_or(|node| node.agent_id != spec.agent_id) {
        return Ok(None);
    }
    let was_refused = matches!(verdict, CloneVerdict::Second | CloneVerdict::Outdated);
    let peer = inner.peers.borrow().get(name).filter(|peer| peer.connected).cloned();
    let has_rival = match peer {
        Some(_) if was_refused => true,
        Some(peer) => is_alive(peer.last_heartbeat, inner.config.heartbeat.as_duration()).await,
        None => false,
    };
    if !has_rival && !was_refused {
        return Ok(None);
    }
    let state = state();
    let is_ready = state.node(name).is_some_and(|node| node.state == NodeState::Ready);
    let claim = NodeClaim {
        has_rival,
        is_in_use: is_ready || state.has_data_on(name),
        is_outdated: state.has_only_older_data(name),
    };
    if claim.admits(verdict) {
        return Ok(has_rival.then(|| refusal(name, CloneVerdict::Outdated, true)));
    }
    inner.clones.record(ClonedRole::Agent, name, caller);
    Err(refusal(name, if was_refused { verdict } else { CloneVerdict::Second }, is_ready))
}

/// Whether an agent still sends on an open stream. Waits until that has ended or is silent.
async fn is_alive(mut heartbeats: watch::Receiver<LastHeartbeat>, interval: Duration) -> bool {
    // What arrives before that may have been sent by the new agent, before it connected again.
    let overlap_end = Instant::now() + interval;
    let mut sequence = heartbeats.borrow().sequence;
    let mut first = None;
    loop {
        let (at, newest) = {
            let last = heartbeats.borrow_and_update();
            (last.at, last.sequence)
        };
        // Those that the network has held back arrive later still, but together.
        if std::mem::replace(&mut sequence, newest) != newest
            && at >= *first.get_or_insert(at) + interval / 2
            && at > overlap_end
        {
            return true;
        }
        let changed = timeout_at(at + interval * SILENT_INTERVALS, heartbeats.changed()).await;
        if !matches!(changed, Ok(Ok(()))) {
            return false;
        }
    }
}

fn refusal(node: &NodeName, verdict: CloneVerdict, is_ready: bool) -> Status {
    let mut status = Status::already_exists(format!(
        "this host is a clone of node {node}, which {} connected from another host; {}",
        if is_ready { "is" } else { "was" },
        ClonedRole::Agent.remedy()
    ));
    status.metadata_mut().insert(CLONE_VERDICT, MetadataValue::from_static(verdict.as_str_name()));
    status
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep_until;

    use super::*;

    /// For a stream that stays open, with messages at these milliseconds after the hello.
    async fn is_alive_with(times: &[u64], are_heartbeats: bool) -> bool {
        let hello = Instant::now();
        let (sender, receiver) =
            watch::channel(LastHeartbeat { at: hello, sequence: 1, stats: None });
        let send = async {
            for time in times {
                sleep_until(hello + Duration::from_millis(*time)).await;
                sender.send_modify(|last| {
                    last.at = Instant::now();
                    last.sequence += u64::from(are_heartbeats);
                });
            }
        };
        tokio::join!(is_alive(receiver, Duration::from_secs(1)), send).0
    }

    #[tokio::test(start_paused = true)]
    async fn only_two_heartbeats_with_a_pause_show_a_second_agent() {
        assert!(is_alive_with(&[100, 1100], true).await);
        assert!(!is_alive_with(&[], true).await, "a reboot");
        assert!(!is_alive_with(&[100, 900], true).await, "in flight");
        assert!(!is_alive_with(&[2000, 2001, 2002], true).await, "held back by the network");
        assert!(!is_alive_with(&[1000, 2000, 3000], false).await, "a backlog of reports");
    }

    #[test]
    fn a_refused_agent_returns_only_in_place_of_older_data_or_of_none() {
        use CloneVerdict::{Absent, None, Outdated, Second};
        let admitted =
            |claim: NodeClaim| [Absent, None, Second, Outdated].map(|one| claim.admits(one));
        let unused = NodeClaim::default();
        let before_reconnect = NodeClaim { is_in_use: true, ..unused };
        let connected = NodeClaim { has_rival: true, ..before_reconnect };
        assert_eq!(admitted(unused), [true; 4]);
        assert_eq!(admitted(before_reconnect), [true, true, false, false]);
        assert_eq!(admitted(connected), [false; 4]);
        let outdated = NodeClaim { is_outdated: true, ..connected };
        assert_eq!(admitted(outdated), [false, true, true, false]);
    }
}
