//! `/v1/volumes`: the volumes on nodes. Each request asks agents, and adds the records of the state,
//! which are all that is known while a node is down. Start at `catalog` for the ownership of volumes.
//!
//! May use `transport` and `sessions`.

pub(crate) mod backup_access;
pub(super) mod catalog;
mod choice;
mod confirm;
pub(crate) mod in_progress;
pub(super) mod list;
mod lost_move;
pub(super) mod moves;
mod operations;
mod mounts;
mod recover;
pub(super) mod single;
pub(crate) mod sizes;
pub(super) mod started;
mod upload;

pub(crate) const RESOURCES: crate::http::routes::Resources = &[
    choice::ROUTES,
    confirm::ROUTES,
    list::ROUTES,
    moves::ROUTES,
    operations::ROUTES,
    recover::ROUTES,
    single::ROUTES,
];
