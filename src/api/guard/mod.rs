//! Middleware of every request: authentication, origin check, authorization and metrics. Start at
//! `access` for the order of the checks.
//!
//! Lists have the projects of `project_scope`. A handler only sees requests that are allowed; what
//! depends on a body it checks with the same `Caller`.

mod access;
mod caller;
mod identity;
mod project_scope;
mod request_metrics;
mod origin;
mod rate_limit;
mod federated;

pub(super) use self::access::check;
pub(super) use self::caller::{Caller, describe_token, https_required, unauthenticated};
pub(super) use self::federated::{is_still_trusted, issuer_unreachable, verify_jwt};
pub(super) use self::identity::{
    bearer, identify, identify_marathon_client, identify_secret, throttle_failed_login,
};
pub(super) use self::origin::Origins;
pub(super) use self::project_scope::ProjectScope;
pub use self::rate_limit::ApiRateLimiter;
pub(super) use self::rate_limit::RatePermit;
pub(super) use self::request_metrics::{after_panic, measure};
