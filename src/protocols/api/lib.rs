//! The HTTP API: REST, events, WebSocket, OpenAPI. One file per resource; never imports the agent.
//!
//! Start at `router` for all routes and the path of a request, at `view` for
//! the JSON types.
//!
//! - Reads take `?consistency=` and return the header `Orch-Index`.
//! - Writes take the header `Idempotency-Key`, except where each call decides anew what to change.
//! - Lists are pages `{items, next_cursor}`, requested with `?limit=&cursor=`.
//! - Errors are problem details ([`view::encoding::problem::ProblemDetails`]).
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

mod access;
mod advice;
mod alerts;
mod backups;
mod configuration;
mod console;
mod deployments;
mod images;
mod jobs;
pub mod limits;
mod monitoring;
mod networks;
mod nodes;
mod openapi;
mod projects;
mod proxies;
mod router;
mod runs;
mod servers;
mod sessions;
mod system;
mod topics;
mod transport;
mod volumes;
mod zk;

pub use self::openapi::openapi;
pub use self::router::{requirements, router, start};
pub use self::servers::program::Upgrades;
pub use self::system::with_current_gauges;
pub use self::zk::zk_settings;
pub use crate::http::routes::Resources;

/// The routes of all files of handlers. A folder lists those of its own files.
const RESOURCES: &[Resources] = &[
    access::RESOURCES,
    advice::RESOURCES,
    alerts::RESOURCES,
    &[jobs::adopt::ROUTES, jobs::allocations::ROUTES, access::audit_log::ROUTES],
    backups::RESOURCES,
    console::RESOURCES,
    &[deployments::ROUTES, jobs::endpoints::ROUTES, monitoring::events::ROUTES],
    &[sessions::exec::ROUTES, sessions::files::ROUTES, sessions::forward::ROUTES],
    monitoring::measurements::RESOURCES,
    &[images::list::ROUTES, images::push::ROUTES, jobs::ROUTES],
    console::live::RESOURCES,
    monitoring::logs::RESOURCES,
    &[
        nodes::ROUTES,
        sessions::one_off::ROUTES,
        jobs::plan::ROUTES,
        projects::policies::ROUTES,
        servers::program::ROUTES,
    ],
    alerts::notifications::RESOURCES,
    projects::RESOURCES,
    &[networks::ROUTES, volumes::in_progress::ROUTES],
    &[nodes::pools::ROUTES, proxies::ROUTES, jobs::rebalance::ROUTES, proxies::routes::ROUTES],
    &[deployments::releases::ROUTES, deployments::releases::UNDO_ROUTES],
    &[deployments::progress::ROUTES, jobs::stops::ROUTES],
    runs::RESOURCES,
    &[
        configuration::secrets::ROUTES,
        servers::ROUTES,
        servers::snapshot::ROUTES,
        servers::snapshot::pause::ROUTES,
        jobs::submit::ROUTES,
        system::ROUTES,
        servers::time::ROUTES,
        monitoring::usage::ROUTES,
    ],
    topics::RESOURCES,
    configuration::variables::RESOURCES,
    volumes::RESOURCES,
    zk::RESOURCES,
];
