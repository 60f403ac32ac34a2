//! Allocations that are moved, preempted, disconnected, or out of reschedule attempts.

use std::collections::BTreeMap;

use crate::format::Rule;
use crate::limits::MESSAGE_BYTES_MAX;
use crate::machine::backlog::FollowUp;
use crate::machine::cost;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Move, StopReason};
use crate::model::jobs::job::JobKind;
use crate::model::name::{AllocId, JobId};
use crate::model::nodes::node::NodeState;
use crate::model::reason::Reason;
use crate::model::runs::run::RunId;
use crate::model::time::Millis;
use crate::{AllocChange, AllocMove, ApplyContext, Command, Rejected, Reply};

/// As long as Mesos waits for an agent.
const FRAMEWORK_REPLACE_AFTER: Millis = Millis::from_secs(75);
/// Long enough for the restart of an agent or of its host.
const SINGLE_RUN_WAIT: Millis = Millis::from_secs(300);

impl crate::State {
    /// Whether an allocation is a run of a batch job or of a step whose file allows no second
    /// attempt. On a lost node it may still run, or may have done its work.
    pub(crate) fn is_single_run(&self, alloc: &Allocation) -> bool {
        let is_single = || match &alloc.grant.attempt {
            Some(attempt) => {
                let run = self.runs.get(&RunId { job: alloc.job.clone(), number: alloc.index })?;
                let step = run.workflow.steps.get(usize::from(attempt.step))?;
                Some(step.retry.attempts == 0)
            }
            None => {
                let spec = self.job(&alloc.job)?.policies_of(alloc.version);
                let is_once = matches!(spec.kind, JobKind::Batch { retries: 0, .. });
                Some(is_once && spec.disconnect.replace_after.0 == 0)
            }
        };
        self.has(Rule::SingleRuns) && is_single() == Some(true)
    }

    /// How long an allocation outlasts the loss of its node; none without its job.
    pub fn replace_after(&self, alloc: &Allocation) -> Option<Millis> {
        if alloc.framework_task().is_some() && self.has(Rule::FrameworkTasksWait) {
            return Some(FRAMEWORK_REPLACE_AFTER);
        }
        if self.is_single_run(alloc) {
            return Some(SINGLE_RUN_WAIT);
        }
        Some(self.job(&alloc.job)?.policies_of(alloc.version).disconnect.replace_after)
    }
}

impl ApplyContext<'_> {
    pub(crate) fn move_allocs(&mut self, moves: &[AllocMove]) -> Result<Reply, Rejected> {
        for alloc in moves.iter().filter_map(|wish| self.state.allocs.get(&wish.alloc)) {
            self.state.check_not_framework(&alloc.job)?;
        }
        for wish in moves {
            let Some(known) = self.state.allocs.get(&wish.alloc) else { continue };
            let same_place = wish.to.as_ref() == Some(&known.node);
            let at = self.stamp.at;
            if !known.is_active() || known.is_moving(at) || same_place {
                continue;
            }
            let mut alloc = (**known).clone();
            alloc.moving =
                Some(Box::new(Move { reason: wish.reason, since: at, to: wish.to.clone() }));
            let why = Reason::Moving { to: wish.to.clone(), cause: Box::new(wish.reason.into()) };
            self.add_note(&mut alloc, why.clone());
            self.state.put_alloc(alloc);
            self.emit_alloc(wish.alloc, AllocChange::Moving, &why);
        }
        Ok(Reply::Done)
    }

    pub(crate) fn preempt_allocs(
        &mut self,
        victims: &[AllocId],
        by: &JobId,
    ) -> Result<Reply, Rejected> {
        let Some(job) = self.state.jobs.get(by) else { return Err(Rejected::not_found("job", by)) };
        let job = job.clone();
        let priority = job.spec().parts().map(|part| part.priority).max().unwrap_or(0);
        let mut covers = BTreeMap::new();
        let mut capacity = None;
        let mut fits_guarantee = None;
        // Checked again, since the plan may be older than a change of priority or quota.
        for id in victims {
            let state = &*self.state;
            let Some(victim) = state.allocs.get(id).filter(|one| one.is_active()) else { continue };
            let own = &by.project;
            let theirs = &victim.job.project;
            if state.priorities_decide(own, theirs) {
                let lower = state.priority_of(victim);
                if lower < priority {
                    let why = Reason::PreemptedBy { by: by.clone().into(), priority, own: lower };
                    self.request_stop_with_message(*id, StopReason::Preempted, &why);
                }
                continue;
            }
            for project in [own, theirs] {
                let capacity = *capacity.get_or_insert_with(|| state.capacity());
                covers.entry(project.clone()).or_insert_with(|| state.coverage(project, capacity));
            }
            let fits_guarantee = *fits_guarantee.get_or_insert_with(|| {
                let mut parts = job.versions.iter().flat_map(|known| known.spec.parts());
                parts.any(|part| covers[own].can_cover(part.reserved(), 0))
            });
            if covers[theirs].is_borrowed(*id) && fits_guarantee {
                let why = Reason::ReclaimedBy {
                    by: by.clone().into(),
                    guarantee: covers[own].guarantee.to_string().into(),
                };
                self.request_stop_with_message(*id, StopReason::Reclaimed, &why);
            }
        }
        for project in covers.keys() {
            self.work
                .add(self.state.projects.held(project).replicas.saturating_mul(2 * cost::LOOKUP));
        }
        Ok(Reply::Done)
    }

    pub(crate) fn lose_disconnected(&mut self, allocs: &[AllocId]) -> Result<Reply, Rejected> {
        let rest = |allocs| FollowUp::Rows(Box::new(Command::LoseAllocs { allocs }));
        self.for_each_bounded(allocs, rest, |change, id| {
            let alloc = change.state.allocs.get(id);
            let gone = alloc.filter(|alloc| !alloc.ended() && alloc.disconnected_at.is_some());
            if let Some(alloc) = gone {
                let reason = Reason::DisconnectExpired { node: alloc.node.clone() };
                change.set_alloc_status(*id, AllocStatus::Lost, &reason);
            }
        });
        Ok(Reply::Done)
    }

    pub(crate) fn give_up_allocs(
        &mut self,
        allocs: &[(AllocId, Reason)],
    ) -> Result<Reply, Rejected> {
        let rest = |allocs| FollowUp::Rows(Box::new(Command::GiveUpAllocs { allocs }));
        self.for_each_bounded(allocs, rest, |change, (id, reason)| {
            let Some(known) = change.state.allocs.get(id) else { return };
            if known.status != AllocStatus::Failed || known.gave_up {
                return;
            }
            let mut alloc = (**known).clone();
            alloc.gave_up = true;
            let reason = reason.clone().truncated(MESSAGE_BYTES_MAX);
            change.add_note(&mut alloc, reason.clone());
            change.state.put_alloc(alloc);
            change.emit_alloc(*id, AllocChange::GaveUp, &reason);
        });
        Ok(Reply::Done)
    }

    /// The state of an allocation's node, which may have changed again since an earlier entry.
    fn node_state(&self, alloc: &Allocation) -> Option<NodeState> {
        self.state.nodes.get(&alloc.node).map(|node| node.state)
    }

    /// Handles an allocation of a node that is lost: if the job has `replace_after`, it is not
    /// replaced yet.
    pub(crate) fn disconnect_alloc(&mut self, known: &Allocation, reason: &Reason) {
        if self.node_state(known) == Some(NodeState::Ready) {
            return;
        }
        let waits = (known.grant.attempt.is_none() || self.state.is_single_run(known))
            && known.is_active()
            && self.state.replace_after(known).is_some_and(|time| time.0 > 0);
        if !waits {
            return self.set_alloc_status(known.id, AllocStatus::Lost, reason);
        }
        let mut alloc = known.clone();
        alloc.disconnected_at = Some(self.stamp.at);
        let why = Reason::Disconnected { cause: reason.clone().into() };
        self.add_note(&mut alloc, why.clone());
        self.state.put_alloc(alloc);
        self.emit_alloc(known.id, AllocChange::Message, &why);
    }

    /// Handles an allocation of a node that reconnects before it was replaced.
    pub(crate) fn reconnect_alloc(&mut self, known: &Allocation) {
        if known.disconnected_at.is_none() || self.node_state(known) != Some(NodeState::Ready) {
            return;
        }
        let mut alloc = known.clone();
        alloc.disconnected_at = None;
        self.add_note(&mut alloc, Reason::ConnectedAgain);
        self.state.put_alloc(alloc);
        self.emit_alloc(known.id, AllocChange::Message, &Reason::ConnectedAgain);
    }
}
