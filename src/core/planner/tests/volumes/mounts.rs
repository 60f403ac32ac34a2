//! Scenarios of the stamps on host paths and anonymous volumes.

use super::homes::{parsed, pass, start, two_nodes, written};
use super::*;
use crate::model::jobs::allocation::ReportKind;
use crate::model::volumes::data::DataMount;
use crate::model::volumes::stamp::{ExpectedData, mount_in};
use crate::state::volumes::AnonymousMount;

const PATH: &str = "/srv/db";

fn job(name: &str, keys: &str) -> JobSpec {
    parsed(&format!(
        "job: {name}, replicas: 1, placement: {{ prefer: [{{ 'node.name == n0': 100 }}] }}, \
         volumes: [{{ source: {PATH}, target: /data, {keys} }}]"
    ))
}

fn node() -> NodeName {
    "n0".parse().unwrap()
}

/// With `db` running on a directory that has its first stamp.
fn stamped() -> (Cluster, FoundStamp) {
    let mut cluster = two_nodes();
    let first = start(&mut cluster, job("db", ""), &[DataMount::HostPath(PATH.into())]);
    assert!(first.node == node() && expected(&cluster, "db").is_empty());
    let mut disk = NO_STAMP;
    list(&mut cluster, &mut disk);
    assert!(cluster.running("db")[0].grant.generation > first.grant.generation);
    (cluster, disk)
}

fn list(cluster: &mut Cluster, disk: &mut FoundStamp) {
    cluster.now = cluster.now + Millis::from_secs(60);
    let state = &cluster.state;
    let mut mounts = Vec::new();
    for order in state.mount_orders(&node(), cluster.now) {
        if let Some(next) = order.action.next(disk) {
            *disk = FoundStamp::Stamp(next);
        }
        mounts.push((mount_in(&order.id.name).unwrap().to_owned(), disk.clone()));
    }
    let listing = VolumeListing {
        node: node(),
        agent_id: state.node(&node()).unwrap().agent_id,
        since: state.stamp().index,
        has_containers: true,
        has_processes: true,
        volumes: Vec::new(),
        mounts,
    };
    if state.is_changed_by(&listing) {
        cluster.apply(VolumeChange::Listed(listing).into());
    }
}

fn expected(cluster: &Cluster, job: &str) -> ExpectedData {
    cluster.state.assignment(cluster.running(job)[0]).unwrap().expected
}

fn may_start(cluster: &Cluster, job: &str, disk: &FoundStamp) -> bool {
    expected(cluster, job).mounts.values().all(|record| record.compare(disk).is_whole())
}

fn is_accepted(cluster: &Cluster, change: &VolumeChange) -> bool {
    let stamp = Stamp { index: cluster.state.stamp().index + 1, at: cluster.now };
    cluster.state.clone().apply(stamp, &Command::from(change.clone()).into()).reply.is_ok()
}

#[test]
fn every_writer_of_a_host_path_waits_for_its_disk_or_for_a_reset() {
    let (mut cluster, mut disk) = stamped();
    cluster.submit(job("other", ""));
    pass(&mut cluster);
    let reset = VolumeChange::HostPathReset { node: node(), path: PATH.into() };
    let writer = cluster.running("db")[0].id;
    let mut bare = NO_STAMP;
    list(&mut cluster, &mut bare);
    assert!(bare == NO_STAMP && cluster.state.alloc(writer).unwrap().is_active());
    assert_eq!(["db", "other"].map(|job| may_start(&cluster, job, &bare)), [false; 2]);
    list(&mut cluster, &mut disk);
    assert!(may_start(&cluster, "db", &disk) && !is_accepted(&cluster, &reset));

    list(&mut cluster, &mut bare);
    cluster.apply(reset.into());
    assert!(may_start(&cluster, "db", &bare));
    list(&mut cluster, &mut bare);
    let mut bytes = Vec::new();
    crate::state::snapshots::snapshot::write(&cluster.state, &mut bytes).unwrap();
    cluster.state = crate::state::snapshots::snapshot::read(&mut &bytes[..]).unwrap();
    assert!(may_start(&cluster, "db", &bare) && !may_start(&cluster, "db", &disk));
}

#[test]
fn an_older_host_path_stops_its_writer_and_lets_a_clone_be_displaced() {
    let (mut cluster, mut disk) = stamped();
    let mut old = disk.clone();
    list(&mut cluster, &mut disk);
    assert!(!cluster.state.has_only_older_data(&node()));
    let writer = cluster.running("db")[0].id;
    list(&mut cluster, &mut old);
    assert!(!cluster.state.alloc(writer).unwrap().is_active());
    assert!(cluster.state.has_only_older_data(&node()));
    pass(&mut cluster);
    list(&mut cluster, &mut old);
    assert!(!may_start(&cluster, "db", &old) && may_start(&cluster, "db", &disk));
}

#[test]
fn a_host_path_is_expected_after_a_stop_or_a_purge_but_not_once_no_job_has_needed_it() {
    let stop = |purge| Command::StopJob { job: "db".parse().unwrap(), purge };
    let spec = job("db", "read_only: true").into();
    let reader = Command::SubmitJob { spec, if_version: None };
    for (command, is_fresh) in [(stop(false), false), (stop(true), false), (reader, true)] {
        let (mut cluster, _) = stamped();
        cluster.apply(command);
        pass(&mut cluster);
        cluster.submit(job("db", ""));
        pass(&mut cluster);
        assert_eq!(may_start(&cluster, "db", &NO_STAMP), is_fresh);
    }
}

#[test]
fn the_host_path_of_a_purged_job_holds_its_node_until_a_reset() {
    let (mut cluster, _) = stamped();
    cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: true });
    pass(&mut cluster);
    assert!(cluster.state.has_data_on(&node()));
    cluster.apply(VolumeChange::HostPathReset { node: node(), path: PATH.into() }.into());
    assert!(!cluster.state.has_data_on(&node()));
    cluster.submit(job("db", ""));
    pass(&mut cluster);
    assert!(may_start(&cluster, "db", &NO_STAMP));
}

#[test]
fn a_first_stamp_that_would_go_on_another_disk_blocks_nothing() {
    let mut cluster = two_nodes();
    start(&mut cluster, job("db", ""), &[DataMount::HostPath(PATH.into())]);
    let mut other = FoundStamp::Absent { file_system: FileSystemType(1), is_other_disk: true };
    list(&mut cluster, &mut other);
    assert!(other.stamp().is_none() && expected(&cluster, "db").is_empty());
}

#[test]
fn a_written_anonymous_volume_is_expected_until_its_waiting_replica_is_reset() {
    let mut cluster = two_nodes();
    let first = start(&mut cluster, parsed("job: db, replicas: 1"), &written());
    cluster.apply(Command::RestartJob { job: first.job.clone() });
    pass(&mut cluster);
    let second = cluster.running("db")[0].clone();
    assert_eq!(expected(&cluster, "db").anonymous.len(), 1);
    let mount = AnonymousMount { job: first.job.clone(), index: 0, path: "/data".into() };
    let reset = VolumeChange::AnonymousReset { node: first.node.clone(), mount };
    assert!(!is_accepted(&cluster, &reset));
    cluster.report(&second, |report| {
        report.kind = Some(ReportKind::VolumeMissing);
        report.message = "the anonymous volume at /data is missing".into();
    });
    cluster.apply(reset.into());
    assert!(expected(&cluster, "db").is_empty());
}

#[test]
fn an_older_anonymous_volume_stops_its_writer_and_a_restored_one_gets_a_new_stamp() {
    let mut cluster = two_nodes();
    let first = start(
        &mut cluster,
        parsed("job: db, replicas: 1, placement: { prefer: [{ 'node.name == n0': 100 }] }"),
        &written(),
    );
    let mut disk = NO_STAMP;
    list(&mut cluster, &mut disk);
    let mut restored = NO_STAMP;
    list(&mut cluster, &mut restored);
    list(&mut cluster, &mut restored);
    assert!(restored.stamp().is_some() && cluster.state.alloc(first.id).unwrap().is_active());

    let mut old = restored.clone();
    list(&mut cluster, &mut restored);
    list(&mut cluster, &mut old);
    assert!(!cluster.state.alloc(first.id).unwrap().is_active());
    pass(&mut cluster);
    assert!(!may_start(&cluster, "db", &old) && may_start(&cluster, "db", &restored));
}
