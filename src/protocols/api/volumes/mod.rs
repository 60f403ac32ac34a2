//! `/v1/volumes`: the volumes in the engines of nodes. The state has no table of them, so each
//! request queries agents. Start at `catalog` for the ownership of volumes.

mod catalog;
pub(super) mod list;
pub(super) mod single;

pub(crate) const RESOURCES: crate::http::routes::Resources = &[list::ROUTES, single::ROUTES];
