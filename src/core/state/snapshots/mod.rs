//! The whole state as a file, and what restores and recoveries do to it.
//!
//! May use `zk`, `configuration`, `projects`, `volumes`, `runs` and `alerts`.
//!
//! What always holds:
//! - The one change outside of `apply` is a recovery, on a stopped server
//!   (`state/snapshots/recovery`). Its number is above every earlier term, index, ID and admission,
//!   which is how agents, proxies and servers refuse the old cluster (`auth/recovery`,
//!   `consensus/recovery/old_servers`).

pub mod recovery;
pub(crate) mod restore;
pub mod restore_pause;
pub mod snapshot;
