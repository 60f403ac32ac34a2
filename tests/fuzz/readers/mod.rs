//! What must hold for every reader of bytes from outside, whatever the bytes: it neither panics
//! nor hangs, and what it accepts it can write and read again.

pub mod audit_log;
pub mod certificate;
pub mod compose;
pub mod cron;
pub mod dns;
pub mod expression;
pub mod fetched;
pub mod git;
pub mod identity;
pub mod job_file;
pub mod log_entry;
pub mod marathon;
pub mod measurements;
pub mod mesos;
pub mod message;
pub mod nats;
pub mod netlink;
pub mod policy;
pub mod promql;
pub mod proxy;
pub mod session;
pub mod snapshot;
pub mod step_outputs;
pub mod volume;
pub mod zookeeper_log;
pub mod zookeeper_message;
pub mod zookeeper_settings;
pub mod zookeeper_snapshot;
