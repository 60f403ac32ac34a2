//! Applies the reports of agents to their allocations.

use std::collections::BTreeMap;

use super::truncate;
use crate::limits::{
    EXIT_REASON_BYTES_MAX, MESSAGE_BYTES_MAX, OUTPUT_TAIL_BYTES_MAX, RUN_VALUES_BYTES_MAX,
    VOLUMES_MAX,
};
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Desired, TaskState};
use crate::model::name::NodeName;
use crate::model::reason::Reason;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::{AllocChange, ApplyContext, Rejected, RejectedCode, Reply};

impl ApplyContext<'_> {
    pub(crate) fn report_allocs(
        &mut self,
        node: &NodeName,
        agent_id: u64,
        reports: &[AllocReport],
    ) -> Result<Reply, Rejected> {
        match self.state.nodes.get(node) {
            None => return Err(Rejected::not_found("node", node)),
            Some(known) if known.agent_id != agent_id => {
                let message = format!("node {node} has registered with another agent since");
                return Err(Rejected::new(RejectedCode::Conflict, message));
            }
            Some(_) => {}
        }
        self.work.add_each(reports.len(), cost::ROW);
        for report in reports {
            self.report_alloc(node, report);
        }
        Ok(Reply::Done)
    }

    fn report_alloc(&mut self, node: &NodeName, report: &AllocReport) {
        let Some(known) = self.state.allocs.get(&report.id) else { return };
        let stale = known.ended() || known.node != *node;
        let nonsense = matches!(report.status, AllocStatus::Pending | AllocStatus::Lost);
        // The agent acted on an older order, and will report again for the newer one.
        let outdated = report.generation < known.grant.generation;
        if stale || nonsense || outdated {
            return;
        }
        let before = known.clone();
        let mut alloc = (*before).clone();
        let at = self.stamp.at;
        alloc.status = report.status;
        alloc.health = report.health;
        let text = truncate(&report.message, MESSAGE_BYTES_MAX);
        alloc.message = match report.kind {
            Some(kind) if !text.is_empty() => Reason::Reported { kind, text: text.into() }.into(),
            _ => Reason::Text(text).into(),
        };
        let spec = self.state.spec_of(&alloc).cloned();
        let has_data = self.state.has(Rule::DataHomes);
        alloc.tasks = report
            .tasks
            .iter()
            .filter(|(name, _)| {
                spec.as_ref().is_none_or(|spec| spec.tasks.iter().any(|task| task.name == **name))
            })
            .map(|(name, task)| (name.clone(), truncate_task_state(task, has_data)))
            .collect();
        if before.status != alloc.status {
            alloc.changed_at = at;
        }
        if before.health != alloc.health {
            alloc.health_since = at;
        }
        alloc.ready = report.ready && alloc.status == AllocStatus::Running;
        // Reports are coalesced, so that none may show the time in which a task was down.
        let is_ready_again = alloc.ready
            && alloc.restarts() > before.restarts()
            && self.state.has(Rule::ReadySinceRestart);
        if before.ready != alloc.ready || is_ready_again {
            alloc.ready_since = at;
        }
        let cause = alloc.message.clone();
        // Only changes that are visible to users are added to the history.
        let change = if before.status != alloc.status {
            self.add_note(&mut alloc, Reason::Status { status: report.status, cause });
            Some(AllocChange::Status)
        } else if before.restarts() != alloc.restarts() {
            self.add_note(&mut alloc, Reason::Restarted { cause: Box::new((*cause).clone()) });
            Some(AllocChange::Restarted)
        } else if before.health != alloc.health {
            self.add_note(&mut alloc, Reason::Health { health: report.health, cause });
            Some(AllocChange::Health)
        } else if before.ready != alloc.ready {
            let ready = alloc.ready;
            self.add_note(&mut alloc, Reason::Ready { ready, cause });
            Some(AllocChange::Health)
        } else if before.message != alloc.message {
            self.add_note(&mut alloc, (*cause).clone());
            Some(AllocChange::Message)
        } else if before.tasks != alloc.tasks {
            Some(AllocChange::Message)
        } else {
            None
        };
        let Some(change) = change else { return };
        let id = alloc.id;
        let job = alloc.job.clone();
        let message = match alloc.desired {
            Desired::Stop(why)
                if change == AllocChange::Health && self.state.has(Rule::ReasonValues) =>
            {
                Reason::Stopping { cause: Box::new(why.into()) }
            }
            _ => (*alloc.message).clone(),
        };
        let status = alloc.status;
        let version = alloc.version;
        // It is ready for the first time: `ready_since` is still the time of its placement.
        let first_ready = alloc.ready && !before.ready && before.ready_since == before.created_at;
        let runs = status == AllocStatus::Running;
        if alloc.began_at.is_none()
            && (runs || alloc.tasks.values().any(|task| task.started_at.is_some()))
        {
            alloc.began_at = Some(at);
            self.record_home(&alloc);
            spec.iter().for_each(|spec| self.record_volume_node(&alloc, spec));
        }
        spec.iter().for_each(|spec| self.pin_images(&mut alloc, spec));
        spec.iter().for_each(|spec| self.record_mounts(&before, &alloc, spec));
        self.record_arrival(&alloc);
        self.record_data_home(&alloc);
        self.record_stamped_mounts(&alloc);
        self.record_writer_end(&before, &alloc);
        spec.iter().for_each(|spec| self.record_databases(&before, &alloc, spec));
        spec.iter().for_each(|spec| self.record_turns(&before, &alloc, spec));
        self.record_exits(&before, &alloc);
        if let Some(error) = alloc.node_fault()
            && before.node_fault().is_none()
        {
            self.record_start_fault(node, error);
        }
        let has_outcome = status.ended() || alloc.grant.attempt.is_some();
        self.state.put_alloc(alloc);
        self.record_returned_replica(id);
        self.emit_alloc(id, change, &message);
        if has_outcome {
            self.update_batch_outcome(id);
        }
        if first_ready {
            self.record_deployment_progress(&job, version);
        }
    }
}

/// Without `has_data`, it lacks what servers of the release before would drop.
fn truncate_task_state(task: &TaskState, has_data: bool) -> TaskState {
    let outputs: usize = task.outputs.iter().map(|(name, value)| name.len() + value.len()).sum();
    let outputs =
        if outputs <= RUN_VALUES_BYTES_MAX { task.outputs.clone() } else { Default::default() };
    let mut exits = task.exits.clone();
    exits.iter_mut().for_each(|exits| exits.truncate());
    let databases = task.databases.iter().take(VOLUMES_MAX).map(|(place, kind)| (*place, *kind));
    let data = if has_data { task.data.as_ref() } else { None };
    TaskState {
        data: data.map(|all| all.iter().take(VOLUMES_MAX).cloned().collect()).into(),
        outputs,
        databases: BTreeMap::from_iter(databases).into(),
        exits,
        scrape_error: truncate(&task.scrape_error, EXIT_REASON_BYTES_MAX).into(),
        image: task.image.clone().map(|image| Box::new(image.bounded())),
        question: task.question.as_ref().map(|question| Box::new(question.bounded())),
        usage: task.usage.bounded().into(),
        error: truncate(&task.error, MESSAGE_BYTES_MAX),
        output_tail: truncate_front(&task.output_tail, OUTPUT_TAIL_BYTES_MAX).into(),
        ..task.clone()
    }
}

/// The last `max` bytes at most, without splitting a character.
fn truncate_front(text: &str, max: usize) -> String {
    text[text.ceil_char_boundary(text.len().saturating_sub(max))..].to_owned()
}
