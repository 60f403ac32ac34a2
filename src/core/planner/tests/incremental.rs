//! The incremental planner: bounded passes in the queue's order, and no forgotten job.

use super::shares::{cores, limits, work};
use super::*;
use crate::jobfile::{Format, read};
use crate::model::jobs::placement::AvoidRule;
use crate::model::nodes::constraint::NodeProperty;
use crate::state::runs::RunChange;

/// A cluster with a planner that is kept. Its agents report only when a test says so.
pub(super) struct Leader {
    pub(super) cluster: Cluster,
    pub(super) planner: Planner,
}

impl Leader {
    pub(super) fn new(nodes: u32) -> Self {
        Self { cluster: Cluster::new(nodes), planner: Planner::default() }
    }

    pub(super) fn submit(&mut self, spec: JobSpec) {
        self.cluster.now = self.cluster.now + Millis(1);
        self.cluster.submit(spec);
    }

    fn join(&mut self, name: &str) {
        self.cluster.apply(Command::RegisterNode { spec: Node::example(name).spec });
    }

    fn plan(&mut self) -> Option<Plan> {
        let state = &self.cluster.state;
        let now = self.cluster.now;
        let inputs = PlanInputs { now, ..PlanInputs::default() };
        self.planner.observe(state, now);
        self.planner.is_due(now).then(|| self.planner.plan(state, &inputs))
    }

    /// Applies a pass, if one is due, and returns the number of its jobs.
    fn pass(&mut self) -> Option<usize> {
        for command in self.plan()?.commands {
            self.cluster.apply(command);
        }
        Some(self.planner.scope().jobs.len())
    }

    /// Plans until nothing is due, and returns the number of planned jobs.
    pub(super) fn settle(&mut self) -> usize {
        let passes: Vec<usize> = std::iter::from_fn(|| self.pass()).take(200).collect();
        assert!(passes.len() < 200, "the planner does not converge");
        passes.iter().sum()
    }

    /// Reports the end of all allocations that are being stopped.
    pub(super) fn confirm_stops(&mut self) {
        let state = self.cluster.state.clone();
        for alloc in state.allocs().filter(|alloc| !alloc.ended() && !alloc.is_active()) {
            let reports = vec![AllocReport {
                id: alloc.id,
                generation: alloc.grant.generation,
                status: AllocStatus::Stopped,
                health: Health::Unknown,
                ready: false,
                tasks: Default::default(),
                message: String::new(),
                kind: None,
            }];
            let node = alloc.node.clone();
            let agent_id = state.node(&alloc.node).unwrap().agent_id;
            self.cluster.apply(Command::ReportAllocs { node, agent_id, reports });
        }
    }

    pub(super) fn stop(&mut self, job: &str) -> usize {
        self.cluster.apply(Command::StopJob { job: job.parse().unwrap(), purge: false });
        let planned = self.settle();
        self.confirm_stops();
        planned + self.settle()
    }
}

/// A service of which a node holds 400 replicas.
fn tiny(id: &str, replicas: u32) -> JobSpec {
    let mut spec = work(id, replicas, 50);
    spec.tasks[0].ports.clear();
    spec.tasks[0].resources.cpu_milli = Some(10);
    spec.tasks[0].resources.memory = Some(8 << 20);
    spec
}

#[test]
fn only_the_first_of_equal_waiting_jobs_are_planned() {
    let mut leader = Leader::new(1);
    (0..300).for_each(|i| leader.submit(work(&format!("j{i}"), 1, 50)));
    leader.settle();
    let planned = leader.stop("j0");
    assert!(planned < 40, "{planned}");
    assert_eq!(leader.cluster.counts(["j4", "j5"]), [1, 0]);
}

#[test]
fn jobs_that_are_too_large_for_the_freed_node_are_not_planned() {
    let mut leader = Leader::new(1);
    (0..4).for_each(|i| leader.submit(work(&format!("j{i}"), 1, 50)));
    (1..40).for_each(|i| leader.submit(cores(&format!("big{i}"), JobKind::once(None), 3, i)));
    leader.settle();
    assert!(leader.stop("j0") < 10);
}

#[test]
fn a_younger_shape_does_not_overtake_jobs_outside_the_pass() {
    let mut leader = Leader::new(0);
    (0..12).for_each(|i| leader.submit(work(&format!("j{i}"), 1, 50)));
    leader.submit(tiny("young", 1));
    leader.settle();
    ["a", "b", "c"].into_iter().for_each(|node| leader.join(node));
    leader.settle();
    assert_eq!(leader.cluster.counts(["j11", "young"]), [1, 0]);
}

#[test]
fn a_backlog_takes_several_passes_and_small_jobs_are_served_meanwhile() {
    let mut leader = Leader::new(40);
    (0..7).for_each(|i| leader.submit(tiny(&format!("j{i}"), 1000)));
    leader.submit(tiny("small", 1));
    leader.pass();
    assert_eq!(leader.cluster.counts(["j0", "j6", "small"]), [1000, 0, 1]);
    assert_eq!(leader.settle(), 3, "large jobs are not planned for their own placements");
    assert_eq!(leader.cluster.counts(["j6"]), [1000]);
}

/// Submits jobs that fill a pass, and fit on no node.
fn submit_oversized(leader: &mut Leader) {
    for size in 5..10 {
        leader.submit(cores(&format!("big{size}"), JobKind::Service { replicas: 1000 }, size, 50));
    }
}

#[test]
fn jobs_that_fit_nowhere_do_not_starve_those_behind_them() {
    let mut leader = Leader::new(1);
    submit_oversized(&mut leader);
    leader.submit(work("web", 1, 50));
    for _ in 0..6 {
        leader.planner.mark_all();
        leader.pass();
    }
    assert_eq!(leader.cluster.counts(["web"]), [1]);
}

#[test]
fn jobs_that_fit_nowhere_do_not_let_a_lower_priority_overtake() {
    let mut leader = Leader::new(1);
    leader.cluster.create("team", limits("none", "cpu=8"));
    submit_oversized(&mut leader);
    leader.submit(work("web", 4, 50));
    leader.submit(work("team/low", 4, 10));
    leader.settle();
    assert_eq!(leader.cluster.counts(["web", "team/low"]), [4, 0]);
}

#[test]
fn a_large_matrix_is_placed_without_a_delay_between_passes() {
    let mut leader = Leader::new(0);
    for i in 0..20 {
        let mut spec = Node::example(&format!("n{i}")).spec;
        spec.resources = spec.resources.times(100);
        leader.cluster.apply(Command::RegisterNode { spec });
    }
    let text = "{ job: w, steps: { a: { image: a, matrix: { i: '${{ 2100 }}' } } } }";
    let spec = read(text, Format::Yaml).unwrap().remove(0);
    let job = spec.id();
    let (inputs, trigger, by) = Default::default();
    leader.submit(spec);
    let start = RunChange::Start { job, inputs, trigger, by };
    leader.cluster.apply(Command::ChangeRuns(Box::new(start)));
    leader.settle();
    assert_eq!(leader.cluster.counts(["w"]), [2100]);
}

#[test]
fn a_quota_does_not_keep_a_job_from_freed_capacity() {
    let mut leader = Leader::new(1);
    leader.cluster.create("team", limits("none", "cpu=8"));
    leader.submit(work("hog", 4, 50));
    leader.settle();
    leader.submit(work("team/web", 1, 50));
    leader.settle();
    assert_eq!(leader.cluster.counts(["team/web"]), [0]);
    leader.stop("hog");
    assert_eq!(leader.cluster.counts(["team/web"]), [1]);
}

#[test]
fn the_end_of_a_replica_unblocks_the_job_that_it_avoided() {
    let mut leader = Leader::new(1);
    let mut db = work("db", 1, 50);
    db.placement.avoid.push(AvoidRule { job: "web".parse().unwrap(), by: NodeProperty::Name });
    for spec in [db, work("web", 1, 50), work("other", 1, 50)] {
        leader.submit(spec);
        leader.settle();
    }
    assert_eq!(leader.cluster.counts(["web", "other"]), [0, 1]);
    leader.stop("db");
    assert_eq!(leader.cluster.counts(["web"]), [1]);
}

#[test]
fn a_lost_plan_is_repeated_and_a_deadline_survives_other_passes() {
    let mut leader = Leader::new(1);
    leader.submit(work("web", 1, 50));
    assert!(!leader.plan().unwrap().commands.is_empty());
    leader.planner.retry();
    leader.settle();
    assert_eq!(leader.cluster.counts(["web"]), [1]);
    let deadline = leader.cluster.plan().replan_at;
    leader.submit(work("db", 1, 50));
    leader.settle();
    assert_eq!(leader.planner.due_at(), Some(deadline.unwrap()));
}

/// What happens, to which job, its replicas, cores and extra priority, and whether passes follow.
type Change = (u8, u8, u32, u64, u8, bool);

/// Fails if a full pass places a replica although the incremental planner has nothing due.
fn assert_no_job_is_forgotten(changes: Vec<Change>) {
    let mut leader = Leader::new(2);
    leader.cluster.create("team", limits("cpu=2", "cpu=4"));
    for (step, (what, n, replicas, size, priority, plans)) in changes.into_iter().enumerate() {
        let name = if n < 9 { format!("j{n}") } else { format!("team/j{n}") };
        let job: JobId = name.parse().unwrap();
        let node: NodeName = "n0".parse().unwrap();
        let mut spec = cores(&name, JobKind::Service { replicas }, size, 50 + priority);
        match what {
            0 => spec.placement.max_per_node = Some(1),
            1 if (1..9).contains(&n) => spec.placement.with.push(numbered(0)),
            2 if (1..9).contains(&n) => {
                spec.placement.avoid.push(AvoidRule { job: numbered(0), by: NodeProperty::Name });
            }
            3 => {
                let completions = replicas;
                let parallelism = replicas;
                spec.kind = JobKind::Batch { timeout: None, completions, parallelism, retries: 0 };
                spec.placement.gang = true;
            }
            _ => {}
        }
        let command = match what {
            0..=5 => Some(Command::SubmitJob { spec: Arc::new(spec), if_version: None }),
            6 => Some(Command::ScaleJob { job, replicas }),
            7 | 8 => Some(Command::StopJob { job, purge: what == 7 }),
            9 => Some(Command::SetEligibility { node, eligible: priority == 0 }),
            10 => Some(Command::RegisterNode { spec: Node::example(&format!("m{step}")).spec }),
            _ => None,
        };
        if let Some(command) = command {
            leader.cluster.ask(command);
        } else if what == 11 {
            (0..6).for_each(|i| leader.submit(work(&format!("s{step}-{i}"), 1, 50)));
        } else {
            leader.confirm_stops();
        }
        if plans {
            leader.settle();
            let commands = leader.cluster.plan().commands;
            assert!(!commands.iter().any(|c| matches!(c, Command::Place(_))), "{:?}", commands);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn when_nothing_is_due_a_full_pass_places_nothing(
        changes in prop::collection::vec((0..14_u8, 0..12_u8, 1..4_u32, 1..4_u64, 0..2_u8, any::<bool>()), 1..40),
    ) {
        assert_no_job_is_forgotten(changes);
    }
}

#[test]
fn capacity_that_an_update_no_longer_waits_for_goes_to_a_refused_job() {
    assert_no_job_is_forgotten(vec![
        (0, 0, 2, 2, 0, true),
        (0, 0, 2, 3, 0, true),
        (11, 0, 1, 1, 0, true),
        (0, 1, 1, 2, 1, true),
    ]);
}

#[test]
fn a_system_job_behind_many_changed_jobs_comes_before_a_lower_priority() {
    let mut leader = Leader::new(1);
    let job = |keys: &str| super::scheduling::spec_of(keys);
    (0..600).for_each(|at| leader.submit(job(&format!("job: a{at}, replicas: 0"))));
    leader.submit(job("job: low, replicas: 4, priority: 10, resources: { cpu: 1 }"));
    leader.submit(job("job: system, per: node, priority: 90, resources: { cpu: 1 }"));
    leader.settle();
    assert_eq!(["system", "low"].map(|job| leader.cluster.running(job).len()), [1, 3]);
}
