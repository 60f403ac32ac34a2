//! Two allocations that write to one copy of a volume.

use super::*;
use crate::agent::volumes::writer_probe::CopyContents;
use crate::jobfile::{Format, read};
use crate::model::volumes::stamp::StampRecord;
use crate::model::volumes::volume::{VolumeGrant, VolumeId};
use crate::model::volumes::writers::{CopyDirectory, DatabaseKind};

const POSTGRES: CopyContents = CopyContents::Database(DatabaseKind::PostgreSql);
const SERVICE: &str = "replicas: 1";
const START_FIRST: &str = "replicas: 1, update: { order: start-first }";

/// What every scan finds; none: the volume can't be read.
#[derive(Default)]
pub(super) struct ScannedDisk(Option<CopyContents>);

impl ScannedDisk {
    pub(super) fn scan(&self, directory: CopyDirectory) -> Event {
        let result = self.0.ok_or_else(|| RuntimeError::Failed("no access".to_owned()));
        Event::Scanned { directory, result }
    }
}

/// `keys` are those of the job, and `mount` those of its volume.
fn writer(id: u64, job: &str, keys: &str, mount: &str) -> Assignment {
    let file = format!(
        "{{ job: {job}, command: run, volumes: [{{ source: data, target: d, {mount} }}], {keys} }}"
    );
    let mut spec = read(&file, Format::Yaml).unwrap().remove(0);
    spec.tasks[0].name = "web".parse().unwrap();
    Assignment { spec: Arc::new(spec), ..service(id, 1) }
}

fn db(id: u64) -> Assignment {
    writer(id, "db", SERVICE, "")
}

fn other(id: u64) -> Assignment {
    writer(id, "other", SERVICE, "")
}

/// A service with another program than that of `db`.
fn backup(id: u64) -> Assignment {
    let mut order = writer(id, "backup", SERVICE, "");
    Arc::make_mut(&mut order.spec).tasks[0].command = vec!["save".to_owned()];
    order
}

/// The cluster knows of an earlier start on the copy.
fn on_used_copy(mut order: Assignment) -> Assignment {
    let id = VolumeId { name: "data".to_owned(), is_process: true };
    let expected = Some(Default::default());
    order.grant.volumes.push(VolumeGrant { expected, ..VolumeGrant::new(id, 0, true) });
    order
}

fn reboot(bench: &mut Bench) {
    bench.world.tasks.values_mut().for_each(|(_, end)| *end = Some(exit(137)));
    bench.restart();
    bench.list();
    bench.pass(30_000);
}

/// The first has run for a minute when the second is assigned.
fn both(contents: Option<CopyContents>, first: Assignment, second: Assignment) -> Bench {
    let mut bench = synced();
    bench.world.disk.0 = contents;
    bench.order(vec![first], Vec::new());
    bench.pass(60_000);
    bench.order(vec![second], Vec::new());
    bench.settle();
    bench
}

fn running(bench: &Bench) -> Vec<u64> {
    bench.world.tasks.keys().filter(|key| bench.runs(key)).map(|key| key.alloc.0).collect()
}

fn stop_for_update(bench: &mut Bench, id: u64, run: Vec<Assignment>) {
    let stop = vec![StopOrder { job_continues: true, ..stop_order(id, 2) }];
    bench.handle_event(Event::Orders { run, stop, forget: Vec::new() });
}

/// Carries out all actions but those that end a task, as if that took long.
fn settle_without_stops(bench: &mut Bench) {
    let is_quick =
        |action: &Action| !matches!(action, Action::Stop { .. } | Action::RemoveStray { .. });
    while let Some(at) = bench.waiting.iter().position(is_quick) {
        bench.carry_out(at);
    }
}

#[test]
fn a_writer_waits_for_one_that_the_cluster_takes_for_ended() {
    for (next, waits) in [
        (db(2), true),
        (other(2), true),
        (writer(2, "db", START_FIRST, ""), true),
        (writer(2, "backup", "", ""), true),
        (writer(2, "other", SERVICE, "writers: many"), false),
    ] {
        let mut bench = synced();
        bench.world.disk.0 = Some(CopyContents::Files);
        bench.order(vec![db(1)], Vec::new());
        bench.settle();
        let ended = [AllocId(1)].into();
        let lost = AssignmentSnapshot { run: vec![next], ended, ..Default::default() };
        bench.handle_event(Event::Sync(lost));
        settle_without_stops(&mut bench);
        assert_eq!(running(&bench), if waits { vec![1] } else { vec![1, 2] });
        let message = "waiting for db.0 (a1) to end, which still writes to volume data";
        assert_eq!(bench.report(2).message == message, waits);
        bench.settle();
        assert_eq!(running(&bench), [2]);
    }
}

#[test]
fn a_writer_waits_for_a_stray_task() {
    let mut bench = synced();
    bench.world.tasks.insert(key(1, "web"), ("old".to_owned(), None));
    bench.list();
    bench.order(vec![db(2)], Vec::new());
    settle_without_stops(&mut bench);
    assert_eq!(running(&bench), [1]);
    assert!(bench.converge.unlisted().contains(RUNTIME));
    bench.settle();
    bench.list();
    bench.settle();
    assert_eq!(running(&bench), [2]);
}

#[test]
fn only_a_database_or_exclusive_keeps_a_second_service_waiting() {
    let files = Some(CopyContents::Files);
    let postgres = Some(POSTGRES);
    let with = |mount| writer(2, "other", SERVICE, mount);
    let changed = |change: fn(&mut JobSpec)| {
        let mut order = other(2);
        change(Arc::make_mut(&mut order.spec));
        order
    };
    let in_shop = changed(|spec| spec.project = "shop".parse().unwrap());
    let reader = changed(|spec| spec.tasks[0].volumes[0].read_only = true);
    // It is a process, which gets no read-only mount.
    let dump = |mount| {
        let mut order = writer(2, "backup", "", mount);
        Arc::make_mut(&mut order.spec).tasks[0].command = vec!["dump".to_owned()];
        order
    };
    for (contents, mount, second, message) in [
        (files, "", other(2), ""),
        (files, "", writer(2, "db", START_FIRST, ""), ""),
        (postgres, "", dump(""), "orch stop db; or set writers: many"),
        (postgres, "", dump("writers: many"), ""),
        (files, "writers: exclusive", dump(""), ""),
        (files, "", writer(2, "once", "", ""), ""),
        (postgres, "", writer(2, "once", "", "writers: many"), ""),
        (postgres, "", writer(2, "once", "", ""), "db.0 (a1) is its writer"),
        (postgres, "", reader, ""),
        (postgres, "", with("writers: many"), ""),
        (postgres, "writers: many", other(2), ""),
        (postgres, "", other(2), "db.0 (a1) is its writer; stop it first: orch stop db"),
        (postgres, "", in_shop, "and a job of project default is its writer; use another"),
        (postgres, "", Assignment { index: 1, ..db(2) }, "per_replica: true"),
        (postgres, "", writer(2, "db", START_FIRST, ""), "order: stop-first"),
        (files, "", with("writers: exclusive"), "has writers: exclusive"),
        (files, "writers: exclusive", with("writers: many"), "has writers: exclusive"),
        (None, "", other(2), "can't be searched (no access)"),
    ] {
        let mut bench = both(contents, writer(1, "db", SERVICE, mount), second);
        let expected = if message.is_empty() { vec![1, 2] } else { vec![1] };
        assert_eq!(running(&bench), expected, "{message}");
        bench.pass(100_000);
        assert_eq!(running(&bench), expected, "{message}");
        assert!(bench.report(2).message.contains(message), "{}", bench.report(2).message);
        bench.order(Vec::new(), vec![(1, 2)]);
        bench.settle();
        assert_eq!(running(&bench), [2]);
        assert_eq!(restarts(bench.report(2)), 0);
    }
}

#[test]
fn a_batch_process_gets_no_database_while_its_service_is_updated() {
    let mut dump = writer(2, "backup", "", "");
    Arc::make_mut(&mut dump.spec).tasks[0].command = vec!["dump".to_owned()];
    let mut bench = both(Some(POSTGRES), db(1), dump);
    stop_for_update(&mut bench, 1, Vec::new());
    bench.pass(5000);
    bench.order(vec![db(3)], Vec::new());
    bench.pass(1000);
    assert_eq!(running(&bench), [3]);
}

#[test]
fn a_service_waits_only_for_a_batch_job_that_runs_its_command_on_a_database() {
    for (contents, command, mount, waits) in [
        (POSTGRES, None, "", true),
        (POSTGRES, Some("dump"), "", false),
        (POSTGRES, None, "writers: many", false),
        (CopyContents::Files, None, "", false),
    ] {
        let mut batch = writer(1, "db", "", mount);
        let task = &mut Arc::make_mut(&mut batch.spec).tasks[0];
        task.environment.insert("TZ".to_owned(), "UTC".to_owned());
        if let Some(command) = command {
            task.command = vec![command.to_owned()];
        }
        let mut bench = both(Some(contents), batch, other(2));
        assert_eq!(running(&bench), if waits { vec![1] } else { vec![1, 2] });
        let message = "db.0 (a1) is its writer; stop it first: orch stop db";
        assert_eq!(bench.report(2).message.contains(message), waits);
        bench.order(Vec::new(), vec![(1, 2)]);
        bench.settle();
        assert_eq!(running(&bench), [2]);
    }
}

#[test]
fn of_a_batch_server_and_a_service_on_an_empty_copy_one_gets_the_database() {
    let batch = |id| writer(id, "once", "", "");
    for (first, second, after, winner) in [
        (db(1), batch(2), 0, 1),
        (batch(1), db(2), 0, 1),
        (db(1), batch(2), 200_000, 1),
        (batch(1), db(2), 200_000, 2),
    ] {
        let mut bench = both(Some(CopyContents::Empty), first, second);
        bench.pass(after);
        assert_eq!(running(&bench), [1, 2]);
        bench.world.disk.0 = Some(POSTGRES);
        bench.pass(70_000);
        assert_eq!(running(&bench), [winner]);
        let waiting = bench.report(3 - winner);
        assert_eq!(waiting.status, AllocStatus::Starting);
        assert!(waiting.message.contains("has a PostgreSQL database"), "{}", waiting.message);
    }
}

#[test]
fn a_batch_server_keeps_its_database_between_attempts() {
    let mut batch = writer(1, "once", "", "");
    Arc::make_mut(&mut batch.spec).restart = service(1, 1).spec.restart.clone();
    let mut bench = both(Some(POSTGRES), batch, db(2));
    for _ in 0..2 {
        bench.die(key(1, "web"), exit(1));
        bench.pass(5000);
        assert_eq!(running(&bench), [1]);
    }
    bench.die(key(1, "web"), exit(0));
    assert_eq!(running(&bench), [2]);
}

#[test]
fn a_pair_goes_on_sharing_on_its_next_copy_unless_it_has_one_program() {
    for (first, expected) in [(backup(1), vec![1, 2]), (writer(1, "backup", SERVICE, ""), vec![1])]
    {
        let mut first = on_used_copy(first);
        first.grant.volumes[0].shares_with = vec!["db".parse().unwrap()];
        let mut bench = both(Some(POSTGRES), first, db(2));
        assert_eq!(running(&bench), expected);
        reboot(&mut bench);
        assert_eq!(running(&bench), expected);
    }
}

#[test]
fn services_on_different_subpaths_do_not_conflict() {
    let part = |mut order: Assignment, subpath: &str| {
        let mounts = &mut Arc::make_mut(&mut order.spec).tasks[0].options.mounts;
        mounts.entry("d".to_owned()).or_default().subpath = Some(subpath.to_owned());
        order
    };
    for (subpath, count) in [("pg2", 2), ("pg", 1), ("pg/data", 1), ("", 1)] {
        let bench = both(Some(POSTGRES), part(db(1), "pg"), part(other(2), subpath));
        assert_eq!(running(&bench).len(), count, "{subpath}");
    }
}

#[test]
fn an_update_delays_no_other_service_on_shared_files() {
    let mut bench = both(Some(CopyContents::Files), db(1), other(2));
    stop_for_update(&mut bench, 1, vec![writer(3, "third", SERVICE, "")]);
    settle_without_stops(&mut bench);
    assert_eq!(running(&bench), [1, 2, 3]);
}

#[test]
fn the_holder_keeps_a_database_through_a_crash_a_reboot_and_an_update() {
    // The one that waits has the lower ID, and so is decided first.
    let mut bench = both(Some(POSTGRES), db(5), other(2));
    let databases = &bench.report(5).tasks.values().next().unwrap().databases;
    assert_eq!(databases.get(&0), Some(&DatabaseKind::PostgreSql));
    for _ in 0..2 {
        bench.die(key(5, "web"), exit(1));
        bench.pass(5000);
        assert_eq!(running(&bench), [5]);
    }

    reboot(&mut bench);
    assert_eq!(running(&bench), [5]);
    bench.sync(vec![other(2), db(5)]);

    stop_for_update(&mut bench, 5, Vec::new());
    bench.pass(5000);
    assert!(bench.report(2).message.contains("is kept for the replacement of db.0 (a5)"));
    bench.order(vec![db(6)], Vec::new());
    bench.pass(1000);
    assert_eq!(running(&bench), [6]);

    bench.order(Vec::new(), vec![(6, 2)]);
    bench.settle();
    assert_eq!(running(&bench), [2]);
}

#[test]
fn a_database_is_not_kept_for_a_replacement_that_does_not_come() {
    let mut bench = both(Some(POSTGRES), db(1), other(2));
    stop_for_update(&mut bench, 1, Vec::new());
    bench.pass(62_000);
    assert_eq!(running(&bench), [2]);
}

#[test]
fn of_two_that_start_on_an_empty_copy_one_gets_the_database() {
    for (after, meanwhile) in [(6000, vec![1]), (30_000, vec![1, 2])] {
        let mut bench = synced();
        bench.world.disk.0 = Some(CopyContents::Empty);
        bench.order(vec![db(1), other(2)], Vec::new());
        bench.pass(after);
        assert_eq!(running(&bench), meanwhile);
        bench.world.disk.0 = Some(POSTGRES);
        bench.pass(30_000);
        assert_eq!(running(&bench), [1]);
        assert!(bench.report(2).message.contains("has a PostgreSQL database"));
        assert_eq!(restarts(bench.report(2)), 0);
        bench.die(key(1, "web"), exit(1));
        assert_eq!(running(&bench), [1]);
    }
}

#[test]
fn a_service_is_alone_only_while_it_may_be_creating_a_database() {
    for (contents, is_used, count) in [
        (CopyContents::Files, false, 2),
        (CopyContents::Empty, true, 1),
        (CopyContents::Unlisted, false, 1),
        (CopyContents::Unlisted, true, 2),
    ] {
        let mut bench = synced();
        bench.world.disk.0 = Some(contents);
        let orders = [db(1), other(2)].map(|one| if is_used { on_used_copy(one) } else { one });
        bench.order(orders.to_vec(), Vec::new());
        bench.settle();
        assert_eq!(running(&bench).len(), count, "{contents:?} {is_used}");
        bench.world.disk.0 = Some(CopyContents::Files);
        bench.pass(3000);
        assert_eq!(running(&bench), [1, 2]);
    }
}

#[test]
fn a_check_that_passes_ends_the_wait_on_an_empty_copy_and_an_update_has_none() {
    let mut bench = synced();
    bench.world.disk.0 = Some(CopyContents::Empty);
    let mut checked = db(1);
    Arc::make_mut(&mut checked.spec).tasks[0].healthcheck = Some(check());
    bench.order(vec![checked, other(2)], Vec::new());
    bench.pass(1000);
    assert_eq!(running(&bench), [1]);
    bench.handle_event(checked_event(1, CheckKind::Liveness, CheckOutcome::Passes));
    bench.pass(2000);
    assert_eq!(running(&bench), [1, 2]);

    bench.order(Vec::new(), vec![(1, 2), (2, 2)]);
    bench.settle();
    bench.order([db(3), other(4)].map(on_used_copy).to_vec(), Vec::new());
    bench.settle();
    assert_eq!(running(&bench), [3, 4]);
}

#[test]
fn a_start_relies_on_no_earlier_scan() {
    let mut bench = synced();
    bench.world.disk.0 = Some(CopyContents::Files);
    bench.order(vec![db(1)], Vec::new());
    bench.pass(500);
    bench.world.disk.0 = Some(POSTGRES);
    bench.order(vec![other(2)], Vec::new());
    bench.settle();
    assert_eq!(running(&bench), [1]);
}

#[test]
fn a_server_that_starts_after_its_backup_is_not_stopped() {
    let mut bench = synced();
    bench.world.disk.0 = Some(CopyContents::Empty);
    bench.order(vec![backup(1), db(2)], Vec::new());
    bench.pass(11_000);
    bench.world.disk.0 = Some(POSTGRES);
    bench.pass(30_000);
    assert_eq!(running(&bench), [1, 2]);
    bench.die(key(2, "web"), exit(1));
    assert_eq!(running(&bench), [1, 2]);
}

#[test]
fn a_pair_from_before_the_upgrade_shares_its_database_through_a_reboot_and_updates() {
    for (is_upgrade, expected) in [(false, vec![2]), (true, vec![1, 2])] {
        let mut bench = both(Some(CopyContents::Files), db(1), backup(2));
        bench.converge.allocs.values_mut().for_each(|alloc| alloc.is_guarded = !is_upgrade);
        bench.world.disk.0 = Some(POSTGRES);
        reboot(&mut bench);
        assert_eq!(running(&bench), expected);
        if !is_upgrade {
            continue;
        }
        bench.sync(vec![db(1), backup(2)]);
        stop_for_update(&mut bench, 1, vec![db(3)]);
        stop_for_update(&mut bench, 2, vec![backup(4)]);
        bench.settle();
        assert_eq!(running(&bench), [3, 4]);
        bench.sync(vec![db(3), backup(4), other(5)]);
        bench.settle();
        reboot(&mut bench);
        assert_eq!(running(&bench), [3, 4]);
        stop_for_update(&mut bench, 4, vec![writer(6, "backup", SERVICE, "")]);
        bench.settle();
        assert_eq!(running(&bench), [3], "the backup has become a second server");
    }
}

#[test]
fn two_that_run_the_same_program_on_a_database_do_so_until_one_restarts() {
    let mut bench = both(Some(CopyContents::Files), db(1), other(2));
    bench.pass(100_000);
    bench.converge.allocs.values_mut().for_each(|alloc| alloc.is_guarded = false);
    bench.world.disk.0 = Some(POSTGRES);
    bench.restart();
    bench.list();
    bench.sync(vec![db(1), other(2)]);
    bench.pass(10_000);
    assert_eq!(running(&bench), [1, 2]);
    bench.die(key(2, "web"), exit(1));
    assert_eq!(running(&bench), [1]);

    let mut allowed = writer(2, "other", SERVICE, "writers: many");
    allowed.grant.generation = 2;
    bench.order(vec![allowed], Vec::new());
    bench.settle();
    assert_eq!(running(&bench), [1, 2]);
}

#[test]
fn a_writer_waits_a_minute_for_a_leader_after_a_reboot() {
    let mut order = on_used_copy(db(1));
    order.grant.volumes[0].stamp = Some(StampRecord::first(1, Timestamp(1)).into());
    let mut bench = synced();
    bench.world.disk = ScannedDisk(Some(POSTGRES));
    bench.order(vec![order], Vec::new());
    bench.settle();
    bench.world.tasks.values_mut().for_each(|(_, end)| *end = Some(exit(137)));
    bench.restart();
    bench.list();
    bench.pass(59_000);
    assert!(!bench.runs(&key(1, "web")));
    bench.pass(2000);
    assert!(bench.runs(&key(1, "web")));
}
