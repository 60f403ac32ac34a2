//! Scenarios: each rule fires, resolves, and ignores what only resembles its problem.

mod automation;
mod budgets;
mod cluster;
mod dropped_volumes;
mod images;
mod jobs;
mod measured;
mod outdated_values;
mod releases;
mod returned_copies;
mod shares;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::evaluator::RuleCache;
use super::{BuiltinRule, Condition, RULES, RuleInput, RuleSource};
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Allocation, Health, TaskState};
use crate::model::jobs::incident::ExitRecord;
use crate::model::name::JobId;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::time::{Millis, Timestamp};
use crate::planner::{PlanInputs, PlanScope, plan};
use crate::state::projects::ProjectChange;
use crate::state::{Command, Stamp, State};

const DAY: u64 = 24 * 3600;

fn rule(name: &str) -> &'static BuiltinRule {
    RULES.iter().find(|rule| rule.name == name).unwrap()
}

fn web() -> JobId {
    "web".parse().unwrap()
}

/// A state with the planners, and one job `web`.
struct Scenario {
    state: State,
    now: Timestamp,
    firing: BTreeMap<&'static str, Vec<Condition>>,
    /// Whether tasks keep running after their stop signal.
    stops_slowly: bool,
}

impl Scenario {
    fn new(nodes: &[&str]) -> Self {
        let now = Timestamp(20_000 * DAY * 1000);
        let mut this =
            Self { state: State::newest(), now, firing: BTreeMap::new(), stops_slowly: false };
        nodes.iter().for_each(|name| this.register(name));
        this
    }

    #[track_caller]
    fn apply(&mut self, command: Command) {
        let stamp = Stamp { index: self.state.stamp().index + 1, at: self.now };
        self.state.apply(stamp, &command.into()).reply.unwrap();
    }

    fn register(&mut self, name: &str) {
        let mut spec = Node::example(name).spec;
        spec.version = "0.3.0".into();
        self.apply(Command::RegisterNode { spec });
    }

    fn set_node(&mut self, name: &str, state: NodeState) {
        let spec = Node::example(name).spec;
        self.apply(Command::SetNodeState {
            node: spec.name,
            agent_id: spec.agent_id,
            state,
            reason: "test".into(),
        });
        self.wait(1);
    }

    fn change_project(&mut self, change: ProjectChange) {
        self.apply(Command::ChangeProject { project: web().project, change });
    }

    fn submit(&mut self, program: &str, keys: &str) {
        let text = format!("job: web\ncommand: [{program}]\n{keys}\n");
        let spec = orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0);
        self.apply(Command::SubmitJob { spec: Arc::new(spec), if_version: None });
        self.wait(1);
    }

    fn stop(&mut self) {
        self.apply(Command::StopJob { job: web(), purge: false });
    }

    /// Time passes; then the planners act, and agents stop what they should.
    fn wait(&mut self, seconds: u64) {
        self.now = self.now + Millis::from_secs(seconds);
        let inputs = PlanInputs { now: self.now, ..PlanInputs::default() };
        let scope = PlanScope { all: true, ..PlanScope::default() };
        for _ in 0..4 {
            for command in plan(&self.state, &inputs, &scope).commands {
                self.apply(command);
            }
            let stopped = if self.stops_slowly { Vec::new() } else { self.live() };
            for alloc in stopped.iter().filter(|alloc| !alloc.is_active()) {
                self.report(alloc, AllocStatus::Stopped, |_| {});
            }
        }
    }

    fn live(&self) -> Vec<Arc<Allocation>> {
        self.state.live_of(&web()).cloned().collect()
    }

    fn report(&mut self, alloc: &Allocation, status: AllocStatus, change: impl Fn(&mut TaskState)) {
        let name = self.state.assignment(alloc).unwrap().spec.tasks[0].name.clone();
        let mut task = alloc.tasks.get(&name).cloned().unwrap_or_default();
        change(&mut task);
        let ready = status == AllocStatus::Running;
        let reports = vec![AllocReport {
            id: alloc.id,
            generation: alloc.grant.generation,
            status,
            health: if ready { Health::Healthy } else { Health::Unknown },
            ready,
            tasks: [(name, task)].into(),
            message: String::new(),
            kind: None,
        }];
        let agent_id = self.state.node(&alloc.node).unwrap().agent_id;
        self.apply(Command::ReportAllocs { node: alloc.node.clone(), agent_id, reports });
    }

    fn report_all(&mut self, status: AllocStatus) {
        let now = self.now;
        for alloc in self.live() {
            self.report(&alloc, status, |task| task.started_at = task.started_at.or(Some(now)));
        }
    }

    /// All replicas become ready, and stay so for a minute.
    fn run(&mut self) {
        self.wait(1);
        self.report_all(AllocStatus::Running);
        self.wait(60);
    }

    /// Each replica fails once.
    fn crash(&mut self, status: AllocStatus, oom_killed: bool) {
        let exit = ExitRecord { at: self.now, failed: true, reason: "exit code 1".into() };
        assert!(!self.live().is_empty());
        for alloc in self.live() {
            self.report(&alloc, status, |task| {
                (task.restarts, task.exit_code) = (task.restarts + 1, Some(1));
                task.exits.get_or_insert_default().record(exit.clone(), oom_killed);
            });
        }
    }

    /// Evaluates a rule without its hold.
    fn evaluate(
        &mut self,
        name: &'static str,
        check: impl Fn(&RuleInput) -> Vec<Condition>,
    ) -> Vec<Condition> {
        let firing = self.firing.remove(name).unwrap_or_default();
        let found = check(&RuleInput::new(Arc::new(self.state.clone()), self.now, firing));
        self.firing.insert(name, found.clone());
        found
    }

    fn conditions(&mut self, name: &'static str) -> Vec<Condition> {
        let RuleSource::State(check) = rule(name).source else { panic!("{name} is remote") };
        self.evaluate(name, check)
    }

    #[track_caller]
    fn fires(&mut self, name: &'static str) -> Condition {
        let mut found = self.conditions(name);
        assert_eq!(found.len(), 1, "{found:?}");
        found.remove(0)
    }

    #[track_caller]
    fn quiet(&mut self, name: &'static str) {
        let found = self.conditions(name);
        assert!(found.is_empty(), "{found:?}");
    }

    #[track_caller]
    fn all_quiet(&mut self) {
        for rule in RULES.iter().filter(|rule| matches!(rule.source, RuleSource::State(_))) {
            self.quiet(rule.name);
        }
    }
}

#[test]
fn the_manual_lists_every_rule() {
    let manual = include_str!("../../../../manual/metrics.md");
    for BuiltinRule { name, severity, hold, about, .. } in RULES {
        let hold = if hold.0 == 0 { "-".to_owned() } else { hold.to_string() };
        let row = format!("| `{name}` | {severity} | {about} | {hold} |");
        assert!(manual.contains(&row), "{row}");
    }
}

#[tokio::test]
async fn an_expensive_rule_pauses_and_needs_two_evaluations_for_its_hold() {
    let mut cache = RuleCache::default();
    let cost = Duration::from_millis(200);
    cache.store(rule("JobDown"), Vec::new(), cost);
    assert!(cache.is_due(), "one slow evaluation may be the host's fault");
    let found = vec![Condition::of_job(&web())];
    cache.store(rule("JobDown"), found.clone(), cost);
    assert!(!cache.is_due());
    assert_eq!(cache.result, Some(Ok(Vec::new())));
    cache.store(rule("JobDown"), found.clone(), cost);
    assert_eq!(cache.result, Some(Ok(found)));
}

#[tokio::test]
async fn a_check_that_waits_for_a_server_has_no_result_and_is_not_repeated() {
    let mut cache = RuleCache::default();
    let (answer, answered) = tokio::sync::oneshot::channel();
    cache.start(Duration::ZERO, async { Ok(answered.await.unwrap()) });
    tokio::task::yield_now().await;
    cache.poll();
    assert!(cache.result.is_none() && !cache.is_due());
    let found = vec![super::cluster::server_down(&"s2".parse().unwrap())];
    answer.send(found.clone()).unwrap();
    while !cache.is_due() {
        tokio::task::yield_now().await;
        cache.poll();
    }
    assert_eq!(cache.result, Some(Ok(found)));
}
