//! Scenarios of defaults that protect data: host paths, migrations, reschedules and single runs.

use super::*;
use crate::model::jobs::allocation::Desired;
use crate::model::jobs::dependency::{Dependency, DependencyCondition};
use crate::model::jobs::job::{LegacyEnvironment, ReschedulePolicy, VolumeSource};
use crate::model::runs::run::RunStatus;
use crate::state::JobOutcome;
use crate::state::deployments::releases::{ReleaseChange, ReleaseSubmission};
use crate::state::runs::RunChange;

fn id(name: &str) -> JobId {
    name.parse().unwrap()
}

fn parsed(keys: &str) -> JobSpec {
    let image = if keys.contains("steps:") { "" } else { "image: 'a:1', " };
    let file = format!("{{ {image}{keys} }}");
    orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0)
}

fn submission(spec: JobSpec) -> Command {
    Command::SubmitJob { spec: spec.into(), if_version: None }
}

fn with_content(mut spec: JobSpec, content: &str) -> JobSpec {
    spec.tasks[0].command = vec![content.into()];
    spec
}

fn ids(cluster: &Cluster, job: &str) -> Vec<AllocId> {
    cluster.running(job).iter().map(|alloc| alloc.id).collect()
}

/// Lets time pass, in which all that is placed keeps running.
fn pass(cluster: &mut Cluster, seconds: u64) {
    for _ in 0..seconds / 5 {
        cluster.now = cluster.now + Millis::from_secs(5);
        cluster.ask(Command::ChangeRuns(Box::new(RunChange::Timers { up_to: cluster.now })));
        cluster.step(|_| AllocStatus::Running);
    }
}

/// `keys` are those of the mount, and `more` those of the job.
fn db(path: &str, keys: &str, more: &str) -> JobSpec {
    let mut spec = parsed(&format!(
        "job: db, replicas: 1, volumes: [{{ source: /srv, target: /d, {keys} }}], {more}"
    ));
    spec.tasks[0].volumes[0].source = VolumeSource::Path(path.into());
    spec
}

/// Adds two nodes that allow all host paths.
fn with_volume_roots(mut cluster: Cluster) -> Cluster {
    for name in ["n0", "n1"] {
        let mut spec = Node::example(name).spec;
        spec.volume_roots = ["/".into()].into();
        cluster.apply(Command::RegisterNode { spec });
    }
    cluster
}

/// Whether an update and a restart of `db` each run the new replica beside the old one.
fn overlaps(cluster: &mut Cluster, spec: JobSpec) -> [bool; 2] {
    let update = submission(with_content(spec, &format!("at-{}", cluster.now.0)));
    [update, Command::RestartJob { job: id("db") }].map(|command| {
        let before = ids(cluster, "db");
        cluster.apply(command);
        let mut has_overlapped = false;
        for _ in 0..12 {
            pass(cluster, 5);
            has_overlapped |= cluster.state.live_of(&id("db")).count() > 1;
        }
        let after = ids(cluster, "db");
        assert!(after.len() == 1 && after != before, "{before:?} became {after:?}");
        has_overlapped
    })
}

#[test]
fn a_service_with_data_in_a_host_path_is_stop_first() {
    for (path, keys, more, stops_first) in [
        ("/srv/db", "", "", true),
        ("/tmp/../srv", "", "", true),
        ("/tmpdata", "", "", true),
        ("/srv/db", "", "update: { order: start-first }", false),
        ("/srv/db", "read_only: true", "", false),
        ("/srv/db", "disposable: true", "", false),
        ("/var/run/docker.sock", "", "", false),
        ("/tmp/x", "", "", false),
    ] {
        let mut cluster = with_volume_roots(Cluster::new(0));
        let spec = db(path, keys, more);
        cluster.submit(spec.clone());
        pass(&mut cluster, 60);
        assert_eq!(overlaps(&mut cluster, spec), [!stops_first; 2], "{path} {keys} {more}");
    }
}

#[test]
fn a_stored_service_with_a_host_path_becomes_stop_first_and_keeps_its_replica() {
    let mut cluster = with_volume_roots(Cluster::of_format(5, 0));
    let spec = db("/srv/db", "", "");
    cluster.submit(spec.clone());
    pass(&mut cluster, 60);
    assert_eq!(overlaps(&mut cluster, spec.clone()), [true; 2]);
    let before = ids(&cluster, "db");
    cluster.upgrade();
    pass(&mut cluster, 60);
    assert_eq!(ids(&cluster, "db"), before);
    assert!(cluster.state.job(&id("db")).unwrap().must_stop_first());
    assert_eq!(overlaps(&mut cluster, spec), [false; 2]);
}

fn migrate(content: &str) -> JobSpec {
    with_content(job("migrate", JobKind::once(Some(Millis::from_secs(400)))), content)
}

fn web(content: &str) -> JobSpec {
    let mut spec = with_content(service("web", 1), content);
    let until = DependencyCondition::Completed;
    spec.depends_on.push(Dependency { job: id("migrate"), until, optional: false, restart: false });
    spec
}

fn release<const N: usize>(specs: [JobSpec; N], removes: &[&str]) -> Command {
    let specs = specs.into_iter().map(Arc::new).collect();
    let removes = removes.iter().map(|name| id(name)).collect();
    ReleaseChange::Submit(ReleaseSubmission {
        specs,
        removes,
        atomic: false,
        by: "ann".into(),
        ..Default::default()
    })
    .into()
}

/// The content of each running allocation.
fn contents<'c>(cluster: &'c Cluster, name: &str) -> Vec<&'c str> {
    let specs = cluster.running(name).into_iter().map(|one| cluster.state.spec_of(one).unwrap());
    specs.map(|spec| spec.tasks[0].command[0].as_str()).collect()
}

fn complete_migration(cluster: &mut Cluster) {
    let run = Allocation::clone(cluster.running("migrate")[0]);
    cluster.report(&run, |report| (report.status, report.ready) = (AllocStatus::Complete, false));
    pass(cluster, 60);
}

/// Release `one` serves, and the migration of `two` runs in the allocation that is returned.
fn migrating(mut cluster: Cluster) -> (Cluster, AllocId) {
    cluster.apply(release([migrate("one"), web("one")], &[]));
    pass(&mut cluster, 20);
    complete_migration(&mut cluster);
    cluster.apply(release([migrate("two"), web("two")], &[]));
    pass(&mut cluster, 20);
    assert_eq!([contents(&cluster, "migrate"), contents(&cluster, "web")], [["two"], ["one"]]);
    let run = ids(&cluster, "migrate")[0];
    (cluster, run)
}

#[test]
fn a_running_migration_ends_before_what_replaces_it_starts() {
    let as_service = with_content(service("migrate", 1), "three");
    for (change, next) in [
        (release([migrate("three"), web("three")], &[]), "three"),
        (Command::RestartJob { job: id("migrate") }, "two"),
        (Command::RollbackJob { job: id("migrate"), to: Some(1) }, "one"),
        (release([as_service, service("web", 1)], &[]), "three"),
    ] {
        let (mut cluster, run) = migrating(Cluster::new(2));
        cluster.apply(change.clone());
        pass(&mut cluster, 60);
        assert_eq!(ids(&cluster, "migrate"), [run], "{change:?}");
        complete_migration(&mut cluster);
        assert_eq!(contents(&cluster, "migrate"), [next], "{change:?}");
    }
}

#[test]
fn a_migration_of_a_compose_file_finishes_also_if_its_dependents_are_not_submitted() {
    for (is_compose, running) in [(true, "one"), (false, "two")] {
        let mut cluster = Cluster::new(2);
        for content in ["one", "two"] {
            let mut spec = migrate(content);
            spec.tasks[0].legacy_environment = is_compose.then_some(LegacyEnvironment::Compose);
            cluster.apply(submission(spec));
            pass(&mut cluster, 30);
        }
        assert_eq!(contents(&cluster, "migrate"), [running]);
    }
}

#[test]
fn a_migration_whose_agent_has_not_reported_its_start_is_not_stopped() {
    let mut cluster = Cluster::new(2);
    cluster.apply(release([migrate("one"), web("one")], &[]));
    let plan_without_agents = |cluster: &mut Cluster| {
        cluster.plan().commands.into_iter().for_each(|command| drop(cluster.apply(command)));
        Vec::from_iter(cluster.state.live_of(&id("migrate")).map(|run| run.desired.clone()))
    };
    assert_eq!(plan_without_agents(&mut cluster), [Desired::Run]);
    cluster.apply(release([migrate("two"), web("two")], &[]));
    assert_eq!(plan_without_agents(&mut cluster), [Desired::Run]);
}

#[test]
fn the_success_of_an_earlier_migration_starts_no_later_dependent() {
    let (mut cluster, run) = migrating(Cluster::new(2));
    cluster.apply(release([migrate("three"), web("three")], &[]));
    pass(&mut cluster, 20);
    assert_eq!(ids(&cluster, "migrate"), [run]);
    complete_migration(&mut cluster);
    assert_eq!(contents(&cluster, "web"), ["one"]);
    complete_migration(&mut cluster);
    assert_eq!(contents(&cluster, "web"), ["three"]);
}

#[test]
fn a_migration_that_a_release_removes_finishes_its_run() {
    for removal in [
        release([service("web", 1)], &["migrate"]),
        release([service("site", 1)], &["migrate", "web"]),
    ] {
        for is_upgraded in [false, true] {
            let (mut cluster, run) = migrating(Cluster::of_format(5, 2));
            if is_upgraded {
                cluster.upgrade();
            }
            cluster.apply(removal.clone());
            pass(&mut cluster, 120);
            assert!(cluster.state.job(&id("migrate")).unwrap().stopped, "{removal:?}");
            assert_eq!(ids(&cluster, "migrate") == [run], is_upgraded, "{removal:?}");
            if is_upgraded {
                complete_migration(&mut cluster);
            }
            assert!(cluster.running("migrate").is_empty(), "{removal:?}");
        }
    }
}

#[test]
fn a_stop_and_its_timeout_end_a_migration_that_was_left_to_finish() {
    for change in
        [release([migrate("three"), web("three")], &[]), release([service("web", 1)], &["migrate"])]
    {
        for reason in [StopReason::JobStopped, StopReason::TimedOut] {
            let (mut cluster, run) = migrating(Cluster::new(2));
            cluster.apply(change.clone());
            pass(&mut cluster, 120);
            assert_eq!(ids(&cluster, "migrate"), [run], "{change:?}");
            if reason == StopReason::JobStopped {
                cluster.apply(Command::StopJob { job: id("migrate"), purge: false });
                pass(&mut cluster, 5);
            } else {
                pass(&mut cluster, 280);
            }
            let desired = &cluster.state.alloc(run).unwrap().desired;
            assert_eq!(*desired, Desired::Stop(reason), "{change:?}");
        }
    }
}

/// Whether `web` is still placed again after far more than 50 crashes within a day.
fn outlasts_crashes(mut cluster: Cluster) -> bool {
    pass(&mut cluster, 60);
    let mut attempts = BTreeSet::new();
    for _ in 0..200 {
        cluster.step(|_| AllocStatus::Failed);
        attempts.extend(cluster.state.replica(&id("web"), 0).map(|alloc| alloc.id));
        cluster.now = cluster.now + Millis::from_secs(200);
    }
    assert!(attempts.len() >= 50, "{}", attempts.len());
    !cluster.state.replica(&id("web"), 0).unwrap().gave_up
}

#[test]
fn a_crashing_service_never_gives_up() {
    let mut cluster = Cluster::new(2);
    cluster.submit(parsed("job: web, replicas: 1"));
    assert!(outlasts_crashes(cluster));
}

#[test]
fn a_stored_service_loses_its_limit_of_reschedules_and_its_file_stays_unchanged() {
    let file = parsed("job: web, replicas: 1");
    for is_upgraded in [false, true] {
        let mut cluster = Cluster::of_format(5, 2);
        cluster.submit(JobSpec { reschedule: ReschedulePolicy::default(), ..file.clone() });
        pass(&mut cluster, 60);
        if is_upgraded {
            cluster.upgrade();
            let reply = cluster.apply(submission(file.clone()));
            assert_eq!(reply, Reply::Job { version: 1, changed: false });
        }
        assert_eq!(outlasts_crashes(cluster), is_upgraded);
    }
}

const TRIGGER: &str = "trigger: { webhook: true }";
const STEPS: &str = "steps: { charge: { image: 'a:1' } }";

/// Starts the batch job `bills`, and returns its run a minute after that has lost its node.
fn lose_run(cluster: &mut Cluster, keys: &str) -> Allocation {
    cluster.submit(parsed(&format!("job: bills, {keys}")));
    if cluster.state.job(&id("bills")).unwrap().spec().workflow.is_some() {
        let trigger = BTreeMap::from([("kind".to_owned(), "hand".into())]);
        let start =
            RunChange::Start { job: id("bills"), inputs: BTreeMap::new(), trigger, by: "a".into() };
        cluster.apply(Command::ChangeRuns(Box::new(start)));
    }
    pass(cluster, 20);
    let run = Allocation::clone(cluster.running("bills")[0]);
    cluster.silent.insert(run.node.clone());
    pass(cluster, 60);
    assert_eq!(cluster.state.node(&run.node).unwrap().state, NodeState::Lost);
    run
}

fn placements(cluster: &Cluster) -> usize {
    cluster.state.allocs_of(&id("bills")).count()
}

#[test]
fn a_run_without_retries_continues_if_its_lost_node_returns() {
    for keys in ["", TRIGGER, STEPS] {
        let mut cluster = Cluster::new(4);
        let run = lose_run(&mut cluster, keys);
        pass(&mut cluster, 200);
        cluster.silent.clear();
        let spec = cluster.state.node(&run.node).unwrap().spec.clone();
        cluster.apply(Command::RegisterNode { spec });
        pass(&mut cluster, 200);
        assert_eq!((ids(&cluster, "bills"), placements(&cluster)), (vec![run.id], 1), "{keys}");
    }
}

#[test]
fn a_run_without_retries_fails_if_its_node_stays_lost() {
    for keys in ["", TRIGGER, STEPS] {
        let mut cluster = Cluster::new(4);
        lose_run(&mut cluster, keys);
        pass(&mut cluster, 300);
        assert_eq!(placements(&cluster), 1, "{keys}");
        if !keys.is_empty() {
            let run = cluster.state.runs().get(&"bills.1".parse().unwrap()).unwrap();
            assert_eq!(run.status, RunStatus::Failed);
        } else {
            assert_eq!(cluster.state.job(&id("bills")).unwrap().outcome, Some(JobOutcome::Failed));
        }
    }
}

#[test]
fn a_lost_run_is_placed_again_if_its_file_allows_that_or_at_format_5() {
    for (format, keys) in [
        (FORMAT, "retries: 1"),
        (FORMAT, "disconnect: { replace_after: 20s }"),
        (FORMAT, &format!("{TRIGGER}, retries: 1")),
        (FORMAT, "steps: { charge: { image: 'a:1', retry: 1 } }"),
        (5, ""),
        (5, TRIGGER),
        (5, STEPS),
    ] {
        let mut cluster = Cluster::of_format(format, 4);
        let run = lose_run(&mut cluster, keys);
        let running = ids(&cluster, "bills");
        assert!(running.len() == 1 && running != [run.id], "{format} {keys}: {running:?}");
    }
}

#[test]
fn a_renamed_migration_waits_for_the_run_under_its_earlier_name() {
    let (mut cluster, run) = migrating(Cluster::new(2));
    let renamed = JobSpec { name: "schema".parse().unwrap(), ..migrate("three") };
    let mut next = web("three");
    next.depends_on[0].job = id("schema");
    cluster.apply(release([renamed, next], &["migrate"]));
    pass(&mut cluster, 60);
    assert_eq!((ids(&cluster, "migrate"), ids(&cluster, "schema")), (vec![run], vec![]));
    complete_migration(&mut cluster);
    assert_eq!(ids(&cluster, "schema").len(), 1);
}
