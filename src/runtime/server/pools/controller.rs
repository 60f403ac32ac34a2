//! Runs the planner of each pool, beside the outbox of their providers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::provider::ProviderCalls;
use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::outbox;
use crate::planner::pools::decide;
use crate::secrets::vault::Vault;
use crate::state::State;

const DECISION_INTERVAL: Duration = Duration::from_secs(1);
/// In a large cluster, the pause is so many times as long as the decisions took.
const PAUSE_FACTOR: u32 = 10;

/// Grows and shrinks all pools.
#[derive(Debug)]
pub struct PoolController(pub Vault);

impl Controller for PoolController {
    const NAME: &'static str = "pools";
    const SCOPE: Scope = Scope::Leader;
    const ACTS_OUTSIDE: bool = true;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let calls = ProviderCalls::new(&self.0, context.term);
            let consensus = self.0.consensus();
            tokio::select! {
                biased;
                ended = outbox::run(&calls, consensus, context) => ended,
                ended = run_planner(consensus, context.term) => ended,
            }
        })
    }
}

pub(super) fn current_state(consensus: &Consensus) -> Arc<State> {
    consensus.views().borrow().state.clone()
}

async fn run_planner(consensus: &Consensus, term: u64) -> ControllerResult {
    let mut views = consensus.event_views();
    while views.wait_for(|view| view.state.pools().all().next().is_some()).await.is_ok() {
        let names: Vec<_> =
            current_state(consensus).pools().all().map(|pool| pool.spec.name.clone()).collect();
        let mut spent = Duration::ZERO;
        for name in names {
            let state = current_state(consensus);
            let now = consensus.state_time();
            let started = Instant::now();
            let work = move || decide(&state, state.pools().get(&name)?, now);
            let command = consensus.env().offload.run(work).await?;
            spent += started.elapsed();
            let Some(command) = command else { continue };
            let proposed = consensus.propose_one_in_term(term, command.into()).await;
            match proposed {
                // The next pool has to count the nodes that this one has requested.
                Ok((_, index)) => {
                    drop(consensus.views().wait_for(|view| view.applied_index >= index).await)
                }
                Err(error) => tracing::debug!(%error, "decision of a pool not committed"),
            }
        }
        sleep(DECISION_INTERVAL.max(spent * PAUSE_FACTOR)).await;
    }
    Ok(())
}
