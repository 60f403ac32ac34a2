//! Gives runtimes and sessions the data path, once it is ready.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use orch_overlay::Overlay;
use tokio::sync::{Notify, watch};

use crate::agent::tasks::runtime::RuntimeError;
use crate::model::name::AllocId;
use crate::model::networks::topology::NodeTopology;
use crate::model::networks::{MemberWarning, NetworkRange};

/// How long a start waits for its address.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// The state of the data path.
#[derive(Debug, Clone, Default)]
pub(super) enum DataPath {
    #[default]
    Unused,
    /// With the topology that it has applied.
    Running(Arc<Overlay>, Arc<NodeTopology>),
    Failed(String),
}

/// What the leader has last answered on the agent stream. Only that stream shows a cloned host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LeaderAnswer {
    #[default]
    Pending,
    /// Also a refusal for another reason, since a revoked node has to discard its keys.
    NoClone,
    Clone,
}

/// The node's cluster networks. Clones refer to the same.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterNetwork {
    pub(super) path: watch::Sender<DataPath>,
    /// From the last registration, so that a collision shows before the first replica.
    pub(crate) range: watch::Sender<Option<NetworkRange>>,
    /// The highest term of a leader that the agent has followed, also before its restart.
    pub(crate) term: watch::Sender<u64>,
    pub(crate) answer: watch::Sender<LeaderAnswer>,
    /// Why the engine's containers can't take part.
    pub(crate) engine_problem: watch::Sender<Option<&'static str>>,
    /// The warnings about running members, with their addresses.
    pub(crate) warnings: watch::Sender<BTreeSet<(MemberWarning, Ipv4Addr)>>,
    /// A replica needs them.
    pub(super) wanted: Arc<Notify>,
    pub(super) released: Arc<AtomicBool>,
    /// Whether the agent has a DNS server.
    pub(super) has_dns: Arc<AtomicBool>,
    /// The commands whose addresses the leader has to keep.
    pub(super) commands: watch::Sender<BTreeSet<AllocId>>,
}

/// Keeps the address of a command, until it is dropped.
#[derive(Debug)]
pub(crate) struct AddressClaim(watch::Sender<BTreeSet<AllocId>>, AllocId);

impl Drop for AddressClaim {
    fn drop(&mut self) {
        self.0.send_if_modified(|all| all.remove(&self.1));
    }
}

impl ClusterNetwork {
    /// Runs a stream to the leader once that has answered; none as soon as this host is a clone.
    pub(super) async fn unless_cloned<T>(&self, stream: impl Future<Output = T>) -> Option<T> {
        let mut answer = self.answer.subscribe();
        drop(answer.wait_for(|answer| *answer != LeaderAnswer::Pending).await);
        let refusal =
            async { drop(answer.wait_for(|answer| *answer == LeaderAnswer::Clone).await) };
        tokio::select! {
            biased;
            () = refusal => None,
            end = stream => Some(end),
        }
    }

    /// Reports to the leader that a command uses its address.
    pub(crate) fn claim(&self, id: AllocId) -> AddressClaim {
        self.commands.send_if_modified(|all| all.insert(id));
        AddressClaim(self.commands.clone(), id)
    }

    /// Reports to the leader whether a warning applies to the member with this address.
    pub(crate) fn set_warning(&self, warning: MemberWarning, member: Ipv4Addr, applies: bool) {
        let entry = (warning, member);
        self.warnings
            .send_if_modified(|all| if applies { all.insert(entry) } else { all.remove(&entry) });
    }

    /// Removes the warnings about all but these members.
    pub(crate) fn retain_warnings(&self, members: &BTreeSet<Ipv4Addr>) {
        self.warnings.send_if_modified(|all| {
            let before = all.len();
            all.retain(|(_, member)| members.contains(member));
            all.len() != before
        });
    }

    /// Whether the leader has confirmed that the node has no block, so that no member restarts.
    pub(crate) fn is_released(&self) -> bool {
        self.released.load(Ordering::SeqCst)
    }

    /// The UDP port of the tunnel, if this process runs it.
    pub(crate) fn userspace_port(&self) -> Option<u16> {
        match &*self.path.borrow() {
            DataPath::Running(overlay, _) => overlay.userspace_port(),
            DataPath::Unused | DataPath::Failed(_) => None,
        }
    }

    /// Waits until the data path has an allocation's address.
    pub(crate) async fn ready(
        &self,
        alloc: AllocId,
        address: Ipv4Addr,
    ) -> Result<Arc<Overlay>, RuntimeError> {
        self.wanted.notify_one();
        let outcome = |path: &DataPath| match path {
            DataPath::Running(overlay, topology) if topology.routes(address, alloc) => {
                Some(Ok(overlay.clone()))
            }
            DataPath::Failed(why) => {
                Some(Err(RuntimeError::Refused(format!("no cluster network: {why}"))))
            }
            _ => None,
        };
        let mut path = self.path.subscribe();
        let found = path.wait_for(|path| outcome(path).is_some());
        let found = tokio::time::timeout(READY_TIMEOUT, found).await;
        found.ok().and_then(Result::ok).and_then(|path| outcome(&path)).unwrap_or_else(|| {
            Err(RuntimeError::Failed(format!(
                "timed out waiting for the leader to publish {address}"
            )))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_stream_waits_for_the_leaders_answer_and_ends_on_a_clone() {
        let network = ClusterNetwork::default();
        let connect = || network.unless_cloned(ready(())).now_or_never();
        assert_eq!(connect(), None);
        network.answer.send_replace(LeaderAnswer::NoClone);
        assert_eq!(connect(), Some(Some(())));

        let mut open = pin!(network.unless_cloned(pending::<()>()));
        assert_eq!(open.as_mut().now_or_never(), None);
        network.answer.send_replace(LeaderAnswer::Pending);
        assert_eq!(open.as_mut().now_or_never(), None, "it outlasts an agent stream");
        network.answer.send_replace(LeaderAnswer::Clone);
        assert_eq!(open.now_or_never(), Some(None));
        assert_eq!(connect(), Some(None));
    }
}
