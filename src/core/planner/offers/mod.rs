//! Decides which Mesos framework is offered which free capacity. Start at `pool`.
//!
//! Offers exist only in the leader's memory and reserve nothing: the scheduler ignores them, and one
//! whose capacity went elsewhere is rescinded. They only keep two frameworks from getting the same.

mod capacity;
mod error;
mod pool;
mod subscriber;

pub use self::capacity::Capacity;
pub use self::error::OfferError;
pub use self::pool::{OfferChanges, OfferPool};
