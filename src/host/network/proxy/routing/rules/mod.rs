//! The rules of routes: who may send what, and what is changed on the way. A route without rules
//! never gets here. Start at `apply`.

mod apply;
mod basic_auth;
mod compress;
mod forward_auth;
mod log_entry;
mod password;
mod prefix;
mod rate_limit;

use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::Semaphore;

pub(crate) use self::apply::HttpRules;
use self::forward_auth::AuthClients;
pub(super) use self::rate_limit::RateLimiter;
use crate::access_log::AccessLog;
use crate::clock::SharedClock;
use crate::env::Env;
use crate::limits::PROXY_BUFFER_BYTES_MAX;
use crate::model::proxies::proxy::Config;
use crate::proxy::Shared;
use crate::proxy::error::ForwardError;
use crate::proxy::forwarding::request_buffer::BufferBudget;
use crate::proxy::replicas::backend::Backend;

/// What the rules of all routes share.
#[derive(Debug)]
pub(crate) struct RuleState {
    pub(crate) access_log: AccessLog,
    pub(crate) buffers: BufferBudget,
    clock: SharedClock,
    rates: RateLimiter,
    /// Passwords are verified on at most half of the cores.
    hashing: Arc<Semaphore>,
    auth_clients: AuthClients,
}

impl RuleState {
    pub(crate) fn new(config: &Config, env: &Env) -> Self {
        Self {
            access_log: AccessLog::new(&config.data_dir),
            buffers: BufferBudget::new(PROXY_BUFFER_BYTES_MAX),
            clock: env.clock.clone(),
            rates: RateLimiter::default(),
            hashing: Semaphore::new(crate::proxy::handle::worker_count().div_ceil(2)).into(),
            auth_clients: AuthClients::new(&env.egress),
        }
    }
}

pub(crate) fn is_allowed(backend: &Backend, from: IpAddr) -> bool {
    let allow = &backend.exposed.rules.allow;
    allow.is_empty() || allow.iter().any(|range| range.contains(from))
}

/// Applies `allow` and `rate_limit` to a request, a connection or a UDP flow.
pub(crate) fn admit(shared: &Shared, backend: &Backend, from: IpAddr) -> Result<(), ForwardError> {
    if !is_allowed(backend, from) {
        return Err(ForwardError::NotAllowed(from));
    }
    let Some(rate) = backend.exposed.rules.rate_limit else { return Ok(()) };
    let taken = shared.rules.rates.take(backend.id, from, rate, shared.started.elapsed());
    taken.map_err(|wait| ForwardError::RateLimited { rate, retry_seconds: wait.as_secs() + 1 })
}
