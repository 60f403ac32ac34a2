//! Tells a restarted agent from one on a clone of its host. A clone has every ID and setting of the
//! original, so only the original's open stream can show that there are two.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::hub::LastHeartbeat;
use crate::env::remedy::{AGENT_MEMBERSHIP, move_aside};
use crate::model::name::NodeName;

/// A stream is dead after so many intervals without a heartbeat, which is before its node is lost.
const SILENT_INTERVALS: u32 = 3;

/// Waits until the open stream of a node has ended or is silent.
///
/// # Errors
/// `ALREADY_EXISTS` with the remedy, if another agent still sends on it.
pub(super) async fn await_predecessor(
    node: &NodeName,
    mut heartbeats: watch::Receiver<LastHeartbeat>,
    interval: Duration,
) -> Result<(), Status> {
    // What arrives before that may have been sent by this agent, before it connected again.
    let overlap_end = Instant::now() + interval;
    loop {
        let last = heartbeats.borrow_and_update().at;
        if last > overlap_end {
            return Err(refusal(node));
        }
        match timeout_at(last + interval * SILENT_INTERVALS, heartbeats.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => return Ok(()),
        }
    }
}

/// The answer to an agent whose node is connected from another host.
pub(super) fn refusal(node: &NodeName) -> Status {
    Status::already_exists(format!(
        "its data directory belongs to node {node}, which is connected from another host; if this \
         one is a clone of that host, give its agent another --name, and {}",
        move_aside(AGENT_MEMBERSHIP, None)
    ))
}
