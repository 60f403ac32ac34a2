//! `orch bench schedule`: planner speed while an empty fleet is filled and while single jobs change
//! in a full one. Pure computation on one core: no log, no agents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use serde::Serialize;

use super::Spread;
use crate::clock::SharedClock;
use crate::model::allocation::{AllocReport, AllocStatus, Health};
use crate::model::job::{JobKind, JobSpec, PortSpec, Protocol, TaskRuntime, TaskSpec};
use crate::model::limits::REPLICAS_MAX;
use crate::model::name::{JobId, NameError};
use crate::model::node::NodeSpec;
use crate::model::resources::{ResourceRequest, Resources};
use crate::model::time::{Millis, Timestamp};
use crate::planner::{PlanInputs, PlanScope, plan};
use crate::state::{Command, Reply, Stamp, State};

/// Options of the benchmark.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Number of nodes, in three zones.
    pub nodes: u32,
    /// Number of replicas to place, in jobs of 50 that are spread over zones.
    pub allocations: u32,
    /// How often to repeat each measurement.
    pub runs: u32,
}

/// The result of a measurement.
#[derive(Debug, Clone, Serialize)]
pub struct PlannerPassRow {
    /// What was measured.
    pub what: &'static str,
    /// Placements made in one pass.
    pub placements: u64,
    /// Allocations that it preempts.
    pub preempted: u64,
    /// Time to decide, in milliseconds.
    pub decide_ms: Spread,
    /// Time to apply the decision to the state, in milliseconds.
    pub apply_ms: Spread,
}

const REPLICAS: u32 = 50;

/// Runs the benchmark.
///
/// # Errors
/// Never: all generated names are valid.
pub fn run(options: Options, clock: &SharedClock) -> Result<Vec<PlannerPassRow>, NameError> {
    let mut fill = PassSamples::new("fill an empty fleet");
    let mut one = PassSamples::new("scale one job in a full fleet by 1");
    let mut lost = PassSamples::new("replace the replicas of a lost node");
    let mut single = PassSamples::new("fill an empty fleet with one job");
    for _ in 0..options.runs.max(1) {
        let all = options.allocations.min(REPLICAS_MAX);
        ScheduleBench::new(options, all, clock.clone())?.measure(&mut single, &everything());
        let mut bench = ScheduleBench::new(options, REPLICAS, clock.clone())?;
        bench.measure(&mut fill, &everything());
        bench.report_running();
        let job: JobId = "job-0".parse()?;
        bench.apply(Command::ScaleJob { job: job.clone(), replicas: REPLICAS + 1 });
        bench.measure(&mut one, &PlanScope { jobs: [job].into(), ..PlanScope::default() });
        let node = bench.state.nodes().next().cloned();
        if let Some(node) = node {
            bench.apply(Command::SetNodeState {
                node: node.name.clone(),
                agent_id: node.agent_id,
                state: crate::model::node::NodeState::Lost,
                reason: "benchmark".into(),
            });
            bench.measure(&mut lost, &everything());
        }
    }
    Ok([fill, one, lost, single].into_iter().map(PlannerPassRow::from).collect())
}

pub(super) fn everything() -> PlanScope {
    PlanScope { all: true, ..PlanScope::default() }
}

pub(super) struct PassSamples {
    what: &'static str,
    placements: u64,
    preempted: u64,
    decide: Vec<f64>,
    apply: Vec<f64>,
}

impl PassSamples {
    pub(super) fn new(what: &'static str) -> Self {
        Self { what, placements: 0, preempted: 0, decide: Vec::new(), apply: Vec::new() }
    }
}

impl From<PassSamples> for PlannerPassRow {
    fn from(measured: PassSamples) -> Self {
        Self {
            what: measured.what,
            placements: measured.placements,
            preempted: measured.preempted,
            decide_ms: Spread::of(measured.decide),
            apply_ms: Spread::of(measured.apply),
        }
    }
}

/// A cluster whose time only passes when nothing else is left to do.
#[derive(Clone)]
pub(super) struct ScheduleBench {
    pub(super) state: State,
    now: Timestamp,
}

impl ScheduleBench {
    /// Creates jobs with this many replicas.
    fn new(options: Options, replicas: u32, clock: SharedClock) -> Result<Self, NameError> {
        let mut bench = Self::with_nodes(options.nodes, clock)?;
        for i in 0..options.allocations.div_ceil(replicas) {
            let spec = Arc::new(service(&format!("job-{i}"), replicas)?);
            bench.apply(Command::SubmitJob { spec, if_version: None });
        }
        Ok(bench)
    }

    pub(super) fn with_nodes(nodes: u32, clock: SharedClock) -> Result<Self, NameError> {
        let mut bench = Self { state: State::default(), now: clock.now() };
        for i in 0..nodes {
            let spec = NodeSpec {
                name: format!("node-{i}").parse()?,
                agent_id: u64::from(i) + 1,
                address: "127.0.0.1".to_owned(),
                class: String::new(),
                attributes: BTreeMap::from([("zone".to_owned(), format!("z{}", i % 3))]),
                resources: Resources {
                    cpu_milli: 64_000,
                    memory: 256 << 30,
                    disk: 1 << 40,
                    gpu: 0,
                },
                runtimes: ["process".to_owned()].into(),
                volume_roots: Vec::new(),
                port_range: (20_000, 31_999),
                version: String::new(),
            };
            bench.apply(Command::RegisterNode { spec });
        }
        Ok(bench)
    }

    pub(super) fn apply(&mut self, command: Command) -> Option<Reply> {
        let index = self.state.stamp().index + 1;
        let stamp = Stamp { index, at: self.now };
        self.state.apply_to_completion(stamp, &command.into()).reply.ok()
    }

    pub(super) fn measure(&mut self, into: &mut PassSamples, scope: &PlanScope) {
        let now = self.now;
        let last_heartbeat = self.state.nodes().map(|node| (node.name.clone(), now)).collect();
        let node_timeout = Millis::from_secs(10);
        let inputs = PlanInputs { now, last_heartbeat, node_timeout, replacements: None };
        let begin = Instant::now();
        let plan = plan(&self.state, &inputs, scope);
        into.decide.push(begin.elapsed().as_secs_f64() * 1000.0);
        let begin = Instant::now();
        let (mut placements, mut preempted) = (0, 0);
        for command in plan.commands {
            if let Command::PreemptAllocs { victims, .. } = &command {
                preempted += victims.len() as u64;
            }
            if let Some(Reply::Placed { placed, .. }) = self.apply(command) {
                placements += u64::from(placed);
            }
        }
        into.apply.push(begin.elapsed().as_secs_f64() * 1000.0);
        (into.placements, into.preempted) = (placements, preempted);
    }

    /// Places and starts what fits, and completes the deployments.
    pub(super) fn settle(&mut self) {
        for _ in 0..2 {
            self.measure(&mut PassSamples::new(""), &everything());
            self.report_running();
            self.now = self.now + Millis::from_secs(2);
        }
    }

    /// Reports all replicas as running.
    fn report_running(&mut self) {
        for node in self.state.clone().nodes() {
            let reports = self
                .state
                .allocs_on(&node.name)
                .map(|alloc| AllocReport {
                    id: alloc.id,
                    generation: alloc.grant.generation,
                    status: AllocStatus::Running,
                    health: Health::Healthy,
                    ready: true,
                    tasks: BTreeMap::new(),
                    message: String::new(),
                })
                .collect();
            let (node, agent_id) = (node.name.clone(), node.agent_id);
            self.apply(Command::ReportAllocs { node, agent_id, reports });
        }
    }
}

pub(super) fn service(name: &str, replicas: u32) -> Result<JobSpec, NameError> {
    let task = TaskSpec {
        command: vec!["serve".to_owned()],
        ports: vec![PortSpec {
            name: "http".parse()?,
            container: None,
            host: None,
            protocol: Protocol::Tcp,
        }],
        resources: ResourceRequest {
            cpu_milli: Some(500),
            memory: Some(1 << 30),
            ..ResourceRequest::default()
        },
        ..TaskSpec::new(name.parse()?, TaskRuntime::Process)
    };
    Ok(JobSpec {
        placement: crate::model::job::Placement {
            spread: vec![crate::model::constraint::NodeProperty::Attribute("zone".to_owned())],
            ..Default::default()
        },
        ..JobSpec::new(name.parse()?, JobKind::Service { replicas }, vec![task])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;

    #[test]
    fn it_places_what_it_says() {
        let options = Options { nodes: 12, allocations: 100, runs: 1 };
        let rows = run(options, &SystemClock::shared()).unwrap();
        assert_eq!(rows[0].placements, 100);
        assert_eq!(rows[1].placements, 1);
        assert!(rows[2].placements > 0);
        assert_eq!(rows[3].placements, 100);
    }
}
