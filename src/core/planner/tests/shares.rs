//! Scenarios and properties of projects: guarantees, maximums, borrowing, and the order of the
//! queue.

use super::*;
use crate::limits::OVERDUE_MS;
use crate::model::jobs::allocation::Desired;
use crate::model::name::ProjectName;
use crate::model::projects::project::{ProjectState, SettingsPatch};
use crate::model::projects::quota::{Measure, QuotaEdit, parse_pairs};
use crate::state::projects::ProjectChange;

fn project(name: &str) -> ProjectName {
    name.parse().unwrap()
}

fn quota(text: &str) -> QuotaEdit {
    let each = parse_pairs(text).unwrap().into_iter();
    each.map(|(measure, amount)| (measure, amount.map(|text| measure.read(text).unwrap())))
        .collect()
}

fn change(name: &str, change: ProjectChange) -> Command {
    Command::ChangeProject { project: project(name), change }
}

pub(super) fn limits(guaranteed: &str, max: &str) -> SettingsPatch {
    SettingsPatch { guaranteed: quota(guaranteed), max: quota(max), ..SettingsPatch::default() }
}

/// A job whose replicas reserve whole cores; `id` is `project/name`.
pub(super) fn cores(id: &str, kind: JobKind, cores: u64, priority: u8) -> JobSpec {
    let id: JobId = id.parse().unwrap();
    let mut spec = JobSpec { project: id.project, priority, ..job(id.name.as_str(), kind) };
    spec.tasks[0].resources.cpu_milli = Some(cores * 1000);
    spec
}

/// A service with one core for each replica.
pub(super) fn work(id: &str, replicas: u32, priority: u8) -> JobSpec {
    cores(id, JobKind::Service { replicas }, 1, priority)
}

impl Cluster {
    pub(super) fn create(&mut self, name: &str, edit: SettingsPatch) {
        let edit = Box::new(edit);
        let by = String::new();
        self.apply(change(name, ProjectChange::Create { edit, inactive: false, by }));
    }

    fn set(&mut self, name: &str, edit: SettingsPatch) -> bool {
        self.ask(change(name, ProjectChange::Set(Box::new(edit))))
    }

    fn run(&mut self, spec: JobSpec) {
        self.submit(spec);
        self.settle();
    }

    pub(super) fn counts<const N: usize>(&self, jobs: [&str; N]) -> [usize; N] {
        jobs.map(|job| self.running(job).len())
    }

    /// Why a job has replicas that are not placed.
    fn why(&self, job: &str) -> String {
        self.plan().unplaced[&job.parse().unwrap()].refusals.to_string()
    }

    fn stopped_for(&self, reason: StopReason) -> Vec<&Arc<Allocation>> {
        self.state.allocs().filter(|alloc| alloc.desired == Desired::Stop(reason)).collect()
    }

    fn lose(&mut self, node: &str) {
        self.silent.insert(node.parse().unwrap());
        self.now = self.now + Millis::from_secs(11);
    }
}

#[test]
fn a_maximum_holds_and_is_named_as_the_reason() {
    let mut cluster = Cluster::new(2);
    cluster.create("shop", limits("none", "cpu=3"));
    cluster.run(work("shop/web", 5, 50));
    assert_eq!(cluster.counts(["shop/web"]), [3]);
    let why = cluster.why("shop/web");
    assert!(why.contains("the quota of project shop is max cpu=3"), "{why}");
    cluster.set("shop", limits("none", "cpu=none,replicas=4"));
    cluster.settle();
    assert_eq!(cluster.counts(["shop/web"]), [4]);
}

#[test]
fn a_maximum_that_is_cut_keeps_what_runs_and_admits_nothing() {
    let mut cluster = Cluster::new(2);
    cluster.run(work("shop/web", 4, 10));
    cluster.set("shop", limits("none", "cpu=2"));
    cluster.run(work("shop/urgent", 1, 90));
    assert_eq!(cluster.counts(["shop/web", "shop/urgent"]), [4, 0]);
    let said = cluster.state.over_quota(&project("shop")).unwrap().sentence();
    assert!(said.contains("cpu=4 is above its max of 2"), "{said}");
}

#[test]
fn at_its_maximum_a_project_preempts_its_own_less_important_work() {
    let mut cluster = Cluster::new(2);
    cluster.create("shop", limits("none", "cpu=3"));
    cluster.run(work("shop/report", 3, 10));
    cluster.run(work("shop/web", 2, 90));
    assert_eq!(cluster.counts(["shop/report", "shop/web"]), [1, 2]);
}

#[test]
fn what_was_borrowed_is_taken_back_whatever_its_priority() {
    let mut cluster = Cluster::new(2);
    cluster.create("shop", limits("cpu=3", "none"));
    cluster.run(work("lab/train", 8, 100));
    assert_eq!(cluster.counts(["lab/train"]), [8], "what is idle may be borrowed");
    cluster.run(work("shop/web", 5, 1));
    assert_eq!(cluster.counts(["lab/train", "shop/web"]), [5, 3]);
    let victims = cluster.stopped_for(StopReason::Reclaimed);
    assert_eq!(victims.len(), 3);
    for victim in victims {
        let has_note =
            |text: &str| victim.notes.iter().any(|note| note.text.sentence().contains(text));
        assert!(has_note("project shop is guaranteed cpu=3"), "{:?}", victim.notes);
    }
}

#[test]
fn the_least_important_and_youngest_go_first() {
    let mut cluster = Cluster::new(1);
    cluster.create("shop", limits("cpu=2", "none"));
    for (name, priority) in [("old", 50), ("trifle", 10), ("young", 50), ("vital", 90)] {
        cluster.run(work(&format!("lab/{name}"), 1, priority));
    }
    let all = ["lab/trifle", "lab/young", "lab/old", "lab/vital"];
    cluster.run(work("shop/web", 1, 50));
    assert_eq!(cluster.counts(all), [0, 1, 1, 1]);
    cluster.run(work("shop/web", 2, 50));
    assert_eq!(cluster.counts(all), [0, 0, 1, 1]);
}

#[test]
fn priorities_decide_only_among_projects_without_quotas() {
    let mut cluster = Cluster::new(1);
    cluster.create("shop", limits("cpu=1", "none"));
    cluster.run(work("shop/web", 2, 1));
    cluster.run(work("blog/web", 2, 1));
    cluster.run(work("lab/train", 4, 100));
    assert_eq!(cluster.counts(["shop/web", "blog/web", "lab/train"]), [2, 0, 2]);
}

#[test]
fn a_guarantee_of_cores_keeps_no_memory_that_another_project_is_guaranteed() {
    let mut cluster = Cluster::new(1);
    cluster.create("lab", limits("cpu=1", "none"));
    cluster.create("shop", limits("cpu=1,memory=4Gi", "none"));
    for (id, gib) in [("lab/train", 7), ("shop/web", 4)] {
        let mut spec = work(id, 1, 50);
        spec.tasks[0].resources.memory = Some(gib << 30);
        cluster.run(spec);
    }
    assert_eq!(cluster.counts(["lab/train", "shop/web"]), [0, 1]);
}

#[test]
fn lost_nodes_shrink_guarantees_in_proportion() {
    let mut cluster = Cluster::new(4);
    cluster.create("shop", limits("cpu=12", "none"));
    cluster.create("lab", limits("cpu=4", "none"));
    assert!(!cluster.set("lab", limits("cpu=5", "none")), "more than the cluster has");
    cluster.run(work("lab/train", 16, 50));
    cluster.run(work("shop/web", 16, 50));
    assert_eq!(cluster.counts(["shop/web", "lab/train"]), [12, 4]);
    cluster.lose("n0");
    cluster.lose("n1");
    cluster.live_through(Millis::from_secs(60));
    assert_eq!(cluster.counts(["shop/web", "lab/train"]), [6, 2]);
}

#[test]
fn what_is_free_is_shared_by_priority_then_by_weight() {
    let mut cluster = Cluster::new(3);
    cluster.create("shop", SettingsPatch { weight: Some(3), ..SettingsPatch::default() });
    for spec in [work("lab/train", 20, 50), work("shop/web", 20, 50), work("blog/web", 4, 60)] {
        cluster.submit(spec);
    }
    cluster.settle();
    assert_eq!(cluster.counts(["blog/web", "shop/web", "lab/train"]), [4, 6, 2]);
}

#[test]
fn of_equals_the_one_that_has_waited_longer_is_first() {
    let mut cluster = Cluster::new(1);
    cluster.run(work("lab/train", 4, 50));
    for name in ["zoo/web", "art/web"] {
        cluster.now = cluster.now + Millis::from_secs(1);
        cluster.run(work(name, 1, 50));
    }
    cluster.run(work("lab/train", 3, 50));
    assert_eq!(cluster.counts(["zoo/web", "art/web"]), [1, 0]);
}

#[test]
fn a_job_that_fits_nowhere_holds_up_nobody() {
    let mut cluster = Cluster::new(1);
    cluster.create("shop", limits("cpu=4", "none"));
    cluster.submit(cores("shop/giant", JobKind::Service { replicas: 1 }, 64, 100));
    cluster.live_through(Millis(2 * OVERDUE_MS));
    cluster.run(work("lab/train", 4, 1));
    assert_eq!(cluster.counts(["shop/giant", "lab/train"]), [0, 4]);
}

#[test]
fn a_large_job_does_not_wait_for_ever_behind_small_ones() {
    let mut cluster = Cluster::new(1);
    let stream = JobKind::Batch { timeout: None, completions: 1000, parallelism: 4, retries: 0 };
    cluster.run(cores("lab/small", stream, 1, 50));
    cluster.run(cores("shop/large", JobKind::once(None), 4, 50));
    let began = cluster.now;
    // One small run ends each minute, so that no more than a core is ever free by itself.
    while cluster.running("shop/large").is_empty() {
        assert!(cluster.now.since(began) < Millis(2 * OVERDUE_MS), "{}", cluster.why("shop/large"));
        cluster.now = cluster.now + Millis::from_secs(60);
        let oldest = cluster.running("lab/small").iter().map(|alloc| alloc.id).min();
        cluster.step(|alloc| {
            if Some(alloc.id) == oldest { AllocStatus::Complete } else { AllocStatus::Running }
        });
        cluster.settle();
    }
    assert!(cluster.now.since(began) >= Millis(OVERDUE_MS), "until then nothing stands idle");
    assert!(cluster.stopped_for(StopReason::Preempted).is_empty());
}

#[test]
fn a_paused_project_places_nothing_and_goes_on_when_started() {
    let mut cluster = Cluster::new(1);
    cluster.run(work("shop/web", 2, 50));
    cluster.apply(change("shop", ProjectChange::Pause { stop: false }));
    cluster.run(work("shop/web", 3, 50));
    assert_eq!(cluster.counts(["shop/web"]), [2]);
    assert!(cluster.why("shop/web").contains("project shop is paused"));
    cluster.apply(change("shop", ProjectChange::Pause { stop: true }));
    cluster.live_through(Millis::from_secs(3600));
    assert_eq!(cluster.counts(["shop/web"]), [0]);
    cluster.apply(change("shop", ProjectChange::Start));
    cluster.settle();
    assert_eq!(cluster.counts(["shop/web"]), [3]);
    assert_eq!(cluster.deployment("shop/web").status, DeploymentStatus::Successful);
}

#[test]
fn exclusive_nodes_run_their_project_and_no_other() {
    let mut cluster = Cluster::new(3);
    let nodes = Some(vec!["attr.zone == a".parse().unwrap()]);
    cluster.create("lab", SettingsPatch { nodes, ..SettingsPatch::default() });
    let nodes_of = |cluster: &Cluster, job| -> BTreeSet<String> {
        cluster.running(job).iter().map(|alloc| alloc.node.to_string()).collect()
    };
    cluster.run(work("lab/train", 2, 50));
    cluster.run(work("shop/web", 10, 50));
    assert_eq!(nodes_of(&cluster, "lab/train"), ["n0".to_owned()].into());
    assert_eq!(nodes_of(&cluster, "shop/web").len(), 3);
    cluster.run(work("shop/web", 0, 50));
    cluster.set("lab", SettingsPatch { exclusive: Some(true), ..SettingsPatch::default() });
    cluster.run(work("shop/web", 10, 100));
    assert_eq!(cluster.counts(["shop/web", "lab/train"]), [8, 2]);
    assert!(cluster.why("shop/web").contains("project lab"), "{}", cluster.why("shop/web"));
}

const TEAMS: [&str; 4] = ["p0", "p1", "p2", "p3"];
const NODES: u32 = 4;

#[derive(Debug, Clone)]
enum Happening {
    Work { team: usize, job: u8, replicas: u32 },
    Quota { team: usize, guaranteed: Option<u64>, max: Option<u64> },
    Project(usize, ProjectChange),
    NodeLost(u32),
    NodeBack(u32),
    Crash(u64),
    Steps(u8),
}

fn happening() -> impl Strategy<Value = Happening> {
    let team = || 0..TEAMS.len();
    let maybe = |upper| prop::option::weighted(0.6, 0..upper);
    let project = prop_oneof![
        2 => Just(ProjectChange::Start),
        1 => any::<bool>().prop_map(|stop| ProjectChange::Pause { stop }),
    ];
    prop_oneof![
        6 => (team(), 0..3_u8, 0..9_u32)
            .prop_map(|(team, job, replicas)| Happening::Work { team, job, replicas }),
        4 => (team(), maybe(9_u64), maybe(14_u64))
            .prop_map(|(team, guaranteed, max)| Happening::Quota { team, guaranteed, max }),
        1 => (team(), project).prop_map(|(team, change)| Happening::Project(team, change)),
        1 => (0..NODES).prop_map(Happening::NodeLost),
        1 => (0..NODES).prop_map(Happening::NodeBack),
        1 => (2..5_u64).prop_map(Happening::Crash),
        5 => (1..5_u8).prop_map(Happening::Steps),
    ]
}

impl Cluster {
    /// A step that exceeds no maximum, and costs no project what it is guaranteed.
    fn fair_step(&mut self, fate: impl Fn(&Allocation) -> AllocStatus) -> bool {
        let before = self.state.clone();
        let busy = self.step(fate);
        self.now = self.now + Millis::from_secs(1);
        for team in TEAMS.map(project) {
            let known = before.projects().get(&team).unwrap();
            let all = || self.state.allocs().filter(|alloc| alloc.job.project == team);
            let new = all().filter(|alloc| before.alloc(alloc.id).is_none()).count() as u64;
            let held = before.projects().held(&team).resources.cpu_milli;
            let max = known.settings.max.get(Measure::Cpu).unwrap_or(u64::MAX);
            assert!(new == 0 || held + new * 1000 <= max, "{team} exceeds its maximum");
            assert!(new == 0 || known.state == ProjectState::Active, "{team} is not active");
            let was_wanted =
                |alloc: &Allocation| before.alloc(alloc.id).is_some_and(|a| a.is_active());
            let reclaimed = Desired::Stop(StopReason::Reclaimed);
            let taken = all().filter(|alloc| alloc.desired == reclaimed && was_wanted(alloc));
            let taken = taken.count() as u64;
            let had = wanted_of(&before, &team);
            assert!(taken == 0 || had - taken >= due(&before, &team), "{team} lost its guarantee");
        }
        busy
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Work { team, job, replicas } => {
                self.submit(work(&format!("p{team}/j{job}"), replicas, 10 + 40 * job));
            }
            Happening::Quota { team, guaranteed, max } => {
                let cpu = |cores: Option<u64>| [(Measure::Cpu, cores.map(|n| n * 1000))].into();
                self.set(
                    TEAMS[team],
                    SettingsPatch {
                        guaranteed: cpu(guaranteed),
                        max: cpu(max),
                        ..SettingsPatch::default()
                    },
                );
            }
            Happening::Project(team, what) => drop(self.apply(change(TEAMS[team], what))),
            Happening::NodeLost(node) => self.lose(&format!("n{node}")),
            Happening::NodeBack(node) => {
                let name: NodeName = format!("n{node}").parse().unwrap();
                self.silent.remove(&name);
                let spec = self.state.node(&name).unwrap().spec.clone();
                self.apply(Command::RegisterNode { spec });
            }
            Happening::Crash(each) => {
                self.fair_step(|alloc| {
                    if alloc.id.0 % each == 0 && alloc.available() {
                        AllocStatus::Failed
                    } else {
                        AllocStatus::Running
                    }
                });
            }
            Happening::Steps(count) => {
                for _ in 0..count {
                    self.fair_step(|_| AllocStatus::Running);
                }
            }
        }
    }
}

fn wanted_of(state: &State, team: &ProjectName) -> u64 {
    state.allocs().filter(|alloc| alloc.job.project == *team && alloc.is_active()).count() as u64
}

/// The whole cores that a project is guaranteed with the nodes that are ready.
fn due(state: &State, team: &ProjectName) -> u64 {
    let of = |team: &ProjectName| {
        state.projects().get(team).unwrap().settings.guaranteed.get(Measure::Cpu).unwrap_or(0)
    };
    let all: u64 = TEAMS.map(project).iter().map(of).sum();
    let has = 4000 * state.nodes().filter(|node| node.state == NodeState::Ready).count() as u64;
    of(team) * has.min(all) / all.max(1) / 1000
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn guarantees_and_maximums_hold_whatever_happens(
        happenings in prop::collection::vec(happening(), 1..40),
    ) {
        let mut cluster = Cluster::new(NODES);
        TEAMS.into_iter().for_each(|team| cluster.create(team, SettingsPatch::default()));
        happenings.into_iter().for_each(|happening| cluster.happen(happening));
        // Beyond the delays after failures, and the probation of nodes.
        for _ in 0..4 {
            let busy = (0..200).take_while(|_| cluster.fair_step(|_| AllocStatus::Running));
            prop_assert!(busy.count() < 200, "it never comes to rest");
            cluster.now = cluster.now + Millis(OVERDUE_MS);
        }
        let state = &cluster.state;
        let running: u64 = TEAMS.map(project).iter().map(|team| wanted_of(state, team)).sum();
        let is_full = running * 1000 == state.capacity().cpu_milli;
        for team in TEAMS.map(project) {
            let known = state.projects().get(&team).unwrap();
            let asked: u64 = state.jobs_of(&team).map(|(_, job)| u64::from(job.replicas())).sum();
            let may = known.settings.max.get(Measure::Cpu).map_or(asked, |max| asked.min(max / 1000));
            let has = wanted_of(state, &team);
            if known.state == ProjectState::Active {
                prop_assert!(has >= may.min(due(state, &team)), "{team} lacks its guarantee");
                prop_assert!(has >= may || is_full, "{team} waits beside idle cores");
            }
        }
    }
}
