//! What backups save, and which replica gets a restored copy.

use super::*;
use crate::model::backups::{BackupId, BackupSpec, CopyBackup, VolumeException};
use crate::model::values::raw_bytes::RawBytes;
use crate::model::volumes::data::DataMount;
use crate::state::backups::{BackupAction, BackupSource, consistency_groups};

fn nightly() -> BackupId {
    BackupId { project: Default::default(), name: "nightly".parse().unwrap() }
}

fn sources(site: &mut Site, id: &BackupId) -> Vec<BackupSource> {
    let spec = BackupSpec::example().into();
    let sealed = RawBytes(Vec::new());
    site.cluster.apply(BackupAction::Put { spec, sealed, start: true }.on(id));
    let state = &site.cluster.state;
    state.backup_sources(state.backup_plans().get(id).unwrap())
}

#[test]
fn a_project_saves_neither_caches_nor_the_volumes_of_others() {
    let mut site = Site::with_db();
    assert_eq!(sources(&mut site, &nightly()).len(), 1);
    let other = BackupId { project: "other".parse().unwrap(), ..nightly() };
    assert!(sources(&mut site, &other).is_empty());
    site.run(near("n0", "db", "disposable: true", "replicas: 1"));
    assert!(sources(&mut site, &nightly()).is_empty());
}

#[test]
fn each_replica_gets_its_own_data_back() {
    for index in 0..2 {
        let mut site = Site::new();
        assert_eq!(site.run(near("n0", "db", "per_replica: true", "replicas: 2")), ["n0", "n0"]);
        let groups = consistency_groups(sources(&mut site, &nightly()));
        let [saved] = &groups[index][..] else { panic!("replicas are paused one by one") };
        site.reinstall("n0");
        site.settle();
        site.make(&on("n1"));
        let series = saved.record.series().unwrap().to_owned();
        let backup = CopyBackup { backup: nightly(), series, at: Timestamp(1), is_restored: true };
        let volume = site.found(&on("n1"));
        let node = on("n1").node;
        site.cluster.apply(VolumeChange::RestoredFrom { node, volume, backup }.into());
        site.settle();
        assert_eq!(site.nodes("db"), ["n1"]);
        let restored = sources(&mut site, &nightly()).pop().unwrap();
        assert_eq!(
            (&restored.writers, restored.record.series()),
            (&saved.writers, saved.record.series())
        );
    }
}

#[test]
fn only_backups_that_come_from_a_snapshot_are_paused() {
    let mut site = Site::with_db();
    let without = site.cluster.state.clone();
    sources(&mut site, &nightly());
    let with = &site.cluster.state;
    for (now, saved, is_paused) in
        [(with, with, false), (with, &without, false), (&without, with, true)]
    {
        let after = now.after_restore(saved, &Default::default(), site.cluster.now).unwrap();
        let plan = after.backup_plans().get(&nightly()).unwrap();
        assert_eq!(
            (plan.is_paused, plan.running().is_none(), plan.next_run()),
            (is_paused, is_paused, None)
        );
    }
}

/// The names in each snapshot of a backup of `db`, whose two replicas share a node and have found
/// data in these mounts.
fn snapshots_of(found: Option<Vec<DataMount>>, spec: BackupSpec) -> Vec<String> {
    let mut cluster = Cluster::new(0);
    let mut node = Node::example("n0").spec;
    node.volume_roots = ["/".into()].into();
    cluster.apply(Command::RegisterNode { spec: node });
    let file = "{ job: db, replicas: 2, image: 'a:1', volumes: ['/srv/up:/up', '/nfs:/nfs'] }";
    cluster.submit(orch_jobfile::read(file, orch_jobfile::Format::Yaml).unwrap().remove(0));
    for _ in 0..12 {
        cluster.now = cluster.now + Millis::from_secs(5);
        cluster.step(|_| AllocStatus::Running);
    }
    for alloc in Vec::from_iter(cluster.running("db").into_iter().cloned()) {
        cluster.report(&alloc, |report| {
            report.tasks.values_mut().for_each(|task| task.data = found.clone().into());
        });
    }
    let put = BackupAction::Put { spec: spec.into(), sealed: RawBytes(Vec::new()), start: true };
    cluster.apply(put.on(&nightly()));
    let groups = cluster.state.backup_groups(cluster.state.backup_plans().get(&nightly()).unwrap());
    let names = |group: &Vec<_>| Vec::from_iter(group.iter().map(BackupSource::name)).join(" ");
    groups.iter().map(names).collect()
}

#[test]
fn a_backup_has_the_mounts_with_data_once_unless_it_names_or_excludes_some() {
    let found = vec![DataMount::HostPath("/srv/up".into()), DataMount::Anonymous("/data".into())];
    let saved = |spec| snapshots_of(Some(found.clone()), spec);
    assert_eq!(saved(BackupSpec::example()), ["db.0:/data db.1:/data /srv/up"]);
    let exceptions = [("/srv/up".to_owned(), VolumeException::Excluded)].into();
    assert_eq!(
        saved(BackupSpec { exceptions, ..BackupSpec::example() }),
        ["db.0:/data", "db.1:/data"]
    );
    let volumes = ["db.1:/data".to_owned()].into();
    assert_eq!(saved(BackupSpec { volumes, ..BackupSpec::example() }), ["db.1:/data"]);
}

#[test]
fn a_backup_asks_for_the_paths_that_no_agent_has_looked_at() {
    assert_eq!(snapshots_of(None, BackupSpec::example()), ["/nfs /srv/up"]);
    assert!(snapshots_of(Some(Vec::new()), BackupSpec::example()).is_empty());
}
