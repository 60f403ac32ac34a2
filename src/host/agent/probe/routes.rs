//! The check of routed ports, for a task that has none of its own.

use tokio::sync::mpsc;

use super::{Event, ProbeTarget, converge, watch};
use crate::model::jobs::job::{CheckPort, HealthCheck, PortSpec, Probe};

/// Like [`watch`], with a TCP check of each routed port. An engine accepts every connection to a
/// published port, so a container is asked at its own address, which only root is sure to reach.
pub(crate) async fn watch_routes(
    target: ProbeTarget,
    ports: Vec<PortSpec>,
    events: mpsc::Sender<Event>,
) {
    let has_address = match &target.runtime {
        Some(runtime) if rustix::process::geteuid().is_root() => {
            matches!(runtime.container_address(&target.key, &target.handle).await, Ok(Some(_)))
        }
        _ => false,
    };
    let check = |port: PortSpec| {
        let own = if has_address { port.container.map(CheckPort::Number) } else { None };
        HealthCheck::new(Probe::Tcp { port: own.unwrap_or(CheckPort::Named(port.name)) })
    };
    if ports.is_empty() {
        // Its routes were removed after it was started.
        let ProbeTarget { key, run, kind, .. } = target;
        let event =
            converge::Event::Checked { key, run, kind, finding: converge::CheckOutcome::Passes };
        return drop(events.send(Event::Reconcile(event)).await);
    }
    watch(target, ports.into_iter().map(check).collect(), events).await;
}
