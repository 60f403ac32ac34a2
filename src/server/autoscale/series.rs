//! The inputs of autoscaling that come from stored series: queries and forecasts, each within the
//! job's project.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::consensus::Consensus;
use crate::env::work::WorkQueue;
use crate::model::autoscale::ScalingSignal;
use crate::model::job::JobSpec;
use crate::model::name::JobId;
use crate::planner::autoscale::ScalingInputs;
use crate::planner::autoscale::rule::{FORECAST_STEP_MS, FORECAST_STEPS, predicted_replicas};
use crate::series::analysis::forecast::{Forecast, present};
use crate::series::names::{JOB, JOB_DESIRED, PROXY_CONNECTIONS, PROXY_REQUESTS};
use crate::series::promql::{QueryResult, QuerySteps};
use crate::state::State;
use crate::{MetricsQueryError, MetricsReader, MetricsStore};

const QUERY_INTERVAL: Duration = Duration::from_secs(4);
const QUERY_TTL: Duration = Duration::from_secs(30);
const FORECAST_INTERVAL: Duration = Duration::from_secs(60);
const FORECAST_TTL: Duration = Duration::from_secs(900);
/// Steps of the past that one query reads: a day.
const SLICE_STEPS: i64 = 288;

/// The latest result for each job, with its time.
#[derive(Default)]
struct LatestResults {
    /// With the expression, which a new version may change.
    queries: BTreeMap<JobId, (Instant, String, f64)>,
    predicted: BTreeMap<JobId, (Instant, u32)>,
}

#[derive(Clone)]
pub(super) struct SeriesInputs {
    consensus: Consensus,
    history: MetricsStore,
    latest: Arc<Mutex<LatestResults>>,
}

/// The past of one signal, up to the time `end`.
#[derive(Default)]
struct SignalHistory {
    end: i64,
    values: Vec<f64>,
}

impl SeriesInputs {
    pub(super) fn new(consensus: Consensus, history: MetricsStore) -> Self {
        Self { consensus, history, latest: Arc::default() }
    }

    fn latest(&self) -> MutexGuard<'_, LatestResults> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn specs(&self) -> Vec<Arc<JobSpec>> {
        let state = self.consensus.views().borrow().state.clone();
        state.autoscaled().map(|(_, job)| job.spec().clone()).collect()
    }

    fn now(&self) -> i64 {
        self.consensus.env().clock.now().0 as i64
    }

    pub(super) fn add_to(&self, inputs: &mut ScalingInputs, state: &State) {
        let mut latest = self.latest();
        latest.queries.retain(|id, (at, expr, _)| {
            at.elapsed() < QUERY_TTL
                && state.job(id).and_then(|job| query_of(job.spec())) == Some(expr.as_str())
        });
        latest.predicted.retain(|_, (at, _)| at.elapsed() < FORECAST_TTL);
        inputs.queries.extend(latest.queries.iter().map(|(id, one)| (id.clone(), one.2)));
        inputs.predicted.extend(latest.predicted.iter().map(|(id, one)| (id.clone(), one.1)));
    }

    pub(super) async fn follow_queries(&self) -> io::Result<()> {
        let queue = WorkQueue::new(self.consensus.env().offload, 1);
        loop {
            let (this, specs) = (self.clone(), self.specs());
            if specs.iter().any(|spec| query_of(spec).is_some()) {
                let round = queue.enter().await.run_async(move |cancellation| async move {
                    let mut reader = this.history.reader(cancellation.clone());
                    for spec in specs {
                        let Some(expr) = query_of(&spec) else { continue };
                        let (id, steps) = (spec.id(), QuerySteps::once(this.now()));
                        reader.series.renew_budget(cancellation.clone());
                        let found = sums(&mut reader, &id, expr, steps).await;
                        let mut latest = this.latest();
                        match found.ok().and_then(|mut all| all.pop_last()) {
                            Some((_, value)) => {
                                latest.queries.insert(id, (Instant::now(), expr.to_owned(), value))
                            }
                            None => latest.queries.remove(&id),
                        };
                    }
                });
                round.await?;
            }
            sleep(QUERY_INTERVAL).await;
        }
    }

    pub(super) async fn follow_forecasts(&self) -> io::Result<()> {
        let queue = WorkQueue::new(self.consensus.env().offload, 1);
        let mut kept: BTreeMap<(JobId, String), SignalHistory> = BTreeMap::new();
        loop {
            let (this, specs, mut before) = (self.clone(), self.specs(), std::mem::take(&mut kept));
            if specs.iter().any(|spec| !predictable(spec).is_empty()) {
                let round = queue.enter().await.run_async(move |cancellation| async move {
                    let (mut reader, mut after) =
                        (this.history.reader(cancellation.clone()), BTreeMap::new());
                    let end = this.now() / FORECAST_STEP_MS * FORECAST_STEP_MS;
                    for spec in specs {
                        let (id, mut replicas) = (spec.id(), 0);
                        for (expr, per_replica) in predictable(&spec) {
                            let key = (id.clone(), expr);
                            let mut past = before
                                .remove(&key)
                                .filter(|past| past.end <= end)
                                .unwrap_or_default();
                            while let Some((steps, last)) = past.next_slice(end) {
                                reader.series.renew_budget(cancellation.clone());
                                let Ok(found) = sums(&mut reader, &id, &key.1, steps).await else {
                                    break;
                                };
                                past.append(last, &found);
                            }
                            if past.end == end {
                                replicas = past.predict(per_replica).max(replicas);
                            }
                            after.insert(key, past);
                        }
                        this.latest().predicted.insert(id, (Instant::now(), replicas));
                    }
                    after
                });
                kept = round.await?;
            }
            sleep(FORECAST_INTERVAL).await;
        }
    }
}

impl SignalHistory {
    /// The next steps to read on the way to `end`, and the last of them.
    fn next_slice(&mut self, end: i64) -> Option<(QuerySteps, i64)> {
        self.end = self.end.max(end - FORECAST_STEPS.1 as i64 * FORECAST_STEP_MS);
        let last = end.min(self.end + SLICE_STEPS * FORECAST_STEP_MS);
        Some((QuerySteps::new(self.end + FORECAST_STEP_MS, last, FORECAST_STEP_MS).ok()?, last))
    }

    fn append(&mut self, last: i64, found: &BTreeMap<i64, f64>) {
        while self.end < last {
            self.end += FORECAST_STEP_MS;
            self.values.push(found.get(&self.end).copied().unwrap_or(f64::NAN));
        }
        let surplus = self.values.len().saturating_sub(FORECAST_STEPS.1);
        self.values.drain(..surplus);
    }

    fn predict(&self, per_replica: f64) -> u32 {
        Forecast::fit(&self.values, FORECAST_STEP_MS)
            .filter(|_| per_replica > 0.0 && present(&self.values).count() >= FORECAST_STEPS.0)
            .map_or(0, |forecast| predicted_replicas(|ahead| forecast.at(ahead) / per_replica))
    }
}

fn query_of(spec: &JobSpec) -> Option<&str> {
    spec.autoscale.as_ref()?.query.as_deref()
}

/// For each signal whose sum does not depend on the number of replicas: its query, and how much of
/// it one replica takes.
fn predictable(spec: &JobSpec) -> Vec<(String, f64)> {
    let Some(policy) = spec.autoscale.as_ref().filter(|policy| policy.predict) else {
        return Vec::new();
    };
    let own = format!("{{{JOB}=\"{}\"}}", spec.name);
    let rate = |name: &str| format!("rate({name}{own}[5m])");
    // Without replicas there are no series, and no load.
    let sum = |rates: String| format!("sum({rates}) or sum({JOB_DESIRED}{own} == 0)");
    let cores = spec.reserved().cpu_milli as f64 / 1000.0;
    let requests = format!("{} or {}", rate(PROXY_REQUESTS), rate(PROXY_CONNECTIONS));
    [
        (ScalingSignal::Cpu, sum(rate("container_cpu_usage_seconds_total")), cores / 100.0),
        (ScalingSignal::Requests, sum(requests), 1.0),
        (ScalingSignal::Query, policy.query.clone().unwrap_or_default(), 1.0),
    ]
    .into_iter()
    .filter_map(|(signal, expr, unit)| Some((expr, policy.target(signal)? * unit)))
    .collect()
}

/// The sum of a query's series at each time.
async fn sums(
    reader: &mut MetricsReader,
    job: &JobId,
    expr: &str,
    steps: QuerySteps,
) -> Result<BTreeMap<i64, f64>, MetricsQueryError> {
    reader.projects = Some([job.project.clone()].into());
    let result = reader.evaluate(expr, (steps, None)).await;
    let points = match result
        .inspect_err(|error| tracing::debug!(%job, %error, "can't evaluate a query of autoscale"))?
    {
        QueryResult::Scalar(values) => values,
        QueryResult::Matrix(series) => series.into_iter().flat_map(|(_, values)| values).collect(),
        QueryResult::Vector(_) | QueryResult::Text(_) => Vec::new(),
    };
    let mut sums: BTreeMap<i64, f64> = BTreeMap::new();
    for (at, value) in points {
        *sums.entry(at).or_default() += value;
    }
    Ok(sums)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daily_rise_is_predicted_from_slices_of_the_past() {
        let load = |step: i64| if (96..216).contains(&(step % 288)) { 200.0 } else { 20.0 };
        let found =
            (20 * 288..24 * 288).map(|step| (step * FORECAST_STEP_MS, load(step))).collect();
        let mut past = SignalHistory::default();
        for (day, step, replicas) in [(21, 94, 0), (23, 80, 0), (23, 94, 20)] {
            while let Some((_, last)) = past.next_slice((day * 288 + step) * FORECAST_STEP_MS) {
                past.append(last, &found);
            }
            assert_eq!((past.values.len(), past.predict(10.0)), (FORECAST_STEPS.1, replicas));
        }
    }
}
