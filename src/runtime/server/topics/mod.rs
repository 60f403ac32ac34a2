//! Topics on a server. Start at [`Broker`], through which REST and NATS publish and consume.
//!
//! Everything is decided in apply, so any server serves any client. `queues` batches operations
//! into commands, `waiters` wakes consumers, and `timers` proposes deadlines on the leader.

mod broker;
mod queues;
mod refusals;
mod timers;
mod waiters;

pub use self::broker::{Broker, Delivery, Pending, Pull};
