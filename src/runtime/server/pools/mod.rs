//! Pools of nodes on the leader: `controller` proposes the planner's decisions, `provider` makes the
//! calls that follow from them.

mod controller;
mod provider;

pub use self::controller::PoolController;
