//! The names of all metrics of agents and servers: cAdvisor's for tasks, node_exporter's for hosts,
//! so that dashboards made for those work, and orch's own for what neither has.

/// The label with a node's name.
pub const INSTANCE: &str = "instance";
/// The label with a replica's name, for example `shop/web.0`.
pub const NAME: &str = "name";
/// The label with a project.
pub const PROJECT: &str = "orch_project";
/// The label with a job.
pub const JOB: &str = "orch_job";
/// The label with a replica's number.
pub const REPLICA: &str = "orch_replica";
/// The label with a task's name in its job.
pub const TASK: &str = "orch_task";

/// 1 for each allocation that has not ended: where it is, its version and its state.
pub const ALLOCATION: &str = "orch_allocation_info";
/// 1 for each node, with its state.
pub const NODE: &str = "orch_node_info";
/// Cores that a job reserves.
pub const RESERVED_CPU: &str = "orch_job_reserved_cpu_cores";
/// Memory that a job reserves.
pub const RESERVED_MEMORY: &str = "orch_job_reserved_memory_bytes";
/// GPUs that a job reserves.
pub const RESERVED_GPUS: &str = "orch_job_reserved_gpus";
/// Open connections of a replica, by destination.
pub const CONNECTIONS: &str = "orch_connections";
/// Connections of a replica in state `SYN_SENT`.
pub const UNANSWERED: &str = "orch_connections_unanswered";
/// Connections of a replica that were refused or abandoned.
pub const FAILED: &str = "orch_connections_failed_total";
/// Restarts of a task.
pub const RESTARTS: &str = "orch_task_restarts_total";

/// The label with a port's name in its job.
pub const PORT: &str = "orch_port";
/// Open connections of clients to a proxy.
pub const PROXY_CLIENTS: &str = "orch_proxy_clients";
/// Responses that a proxy has forwarded or generated, by class of status.
pub const PROXY_REQUESTS: &str = "orch_proxy_requests_total";
/// Requests and connections in flight from a proxy to a replica.
pub const PROXY_ACTIVE: &str = "orch_proxy_active";
/// TCP connections that a proxy has forwarded.
pub const PROXY_CONNECTIONS: &str = "orch_proxy_connections_total";
/// Requests that a proxy has retried on another replica.
pub const PROXY_RETRIES: &str = "orch_proxy_retries_total";
/// Histogram of the time until responses began: buckets, count and sum.
pub const PROXY_SECONDS_BUCKET: &str = "orch_proxy_response_seconds_bucket";
/// See [`PROXY_SECONDS_BUCKET`].
pub const PROXY_SECONDS_COUNT: &str = "orch_proxy_response_seconds_count";
/// See [`PROXY_SECONDS_BUCKET`].
pub const PROXY_SECONDS_SUM: &str = "orch_proxy_response_seconds_sum";

/// The metrics, each with its help text.
pub const MEASURED: &[(&str, &str)] = &[
    (
        "container_cpu_cfs_periods_total",
        "Periods in which the task could use CPU time up to its limit",
    ),
    (
        "container_cpu_cfs_throttled_periods_total",
        "Periods in which the task reached its CPU limit",
    ),
    (
        "container_cpu_cfs_throttled_seconds_total",
        "Time for which the task was held back by its CPU limit",
    ),
    ("container_cpu_usage_seconds_total", "CPU time"),
    ("container_file_descriptors", "Open files and sockets"),
    ("container_fs_reads_bytes_total", "Bytes read from disks"),
    ("container_fs_writes_bytes_total", "Bytes written to disks"),
    ("container_memory_cache", "Page cache"),
    ("container_memory_rss", "Memory without page cache"),
    ("container_memory_usage_bytes", "Memory, including page cache"),
    ("container_memory_working_set_bytes", "Memory without page cache that the kernel can drop"),
    ("container_network_receive_bytes_total", "Bytes received"),
    ("container_network_receive_errors_total", "Errors while receiving"),
    ("container_network_transmit_bytes_total", "Bytes sent"),
    ("container_network_transmit_errors_total", "Errors while sending"),
    ("container_oom_events_total", "Processes that were killed because memory ran out"),
    ("container_processes", "Processes"),
    ("container_spec_memory_limit_bytes", "Memory limit; absent: none"),
    ("container_start_time_seconds", "Start of the task, in seconds since 1970"),
    ("container_threads", "Threads"),
    ("machine_cpu_cores", "CPUs of the host"),
    ("node_boot_time_seconds", "Start of the host, in seconds since 1970"),
    ("node_cpu_seconds_total", "CPU time by mode, as the average of all CPUs, with cpu=\"0\""),
    ("node_disk_io_time_seconds_total", "Time in which the disk was busy"),
    ("node_disk_read_bytes_total", "Bytes read"),
    ("node_disk_reads_completed_total", "Reads"),
    ("node_disk_writes_completed_total", "Writes"),
    ("node_disk_written_bytes_total", "Bytes written"),
    ("node_filesystem_avail_bytes", "Bytes that users other than root can still write"),
    ("node_filesystem_free_bytes", "Free bytes"),
    ("node_filesystem_size_bytes", "Size of the file system"),
    ("node_load1", "Processes that run or wait, averaged over a minute"),
    ("node_load15", "Processes that run or wait, averaged over 15 minutes"),
    ("node_load5", "Processes that run or wait, averaged over 5 minutes"),
    ("node_memory_Buffers_bytes", "Memory of buffers"),
    ("node_memory_Cached_bytes", "Page cache"),
    ("node_memory_MemAvailable_bytes", "Memory that new processes can get"),
    ("node_memory_MemFree_bytes", "Unused memory"),
    ("node_memory_MemTotal_bytes", "Memory"),
    ("node_memory_SwapFree_bytes", "Unused swap space"),
    ("node_memory_SwapTotal_bytes", "Swap space"),
    ("node_network_receive_bytes_total", "Bytes received"),
    ("node_network_receive_drop_total", "Packets that were dropped while receiving"),
    ("node_network_receive_errs_total", "Errors while receiving"),
    ("node_network_transmit_bytes_total", "Bytes sent"),
    ("node_network_transmit_drop_total", "Packets that were dropped while sending"),
    ("node_network_transmit_errs_total", "Errors while sending"),
    ("node_pressure_cpu_waiting_seconds_total", "Time in which processes waited for a CPU"),
    ("node_pressure_io_stalled_seconds_total", "Time in which all processes waited for disks"),
    ("node_pressure_io_waiting_seconds_total", "Time in which processes waited for disks"),
    ("node_pressure_memory_stalled_seconds_total", "Time in which all processes waited for memory"),
    ("node_pressure_memory_waiting_seconds_total", "Time in which processes waited for memory"),
    ("node_uname_info", "1, with the host's name and kernel"),
    (ALLOCATION, "1 for each allocation that has not ended, with its node, version and state"),
    (CONNECTIONS, "Open connections, by the service or address to which they lead"),
    (FAILED, "Connections that were refused or given up"),
    (RESERVED_CPU, "Cores that the job has reserved, on average over 15 seconds"),
    (RESERVED_GPUS, "GPUs that the job has reserved, on average over 15 seconds"),
    (RESERVED_MEMORY, "Memory that the job has reserved, on average over 15 seconds"),
    (NODE, "1 for each node, with its state"),
    (PROXY_ACTIVE, "Requests and connections that the replica has from the proxy at the moment"),
    (PROXY_CLIENTS, "Open connections of clients to the proxy"),
    (PROXY_CONNECTIONS, "TCP connections that the proxy has passed on to the replica"),
    (PROXY_REQUESTS, "Responses by class of status; without a replica, those of the proxy itself"),
    (PROXY_SECONDS_BUCKET, "Responses that began within `le` seconds"),
    (PROXY_SECONDS_COUNT, "All responses"),
    (PROXY_SECONDS_SUM, "The sum of the times until responses began"),
    (PROXY_RETRIES, "Requests that the proxy has sent to another replica too"),
    (RESTARTS, "Restarts of the task on its node"),
    (UNANSWERED, "Connections that nobody has answered yet"),
    ("scrape_duration_seconds", "Time to read the task's own metrics"),
    ("up", "1 if the task's own metrics could be read, otherwise 0"),
];

/// `counter` or `gauge`, as Prometheus calls them.
pub fn kind(name: &str) -> &'static str {
    if name.ends_with("_total") { "counter" } else { "gauge" }
}
