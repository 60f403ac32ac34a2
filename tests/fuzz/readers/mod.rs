//! What must hold for every reader of bytes from outside, whatever the bytes: it neither panics
//! nor hangs, and what it accepts it can write and read again.

pub mod audit_log;
pub mod backup;
pub mod certificate;
pub mod compose;
pub mod copier;
pub mod cron;
pub mod dns;
pub mod expression;
pub mod fetched;
pub mod git;
pub mod identity;
pub mod image_archive;
pub mod image_config;
pub mod job_file;
pub mod journal;
pub mod log_entry;
pub mod marathon;
pub mod measurements;
pub mod mesos;
pub mod message;
pub mod nats;
pub mod netlink;
pub mod pack_header;
pub mod podman_log;
pub mod policy;
pub mod promql;
pub mod proxy;
pub mod replica_response;
pub mod s3;
pub mod session;
pub mod snapshot;
pub mod step_outputs;
pub mod tsig;
pub mod volume;
pub mod zookeeper_log;
pub mod zookeeper_message;
pub mod zookeeper_settings;
pub mod zookeeper_snapshot;

pub type Reader = fn(&[u8]);

/// Each reader, by the name of its file.
pub const ALL: &[(&str, Reader)] = &[
    ("audit_log", audit_log::feed),
    ("backup", backup::feed),
    ("certificate", certificate::feed),
    ("compose", compose::feed),
    ("copier", copier::feed),
    ("cron", cron::feed),
    ("dns", dns::feed),
    ("expression", expression::feed),
    ("fetched", fetched::feed),
    ("git", git::feed),
    ("identity", identity::feed),
    ("image_config", image_config::feed),
    ("image_archive", image_archive::feed),
    ("job_file", job_file::feed),
    ("journal", journal::feed),
    ("log_entry", log_entry::feed),
    ("marathon", marathon::feed),
    ("measurements", measurements::feed),
    ("mesos", mesos::feed),
    ("message", message::feed),
    ("nats", nats::feed),
    ("netlink", netlink::feed),
    ("pack_header", pack_header::feed),
    ("podman_log", podman_log::feed),
    ("policy", policy::feed),
    ("promql", promql::feed),
    ("proxy", proxy::feed),
    ("replica_response", replica_response::feed),
    ("s3", s3::feed),
    ("session", session::feed),
    ("snapshot", snapshot::feed),
    ("step_outputs", step_outputs::feed),
    ("tsig", tsig::feed),
    ("volume", volume::feed),
    ("zookeeper_log", zookeeper_log::feed),
    ("zookeeper_message", zookeeper_message::feed),
    ("zookeeper_settings", zookeeper_settings::feed),
    ("zookeeper_snapshot", zookeeper_snapshot::feed),
];
