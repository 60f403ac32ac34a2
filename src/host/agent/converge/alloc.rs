//! The state of one allocation, and the report made from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::results::max_restart_delay;
use super::sharing::SharingPair;
use super::start_order::StartupProgress;
use super::task::{ObservedState, Op, Task};
use super::writers::WriterState;
use crate::limits::{MESSAGE_BYTES_MAX, OUTPUT_TAIL_BYTES_MAX};
use crate::model::images::image::ImageChoice;
use crate::model::jobs::allocation::{
    AllocReport, AllocStatus, Assignment, Health, ReportKind, TaskPhase, TaskState,
};
use crate::model::jobs::job::{JobKind, TaskSpec};
use crate::model::name::TaskName;
use crate::model::time::{Millis, Timestamp};

/// An allocation as the agent knows it; survives restarts of the agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Alloc {
    pub(crate) assignment: Arc<Assignment>,
    /// The highest generation of its orders, to run or to stop.
    pub(super) generation: u64,
    /// The leader ordered it to stop.
    #[serde(default)]
    pub(super) stop: bool,
    /// That order said that its job keeps running.
    #[serde(default)]
    pub(super) job_continues: bool,
    /// It has waited for another service to leave a copy, and has not started a task since.
    #[serde(default)]
    pub(super) has_yielded: bool,
    /// The pairs of its job and another one that may share a database.
    #[serde(default)]
    pub(super) pairs: BTreeSet<SharingPair>,
    /// Its record is not one of release 0.4.0, which let any services share a copy.
    #[serde(default)]
    pub(super) is_guarded: bool,
    /// Why one of its tasks failed permanently.
    #[serde(default)]
    pub(super) failing: Option<String>,
    /// The failure is due to its placement (a host port in use), and another one may work.
    #[serde(default)]
    pub(super) misplaced: bool,
    /// Its final status.
    #[serde(default)]
    pub(crate) outcome: Option<AllocStatus>,
    #[serde(default)]
    pub(super) ended_at: Timestamp,
    /// It has ended, and is kept until the leader deletes it.
    #[serde(skip)]
    pub(super) lasts: bool,
    /// The leader has deleted it: stop it and remove everything.
    #[serde(default)]
    pub(crate) gone: bool,
    /// It was stopped, and a recovery has undone that in the cluster's state. No order starts it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) stays_stopped: bool,
    /// Whether it was ready at the last check.
    #[serde(default)]
    was_ready: bool,
    /// When it last stopped being ready; none if it is ready, or never was.
    #[serde(default)]
    left_at: Option<Timestamp>,
    /// Since when the agent has had no contact with any server.
    #[serde(default)]
    pub(super) unheard_since: Option<Timestamp>,
    /// It was stopped only because of `disconnect.stop_after`, or since its host is a clone.
    #[serde(default)]
    pub(super) cut_off: bool,
    pub(crate) tasks: BTreeMap<TaskName, Task>,
    #[serde(skip)]
    pub(super) reported: Option<AllocReport>,
    /// Its last report may not have reached the leader.
    #[serde(skip)]
    pub(super) say_again: bool,
    #[serde(skip)]
    pub(super) startup: StartupProgress,
    #[serde(skip)]
    pub(super) writer: WriterState,
}

impl Alloc {
    pub(super) fn new(assignment: Assignment) -> Self {
        let job = &assignment.spec;
        let tasks = job.tasks.iter().map(|spec| (spec.name.clone(), Task::new(job, spec)));
        Self {
            generation: assignment.grant.generation,
            tasks: tasks.collect(),
            writer: WriterState::new(&assignment.grant),
            assignment: Arc::new(assignment),
            stop: false,
            job_continues: false,
            has_yielded: false,
            pairs: BTreeSet::new(),
            is_guarded: true,
            failing: None,
            misplaced: false,
            outcome: None,
            ended_at: Timestamp(0),
            lasts: false,
            gone: false,
            stays_stopped: false,
            was_ready: false,
            left_at: None,
            unheard_since: None,
            cut_off: false,
            reported: None,
            say_again: false,
            startup: StartupProgress::default(),
        }
    }

    /// See [`AllocReconciler::shift_clock`](super::AllocReconciler::shift_clock).
    pub(super) fn shift_clock(&mut self, by: i64) {
        self.ended_at = self.ended_at.shifted(by);
        self.startup.shift_clock(by);
        self.writer.shift_clock(by);
        self.left_at = self.left_at.map(|at| at.shifted(by));
        self.unheard_since = self.unheard_since.map(|at| at.shifted(by));
        self.tasks.values_mut().for_each(|task| task.shift_clock(by));
    }

    /// Corrects times that lie in the future, since the clock may have been set back while the
    /// agent was down.
    pub(super) fn clamp_times(&mut self, now: Timestamp) {
        self.ended_at = self.ended_at.min(now);
        self.unheard_since = self.unheard_since.map(|at| at.min(now));
        let longest = max_restart_delay(&self.assignment.spec.restart);
        for task in self.tasks.values_mut() {
            task.recent.iter_mut().for_each(|at| *at = (*at).min(now));
            task.next_start = task.next_start.min(now + longest);
        }
    }

    /// Marks its tasks as ended: the host has rebooted since it was recorded.
    pub(crate) fn on_reboot(&mut self) {
        self.tasks.values_mut().for_each(|task| task.doubted = task.live);
    }

    pub(super) fn spec_of(&self, task: &TaskName) -> Option<&TaskSpec> {
        self.assignment.spec.tasks.iter().find(|spec| spec.name == *task)
    }

    pub(super) fn is_batch(&self) -> bool {
        matches!(self.assignment.spec.kind, JobKind::Batch { .. })
    }

    /// Whether it may only be restarted after a leader has confirmed it: it may have been replaced
    /// elsewhere, and must not run twice.
    pub(super) fn needs_confirmation(&self) -> bool {
        self.is_batch() || self.assignment.spec.disconnect.stop_after.is_some()
    }

    pub(super) fn writes_stamped_copy(&self) -> bool {
        self.assignment.grant.volumes.iter().any(|grant| grant.writes && grant.stamp.is_some())
            || !self.assignment.expected.mounts.is_empty()
    }

    /// Whether it has reported an image, and waits for the cluster's choice.
    pub(super) fn awaits_image(&self) -> bool {
        self.assignment.grant.images.iter().any(|(name, choice)| {
            matches!(choice, ImageChoice::Resolve(_))
                && self.tasks.get(name).is_some_and(|task| task.state.image.is_some())
        })
    }

    /// Whether its tasks should run.
    pub(super) fn should_run(&self) -> bool {
        !self.gone
            && !self.stop
            && !self.cut_off
            && self.failing.is_none()
            && self.outcome.is_none()
            && !self.is_step_done()
    }

    /// The tasks that can't start before the owner of their network runs, or services are ready.
    pub(super) fn waiting_tasks(&self) -> Vec<TaskName> {
        let waiting = self.assignment.spec.tasks.iter().filter(|spec| {
            let owner = spec.options.network_of.as_ref().and_then(|name| self.tasks.get(name));
            owner.is_some_and(|owner| !owner.done && (!owner.running() || owner.is_being_stopped()))
                || (!spec.options.step.service && !self.are_services_ready())
        });
        waiting.map(|spec| spec.name.clone()).collect()
    }

    /// Restarts the tasks whose shared network ended with the task that owned it.
    pub(super) fn sync_shared_networks(&mut self) {
        let wanted = self.should_run();
        for spec in &self.assignment.spec.tasks {
            let Some(name) = &spec.options.network_of else { continue };
            let Some(owner) = self.tasks.get(name).filter(|owner| !owner.done) else { continue };
            let has_ended = !owner.live && owner.seen != ObservedState::Unknown;
            if let Some(task) = self.tasks.get_mut(&spec.name) {
                // A container is bound to the one whose network it was given.
                task.fresh = true;
                if wanted && has_ended && (task.live || task.op == Some(Op::Start)) {
                    task.lost_network = true;
                }
                if task.lost_network && task.running() && task.op.is_none() {
                    task.lost_network = false;
                    task.kill.get_or_insert_with(|| {
                        format!("task {name} has ended, whose network it uses")
                    });
                }
                task.lost_network &= !task.is_down();
            }
        }
    }

    /// Whether it can receive traffic.
    pub(super) fn ready(&self) -> bool {
        self.should_run()
            && self.status() == AllocStatus::Running
            && self.tasks.values().all(Task::ready)
    }

    /// Records when it stops being ready.
    pub(super) fn track_readiness(&mut self, now: Timestamp) {
        let ready = self.ready();
        if ready {
            self.left_at = None;
        } else if self.was_ready {
            self.left_at = Some(now);
        }
        // Times in the future, after the clock was set back, must not prolong the delay.
        self.left_at = self.left_at.map(|at| at.min(now));
        self.was_ready = ready;
    }

    /// Until when it keeps running after a stop order (`shutdown_delay`), so that clients notice.
    /// No delay if it has received no traffic for a while.
    pub(super) fn lingers_until(&self) -> Timestamp {
        let spec = &self.assignment.spec;
        // Members of cluster networks are called on all ports, declared or not.
        let has_callers = spec.ports().next().is_some() || spec.cluster_task().is_some();
        let callable = self.stop && !self.is_batch() && has_callers;
        match self.left_at {
            Some(at) if callable && !self.gone && !self.cut_off && self.failing.is_none() => {
                at + spec.shutdown_delay
            }
            _ => Timestamp(0),
        }
    }

    /// Whether the leader has certainly received its final status. If the agent deleted it earlier,
    /// the leader would start it again.
    pub(super) fn may_be_deleted(&self) -> bool {
        self.unheard_since.is_none()
    }

    /// How long a task that has ended waits for its restart.
    pub(crate) fn starts_in(&self, now: Timestamp, task: &TaskName) -> Millis {
        self.tasks.get(task).map_or(Millis(0), |task| task.next_start.since(now))
    }

    /// Whether it has never been ready.
    pub(super) fn never_ready(&self) -> bool {
        !self.was_ready && self.left_at.is_none()
    }

    /// Whether it ended without having worked, and its output may show why.
    pub(super) fn ended_unsuccessfully(&self) -> bool {
        let restarted = self.tasks.values().any(|task| task.state.restarts > 0);
        matches!(self.outcome, Some(AllocStatus::Failed | AllocStatus::Stopped))
            && self.tasks.values().any(|task| task.handle.is_some())
            && (self.failing.is_some() || restarted || self.never_ready())
    }

    /// Whether none of its tasks run or may run.
    pub(super) fn is_down(&self) -> bool {
        self.tasks.values().all(Task::is_down)
    }

    fn status(&self) -> AllocStatus {
        let up = |task: &Task| task.done || task.is_up();
        match self.outcome {
            Some(outcome) => outcome,
            None if self.tasks.values().all(up) => AllocStatus::Running,
            // The last known state of a task that is being stopped.
            None if !self.should_run()
                && !self.is_down()
                && self.reported.as_ref().is_some_and(|r| r.status == AllocStatus::Running) =>
            {
                AllocStatus::Running
            }
            None => AllocStatus::Starting,
        }
    }

    fn health(&self) -> Health {
        if self.outcome.is_some() {
            return Health::Unknown;
        }
        let mut all = Health::Healthy;
        for (name, task) in &self.tasks {
            let health = match task.done {
                true => Health::Healthy,
                false if task.is_up() && !task.is_unknown(self.spec_of(name)) => task.health,
                false => Health::Unknown,
            };
            match health {
                Health::Unhealthy => return Health::Unhealthy,
                Health::Unknown => all = Health::Unknown,
                Health::Healthy => {}
            }
        }
        all
    }

    /// Its current activity or error; may be empty.
    fn message(&self) -> (Option<ReportKind>, String) {
        let spec = &self.assignment.spec;
        if let Some(failing) = &self.failing {
            let ended = self.tasks.values().filter(|task| task.state.phase == TaskPhase::Ended);
            let kind = match ended.filter_map(|task| task.state.error_kind).next() {
                Some(ReportKind::NodeFault) if self.misplaced => Some(ReportKind::NodeFault),
                _ if self.misplaced => Some(ReportKind::PortInUse),
                Some(_) if spec.restart.attempts > 0 => Some(ReportKind::RestartsExhausted),
                kind => kind,
            };
            return (kind, failing.clone());
        }
        if self.only_cut_off() && self.outcome.is_none() {
            return (Some(ReportKind::CutOff), self.cut_off_message());
        }
        if let Some((job, _)) = &self.startup.waits_for
            && self.is_down()
        {
            let text = format!("waiting for {} to start first", job.relative_to(&spec.project));
            return (Some(ReportKind::WaitingForJob), text);
        }
        if let Some(text) = self.writer.wait.as_ref().and_then(|wait| wait.message.clone()) {
            return (Some(ReportKind::WaitingForJob), text);
        }
        let alone = self.tasks.len() == 1;
        for (name, task) in &self.tasks {
            let (kind, text) = self.task_message(name, task);
            if !text.is_empty() {
                return (kind, if alone { text } else { format!("{name}: {text}") });
            }
        }
        (None, String::new())
    }

    fn task_message(&self, name: &TaskName, task: &Task) -> (Option<ReportKind>, String) {
        match task.state.phase {
            TaskPhase::Pulling if !task.progress.is_empty() => (None, task.progress.clone()),
            TaskPhase::Pulling => (Some(ReportKind::Pulling), "pulling its image".to_owned()),
            TaskPhase::Starting if task.op == Some(Op::Start) => (None, task.progress.clone()),
            TaskPhase::Waiting | TaskPhase::Pending => {
                (task.state.error_kind, task.state.error.clone())
            }
            TaskPhase::Running => match &task.kill {
                Some(reason) => {
                    (task.killed_by_check.then_some(ReportKind::KilledByCheck), reason.clone())
                }
                None if task.is_unknown(self.spec_of(name)) => (
                    Some(ReportKind::RuntimeDown),
                    format!("the {} runtime does not answer; task state unknown", task.runtime),
                ),
                None if !task.trouble.is_empty() => (None, task.trouble.clone()),
                // A warning lasts as long as the task, and must not hide a failing check.
                None if !task.warning.is_empty() && task.unready_reason().is_empty() => {
                    (None, task.warning.clone())
                }
                None => (Some(ReportKind::CheckFailing), task.unready_reason()),
            },
            TaskPhase::Ended if task.done && !self.is_batch() => {
                (None, "complete: exited with code 0".to_owned())
            }
            _ => (None, String::new()),
        }
    }

    pub(super) fn report(&self) -> AllocReport {
        let (kind, message) = self.message();
        AllocReport {
            id: self.assignment.id,
            generation: self.generation,
            status: self.status(),
            health: self.health(),
            ready: self.ready(),
            tasks: self
                .tasks
                .iter()
                .map(|(name, task)| (name.clone(), bounded(&task.state)))
                .collect(),
            message: truncate(&message),
            kind,
        }
    }
}

/// A task's state within the size limits of a report.
fn bounded(state: &TaskState) -> TaskState {
    let from = state.output_tail.len().saturating_sub(OUTPUT_TAIL_BYTES_MAX);
    let from = state.output_tail.ceil_char_boundary(from);
    let output_tail = state.output_tail[from..].to_owned().into();
    TaskState {
        error: truncate(&state.error),
        scrape_error: truncate(&state.scrape_error).into(),
        output_tail,
        ..state.clone()
    }
}

fn truncate(text: &str) -> String {
    text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()
}
