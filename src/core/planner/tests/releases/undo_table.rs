//! What the cluster does with a failed release by default; a test for each row of the manual's table.

use super::*;
use crate::model::deployments::release::{NoUndo, Remainder};
use crate::model::jobs::container::SharedNetwork;
use crate::model::reason::Reason;

fn live_shop() -> Shop {
    let mut shop = Shop::new(2);
    shop.deploy(application("a", "a", "a"));
    shop
}

#[test]
fn a_failed_migration_undoes_the_release() {
    let mut shop = live_shop();
    shop.deploy(application("crash", "b", "b"));
    assert_eq!(shop.statuses(), ["succeeded", "failed", "succeeded"]);
    assert_eq!(
        (shop.serving(), shop.live()),
        (vec!["web a".to_owned(), "worker a".to_owned()], vec![3])
    );
    assert!(shop.release(3).remains.is_empty());
}

#[test]
fn a_service_that_fails_after_the_migration_undoes_all_but_the_schema() {
    let mut shop = live_shop();
    shop.deploy(application("b", "b", "crash"));
    assert_eq!(shop.serving(), ["web a", "worker a"]);
    assert_eq!(shop.release(3).remains, [(id("migrate").name, Remainder::Schema)].into());
    assert_eq!(shop.allocations("migrate"), 2, "the undo runs no migration");
}

#[test]
fn a_service_with_data_keeps_a_new_image_that_the_release_has_not_built() {
    let stored = |name: &str, code, image| {
        let volume = VolumeSource::Named(format!("{name}-data"));
        with_image(mounting(app(name, code), volume, false), image)
    };
    let jobs = |code, database, worker| {
        let mut worker = with_image(app("worker", worker), "app");
        for job in [id("db"), id("web")] {
            let until = DependencyCondition::Healthy;
            worker.depends_on.push(Dependency { job, until, optional: false, restart: false });
        }
        vec![stored("db", code, database), stored("web", code, "app"), worker]
    };
    let mut shop = Shop::new(2);
    shop.build(jobs("a", "postgres:16", "a"), 1);
    shop.build(jobs("b", "postgres:17", "crash"), 2);
    shop.settle();
    assert_eq!(shop.serving(), ["db b", "web a", "worker a"]);
    assert_eq!(shop.release(3).remains, [(id("db").name, Remainder::Image)].into());

    shop.build(jobs("c", "postgres:17", "crash"), 3);
    shop.settle();
    assert_eq!(shop.serving(), ["db b", "web a", "worker a"], "its image has not changed");
}

/// Its second release waits for the promotion of `web`.
fn with_canary() -> Shop {
    let mut shop = live_shop();
    let mut jobs = application("b", "b", "b");
    jobs[0].update.strategy = UpdateStrategy::Canary { count: 1, promote: Promotion::Manual };
    shop.deploy(jobs);
    shop
}

#[test]
fn a_release_stays_open_while_canaries_wait() {
    let shop = with_canary();
    assert_eq!(shop.statuses(), ["succeeded", "deploying"]);
    assert_eq!((shop.serving().len(), shop.live()), (3, vec![1]));
}

#[test]
fn an_abort_undoes_all_unless_it_reverts_nothing() {
    for revert in [true, false] {
        let mut shop = with_canary();
        let deployment = shop.0.deployment("web").id;
        shop.0.apply(Command::FailDeployment { deployment, reason: Reason::NONE, revert });
        shop.settle();
        assert_eq!(shop.serving().contains(&"worker a".to_owned()), revert);
        assert_eq!(shop.release(2).no_undo, (!revert).then_some(NoUndo::Aborted));
    }
}

#[test]
fn a_first_release_stops_nothing_and_neither_does_its_failed_fix() {
    let mut shop = Shop::new(2);
    for (number, migration) in [(1, "a"), (2, "b")] {
        let mut jobs = application(migration, "a", "crash");
        jobs[1].tasks[0].command.push(migration.to_owned());
        shop.deploy(jobs);
        assert_eq!(shop.release(number).no_undo, Some(NoUndo::FirstRelease));
        assert_eq!(shop.serving(), ["web a"]);
    }
    assert!(shop.live().is_empty());
}

#[test]
fn a_new_service_that_fails_is_stopped_again() {
    let mut shop = live_shop();
    shop.deploy([application("a", "a", "a"), vec![app("search", "crash")]].concat());
    assert!(shop.0.state.job(&id("search")).unwrap().stopped);
    assert_eq!(shop.live(), [3]);
}

#[test]
fn a_job_without_auto_revert_keeps_the_release_as_it_is() {
    let mut shop = live_shop();
    let mut jobs = application("b", "b", "crash");
    jobs[1].update.auto_revert = false;
    shop.deploy(jobs);
    assert_eq!(shop.release(2).no_undo, Some(NoUndo::NoAutoRevert));
    assert!(shop.serving().contains(&"web b".to_owned()));
}

#[test]
fn jobs_of_several_projects_are_not_undone() {
    let mut shop = live_shop();
    let other = JobSpec { project: "other".parse().unwrap(), ..app("mail", "a") };
    shop.deploy([application("b", "b", "crash"), vec![other]].concat());
    assert_eq!(shop.release(2).no_undo, Some(NoUndo::SeveralProjects));
    assert!(shop.serving().contains(&"web b".to_owned()));
}

#[test]
fn a_release_that_changes_a_network_is_not_undone() {
    let jobs = |internal, worker| {
        let mut web = with_image(app("web", "a"), "web");
        web.labels.insert("compose.service".to_owned(), "web".to_owned());
        let network = SharedNetwork { internal, ..SharedNetwork::default() };
        web.tasks[0].options.networks.insert("default".parse().unwrap(), network);
        vec![web, app("worker", worker)]
    };
    let mut shop = Shop::new(2);
    shop.deploy(jobs(false, "a"));
    shop.0.apply(Command::StopJob { job: id("web"), purge: false });
    shop.deploy(jobs(true, "crash"));
    assert_eq!(shop.release(2).no_undo, Some(NoUndo::ChangedNetwork));
    assert_eq!(shop.serving(), ["web a", "worker a"]);

    shop.0.apply(Command::StopJob { job: id("web"), purge: false });
    shop.undo(2, &[]);
    shop.settle();
    assert_eq!(shop.serving(), ["web a", "worker a"]);
    assert_eq!(**shop.0.state.job(&id("web")).unwrap().spec(), jobs(false, "a")[0]);
}

#[test]
fn a_job_that_was_failing_already_does_not_undo_a_fix() {
    let mut shop = live_shop();
    shop.0.submit(app("report", "crash"));
    shop.settle();
    shop.deploy([application("a", "fixed", "a"), vec![app("report", "crash")]].concat());
    assert_eq!(shop.serving(), ["web fixed", "worker a"]);
    assert_eq!(shop.live(), [2]);
}

#[test]
fn the_undo_after_a_superseded_release_returns_to_the_last_live_one() {
    let mut shop = live_shop();
    shop.deploy(application("b", "b", "slow"));
    assert_eq!(shop.serving(), ["web b", "worker a"]);
    shop.deploy(application("b", "b", "crash"));
    assert_eq!(shop.statuses(), ["succeeded", "superseded", "failed", "succeeded"]);
    assert_eq!(shop.serving(), ["web a", "worker a"]);
}
