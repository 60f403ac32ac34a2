//! Evaluates the deployments that are in their steps every second, and proposes the decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::env::work::WorkQueue;
use crate::limits::PROXY_REPORT_MS;
use crate::model::checks::bool_comparison;
use crate::model::deployment::Deployment;
use crate::model::name::{JobId, ProjectName};
use crate::planner::analysis::{decide, due_query};
use crate::series::promql::{QueryResult, QuerySteps};
use crate::state::{Command, Event, Request, State};
use crate::{MetricsStore, ProxyReports};

const INTERVAL: Duration = Duration::from_secs(1);
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// A server that has just started has a report of every proxy after this time.
const WARM_UP: Duration = Duration::from_millis(PROXY_REPORT_MS + 1000);

type QueryTask = AbortOnDropHandle<Result<Vec<f64>, String>>;

/// Takes deployments through their steps.
#[derive(Debug)]
pub struct CheckController {
    pub consensus: Consensus,
    pub history: MetricsStore,
    pub proxies: ProxyReports,
}

fn in_steps(state: &State, id: &JobId) -> Option<Arc<Deployment>> {
    state.latest_deployment(state.job(id)?).filter(|one| one.running_steps().is_some()).cloned()
}

/// The jobs that have changed after an event; none if all may have.
fn changed_jobs(state: &State, position: Option<u64>) -> Option<Vec<JobId>> {
    let (events, mut jobs) = (state.events_after(position?).ok()?, Vec::new());
    for record in &events {
        match &record.event {
            Event::Restored => return None,
            Event::JobChanged { job, .. } | Event::DeploymentChanged { job, .. } => {
                jobs.push(job.clone());
            }
            _ => {}
        }
    }
    Some(jobs)
}

impl Controller for CheckController {
    const NAME: &'static str = "checks";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let (consensus, started) = (&self.consensus, Instant::now());
            let queue = Arc::new(WorkQueue::new(consensus.env().offload, 1));
            let (mut events, mut position) = (consensus.event_views(), None);
            let (mut jobs, mut queries) = (BTreeSet::<JobId>::new(), BTreeMap::new());
            loop {
                if jobs.is_empty() && position.is_some() && events.changed().await.is_err() {
                    return Ok(());
                }
                sleep(INTERVAL).await;
                let state = consensus.views().borrow().state.clone();
                match changed_jobs(&state, position.replace(state.last_event())) {
                    Some(changed) => jobs.extend(changed),
                    None => jobs.extend(state.jobs().map(|(id, _)| id.clone())),
                }
                jobs.retain(|id| in_steps(&state, id).is_some());
                let (now, mut earlier) = (consensus.state_time(), std::mem::take(&mut queries));
                let mut proposals = Vec::new();
                for id in &jobs {
                    let Some(deployment) = in_steps(&state, id) else { continue };
                    let Some(steps) = deployment.running_steps() else { continue };
                    if steps.is_checking() && started.elapsed() < WARM_UP {
                        continue;
                    }
                    // Proxies only report on exposed jobs.
                    let is_exposed = state.job(id).is_some_and(|job| !job.spec().expose.is_empty());
                    let expected = if is_exposed { self.proxies.all() } else { Vec::new() };
                    let expected = expected.into_iter().map(|proxy| proxy.name).collect();
                    let mut inputs = self.proxies.checks.inputs(id, steps.round, expected);
                    if let Some(text) = due_query(steps, now) {
                        let key = (deployment.id, steps.round);
                        let task: QueryTask = earlier
                            .remove(&key)
                            .unwrap_or_else(|| self.start_query(queue.clone(), &id.project, text));
                        if task.is_finished() {
                            inputs.query =
                                Some(task.await.unwrap_or_else(|why| Err(why.to_string())));
                        } else {
                            queries.insert(key, task);
                        }
                    }
                    if let Some(change) = decide(&state, now, &deployment, &inputs) {
                        let request = Request::from(Command::from(change));
                        proposals.push(consensus.propose_one_in_term(context.term, request));
                    }
                }
                match join_all(proposals).await.into_iter().find_map(Result::err) {
                    Some(error) => {
                        context.failed(format!("can't commit a deployment's step: {error}"))
                    }
                    None => context.recovered(),
                }
            }
        })
    }
}

impl CheckController {
    /// Evaluates a query in the background, so that a slow one delays no other decision.
    fn start_query(&self, queue: Arc<WorkQueue>, project: &ProjectName, text: &str) -> QueryTask {
        let (history, project) = (self.history.clone(), project.clone());
        let text = bool_comparison(text).unwrap_or_default();
        let at = self.consensus.env().clock.now().0 as i64;
        let work = async move {
            let evaluation = queue.enter().await.run_async(move |cancellation| async move {
                let mut reader = history.reader(cancellation);
                reader.projects = Some([project].into());
                let result = reader.evaluate(&text, (QuerySteps::once(at), Some(at))).await;
                let values: Vec<f64> = match result {
                    Ok(QueryResult::Vector(series)) => series.iter().map(|one| one.2).collect(),
                    Ok(QueryResult::Scalar(values)) => values.iter().map(|one| one.1).collect(),
                    Ok(_) => Vec::new(),
                    Err(error) => return Err(error.to_string()),
                };
                reader.gaps.pop().map_or(Ok(values), Err)
            });
            evaluation.await.unwrap_or_else(|error| Err(error.to_string()))
        };
        AbortOnDropHandle::new(tokio::spawn(async move {
            timeout(QUERY_TIMEOUT, work).await.unwrap_or_else(|_| Err("timed out".to_owned()))
        }))
    }
}
