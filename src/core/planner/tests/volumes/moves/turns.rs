//! `app` waits for `db`, which writes to the database in `data`.

use super::*;
use crate::model::allocation::ReportKind;

/// Lets the planners work. Of the new allocations, only those of `db` may start.
fn work(site: &mut Site, db_starts: bool) {
    for _ in 0..5 {
        let plan = site.cluster.plan();
        site.cluster.fetch(&plan);
        for command in plan.commands {
            site.cluster.apply(command);
        }
        let state = site.cluster.state.clone();
        for alloc in state.allocs().filter(|alloc| !alloc.ended()) {
            if !alloc.is_active() {
                site.cluster.report(alloc, |report| report.status = AllocStatus::Stopped);
            } else if db_starts && alloc.job.name.as_str() == "db" {
                let name = state.spec_of(alloc).unwrap().tasks[0].name.clone();
                let task = TaskState { started_at: Some(site.cluster.now), ..TaskState::default() };
                site.cluster.report(alloc, |report| {
                    report.status = AllocStatus::Running;
                    report.ready = true;
                    report.tasks = [(name, task)].into();
                });
            }
        }
    }
}

fn placed(site: &Site, job: &str) -> Vec<String> {
    site.cluster.running(job).iter().map(|alloc| alloc.node.to_string()).collect()
}

/// A move to n1 has begun.
fn waiting(has_database: bool) -> Site {
    let mut site = Site::new(5);
    assert_eq!(site.run(db("n0")), ["n0"]);
    site.begin("n0", "n1");
    if has_database {
        crate::tests::volumes::writers::report_database(&mut site);
    }
    site.cluster.submit(with_data("app", "", "replicas: 1"));
    work(&mut site, false);
    let app = site.cluster.running("app")[0].clone();
    site.cluster.report(&app, |report| {
        report.status = AllocStatus::Starting;
        report.kind = Some(ReportKind::WaitingForJob);
        report.message = "volume data has a PostgreSQL database".to_owned();
    });
    site
}

fn paused() -> Site {
    pause(waiting(true))
}

fn pause(mut site: Site) -> Site {
    let source =
        MoveSource { volume: data(), identity: site.disks[&on("n0")].clone(), replica: None };
    assert!(site.take(MoveStep::Prepare(vec![source])) && site.take(MoveStep::Stop));
    work(&mut site, false);
    assert!(site.take(MoveStep::Verify));
    site
}

#[track_caller]
fn assert_db_goes_first(site: &mut Site, node: &str) {
    work(site, false);
    assert_eq!(placed(site, "db"), [node]);
    assert!(placed(site, "app").is_empty());
    site.assert_waits("app", &["waiting for db to start"]);
    work(site, true);
    assert_eq!(placed(site, "app"), [node]);
}

#[test]
fn the_writer_starts_first_after_a_switch_and_the_move_ends_without_the_other() {
    let mut site = paused();
    assert!(site.take(switch()));
    assert_db_goes_first(&mut site, "n1");
    let later = site.cluster.now + Millis(60_000);
    let steps = plan_moves(&site.cluster.state, later, false);
    assert_eq!(steps, [MoveStep::Settle.of(&site.last_move())]);
    site.cluster.now = later;
    assert!(site.take(MoveStep::Settle));
    let ended = site.last_move();
    assert!(ended.error.is_none() && ended.unready.is_empty(), "{ended:?}");
}

#[test]
fn a_move_waits_for_a_service_that_only_depends_on_the_other_writer() {
    let mut site = pause(waiting(false));
    assert!(site.take(switch()));
    work(&mut site, true);
    let later = site.cluster.now + Millis(60_000);
    assert_eq!(plan_moves(&site.cluster.state, later, false), []);
}

#[test]
fn the_writer_starts_first_after_an_interruption() {
    let mut site = paused();
    assert!(site.take(MoveStep::Interrupt("the leader has changed".into())));
    assert_db_goes_first(&mut site, "n0");
}

#[test]
fn the_writer_starts_first_after_an_undo() {
    let mut site = paused();
    assert!(site.take(switch()));
    work(&mut site, false);
    assert!(site.take(MoveStep::Undo("db can't start on n1".into())));
    work(&mut site, false);
    assert!(site.take(MoveStep::SwitchBack));
    assert_db_goes_first(&mut site, "n0");
}

#[test]
fn the_writer_starts_first_on_a_chosen_copy() {
    let mut site = waiting(true);
    site.cluster.apply(MoveChange::Cancel { id: 1 }.into());
    site.make(&on("n2"));
    let volume = site.found(&on("n2"));
    site.cluster.apply(VolumeChange::Restored { node: on("n2").node, volume }.into());
    site.choose("n2");
    assert_db_goes_first(&mut site, "n2");
}

#[test]
fn the_wait_ends_with_the_writers_job_or_with_the_move() {
    let ends: [fn(&mut Site); 2] = [
        |site| {
            site.cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
        },
        |site| assert!(site.take(MoveStep::Settle)),
    ];
    for end in ends {
        let mut site = paused();
        assert!(site.take(switch()));
        work(&mut site, false);
        assert!(placed(&site, "app").is_empty());
        end(&mut site);
        work(&mut site, false);
        assert_eq!(placed(&site, "app"), ["n1"]);
    }
}
