//! Scenarios of releases: their ends, their removals, their undo, and what overlaps with them.

mod returns;
mod schedules;
mod undo_table;

use super::*;
use crate::model::deployments::release::{
    Release, ReleaseEnd, ReleaseId, RemovalCause, RemovalStatus,
};
use crate::model::images::image::ImageUpdate;
use crate::model::jobs::dependency::{Dependency, DependencyCondition};
use crate::model::jobs::job::{Device, TaskRuntime, VolumeMount, VolumeSource};
use crate::model::projects::project::SettingsPatch;
use crate::model::projects::quota::Measure;
use crate::model::proxies::expose::{ExposeSpec, Mode};
use crate::model::values::checkout::Checkout;
use crate::planner::releases::due_removals;
use crate::state::JobOutcome;
use crate::state::deployments::releases::{ReleaseChange, ReleaseSubmission, UndoRefusal};
use crate::state::projects::ProjectChange;

fn id(name: &str) -> JobId {
    name.parse().unwrap()
}

fn numbered_release(number: u64) -> ReleaseId {
    ReleaseId { project: Default::default(), number }
}

/// Its code decides what the agents report: `crash` fails, and `slow` does not get on.
fn with_code(mut spec: JobSpec, code: &str) -> JobSpec {
    spec.tasks[0].command = vec![code.to_owned()];
    spec
}

fn app(name: &str, code: &str) -> JobSpec {
    with_code(service(name, 1), code)
}

fn migration(code: &str) -> JobSpec {
    with_code(job("migrate", JobKind::once(None)), code)
}

fn migrated(mut spec: JobSpec) -> JobSpec {
    let until = DependencyCondition::Completed;
    spec.depends_on.push(Dependency { job: id("migrate"), until, optional: false, restart: false });
    spec
}

fn application(migrate: &str, web: &str, worker: &str) -> Vec<JobSpec> {
    vec![migrated(app("web", web)), migrated(app("worker", worker)), migration(migrate)]
}

fn exposed(mut spec: JobSpec) -> JobSpec {
    let hosts = vec!["shop.example".parse().unwrap()];
    spec.expose
        .insert("http".parse().unwrap(), ExposeSpec { hosts, ..ExposeSpec::new(Mode::Http) });
    spec
}

fn with_image(mut spec: JobSpec, image: &str) -> JobSpec {
    let image = image.to_owned();
    spec.tasks[0].runtime = TaskRuntime::Docker { image, pull: Default::default(), registry: None };
    spec
}

fn with_port(mut spec: JobSpec) -> JobSpec {
    spec.tasks[0].ports[0].host = Some(8080);
    spec
}

fn mounting(mut spec: JobSpec, source: VolumeSource, read_only: bool) -> JobSpec {
    spec.tasks[0].volumes.push(VolumeMount { source, target: "/data".into(), read_only });
    spec
}

struct Shop(Cluster);

impl Shop {
    fn new(nodes: u32) -> Self {
        Self(Cluster::new(nodes))
    }

    fn submit(&mut self, specs: Vec<JobSpec>, removes: &[&str], atomic: bool) {
        let specs = specs.into_iter().map(Arc::new).collect();
        let removes = removes.iter().map(|name| id(name)).collect();
        let submission =
            ReleaseSubmission { specs, removes, atomic, by: "ann".into(), ..Default::default() };
        self.0.apply(ReleaseChange::Submit(submission).into());
    }

    /// As `orch run` submits jobs without a flag.
    fn ship(&mut self, specs: Vec<JobSpec>, more: ReleaseSubmission) {
        let specs = specs.into_iter().map(Arc::new).collect();
        let submission = ReleaseSubmission { specs, undoes_by_default: true, ..more };
        self.0.apply(ReleaseChange::Submit(submission).into());
        self.settle();
    }

    fn deploy(&mut self, specs: Vec<JobSpec>) {
        self.ship(specs, ReleaseSubmission::default());
    }

    /// As `orch run --build` does, for jobs with the image `app`.
    fn build(&mut self, mut specs: Vec<JobSpec>, number: u8) {
        super::pushed_images::push(&mut self.0, "app", number, "amd64");
        let image = self.0.state.pushed_images().named(&Default::default(), "app").unwrap().clone();
        for spec in &mut specs {
            let pushed = vec![("app".to_owned(), image.clone())];
            spec.image_update = Some(ImageUpdate { pushed, ..ImageUpdate::default() }.into());
        }
        let built = [(Default::default(), [("app:latest".to_owned(), image)].into())].into();
        let checkout = Checkout::new(&format!("{number:040}"), "Add coupons", false).ok();
        self.ship(specs, ReleaseSubmission { built, checkout, ..Default::default() });
    }

    fn live(&self) -> Vec<u64> {
        let all = self.0.state.releases().all();
        all.filter(|release| self.0.state.is_live(release))
            .map(|release| release.id.number)
            .collect()
    }

    fn run(&mut self, specs: Vec<JobSpec>, removes: &[&str]) {
        self.submit(specs, removes, false);
        self.settle();
    }

    fn undo(&mut self, number: u64, except: &[&str]) {
        let except = except.iter().map(|name| name.parse().unwrap()).collect();
        let release = numbered_release(number);
        self.0.apply(ReleaseChange::Undo { release, except, by: "ann".into() }.into());
    }

    fn settle(&mut self) {
        self.settle_checking(|_| {});
    }

    fn settle_checking(&mut self, check: impl Fn(&Self)) {
        for _ in 0..20 {
            let state = self.0.state.clone();
            self.0.step(|alloc| {
                let spec = state.spec_of(alloc).unwrap();
                match (spec.tasks[0].command[0].as_str(), spec.kind) {
                    ("crash", _) => AllocStatus::Failed,
                    ("slow", _) => AllocStatus::Starting,
                    (_, JobKind::Batch { .. }) => AllocStatus::Complete,
                    _ => AllocStatus::Running,
                }
            });
            self.0.now = self.0.now + Millis(100);
            check(self);
        }
    }

    fn release(&self, number: u64) -> &Release {
        self.0.state.releases().get(&numbered_release(number)).unwrap()
    }

    fn statuses(&self) -> Vec<&'static str> {
        let all = self.0.state.releases().all();
        all.map(|release| self.0.state.release_status(release).as_str()).collect()
    }

    /// The jobs with a ready replica, each with the code of that.
    fn serving(&self) -> Vec<String> {
        let state = &self.0.state;
        let ready = state.allocs().filter(|alloc| alloc.available()).map(|alloc| {
            let spec = state.job(&alloc.job).unwrap().spec_of(alloc.version);
            format!("{} {}", alloc.job, spec.tasks[0].command[0])
        });
        Vec::from_iter(BTreeSet::from_iter(ready))
    }

    fn allocations(&self, name: &str) -> usize {
        self.0.state.allocs_of(&id(name)).count()
    }

    fn removal(&self, number: u64, name: &str) -> RemovalStatus {
        self.release(number).removes[&id(name).name].status
    }

    fn left_undone(&self, number: u64) -> Vec<JobId> {
        self.0.state.removals_left_undone(self.release(number))
    }

    /// Whether the job that comes first on the proxies has a ready replica.
    fn answers(&self) -> bool {
        let state = &self.0.state;
        let ports = state.jobs().filter(|(_, job)| job.active()).flat_map(|(id, job)| {
            job.spec().expose.values().map(move |exposed| (exposed.standby, id))
        });
        ports.min().is_some_and(|(_, id)| state.totals_of(id).available > 0)
    }

    fn limit(&mut self, measure: Measure, max: u64) {
        let edit = SettingsPatch { max: [(measure, Some(max))].into(), ..SettingsPatch::default() };
        let change = ProjectChange::Set(Box::new(edit));
        self.0.apply(Command::ChangeProject { project: Default::default(), change });
    }
}

#[test]
fn an_undo_returns_services_and_runs_no_migration() {
    let mut shop = Shop::new(2);
    shop.run(application("a", "a", "a"), &[]);
    let mut second = application("b", "b", "b");
    second[0].kind = JobKind::Service { replicas: 3 };
    second.push(app("mail", "b"));
    shop.run(second, &[]);
    let runs = shop.allocations("migrate");
    shop.undo(2, &[]);
    shop.settle();
    assert_eq!(shop.serving(), ["web a", "worker a"]);
    assert_eq!(shop.0.running("web").len(), 1);
    assert_eq!(shop.statuses(), ["succeeded"; 3]);
    assert!(shop.allocations("migrate") <= runs);
    let migrate = shop.0.state.job(&id("migrate")).unwrap();
    assert_eq!(migrate.spec().tasks[0].command, ["a"]);
    assert_eq!(migrate.outcome, Some(JobOutcome::Complete));
}

#[test]
fn the_undo_of_a_failed_migration_starts_nothing_that_came_with_it() {
    for except in [&[][..], &["worker"]] {
        let mut shop = Shop::new(2);
        shop.run(application("a", "a", "a"), &[]);
        let mut second = application("crash", "b", "b");
        second.push(migrated(app("mail", "b")));
        shop.run(second, &[]);
        assert_eq!(shop.statuses(), ["succeeded", "blocked"]);
        shop.undo(2, except);
        shop.settle_checking(|shop| assert_eq!(shop.serving(), ["web a", "worker a"]));
        assert_eq!(shop.statuses(), ["succeeded", "failed", "succeeded"]);
        assert_eq!(shop.allocations("mail"), 0);
    }
}

#[test]
fn a_failed_part_undoes_the_rest_only_of_an_atomic_release() {
    for (second, atomic, serving) in [
        (application("b", "b", "crash"), false, ["web b", "worker a"]),
        (application("b", "b", "crash"), true, ["web a", "worker a"]),
        (application("crash", "b", "b"), true, ["web a", "worker a"]),
    ] {
        let mut shop = Shop::new(2);
        shop.run(application("a", "a", "a"), &[]);
        shop.submit(second, &[], atomic);
        shop.settle();
        assert_eq!(shop.serving(), serving);
        assert_eq!(shop.release(2).end, Some(ReleaseEnd::Failed));
        assert_eq!(shop.release(2).undone_by, atomic.then_some(3));
    }
}

#[test]
fn no_undo_interrupts_a_migration() {
    let mut shop = Shop::new(2);
    shop.run(vec![migration("a"), app("worker", "a")], &[]);
    shop.submit(vec![migration("slow"), app("worker", "crash")], &[], true);
    shop.settle();
    assert_eq!(shop.statuses(), ["succeeded", "blocked"]);
    let preview = shop
        .0
        .state
        .preview_undo(&shop.0.state.undo_of(&numbered_release(2)).unwrap(), &BTreeSet::new());
    assert_eq!(preview, Err(UndoRefusal::Running(id("migrate"))));
    let run = shop.0.running("migrate")[0].clone();
    shop.0.report(&run, |report| report.status = AllocStatus::Complete);
    shop.settle();
    assert_eq!(shop.statuses(), ["succeeded", "failed", "succeeded"]);
}

#[test]
fn a_renamed_service_answers_all_the_time_and_so_does_its_undo() {
    let mut shop = Shop::new(2);
    shop.0.slow = 2;
    shop.run(vec![exposed(app("web", "a")), app("worker", "a")], &[]);
    shop.submit(vec![exposed(app("site", "a")), app("worker", "a")], &["web"], false);
    shop.settle_checking(|shop| assert!(shop.answers()));
    assert_eq!(shop.serving(), ["site a", "worker a"]);
    assert_eq!(shop.removal(2, "web"), RemovalStatus::Stopped(RemovalCause::Replaced));
    shop.undo(2, &[]);
    shop.settle_checking(|shop| assert!(shop.answers()));
    assert_eq!(shop.serving(), ["web a", "worker a"]);
}

#[test]
fn a_job_that_stays_gives_a_host_name_back_when_the_job_that_returns_is_up() {
    let mut shop = Shop::new(2);
    shop.0.slow = 2;
    shop.run(vec![exposed(app("web", "a")), app("site", "a")], &[]);
    shop.run(vec![exposed(app("site", "b"))], &["web"]);
    shop.undo(2, &[]);
    assert!(shop.answers());
    shop.settle_checking(|shop| assert!(shop.answers()));
    shop.settle();
    assert_eq!(shop.serving(), ["site a", "web a"]);
    assert_eq!(shop.statuses(), ["succeeded"; 3]);
}

#[test]
fn a_job_that_stays_returns_first_if_the_other_needs_its_port() {
    let mut shop = Shop::new(1);
    shop.run(vec![with_port(exposed(app("web", "a"))), app("site", "a")], &[]);
    shop.run(vec![with_port(exposed(app("site", "b")))], &["web"]);
    shop.undo(2, &[]);
    shop.settle();
    assert_eq!(shop.serving(), ["site a", "web a"]);
    assert_eq!(shop.statuses(), ["succeeded"; 3]);
}

#[test]
fn a_job_gives_up_its_port_only_when_its_successor_can_start() {
    let mut shop = Shop::new(2);
    shop.run(vec![migration("a"), migrated(with_port(app("web", "a")))], &[]);
    let renamed = |code| vec![migration(code), migrated(with_port(app("site", "b")))];
    shop.run(renamed("crash"), &["web"]);
    assert_eq!(shop.serving(), ["web a"]);
    shop.submit(renamed("b"), &["web"], false);
    shop.settle_checking(|shop| {
        let live = |name| shop.0.state.live_count(&id(name));
        assert!(live("web") + live("site") <= 1);
    });
    assert_eq!(shop.serving(), ["site b"]);
    assert_eq!(shop.statuses(), ["succeeded", "superseded", "succeeded"]);
    assert_eq!(shop.removal(3, "web"), RemovalStatus::Stopped(RemovalCause::Port));
    assert!(shop.left_undone(2).is_empty());
}

#[test]
fn only_what_two_jobs_can_not_share_stops_one_early() {
    type Edit = fn(JobSpec) -> JobSpec;
    let volume: Edit = |spec| mounting(spec, VolumeSource::Named("data".into()), false);
    let overlapping: Edit = |mut spec| {
        spec.update.order = Some(UpdateOrder::StartFirst);
        mounting(spec, VolumeSource::Named("data".into()), false)
    };
    let writing: Edit = |spec| mounting(spec, VolumeSource::Path("/srv/a".into()), false);
    let reading: Edit = |spec| mounting(spec, VolumeSource::Path("/srv/a".into()), true);
    let device: Edit = |mut spec| {
        let path = "/dev/ttyUSB0".to_owned();
        let device = Device { source: path.clone(), target: path, permissions: "rw".into() };
        spec.tasks[0].options.devices.push(device);
        spec
    };
    for (edit, cause) in [
        (volume, Some(RemovalCause::Volume)),
        (overlapping, None),
        (writing, Some(RemovalCause::HostPath)),
        (reading, None),
        (device, Some(RemovalCause::Device)),
    ] {
        let Shop(mut cluster) = Shop::new(1);
        cluster.submit(edit(app("web", "a")));
        cluster.submit(edit(app("site", "a")));
        let due = due_removals(&cluster.state, cluster.now, &[id("web")], &[id("site")]);
        assert_eq!(due.get(&id("web")).copied(), cause);
    }
}

#[test]
fn no_more_jobs_stop_early_than_capacity_or_a_quota_requires() {
    let sized = |name, gibibytes: u64| {
        let mut spec = app(name, "a");
        spec.tasks[0].resources.memory = Some(gibibytes << 30);
        spec
    };
    for (quota, size, cause) in [
        (None, 3, RemovalCause::Capacity),
        (Some(Measure::Replicas), 1, RemovalCause::Quota),
        (Some(Measure::Jobs), 1, RemovalCause::Quota),
    ] {
        let mut shop = Shop::new(1);
        if let Some(measure) = quota {
            shop.limit(measure, 2);
        }
        shop.run(vec![exposed(sized("web", size)), sized("worker", size)], &[]);
        shop.submit(vec![exposed(sized("site", size))], &["web", "worker"], false);
        shop.settle_checking(|shop| assert!(shop.answers()));
        assert_eq!(shop.serving(), ["site a"]);
        assert_eq!(shop.removal(2, "worker"), RemovalStatus::Stopped(cause));
        assert_eq!(shop.removal(2, "web"), RemovalStatus::Stopped(RemovalCause::Replaced));
    }
}

#[test]
fn a_redefined_job_supersedes_its_release_which_then_removes_and_undoes_nothing() {
    let overlaps: [fn(&mut Shop); 3] = [
        |shop| shop.0.submit(app("worker", "c")),
        |shop| drop(shop.0.apply(Command::RollbackJob { job: id("worker"), to: Some(1) })),
        |shop| shop.submit(vec![app("worker", "c"), app("mail", "c")], &[], false),
    ];
    for overlap in overlaps {
        let mut shop = Shop::new(2);
        shop.run(vec![app("web", "a"), app("worker", "a")], &[]);
        shop.submit(vec![app("site", "b"), app("worker", "slow")], &["web"], true);
        shop.settle();
        assert!(shop.0.state.removals_left_beside(&[id("worker")]).is_empty());
        overlap(&mut shop);
        assert_eq!(shop.0.state.removals_left_beside(&[id("worker")]), [(id("web"), 2)]);
        shop.settle();
        assert_eq!(shop.release(2).end, Some(ReleaseEnd::Superseded));
        assert_eq!(shop.left_undone(2), [id("web")]);
        assert!(["site", "web"].iter().all(|name| shop.0.running(name).len() == 1));
    }
}

#[test]
fn a_job_that_is_submitted_again_no_longer_leaves() {
    let mut shop = Shop::new(2);
    shop.run(vec![app("web", "a"), app("worker", "a")], &[]);
    shop.submit(vec![app("site", "b")], &["web"], false);
    shop.0.submit(app("web", "a"));
    shop.settle();
    assert_eq!(shop.serving(), ["site b", "web a", "worker a"]);
    assert_eq!(shop.statuses(), ["succeeded", "superseded"]);
    assert!(shop.left_undone(2).is_empty());
}

#[test]
fn the_releases_of_two_teams_are_independent() {
    let mut shop = Shop::new(2);
    let team = |one: &str, other: &str, code: &str| vec![app(one, code), app(other, code)];
    shop.run(team("web", "worker", "a"), &[]);
    shop.submit(team("web", "worker", "b"), &[], false);
    shop.run(team("api", "mail", "c"), &[]);
    shop.undo(2, &[]);
    shop.settle();
    assert_eq!(shop.serving(), ["api c", "mail c", "web a", "worker a"]);
    assert_eq!(shop.statuses(), ["succeeded"; 4]);

    shop.0.submit(app("api", "d"));
    let preview = shop
        .0
        .state
        .preview_undo(&shop.0.state.undo_of(&numbered_release(3)).unwrap(), &BTreeSet::new());
    assert_eq!(preview, Err(UndoRefusal::Redefined(id("api"))));
    assert_eq!(shop.statuses().len(), 4);
}

#[test]
fn a_job_that_is_scaled_or_restarted_stays_in_its_release() {
    let mut shop = Shop::new(2);
    shop.run(vec![app("web", "a"), app("worker", "a")], &[]);
    shop.submit(vec![app("web", "b"), app("worker", "b")], &[], false);
    shop.0.apply(Command::ScaleJob { job: id("web"), replicas: 2 });
    shop.0.apply(Command::RestartJob { job: id("worker") });
    shop.settle();
    assert_eq!(shop.statuses(), ["succeeded"; 2]);
    shop.undo(2, &[]);
    shop.settle();
    assert_eq!(shop.serving(), ["web a", "worker a"]);
    assert_eq!(shop.0.running("web").len(), 2);
}

#[test]
fn a_release_waits_for_its_canary_and_fails_with_its_abort() {
    for atomic in [false, true] {
        let mut shop = Shop::new(2);
        shop.run(vec![app("old", "a"), app("web", "a"), app("worker", "a")], &[]);
        let mut canary = app("web", "b");
        canary.update.strategy = UpdateStrategy::Canary { count: 1, promote: Promotion::Manual };
        shop.submit(vec![canary, app("worker", "b")], &["old"], atomic);
        shop.settle();
        shop.0.now = shop.0.now + Millis::from_secs(3 * 86_400);
        shop.settle();
        assert_eq!(shop.statuses(), ["succeeded", "deploying"]);
        let deployment = shop.0.deployment("web").id;
        shop.0.apply(Command::FailDeployment {
            deployment,
            reason: "aborted".into(),
            revert: true,
        });
        shop.settle();
        let worker = if atomic { "worker a" } else { "worker b" };
        assert_eq!(shop.serving(), ["old a", "web a", worker]);
        assert_eq!(shop.release(2).end, Some(ReleaseEnd::Failed));
        assert_eq!(shop.left_undone(2).is_empty(), atomic);
    }
}

#[test]
fn a_rollback_skips_only_what_the_undo_of_a_failed_release_has_taken_back() {
    for (worker, except, target) in
        [("crash", &[][..], None), ("crash", &["web"][..], Some(2)), ("b", &[][..], Some(2))]
    {
        let mut shop = Shop::new(2);
        shop.run(application("a", "a", "a"), &[]);
        shop.run(application("b", "b", worker), &[]);
        shop.undo(2, except);
        shop.settle();
        if !except.is_empty() {
            shop.run(vec![app("web", "c")], &[]);
        }
        let state = &shop.0.state;
        let found = state.rollback_target(state.job(&id("web")).unwrap(), None);
        assert_eq!(found.map(|known| known.version), target);
    }
}

#[test]
fn a_rollback_skips_the_version_before_a_restart_only_if_the_images_are_known() {
    for (is_resolved, expected) in [(true, "a"), (false, "b")] {
        let mut shop = Shop::new(2);
        shop.0.tag("11", true);
        shop.run(application("a", "a", "a"), &[]);
        shop.run(application("b", "b", "b"), &[]);
        shop.0.apply(Command::RestartJob { job: id("web") });
        if is_resolved {
            shop.settle();
        }
        shop.0.apply(Command::RollbackJob { job: id("web"), to: None });
        assert_eq!(shop.0.state.job(&id("web")).unwrap().spec().tasks[0].command[0], expected);
    }
}

#[test]
fn a_system_job_without_nodes_fails_instead_of_replacing_one_that_serves() {
    let system = |name| with_port(with_code(job(name, JobKind::System), "a"));
    let mut shop = Shop::new(2);
    shop.run(vec![system("old")], &[]);
    let mut new = system("new");
    new.placement.require = vec!["attr.zone == nowhere".parse().unwrap()];
    shop.run(vec![new], &["old"]);
    assert_eq!(shop.serving(), ["old a"]);
    assert_eq!(shop.statuses().last(), Some(&"blocked"));
    let why = shop.0.deployment("new").reason.sentence();
    assert!(why.contains("no node is eligible for it, so old keeps running"), "{why}");
    shop.0.apply(Command::StopJob { job: id("old"), purge: false });
    shop.settle();
    assert_eq!(shop.statuses().last(), Some(&"succeeded"));
}
