//! What the listeners for HTTP share: connections, credentials, origins, audit rows, traces,
//! extractors and problem details. Knows no protocol.
//!
//! Start at `listener`, and at `routes` for what a package adds to the REST API.

use crate as http;
use orch_audit::AuditLog;
use orch_auth as auth;
use orch_control as control;
use orch_env::net;
use orch_model as model;
use orch_server as server;
use orch_view as view;

pub mod limits;
pub mod audit;
pub mod compat;
pub mod credentials;
pub mod extract;
pub mod listener;
pub mod origin;
pub mod refusals;
pub mod reply;
pub mod request_metrics;
pub mod routes;
pub mod sse;
pub mod traces;
pub mod webhook;
