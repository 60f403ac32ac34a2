//! This node's part in cluster networks. Nothing connects or is created until a replica or a proxy
//! needs it, and all is removed when the node's block is released.
//!
//! Start at `node`, which applies what `follow` receives. Runtimes use `handle`.

#![expect(clippy::disallowed_methods, reason = "an agent uses this only on a real host")]

mod check;
mod follow;
mod handle;
mod monitor;
mod node;
mod saved;

pub(crate) use self::follow::NetworkFollower;
pub(crate) use self::handle::{ClusterNetwork, LeaderAnswer};
pub(crate) use self::node::open_saved_tunnel;
