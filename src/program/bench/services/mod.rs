//! `orch bench services`: starts, restarts, updates and reverts of services, alternating between
//! orch and Docker Swarm on the same engine. orch has its defaults, and Swarm restarts without a delay.
//!
//! Start at `measure` for the measurements, at `orchestrator` for the interface that `orch` and
//! `swarm` implement.

mod drain;
mod load;
mod measure;
mod orch;
mod report;
mod orchestrator;
mod swarm;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::engine::docker;
use super::error::BenchError;
use super::interrupt::interrupted;
use super::machine_info::MachineInfo;
use crate::config::BenchApi;
use orch::Orch;
use orchestrator::Orchestrator;
use report::{ScenarioRuns, row};
use swarm::{Swarm, SwarmMembership};

pub use load::RequestCounts;
pub use measure::ServiceScenario;
pub use report::{ServicesReport, ServicesRow};

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// The cluster under test.
    pub api: BenchApi,
    /// An image on the engine that has the programs of busybox.
    pub image: String,
    /// Number of replicas to start at once; other measurements use fewer.
    pub replicas: u32,
    /// How often to repeat each measurement.
    pub runs: u32,
    /// Measurements to take; all if empty.
    pub only: Vec<ServiceScenario>,
}

/// Runs the benchmark and removes what it created, also after SIGINT and SIGTERM. `say` reports the
/// progress.
///
/// # Errors
/// See [`BenchError`]. What only one system can't do is a note in its row.
pub async fn run(options: &Options, say: &dyn Fn(&str)) -> Result<ServicesReport, BenchError> {
    let engine = docker(&["version", "--format", "{{.Server.Version}}"]).await?;
    let facts = MachineInfo::read(engine);
    let orch = Orch::new(&options.api, &options.image)?;
    let swarm = Swarm::new(&options.image).await?;
    let membership = SwarmMembership::acquire().await;
    let outcome = tokio::select! {
        rows = rows(options, &orch, &swarm, &membership, say) => rows,
        () = interrupted() => Err(BenchError::Interrupted),
    };
    let mut gone = vec![orch.end_drain().await, orch.remove().await];
    if membership.refused().is_none() {
        gone.push(swarm.remove().await);
    }
    gone.push(membership.release().await);
    if matches!(outcome, Ok(_) | Err(BenchError::Interrupted)) {
        gone.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(ServicesReport { facts, rows: outcome? })
}

async fn rows(
    options: &Options,
    orch: &Orch,
    swarm: &Swarm,
    membership: &SwarmMembership,
    say: &dyn Fn(&str),
) -> Result<Vec<ServicesRow>, BenchError> {
    let parts: Vec<ServiceScenario> = ServiceScenario::ALL
        .into_iter()
        .filter(|part| options.only.is_empty() || options.only.contains(part))
        .collect();
    let mut runs: BTreeMap<ServiceScenario, (ScenarioRuns, ScenarioRuns)> = BTreeMap::new();
    for round in 1..=options.runs.max(1) {
        for &part in &parts {
            let (of_swarm, of_orch) = runs.entry(part).or_default();
            if let Some(why) = part.swarm_limitation().or(membership.refused()) {
                of_swarm.stopped.get_or_insert_with(|| why.to_owned());
            }
            if of_swarm.stopped.is_none() {
                say(&format!("run {round}: {}, Swarm", part.title(options.replicas)));
                of_swarm.record(measure::measure(part, swarm, options.replicas).await)?;
            }
            if of_orch.stopped.is_none() {
                say(&format!("run {round}: {}, orch", part.title(options.replicas)));
                let measured = match part {
                    ServiceScenario::Drain => drain::measure(orch).await,
                    _ => measure::measure(part, orch, options.replicas).await,
                };
                of_orch.record(measured)?;
            }
        }
    }
    Ok(runs
        .iter()
        .map(|(part, (swarm, orch))| row(part.title(options.replicas), swarm, orch))
        .collect())
}
