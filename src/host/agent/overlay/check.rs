//! The session that tests the paths to this node's peers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use orch_overlay::{Overlay, PathCheck};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::handle::DataPath;
use crate::agent::sessions::{AgentSession, SessionFailure};
use crate::limits::NETWORK_CHECK_MS;
use crate::model::cluster_network::AddressBlock;
use crate::model::cluster_network::topology::{NetworkPeer, PathResult};
use crate::rpc;
use crate::rpc::v1::session_frame::Frame;

/// Each test blocks a thread; all sessions share this number.
const CONCURRENT_TESTS: usize = 32;
static TESTS: Semaphore = Semaphore::const_new(CONCURRENT_TESTS);

/// The round trip, or the likely cause.
fn explain(check: PathCheck, peer: &NetworkPeer) -> Result<Duration, String> {
    let endpoint = SocketAddr::new(peer.host, peer.tunnel.port);
    Err(match check {
        PathCheck::Ok { round_trip, .. } => return Ok(round_trip),
        PathCheck::UnknownPeer => format!("no tunnel; {} may be inside --network-range", peer.host),
        PathCheck::NoHandshake => {
            format!("no handshake; a firewall may block UDP to {endpoint}, or the agent is down")
        }
        PathCheck::NoReply => {
            format!("no reply; UDP to {endpoint} no longer passes, or its host drops ICMP")
        }
        PathCheck::LargePacketsLost { largest, mtu } => format!(
            "packets over {largest} bytes are lost (MTU {mtu}); lower the MTU of the route to {}",
            peer.host
        ),
    })
}

async fn test_path(
    overlay: Arc<Overlay>,
    block: AddressBlock,
    peer: NetworkPeer,
    deadline: Instant,
) -> PathResult {
    let outcome = match timeout_at(deadline, TESTS.acquire()).await {
        Ok(permit) if Instant::now() < deadline => {
            let test = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                overlay.check(block.net())
            });
            match test.await.unwrap_or_else(|error| Err(error.into())) {
                Ok(check) => explain(check, &peer),
                Err(error) => Err(format!("not tested: {error}")),
            }
        }
        _ => Err("not tested: timed out waiting for other paths".to_owned()),
    };
    let round_trip_micros = outcome.as_ref().ok().map(|time| time.as_micros() as u64);
    PathResult { to: peer.node, round_trip_micros, problem: outcome.err() }
}

impl AgentSession {
    pub(crate) async fn check_network(&self) -> Result<(), SessionFailure> {
        let path = self.network.path.borrow().clone();
        let (overlay, topology) = match path {
            DataPath::Running(overlay, topology) => (overlay, topology),
            DataPath::Failed(why) => return Err(SessionFailure("refused", why)),
            DataPath::Unused => {
                return Err(SessionFailure("refused", "the node has no tunnel".to_owned()));
            }
        };
        let deadline = Instant::now() + Duration::from_millis(NETWORK_CHECK_MS);
        let mut tests = Vec::new();
        for (block, peer) in topology.peers() {
            tests.push(test_path(overlay.clone(), block, peer.clone(), deadline));
        }
        let mut results = futures::stream::iter(tests).buffered(CONCURRENT_TESTS);
        while let Some(result) = results.next().await {
            let bytes = rpc::pack(&result).map_err(|error| SessionFailure("failed", error.0))?;
            self.send(Frame::Stdout(bytes.into())).await?;
        }
        Ok(())
    }
}
