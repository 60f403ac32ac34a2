//! Every metric's name, in one file. Names follow Prometheus: `orch_`, unit last, `_total` for
//! counters.

#[cfg(target_os = "linux")]
mod process;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus::proto::MetricType;
use prometheus::{
    Encoder, GaugeVec, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    Opts, Registry, TextEncoder,
};

#[cfg(target_os = "linux")]
pub use self::process::open_files;

use crate::limits::API_CALLERS_COUNTED_MAX;

/// Returned if a metric's name is used twice or malformed.
pub use prometheus::Error;

/// The gauge of allocations by status, which benchmarks read.
pub const ALLOCATIONS: &str = "orch_allocations";
/// The gauge of connected agents, which benchmarks read.
pub const AGENTS_CONNECTED: &str = "orch_agents_connected";

/// The metrics of one process. Clones refer to the same ones.
#[derive(Debug, Clone)]
pub struct Metrics(Arc<MetricValues>);

impl Deref for Metrics {
    type Target = MetricValues;
    fn deref(&self) -> &MetricValues {
        &self.0
    }
}

/// The value of each metric.
#[derive(Debug)]
pub struct MetricValues {
    registry: Registry,
    /// Raft term.
    pub raft_term: IntGauge,
    /// 1 while this server is the leader.
    pub raft_is_leader: IntGauge,
    /// Changes of the leader seen by this server.
    pub raft_leader_changes: IntCounter,
    /// Last log index written.
    pub raft_last_log_index: IntGauge,
    /// Last log index applied.
    pub raft_applied_index: IntGauge,
    /// Requests of which later log entries apply the rest.
    pub raft_backlog: IntGauge,
    /// Time from proposal to application, on the leader.
    pub raft_commit_seconds: Histogram,
    /// Time to make one write of the log durable.
    pub raft_fsync_seconds: Histogram,
    /// Requests per log entry.
    pub raft_batch_requests: Histogram,
    /// Connected ZooKeeper clients.
    pub zk_connections: IntGauge,
    /// Watches set by ZooKeeper clients.
    pub zk_watches: IntGauge,
    /// ZooKeeper requests per command.
    pub zk_batch_requests: Histogram,
    /// ZooKeeper sessions, by state.
    pub zk_sessions: IntGaugeVec,
    /// Znodes, by kind.
    pub zk_znodes: IntGaugeVec,
    /// Bytes of their paths and data.
    pub zk_data_bytes: IntGauge,
    /// 1 for the phase of each migration.
    pub zk_migration_phase: IntGaugeVec,
    /// Transactions by which a migration is behind.
    pub zk_migration_lag: IntGaugeVec,
    /// Seconds since a migration's last contact with its ensemble.
    pub zk_migration_last_contact: IntGaugeVec,
    /// Transactions of a migration whose digest did not match.
    pub zk_migration_mismatches: IntGaugeVec,
    /// The sessions that came with a cutover, by state.
    pub zk_migration_sessions: IntGaugeVec,
    /// Commands applied, by kind.
    pub commands_applied: IntCounterVec,
    /// Cells of cached steps that took an earlier result.
    pub step_cache_hits: IntCounter,
    /// Duration of one planner pass.
    pub planner_pass_seconds: Histogram,
    /// Replicas that can't be placed, by reason.
    pub scheduler_pending: IntGaugeVec,
    /// Allocations placed.
    pub scheduler_placed: IntCounter,
    /// The reserved resources and quotas of projects.
    pub project_quota: GaugeVec,
    /// Allocations, by status.
    pub allocations: IntGaugeVec,
    /// Nodes, by state.
    pub nodes: IntGaugeVec,
    /// Agents connected to this server.
    pub agents_connected: IntGauge,
    /// Time from the decision to start a replica until it runs, as reported by agents.
    pub agent_start_seconds: Histogram,
    /// API requests, by method, route and status class.
    pub api_requests: IntCounterVec,
    /// API requests of a server that checks tokens, by caller and route; see `count_caller`.
    api_requests_by_caller: IntCounterVec,
    /// Callers with a series of their own.
    api_callers: Arc<RwLock<BTreeSet<String>>>,
    /// Time until the response to an API request begins.
    pub api_request_seconds: Histogram,
    /// Open event streams.
    pub api_event_streams: IntGauge,
    /// Series of measurements of the current hour.
    pub series: IntGauge,
    /// Bytes of kept measurements.
    pub series_bytes: IntGauge,
    /// Free space of the data directory's file system.
    pub disk_available: IntGauge,
    /// Its size.
    pub disk_size: IntGauge,
    /// The wanted size of each pool.
    pub pool_wanted_nodes: IntGaugeVec,
    /// Whether each pool needs an operator.
    pub pool_failing: IntGaugeVec,
    /// Whether each proxy reports.
    pub proxy_up: IntGaugeVec,
    /// Failed deliveries in a row, by receiver.
    pub receiver_failures: IntGaugeVec,
    /// Rules that fail, by file.
    pub rules_failing: IntGaugeVec,
    /// When certificates expire, by kind and name.
    pub certificate_expiry: IntGaugeVec,
    /// Failed attempts of each host name that waits for a certificate.
    pub acme_failed_attempts: IntGaugeVec,
    /// Rows of the audit log that are lost, by destination.
    pub audit_lost: IntCounterVec,
    /// Rows of the audit log that are not delivered to a receiver yet.
    pub audit_undelivered: IntGaugeVec,
    /// Spans of traces, by what became of them.
    pub trace_spans: IntCounterVec,
    /// Errors of each controller.
    pub controller_errors: IntCounterVec,
    /// When each controller had its last error.
    pub controller_last_error: IntGaugeVec,
}

/// From 50 µs to about 7 s, doubling.
fn latency_buckets() -> Vec<f64> {
    (0..18).map(|i| 0.000_05 * f64::from(1 << i)).collect()
}

/// From 50 ms to about 7 minutes, doubling: image pulls take long.
fn start_buckets() -> Vec<f64> {
    (0..14).map(|i| 0.05 * f64::from(1 << i)).collect()
}

impl Metrics {
    /// Creates and registers all metrics.
    ///
    /// # Errors
    /// A name is used twice or malformed; tests would find that.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        #[cfg(target_os = "linux")]
        registry.register(Box::new(process::ProcessCollector::new()?))?;
        let gauge = |name: &str, help: &str| -> Result<IntGauge, prometheus::Error> {
            let gauge = IntGauge::new(name, help)?;
            registry.register(Box::new(gauge.clone()))?;
            Ok(gauge)
        };
        let counter = |name: &str, help: &str| -> Result<IntCounter, prometheus::Error> {
            let counter = IntCounter::new(name, help)?;
            registry.register(Box::new(counter.clone()))?;
            Ok(counter)
        };
        let gauges = |name: &str, help: &str, labels: &[&str]| -> Result<_, prometheus::Error> {
            let gauges = IntGaugeVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(gauges.clone()))?;
            Ok(gauges)
        };
        let counters = |name: &str, help: &str, labels: &[&str]| -> Result<_, prometheus::Error> {
            let counters = IntCounterVec::new(Opts::new(name, help), labels)?;
            registry.register(Box::new(counters.clone()))?;
            Ok(counters)
        };
        let histogram = |name: &str, help: &str, buckets: Vec<f64>| {
            let histogram = Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets))?;
            registry.register(Box::new(histogram.clone()))?;
            Ok::<_, prometheus::Error>(histogram)
        };
        let sizes = (0..13).map(|i| f64::from(1 << i)).collect::<Vec<f64>>();
        Ok(Self(Arc::new(MetricValues {
            raft_term: gauge("orch_raft_term", "Raft's term")?,
            raft_is_leader: gauge(
                "orch_raft_is_leader",
                "1 if this server is the leader, otherwise 0",
            )?,
            raft_leader_changes: counter(
                "orch_raft_leader_changes_total",
                "Leader changes seen by this server",
            )?,
            raft_last_log_index: gauge(
                "orch_raft_last_log_index",
                "Index of the last log entry written",
            )?,
            raft_applied_index: gauge(
                "orch_raft_applied_index",
                "Index of the last log entry applied",
            )?,
            raft_backlog: gauge(
                "orch_raft_backlog_requests",
                "Large requests of which later log entries still have to apply a part",
            )?,
            raft_commit_seconds: histogram(
                "orch_raft_commit_seconds",
                "Time from proposing a log entry to applying it, on the leader",
                latency_buckets(),
            )?,
            raft_fsync_seconds: histogram(
                "orch_raft_fsync_seconds",
                "Time to write and fsync one group of log entries",
                latency_buckets(),
            )?,
            raft_batch_requests: histogram(
                "orch_raft_batch_requests",
                "Requests in one log entry",
                sizes.clone(),
            )?,
            zk_connections: gauge(
                "orch_zk_connections",
                "ZooKeeper clients connected to this server",
            )?,
            zk_watches: gauge("orch_zk_watches", "ZooKeeper watches set on this server")?,
            zk_batch_requests: histogram(
                "orch_zk_batch_requests",
                "Requests of ZooKeeper clients batched into one command",
                sizes,
            )?,
            zk_sessions: gauges(
                "orch_zk_sessions",
                "ZooKeeper sessions: active, waiting for their client after a cutover, or revoked by a \
                 restore. All servers export the same value: use max, not sum",
                &["state"],
            )?,
            zk_znodes: gauges(
                "orch_zk_znodes",
                "Znodes: ephemeral, or other. All servers export the same value: use max, not sum",
                &["kind"],
            )?,
            zk_data_bytes: gauge("orch_zk_data_bytes", "Size of the paths and data of all znodes")?,
            zk_migration_phase: gauges(
                "orch_zk_migration_phase",
                "1 for the phase that a migration from ZooKeeper is in",
                &["migration", "phase"],
            )?,
            zk_migration_lag: gauges(
                "orch_zk_migration_lag_transactions",
                "Transactions by which the copy is behind its ensemble; absent while that is unknown",
                &["migration"],
            )?,
            zk_migration_last_contact: gauges(
                "orch_zk_migration_last_contact_seconds",
                "Time since the ensemble last sent anything, until the cutover",
                &["migration"],
            )?,
            zk_migration_mismatches: gauges(
                "orch_zk_migration_mismatches",
                "Transactions whose digest did not match the copy's, since the copy was started",
                &["migration"],
            )?,
            zk_migration_sessions: gauges(
                "orch_zk_migration_sessions",
                "Sessions that came with the cutover, until finish: reconnected, waiting, expired or \
                 ended",
                &["migration", "state"],
            )?,
            commands_applied: counters(
                "orch_commands_applied_total",
                "Commands applied to the state, by name",
                &["command"],
            )?,
            step_cache_hits: counter(
                "orch_step_cache_hits_total",
                "Steps and cells that took a cached result while this server was the leader",
            )?,
            planner_pass_seconds: histogram(
                "orch_scheduler_decision_seconds",
                "Time of one pass of the planners",
                latency_buckets(),
            )?,
            scheduler_pending: gauges(
                "orch_scheduler_pending_replicas",
                "Unplaced replicas by reason. All servers export the same value: use max, not sum",
                &["reason"],
            )?,
            scheduler_placed: counter("orch_scheduler_placed_total", "Allocations placed")?,
            project_quota: {
                let help = "What a project has reserved, is guaranteed and has as its max, in cores, \
                            bytes or as a count. All servers export the same value: use max, not sum";
                let labels = ["project", "resource", "kind"];
                let gauges = GaugeVec::new(Opts::new("orch_project_quota", help), &labels)?;
                registry.register(Box::new(gauges.clone()))?;
                gauges
            },
            allocations: gauges(
                ALLOCATIONS,
                "Allocations by status. All servers export the same value: use max, not sum",
                &["status"],
            )?,
            nodes: gauges(
                "orch_nodes",
                "Nodes by state. All servers export the same value: use max, not sum",
                &["state"],
            )?,
            agents_connected: gauge(AGENTS_CONNECTED, "Agents connected to this server")?,
            agent_start_seconds: histogram(
                "orch_agent_start_seconds",
                "Time from assignment to running, as reported by agents",
                start_buckets(),
            )?,
            api_requests: counters(
                "orch_api_requests_total",
                "REST requests by method, route and status",
                &["method", "route", "status"],
            )?,
            api_requests_by_caller: counters(
                "orch_api_requests_by_caller_total",
                "REST requests by name of the API token and route. The first 100 callers since the \
                 server's start have series of their own; all further ones are (others)",
                &["caller", "route"],
            )?,
            api_callers: Arc::default(),
            api_request_seconds: histogram(
                "orch_api_request_seconds",
                "Time from a REST request to the start of its response",
                latency_buckets(),
            )?,
            api_event_streams: gauge("orch_api_event_streams", "Open event streams")?,
            series: gauge("orch_series", "Series of measurements that this server keeps")?,
            series_bytes: gauge(
                "orch_series_bytes",
                "Bytes of the measurements that this server keeps",
            )?,
            disk_available: gauge(
                "orch_server_disk_available_bytes",
                "Free space of the file system with this server's data directory",
            )?,
            disk_size: gauge(
                "orch_server_disk_size_bytes",
                "Size of the file system with this server's data directory",
            )?,
            pool_wanted_nodes: gauges(
                "orch_pool_wanted_nodes",
                "Nodes that a pool should have, including booting ones",
                &["pool"],
            )?,
            pool_failing: gauges(
                "orch_pool_failing",
                "1 if a pool is halted or paused, its provider fails, or a node does not join or stop",
                &["pool"],
            )?,
            proxy_up: gauges(
                "orch_proxy_up",
                "1 if a proxy reports, 0 if it is lost or has left",
                &["proxy"],
            )?,
            receiver_failures: gauges(
                "orch_receiver_failures",
                "Failed notifications to a receiver since its last delivery",
                &["project", "receiver"],
            )?,
            rules_failing: gauges(
                "orch_alert_rules_failing",
                "Rules of a file that fail, or have incomplete data",
                &["project", "file"],
            )?,
            certificate_expiry: gauges(
                "orch_certificate_expiry_timestamp_seconds",
                "When a certificate expires, in seconds since 1970. Of agents and proxies, the newest \
                 that this server has seen: use max by (kind, name)",
                &["kind", "name"],
            )?,
            acme_failed_attempts: gauges(
                "orch_acme_failed_attempts",
                "Failed attempts in a row, for each host name that waits for a certificate or its \
                 renewal. All servers export the same value: use max, not sum",
                &["host"],
            )?,
            controller_errors: counters(
                "orch_controller_errors_total",
                "Errors of this server's background work; `orch status` shows the last one",
                &["controller"],
            )?,
            controller_last_error: gauges(
                "orch_controller_last_error_timestamp_seconds",
                "When it had its last error, in seconds since 1970",
                &["controller"],
            )?,
            trace_spans: counters(
                "orch_trace_spans_total",
                "Spans that were sent, rejected by the collector, or dropped from a full queue",
                &["outcome"],
            )?,
            audit_lost: counters(
                "orch_audit_lost_rows_total",
                "Rows of the audit log that could not be written or were cut off (file), or were \
                 deleted before a receiver got them (syslog, webhook)",
                &["destination"],
            )?,
            audit_undelivered: gauges(
                "orch_audit_undelivered_rows",
                "Rows of the audit log that a receiver has not got yet",
                &["receiver"],
            )?,
            registry,
        })))
    }

    /// Counts an API request. There can be thousands of tokens, and each with each route would be too
    /// many series. The first callers keep theirs, since a counter must not vanish when others become
    /// busier.
    pub fn count_caller(&self, caller: &str, route: &str) {
        let known = self.api_callers.read();
        let is_known = known.contains(caller);
        let is_full = known.len() >= API_CALLERS_COUNTED_MAX;
        drop(known);
        if !is_known && !is_full {
            let mut known = self.api_callers.write();
            known.insert(caller.to_owned());
        }
        // In parentheses, which no token's name has.
        let caller = if is_known || !is_full { caller } else { "(others)" };
        self.api_requests_by_caller.with_label_values(&[caller, route]).inc();
    }

    /// The metrics in Prometheus' text format.
    ///
    /// # Errors
    /// A collector failed.
    pub fn render(&self) -> Result<Vec<u8>, prometheus::Error> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }

    /// Calls `sample` with the name, labels and value of each line that [`Self::render`] writes.
    pub fn each_sample(&self, mut sample: impl FnMut(&str, &[(&str, &str)], f64)) {
        for family in self.registry.gather() {
            let name = family.name();
            for metric in family.get_metric() {
                let labels: Vec<_> =
                    metric.get_label().iter().map(|pair| (pair.name(), pair.value())).collect();
                match family.get_field_type() {
                    MetricType::COUNTER => sample(name, &labels, metric.get_counter().get_value()),
                    MetricType::HISTOGRAM => {
                        let histogram = metric.get_histogram();
                        let all = histogram.get_sample_count();
                        let buckets = histogram.get_bucket().iter();
                        let buckets = buckets
                            .map(|one| (one.upper_bound().to_string(), one.cumulative_count()));
                        for (bound, count) in buckets.chain([("+Inf".to_owned(), all)]) {
                            let mut labels = labels.clone();
                            labels.push(("le", bound.as_str()));
                            sample(&format!("{name}_bucket"), &labels, count as f64);
                        }
                        sample(&format!("{name}_sum"), &labels, histogram.get_sample_sum());
                        sample(&format!("{name}_count"), &labels, all as f64);
                    }
                    _ => sample(name, &labels, metric.get_gauge().get_value()),
                }
            }
        }
    }
}
