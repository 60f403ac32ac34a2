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
/// The label of a canary that is not promoted; its value is `true`.
pub const CANARY: &str = "orch_canary";
/// The label of an allocation that would otherwise have the series of an older one.
pub const ALLOCATION_ID: &str = "orch_allocation";
/// The label with the image of a container.
pub const IMAGE: &str = "image";
/// Whether a task's own metrics can be read.
pub const UP: &str = "up";

/// 1 for each allocation that has not ended: where it is, its version and its state.
pub const ALLOCATION: &str = "orch_allocation_info";
/// 1 for each node, with its state.
pub const NODE: &str = "orch_node_info";
/// 1 for each pending or firing alert.
pub const ALERTS: &str = "ALERTS";
/// Busy time of all CPUs of a host: one series instead of eight for each CPU.
pub const NODE_CPU_USED: &str = "orch_node_cpu_used_seconds_total";
/// Devices of a host that are beyond the limit.
pub const NODE_UNMEASURED: &str = "orch_node_unmeasured_devices";
/// How orch's own series of hosts begin.
pub(crate) const NODE_PREFIX: &str = "orch_node_";
/// How the series of proxies begin.
pub(crate) const PROXY_PREFIX: &str = "orch_proxy_";
/// Cores that a job reserves.
pub const RESERVED_CPU: &str = "orch_job_reserved_cpu_cores";
/// Memory that a job reserves.
pub const RESERVED_MEMORY: &str = "orch_job_reserved_memory_bytes";
/// GPUs that a job reserves.
pub const RESERVED_GPUS: &str = "orch_job_reserved_gpus";
/// Restarts and reschedules of a job.
pub const JOB_RESTARTS: &str = "orch_job_restarts_total";
/// Kills for memory of a job.
pub const JOB_OOM_KILLS: &str = "orch_job_oom_kills_total";
/// Replicas that the service or system job should have.
pub const JOB_DESIRED: &str = "orch_job_desired_replicas";
/// Replicas of the service or system job that are ready.
pub const JOB_READY: &str = "orch_job_ready_replicas";
/// Whether the autoscaler waits for measurements.
pub const JOB_UNMEASURED: &str = "orch_job_autoscale_waiting";
/// Whether a check has paused the deployment.
pub const JOB_INCONCLUSIVE: &str = "orch_job_check_inconclusive";
/// Runs by `state`: all active ones, and the ended ones among the last 20.
pub const JOB_RUNS: &str = "orch_job_runs";
/// Runs that were created.
pub const JOB_RUNS_CREATED: &str = "orch_job_runs_created_total";
/// Steps of the active runs, or else of the last run, by `state`.
pub const JOB_STEPS: &str = "orch_job_steps";
/// Gates of the active runs that wait.
pub const JOB_GATES: &str = "orch_job_waiting_gates";
/// Cost of the workflow's own steps.
pub const JOB_COST: &str = "orch_job_cost_total";
/// Other amounts that its steps have reported, by `usage`.
pub const JOB_USAGE: &str = "orch_job_usage_total";
/// The project's budget for a period, by `usage`.
pub const BUDGET_LIMIT: &str = "orch_project_budget_limit";
/// What is spent of that in the current period.
pub const BUDGET_SPENT: &str = "orch_project_budget_spent";
/// Size of the messages of a `topic`.
pub const TOPIC_BYTES: &str = "orch_topic_stored_bytes";
/// Messages published to a `topic`.
pub const TOPIC_PUBLISHED: &str = "orch_topic_published_total";
/// Unacknowledged messages, by `topic` and `subscription`.
pub const TOPIC_BACKLOG: &str = "orch_topic_backlog_messages";
/// Age of the oldest of those that are due.
pub const TOPIC_OLDEST_AGE: &str = "orch_topic_oldest_age_seconds";
/// Dead letters, by `topic` and `subscription`.
pub const TOPIC_DEAD_LETTERS: &str = "orch_topic_dead_letters";
/// Duration of the last run that has ended.
pub const JOB_RUN_SECONDS: &str = "orch_job_run_duration_seconds";
/// Duration of each `step` of the last run that has ended; the first 50.
pub const JOB_STEP_SECONDS: &str = "orch_job_step_duration_seconds";
/// End of the last successful run, in seconds since 1970; 0 if none is kept.
pub const JOB_LAST_SUCCESS: &str = "orch_job_last_success_timestamp_seconds";
/// Of a server's own metrics: the free space of its disk.
pub const SERVER_DISK_AVAILABLE: &str = "orch_server_disk_available_bytes";
/// Of a server's own metrics: the size of its disk.
pub const SERVER_DISK_SIZE: &str = "orch_server_disk_size_bytes";
/// Of a server's own metrics: when certificates expire.
pub const CERTIFICATE_EXPIRY: &str = "orch_certificate_expiry_timestamp_seconds";
/// Open connections of a replica, by destination.
pub const CONNECTIONS: &str = "orch_connections";
/// Connections of a replica that have ended since the last measurement.
pub const CLOSED: &str = "orch_connections_closed";
/// 1 for each destination that is no job, with the address from which it sees the replica.
pub const CONNECTION_SOURCE: &str = "orch_connections_source_info";
/// Open connections through a proxy, by the addresses of both ends.
pub const PROXY_CALLERS: &str = "orch_proxy_callers";
/// Those of [`PROXY_CALLERS`] that have ended since the last measurement.
pub const PROXY_CALLERS_CLOSED: &str = "orch_proxy_callers_closed";
/// 1 for each of a job's own metrics, with its metadata.
pub const METRIC_INFO: &str = "orch_metric_info";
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

/// Whether a series is one of node_exporter or cAdvisor beyond the basic use of CPU, memory, disk
/// and network.
pub(crate) fn is_detail(name: &str) -> bool {
    const BASIC: &[&str] = &[
        "cpu_cfs_",
        "cpu_usage_",
        "filesystem_",
        "fs_",
        "load",
        "memory_Mem",
        "memory_working_",
        "oom_",
        "spec_",
        "start_",
    ];
    let rest = name.strip_prefix("node_").or_else(|| name.strip_prefix("container_"));
    rest.is_some_and(|rest| {
        !rest.ends_with("_bytes_total") && !BASIC.iter().any(|basic| rest.starts_with(basic))
    })
}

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
    ("container_cpu_system_seconds_total", "CPU time in the kernel"),
    ("container_cpu_usage_seconds_total", "CPU time"),
    ("container_cpu_user_seconds_total", "CPU time outside the kernel"),
    ("container_file_descriptors", "Open files and sockets"),
    ("container_fs_reads_bytes_total", "Bytes read from disks"),
    ("container_fs_usage_bytes", "Size of the task's files, without its image and volumes"),
    ("container_fs_writes_bytes_total", "Bytes written to disks"),
    ("container_last_seen", "When the task last ran; ends 5 minutes after that"),
    ("container_memory_cache", "Page cache"),
    ("container_memory_max_usage_bytes", "Peak of memory, including page cache"),
    ("container_memory_rss", "Memory without page cache"),
    ("container_memory_swap", "Swap space in use"),
    ("container_memory_usage_bytes", "Memory, including page cache"),
    ("container_memory_working_set_bytes", "Memory without page cache that the kernel can drop"),
    ("container_network_receive_bytes_total", "Bytes received"),
    ("container_network_receive_errors_total", "Errors while receiving"),
    ("container_network_receive_packets_dropped_total", "Packets dropped while receiving"),
    ("container_network_receive_packets_total", "Packets received"),
    ("container_network_transmit_bytes_total", "Bytes sent"),
    ("container_network_transmit_errors_total", "Errors while sending"),
    ("container_network_transmit_packets_dropped_total", "Packets dropped while sending"),
    ("container_network_transmit_packets_total", "Packets sent"),
    ("container_oom_events_total", "Kills for lack of memory, over all placements on the node"),
    ("container_processes", "Processes"),
    ("container_spec_cpu_period", "Period of the CPU limit, in microseconds"),
    ("container_spec_cpu_quota", "CPU limit, in microseconds per period; absent: none"),
    ("container_spec_memory_limit_bytes", "Memory limit; absent: none"),
    ("container_start_time_seconds", "Start of the task, in seconds since 1970"),
    ("container_threads", "Threads"),
    ("machine_cpu_cores", "CPUs of the host"),
    ("machine_memory_bytes", "Memory of the host"),
    ("node_arp_entries", "Entries in the ARP table"),
    ("node_bonding_active", "Members of the bond that are up"),
    ("node_bonding_slaves", "Members of the bond"),
    ("node_boot_time_seconds", "Start of the host, in seconds since 1970"),
    ("node_context_switches_total", "Context switches"),
    ("node_cpu_guest_seconds_total", "CPU time of virtual machines"),
    ("node_cpu_seconds_total", "Time of each CPU, by mode"),
    ("node_disk_discard_time_seconds_total", "Time of all discards"),
    ("node_disk_discarded_sectors_total", "Sectors discarded"),
    ("node_disk_discards_completed_total", "Discards"),
    ("node_disk_discards_merged_total", "Discards merged with others"),
    ("node_disk_flush_requests_time_seconds_total", "Time of all flushes"),
    ("node_disk_flush_requests_total", "Flushes"),
    ("node_disk_io_now", "Requests in flight"),
    ("node_disk_io_time_seconds_total", "Time in which the disk was busy"),
    (
        "node_disk_io_time_weighted_seconds_total",
        "Time of all requests; its rate is the queue length",
    ),
    ("node_disk_read_bytes_total", "Bytes read"),
    ("node_disk_read_time_seconds_total", "Time of all reads"),
    ("node_disk_reads_completed_total", "Reads"),
    ("node_disk_reads_merged_total", "Reads merged with others"),
    ("node_disk_write_time_seconds_total", "Time of all writes"),
    ("node_disk_writes_completed_total", "Writes"),
    ("node_disk_writes_merged_total", "Writes merged with others"),
    ("node_disk_written_bytes_total", "Bytes written"),
    ("node_entropy_available_bits", "Available entropy"),
    ("node_entropy_pool_size_bits", "Size of the entropy pool"),
    ("node_filefd_allocated", "Open files"),
    ("node_filefd_maximum", "Limit of open files"),
    ("node_filesystem_avail_bytes", "Bytes that users other than root can still write"),
    ("node_filesystem_device_error", "1 if the file system can't be measured"),
    ("node_filesystem_files", "Inodes"),
    ("node_filesystem_files_free", "Free inodes"),
    ("node_filesystem_free_bytes", "Free bytes"),
    ("node_filesystem_readonly", "1 if it is mounted read-only"),
    ("node_filesystem_size_bytes", "Size of the file system"),
    ("node_forks_total", "Processes and threads created"),
    ("node_intr_total", "Interrupts"),
    ("node_load1", "Processes that run or wait, averaged over a minute"),
    ("node_load15", "Processes that run or wait, averaged over 15 minutes"),
    ("node_load5", "Processes that run or wait, averaged over 5 minutes"),
    ("node_md_disks", "Disks of the RAID array: active, failed or spare"),
    ("node_md_disks_required", "Disks of the complete RAID array"),
    ("node_md_state", "1 if the RAID array is inactive; no other `state` is reported"),
    ("node_memory_Buffers_bytes", "Memory of buffers"),
    ("node_memory_Cached_bytes", "Page cache"),
    ("node_memory_MemAvailable_bytes", "Memory that new processes can get"),
    ("node_memory_MemFree_bytes", "Unused memory"),
    ("node_memory_MemTotal_bytes", "Memory"),
    ("node_memory_SwapFree_bytes", "Unused swap space"),
    ("node_memory_SwapTotal_bytes", "Swap space"),
    ("node_network_carrier", "1 if the device has a link"),
    ("node_network_carrier_changes_total", "Times that the link came or went"),
    ("node_network_mtu_bytes", "Maximum size of a packet"),
    ("node_network_receive_bytes_total", "Bytes received"),
    ("node_network_receive_compressed_total", "Compressed packets received"),
    ("node_network_receive_drop_total", "Packets that were dropped while receiving"),
    ("node_network_receive_errs_total", "Errors while receiving"),
    ("node_network_receive_fifo_total", "Overruns of the receive buffer"),
    ("node_network_receive_frame_total", "Malformed frames received"),
    ("node_network_receive_multicast_total", "Multicast packets received"),
    ("node_network_receive_packets_total", "Packets received"),
    ("node_network_speed_bytes", "Speed of the link per second; negative if unknown"),
    ("node_network_transmit_bytes_total", "Bytes sent"),
    ("node_network_transmit_carrier_total", "Carrier errors while sending"),
    ("node_network_transmit_colls_total", "Collisions"),
    ("node_network_transmit_compressed_total", "Compressed packets sent"),
    ("node_network_transmit_drop_total", "Packets that were dropped while sending"),
    ("node_network_transmit_errs_total", "Errors while sending"),
    ("node_network_transmit_fifo_total", "Errors of the send buffer"),
    ("node_network_transmit_packets_total", "Packets sent"),
    ("node_network_transmit_queue_length", "Packets that the send queue can hold"),
    ("node_network_up", "1 if the device's state is up"),
    ("node_nf_conntrack_entries", "Tracked connections"),
    ("node_nf_conntrack_entries_limit", "Limit of tracked connections"),
    ("node_pressure_cpu_waiting_seconds_total", "Time in which processes waited for a CPU"),
    ("node_pressure_io_stalled_seconds_total", "Time in which all processes waited for disks"),
    ("node_pressure_io_waiting_seconds_total", "Time in which processes waited for disks"),
    ("node_pressure_memory_stalled_seconds_total", "Time in which all processes waited for memory"),
    ("node_pressure_memory_waiting_seconds_total", "Time in which processes waited for memory"),
    ("node_procs_blocked", "Processes that wait for disks"),
    ("node_procs_running", "Processes that run or wait for a CPU"),
    ("node_schedstat_running_seconds_total", "Time for which processes ran on the CPU"),
    ("node_schedstat_timeslices_total", "Time slices of the CPU"),
    ("node_schedstat_waiting_seconds_total", "Time for which processes waited for the CPU"),
    ("node_softnet_dropped_total", "Packets dropped from the CPU's backlog"),
    ("node_softnet_processed_total", "Packets that the CPU has processed"),
    ("node_softnet_times_squeezed_total", "Times that the CPU left packets for later"),
    ("node_time_seconds", "The host's clock, in seconds since 1970"),
    ("node_uname_info", "1, with the host's name and kernel"),
    (ALLOCATION, "1 for each allocation that has not ended, with its node, version and state"),
    (CONNECTIONS, "Open connections, by the service or address to which they lead"),
    (CLOSED, "Connections that have ended in the last 15 seconds"),
    (
        CONNECTION_SOURCE,
        "1 for each address that is called, with the `source` address that it sees",
    ),
    (PROXY_CALLERS, "Open connections to the service through the proxy, by `source` and `to`"),
    (PROXY_CALLERS_CLOSED, "Connections through the proxy that have ended in the last 15 seconds"),
    (METRIC_INFO, "1 for each `metric` of the job's own, with its `type`, `help` and `unit`"),
    (FAILED, "Connections that were refused or given up"),
    (JOB_DESIRED, "Replicas that the service or system job should have"),
    (JOB_READY, "Replicas of the service or system job that are ready"),
    (JOB_UNMEASURED, "1 while the autoscaler of the service waits for measurements, otherwise 0"),
    (JOB_INCONCLUSIVE, "1 while a check has paused the deployment of the service, otherwise 0"),
    (JOB_RUNS, "Runs by `state`: all active ones, and the ended ones among the last 20"),
    (JOB_RUNS_CREATED, "Runs that were created"),
    (JOB_STEPS, "Steps of the active runs, or else of the last run, by `state`"),
    (JOB_RUN_SECONDS, "Duration of the last run that has ended"),
    (JOB_STEP_SECONDS, "Duration of each `step` of the last run that has ended; the first 50"),
    (JOB_GATES, "Gates of the active runs that wait"),
    (JOB_COST, "Cost of the workflow's own steps"),
    (JOB_USAGE, "Other amounts that its steps have reported, by `usage`"),
    (BUDGET_LIMIT, "The project's budget for a period, by `usage`"),
    (BUDGET_SPENT, "What is spent of that in the current period"),
    (TOPIC_BYTES, "Size of the messages of a `topic`"),
    (TOPIC_PUBLISHED, "Messages published to a `topic`"),
    (TOPIC_BACKLOG, "Unacknowledged messages, by `topic` and `subscription`"),
    (TOPIC_OLDEST_AGE, "Age of the oldest of those that are due"),
    (TOPIC_DEAD_LETTERS, "Dead letters, by `topic` and `subscription`"),
    (JOB_LAST_SUCCESS, "End of the last successful run, in seconds since 1970; 0 if none is kept"),
    (JOB_OOM_KILLS, "Kills for memory, over all placements of the job"),
    (JOB_RESTARTS, "Restarts, and reschedules after a failure, over all placements of the job"),
    (RESERVED_CPU, "Cores that the job has reserved, on average over 15 seconds"),
    (RESERVED_GPUS, "GPUs that the job has reserved, on average over 15 seconds"),
    (RESERVED_MEMORY, "Memory that the job has reserved, on average over 15 seconds"),
    (NODE_CPU_USED, "Busy time of all CPUs together; its rate is the cores in use"),
    (NODE_UNMEASURED, "Disks, network devices or file systems beyond the limit, by `kind`"),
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
    ("up", "1 if the task's own metrics could be read; 0 if not, or if it should run and does not"),
];

/// The histogram to which one of [`MEASURED`] belongs.
pub fn histogram_of(name: &str) -> Option<&str> {
    let base = ["_bucket", "_count", "_sum"].into_iter().find_map(|end| name.strip_suffix(end))?;
    MEASURED.iter().any(|(other, _)| other.strip_suffix("_bucket") == Some(base)).then_some(base)
}

/// `counter`, `gauge` or `histogram`, as Prometheus calls them.
pub fn kind(name: &str) -> &'static str {
    if histogram_of(name).is_some() {
        return "histogram";
    }
    if name.ends_with("_total") { "counter" } else { "gauge" }
}
