//! Applies requests: the entry point of every change to the state.

use std::sync::Arc;

use super::runs::Later;
use super::variables::VariableChange;
use super::{
    Applied, Command, Event, EventRecord, Rejected, RejectedCode, Reply, Request, Stamp, State,
};
use crate::limits::EVENTS_KEPT;
use crate::model::run::RunId;

impl State {
    /// Applies a request. If `stamp.at` is earlier than the last one, that one is used, so that
    /// time never goes back.
    pub fn apply(&mut self, stamp: Stamp, request: &Request) -> Applied {
        let stamp = Stamp { index: stamp.index, at: stamp.at.max(self.last.at) };
        self.last = stamp;
        if let Command::WholeRequest { id, parts } = request.command {
            return match self.take_whole(id, parts) {
                Ok(whole) => self.apply_one(stamp, &whole),
                Err(rejected) => Applied { reply: Err(rejected), events: Vec::new() },
            };
        }
        self.apply_one(stamp, request)
    }

    fn apply_one(&mut self, stamp: Stamp, request: &Request) -> Applied {
        if let Some(reply) = self.remembered_reply(request) {
            return Applied { reply, events: Vec::new() };
        }
        let mut change = Change {
            state: self,
            stamp,
            events: Vec::new(),
            later: Vec::new(),
            started: 0,
            filling: Vec::new(),
        };
        let reply = change.carry_out(&request.command);
        if reply.is_ok() {
            change.follow_up();
            change.follow_plans();
        }
        let events = change.events;
        debug_assert!(reply.is_ok() || events.is_empty(), "a refused command changes nothing");
        self.remember_reply(stamp, request, &reply);
        Applied { reply, events }
    }

    /// Records a log entry without a command, for example a membership change.
    pub fn pass(&mut self, index: u64) {
        self.last.index = index;
    }
}

/// A command that is being applied: the state and the resulting events.
pub(super) struct Change<'s> {
    pub(super) state: &'s mut State,
    pub(super) stamp: Stamp,
    events: Vec<EventRecord>,
    /// What follows from it for runs.
    pub(super) later: Vec<Later>,
    /// Runs that it has started.
    pub(super) started: u32,
    /// Steps whose cells are being started.
    pub(super) filling: Vec<(RunId, u16)>,
}

impl Change<'_> {
    /// The number of events of this command so far.
    pub(super) fn events_so_far(&self) -> usize {
        self.events.len()
    }

    /// One of them.
    pub(super) fn event_at(&self, place: usize) -> Option<Event> {
        self.events.get(place).map(|record| record.event.clone())
    }

    /// Does something in several steps, and undoes all of them if one is refused.
    pub(super) fn wholly(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Rejected>,
    ) -> Result<(), Rejected> {
        let (before, events, later) = (self.state.clone(), self.events.len(), self.later.len());
        work(self).inspect_err(|_| {
            *self.state = before;
            self.events.truncate(events);
            self.later.truncate(later);
        })
    }

    fn carry_out(&mut self, command: &Command) -> Result<Reply, Rejected> {
        self.state.check_project_of(command)?;
        match command {
            Command::FoundCluster { cluster_id } => {
                if self.state.cluster_id == 0 {
                    self.state.cluster_id = *cluster_id;
                }
                Ok(Reply::Done)
            }
            Command::SubmitJob { spec, if_version } => self.submit_job(spec, *if_version),
            Command::StopJob { job, purge } => self.stop_job(job, *purge),
            Command::ScaleJob { job, replicas } => self.scale_job(job, *replicas),
            Command::RegisterNode { spec } => self.register_node(spec),
            Command::SetNodeState { node, agent_id, state, reason } => {
                self.set_node_state(node, *agent_id, *state, reason)
            }
            Command::SetEligibility { node, eligible } => self.set_eligibility(node, *eligible),
            Command::DrainNode { node, deadline } => self.drain_node(node, *deadline),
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
            Command::RestoreCommit { length, checksum } => self.restore_commit(*length, *checksum),
            Command::PromoteDeployment { deployment } => self.promote_deployment(*deployment),
            Command::PauseDeployment { deployment, paused } => {
                self.pause_deployment(*deployment, *paused)
            }
            Command::CompleteDeployment { deployment } => self.complete_deployment(*deployment),
            Command::FailDeployment { deployment, reason, revert } => {
                self.fail_deployment(*deployment, reason, *revert)
            }
            Command::RollbackJob { job, to } => self.rollback_job(job, *to),
            Command::RestartJob { job } => self.restart_job(job),
            Command::MoveAllocs { moves } => self.move_allocs(moves),
            Command::PreemptAllocs { victims, by } => self.preempt_allocs(victims, by),
            Command::LoseAllocs { allocs } => self.lose_disconnected(allocs),
            Command::GiveUpAllocs { allocs } => self.give_up_allocs(allocs),
            Command::EndProbation { node } => self.end_probation(node),
            Command::Zk(batch) => self.zk_requests(batch),
            Command::ExpireZkSessions { sessions } => self.zk_expire(sessions),
            Command::ImportZk { name, step } => self.zk_import(name, step),
            Command::AdoptJob { spec, adoptions } => self.adopt_job(spec, adoptions),
            Command::RaiseFormat { format } => self.raise_format(*format),
            Command::RequestPart { id, number, bytes } => self.add_part(*id, *number, bytes),
            Command::WholeRequest { .. } => {
                let message = "a request in parts can't contain another one";
                Err(Rejected::new(RejectedCode::Invalid, message))
            }
            Command::DropParts { ids } => self.drop_parts(ids),
            Command::ChangeAccess(change) => self.change_access(change),
            Command::ChangeCertificates(change) => self.change_certificates(change),
            Command::ChangeRuns(change) => self.change_runs(change),
            Command::ChangeProject { project, change } => self.change_project(project, change),
            Command::ChangeRules(change) => self.change_rules(change),
            Command::ChangeVariable(change) => self.change_variable(change),
            Command::ChangeMarathon(change) => self.change_marathon(change),
            Command::ChangeSecrets(change) => self.change_secrets(change),
            Command::ChangeRoles(change) => self.change_roles(change),
            Command::RetireServer { id, name } => {
                self.state.retired_servers.insert(*id, name.clone());
                Ok(Reply::Done)
            }
        }
    }

    pub(super) fn emit(&mut self, event: Event) {
        self.state.next_event += 1;
        let record = EventRecord { index: self.state.next_event, at: self.stamp.at, event };
        if self.state.events.len() >= EVENTS_KEPT {
            self.state.events.pop_front();
        }
        self.state.events.push_back(Arc::new(record.clone()));
        self.events.push(record);
    }
}
