//! Scenario tests: the planner and simulated agents that carry out every order at once.

use std::sync::Arc;

use orch_view::reason::Render;
use proptest::prelude::*;

use super::*;
use crate::model::deployments::deployment::{Deployment, DeploymentId, DeploymentStatus};
use crate::model::images::image::Image;
use crate::model::jobs::allocation::{
    AllocReport, AllocStatus, Allocation, Health, StopReason, TaskState,
};
use crate::model::jobs::job::{
    CountOrPercent, JobKind, JobSpec, PortSpec, Promotion, Protocol, PullPolicy, TaskRuntime,
    TaskSpec, UpdateLimits, UpdateOrder, UpdatePolicy, UpdateStrategy,
};
use crate::model::name::AllocId;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::values::resources::ResourceRequest;
use crate::state::format::FORMAT;
use crate::state::{AllocMove, Reply, Stamp, State};

mod autoscale;
mod batch;
mod check_hosts;
mod checks;
mod companions;
mod defaults;
mod dependencies;
mod deployments;
mod fleet_view;
mod images;
mod incremental;
mod migrations;
mod min_healthy;
mod networks;
mod node_faults;
mod offers;
mod placement;
mod pools;
mod property;
mod pushed_images;
mod releases;
mod resources;
mod scheduling;
mod sets;
mod shares;
mod shortage;
mod replacements;
mod surge;
mod unresolved;
mod volumes;
mod maintenance;

/// A cluster without clocks and wires.
struct Cluster {
    state: State,
    now: Timestamp,
    silent: BTreeSet<NodeName>,
    suspect: BTreeSet<NodeName>,
    unreached: BTreeSet<AllocId>,
    /// Steps that an agent takes to start something.
    slow: u32,
    seen: BTreeMap<AllocId, u32>,
    /// Nodes whose work has been started once more.
    rebooted: BTreeSet<NodeName>,
    /// What the leader knows about successors.
    successors: Replacements,
    /// Nodes that can't fetch images.
    cut_off: BTreeSet<NodeName>,
    /// What all image names stand for on each node.
    images: BTreeMap<NodeName, Image>,
    /// Every plan is also made with this one.
    view: std::cell::RefCell<FleetView>,
    /// Leaves out those further plans, for a test that makes very many.
    plans_once: bool,
}

impl Cluster {
    fn new(nodes: u32) -> Self {
        Self::on(State::newest(), nodes)
    }

    /// One that stores what an earlier release has stored, until [`Self::upgrade`].
    fn of_format(format: u32, nodes: u32) -> Self {
        let mut cluster = Self::on(State::before_log(), nodes);
        cluster.apply(Command::RaiseFormat { format });
        cluster
    }

    fn upgrade(&mut self) {
        self.apply(Command::RaiseFormat { format: FORMAT });
    }

    fn on(state: State, nodes: u32) -> Self {
        let mut cluster = Self {
            state,
            now: Timestamp(1_000_000),
            silent: BTreeSet::new(),
            suspect: BTreeSet::new(),
            unreached: BTreeSet::new(),
            slow: 0,
            seen: BTreeMap::new(),
            rebooted: BTreeSet::new(),
            successors: Replacements::default(),
            cut_off: BTreeSet::new(),
            images: BTreeMap::new(),
            view: Default::default(),
            plans_once: false,
        };
        for i in 0..nodes {
            let mut node = Node::example(&format!("n{i}"));
            let zone = ["a", "b", "c"][i as usize % 3];
            node.attributes.insert("zone".into(), zone.into());
            cluster.apply(Command::RegisterNode { spec: node.spec });
        }
        cluster
    }

    fn apply(&mut self, command: Command) -> Reply {
        let index = self.state.stamp().index + 1;
        let stamp = Stamp { index, at: self.now };
        self.state.apply(stamp, &command.into()).reply.expect("carried out")
    }

    /// As [`Self::apply`] for what users ask at the wrong time too.
    fn ask(&mut self, command: Command) -> bool {
        let stamp = Stamp { index: self.state.stamp().index + 1, at: self.now };
        self.state.apply(stamp, &command.into()).reply.is_ok()
    }

    fn deployment(&self, job: &str) -> Deployment {
        let id: JobId = job.parse().expect("a job id");
        let job = self.state.job(&id).expect("a known job");
        (**self.state.latest_deployment(job).expect("a deployment")).clone()
    }

    fn latest(&self, job: u8) -> Option<DeploymentId> {
        self.state.job(&numbered(job))?.deployments.last().copied()
    }

    /// What the job's deployment waits for.
    fn waits(&self, job: &str) -> String {
        let deployment = self.deployment(job);
        let job = self.state.job(&deployment.job).expect("a known job");
        let progress = progress::progress(&self.state, self.now, job, &deployment);
        progress.waits.map(|wait| wait.what).unwrap_or_default()
    }

    fn submit(&mut self, spec: JobSpec) {
        self.apply(Command::SubmitJob { spec: Arc::new(spec), if_version: None });
    }

    fn plan(&self) -> Plan {
        // As the leader does it: only who is overdue is named.
        let last_heartbeat = self.silent.iter().map(|name| (name.clone(), Timestamp(0))).collect();
        let node_timeout = Millis::from_secs(10);
        let successors = Some(self.successors.clone());
        let inputs = PlanInputs {
            now: self.now,
            last_heartbeat,
            node_timeout,
            suspect: self.suspect.clone(),
            unreached: self.unreached.clone(),
            replacements: successors,
            is_time_in_doubt: false,
        };
        let scope = PlanScope { all: true, ..PlanScope::default() };
        if self.plans_once {
            return plan(&self.state, &inputs, &scope);
        }
        let kept = plan_with(&mut self.view.borrow_mut(), &self.state, &inputs, &scope);
        let fresh = plan(&self.state, &inputs, &scope);
        assert_eq!((&kept.commands, &kept.unplaced), (&fresh.commands, &fresh.unplaced));
        // A pass for some jobs takes shortcuts, and leaves out the commands for the cluster.
        let jobs = self.state.jobs().map(|(id, _)| id.clone()).collect();
        let some = plan(&self.state, &inputs, &PlanScope { all: false, jobs });
        if !fresh.only_nodes {
            let is_for_replicas = |command: &Command| {
                matches!(
                    command,
                    Command::Place(_)
                        | Command::StopAllocs { .. }
                        | Command::PreemptAllocs { .. }
                        | Command::GiveUpAllocs { .. }
                )
            };
            let decided = |plan: Plan| {
                (Vec::from_iter(plan.commands.into_iter().filter(is_for_replicas)), plan.unplaced)
            };
            assert_eq!(decided(some), decided(fresh));
        }
        kept
    }

    /// Asks the agents for the images that the plan needs; whether any was missing.
    fn fetch(&mut self, plan: &Plan) -> bool {
        if plan.only_nodes {
            return false;
        }
        let scope = PlanScope { all: true, ..PlanScope::default() };
        let asked = self.successors.record_plan(&scope, plan, self.now);
        for on in &asked {
            let outcome = if self.cut_off.contains(&on.node) {
                Err("image a:1 can't be pulled: no route".to_owned())
            } else {
                Ok(())
            };
            assert!(self.successors.record_response(on, outcome, self.now));
        }
        !asked.is_empty()
    }

    /// One look of the planners and one turn of the agents; whether anything happened.
    fn step(&mut self, fate: impl Fn(&Allocation) -> AllocStatus) -> bool {
        let plan = self.plan();
        let mut busy = self.fetch(&plan);
        let commands = plan.commands;
        busy |= !commands.is_empty();
        self.check_promises(&commands);
        // A revert brings back the placement rules of an older version. The rest of the plan does not
        // know them, so apply may refuse its rows, which are planned again.
        let mut has_reverted = false;
        for command in commands {
            has_reverted |= matches!(command, Command::FailDeployment { revert: true, .. });
            if has_reverted && matches!(command, Command::Place(_)) {
                self.apply(command);
            } else if let Command::Place(placements) = &command {
                let rows = placements.len() as u32;
                let placed = Reply::Placed { placed: rows, refused: 0 };
                let live: Vec<_> = self
                    .state
                    .allocs()
                    .filter(|a| !a.ended())
                    .map(|a| (a.id, &a.job, a.index, a.version, &a.node, &a.desired, a.previous))
                    .collect();
                let what = format!("a plan on the newest state holds: {command:?} {live:?}");
                assert_eq!(self.apply(command), placed, "{what}");
            } else {
                self.apply(command.clone());
                if let Command::StopAllocs { stops } = &command {
                    let refused = stops.iter().find(|(id, _)| {
                        self.state.alloc(*id).is_some_and(|alloc| alloc.is_active())
                    });
                    assert_eq!(refused, None, "a plan on the newest state holds");
                }
            }
        }
        for alloc in self.state.clone().allocs().filter(|alloc| !alloc.ended()) {
            if self.silent.contains(&alloc.node) {
                continue;
            }
            let seen = self.seen.entry(alloc.id).or_default();
            *seen += 1;
            if alloc.is_active() && alloc.status == AllocStatus::Pending && *seen <= self.slow {
                busy = true;
                continue;
            }
            let in_reach = self.state.node(&alloc.node).is_some_and(|n| !n.runtimes.is_empty());
            if !in_reach && (!alloc.is_active() || alloc.status == AllocStatus::Pending) {
                continue;
            }
            let status = if alloc.is_active() { fate(alloc) } else { AllocStatus::Stopped };
            let is_well = status == AllocStatus::Running && in_reach;
            let health = if is_well { Health::Healthy } else { Health::Unknown };
            if alloc.status == status && alloc.health == health {
                continue;
            }
            busy = true;
            let ran_on =
                if self.rebooted.contains(&alloc.node) { None } else { alloc.started_at() };
            // What fails at once never began.
            let began = status != AllocStatus::Failed || alloc.status != AllocStatus::Pending;
            let started_at = if began { ran_on.or(Some(self.now)) } else { None };
            let image = self.images.get(&alloc.node).cloned().map(Box::new);
            let task = TaskState { started_at, image, ..TaskState::default() };
            let spec = self.state.spec_of(alloc);
            let name = spec.map_or_else(|| "web".parse().unwrap(), |s| s.tasks[0].name.clone());
            let report = AllocReport {
                id: alloc.id,
                generation: alloc.grant.generation,
                status,
                health,
                ready: status == AllocStatus::Running,
                tasks: [(name, task)].into(),
                message: String::new(),
                kind: None,
            };
            let node = self.state.node(&alloc.node).expect("a node").clone();
            self.apply(Command::ReportAllocs {
                node: node.name.clone(),
                agent_id: node.agent_id,
                reports: vec![report],
            });
        }
        self.check();
        busy
    }

    /// Its agent reports a change of an allocation.
    fn report(&mut self, alloc: &Allocation, change: impl FnOnce(&mut AllocReport)) {
        let Allocation { id, status, health, ready, .. } = *alloc;
        let tasks = alloc.tasks.iter().map(|(name, task)| (name.clone(), task.clone())).collect();
        let generation = alloc.grant.generation;
        let message = String::new();
        let mut report =
            AllocReport { id, generation, status, health, ready, tasks, message, kind: None };
        change(&mut report);
        let node = alloc.node.clone();
        let agent_id = self.state.node(&alloc.node).unwrap().agent_id;
        self.apply(Command::ReportAllocs { node, agent_id, reports: vec![report] });
    }

    fn settle(&mut self) {
        for _ in 0..200 {
            if !self.step(|_| AllocStatus::Running) {
                return;
            }
            self.now = self.now + Millis(100);
        }
        panic!("it never comes to rest: {:?}", self.plan().commands);
    }

    /// Time passes, and the planners look whenever they asked to.
    fn live_through(&mut self, time: Millis) {
        let end = self.now + time;
        while self.now < end {
            self.settle();
            let next = self.plan().replan_at.unwrap_or(end);
            self.now = next.max(self.now + Millis(1)).min(end);
        }
        self.settle();
    }

    fn running(&self, job: &str) -> Vec<&Arc<Allocation>> {
        let id: JobId = job.parse().expect("a job id");
        self.state.jobs_from(&id).next().map(|(id, _)| id).map_or_else(Vec::new, |id| {
            self.state.allocs_of(id).filter(|alloc| alloc.is_active()).collect()
        })
    }

    /// What must hold at every moment.
    fn check(&self) {
        for node in self.state.nodes() {
            let mut used = crate::state::NodeUse::default();
            let mut ports = 0;
            for alloc in self.state.allocs_on(&node.name).filter(|alloc| !alloc.ended()) {
                used.reserve(alloc);
                ports += alloc.reserved_ports.len();
            }
            assert_eq!(used, self.state.node_use(&node.name), "the index is the sum");
            assert_eq!(used.ports.len(), ports, "a port is given once");
            assert_eq!(node.resources.lacks(used.resources), None, "{} is overfull", node.name);
        }
        for (id, job) in self.state.jobs() {
            let live = self.state.allocs_of(id).filter(|alloc| !alloc.ended());
            let mut live: Vec<_> = live.map(|alloc| (alloc.index, alloc.id)).collect();
            live.sort();
            assert!(self.state.live_of(id).map(|alloc| (alloc.index, alloc.id)).eq(live));
            let mut places: BTreeMap<_, Vec<&Allocation>> = BTreeMap::new();
            // What came back with a lost node may stand beside its replacement for a while.
            let returned =
                |a: &Allocation| a.notes.iter().any(|n| n.text.sentence().starts_with("lost"));
            let wanted = self.state.allocs_of(id).filter(|alloc| alloc.is_active());
            for alloc in wanted.filter(|alloc| !returned(alloc) && alloc.grant.attempt.is_none()) {
                let runs_as = job.version(alloc.version).map(|version| version.runs_as);
                places.entry((alloc.index, runs_as)).or_default().push(alloc);
            }
            for ((index, _), allocs) in places {
                let replaces = |a: &Allocation| allocs.iter().any(|b| a.previous == Some(b.id));
                let alone = allocs.iter().filter(|alloc| !replaces(alloc)).count();
                assert!(allocs.len() <= 2 && alone == 1, "{id}.{index}: {allocs:#?}");
                let overlap = job.versions.iter().any(|version| {
                    version.spec.order() == UpdateOrder::StartFirst
                        || version.spec.update.strategy != UpdateStrategy::Rolling
                });
                assert!(allocs.len() == 1 || overlap, "{id}.{index} is there twice");
            }
        }
    }

    /// Places of a service with a replica that takes traffic, but for these allocations.
    fn available(&self, id: &JobId, without: &BTreeSet<AllocId>) -> u32 {
        let replicas = self.state.job(id).map_or(0, |job| job.replicas());
        let Some(job) = self.state.job(id) else { return 0 };
        let places: BTreeSet<u32> = self
            .state
            .endpoints(id, job)
            .filter(|a| a.index < replicas && !without.contains(&a.id))
            .map(|a| a.index)
            .collect();
        places.len() as u32
    }

    /// What planners stop of their own accord never breaks what a job promises.
    fn check_promises(&self, commands: &[Command]) {
        let stops = commands.iter().filter_map(|command| match command {
            Command::StopAllocs { stops } => Some(stops),
            _ => None,
        });
        let mut by_job: BTreeMap<JobId, BTreeSet<AllocId>> = BTreeMap::new();
        for (id, reason) in stops.flatten() {
            let own = matches!(
                reason,
                StopReason::Updated
                    | StopReason::Reverted
                    | StopReason::Drained
                    | StopReason::Moved
                    | StopReason::Rebalanced
            );
            let alloc = self.state.alloc(*id).expect("a known allocation");
            let drain = self.state.node(&alloc.node).and_then(|node| node.drain.clone());
            let due = drain.and_then(|drain| Some(drain.since + drain.deadline?));
            if own && due.is_none_or(|due| due > self.now) {
                by_job.entry(alloc.job.clone()).or_default().insert(*id);
            }
        }
        for (id, stops) in by_job {
            let job = self.state.job(&id).expect("a known job");
            if !matches!(job.spec().kind, JobKind::Service { .. }) || !job.active() {
                continue;
            }
            let before = self.available(&id, &BTreeSet::new());
            let after = self.available(&id, &stops);
            let (unavailable, _) = job.unavailable_and_surge(job.replicas());
            let running = self.state.as_running(job);
            let running = running.map_or(0, |it| it.replicas() - it.min_available());
            let promised = job.replicas().saturating_sub(unavailable.max(running));
            assert!(
                after == before || after >= promised,
                "{id}: {before} were healthy, {after} are left, {promised} were promised"
            );
        }
    }
}

fn task(name: &str) -> TaskSpec {
    let image = "a:1".to_owned();
    let runtime = TaskRuntime::Docker { image, pull: PullPolicy::Missing, registry: None };
    TaskSpec {
        command: vec!["serve".into()],
        ports: vec![PortSpec {
            name: "http".parse().expect("a name"),
            container: None,
            host: None,
            protocol: Protocol::Tcp,
        }],
        resources: ResourceRequest {
            cpu_milli: Some(500),
            memory: Some(512 << 20),
            ..ResourceRequest::default()
        },
        ..TaskSpec::new(name.parse().expect("a name"), runtime)
    }
}

fn job(name: &str, kind: JobKind) -> JobSpec {
    JobSpec::new(name.parse().expect("a name"), kind, vec![task(name)])
}

fn service(name: &str, replicas: u32) -> JobSpec {
    job(name, JobKind::Service { replicas })
}

#[test]
fn a_service_gets_its_replicas_on_different_nodes() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 3));
    cluster.settle();
    let nodes: BTreeSet<_> = cluster.running("web").iter().map(|a| a.node.clone()).collect();
    assert_eq!(nodes.len(), 3);
}

#[test]
fn scaling_starts_and_stops_the_difference_alone() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 2));
    cluster.settle();
    let before: BTreeSet<_> = cluster.running("web").iter().map(|a| a.id).collect();
    let id: JobId = "web".parse().unwrap();
    cluster.apply(Command::ScaleJob { job: id.clone(), replicas: 5 });
    cluster.settle();
    let after: BTreeSet<_> = cluster.running("web").iter().map(|a| a.id).collect();
    assert_eq!(after.len(), 5);
    assert!(before.is_subset(&after));
    cluster.apply(Command::ScaleJob { job: id, replicas: 1 });
    cluster.settle();
    assert_eq!(cluster.running("web").iter().map(|a| a.index).collect::<Vec<_>>(), [0]);
}

#[test]
fn a_new_version_replaces_one_replica_at_a_time() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 4));
    cluster.settle();
    let mut spec = service("web", 4);
    spec.tasks[0].command = vec!["serve".into(), "better".into()];
    cluster.submit(spec);
    let mut steps = 0;
    while cluster.step(|_| AllocStatus::Running) {
        let healthy = cluster.running("web").iter().filter(|a| a.available()).count();
        assert!(healthy >= 3, "only {healthy} of 4 are healthy");
        steps += 1;
    }
    assert!(steps >= 4);
    assert!(cluster.running("web").iter().all(|a| a.version == 2));
    assert_eq!(cluster.running("web").len(), 4);
}

#[test]
fn an_old_replica_that_fails_within_a_rollout_is_replaced_by_a_new_one() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 2));
    cluster.settle();
    let mut spec = service("web", 2);
    spec.tasks[0].command = vec!["serve".into(), "better".into()];
    cluster.submit(spec);
    for _ in 0..5 {
        cluster.step(|alloc| match (alloc.version, alloc.index) {
            (1, 0) => AllocStatus::Running,
            (1, _) => AllocStatus::Failed,
            _ => AllocStatus::Starting,
        });
        cluster.now = cluster.now + Millis::from_secs(6);
    }
    let old = cluster.state.allocs().filter(|alloc| alloc.version == 1).count();
    assert_eq!(old, 2, "nothing old was started again");
    assert_eq!(cluster.running("web").iter().filter(|a| a.version == 2).count(), 2);
}

#[test]
fn a_bad_version_stops_at_its_first_replica() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 4));
    cluster.settle();
    let mut spec = service("web", 4);
    spec.tasks[0].command = vec!["crash".into()];
    cluster.submit(spec);
    for _ in 0..50 {
        let fate = |a: &Allocation| {
            if a.version == 2 { AllocStatus::Failed } else { AllocStatus::Running }
        };
        cluster.step(fate);
        cluster.now = cluster.now + Millis::from_secs(60);
    }
    let old = cluster.running("web").iter().filter(|a| a.version == 1 && a.available()).count();
    assert_eq!(old, 4, "it went back without a replica less");
    assert_eq!(cluster.running("web").len(), 4);
    let id: JobId = "web".parse().unwrap();
    let job = cluster.state.job(&id).unwrap().clone();
    let deployments: Vec<_> = cluster.state.deployments_of(&job).cloned().collect();
    let [first, bad, back] = deployments.as_slice() else { panic!("{deployments:#?}") };
    assert_eq!(first.status, DeploymentStatus::Successful);
    assert_eq!(bad.status, DeploymentStatus::Failed);
    assert!(bad.reason.sentence().contains("going back to version 1"), "{}", bad.reason.sentence());
    assert_eq!((back.status, back.reverts), (DeploymentStatus::Successful, Some(bad.id)));
    assert_eq!(job.stable, Some(3));
}

#[test]
fn labels_and_replicas_restart_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 2));
    cluster.settle();
    let before: BTreeSet<_> = cluster.running("web").iter().map(|a| a.id).collect();
    let mut spec = service("web", 3);
    spec.labels.insert("team".into(), "blue".into());
    cluster.submit(spec);
    cluster.settle();
    let after: BTreeSet<_> = cluster.running("web").iter().map(|a| a.id).collect();
    assert!(before.is_subset(&after));
    assert_eq!(after.len(), 3);
}

#[test]
fn a_lost_node_is_replaced_and_taken_back_without_doubles() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 3));
    cluster.settle();
    let lost = cluster.running("web")[0].node.clone();
    cluster.silent.insert(lost.clone());
    cluster.now = cluster.now + Millis::from_secs(11);
    cluster.settle();
    assert_eq!(cluster.state.node(&lost).map(|n| n.state), Some(NodeState::Lost));
    assert_eq!(cluster.running("web").len(), 3);
    assert!(cluster.running("web").iter().all(|a| a.node != lost));
    cluster.silent.clear();
    let spec = cluster.state.node(&lost).unwrap().spec.clone();
    cluster.apply(Command::RegisterNode { spec });
    cluster.settle();
    assert_eq!(cluster.running("web").len(), 3);
    assert_eq!(cluster.state.assignments(&lost).len(), 1, "what ran on all the time is kept");
    assert!(cluster.running("web").iter().all(|a| a.previous.is_none()));
}

#[test]
fn what_ended_on_a_lost_node_does_not_end_its_replacement() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 3));
    cluster.settle();
    let lost = cluster.running("web")[0].node.clone();
    cluster.silent.insert(lost.clone());
    cluster.now = cluster.now + Millis::from_secs(11);
    cluster.settle();
    let replaced: Vec<_> = cluster.running("web").iter().map(|a| a.id).collect();
    cluster.now = cluster.now + Millis::from_secs(11);
    cluster.silent.clear();
    cluster.rebooted.insert(lost.clone());
    let spec = cluster.state.node(&lost).unwrap().spec.clone();
    cluster.apply(Command::RegisterNode { spec });
    cluster.settle();
    assert_eq!(cluster.running("web").iter().map(|a| a.id).collect::<Vec<_>>(), replaced);
    assert!(cluster.state.assignments(&lost).is_empty());
}

#[test]
fn a_lost_node_that_nothing_replaced_goes_on() {
    let mut cluster = Cluster::new(1);
    cluster.submit(service("web", 2));
    cluster.settle();
    let before: Vec<_> = cluster.running("web").iter().map(|a| a.id).collect();
    let node: NodeName = "n0".parse().unwrap();
    cluster.silent.insert(node.clone());
    cluster.now = cluster.now + Millis::from_secs(11);
    cluster.settle();
    assert!(cluster.running("web").is_empty());
    cluster.silent.clear();
    let spec = cluster.state.node(&node).unwrap().spec.clone();
    cluster.apply(Command::RegisterNode { spec });
    cluster.settle();
    assert_eq!(cluster.running("web").iter().map(|a| a.id).collect::<Vec<_>>(), before);
}

#[test]
fn a_system_job_follows_the_nodes() {
    let mut cluster = Cluster::new(3);
    let mut spec = job("logs", JobKind::System);
    spec.placement.require = vec!["attr.zone != c".parse().unwrap()];
    cluster.submit(spec);
    cluster.settle();
    assert_eq!(cluster.running("logs").len(), 2);
    let mut node = Node::example("n9");
    node.attributes.insert("zone".into(), "a".into());
    cluster.apply(Command::RegisterNode { spec: node.spec });
    cluster.settle();
    assert_eq!(cluster.running("logs").len(), 3);
}

#[test]
fn an_engine_that_is_away_costs_no_copy_of_a_system_job() {
    let mut cluster = Cluster::new(2);
    cluster.submit(job("logs", JobKind::System));
    cluster.settle();
    let before: Vec<AllocId> = cluster.running("logs").iter().map(|alloc| alloc.id).collect();
    let with_engine = cluster.state.node(&"n1".parse().unwrap()).unwrap().spec.clone();
    let mut without = with_engine.clone();
    without.runtimes.clear();
    for spec in [without, with_engine] {
        cluster.apply(Command::RegisterNode { spec });
        cluster.settle();
        let now: Vec<AllocId> = cluster.running("logs").iter().map(|alloc| alloc.id).collect();
        assert_eq!(now, before);
    }
}

#[test]
fn what_an_engine_ran_that_stays_away_is_replaced_without_a_gap() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let mut cluster = Cluster::new(2);
        let mut web = service("web", 2);
        web.update.order = Some(order);
        cluster.submit(web);
        cluster.settle();
        let with_engine = cluster.state.node(&"n1".parse().unwrap()).unwrap().spec.clone();
        let mut without = with_engine.clone();
        without.runtimes.clear();
        let before = cluster.running("web").iter().map(|alloc| alloc.id).collect::<Vec<_>>();
        let ids = |cluster: &Cluster| -> Vec<AllocId> {
            cluster.running("web").iter().map(|alloc| alloc.id).collect()
        };
        cluster.apply(Command::RegisterNode { spec: without });
        cluster.live_through(Millis::from_secs(290));
        assert_eq!(ids(&cluster), before, "an engine that is upgraded comes back");
        cluster.live_through(Millis::from_secs(20));
        let running = cluster.running("web");
        assert!(running.len() == 2 && running.iter().all(|alloc| alloc.available()));
        let moved = running.iter().all(|alloc| alloc.node.to_string() == "n0");
        // With stop-first, it is unknown whether a replacement is safe.
        assert_eq!(moved, order == UpdateOrder::StartFirst);
        cluster.apply(Command::RegisterNode { spec: with_engine });
        cluster.live_through(Millis::from_secs(60));
        assert_eq!(cluster.running("web").len(), 2);
    }
}

#[test]
fn an_engine_that_is_upgraded_ends_nothing_that_was_not_well_before() {
    let mut cluster = Cluster::new(2);
    cluster.submit(service("web", 1));
    cluster.step(|_| AllocStatus::Starting);
    cluster.now = cluster.now + Millis::from_secs(280);
    cluster.step(|_| AllocStatus::Starting);
    let before = cluster.running("web")[0].clone();
    let mut without = cluster.state.node(&before.node).unwrap().spec.clone();
    without.runtimes.clear();
    cluster.apply(Command::RegisterNode { spec: without });
    cluster.now = cluster.now + Millis::from_secs(15);
    cluster.step(|_| AllocStatus::Starting);
    assert_eq!(cluster.running("web")[0].id, before.id);
}

#[test]
fn jobs_wait_until_the_state_knows_of_a_lost_node() {
    let mut cluster = Cluster::new(2);
    cluster.silent.insert("n1".parse().unwrap());
    cluster.submit(service("web", 1));
    let first = cluster.plan();
    assert!(first.only_nodes && !first.commands.is_empty(), "{first:?}");
    first.commands.into_iter().for_each(|command| drop(cluster.apply(command)));
    let second = cluster.plan();
    assert!(!second.only_nodes && !second.commands.is_empty(), "{second:?}");
}

#[test]
fn a_batch_job_runs_once_and_ends_at_its_timeout() {
    let mut cluster = Cluster::new(1);
    cluster.submit(job("once", JobKind::once(Some(Millis::from_secs(60)))));
    cluster.step(|_| AllocStatus::Complete);
    cluster.settle();
    let id: JobId = "once".parse().unwrap();
    assert_eq!(cluster.state.job(&id).unwrap().outcome, Some(crate::state::JobOutcome::Complete));
    assert_eq!(cluster.state.allocs_of(&id).count(), 1);

    cluster.submit(job("slow", JobKind::once(Some(Millis::from_secs(60)))));
    cluster.settle();
    assert_eq!(cluster.running("slow").len(), 1);
    cluster.now = cluster.now + Millis::from_secs(61);
    cluster.settle();
    let id: JobId = "slow".parse().unwrap();
    assert_eq!(cluster.state.job(&id).unwrap().outcome, Some(crate::state::JobOutcome::Failed));
    assert!(cluster.running("slow").is_empty());
}

#[test]
fn a_drained_node_ends_up_empty_within_the_promise() {
    let mut cluster = Cluster::new(3);
    cluster.submit(service("web", 6));
    cluster.submit(job("logs", JobKind::System));
    cluster.settle();
    let node: NodeName = "n1".parse().unwrap();
    cluster.apply(Command::DrainNode { node: node.clone(), deadline: None });
    while cluster.step(|_| AllocStatus::Running) {
        let healthy = cluster.running("web").iter().filter(|a| a.available()).count();
        assert!(healthy >= 5, "only {healthy} of 6 are healthy");
    }
    assert!(cluster.state.allocs_on(&node).all(|a| a.ended()));
    assert_eq!(cluster.running("web").len(), 6);
}

#[test]
fn the_last_node_keeps_its_work_until_the_deadline() {
    let mut cluster = Cluster::new(1);
    cluster.submit(service("web", 1));
    cluster.settle();
    let node: NodeName = "n0".parse().unwrap();
    let deadline = Some(Millis::from_secs(60));
    cluster.apply(Command::DrainNode { node, deadline });
    cluster.settle();
    assert_eq!(cluster.running("web").len(), 1);
    cluster.now = cluster.now + Millis::from_secs(61);
    cluster.settle();
    assert_eq!(cluster.running("web").len(), 0);
}

fn numbered(job: u8) -> JobId {
    format!("j{job}").parse().expect("a job id")
}
