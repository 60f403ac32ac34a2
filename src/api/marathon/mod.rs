//! Marathon's REST API, on a port of its own, for orch's jobs. Never forwards to a Marathon.
//!
//! Start at `route` for all routes. `catalog` maps jobs to apps; `draft` turns a request into one
//! command, which `call` proposes; `render` and `events` write what clients read. The conversions
//! themselves are in the package `marathon`.

mod apps;
mod call;
mod catalog;
mod deployments;
mod listener;
mod draft;
mod events;
mod groups;
mod info;
mod plans;
mod pods;
mod queue;
mod reply;
mod route;
mod render;
pub(super) mod status;
mod tasks;
mod tree;

pub use self::listener::serve_marathon;

pub(crate) const RESOURCES: crate::http::routes::Resources = &[status::ROUTES];
