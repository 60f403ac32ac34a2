//! Nodes: registration, state, drain, probation.
//!
//! The folder also has `pools`. May use only what the package shares.

pub mod pools;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::format::Rule;
use super::machine::bulk::AllocAction;
use super::machine::cost;
use super::{ApplyContext, Event, NodeChange, Rejected, RejectedCode, Reply, State};
use crate::limits::{
    MESSAGE_BYTES_MAX, NODE_LOSSES_KEPT, PROBATION_LOSSES, PROBATION_MS, PROBATION_MS_MAX,
    PROBATION_WITHIN_MS, REQUEST_WORK_MAX, START_PROBATION_MS,
};
use crate::model::jobs::allocation::{AllocStatus, Desired};
use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName};
use crate::model::nodes::capability::Capabilities;
use crate::model::nodes::node::{Drain, Node, NodeFault, NodeSpec, NodeState};
use crate::model::reason::Reason;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::survey::VolumeSurvey;
use crate::model::volumes::volume::VolumeEvent;

impl State {
    /// Adds or updates a node in its table and the index of drains.
    pub(super) fn insert_node(&mut self, node: Node) {
        for (index, is_in) in [
            (&mut self.draining, node.drain.is_some()),
            (&mut self.degraded, node.runtimes_since.is_some()),
        ] {
            if is_in {
                index.insert(node.name.clone())
            } else {
                index.remove(&node.name)
            };
        }
        self.nodes.insert(node.name.clone(), Arc::new(node));
    }
}

impl ApplyContext<'_> {
    pub(super) fn register_node(&mut self, spec: &NodeSpec) -> Result<Reply, Rejected> {
        let name = &spec.name;
        let at = self.stamp.at;
        let known = self.state.nodes.get(name).cloned();
        let another = known.as_ref().is_some_and(|node| node.agent_id != spec.agent_id);
        if let Some(node) = &known
            && another
            && node.state == NodeState::Ready
        {
            return Err(Rejected::new(
                RejectedCode::NameTaken,
                format!(
                    "node {name} is connected with another agent's data directory; give this agent \
                     another --name, or stop the other one and wait until it counts as lost"
                ),
            ));
        }
        let lost_since =
            known.as_ref().filter(|n| n.state != NodeState::Ready).map(|n| n.state_since);
        let change = match &known {
            None => NodeChange::Joined,
            Some(node) if node.state != NodeState::Ready => NodeChange::State,
            Some(node) if node.spec == *spec => return Ok(Reply::Done),
            Some(_) => NodeChange::Registered,
        };
        let losses = known.as_ref().map(|node| node.losses.clone()).unwrap_or_default();
        let (probation_until, reason) = match &known {
            Some(node) if node.state != NodeState::Lost => {
                (node.probation_until, node.probation_reason())
            }
            _ => probation(&losses, at).unzip(),
        };
        let runtimes_since = known.as_ref().and_then(|node| {
            let fewer = !node.runtimes.is_subset(&spec.runtimes);
            let more = !spec.runtimes.is_subset(&node.runtimes);
            if fewer {
                Some(at)
            } else if more {
                None
            } else {
                node.runtimes_since
            }
        });
        // Proxies only look up the names of ready nodes.
        let looked_up = known.as_ref().filter(|node| {
            node.state == NodeState::Ready && node.unaddressed_name() == spec.unaddressed_name()
        });
        let node = Node {
            runtimes_since,
            unresolved_by: looked_up.and_then(|node| node.unresolved_by.clone()),
            fault: if another { None } else { known.as_ref().and_then(|node| node.fault.clone()) },
            spec: spec.clone(),
            state: NodeState::Ready,
            reason: reason.unwrap_or_default(),
            losses,
            probation_until,
            eligible: known
                .as_ref()
                .map_or(!self.state.pools.is_stopping(name), |node| node.eligible),
            drain: known.as_ref().and_then(|node| node.drain.clone()),
            registered_at: known.as_ref().map_or(at, |node| node.registered_at),
            state_since: match &known {
                Some(node) if node.state == NodeState::Ready => node.state_since,
                _ => at,
            },
        };
        self.state.restore_pause.on_agent_registered(spec.agent_id);
        self.put_node(node, change);
        if another || known.is_none() {
            self.await_former_copies(name);
        }
        if another {
            self.lose_allocs(name, &Reason::NodeReset);
            self.doubt_volumes(name);
            self.doubt_operations(name);
        } else if let Some(since) = lost_since {
            self.recover_allocs(name, since);
        }
        Ok(Reply::Done)
    }

    pub(super) fn set_node_capabilities(
        &mut self,
        name: &NodeName,
        version: &str,
        capabilities: &Capabilities,
    ) -> Result<Reply, Rejected> {
        let mut node = self.require_node(name)?;
        if node.awaits_capabilities(version) {
            node.capabilities = Some(capabilities.clone());
            self.put_node(node, NodeChange::Registered);
        }
        Ok(Reply::Done)
    }

    /// After a restore: an agent that stays connected does not say again what it is and can do.
    pub(super) fn keep_node_specs(&mut self, before: &State) {
        if !before.has(Rule::RestoresKeepNodeSpecs) {
            return;
        }
        for current in before.nodes() {
            let saved = self.state.node(&current.name).map(Arc::as_ref);
            let is_outdated =
                |saved: &&Node| saved.agent_id == current.agent_id && saved.spec != current.spec;
            if let Some(saved) = saved.filter(is_outdated) {
                let node = Node { spec: current.spec.clone(), ..saved.clone() };
                self.put_node(node, NodeChange::Registered);
            }
        }
    }

    fn put_node(&mut self, mut node: Node, change: NodeChange) {
        node.reason = self.state.stored_reason(node.reason);
        let event = Event::NodeChanged {
            node: node.name.clone(),
            change,
            state: node.state,
            message: node.shown_reason(),
        };
        self.work.add_each(self.state.projects.exclusive_constraints(), cost::LOOKUP);
        self.state.projects.index_node(&node.name, Some(&node));
        self.state.insert_node(node);
        self.emit(event);
    }

    fn require_node(&self, name: &NodeName) -> Result<Node, Rejected> {
        match self.state.nodes.get(name) {
            Some(node) => Ok((**node).clone()),
            None => Err(Rejected::not_found("node", name)),
        }
    }

    pub(super) fn set_node_state(
        &mut self,
        name: &NodeName,
        agent_id: u64,
        state: NodeState,
        reason: &Reason,
    ) -> Result<Reply, Rejected> {
        let mut node = self.require_node(name)?;
        if node.agent_id != agent_id {
            let message = format!("node {name} has registered with another agent since");
            return Err(Rejected::new(RejectedCode::Conflict, message));
        }
        if node.state == state {
            return Ok(Reply::Done);
        }
        node.state = state;
        node.reason = reason.clone();
        node.state_since = self.stamp.at;
        if state == NodeState::Lost {
            node.losses.push(self.stamp.at);
            let surplus = node.losses.len().saturating_sub(NODE_LOSSES_KEPT);
            node.losses.drain(..surplus);
        }
        self.put_node(node, NodeChange::State);
        match state {
            NodeState::Ready => {}
            NodeState::Lost => {
                self.each_alloc(&self.ids_on(name), &AllocAction::Disconnect(reason.clone()));
            }
            // It had stopped its tasks before it said goodbye.
            NodeState::Left => self.lose_allocs(name, reason),
        }
        Ok(Reply::Done)
    }

    /// Marks a node's allocations as lost, since their state is unknown.
    pub(super) fn lose_allocs(&mut self, name: &NodeName, reason: &Reason) {
        self.each_alloc(&self.ids_on(name), &AllocAction::Lose(reason.clone()));
    }

    /// Recovers the allocations of a lost node that reconnects, if the job still needs them. If one
    /// was replaced meanwhile, two run for the same replica, until the planner has seen which is
    /// healthy; the older one is preferred. A node on probation recovers none that was replaced.
    fn recover_allocs(&mut self, name: &NodeName, since: Timestamp) {
        self.each_alloc(&self.ids_on(name), &AllocAction::Reconnect);
        let mut lost: Vec<_> = self
            .state
            .allocs_on(name)
            .filter(|alloc| {
                // Only those that were lost together with the node, not earlier ones.
                alloc.status == AllocStatus::Lost
                    && alloc.changed_at >= since
                    && matches!(alloc.desired, Desired::Run)
                    && self.state.is_still_needed(alloc)
                    && self.state.has_its_copies(alloc)
            })
            .cloned()
            .collect();
        // Computed once per job: many runs of the same job may reconnect together.
        let mut complete: BTreeMap<JobId, BTreeSet<u32>> = BTreeMap::new();
        lost.retain(|alloc| {
            let of_job = || {
                if self.state.totals_of(&alloc.job).count(AllocStatus::Complete) > 0 {
                    self.count_allocs_of(&alloc.job);
                    return self.state.complete_runs(&alloc.job);
                }
                BTreeSet::new()
            };
            !complete.entry(alloc.job.clone()).or_insert_with(of_job).contains(&alloc.index)
        });
        let probation =
            self.state.nodes.get(name).is_some_and(|node| node.probation_until.is_some());
        let mut taken = BTreeSet::new();
        // They can't wait for later entries, since the agent stops what is not assigned to it. Of
        // many thousands, the rest stays lost and is replaced.
        let enough = self.work.used() + 2 * REQUEST_WORK_MAX;
        // Newest first: of two for the same replica, the newer one was running.
        for alloc in lost.iter().rev() {
            if self.state.has(Rule::BoundedWork) && self.work.used() > enough {
                break;
            }
            if let Some(job) = self.state.jobs.get(&alloc.job) {
                self.count_placement(&alloc.job, job.spec(), name);
            }
            let place = (alloc.job.clone(), alloc.index);
            let service = self
                .state
                .jobs
                .get(&alloc.job)
                .is_some_and(|job| matches!(job.spec().kind, JobKind::Service { .. }));
            let free = self.state.is_slot_free(&alloc.job, alloc.index, name, alloc.version, None);
            let first = taken.insert(place);
            if first && (free || (service && !probation)) && self.state.fits_again(alloc) {
                self.set_alloc_status(alloc.id, AllocStatus::Pending, &Reason::NodeReturned);
            }
        }
    }

    pub(super) fn set_eligibility(
        &mut self,
        name: &NodeName,
        eligible: bool,
    ) -> Result<Reply, Rejected> {
        let mut node = self.require_node(name)?;
        // Not at the end of a drain, which may be a pool's.
        let ignores_fault = eligible && node.eligible && node.blocking_fault().is_some();
        let relieved =
            ignores_fault || (eligible && (node.drain.is_some() || node.probation_until.is_some()));
        if node.eligible == eligible && !relieved {
            return Ok(Reply::Done);
        }
        node.eligible = eligible;
        if eligible {
            node.drain = None;
            node.end_probation();
        }
        node.fault.iter_mut().for_each(|fault| fault.is_ignored |= ignores_fault);
        self.put_node(node, NodeChange::Eligibility);
        Ok(Reply::Done)
    }

    pub(super) fn set_node_fault(
        &mut self,
        name: &NodeName,
        fault: Option<&str>,
    ) -> Result<Reply, Rejected> {
        let mut node = self.require_node(name)?;
        if node.fault.as_ref().map(|known| known.message.as_str()) != fault {
            node.fault = fault.map(|text| NodeFault { message: text.into(), is_ignored: false });
            self.put_node(node, NodeChange::Eligibility);
        }
        Ok(Reply::Done)
    }

    /// Changes nothing if the node has another name by now.
    pub(super) fn set_unresolved_by(&mut self, name: &NodeName, host: &str, proxies: &[NodeName]) {
        if let Some(node) = self.state.node(name)
            && node.unaddressed_name() == Some(host)
            && node.unresolved_by.as_deref() != Some(proxies)
        {
            let node = Node { unresolved_by: Some(proxies.to_vec()), ..Node::clone(node) };
            self.put_node(node, NodeChange::Eligibility);
        }
    }

    /// Puts a node on probation after a start has failed for a reason of its own. At most a third
    /// of the nodes, and never the last: if starts fail everywhere, the job is the likelier cause.
    pub(super) fn record_start_fault(&mut self, name: &NodeName, error: &str) {
        let Some(node) = self.state.node(name).filter(|node| node.is_schedulable()) else { return };
        let mut node = Node::clone(node);
        self.work.add_each(2 * self.state.nodes.len(), cost::SCAN);
        let others = self.state.nodes().filter(|node| node.is_schedulable()).count() - 1;
        let failing =
            self.state.nodes().filter(|one| matches!(one.reason, Reason::StartsFailing { .. }));
        let failing = failing.count();
        if others == 0 || (failing > 0 && 2 * (failing + 1) > others) {
            return;
        }
        let until = self.stamp.at + Millis(START_PROBATION_MS);
        node.probation_until = Some(until);
        let error = &error[..error.floor_char_boundary(MESSAGE_BYTES_MAX)];
        node.reason = Reason::StartsFailing { until, error: error.into() };
        self.put_node(node, NodeChange::Eligibility);
    }

    /// Ends the probation of a node.
    pub(super) fn end_probation(&mut self, name: &NodeName) -> Result<Reply, Rejected> {
        let mut node = self.require_node(name)?;
        // It may have been lost again since.
        if node.probation_until.is_some_and(|until| until <= self.stamp.at) {
            node.end_probation();
            self.put_node(node, NodeChange::Eligibility);
        }
        Ok(Reply::Done)
    }

    pub(super) fn drain_node(
        &mut self,
        name: &NodeName,
        deadline: Option<Millis>,
        moves_volumes: bool,
    ) -> Result<Reply, Rejected> {
        let mut node = self.require_node(name)?;
        let moves_volumes = moves_volumes || node.drain.as_ref().is_some_and(|it| it.moves_volumes);
        node.eligible = false;
        // A new deadline counts from this request.
        let same = node.drain.filter(|drain| drain.deadline == deadline);
        let since = same.map_or(self.stamp.at, |drain| drain.since);
        // The operator may have removed what an earlier survey has found.
        let survey = VolumeSurvey::default();
        node.drain = Some(Drain { since, deadline, moves_volumes, survey });
        self.put_node(node, NodeChange::Draining);
        Ok(Reply::Done)
    }

    /// Stores the survey of a drain. Its event has the replicas that wait for it planned again.
    pub(super) fn record_survey(
        &mut self,
        name: &NodeName,
        since: Timestamp,
        survey: &VolumeSurvey,
    ) -> Result<Reply, Rejected> {
        let mut node = self.require_node(name)?;
        let Some(drain) = node.drain.as_mut().filter(|it| it.moves_volumes && it.since == since)
        else {
            let message = format!("the drain of node {name} has changed");
            return Err(Rejected::new(RejectedCode::Conflict, message));
        };
        self.work.add_each(survey.volumes.len(), cost::LOOKUP);
        drain.survey = survey.clone();
        self.state.insert_node(node);
        self.emit(Event::VolumeChanged {
            project: None,
            name: String::new(),
            node: name.clone(),
            change: VolumeEvent::Listed,
        });
        Ok(Reply::Done)
    }

    pub(super) fn remove_node(&mut self, name: &NodeName) -> Result<Reply, Rejected> {
        let node = self.require_node(name)?;
        if node.state == NodeState::Ready {
            let message = format!(
                "node {name} still counts as connected; stop its agent, and wait until `orch node ls` \
                 shows it as lost or left"
            );
            return Err(Rejected::new(RejectedCode::Conflict, message));
        }
        self.each_alloc(&self.ids_on(name), &AllocAction::Abandon);
        self.state.nodes.remove(name);
        self.state.draining.remove(name);
        self.state.degraded.remove(name);
        self.state.projects.index_node(name, None);
        let message = self.remove_homes(name);
        self.leave_operations(name);
        self.leave_volumes(name);
        self.emit(Event::NodeChanged {
            node: name.clone(),
            change: NodeChange::Removed,
            state: node.state,
            message,
        });
        Ok(Reply::Done)
    }

    /// Deletes the homes on a removed node, so that its replicas can be placed elsewhere.
    /// Returns the reason for its event.
    fn remove_homes(&mut self, name: &NodeName) -> Reason {
        let at_home: Vec<_> = self
            .state
            .jobs
            .iter()
            .inspect(|(_, job)| {
                self.work.add_each(1 + job.homes.len() + job.data_homes.len(), cost::SCAN)
            })
            .filter(|(_, job)| {
                let reported = job.data_homes.values().map(|home| &home.node);
                job.homes.values().chain(reported).any(|home| home == name)
            })
            .map(|(id, job)| (id.clone(), job.clone()))
            .collect();
        let mut gone = Vec::new();
        for (id, known) in at_home {
            let mut job = (*known).clone();
            for (index, _) in known.homes.iter().filter(|(_, home)| *home == name) {
                if self.state.keeps_homes(known.spec()) {
                    gone.push(format!("{id}.{index}"));
                }
                job.homes.remove(index);
            }
            for (index, _) in known.data_homes.iter().filter(|(_, home)| home.node == *name) {
                let replica = format!("{id}.{index}");
                if !gone.contains(&replica) {
                    gone.push(replica);
                }
                job.data_homes.remove(index);
            }
            self.work.add(cost::JOB);
            self.state.put_job(id, Arc::new(job));
        }
        if gone.is_empty() {
            return Reason::NONE;
        }
        let more = gone.len().saturating_sub(REPLICAS_PER_MESSAGE);
        gone.truncate(REPLICAS_PER_MESSAGE);
        Reason::DataAbandoned { replicas: gone.join(", ").into(), more }
    }
}

/// Maximum number of replicas in a message.
const REPLICAS_PER_MESSAGE: usize = 5;

/// The end of the probation of a node that reconnects at `at`, with the reason; none if it was not
/// lost too often.
fn probation(losses: &[Timestamp], at: Timestamp) -> Option<(Timestamp, Reason)> {
    let within = Millis(PROBATION_WITHIN_MS);
    let count = losses.iter().filter(|loss| at.since(**loss) <= within).count();
    let further = count.checked_sub(PROBATION_LOSSES)?;
    let length = PROBATION_MS.saturating_mul(1 << further.min(16)).min(PROBATION_MS_MAX);
    let until = at + Millis(length);
    Some((until, Reason::ProbationStarted { until, losses: count, within }))
}
