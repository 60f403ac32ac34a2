//! Flags of `orch bench schedule`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

/// Flags of `orch bench schedule`.
#[derive(Debug, Args)]
pub struct ScheduleBenchArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub nodes: u32,
    /// Number of replicas to place
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=100_000_000))]
    pub allocations: u32,
    /// Number of runs [default: 5 in memory with fewer than 100,000 replicas, otherwise 1]
    #[arg(long)]
    pub runs: Option<u32>,
    /// What to measure; for several, use commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "basic")]
    pub case: Vec<ScheduleCase>,
    /// The same as --case durable
    #[arg(long, conflicts_with = "case")]
    pub durable: bool,
    /// Numbers of servers [default: 1,3 for durable; 1 for latency and agents; 3 for failover]
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u8).range(1..=7))]
    pub servers: Vec<u8>,
    /// Number of jobs with one replica, for the cases waiting and latency [default: 10000]
    #[arg(long, value_parser = value_parser!(u32).range(1..=100_000))]
    pub single_jobs: Option<u32>,
    /// Seed of the first run's workload
    #[arg(long, default_value_t = 42)]
    pub seed: u32,
    /// Instead, measure how well the GPU workload in this openb pod list is packed
    #[arg(long, value_name = "FILE", conflicts_with_all =
        ["nodes", "allocations", "case", "durable", "servers", "single_jobs", "dir"])]
    pub trace: Option<PathBuf>,
    /// Directory for the servers' data [default: the one for temporary files]
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

/// A case of `orch bench schedule`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ScheduleCase {
    /// Fill a fleet in memory, scale a job, lose a node, and fill another fleet with one job
    Basic,
    /// Only fill the fleet
    Fill,
    /// Each replica has a port
    Ports,
    /// Each job has a constraint and is spread over three zones
    Spread,
    /// Each job has at most one replica on a node
    OnePerNode,
    /// Each job needs the nodes of another one
    Affinity,
    /// Each job avoids the nodes of two others
    AntiAffinity,
    /// Each replica needs a GPU or a share of one; at most four replicas for each node
    Gpu,
    /// Each replica preempts another one
    Preemption,
    /// Jobs wait in a full fleet, and one replica ends
    Waiting,
    /// Fill the fleet through the log of servers in this process
    Durable,
    /// After that, submit 1,000 single replicas a second
    Latency,
    /// Start servers and simulated agents as processes, and wait until all replicas run
    Agents,
    /// After that, kill the leader
    Failover,
}
