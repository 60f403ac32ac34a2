//! The results of both sides, as rows.

use serde::Serialize;

use super::load::RequestCounts;
use super::measure::ScenarioResult;
use crate::bench::Spread;
use crate::bench::error::BenchError;
use crate::bench::machine_info::MachineInfo;

/// The results of the benchmark.
#[derive(Debug, Clone, Serialize)]
pub struct ServicesReport {
    /// The machine.
    pub facts: MachineInfo,
    /// In the order of [`ServiceScenario`].
    pub rows: Vec<ServicesRow>,
}

/// The result of a measurement.
#[derive(Debug, Clone, Serialize)]
pub struct ServicesRow {
    /// What was measured.
    pub what: String,
    /// Time with Swarm in milliseconds; none if not measured.
    pub swarm_ms: Option<Spread>,
    /// Time with orch in milliseconds; none if not measured.
    pub orch_ms: Option<Spread>,
    /// Median of orch divided by the median of Swarm.
    pub ratio: Option<f64>,
    /// The fewest healthy replicas seen with Swarm in any run.
    pub swarm_least: Option<u32>,
    /// The fewest healthy replicas seen with orch in any run.
    pub orch_least: Option<u32>,
    /// The requests of all runs with Swarm; none without load.
    pub swarm_requests: Option<RequestCounts>,
    /// The requests of all runs with orch; none without load.
    pub orch_requests: Option<RequestCounts>,
    /// Why something was not measured; may be empty.
    pub note: String,
}

/// The runs of one system: one value per run, or the reason why some are missing.
#[derive(Debug, Default)]
pub(super) struct ScenarioRuns {
    pub(super) millis: Vec<f64>,
    pub(super) min_healthy: Option<u32>,
    pub(super) requests: Option<RequestCounts>,
    pub(super) stopped: Option<String>,
}

impl ScenarioRuns {
    pub(super) fn record(
        &mut self,
        outcome: Result<ScenarioResult, BenchError>,
    ) -> Result<(), BenchError> {
        match outcome {
            Ok(measured) => {
                self.millis.push(measured.millis);
                self.requests =
                    measured.requests.map(|new| new.plus(self.requests.unwrap_or_default()));
                self.min_healthy = match (self.min_healthy, measured.min_healthy) {
                    (Some(a), Some(b)) => Some(a.min(b)),
                    (a, b) => a.or(b),
                };
            }
            Err(BenchError::Interrupted) => return Err(BenchError::Interrupted),
            Err(error) => self.stopped = Some(error.to_string()),
        }
        Ok(())
    }

    pub(super) fn spread(&self) -> Option<Spread> {
        (self.stopped.is_none() && !self.millis.is_empty()).then(|| Spread::of(self.millis.clone()))
    }
}

pub(super) fn row(what: String, swarm: &ScenarioRuns, orch: &ScenarioRuns) -> ServicesRow {
    let swarm_ms = swarm.spread();
    let orch_ms = orch.spread();
    let ratio = swarm_ms.zip(orch_ms).map(|(swarm, orch)| orch.median / swarm.median);
    let reason =
        |runs: &ScenarioRuns, name| runs.stopped.as_ref().map(|why| format!("{name}: {why}"));
    let note = [reason(swarm, "Swarm"), reason(orch, "orch")];
    ServicesRow {
        what,
        swarm_ms,
        orch_ms,
        ratio,
        swarm_least: swarm.min_healthy,
        orch_least: orch.min_healthy,
        swarm_requests: swarm.requests,
        orch_requests: orch.requests,
        note: note.into_iter().flatten().collect::<Vec<_>>().join("; "),
    }
}
