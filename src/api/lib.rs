//! The HTTP API: REST, events, WebSocket, OpenAPI. One file per resource; never imports the agent.
//!
//! Start at `router` for all routes and the path of a request, at `error` for errors, at `view` for
//! the JSON types.
//!
//! - Reads take `?consistency=` and return the header `Orch-Index`.
//! - Writes take the header `Idempotency-Key`, except where each call decides anew what to change.
//! - Lists are pages `{items, next_cursor}`, requested with `?limit=&cursor=`.
//! - Errors are problem details ([`view::problem::ProblemDetails`]).
//! - Requests have an API token, except with `--insecure`; each handler's file declares what it needs.
//! - `?project=` defaults to `default`, in lists to all projects that the caller may see.

use crate as api;
use orch_audit::AuditLog;
use orch_auth as auth;
use orch_consensus as consensus;
use orch_console as console_files;
use orch_env::{self as env, clock, fault, net, observe};
use orch_jobfile as jobfile;
use orch_jute as jute;
use orch_manual as manual;
use orch_migrate as migrate;
use orch_model::{self as model, limits};
use orch_planner as planner;
use orch_rpc as rpc;
use orch_series as series;
use orch_server as server;
use orch_state as state;
use orch_view as view;
use orch_zkserver as zkserver;
use orch_zookeeper as zookeeper;

mod access;
mod admission;
mod adopt;
mod advice;
mod agents;
mod alerts;
mod allocations;
mod audit;
mod streamed_body;
mod console;
mod context;
mod deployments;
mod endpoints;
mod error;
mod events;
mod exec;
mod extract;
mod files;
mod forward;
mod from_state;
mod gauges;
mod guard;
mod measurements;
mod images;
mod jobs;
mod revocation;
mod live;
mod login;
mod logs;
mod marathon;
mod mesos;
mod networks;
mod nodes;
mod notifications;
mod one_off;
mod page;
mod openapi;
mod permissions;
mod plan;
mod program;
mod projects;
mod proxies;
mod rebalance;
mod router;
mod routes;
mod policies;
mod pools;
mod runs;
mod secrets;
mod serve;
mod servers;
mod snapshot;
mod socket;
mod sources;
mod sse;
mod submit;
mod system;
mod time;
mod topics;
mod traces;
mod usage;
mod variables;
mod volumes;
mod work_queues;
mod zk;

pub use self::agents::Agents;
pub use self::context::{ApiSecurity, Context, ContextParts};
pub use self::error::{PROBLEMS, Problem};
pub use self::gauges::{GaugeSources, export_expiries};
pub use self::guard::ApiRateLimiter;
pub use self::login::Login;
pub use self::marathon::serve_marathon;
pub use self::mesos::{MesosDiscovery, serve_mesos};
pub use self::openapi::openapi;
pub use self::program::Upgrades;
pub use self::router::router;
pub use self::serve::serve;
pub use self::sources::SourceController;
pub use self::system::with_current_gauges;
pub use self::zk::zk_settings;

/// The routes of all files of handlers. A folder lists those of its own files.
const RESOURCES: &[permissions::Resources] = &[
    access::RESOURCES,
    advice::RESOURCES,
    alerts::RESOURCES,
    &[adopt::ROUTES, allocations::ROUTES, audit::ROUTES],
    console::RESOURCES,
    &[deployments::ROUTES, endpoints::ROUTES, events::ROUTES],
    &[exec::ROUTES, files::ROUTES, forward::ROUTES],
    measurements::RESOURCES,
    &[jobs::ROUTES],
    live::RESOURCES,
    logs::RESOURCES,
    marathon::RESOURCES,
    &[nodes::ROUTES, one_off::ROUTES, plan::ROUTES, policies::ROUTES, program::ROUTES],
    notifications::RESOURCES,
    projects::RESOURCES,
    &[networks::ROUTES],
    &[pools::ROUTES, proxies::ROUTES, rebalance::ROUTES, routes::ROUTES],
    runs::RESOURCES,
    &[
        secrets::ROUTES,
        servers::ROUTES,
        snapshot::ROUTES,
        submit::ROUTES,
        system::ROUTES,
        time::ROUTES,
        usage::ROUTES,
    ],
    sources::RESOURCES,
    topics::RESOURCES,
    variables::RESOURCES,
    volumes::RESOURCES,
    zk::RESOURCES,
];
