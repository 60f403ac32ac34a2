//! Marathon's REST API, on a port of its own, for orch's jobs. Never forwards to a Marathon.
//!
//! Start at `route` for all routes. `catalog` maps jobs to apps; `draft` turns a request into one
//! command, which `call` proposes; `render` and `events` write what clients read. The conversions
//! themselves are in the package `marathon`. `scope` separates the projects with `own_ids`.

use orch_consensus as consensus;
use orch_control as control;
use orch_env::net;
use orch_http as http;
use orch_model as model;
use orch_planner as planner;
use orch_query as query;
use orch_state as state;
use orch_view as view;

pub mod limits;
mod apps;
mod call;
mod catalog;
mod deployments;
mod listener;
mod draft;
mod events;
mod groups;
mod info;
mod values;
mod plans;
mod pods;
mod queue;
mod reply;
mod route;
mod render;
mod scale_down;
mod scope;
mod shared;
mod status;
mod tasks;
mod tree;

pub use self::listener::start;

/// What this package adds to the REST API.
pub const RESOURCES: crate::http::routes::Resources = &[status::ROUTES];
