//! Applies requests: the entry point of every change to the state.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::Vector;
use serde::{Deserialize, Serialize};

use super::backlog::FollowUp;
use super::cost;
use super::table::Change;
use crate::configuration::variables::VariableChange;
use crate::format::Rule;
use crate::limits::{CHECK_WORK_MS, ENTRY_WORK_MAX, REQUEST_WORK_MAX};
use crate::model::name::JobId;
use crate::model::reason::{Reason, stored_text};
use crate::model::runs::run::RunId;
use crate::model::sources::source::SourceCommit;
use crate::model::time::Timestamp;
use crate::model::values::trace::SpanContext;
use crate::model::values::work::{self, MILLISECOND, WorkMeter};
use crate::replay::CellCount;
use crate::{
    Command, Event, EventRecord, Rejected, RejectedCode, Reply, Request, State, match_command,
};

/// The log position and time at which a command is applied: the same on every server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Default)]
pub struct Stamp {
    /// The index of the log entry.
    pub index: u64,
    /// Cluster time, never earlier than that of the previous entry.
    pub at: Timestamp,
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyOutcome {
    /// The reply for the caller.
    pub reply: Result<Reply, Rejected>,
    /// The changes in order; empty if the command was refused.
    pub events: Vec<Arc<EventRecord>>,
    /// The [work] that it took.
    pub work: u64,
    /// Whether the rest of it is in the backlog.
    pub unfinished: bool,
}

impl ApplyOutcome {
    /// The outcome of a request that changes nothing.
    fn without_change(reply: Result<Reply, Rejected>) -> Self {
        Self { reply, events: Vec::new(), work: cost::REQUEST, unfinished: false }
    }
}

impl State {
    /// Applies the requests of a log entry. Once they have taken enough work, the others are
    /// [postponed](RejectedCode::Postponed). The entry is stamped with [log time](crate::TimeSet).
    pub fn apply_entry(
        &mut self,
        stamp: Stamp,
        requests: &[Request],
    ) -> Vec<Result<Reply, Rejected>> {
        let mut work = 0;
        let each = requests.iter().map(|request| {
            if work >= ENTRY_WORK_MAX {
                return Err(Rejected::new(RejectedCode::Postponed, "its log entry is full"));
            }
            let applied = self.apply(Stamp { at: stamp.at - self.time_set.back, ..stamp }, request);
            if self.has(Rule::BoundedWork) {
                work += applied.work;
            }
            if applied.unfinished {
                applied.reply.map(|reply| Reply::Unfinished(Box::new(reply)))
            } else {
                applied.reply
            }
        });
        each.collect()
    }

    /// Applies a request. If `stamp.at` is earlier than the last one, that one is used, so that
    /// time never goes back.
    pub fn apply(&mut self, stamp: Stamp, request: &Request) -> ApplyOutcome {
        let stamp = Stamp { index: stamp.index, at: stamp.at.max(self.last.at) };
        self.record_gap(stamp.at);
        self.last = stamp;
        if let Command::WholeRequest { id, parts } = request.command {
            return match self.assemble_request(id, parts) {
                Ok(whole) => self.apply_one(stamp, &whole),
                Err(rejected) => ApplyOutcome::without_change(Err(rejected)),
            };
        }
        self.apply_one(stamp, request)
    }

    /// Like [`State::apply`], and then applies the whole backlog: for a copy of the state.
    pub fn apply_to_completion(&mut self, stamp: Stamp, request: &Request) -> ApplyOutcome {
        let mut applied = self.apply(stamp, request);
        while !self.backlog.is_empty() {
            let rest = self.apply(stamp, &Command::Continue.into());
            applied.events.extend(rest.events);
            applied.work += rest.work;
        }
        ApplyOutcome { unfinished: false, ..applied }
    }

    fn apply_one(&mut self, stamp: Stamp, request: &Request) -> ApplyOutcome {
        match self.stored_reply(request) {
            Some(Err(stored)) if stored.message.is_empty() && self.has(Rule::RefusalValues) => {
                return self.repeat_refusal(stamp, request, stored);
            }
            Some(reply) => return ApplyOutcome::without_change(reply),
            None => {}
        }
        let applied = if self.has(Rule::BoundedWork) {
            ApplyContext::new(self, stamp).apply_request(request)
        } else {
            self.apply_unbounded(stamp, request)
        };
        self.store_reply(self.last, request, &applied.reply);
        applied
    }

    /// The reply to the retry of a refused request. The state has no sentence for it, so that a
    /// release can reword one; a trial on a copy gives that, if the cause is still there.
    fn repeat_refusal(&self, stamp: Stamp, request: &Request, stored: Rejected) -> ApplyOutcome {
        let trial = ApplyContext::new(&mut self.clone(), stamp).apply_request(request);
        let refusal = match trial.reply {
            Err(again) if stored.may_be(&again) => again,
            Ok(_) | Err(_) => stored.into_earlier_refusal(),
        };
        ApplyOutcome { work: trial.work, ..ApplyOutcome::without_change(Err(refusal)) }
    }

    /// A meter for work that can't be divided, such as filling in the templates of one job.
    pub(crate) fn check_meter(&self) -> WorkMeter {
        if self.has(Rule::BoundedWork) {
            WorkMeter::new(CHECK_WORK_MS * MILLISECOND)
        } else {
            WorkMeter::unlimited()
        }
    }

    /// A reason as the state stores it: as a value, or as the text of the formats without those.
    pub(crate) fn stored_reason(&self, reason: Reason) -> Reason {
        if self.has(Rule::ReasonValues) || reason.is_text() {
            reason.truncated(usize::MAX)
        } else {
            stored_text::of(&reason).into()
        }
    }

    /// Records a log entry without a command, for example a membership change.
    pub fn skip_entry(&mut self, index: u64) {
        self.last.index = index;
    }
}

/// A command that is being applied: the state and the resulting events.
pub(crate) struct ApplyContext<'s> {
    pub(crate) state: &'s mut State,
    pub(crate) stamp: Stamp,
    events: Vec<Arc<EventRecord>>,
    /// Its pending follow-ups; the last one is next.
    pub(crate) follow_ups: Vector<Arc<FollowUp>>,
    /// Its work so far, which is exceeded when the rest has to wait for another entry.
    pub(crate) work: WorkMeter,
    /// The log entry of the request that it continues.
    pub(crate) continues: Option<u64>,
    /// If it continues a request: the workflows for which it has emitted an event, so that planners
    /// see their new cells.
    pub(crate) announced: BTreeSet<JobId>,
    /// Runs that it has started.
    pub(crate) started: u32,
    /// Steps whose cells are being started.
    pub(crate) filling: Vec<(RunId, u16)>,
    /// Runs that have exceeded a bound, with the reason.
    pub(crate) aborts: Vec<(RunId, Reason)>,
    /// Counts its work on cells, before format 3.
    pub(crate) cells: CellCount,
    /// The parent span of the versions, deployments and runs that it creates.
    pub(crate) trace: Option<SpanContext>,
    /// The commit of the versions that it creates.
    pub(crate) commit: Option<Arc<SourceCommit>>,
    /// The jobs for whose routes a job of their project waits, instead of being refused.
    pub(crate) leaving: BTreeSet<JobId>,
}

impl<'s> ApplyContext<'s> {
    pub(crate) fn new(state: &'s mut State, stamp: Stamp) -> Self {
        let work =
            WorkMeter::new(if state.has(Rule::BoundedWork) { REQUEST_WORK_MAX } else { u64::MAX });
        Self {
            state,
            stamp,
            events: Vec::new(),
            follow_ups: Vector::new(),
            work,
            continues: None,
            announced: BTreeSet::new(),
            started: 0,
            filling: Vec::new(),
            aborts: Vec::new(),
            cells: CellCount::All,
            trace: None,
            commit: None,
            leaving: BTreeSet::new(),
        }
    }
}

impl ApplyContext<'_> {
    /// Applies a request with all that follows from it.
    pub(crate) fn apply_request(&mut self, request: &Request) -> ApplyOutcome {
        self.trace = if self.state.has(Rule::Traces) { request.trace } else { None };
        let orders = self.state.authored_orders(request);
        let is_allowed = self.state.check_only_new(request);
        let mut reply = is_allowed.and_then(|()| self.execute(&request.command));
        if !self.state.has(Rule::RefusalReasons) {
            reply = reply.map_err(|rejected| Rejected::new(rejected.code, rejected.message));
        }
        if reply.is_ok() {
            let direct = self.events_so_far();
            self.hold_versions(request);
            self.follow_up();
            self.update_plans();
            self.note_drift(request, direct);
            self.record_authors(request, orders);
        }
        let unfinished = reply.is_ok() && !self.follow_ups.is_empty();
        let events = std::mem::take(&mut self.events);
        debug_assert!(reply.is_ok() || events.is_empty(), "a refused command changes nothing");
        ApplyOutcome { reply, events, work: cost::REQUEST + self.work.used(), unfinished }
    }

    /// Does work that can't be divided, with a meter of its own.
    pub(crate) fn metered<T>(&self, work: impl FnOnce(&State, &WorkMeter) -> T) -> T {
        let meter = self.state.check_meter();
        let result = work(self.state, &meter);
        // What exceeds the meter is counted, and then not done.
        self.work.add(meter.used().min(CHECK_WORK_MS * MILLISECOND));
        result
    }

    /// The number of events of this command so far.
    pub(crate) fn events_so_far(&self) -> usize {
        self.events.len()
    }

    /// An event of this command, by position.
    pub(crate) fn event_at(&self, place: usize) -> Option<&Event> {
        self.events.get(place).map(|record| &record.event)
    }

    /// Runs several steps, and undoes all of them if one is refused.
    pub(crate) fn atomically(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Rejected>,
    ) -> Result<(), Rejected> {
        let before = self.state.clone();
        let events = self.events.len();
        let follow_ups = self.follow_ups.clone();
        work(self).inspect_err(|_| {
            *self.state = before;
            self.events.truncate(events);
            self.follow_ups = follow_ups;
        })
    }

    pub(crate) fn execute(&mut self, command: &Command) -> Result<Reply, Rejected> {
        self.state.check_project_of(command)?;
        self.state.check_not_paused(command)?;
        self.work.add(self.state.base_work(command));
        match_command!(command, |change| change.apply(self), {
            Command::FoundCluster { cluster_id } => {
                if self.state.cluster_id == 0 {
                    self.state.cluster_id = *cluster_id;
                }
                Ok(Reply::Done)
            }
            Command::SubmitJob { spec, if_version } => {
                let reply = self.submit_job(spec, *if_version)?;
                self.cancel_removals(&spec.id());
                Ok(reply)
            }
            Command::StopJob { job, purge: true } => self.purge_job(job),
            Command::StopJob { job, purge: false } => self.stop_job(job, false),
            Command::ScaleJob { job, replicas } => self.scale_job(job, *replicas),
            Command::RegisterNode { spec } => self.register_node(spec),
            Command::SetNodeState { node, agent_id, state, reason } => {
                self.set_node_state(node, *agent_id, *state, reason)
            }
            Command::SetEligibility { node, eligible } => self.set_eligibility(node, *eligible),
            Command::DrainNode { node, deadline } => self.drain_node(node, *deadline, false),
            Command::RemoveNode { node } => self.remove_node(node),
            Command::Place(placements) => self.place(placements),
            Command::StopAllocs { stops } => self.stop_allocs(stops),
            Command::ReportAllocs { node, agent_id, reports } => {
                self.report_allocs(node, *agent_id, reports)
            }
            Command::CollectGarbage { allocs, jobs, replies_before } => {
                self.collect_garbage(allocs, jobs, *replies_before)
            }
            Command::PutVariable { project, path, value, if_index } => self
                .change_variable(&VariableChange::plain((project, path), Some(value), *if_index)),
            Command::DeleteVariable { project, path, if_index } => {
                self.change_variable(&VariableChange::plain((project, path), None, *if_index))
            }
            Command::RestoreChunk { offset, bytes } => self.restore_chunk(*offset, bytes),
            Command::RestoreCommit { length, checksum, keep_zk } => {
                let options = crate::RestoreOptions { keep_zk: *keep_zk, ..Default::default() };
                self.restore_commit((*length, *checksum), &options)
            }
            Command::Restore { length, checksum, options } => {
                self.restore_commit((*length, *checksum), options)
            }
            Command::PromoteDeployment { deployment } => self.promote_deployment(*deployment),
            Command::PauseDeployment { deployment, paused } => {
                self.pause_deployment(*deployment, *paused)
            }
            Command::CompleteDeployment { deployment } => self.complete_deployment(*deployment),
            Command::FailDeployment { deployment, reason, revert } => {
                self.fail_deployment(*deployment, reason, *revert)
            }
            Command::RollbackJob { job, to } => self.rollback_job(job, *to),
            Command::ResizeJob { spec, if_version, marathon } => self.resize_job(spec, *if_version, marathon.as_ref()),
            Command::RestartJob { job } => self.restart_job(job),
            Command::MoveAllocs { moves } => self.move_allocs(moves),
            Command::PreemptAllocs { victims, by } => self.preempt_allocs(victims, by),
            Command::LoseAllocs { allocs } => self.lose_disconnected(allocs),
            Command::GiveUpAllocs { allocs } => self.give_up_allocs(allocs),
            Command::EndProbation { node } => self.end_probation(node),
            Command::SetNodeFault { node, fault } => self.set_node_fault(node, fault.as_deref()),
            Command::SetNodeCapabilities { node, version, capabilities } => {
                self.set_node_capabilities(node, version, capabilities)
            }
            Command::Zk(batch) => self.zk_requests(batch),
            Command::ExpireZkSessions { sessions } => self.zk_expire(sessions),
            Command::ImportZk { name, step } => self.zk_import(name, step),
            Command::AdoptJob { spec, adoptions } => self.adopt_job(spec, adoptions),
            Command::RaiseFormat { format } => {
                self.raise_format(*format);
                Ok(Reply::Done)
            }
            Command::RequestPart { id, number, bytes } => self.add_part(*id, *number, bytes),
            Command::WholeRequest { .. } => {
                let message = "a request in parts can't contain another one";
                Err(Rejected::new(RejectedCode::Invalid, message))
            }
            Command::DropParts { ids } => self.drop_parts(ids),
            Command::ChangeProject { project, change } => self.change_project(project, change),
            Command::Continue => self.continue_backlog(),
            Command::ReserveLayer { id, layer } => self.reserve_layer(*id, layer),
            Command::ReleaseLayer { id } => self.release_layer(*id),
            Command::SetTime { from, to } => self.set_time(*from, *to),
            Command::MarkTime { confirms, started_at } => Ok(self.mark_time(*confirms, *started_at)),
            Command::ResumeRestore => Ok(self.resume_restore()),
            Command::ResumeServices => Ok(self.resume_services()),
            Command::RecordBackup => Ok(self.record_backup()),
            Command::RetireServer { id, name } => {
                self.state.retired_servers.insert(*id, name.clone());
                Ok(Reply::Done)
            }
        })
    }

    pub(crate) fn emit(&mut self, mut event: Event) {
        if let Some(reason) = event.reason_mut() {
            *reason = self.state.stored_reason(std::mem::take(reason));
        }
        self.work.add(cost::EVENT + work::of(&event));
        self.state.next_event += 1;
        let record =
            Arc::new(EventRecord { index: self.state.next_event, at: self.stamp.at, event });
        self.work.add(self.state.push_event(record.clone()));
        self.events.push(record);
    }
}
