//! Runs the monitor off the runtime's threads, and proposes what it finds.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::monitor::{AnomalyMonitor, SeriesSource, is_watched};
use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::env::work::WorkQueue;
use crate::series::promql::{QueryResult, QuerySteps};
use crate::state::{Command, Request};
use crate::{MetricsQueryError, MetricsReader, MetricsStore};

const INTERVAL: Duration = Duration::from_secs(60);
/// While it reads the past, it pauses this many times as long as it works.
const CATCH_UP_PAUSE_FACTOR: u32 = 9;

/// Detects anomalies of services.
#[derive(Debug)]
pub struct AnomalyController {
    pub consensus: Consensus,
    pub history: MetricsStore,
}

impl SeriesSource for MetricsReader {
    /// Gaps are no error: the series of a server that is down are on a second one.
    async fn range(
        &mut self,
        text: &str,
        steps: QuerySteps,
    ) -> Result<QueryResult, MetricsQueryError> {
        self.evaluate(text, (steps, None)).await
    }
}

impl Controller for AnomalyController {
    const NAME: &'static str = "anomalies";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let Self { consensus, history } = &*self;
            let queue = WorkQueue::new(consensus.env().offload, 1);
            let mut kept = AnomalyMonitor::default();
            let mut pause = INTERVAL;
            loop {
                sleep(std::mem::replace(&mut pause, INTERVAL)).await;
                let state = consensus.views().borrow().state.clone();
                let mut monitor = std::mem::take(&mut kept);
                // Ongoing ones have to end, also on a leader that keeps no measurements.
                let is_needed = state.anomalies().ongoing().next().is_some()
                    || (history.is_enabled() && state.jobs().any(|(_, job)| is_watched(job)));
                if !is_needed {
                    continue;
                }
                let now = consensus.env().clock.now();
                let begin = Instant::now();
                let history = history.clone();
                let round = queue.enter().await.run_async(move |cancellation| async move {
                    let read =
                        monitor.advance(&mut history.reader(cancellation), &state, now).await;
                    (read, monitor.changes(&state), monitor)
                });
                let (read, change, monitor) = round.await?;
                kept = monitor;
                match read {
                    Ok(()) if kept.is_behind() => pause = begin.elapsed() * CATCH_UP_PAUSE_FACTOR,
                    Ok(()) => context.recovered(),
                    Err(error) if error.is_busy() => {}
                    Err(error) => context.failed(format!("can't read the series: {error}")),
                }
                if !change.0.is_empty() {
                    let request = Request::from(Command::from(change));
                    if let Err(error) = consensus.propose_one_in_term(context.term, request).await {
                        context.failed(format!("can't commit anomalies: {error}"));
                    }
                }
            }
        })
    }
}
