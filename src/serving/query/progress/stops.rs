//! Whether a job has stopped. A lost node gets no order to stop until its agent reconnects.

use std::collections::BTreeSet;

use super::{ProgressReader, parse};
use crate::control::Problem;
use crate::model::jobs::allocation::AllocStatus;
use crate::model::name::{JobId, NodeName};
use crate::query::jobs::sentence::replicas;
use crate::state::State;
use crate::view::deployments::progress::{JobProgress, WaitOutcome};
use crate::view::jobs::follow::FollowedStop;

/// The nodes on which allocations of a job are not known to have ended.
fn nodes_of<'s>(state: &'s State, id: &JobId) -> BTreeSet<&'s NodeName> {
    let unended = state.allocs_of(id).filter(|it| !it.ended() || it.status == AllocStatus::Lost);
    unended.map(|alloc| &alloc.node).collect()
}

/// What to follow after the stop of a job; `state` is that before.
pub fn followed_stop(state: &State, id: &JobId, purge: bool) -> FollowedStop {
    let nodes = nodes_of(state, id).into_iter().map(ToString::to_string).collect();
    FollowedStop { job: id.to_string(), purge, nodes }
}

impl ProgressReader<'_> {
    pub(super) fn stop(&self, stop: &FollowedStop) -> Result<JobProgress, Problem> {
        let id = self.readable_job(&stop.job)?;
        let row =
            |outcome, message: &str| JobProgress::new(id.to_string(), 0, outcome, message.into());
        Ok(match self.state.job(&id) {
            Some(job) if job.active() => row(WaitOutcome::Failed, "it was started again meanwhile"),
            // Until it is gone, a job of its name would return to the nodes of its data.
            Some(_) if stop.purge && self.state.live_count(&id) == 0 => {
                row(WaitOutcome::Waiting, "waiting to be purged")
            }
            Some(_) => self.end_of_replicas(&id),
            None => {
                let nodes = stop.nodes.iter().map(|name| parse("nodes", name));
                self.stopped_on(&id, &nodes.collect::<Result<Vec<_>, _>>()?)
            }
        })
    }

    /// Whether all replicas of a job are known to have ended.
    pub(super) fn end_of_replicas(&self, id: &JobId) -> JobProgress {
        match self.state.live_count(id) as u32 {
            0 => self.stopped_on(id, nodes_of(self.state, id)),
            live => {
                let message = format!("waiting for {} to stop", replicas(live));
                JobProgress::new(id.to_string(), 0, WaitOutcome::Waiting, message)
            }
        }
    }

    fn stopped_on<'n>(
        &self,
        id: &JobId,
        nodes: impl IntoIterator<Item = &'n NodeName>,
    ) -> JobProgress {
        let row = |outcome, message| JobProgress::new(id.to_string(), 0, outcome, message);
        let lost = nodes.into_iter().filter(|node| self.state.is_node_lost(node));
        let lost = Vec::from_iter(lost.map(NodeName::as_str));
        if lost.is_empty() {
            return match self.state.node_of_unlisted_end(id) {
                None => row(WaitOutcome::Up, "stopped".to_owned()),
                Some(node) => row(
                    WaitOutcome::Waiting,
                    format!("its tasks have ended; waiting for {node} to list its volumes"),
                ),
            };
        }
        let message = format!(
            "it may still run on {}, which is lost; it stops there when the agent reconnects, or \
             when you shut that host down and remove its node",
            lost.join(", ")
        );
        let next = lost.iter().map(|node| format!("orch node status {node}")).collect();
        JobProgress { next, ..row(WaitOutcome::Failed, message) }
    }
}
