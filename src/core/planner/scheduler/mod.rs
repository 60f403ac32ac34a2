//! The scheduler: finds the best node for a replica, or explains why there is none.
//!
//! `refusal` filters nodes, `score` ranks them. Start at `fleet` for how a node is chosen, at
//! `explain` for why none is, at `view` for what is kept between passes.

mod accounts;
pub(crate) mod companions;
mod explain;
mod fleet;
mod fragmentation;
mod gang;
mod gpus;
mod group_index;
mod harm;
mod node_table;
mod occupants;
mod ports;
mod preempt;
mod ranking;
pub mod rebalance;
mod refusal;
mod request;
mod reserve;
mod score;
mod spread;
mod suitable;
mod unresolved;
mod victim_ranking;
mod victims;
mod view;

pub use self::accounts::share;
pub(crate) use self::accounts::weighted_share;
pub use self::explain::{PlacementExplanation, certainly_fits, explain, explain_replica};
pub(super) use self::fleet::Fleet;
pub(super) use self::preempt::PendingCapacity;
pub use self::refusal::{NodeRefusal, NodeRefusals, refusal_when_empty};
pub(crate) use self::request::{EquivalenceKey, PlacementRequest, PreparedNodes};
pub(super) use self::reserve::ReservedNodes;
pub use self::view::FleetView;

#[cfg(test)]
mod brute_force;
#[cfg(test)]
mod tests;
