//! A task as sessions (logs, exec, files, ports) see it.

use std::net::IpAddr;
use std::sync::Arc;

use super::launch_spec::{PublishedPort, TaskKey};
use super::log_store::LogMeta;
use super::runtime::Runtime;

/// A task as sessions see it.
#[derive(Debug, Clone)]
pub(super) struct TaskView {
    pub(super) key: TaskKey,
    /// None if its runtime does not answer.
    pub(super) runtime: Option<Arc<dyn Runtime>>,
    /// None before its first start.
    pub(super) handle: Option<String>,
    pub(super) running: bool,
    /// Whether it has ever run, so that there was output.
    pub(super) ran: bool,
    /// Its allocation has ended permanently.
    pub(super) has_ended: bool,
    /// The job that its output belongs to, and the retention of that output.
    pub(super) log_meta: LogMeta,
    /// Its published ports.
    pub(super) ports: Vec<PublishedPort>,
    /// The address on which they are published.
    pub(super) bind_address: IpAddr,
}
