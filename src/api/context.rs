//! Context shared by all handlers: state, agents, metrics, and the limit on open streams.

use std::ops::Deref;
use std::sync::Arc;

use axum::Json;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::agents::Agents;
use super::audit;
use super::error::Problem;
use super::gauges::GaugeSources;
use super::guard::{Caller, Held, Rates, https_required};
use super::live::Hub;
use super::program::Upgrades;
use super::rules;
use super::view::query::ConsistencyChoice;
use super::work::Work;
use crate::AuditLog;
use crate::auth::signer::Signer;
use crate::clock::SharedClock;
use crate::consensus::{Committed, Consensus, Consistency, ProposeError, ReadError, View};
use crate::limits::API_STREAMS_MAX;
use crate::model::name::ProjectName;
use crate::observe::metrics::Metrics;
use crate::server::issuers::Issuers;
use crate::server::vault::Vault;
use crate::server::{Files, History, ProxyReports};
use crate::state::access::AccessChange;
use crate::state::{Command, Request};

/// How a secure server protects its API.
pub struct Security {
    /// For TLS connections.
    pub acceptor: TlsAcceptor,
    /// The same, which asks clients for a certificate.
    pub asking: TlsAcceptor,
    /// The host names and addresses in the server's certificate.
    pub names: Vec<String>,
    /// Accept requests without TLS, and without a token, while a cluster becomes secure.
    pub accept_insecure: bool,
    /// Signs for members.
    pub signer: Arc<Signer>,
}

impl std::fmt::Debug for Security {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Security").field("names", &self.names).finish_non_exhaustive()
    }
}

/// Context shared by all handlers; clones refer to the same one.
#[derive(Debug, Clone)]
pub struct Context(Arc<Parts>);

impl Deref for Context {
    type Target = Parts;
    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl From<Parts> for Context {
    fn from(parts: Parts) -> Self {
        Self(Arc::new(parts))
    }
}

/// What the context consists of.
#[derive(Debug)]
pub struct Parts {
    /// Reads and changes the state.
    pub consensus: Consensus,
    /// Reaches agents.
    pub agents: Arc<dyn Agents>,
    /// What was measured; none where nothing is kept.
    pub history: Option<History>,
    /// The artifacts of steps; none where nothing is kept.
    pub files: Option<Files>,
    /// What proxies have said lately.
    pub proxies: ProxyReports,
    /// Exported at `/metrics`.
    pub metrics: Metrics,
    /// Set gauges of `metrics` for each scrape.
    pub gauges: GaugeSources,
    /// The current time, for plans.
    pub clock: SharedClock,
    /// Cancelled when the server stops; ends all streams.
    pub stop: CancellationToken,
    /// The API listens on loopback only.
    pub on_loopback: bool,
    /// Certificates and tokens; none with `--insecure` and in `orch dev`.
    pub security: Option<Arc<Security>>,
    /// Records requests; none without `security`.
    pub audit: Option<AuditLog>,
    /// Seals and opens secrets.
    pub vault: Vault,
    /// What callers and addresses have sent.
    pub rates: Rates,
    /// How the server replaces its program; none if it does not.
    pub upgrades: Option<Upgrades>,
    pub(super) issuers: Issuers,
    pub(super) live: Hub,
    pub(super) work: Work,
    streams: Arc<Semaphore>,
}

impl Parts {
    /// Without certificates, audit log and limits.
    pub fn new(
        vault: Vault,
        agents: Arc<dyn Agents>,
        metrics: Metrics,
        clock: SharedClock,
    ) -> Self {
        let streams = Arc::new(Semaphore::new(API_STREAMS_MAX));
        Self {
            consensus: vault.consensus().clone(),
            work: Work::new(vault.consensus().ground().offload),
            vault,
            rates: Rates::default(),
            upgrades: None,
            issuers: Issuers::default(),
            agents,
            history: None,
            files: None,
            proxies: ProxyReports::default(),
            metrics,
            gauges: GaugeSources::default(),
            clock,
            stop: CancellationToken::new(),
            on_loopback: false,
            security: None,
            audit: None,
            live: Hub::default(),
            streams,
        }
    }
}

impl Context {
    /// A view of the state with the requested consistency.
    pub(super) async fn view(&self, consistency: ConsistencyChoice) -> Result<View, Problem> {
        let consistency = match consistency {
            ConsistencyChoice::Linearizable => Consistency::Linearizable,
            ConsistencyChoice::Stale => {
                self.has_joined()?;
                Consistency::Stale
            }
        };
        Ok(self.consensus.read(consistency).await?)
    }

    /// A server that is still joining knows nothing, which is not the same as that there is nothing.
    pub(super) fn has_joined(&self) -> Result<(), Problem> {
        if self.consensus.server_addrs().is_empty() {
            let detail = "this server has not joined its cluster yet; ask another server";
            return Err(Problem::unavailable("no_leader", detail));
        }
        Ok(())
    }

    /// The newest state, for requests to which a stale one is no alternative.
    pub(super) async fn newest(&self) -> Result<View, Problem> {
        self.consensus.read(Consistency::Linearizable).await.map_err(|error| match error {
            ReadError::NoLeader(_) => Problem::unavailable("no_leader", error.to_string()),
            ReadError::Stopping(_) => error.into(),
        })
    }

    /// Proposes a command and waits until it is applied.
    pub(super) async fn propose(
        &self,
        idempotency_key: Option<String>,
        command: Command,
    ) -> Result<Committed, Problem> {
        let jobs = audit::proposed(&command);
        if let Command::SubmitJob { spec, .. } | Command::AdoptJob { spec, .. } = &command {
            rules::scan(self, spec).await?;
        }
        let request = match idempotency_key {
            Some(key) => Request::once(key, command)
                .map_err(|error| ProposeError::TooLarge(error.to_string()))?,
            None => command.into(),
        };
        let state = self.consensus.views().borrow().state.clone();
        let request = match state.lacks_bounds_for(&request.command) {
            true => {
                let state = self.newest().await?.state;
                blocking(self, move || state.check_bounds(&request).map(|()| request)).await??
            }
            false => request,
        };
        drop(state);
        let committed = self.consensus.propose(request).await?;
        audit::changed(jobs, &committed);
        Ok(committed)
    }

    /// What requests about tokens and certificates need: a secure server, and a caller whom it knows.
    /// Without TLS, anybody could get a token that stays valid once the cluster is secure.
    pub(super) fn secured(&self, caller: &Caller) -> Result<&Security, Problem> {
        let Some(security) = &self.security else {
            return Err(Problem::new(
                StatusCode::CONFLICT,
                "conflict",
                "this cluster runs with --insecure, or as orch dev, without tokens and certificates; \
                 to make it secure: orch help security",
            ));
        };
        caller.token()?.map(|_| &**security).ok_or_else(|| https_required("route"))
    }

    /// Changes who may do what.
    pub(super) async fn change_access(
        &self,
        idempotency_key: Option<String>,
        change: AccessChange,
    ) -> Result<Committed, Problem> {
        self.propose(idempotency_key, Command::ChangeAccess(Box::new(change))).await
    }

    /// Waits until all streams have ended.
    pub(super) async fn streams_over(&self) {
        let all = u32::try_from(API_STREAMS_MAX).unwrap_or(u32::MAX);
        let _ = self.streams.acquire_many(all).await;
    }

    /// Reserves a slot for a stream; fails if too many are open.
    pub(super) fn stream_slot(&self) -> Result<StreamSlot, Problem> {
        let held = self.rates.stream()?;
        let Ok(permit) = self.streams.clone().try_acquire_owned() else {
            return Err(Problem::unavailable(
                "too_many_streams",
                format!(
                    "this server has {API_STREAMS_MAX} open streams, the limit; try another server"
                ),
            ));
        };
        self.metrics.api_event_streams.inc();
        Ok(StreamSlot { metrics: self.metrics.clone(), _permit: permit, _held: held })
    }
}

/// A slot of an open stream, released when dropped.
#[derive(Debug)]
pub(super) struct StreamSlot {
    metrics: Metrics,
    _permit: OwnedSemaphorePermit,
    _held: Held,
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.metrics.api_event_streams.dec();
    }
}

/// The parameter `project`, or the default project.
pub(super) fn project(text: Option<&str>) -> Result<ProjectName, Problem> {
    Ok(only_project(text)?.unwrap_or_default())
}

/// The parameter `project` of a list; without it, the list has all projects.
pub(super) fn only_project(text: Option<&str>) -> Result<Option<ProjectName>, Problem> {
    let parse = |text: &str| {
        text.parse().map_err(|error| Problem::invalid(format!("?project={text}: {error}")))
    };
    text.map(parse).transpose()
}

/// How fresh a response is: the index of the last log entry in the state it was read from.
pub(super) const INDEX_HEADER: HeaderName = HeaderName::from_static("orch-index");

/// A response with the header `Orch-Index`.
#[derive(Debug)]
pub(super) struct Indexed<T>(pub(super) u64, pub(super) T);

impl<T: Serialize> IntoResponse for Indexed<T> {
    fn into_response(self) -> Response {
        ([(INDEX_HEADER, HeaderValue::from(self.0))], Json(self.1)).into_response()
    }
}

/// Builds a list or a view on a separate thread, so that it does not block other requests.
pub(super) async fn blocking<T: Send + 'static>(
    context: &Context,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    context.work.list(work).await
}
