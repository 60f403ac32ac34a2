//! Runs in the state machine, with simulated nodes and agents.

mod approvals;
mod backfill;
mod cache;
mod budgets;
mod child_jobs;
mod cleanup;
mod conditions;
mod patterns;
mod pipeline;
mod questions;
mod results;
mod topics;
mod traces;
mod triggers;

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_view::reason::Render;

use super::*;
use crate::jobfile::{Format, read};
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Health, StopReason, TaskState};
use crate::model::name::{AllocId, JobId, ProjectName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::runs::run::{RunId, RunStatus};
use crate::model::time::{Millis, Timestamp};
use crate::model::values::expression::Value;
use crate::state::snapshots::snapshot;
use crate::state::{
    ApplyOutcome, Command, Placement, Placements, RejectedCode, Reply, Stamp, State, testing,
};

/// A cluster with one node whose agent does what the test says.
struct Played {
    state: State,
    now: Timestamp,
}

impl Played {
    fn new(files: &str) -> Self {
        Self::on(State::newest(), files)
    }

    /// With what an earlier release has stored.
    fn of_format(format: u32, files: &str) -> Self {
        let mut state = State::before_log();
        let stamp = Stamp { index: 1, at: Timestamp(1_000_000) };
        state.apply(stamp, &Command::RaiseFormat { format }.into()).reply.unwrap();
        Self::on(state, files)
    }

    fn on(state: State, files: &str) -> Self {
        let spec = crate::tests::node_for(&state, "n1");
        let mut played = Self { state, now: Timestamp(1_000_000) };
        played.apply(Command::RegisterNode { spec });
        played.submit(files);
        played
    }

    fn submit(&mut self, files: &str) {
        for spec in read(files, Format::Yaml).unwrap_or_else(|wrong| panic!("{wrong:?}")) {
            let command = Command::SubmitJob { spec: spec.into(), if_version: None };
            assert!(self.apply(command).reply.is_ok());
        }
    }

    fn apply(&mut self, command: Command) -> ApplyOutcome {
        let index = self.state.stamp().index + 1;
        let applied =
            self.state.apply_to_completion(Stamp { index, at: self.now }, &command.into());
        // Whatever happened, a snapshot has all of it.
        let mut bytes = Vec::new();
        snapshot::write(&self.state, &mut bytes).unwrap();
        let again = snapshot::read(&mut bytes.as_slice()).unwrap();
        assert_eq!(testing::run_indexes(&again), testing::run_indexes(&self.state));
        assert_eq!(again.checksum(), self.state.checksum());
        applied
    }

    fn change(&mut self, change: RunChange) -> Result<Reply, crate::state::Rejected> {
        self.apply(Command::ChangeRuns(Box::new(change))).reply
    }

    fn start(
        &mut self,
        job: &str,
        inputs: &[(&str, Value)],
    ) -> Result<Reply, crate::state::Rejected> {
        let inputs =
            inputs.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        let trigger = BTreeMap::from([("kind".to_owned(), "hand".into())]);
        self.change(RunChange::Start {
            job: job.parse().unwrap(),
            inputs,
            trigger,
            by: "ann".to_owned(),
        })
    }

    fn run(&self, id: &str) -> Arc<Run> {
        self.state.runs().get(&id.parse().unwrap()).expect(id).clone()
    }

    /// The states of a run's steps.
    fn steps(&self, id: &str) -> String {
        let run = self.run(id);
        let steps = run.workflow.steps.iter().zip(&run.steps);
        let steps = steps.map(|(step, state)| format!("{} {}", step.name, state.status.as_str()));
        steps.collect::<Vec<_>>().join(", ")
    }

    /// Places all cells that wait for a node, as the planner would; returns their allocations.
    fn place(&mut self) -> Vec<AllocId> {
        let mut placements = Placements::default();
        let jobs: Vec<JobId> = self.state.jobs().map(|(id, _)| id.clone()).collect();
        for job in jobs {
            for (version, step, cells) in self.state.runs().ready(&job) {
                for (run, cell) in cells {
                    placements.push(Placement {
                        job: job.clone(),
                        version,
                        index: run,
                        node: "n1".parse().unwrap(),
                        ports: Vec::new(),
                        gpus: Vec::new(),
                        previous: None,
                        step: Some((step, cell)),
                    });
                }
            }
        }
        let before = self.state.allocs().last().map_or(0, |alloc| alloc.id.0);
        self.apply(Command::Place(Box::new(placements)));
        self.state.allocs().map(|alloc| alloc.id).filter(|id| id.0 > before).collect()
    }

    fn report(&mut self, alloc: AllocId, status: AllocStatus, outputs: &[(&str, &str)]) {
        let known = self.state.alloc(alloc).unwrap().clone();
        let outputs = outputs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let task = TaskState {
            started_at: Some(self.now),
            outputs: outputs.collect::<std::collections::BTreeMap<String, String>>().into(),
            ..TaskState::default()
        };
        let name = self.state.spec_of(&known).unwrap().tasks[0].name.clone();
        let report = AllocReport {
            id: alloc,
            generation: u64::MAX,
            status,
            health: Health::Unknown,
            ready: false,
            tasks: [(name, task)].into(),
            message: String::new(),
            kind: None,
        };
        let node = Node::example("n1");
        let agent_id = node.agent_id;
        let node = node.name.clone();
        self.apply(Command::ReportAllocs { node, agent_id, reports: vec![report] });
    }

    /// Places everything, and has it succeed, until nothing waits for a node.
    fn work(&mut self) -> usize {
        let mut count = 0;
        loop {
            let placed = self.place();
            if placed.is_empty() {
                return count;
            }
            count += placed.len();
            placed.into_iter().for_each(|alloc| self.report(alloc, AllocStatus::Complete, &[]));
        }
    }

    /// Pauses, resumes or cancels a run; returns whether that has changed it.
    fn control(&mut self, run: &str, verb: RunVerb) -> bool {
        let RunId { job, number } = run.parse().unwrap();
        let of = RunSelection { project: job.project, job: Some(job.name), run: Some(number) };
        let reply = self.change(RunChange::Control { of, verb, by: "ann".to_owned() });
        reply.unwrap() == Reply::Runs { changed: 1 }
    }

    fn retry(&mut self, run: &str, from: Option<&str>) -> Result<Reply, crate::state::Rejected> {
        let run = run.parse().unwrap();
        let from = from.map(str::to_owned);
        self.change(RunChange::Retry { run, from, by: "ann".to_owned() })
    }

    fn answer(
        &mut self,
        run: &str,
        step: &str,
        yes: bool,
    ) -> Result<Reply, crate::state::Rejected> {
        let run = run.parse().unwrap();
        let step = step.to_owned();
        let by = "bob".to_owned();
        self.change(RunChange::Answer { run, step, yes, answers: BTreeMap::new(), by })
    }

    fn attempt(&self, alloc: AllocId) -> Arc<crate::model::runs::run::StepAttempt> {
        self.state.alloc(alloc).unwrap().grant.attempt.clone().unwrap()
    }

    /// Places all that wait; returns their allocations, after a check of their names.
    #[track_caller]
    fn place_as<const N: usize>(&mut self, labels: [&str; N]) -> [AllocId; N] {
        let placed = self.place();
        let found: Vec<_> = placed.iter().map(|alloc| self.attempt(*alloc).label()).collect();
        assert_eq!(found, labels);
        placed.try_into().unwrap()
    }

    fn succeed(&mut self, alloc: AllocId) {
        self.report(alloc, AllocStatus::Complete, &[]);
    }

    fn fail(&mut self, alloc: AllocId) {
        self.report(alloc, AllocStatus::Failed, &[]);
    }

    /// Reports the end of an allocation that has to stop.
    #[track_caller]
    fn stop(&mut self, alloc: AllocId) {
        assert!(!self.state.alloc(alloc).unwrap().is_active());
        self.report(alloc, AllocStatus::Stopped, &[]);
    }

    /// The state of a run, with its reason.
    fn outcome(&self, id: &str) -> String {
        let run = self.run(id);
        format!("{}: {}", run.status.as_str(), run.reason.sentence())
            .trim_end_matches(": ")
            .to_owned()
    }

    fn wait(&mut self, time: Millis) {
        self.now = self.now + time;
        self.change(RunChange::Timers { up_to: self.now }).unwrap();
    }
}

const RELEASE: &str = r#"
job: release
inputs: { tag: { default: latest }, ship: { type: boolean, default: true } }
steps:
  build: { image: "builder:3", run: "make ${{ inputs.tag }}", outputs: [digest] }
  test: { needs: build, matrix: { os: [a, b, c] }, max_parallel: 2, image: "t:${{ matrix.os }}", retry: 1 }
  approve: { needs: test, gate: approve, answers: { size: number }, timeout: 1h }
  ship:
    needs: approve
    when: "inputs.ship && steps.approve.size > 1"
    image: "shop:${{ steps.build.digest }}"
  clean: { needs: { ship: ended }, command: rm }
  alarm: { needs: { test: failed }, command: bell }
"#;

#[test]
fn a_run_goes_from_its_first_step_to_its_last() {
    let mut played = Played::new(RELEASE);
    assert_eq!(
        played.start("release", &[("tag", "1.4".into())]),
        Ok(Reply::Run { number: Some(1) })
    );
    let build = played.place();
    let spec = played.state.spec_of(played.state.alloc(build[0]).unwrap()).unwrap().clone();
    assert_eq!(spec.tasks[0].command, ["make \"${ORCH_VALUE_1}\""]);
    assert_eq!(spec.tasks[0].environment["ORCH_VALUE_1"], "1.4");
    played.report(build[0], AllocStatus::Complete, &[("digest", "abc")]);
    // Two cells at a time, and a failed one runs again after its delay.
    let tests = played.place();
    assert_eq!(tests.len(), 2);
    played.report(tests[0], AllocStatus::Failed, &[]);
    played.report(tests[1], AllocStatus::Complete, &[]);
    let third = played.place();
    assert_eq!(third.len(), 1, "the first one waits");
    played.report(third[0], AllocStatus::Complete, &[]);
    assert_eq!(played.place(), []);
    played.wait(Millis::from_secs(2));
    assert_eq!(played.work(), 1);
    let steps = played.steps("release.1");
    assert_eq!(
        steps,
        "build succeeded, test succeeded, approve running, ship pending, clean pending, alarm skipped"
    );
    let answer = |yes, size: Option<i64>| RunChange::Answer {
        run: "release.1".parse().unwrap(),
        step: "approve".to_owned(),
        yes,
        answers: size.into_iter().map(|size| ("size".to_owned(), Value::Int(size))).collect(),
        by: "bob".to_owned(),
    };
    assert!(played.change(answer(true, None)).unwrap_err().message.contains("--answer size=VALUE"));
    assert_eq!(played.change(answer(true, Some(2))), Ok(Reply::Done));
    assert_eq!(played.change(answer(true, Some(2))).unwrap_err().code, RejectedCode::Conflict);
    let ship = played.place();
    let spec = played.state.spec_of(played.state.alloc(ship[0]).unwrap()).unwrap();
    assert!(format!("{:?}", spec.tasks[0].runtime).contains("shop:abc"));
    played.report(ship[0], AllocStatus::Complete, &[]);
    assert_eq!(played.work(), 1);
    let run = played.run("release.1");
    assert_eq!((run.status, run.reason.sentence().as_str()), (RunStatus::Succeeded, ""));
    // The ledger can be checked from its first entry on.
    let head = run.ledger.iter().fold(Default::default(), |head, entry| chain_hash(&head, entry));
    assert_eq!(head, run.head);
}

#[test]
fn a_lost_node_costs_no_attempt_and_what_is_done_stays_done() {
    let mut played = Played::new(
        "job: a\nsteps:\n  one: { command: x }\n  two: { needs: one, command: x, retry: 1 }\n",
    );
    played.start("a", &[]).unwrap();
    let one = played.place();
    played.report(one[0], AllocStatus::Complete, &[]);
    // A node that is lost three times is on probation.
    for _ in 0..2 {
        assert_eq!(played.place().len(), 1);
        let node = Node::example("n1");
        let name = node.name.clone();
        let agent_id = node.agent_id;
        played.apply(Command::SetNodeState {
            node: name,
            agent_id,
            state: NodeState::Lost,
            reason: "".into(),
        });
        played.apply(Command::RegisterNode { spec: node.spec });
        played.wait(Millis::from_secs(2));
    }
    assert_eq!(played.work(), 1);
    let run = played.run("a.1");
    assert_eq!(run.status, RunStatus::Succeeded);
    assert_eq!((run.cell(0, 0).unwrap().attempt, run.cell(1, 0).unwrap().attempt), (1, 3));
}

#[test]
fn a_failure_ends_the_run_and_it_goes_on_from_there() {
    let mut played = Played::new(
        "job: a\non_failure: { webhook: 'https://x.example/' }\nsteps:\n  one: { command: x }\n  \
         two: { needs: one, command: x, outputs: { n: number } }\n  three: { needs: two, command: x }\n",
    );
    played.start("a", &[]).unwrap();
    let one = played.place();
    played.report(one[0], AllocStatus::Complete, &[]);
    let two = played.place();
    played.report(two[0], AllocStatus::Complete, &[("n", "many")]);
    assert_eq!(played.steps("a.1"), "one succeeded, two failed, three skipped");
    let run = played.run("a.1");
    assert_eq!(run.reason.sentence(), "two failed: its output n: \"many\" is not a valid number");
    assert_eq!(played.state.runs().unnotified().count(), 1);
    let notified = RunChange::Told { run: run.id.clone(), text: "200".to_owned() };
    assert_eq!(played.change(notified), Ok(Reply::Done));
    assert_eq!(played.state.runs().unnotified().count(), 0);
    let retry = |from: Option<&str>| RunChange::Retry {
        run: "a.1".parse().unwrap(),
        from: from.map(str::to_owned),
        by: "ann".to_owned(),
    };
    assert_eq!(played.change(retry(None)), Ok(Reply::Done));
    let two = played.place();
    assert_eq!(two.len(), 1, "the first step is not repeated");
    assert_eq!(played.change(retry(Some("two"))).unwrap_err().code, RejectedCode::Conflict);
    played.report(two[0], AllocStatus::Complete, &[("n", "3")]);
    assert_eq!(played.work(), 1);
    assert_eq!(played.run("a.1").status, RunStatus::Succeeded);
    assert_eq!(played.change(retry(Some("one"))), Ok(Reply::Done));
    assert_eq!(played.place().len(), 1);
}

#[test]
fn a_check_repeats_a_step_until_it_holds_or_its_time_is_over() {
    let file = "job: a\nsteps:\n  make: { command: x, outputs: { n: number } }\n  \
                good: { needs: make, gate: check, until: steps.make.n > 2, redo: make, every: 10s, timeout: 1m }\n";
    let mut played = Played::new(file);
    played.start("a", &[]).unwrap();
    for n in 1..=3 {
        let make = played.place();
        assert_eq!(make.len(), 1, "{n}");
        played.report(make[0], AllocStatus::Complete, &[("n", &n.to_string())]);
        played.wait(Millis::from_secs(10));
    }
    assert_eq!(played.run("a.1").status, RunStatus::Succeeded);
    played.start("a", &[]).unwrap();
    let mut rounds = 0;
    while played.run("a.2").active() {
        let make = played.place();
        if let Some(make) = make.first() {
            rounds += 1;
            played.report(*make, AllocStatus::Complete, &[("n", "0")]);
        }
        played.wait(Millis::from_secs(10));
    }
    assert_eq!(rounds, 6);
    assert_eq!(
        played.run("a.2").reason.sentence(),
        "good failed: the condition did not hold within 1m"
    );
}

#[test]
fn gates_never_wait_for_ever() {
    let file = "job: a\nsteps:\n  nap: { gate: sleep, for: 5s }\n  go: { gate: signal, timeout: 1m, else: continue }\n  \
                skip: { gate: approve, timeout: 1m, else: skip }\n  after: { needs: skip, command: x }\n";
    let mut played = Played::new(file);
    played.start("a", &[]).unwrap();
    played.wait(Millis::from_secs(5));
    assert!(played.steps("a.1").starts_with("nap succeeded, go running"));
    played.wait(Millis::from_secs(55));
    assert_eq!(played.steps("a.1"), "nap succeeded, go succeeded, skip skipped, after skipped");
    assert_eq!(played.run("a.1").status, RunStatus::Succeeded);
}

#[test]
fn a_gap_in_cluster_time_only_fires_timers_that_were_set_after_it() {
    let gate = "steps: { go: { gate: approve, timeout: 1h, else: continue } }";
    let mut played = Played::new(&format!("job: a\ntimeout: 3d\n{gate}\n"));
    played.submit("job: b\nsteps: { nap: { gate: sleep, for: 5s } }\n");
    played.apply(Command::MarkTime { confirms: None, started_at: None });
    played.start("a", &[]).unwrap();
    let right = played.now + Millis::from_secs(60);
    played.now = played.now + Millis::from_secs(2 * 86_400);
    played.start("b", &[]).unwrap();
    played.now = played.now + Millis::from_secs(5);
    played.change(RunChange::Timers { up_to: played.now }).unwrap();
    assert_eq!([played.steps("a.1"), played.steps("b.1")], ["go running", "nap succeeded"]);

    assert_eq!(
        played.apply(Command::SetTime { from: played.now, to: right }).reply,
        Ok(Reply::Done)
    );
    played.now = right;
    let due = Timestamp(1_000_000) + Millis::from_secs(3600);
    assert_eq!(played.state.runs().next_timer(), Some(due));
}

#[test]
fn a_timer_that_spans_a_gap_keeps_its_time_when_the_clock_is_corrected() {
    let mut played = Played::new("job: a\nsteps: { nap: { gate: sleep, for: 3d } }\n");
    played.apply(Command::MarkTime { confirms: None, started_at: None });
    played.start("a", &[]).unwrap();
    let due = played.state.runs().next_timer().unwrap();
    let right = played.now + Millis::from_secs(60);
    played.now = played.now + Millis::from_secs(2 * 86_400);
    let set = played.apply(Command::SetTime { from: played.now, to: right });
    assert_eq!(set.reply, Ok(Reply::Done));
    assert_eq!(played.state.runs().next_timer(), Some(due));
}

#[test]
fn timers_keep_their_time_when_cluster_time_is_set_back() {
    let steps = "steps: { nap: { gate: sleep, for: 5s }, long: { gate: sleep, for: 1h } }";
    let mut played = Played::new(&format!("job: a\ntimeout: 1m\n{steps}\n"));
    played.start("a", &[]).unwrap();
    let from = played.now;
    let to = Timestamp(1000);
    assert_eq!(played.apply(Command::SetTime { from, to }).reply, Ok(Reply::Done));
    played.now = to;
    played.wait(Millis(4999));
    assert_eq!(played.steps("a.1"), "nap running, long running");
    played.wait(Millis(1));
    assert_eq!(played.steps("a.1"), "nap succeeded, long running");
    played.wait(Millis::from_secs(55));
    assert!(!played.run("a.1").active());
}

#[test]
fn runs_overlap_as_their_trigger_says() {
    for (overlap, ended, running) in
        [("queue", 0, 1), ("skip", 0, 1), ("cancel", 1, 0), ("allow", 0, 2)]
    {
        let file =
            format!("job: a\ncommand: x\ntrigger: {{ cron: '@daily', overlap: {overlap} }}\n");
        let mut played = Played::new(&file);
        let due = |expected, next| RunChange::Due {
            job: "a".parse().unwrap(),
            version: 1,
            trigger: 0,
            expected,
            times: expected.into_iter().collect(),
            next: Some(next),
        };
        let days = [1, 2, 3].map(|day| Timestamp(day * 86_400_000));
        assert_eq!(played.change(due(None, days[0])), Ok(Reply::Done));
        assert_eq!(played.change(due(Some(days[0]), days[1])), Ok(Reply::Done));
        // A repeated command is refused.
        assert!(played.change(due(Some(days[0]), days[1])).is_err());
        let first = played.place();
        assert_eq!(first.len(), 1);
        assert_eq!(played.change(due(Some(days[1]), days[2])), Ok(Reply::Done));
        let job = "a".parse().unwrap();
        let count = |played: &Played, is: fn(&Run) -> bool| {
            played.state.runs().of(&job).filter(|run| is(run)).count()
        };
        assert_eq!(count(&played, |run| run.cancelled), ended, "{overlap}");
        assert_eq!(
            count(&played, |run| run.status == RunStatus::Running && !run.cancelled),
            running,
            "{overlap}"
        );
        // The end of the first lets a second one begin.
        played.report(first[0], AllocStatus::Stopped, &[]);
        played.wait(Millis::from_secs(1));
        played.work();
        assert_eq!(played.state.runs().active_of(&job).len(), 0, "{overlap}");
        let total = if overlap == "skip" { 1 } else { 2 };
        assert_eq!(played.state.runs().of(&job).count(), total, "{overlap}");
    }
}

#[test]
fn steps_of_a_group_take_turns() {
    let step = "{ command: x, concurrency: { group: db, max: 2 } }";
    let mut played = Played::new(&format!("job: a\nsteps: {{ one: {step} }}\n"));
    for _ in 0..5 {
        played.start("a", &[]).unwrap();
    }
    for left in [2, 2, 1] {
        let placed = played.place();
        assert_eq!(placed.len(), left);
        placed.into_iter().for_each(|alloc| played.report(alloc, AllocStatus::Complete, &[]));
    }
}

#[test]
fn what_is_paused_waits_and_what_is_cancelled_stops() {
    let mut played =
        Played::new("job: a\nsteps:\n  one: { command: x }\n  two: { needs: one, command: x }\n");
    for _ in 0..3 {
        played.start("a", &[]).unwrap();
    }
    let all = RunSelection { project: Default::default(), job: None, run: None };
    let control =
        |of: &RunSelection, verb| RunChange::Control { of: of.clone(), verb, by: "ann".to_owned() };
    let first = played.place();
    assert_eq!(played.change(control(&all, RunVerb::Pause)), Ok(Reply::Runs { changed: 3 }));
    first.iter().for_each(|alloc| played.report(*alloc, AllocStatus::Complete, &[]));
    assert_eq!(played.place(), []);
    let one = RunSelection { job: Some("a".parse().unwrap()), run: Some(2), ..all.clone() };
    assert_eq!(played.change(control(&one, RunVerb::Resume)), Ok(Reply::Runs { changed: 1 }));
    let second = played.place();
    assert_eq!(second.len(), 1);
    assert_eq!(played.change(control(&all, RunVerb::Cancel)), Ok(Reply::Runs { changed: 3 }));
    assert!(!played.state.alloc(second[0]).unwrap().is_active());
    assert_eq!(played.run("a.1").status, RunStatus::Cancelled);
    assert_eq!(played.run("a.2").status, RunStatus::Running, "until its task has stopped");
    played.report(second[0], AllocStatus::Stopped, &[]);
    assert_eq!(played.run("a.2").status, RunStatus::Cancelled);
    assert_eq!(
        played.change(control(&one, RunVerb::Pause)).unwrap_err().code,
        RejectedCode::Conflict
    );
}

#[test]
fn a_time_out_stops_the_task_and_says_so() {
    let mut played = Played::new("job: a\nsteps: { one: { command: x, timeout: 10s } }\n");
    played.start("a", &[]).unwrap();
    let one = played.place();
    played.wait(Millis::from_secs(60));
    assert!(played.state.alloc(one[0]).unwrap().is_active(), "it has not begun");
    played.report(one[0], AllocStatus::Running, &[]);
    played.wait(Millis::from_secs(11));
    let desired = played.state.alloc(one[0]).unwrap().desired.clone();
    assert_eq!(desired, crate::model::jobs::allocation::Desired::Stop(StopReason::TimedOut));
    played.report(one[0], AllocStatus::Stopped, &[]);
    assert_eq!(
        played.run("a.1").reason.sentence(),
        "one failed: took longer than its timeout of 10s"
    );
}

#[test]
fn a_step_starts_another_job_and_waits_for_it() {
    let mut played = Played::new(
        "job: b\nimage: 'b:1'\n---\njob: inner\ninputs: { x: number }\nsteps: { one: { command: x } }\n---\n\
         job: a\nsteps:\n  first: { job: inner, set: { x: 3 } }\n  \
         second: { needs: first, job: b, set: { image: 'b:${{ run.number }}', environment: { A: 1 } } }\n",
    );
    // The batch job runs by itself first.
    played.apply(Command::StopJob { job: "b".parse().unwrap(), purge: false });
    played.start("a", &[]).unwrap();
    assert_eq!(played.run("inner.1").inputs["x"], Value::Int(3));
    assert_eq!(played.work(), 1);
    assert!(played.steps("a.1").ends_with("second running"));
    let job = played.state.job(&"b".parse().unwrap()).unwrap().clone();
    assert_eq!((job.current().version, job.spec().tasks[0].environment["A"].as_str()), (2, "1"));
    let mut placements = Placements::default();
    let node = "n1".parse().unwrap();
    let previous = None;
    let step = None;
    let row = Placement {
        job: "b".parse().unwrap(),
        version: 2,
        index: 0,
        node,
        ports: vec![],
        gpus: vec![],
        previous,
        step,
    };
    placements.push(row);
    played.apply(Command::Place(Box::new(placements)));
    let alloc = played.state.allocs().last().unwrap().id;
    played.report(alloc, AllocStatus::Complete, &[]);
    assert_eq!(played.run("a.1").status, RunStatus::Succeeded);
}

#[test]
fn events_start_runs_with_their_data() {
    let mut played = Played::new(
        "job: inner\nsteps: { one: { command: x } }\n---\njob: a\ninputs: { from: string }\n\
         trigger: [ { event: completed, job: inner, inputs: { from: '${{ trigger.run }}' } }, \
         { variable: go, inputs: { from: var } } ]\nsteps: { one: { command: x } }\n",
    );
    played.start("inner", &[]).unwrap();
    played.work();
    assert_eq!(played.run("a.1").inputs["from"], "inner.1".into());
    let path =
        crate::model::configuration::variable::VariablePath::try_from("go".to_owned()).unwrap();
    let project = Default::default();
    played.apply(Command::PutVariable { project, path, value: vec![1], if_index: None });
    assert_eq!(played.run("a.2").inputs["from"], "var".into());
}

#[test]
fn old_runs_and_attempts_are_forgotten() {
    let mut played = Played::new("job: a\nsteps: { one: { gate: sleep, for: 1ms } }\n");
    for _ in 0..crate::limits::RUNS_KEPT_PER_JOB + 5 {
        played.start("a", &[]).unwrap();
        played.wait(Millis(1));
    }
    let job = "a".parse().unwrap();
    assert_eq!(played.state.runs().of(&job).count(), crate::limits::RUNS_KEPT_PER_JOB);
    assert_eq!(played.state.runs().of(&job).next().unwrap().id.number, 6);
    played.apply(Command::StopJob { job: job.clone(), purge: true });
    let garbage = Command::CollectGarbage {
        allocs: vec![],
        jobs: vec![job.clone()],
        replies_before: Timestamp(0),
    };
    played.apply(garbage);
    assert_eq!(
        (played.state.runs().of(&job).count(), played.state.runs().workflow_state(&job)),
        (0, None)
    );
}

#[test]
fn thousands_of_cells_that_fail_at_once_are_no_calls_within_each_other() {
    let mut played = Played::new(
        "job: a\nsteps:\n  it:\n    matrix: { i: '${{ 10000 }}' }\n    run: 'true'\n    \
         concurrency: '${{ \"db-\" + matrix.i }}'\n",
    );
    // As in a thread of a server.
    let small = std::thread::Builder::new().stack_size(2 << 20);
    let ended = small.spawn(move || {
        played.start("a", &[]).unwrap();
        played.run("a.1").reason.sentence()
    });
    assert_eq!(ended.unwrap().join().unwrap(), "it failed: 10000 of 10000 cells failed");
}

#[test]
fn workflows_that_start_each_other_come_to_an_end() {
    let steps = |job: &str| {
        let step = |number: u32| format!("  s{number}: {{ job: {job} }}\n");
        (0..4).map(step).collect::<String>()
    };
    let mut played =
        Played::new(&format!("job: a\nsteps:\n{}---\njob: b\nsteps:\n{}", steps("b"), steps("a")));
    played.start("a", &[]).unwrap();
    assert_eq!(played.state.runs().active().count(), 0);
}

#[test]
fn a_paused_run_starts_no_job_and_a_stopped_job_ends_its_step() {
    let mut played = Played::new(
        "job: load\ncommand: work\n---\n\
         job: a\nsteps:\n  first: { run: 'true' }\n  load: { needs: first, job: load, timeout: 1h }\n",
    );
    let stop = Command::StopJob { job: "load".parse().unwrap(), purge: false };
    played.apply(stop.clone());
    let version =
        |played: &Played| played.state.job(&"load".parse().unwrap()).unwrap().current().version;
    let control = |verb| RunChange::Control {
        of: RunSelection { project: ProjectName::default(), job: None, run: None },
        verb,
        by: "ann".to_owned(),
    };
    played.start("a", &[]).unwrap();
    let first = played.place();
    played.change(control(RunVerb::Pause)).unwrap();
    played.report(first[0], AllocStatus::Complete, &[]);
    assert_eq!(
        (played.steps("a.1").as_str(), version(&played)),
        ("first succeeded, load pending", 1)
    );
    played.change(control(RunVerb::Resume)).unwrap();
    assert_eq!(played.steps("a.1"), "first succeeded, load running");
    assert!(played.apply(stop).reply.is_ok());
    assert_eq!(played.run("a.1").reason.sentence(), "load failed: job load was stopped");
    played.start("a", &[]).unwrap();
    played.work();
    played.wait(Millis::from_secs(3601));
    assert_eq!(
        played.run("a.2").reason.sentence(),
        "load failed: took longer than its timeout of 1h"
    );
}

#[test]
fn what_is_being_cancelled_is_not_started_again() {
    let mut played = Played::new(
        "job: a\nsteps:\n  many: { matrix: { i: [1, 2, 3] }, run: 'true' }\n  then: { needs: many, run: 'true' }\n",
    );
    played.start("a", &[]).unwrap();
    let placed = played.place();
    let run: RunId = "a.1".parse().unwrap();
    let of = RunSelection {
        project: ProjectName::default(),
        job: Some(run.job.name.clone()),
        run: Some(1),
    };
    let cancel = RunChange::Control { of, verb: RunVerb::Cancel, by: String::new() };
    played.change(cancel).unwrap();
    let retry = RunChange::Retry { run, from: None, by: String::new() };
    assert_eq!(played.change(retry.clone()).unwrap_err().code, RejectedCode::Conflict);
    placed.into_iter().for_each(|alloc| played.report(alloc, AllocStatus::Failed, &[]));
    played.change(retry).unwrap();
    assert_eq!(played.work(), 4);
    assert_eq!(played.run("a.1").status, RunStatus::Succeeded);
}

#[test]
fn runs_end_when_their_job_becomes_another_kind() {
    let mut played = Played::new("job: a\ncommand: work\ntrigger: { every: 1h }\n");
    played.start("a", &[]).unwrap();
    let placed = played.place();
    played.submit("job: a\ncommand: work\n");
    played.report(placed[0], AllocStatus::Failed, &[]);
    assert_eq!(played.run("a.1").status, RunStatus::Cancelled);
}
