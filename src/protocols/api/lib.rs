//! The HTTP API: REST, events, WebSocket, OpenAPI. One file per resource; never imports the agent.
//!
//! Start at `router` for all routes and the path of a request, at `view` for
//! the JSON types.
//!
//! - Reads take `?consistency=` and return the header `Orch-Index`.
//! - Writes take the header `Idempotency-Key`, except where each call decides anew what to change.
//! - Lists are pages `{items, next_cursor}`, requested with `?limit=&cursor=`.
//! - Errors are problem details ([`view::problem::ProblemDetails`]).
//! - Requests have an API token, except with `--insecure`; each handler's file declares what it needs.
//! - `?project=` defaults to `default`, in lists to all projects that the caller may see.

use crate as api;
use orch_auth as auth;
use orch_consensus as consensus;
use orch_console as console_files;
use orch_control as control;
use orch_env as env;
use orch_env::fault;
use orch_env::net;
use orch_env::observe;
use orch_http as http;
use orch_jobfile as jobfile;
use orch_jute as jute;
use orch_manual as manual;
use orch_migrate as migrate;
use orch_model as model;
use orch_planner as planner;
use orch_query as query;
use orch_rpc as rpc;
use orch_series as series;
use orch_server as server;
use orch_state as state;
use orch_view as view;
use orch_zookeeper as zookeeper;

pub mod limits;
mod access;
mod adopt;
mod advice;
mod alerts;
mod allocations;
mod audit_log;
mod authorize;
mod streamed_body;
mod console;
mod deployments;
mod endpoints;
mod events;
mod exec;
mod files;
mod forward;
mod measurements;
mod images;
mod jobs;
mod live;
mod logs;
mod networks;
mod nodes;
mod notifications;
mod old_clients;
mod one_off;
mod operations;
mod page;
mod openapi;
mod plan;
mod program;
mod projects;
mod proxies;
mod rebalance;
mod releases;
mod router;
mod routes;
mod policies;
mod pools;
mod runs;
mod secrets;
mod servers;
mod snapshot;
mod socket;
mod submit;
mod system;
mod time;
mod topics;
mod usage;
mod value_changes;
mod variables;
mod backups;
mod volumes;
mod withdrawals;
mod zk;

pub use self::openapi::openapi;
pub use self::program::Upgrades;
pub use self::router::{requirements, router, start};
pub use self::system::with_current_gauges;
pub use self::zk::zk_settings;
pub use crate::http::routes::Resources;

/// The routes of all files of handlers. A folder lists those of its own files.
const RESOURCES: &[Resources] = &[
    access::RESOURCES,
    advice::RESOURCES,
    alerts::RESOURCES,
    &[adopt::ROUTES, allocations::ROUTES, audit_log::ROUTES],
    backups::RESOURCES,
    console::RESOURCES,
    &[deployments::ROUTES, endpoints::ROUTES, events::ROUTES],
    &[exec::ROUTES, files::ROUTES, forward::ROUTES],
    measurements::RESOURCES,
    &[images::list::ROUTES, images::push::ROUTES, jobs::ROUTES],
    live::RESOURCES,
    logs::RESOURCES,
    &[nodes::ROUTES, one_off::ROUTES, plan::ROUTES, policies::ROUTES, program::ROUTES],
    notifications::RESOURCES,
    projects::RESOURCES,
    &[networks::ROUTES, operations::ROUTES],
    &[pools::ROUTES, proxies::ROUTES, rebalance::ROUTES, routes::ROUTES],
    &[releases::ROUTES, releases::UNDO_ROUTES],
    runs::RESOURCES,
    &[
        secrets::ROUTES,
        servers::ROUTES,
        snapshot::ROUTES,
        snapshot::pause::ROUTES,
        submit::ROUTES,
        system::ROUTES,
        time::ROUTES,
        usage::ROUTES,
    ],
    topics::RESOURCES,
    variables::RESOURCES,
    volumes::RESOURCES,
    zk::RESOURCES,
];
