//! `/v1/volumes`: the volumes in the engines of nodes. The state has no table of them, so each request
//! asks agents. Start at `catalog` for whose a volume is.

mod catalog;
pub(super) mod list;
pub(super) mod single;
