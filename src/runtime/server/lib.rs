//! What a server does beside consensus and the API, in a folder for each capability: `agents` and
//! `leader` are the core.
//!
//! Never decides anything itself (the planners do) and never changes the state except by proposing
//! commands. Start at `handle` for the interface of this module.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use orch_auth as auth;
use orch_consensus as consensus;
use orch_env::{self as env, clock, net, observe};
use orch_model as model;
use orch_planner as planner;
use orch_rpc as rpc;
use orch_series as series;
use orch_state as state;
use orch_view as view;

pub mod limits;
pub mod access;
mod agents;
mod anomalies;
pub mod alerts;
mod artifacts;
mod autoscale;
pub mod backups;
mod checks;
mod endpoints;
mod handle;
pub mod issuers;
mod leader;
mod measurements;
pub mod networks;
pub mod notifications;
mod operation;
mod outbox;
mod queries;
mod policies;
pub mod pools;
pub mod proxy;
mod runs;
pub mod secrets;
mod silent;
pub mod slots;
mod source_remote;
mod sources;
#[cfg(test)]
mod tests;
pub mod topics;
mod traces;
mod volumes;

pub use self::access::admission::AdmissionService;
pub use self::agents::call::{AgentCall, AgentCallError, AgentInput, SessionOpener};
pub use self::agents::clones::CloneSightings;
pub use self::agents::expected_image::expected_image;
pub use self::agents::images::look_up_image;
pub use self::agents::redactor::{
    ReportRedactor, Visibility, known_inputs, values_of, values_of_alloc,
};
pub use self::agents::service::AgentService;
pub use self::agents::sessions::{SessionChannels, SessionError};
pub use self::agents::usage::{AgentUsage, NodeInfo};
pub use self::anomalies::AnomalyController;
pub use self::artifacts::{
    ArtifactError, ArtifactReader, ArtifactStore, BlobError, Download, ImageCopies,
};
pub use self::autoscale::Autoscaler;
pub use self::checks::CheckController;
pub use self::endpoints::service::EndpointService;
pub use self::handle::{Config, ServerHandle, start};
pub use self::leader::offers::OfferExchange;
pub use self::measurements::MetricsStore;
pub use self::operation::OperationError;
pub use self::outbox::parse_retry_after;
pub use self::proxy::access_log::AccessLogStreams;
pub use self::proxy::reach::{ProxyReach, RouteVerdict};
pub use self::proxy::reports::{ProxyReports, ProxyTracker};
pub use self::proxy::service::ProxyService;
pub use self::queries::{MetricsQueryError, MetricsReader};
pub use self::runs::cache::CacheLookups;
pub use self::runs::webhooks::Webhooks;
pub use self::source_remote::source_remote;
pub use self::sources::SourceReports;
pub use self::traces::{TraceSpan, Tracer};
pub use self::volumes::{
    MoveInspection, UploadError, end_lost_move, free_volume_bytes, inspect_move, lost_move_of,
    move_image_warnings, relay_upload, survey_node,
};
