//! Proposes the maintenance of topics whose deadlines have passed: delays, missing
//! acknowledgements, and the expiry of messages and subscriptions.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::model::time::Millis;
use crate::state::Command;
use crate::state::topics::TopicChange;

/// The shortest time between two passes, and so the precision of deadlines.
const PASS_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Millis = Millis::from_secs(60);

pub(super) struct TopicTimers(pub(super) Consensus);

impl Controller for TopicTimers {
    const NAME: &'static str = "topic-timers";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut views = self.0.views();
            let mut event_views = self.0.event_views();
            while event_views.wait_for(|view| !view.state.topics().is_empty()).await.is_ok() {
                let state = views.borrow_and_update().state.clone();
                let now = self.0.state_time();
                let mut topics = Vec::new();
                let mut next = IDLE_INTERVAL;
                for topic in state.topics().all() {
                    match state.topic_maintenance_in(topic, now) {
                        Some(Millis(0)) => topics.push(topic.id.clone()),
                        Some(time) => next = next.min(time),
                        None => {}
                    }
                }
                drop(state);
                if topics.is_empty() {
                    let _ = timeout(next.as_duration(), views.changed()).await;
                } else {
                    match self
                        .0
                        .propose(Command::from(TopicChange::Maintain { topics }).into())
                        .await
                    {
                        Ok(_) => context.recovered(),
                        Err(error) => context.failed(error),
                    }
                }
                sleep(PASS_INTERVAL).await;
            }
            Ok(())
        })
    }
}
