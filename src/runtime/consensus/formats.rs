//! The format that the cluster's servers write: never one that a member can't read.
//!
//! See `state::format`. The proposing server checks a request against the state's format, the
//! leader checks again, and raises the format once every member has reported that it supports a
//! newer one.

use std::sync::Arc;
use std::time::Duration;

use super::background::Ticker;
use super::core::Core;
use super::handle::View;
use super::peers::{PeerCall, PeerReply};
use crate::fault;
use crate::limits::REQUEST_BYTES_MAX;
use crate::state::format::{FORMAT, Rule};
use crate::state::{Command, Request};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a read waits for a format that the leader is about to raise.
const RAISE_TIMEOUT: Duration = Duration::from_secs(3);

/// A format that not every server supports.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClusterFormatError {
    #[error(
        "not all servers support this request yet ({command} needs format {needed}, and the cluster \
         uses {format}); upgrade every server to this release (see `orch server ls -o wide`), \
         then try again"
    )]
    RequestTooNew { command: &'static str, needed: u32, format: u32 },
    #[error(
        "the cluster uses format {format}, but this release ({}) supports formats up to {known}; \
         start this server with the release that the others run, or a newer one",
        env!("CARGO_PKG_VERSION")
    )]
    ReleaseTooOld { format: u32, known: u32 },
}

/// Checks that a cluster whose servers all support `format` can apply the request.
pub(super) fn check_writable(request: &Request, format: u32) -> Result<(), ClusterFormatError> {
    let command = &request.command;
    let needed =
        if fault::names("NEW_COMMAND", command.as_str()) { FORMAT + 1 } else { command.format() };
    if needed <= format {
        return Ok(());
    }
    Err(ClusterFormatError::RequestTooNew { command: command.as_str(), needed, format })
}

/// Why a request of this size can't be sent in parts: not all servers support them.
pub(super) fn parts_unsupported(bytes: usize) -> String {
    format!(
        "not all servers support requests of this size yet ({bytes} bytes; the maximum is \
         {REQUEST_BYTES_MAX} until then); upgrade every server to this release (see `orch server \
         ls -o wide`), then try again"
    )
}

/// Checks that a server that supports formats up to `known` can run in a cluster of that format.
pub(super) fn check_supported(format: u32, known: u32) -> Result<(), ClusterFormatError> {
    if format <= known {
        return Ok(());
    }
    Err(ClusterFormatError::ReleaseTooOld { format, known })
}

/// A later view if the leader is about to raise the format: that of a new cluster, or of a single
/// server after its upgrade. Requests would otherwise be refused for servers that don't exist.
pub(super) async fn with_pending_raise(core: &Core, view: View) -> View {
    let now = view.state.format();
    if now >= core.tuning().format {
        return view;
    }
    let is_being_founded = core.founders().is_some_and(|founders| now < founders.format);
    if !is_being_founded && core.members().len() > 1 {
        return view;
    }
    let mut views = core.views.clone();
    let raised = async { views.wait_for(|view| view.state.format() > now).await.map(drop) };
    let _ = tokio::time::timeout(RAISE_TIMEOUT, raised).await;
    core.view()
}

/// On the leader: raises the cluster's format to the newest that all members support.
pub(super) async fn raise(core: Arc<Core>) {
    let mut ticks = Ticker::every(CHECK_INTERVAL);
    let mut are_roles_done = false;
    while ticks.tick(&core).await {
        let now = core.view().state.format();
        if !are_roles_done && Rule::RoleExtension.applies_at(now) && core.leadership.borrow().ready
        {
            are_roles_done = extend_roles(&core).await;
        }
        if now >= core.tuning().format || !core.leadership.borrow().ready {
            continue;
        }
        if core.founders().is_some() && core.view().state.cluster_id() == 0 {
            // Nothing may be admitted before the cluster has its ID.
            continue;
        }
        // A founder that has lost its data never answers, and its replacement needs this format.
        let founded_with = core.founders().map(|founders| founders.format);
        let Some(format) = common_format(&core).await.or(founded_with) else { continue };
        if format > now && core.write_one(Command::RaiseFormat { format }).await.is_ok() {
            tracing::info!(
                from = now,
                to = format,
                "raised the cluster's format: all servers support it"
            );
            are_roles_done = Rule::RoleExtension.applies_at(format) && extend_roles(&core).await;
        }
    }
}

/// Not a part of raising the format, since the state does not say when format 3 began.
async fn extend_roles(core: &Core) -> bool {
    let Some(change) = core.view().state.role_extension() else { return true };
    core.write_one(change.into()).await.is_ok()
}

/// The newest common format; none if a member does not answer. A server that joins meanwhile
/// without supporting it can't read the log, and stops.
async fn common_format(core: &Core) -> Option<u32> {
    let others = core.members().into_iter().filter(|server| server.id != core.me.id);
    let asked = others.map(|server| async move {
        match core.call_peer(&server, PeerCall::Status, true, STATUS_TIMEOUT).await {
            Ok(PeerReply::Status(status)) => Some(status.format),
            _ => None,
        }
    });
    let theirs: Option<Vec<u32>> = futures::future::join_all(asked).await.into_iter().collect();
    theirs?.into_iter().chain([core.tuning().format]).min()
}
