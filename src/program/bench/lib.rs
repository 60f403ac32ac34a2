//! `orch bench`: load and scheduling benchmarks, also for operators.
//!
//! Each returns rows and never prints. Start at the file of the benchmark; `runner` calls it with
//! the flags from `config`, and `tables` formats its rows.

use crate as bench;
use orch_agent as agent;
use orch_auth as auth;
use orch_config as config;
use orch_consensus as consensus;
use orch_env::{self as env, clock, net, observe};
use orch_jobfile as jobfile;
use orch_jute as jute;
use orch_model as model;
use orch_network as network;
use orch_planner as planner;
use orch_rpc as rpc;
use orch_server as server;
use orch_state as state;
use orch_view as view;
use orch_zkserver as zkserver;
use orch_zookeeper as zookeeper;

mod subprocess;
pub mod anomalies;
pub mod alerts;
mod autoscale;
mod backup;
mod browser;
mod cluster;
pub mod console;
mod engine;
pub mod error;
pub mod machine_info;
pub mod figures;
pub mod forecast;
mod image;
mod interrupt;
pub mod limits;
pub mod marathon;
mod mesos;
pub mod migrate;
pub mod names;
pub mod nodes;
pub mod planner_passes;
pub mod projects;
pub mod proxy;
pub mod recording_error;
mod runner;
pub mod schedule;
pub mod series;
mod servers;
pub mod services;
mod source;
pub mod start;
pub mod store;
mod tables;
mod topic;
mod topology;
pub mod tree;
mod warm_steps;
mod tunnel;
mod volume;
mod workers;
pub mod workflow;
pub mod writes;
pub mod zk;

use std::sync::LazyLock;
use std::time::Instant;

use serde::Serialize;

pub use runner::run;

/// Median and range of several measurements.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    /// Median.
    pub median: f64,
    /// Minimum.
    pub min: f64,
    /// Maximum.
    pub max: f64,
}

impl Spread {
    /// Computes them from `values`; zeros if it is empty.
    pub fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let at = |i: usize| values.get(i).copied().unwrap_or_default();
        Self { median: at(values.len() / 2), min: at(0), max: at(values.len().saturating_sub(1)) }
    }
}

/// A name in a user's cluster. It differs for each process, so that a benchmark replaces and removes
/// only what it has created.
fn own_name(what: &str) -> String {
    static SUFFIX: LazyLock<u32> = LazyLock::new(|| clock::random() as u32);
    format!("bench-{what}-{:08x}", *SUFFIX)
}

/// Milliseconds since `begin`.
fn millis(begin: Instant) -> f64 {
    begin.elapsed().as_secs_f64() * 1000.0
}
