//! Scenarios of data outside of named volumes. The image of each job declares a volume at `/data`.

use super::*;
use crate::model::volumes::data::DataMount;
use crate::state::volumes::PurgedVolume;

const DB: &str = "job: db, replicas: 1";

fn id() -> JobId {
    "db".parse().unwrap()
}

pub(super) fn two_nodes() -> Cluster {
    let mut cluster = Cluster::new(0);
    for name in ["n0", "n1"] {
        let mut spec = Node::example(name).spec;
        spec.volume_roots = ["/".into()].into();
        cluster.apply(Command::RegisterNode { spec });
    }
    cluster.tag("11", true);
    cluster
}

pub(super) fn parsed(keys: &str) -> JobSpec {
    let file = format!("{{ image: 'a:1', {keys} }}");
    orch_jobfile::read(&file, orch_jobfile::Format::Yaml).unwrap().remove(0)
}

/// Lets time pass, in which all that is placed keeps running. Returns whether two allocations of
/// `db` have overlapped.
pub(super) fn pass(cluster: &mut Cluster) -> bool {
    let mut has_overlapped = false;
    for _ in 0..12 {
        cluster.now = cluster.now + Millis::from_secs(5);
        cluster.step(|_| AllocStatus::Running);
        has_overlapped |= cluster.state.live_of(&id()).count() > 1;
    }
    has_overlapped
}

/// Starts `db`, whose agent then finds data in these mounts.
pub(super) fn start(cluster: &mut Cluster, spec: JobSpec, found: &[DataMount]) -> Arc<Allocation> {
    cluster.submit(spec);
    pass(cluster);
    let alloc = cluster.running("db")[0].clone();
    cluster.report(&alloc, |report| {
        report.tasks.values_mut().for_each(|task| task.data = Some(found.to_vec()).into());
    });
    alloc
}

pub(super) fn written() -> [DataMount; 1] {
    [DataMount::Anonymous("/data".into())]
}

/// Carries out a plan, and no agent reports.
fn plan_only(cluster: &mut Cluster) {
    for command in cluster.plan().commands {
        cluster.apply(command);
    }
}

/// Ends an allocation that is being stopped, whose task writes its first file then.
fn end_with_data(cluster: &mut Cluster, id: AllocId) {
    let alloc = cluster.state.alloc(id).unwrap().clone();
    assert!(!alloc.is_active() && !alloc.ended());
    cluster.report(&alloc, |report| {
        report.status = AllocStatus::Stopped;
        report.tasks.values_mut().for_each(|task| task.data = Some(written().to_vec()).into());
    });
}

fn make_ineligible(cluster: &mut Cluster, node: &NodeName) {
    cluster.apply(Command::SetEligibility { node: node.clone(), eligible: false });
}

#[test]
fn the_volume_of_an_image_makes_a_job_file_stop_first_unless_it_is_empty_and_the_file_objects() {
    for more in ["", "update: { order: start-first }"] {
        for found in [&written()[..], &[]] {
            let mut cluster = two_nodes();
            let first = start(&mut cluster, parsed(&format!("{DB}, {more}")), found);
            cluster.apply(Command::RestartJob { job: id() });
            assert_eq!(pass(&mut cluster), found.is_empty() && !more.is_empty(), "{more}");
            let second = cluster.running("db")[0];
            assert!(second.id != first.id && (found.is_empty() || second.node == first.node));
        }
    }
}

#[test]
fn a_stopped_job_keeps_its_node_and_a_mount_over_its_data_is_noticed() {
    let mut cluster = two_nodes();
    let first = start(&mut cluster, parsed(DB), &written());
    cluster.apply(Command::StopJob { job: id(), purge: false });
    pass(&mut cluster);
    assert!(cluster.state.has_data_on(&first.node));
    assert!(cluster.state.has_anonymous_on(&id(), 0, &first.node), "a drain can move it");
    for (mount, count) in [("type: volume, disposable: true", 0), ("source: rows", 1)] {
        let spec = parsed(&format!("{DB}, volumes: [{{ {mount}, target: /data }}]"));
        assert_eq!(cluster.state.data_left_by(&spec).len(), count, "{mount}");
    }
}

#[test]
fn anonymous_data_outlasts_a_purge_and_the_next_job_of_that_name_waits_for_it() {
    for more in ["", "legacy_environment: compose"] {
        let mut cluster = two_nodes();
        let cache = "volumes: [{ type: volume, target: /cache, disposable: true }]";
        let spec = parsed(&format!("{DB}, {cache}, {more}"));
        let first = start(&mut cluster, spec.clone(), &written());
        cluster.apply(Command::StopJob { job: id(), purge: true });
        pass(&mut cluster);
        let mut bytes = Vec::new();
        crate::state::snapshots::snapshot::write(&cluster.state, &mut bytes).unwrap();
        let state = crate::state::snapshots::snapshot::read(&mut &bytes[..]).unwrap();
        assert!(state.job(&id()).is_none() && state.nodes_with_data().contains_key(&first.node));
        for (target, fate) in [
            ("/data", PurgedVolume::RemoveUnlessWritten),
            ("", PurgedVolume::RemoveUnlessWritten),
            ("/cache", PurgedVolume::Remove),
            ("/tmp", PurgedVolume::Remove),
        ] {
            assert_eq!(state.purged_volume(&id(), first.id, target), Some(fate), "{target}");
        }

        make_ineligible(&mut cluster, &first.node);
        cluster.submit(spec);
        pass(&mut cluster);
        assert!(cluster.running("db").is_empty());
        cluster.apply(Command::SetEligibility { node: first.node.clone(), eligible: true });
        pass(&mut cluster);
        let second = cluster.running("db")[0];
        assert!(second.node == first.node && second.grant.renews_anonymous);
        assert_eq!(*second.grant.purged_up_to, None);
        assert_eq!(cluster.state.purged_volume(&id(), second.id, "/cache"), None);
        assert_eq!(cluster.state.purged_homes().count(), 0);
    }
}

#[test]
fn a_file_that_is_written_during_a_stop_or_a_purge_holds_the_next_replica() {
    for more in ["", "legacy_environment: compose"] {
        for purge in [false, true] {
            let mut cluster = two_nodes();
            let spec = parsed(&format!("{DB}, {more}"));
            let first = start(&mut cluster, spec.clone(), &[]);
            cluster.apply(Command::StopJob { job: id(), purge });
            end_with_data(&mut cluster, first.id);
            pass(&mut cluster);
            assert!(cluster.state.has_data_on(&first.node), "{more} {purge}");
            make_ineligible(&mut cluster, &first.node);
            cluster.submit(spec);
            pass(&mut cluster);
            assert!(cluster.running("db").iter().all(|alloc| alloc.node == first.node));
        }
    }
}

#[test]
fn a_replica_that_may_overlap_is_placed_only_after_the_last_report_of_its_volume() {
    let mut cluster = two_nodes();
    let spec = parsed(&format!("{DB}, update: {{ order: start-first }}"));
    let first = start(&mut cluster, spec.clone(), &[]);
    cluster.apply(Command::StopJob { job: id(), purge: false });
    cluster.submit(spec);
    plan_only(&mut cluster);
    assert!(cluster.running("db").is_empty());
    end_with_data(&mut cluster, first.id);
    pass(&mut cluster);
    assert_eq!(cluster.running("db")[0].node, first.node);
}

#[test]
fn a_file_that_is_written_after_the_start_of_the_replacement_is_named_and_binds_nothing() {
    let mut cluster = two_nodes();
    let first =
        start(&mut cluster, parsed(&format!("{DB}, update: {{ order: start-first }}")), &[]);
    cluster.apply(Command::DrainNode { node: first.node.clone(), deadline: None });
    while !cluster.running("db").iter().any(|alloc| alloc.id != first.id && alloc.ready) {
        assert!(cluster.step(|_| AllocStatus::Running));
    }
    cluster.now = cluster.now + Millis::from_secs(60);
    plan_only(&mut cluster);
    end_with_data(&mut cluster, first.id);
    let job = cluster.state.job(&id()).unwrap();
    assert!(job.data_homes.is_empty() && job.volumes_left_on.as_ref() == Some(&first.node));
}

#[test]
fn the_data_of_a_system_job_holds_each_node_and_binds_no_replica() {
    let mut cluster = two_nodes();
    let spec = |keys: &str| {
        parsed(&format!(
            "job: db, per: node, volumes: [{{ type: bind, source: /srv/up, target: /up, {keys} }}]"
        ))
    };
    cluster.submit(spec(""));
    pass(&mut cluster);
    for alloc in Vec::from_iter(cluster.running("db").into_iter().cloned()) {
        let found = vec![DataMount::HostPath("/srv/up".into())];
        cluster.report(&alloc, |report| {
            report.tasks.values_mut().for_each(|task| task.data = Some(found.clone()).into());
        });
    }
    assert_eq!(cluster.state.nodes_with_data().len(), 2);
    assert_eq!(cluster.state.data_node(&id(), &spec(""), 0).ok(), Some(None));
    cluster.submit(spec("disposable: true"));
    assert!(cluster.state.nodes_with_data().is_empty());
}

#[test]
fn a_batch_job_runs_again_where_it_has_data_in_a_host_path() {
    for found in [&[DataMount::HostPath("/srv/out".into())][..], &[]] {
        let mut cluster = two_nodes();
        let spec = parsed("job: db, volumes: ['/srv/out:/out']");
        let first = start(&mut cluster, spec.clone(), found);
        cluster.step(|_| AllocStatus::Complete);
        pass(&mut cluster);
        assert_eq!(cluster.state.nodes_with_data().contains_key(&first.node), !found.is_empty());
        make_ineligible(&mut cluster, &first.node);
        cluster.submit(spec);
        pass(&mut cluster);
        assert_eq!(cluster.running("db").len(), usize::from(found.is_empty()));
    }
}

#[test]
fn a_created_directory_holds_its_replica_only_on_a_local_disk() {
    for found in [&[DataMount::HostPath("/srv/up".into())][..], &[]] {
        let mut cluster = two_nodes();
        let mount = "type: bind, source: /srv/up, target: /up, bind: { create_host_path: true }";
        let spec = parsed(&format!("{DB}, volumes: [{{ {mount} }}]"));
        let first = start(&mut cluster, spec, found);
        cluster.apply(Command::DrainNode { node: first.node.clone(), deadline: None });
        pass(&mut cluster);
        assert_eq!(cluster.running("db")[0].node != first.node, found.is_empty());
    }
}

#[test]
fn the_volume_of_a_system_job_is_data_unless_it_is_disposable() {
    for (keys, count) in [("", 1), ("disposable: true", 0)] {
        let mut site = Site::new();
        site.run(with_data("logs", keys, "per: node"));
        let node = on("n0").node;
        assert_eq!(site.cluster.state.system_volumes_on(&node).count(), count);
    }
}

#[test]
fn an_exposed_compose_service_is_start_first_unless_its_image_can_have_data() {
    let web =
        "legacy_environment: compose, ports: { http: 80 }, expose: { http: { host: a.example } }";
    for (mounts, order) in [("", UpdateOrder::StopFirst), ("tmpfs: /data", UpdateOrder::StartFirst)]
    {
        let mut cluster = two_nodes();
        start(&mut cluster, parsed(&format!("{DB}, {web}, {mounts}")), &[]);
        assert_eq!(cluster.state.job(&id()).unwrap().order(), order);
    }
}
