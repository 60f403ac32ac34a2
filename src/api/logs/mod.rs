//! The output of tasks. Start at `routes`; `selector` selects the allocations, `merge` orders their
//! lines by time, `expired` finds allocations that are no longer in the state, `fallback` has what
//! is known of output that can't be read. `access_log` searches the logs of proxies. `search` reads
//! all jobs of a `scope`, and keeps their first or last lines in a `window`.

mod access_log;
mod selector;
mod merge;
mod expired;
mod fallback;
mod scope;
mod search;
mod window;
pub(super) mod routes;

pub(crate) const RESOURCES: crate::http::routes::Resources =
    &[routes::ROUTES, search::ROUTES, access_log::ROUTES];
