//! Detects anomalies of services on the leader: `signals` has the queries, `monitor` turns their
//! results into commands, and `controller` runs it every minute.

mod controller;
mod monitor;
mod signals;
#[cfg(test)]
mod tests;

pub use self::controller::AnomalyController;
