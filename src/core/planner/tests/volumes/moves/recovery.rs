//! The plan of a recovery: sources, nodes, and what it leaves out.

use super::members::{COMPOSE, unnamed};
use super::*;
use crate::model::backups::{
    BackupId, BackupItem, BackupItemKind, BackupSnapshot, BackupSpec, CopyBackup,
};
use crate::model::values::raw_bytes::RawBytes;
use crate::model::volumes::stamp::DataStamp;
use crate::state::backups::BackupAction;
use crate::state::volumes::{
    AnonymousMount, OperationChange, OperationOrder, OperationResult, OperationSource,
    OperationStep, SavedCopy, VolumeCopy,
};
use crate::volume_recovery::{
    NodeInventory, NodeInventoryVolume, RecoveryObstacle, RecoveryOutcome, RepositoryContents,
    VolumeRecoveryInputs, VolumeRecoveryScope, plan_recovery,
};

fn nightly() -> BackupId {
    BackupId { project: Default::default(), name: "nightly".parse().unwrap() }
}

/// A snapshot of 100 bytes with the given names and series.
fn saved(id: &str, at: Timestamp, volumes: &[(&str, &str)]) -> BackupSnapshot {
    let items = volumes.iter().map(|(name, series)| BackupItem {
        kind: BackupItemKind::Volume,
        project: Default::default(),
        name: (*name).to_owned(),
        series: (*series).to_owned(),
        stamp: None,
    });
    let items = items.collect();
    BackupSnapshot {
        id: id.into(),
        backup: String::new(),
        at,
        host: "n0".into(),
        bytes: 100,
        items,
        ..BackupSnapshot::default()
    }
}

/// A service on n0, whose volumes each have their name as series.
fn owner(name: &str, volumes: &str, more: &str) -> JobSpec {
    let near = "placement: { prefer: [{ 'node.name == n0': 100 }] }";
    plain(name, &format!("volumes: [{volumes}], {near}, {more}"))
}

impl Site {
    fn with_backup() -> Self {
        Self::with_backup_that_starts(true)
    }

    fn with_backup_that_starts(start: bool) -> Self {
        let mut site = Self::new();
        site.cluster.apply(Command::FoundCluster { cluster_id: 1 });
        let spec = BackupSpec::example().into();
        let put = BackupAction::Put { spec, sealed: RawBytes(Vec::new()), start };
        site.cluster.apply(put.on(&nightly()));
        site
    }

    /// Runs jobs on n0, which lists their volumes and is then removed.
    fn after_host_loss(jobs: Vec<JobSpec>, volumes: &[&str]) -> Self {
        let mut site = Self::with_backup();
        site.declare_volume();
        for job in jobs {
            site.cluster.submit(job);
        }
        site.work();
        site.make(&on("n0"));
        let found = volumes.iter().map(|name| FoundVolume {
            id: VolumeId { name: (*name).to_owned(), is_process: false },
            identity: VolumeIdentity::assigned(name),
            ..site.found(&on("n0"))
        });
        let node = on("n0").node;
        let listing = VolumeListing {
            agent_id: site.cluster.state.node(&node).unwrap().agent_id,
            node,
            since: site.cluster.state.stamp().index,
            has_containers: true,
            has_processes: true,
            mounts: Vec::new(),
            volumes: found.collect(),
        };
        site.cluster.apply(VolumeChange::Listed(listing).into());
        site.disks.clear();
        site.discard_host("n0");
        site
    }

    fn discard_host(&mut self, node: &str) {
        self.lose(node);
        self.cluster.apply(Command::RemoveNode { node: on(node).node });
        self.settle();
    }

    fn recovery_inputs(&self, snapshots: Vec<BackupSnapshot>) -> VolumeRecoveryInputs {
        let mut inputs = VolumeRecoveryInputs::default();
        let contents = RepositoryContents::Listed { snapshots, losses: Vec::new() };
        inputs.repositories.insert(nightly(), contents);
        for node in self.cluster.state.nodes().filter(|node| node.state == NodeState::Ready) {
            let mut inventory = NodeInventory::default();
            for (copy, identity) in self.disks.iter().filter(|(copy, _)| copy.node == node.name) {
                let one = NodeInventoryVolume { identity: identity.clone(), ..Default::default() };
                inventory.volumes.insert(data().copy(copy.number), one);
            }
            inputs.nodes.insert(node.name.clone(), inventory);
        }
        inputs
    }

    fn outcomes(&self, inputs: &VolumeRecoveryInputs) -> Vec<RecoveryOutcome> {
        let plan = plan_recovery(&self.cluster.state, &VolumeRecoveryScope::default(), inputs);
        plan.unwrap().volumes.into_iter().map(|entry| entry.outcome).collect()
    }

    /// For each volume, its source and node, or why it is left out.
    fn recovery_lines(&self, inputs: &VolumeRecoveryInputs) -> Vec<String> {
        let line = |outcome: RecoveryOutcome| match outcome {
            RecoveryOutcome::Planned { source: OperationSource::Snapshot(from), node, .. } => {
                format!("{} to {node}", from.snapshot)
            }
            RecoveryOutcome::Planned { node, .. } => format!("copy to {node}"),
            RecoveryOutcome::Running { operation, .. } => format!("in {operation}"),
            RecoveryOutcome::Left(why) => why.to_string(),
        };
        self.outcomes(inputs).into_iter().map(line).collect()
    }
}

#[test]
fn a_node_that_is_only_lost_is_named() {
    let mut site = Site::with_backup();
    site.run(db("n0"));
    assert!(site.outcomes(&site.recovery_inputs(Vec::new())).is_empty());
    site.lose("n0");
    let inputs = site.recovery_inputs(Vec::new());
    let plan = plan_recovery(&site.cluster.state, &VolumeRecoveryScope::default(), &inputs);
    assert!(plan.unwrap_err().to_string().ends_with("orch node remove n0"));
}

#[test]
fn volumes_of_one_replica_come_from_one_snapshot_to_one_node() {
    let job = owner("db", "'rows:/r', 'wal:/w'", "");
    let mut site = Site::after_host_loss(vec![job], &["rows", "wal"]);
    let both = [("rows", "rows"), ("wal", "wal")];
    let mut inputs = site.recovery_inputs(vec![
        saved("alone", Timestamp(3), &both[1..]),
        saved("new", Timestamp(2), &both),
        saved("old", Timestamp(1), &both),
    ]);
    inputs.nodes.get_mut(&on("n1").node).unwrap().free_bytes.insert(false, 99);
    assert_eq!(site.recovery_lines(&inputs), ["new to n2"; 2]);

    let plan =
        plan_recovery(&site.cluster.state, &VolumeRecoveryScope::default(), &inputs).unwrap();
    assert!(plan.warnings.iter().any(|text| text.contains("is newer")), "{plan:?}");
    assert!(site.cluster.ask(OperationChange::Start(plan.orders).into()));
    assert_eq!(site.recovery_lines(&inputs), ["in 1"; 2]);
}

#[test]
fn a_live_volume_holds_back_no_newer_snapshot_of_its_replica() {
    let job = owner("db", "'photos:/p', 'rows:/r'", "");
    let mut site = Site::after_host_loss(vec![job], &["photos", "rows"]);
    let exceptions = [("photos".to_owned(), crate::model::backups::VolumeException::Live)].into();
    let spec = BackupSpec { exceptions, ..BackupSpec::example() }.into();
    let put = BackupAction::Put { spec, sealed: RawBytes(Vec::new()), start: true };
    site.cluster.apply(put.on(&nightly()));
    let both = [("photos", "photos"), ("rows", "rows")];
    let inputs = site.recovery_inputs(vec![
        saved("live", Timestamp(3), &both[..1]),
        saved("paused", Timestamp(2), &both[1..]),
        saved("old", Timestamp(1), &both),
    ]);
    let lines = site.recovery_lines(&inputs);
    assert!(lines[0].starts_with("live") && lines[1].starts_with("paused"), "{lines:?}");
}

#[test]
fn a_plan_counts_what_it_has_put_on_a_node() {
    let jobs = ["a", "b", "c"].map(|name| owner(name, &format!("'v{name}:/d'"), ""));
    let names = ["va", "vb", "vc"];
    let mut site = Site::after_host_loss(jobs.into(), &names);
    let snapshots = names.map(|name| saved(name, Timestamp(1), &[(name, name)]));
    let mut inputs = site.recovery_inputs(snapshots.to_vec());
    for node in inputs.nodes.values_mut() {
        node.free_bytes.insert(false, 150);
    }
    let lines = site.recovery_lines(&inputs);
    assert!(lines[2].contains("free some space"), "{lines:?}");

    for name in ["a", "b", "c"] {
        let port = "ports: { db: '5432:5432' }";
        site.cluster.submit(owner(name, &format!("'v{name}:/d'"), port));
    }
    let lines = site.recovery_lines(&site.recovery_inputs(snapshots.to_vec()));
    let nodes = [0, 1].map(|place| lines[place].split_once(" to ").unwrap().1);
    assert!(nodes[0] != nodes[1] && lines[2].contains("5432"), "{lines:?}");
}

#[test]
fn only_what_was_read_counts_as_no_source() {
    let site = Site::after_host_loss(vec![owner("db", "'rows:/r'", "")], &["rows"]);
    let obstacle = |inputs: &VolumeRecoveryInputs| match site.outcomes(inputs).remove(0) {
        RecoveryOutcome::Left(why) => why,
        other => panic!("{other:?}"),
    };
    let mut inputs = site.recovery_inputs(Vec::new());
    assert!(matches!(obstacle(&inputs), RecoveryObstacle::NoSource { .. }));
    inputs.repositories.insert(nightly(), RepositoryContents::Unreadable("503".into()));
    assert!(matches!(obstacle(&inputs), RecoveryObstacle::UnreadRepository { .. }));
    inputs.repositories.clear();
    assert_eq!(obstacle(&inputs), RecoveryObstacle::WithheldRepository);
    let inputs = site.recovery_inputs(vec![saved("s", Timestamp(1), &[("rows", "another")])]);
    assert!(matches!(obstacle(&inputs), RecoveryObstacle::OtherSeries { .. }));
    let mut inputs = site.recovery_inputs(vec![saved("old", Timestamp(1), &[("rows", "rows")])]);
    inputs.unattributed.insert(nightly(), vec![saved("new", Timestamp(2), &[("rows", "rows")])]);
    assert!(matches!(obstacle(&inputs), RecoveryObstacle::UnknownWriter { .. }));
}

#[test]
fn the_newer_of_a_snapshot_and_an_outdated_copy_is_used() {
    let mut site = Site::with_backup();
    site.run(db("n0"));
    site.begin("n0", "n1");
    site.finish();
    site.discard_host("n1");
    let known = &site.cluster.state.volumes().get(&data()).unwrap().copies[&on("n1")];
    let items = [("data", known.series().unwrap())];
    let mut inputs = site.recovery_inputs(vec![saved("old", Timestamp(1), &items)]);
    assert_eq!(site.recovery_lines(&inputs), ["copy to n0"]);
    inputs.nodes.remove(&on("n0").node);
    assert!(site.recovery_lines(&inputs)[0].contains("n0 may have its data"));

    let inputs = site.recovery_inputs(vec![saved("new", site.cluster.now, &items)]);
    let scope = VolumeRecoveryScope { node: Some(on("n0").node), ..Default::default() };
    let plan = plan_recovery(&site.cluster.state, &scope, &inputs).unwrap();
    assert_eq!(plan.orders[0].volumes[0].volume, data().copy(1), "the outdated copy stays");
}

#[test]
fn an_unread_backup_is_skipped_if_another_has_the_last_snapshot() {
    let mut site = Site::with_backup();
    let other = BackupId { name: "other".parse().unwrap(), ..nightly() };
    let spec = BackupSpec { target: "n0:/srv/other".parse().unwrap(), ..BackupSpec::example() };
    let put = BackupAction::Put { spec: spec.into(), sealed: RawBytes(Vec::new()), start: true };
    site.cluster.apply(put.on(&other));
    site.run(db("n0"));
    let backup =
        CopyBackup { backup: nightly(), series: "1".into(), at: Timestamp(2), is_restored: false };
    let volume = site.found(&on("n0"));
    site.cluster.apply(VolumeChange::RestoredFrom { node: on("n0").node, volume, backup }.into());
    site.discard_host("n0");
    let cases = [(2, false, "s to n"), (1, false, "can't be read"), (2, true, "can't be read")];
    for (at, has_lost_writes, words) in cases {
        if has_lost_writes {
            site = super::outdated::recovered(site);
        }
        let mut inputs = site.recovery_inputs(vec![saved("s", Timestamp(at), &[("data", "1")])]);
        inputs.repositories.insert(other.clone(), RepositoryContents::Unreadable("lost".into()));
        let lines = site.recovery_lines(&inputs);
        assert!(lines[0].contains(words), "{lines:?}");
    }
}

#[test]
fn a_recovery_skips_the_snapshots_whose_writes_a_restore_has_undone() {
    let mut site = Site::with_backup();
    site.run(db("n0"));
    let backup =
        CopyBackup { backup: nightly(), series: "1".into(), at: Timestamp(1), is_restored: true };
    let volume = site.found(&on("n0"));
    site.cluster.apply(VolumeChange::RestoredFrom { node: on("n0").node, volume, backup }.into());
    site.discard_host("n0");
    let snapshot = |id, at| saved(id, at, &[("data", "1")]);
    let mut all = vec![snapshot("damaged", Timestamp(2)), snapshot("good", Timestamp(1))];
    let lines = site.recovery_lines(&site.recovery_inputs(all.clone()));
    assert!(lines[0].contains("good to n"), "{lines:?}");
    all.insert(0, snapshot("later", site.cluster.now));
    let lines = site.recovery_lines(&site.recovery_inputs(all));
    assert!(lines[0].contains("later to n"), "{lines:?}");
}

#[test]
fn older_data_does_not_silently_replace_an_unlisted_last_snapshot() {
    for (is_restored, words) in [(false, "--snapshot old"), (true, "old to n")] {
        let mut site = Site::with_backup();
        site.run(db("n0"));
        let backup =
            CopyBackup { backup: nightly(), series: "1".into(), at: Timestamp(2), is_restored };
        let volume = site.found(&on("n0"));
        let change = VolumeChange::RestoredFrom { node: on("n0").node, volume, backup };
        site.cluster.apply(change.into());
        site.discard_host("n0");
        let inputs = site.recovery_inputs(vec![saved("old", Timestamp(1), &[("data", "1")])]);
        let lines = site.recovery_lines(&inputs);
        assert!(lines[0].contains(words), "{lines:?}");
        let plan =
            plan_recovery(&site.cluster.state, &VolumeRecoveryScope::default(), &inputs).unwrap();
        assert_eq!(plan.warnings.iter().any(|text| text.contains("was not found")), is_restored);
    }
}

#[test]
fn only_a_replica_with_a_named_volume_needs_consent_to_lose_anonymous_ones() {
    let group = "placement: { together: shop, prefer: [{ 'node.name == n0': 100 }] }";
    for (more, needs_consent) in [("update: { order: stop-first }", false), (COMPOSE, true)] {
        let db = plain("db", &format!("volumes: ['rows:/r'], {group}, {more}"));
        let cache = plain("cache", &format!("{group}, {COMPOSE}"));
        let site = Site::after_host_loss(vec![db, cache], &["rows"]);
        let inputs = site.recovery_inputs(vec![saved("s", Timestamp(1), &[("rows", "rows")])]);
        let lines = site.recovery_lines(&inputs);
        assert_eq!(lines[0].contains("--allow-empty"), needs_consent, "{lines:?}");
        let job = Some("db".parse().unwrap());
        let scope = VolumeRecoveryScope { job, allow_empty: needs_consent, ..Default::default() };
        let plan = plan_recovery(&site.cluster.state, &scope, &inputs).unwrap();
        let warns = plan.warnings.iter().any(|text| text.contains("cache had anonymous volumes"));
        assert!(warns && plan.orders.len() == 1, "{plan:?}");
    }
}

#[test]
fn volumes_without_a_record_come_from_a_paused_backup_to_one_node() {
    let snapshots = ["a", "b"].map(|name| saved(name, Timestamp(1), &[(name, name)]));
    let site = Site::with_backup();
    assert!(site.outcomes(&site.recovery_inputs(snapshots.to_vec())).is_empty());

    let mut site = Site::with_backup_that_starts(false);
    let inputs = site.recovery_inputs(snapshots.to_vec());
    assert_eq!(site.recovery_lines(&inputs), ["a to n0", "b to n0"]);
    let plan =
        plan_recovery(&site.cluster.state, &VolumeRecoveryScope::default(), &inputs).unwrap();
    assert!(plan.warnings.is_empty(), "{plan:?}");
    assert!(site.cluster.ask(OperationChange::Start(plan.orders).into()));
    assert_eq!(site.recovery_lines(&inputs), ["in 1"; 2]);
}

#[test]
fn a_large_plan_starts_in_batches_of_whole_sets() {
    let snapshots = [("a", 600), ("b", 399), ("c", 2)].map(|(host, count)| {
        let names = Vec::from_iter((0..count).map(|n| format!("{host}{n}")));
        let items = Vec::from_iter(names.iter().map(|name| (name.as_str(), name.as_str())));
        BackupSnapshot { host: host.into(), ..saved(host, Timestamp(1), &items) }
    });
    let mut site = Site::with_backup_that_starts(false);
    let inputs = site.recovery_inputs(snapshots.to_vec());
    let mut scope = VolumeRecoveryScope::default();
    let plan = plan_recovery(&site.cluster.state, &scope, &inputs).unwrap();
    assert_eq!(plan.batches, [999, 2]);

    scope.only_shown = true;
    for one in &plan.volumes[999..] {
        scope.shown.insert((one.name.clone(), one.from.to_string(), one.number), on("n1").node);
    }
    let last = plan_recovery(&site.cluster.state, &scope, &inputs).unwrap();
    assert_eq!(last.batches, [2]);
    assert_eq!(last.orders[0].node, on("n1").node);
    assert!(site.cluster.ask(OperationChange::Start(last.orders).into()));
}

#[test]
fn an_anonymous_volume_returns_with_the_outdated_copy_beside_it() {
    let mut site = Site::with_backup();
    site.declare_volume();
    assert_eq!(site.run(near("n0", "db", "", &format!("replicas: 1, {COMPOSE}"))), ["n0"]);
    site.cluster.apply(MoveChange::Start(order("n0", "n1")).into());
    let job: JobId = "db".parse().unwrap();
    let identity = VolumeIdentity::created(Some(1));
    assert!(site.take(MoveStep::Prepare(vec![
        MoveSource { volume: data(), identity: site.disks[&on("n0")].clone(), replica: None },
        MoveSource {
            volume: unnamed(),
            identity: identity.clone(),
            replica: Some((job.clone(), 0))
        },
    ])));
    let moved = site.last_move().copies.into_iter().find(|copy| copy.target == data()).unwrap();
    site.disks.insert(on("n1"), moved.target_identity);
    site.finish();
    site.discard_host("n1");
    let mut inputs = site.recovery_inputs(Vec::new());
    let lines = site.recovery_lines(&inputs);
    assert!(lines[0].contains("--allow-empty"), "n0 does not list it: {lines:?}");

    let anonymous = Some(AnonymousMount { job, index: 0, path: "/data".into() });
    let listed = NodeInventoryVolume { identity, size: None, anonymous: anonymous.clone() };
    inputs.nodes.get_mut(&on("n0").node).unwrap().volumes.insert(unnamed(), listed);
    assert_eq!(site.recovery_lines(&inputs), ["copy to n0"; 2]);
    for node in ["n0", "n2"] {
        let scope = VolumeRecoveryScope { node: Some(on(node).node), ..Default::default() };
        let plan = plan_recovery(&site.cluster.state, &scope, &inputs).unwrap();
        assert_eq!(plan.batches, [2], "{plan:?}");
        let part = &plan.orders[0].volumes[1];
        assert_eq!(part.anonymous, anonymous);
        assert_eq!(part.exists, node == "n0");
    }
}

/// The copy on n0 is restored on n1 from its snapshot of time 1, and then returns.
fn with_returned_copy(mut site: Site) -> Site {
    site.run(db("n0"));
    let series = site.disks[&on("n0")].id().unwrap().to_owned();
    site.discard_host("n0");
    site.make(&on("n1"));
    let backup = CopyBackup { backup: nightly(), series, at: Timestamp(1), is_restored: true };
    let volume = site.found(&on("n1"));
    site.cluster.apply(VolumeChange::RestoredFrom { node: on("n1").node, volume, backup }.into());
    site.settle();
    site.register("n0", 1);
    site.settle();
    site
}

#[test]
fn a_returned_copy_is_not_saved_in_the_series_of_the_one_in_use() {
    // Format 4 has recorded the same series for both.
    for (site, has_same_series) in [(Site::of_format(4), true), (Site::new(), false)] {
        let mut site = with_returned_copy(site);
        if has_same_series {
            site.cluster.upgrade();
        }
        let volume = site.cluster.state.volumes().get(&data()).unwrap();
        let first = site.disks[&on("n0")].id();
        assert_eq!(volume.series_to_save(&on("n1")).as_deref(), first);
        assert_ne!(volume.series_to_save(&on("n0")).as_deref(), first);
        assert_eq!(volume.copies[&on("n0")].series() == first, has_same_series);
        assert!(volume.is_unused(&on("n0")) && !volume.is_unused(&on("n1")));
    }
}

#[test]
fn the_snapshots_of_a_returned_copy_do_not_replace_those_of_the_lost_one() {
    let mut site = with_returned_copy(Site::with_backup());
    site.discard_host("n1");
    let warning = site.cluster.state.return_warning(&data(), &on("n0"), &Default::default());
    assert!(warning.unwrap().contains("is lost; recover that: orch volume recover"));
    let items = [("data", site.disks[&on("n0")].id().unwrap())];
    let first = saved("first", Timestamp(1), &items);
    let later = |seconds| site.cluster.now + Millis::from_secs(seconds);
    let own = BackupSnapshot { host: "n1".into(), ..saved("own", later(2), &items) };
    let shared = saved("shared", later(3), &items);
    let unused = BackupSnapshot { is_unused: true, ..saved("x", later(4), &[("data", "x")]) };
    let left = BackupSnapshot { is_unused: true, ..own.clone() };
    for (snapshots, words) in [
        (vec![unused, shared.clone(), own, first.clone()], "own to"),
        (vec![shared, first.clone()], "first to"),
        (vec![left, first], "another copy"),
    ] {
        let lines = site.recovery_lines(&site.recovery_inputs(snapshots));
        assert!(lines[0].starts_with(words), "{lines:?}");
    }
}

#[test]
fn without_a_record_the_copy_that_was_last_in_use_is_recovered() {
    let site = Site::with_backup_that_starts(false);
    // Each letter is a snapshot of that series, newest first; u is unused, and e is empty.
    for (letters, words) in [
        ("uaua", "a to"),
        ("bbaa", "b to"),
        ("ba", "another copy"),
        ("bbab", "another copy"),
        ("eea", "another copy"),
        ("u", "another copy"),
    ] {
        let snapshots = letters.chars().zip(0..).map(|(letter, age)| {
            let name = letter.to_string();
            BackupSnapshot {
                is_unused: letter == 'u',
                bytes: if letter == 'e' { 0 } else { 100 },
                ..saved(&name, Timestamp(9 - age), &[("data", name.as_str())])
            }
        });
        let lines = site.recovery_lines(&site.recovery_inputs(snapshots.collect()));
        assert!(lines[0].starts_with(words), "{letters}: {lines:?}");
    }
}

#[test]
fn a_retry_takes_no_further_name_because_of_a_discarded_copy() {
    let mut site = Site::after_host_loss(vec![owner("db", "'rows:/r'", "")], &["rows"]);
    let mut inputs = site.recovery_inputs(vec![saved("s", Timestamp(1), &[("rows", "rows")])]);
    inputs.nodes.retain(|node, _| node.as_str() == "n1");
    let plan = plan_recovery(&site.cluster.state, &VolumeRecoveryScope::default(), &inputs);
    assert!(site.cluster.ask(OperationChange::Start(plan.unwrap().orders).into()));
    for step in [OperationStep::Begin(0), OperationStep::Stop("why".into()), OperationStep::End] {
        let change = step.of(site.cluster.state.volumes().operation(1).unwrap());
        assert!(site.cluster.ask(change.into()));
    }
    let lines = site.recovery_lines(&inputs);
    assert!(lines[0].contains("still removing a discarded copy"), "{lines:?}");
}

impl Site {
    fn record_on(&self, node: &str) -> VolumeCopy {
        self.cluster.state.volumes().get(&data()).unwrap().copies[&on(node)].clone()
    }

    fn list_stamp(&mut self, node: &str, found: DataStamp) {
        let state = &self.cluster.state;
        let stamp = Some(FoundStamp::Stamp(found));
        let listing = VolumeListing {
            node: on(node).node,
            agent_id: state.node(&on(node).node).unwrap().agent_id,
            since: state.stamp().index,
            has_containers: true,
            has_processes: true,
            mounts: Vec::new(),
            volumes: vec![FoundVolume { stamp, ..self.found(&on(node)) }],
        };
        self.cluster.apply(VolumeChange::Listed(listing).into());
    }

    /// Lets the agent write or raise the stamp of its copy, as the leader orders.
    fn rise(&mut self, node: &str) -> DataStamp {
        self.cluster.now = self.cluster.now + Millis(1000);
        let order = self.cluster.state.stamp_orders(&on(node).node, self.cluster.now).remove(0);
        let found = self.record_on(node).stamp_record().and_then(|it| it.written_stamp()).cloned();
        let found = found.map(FoundStamp::Stamp);
        let next = order.action.next(&found.unwrap_or(NO_STAMP)).unwrap();
        self.list_stamp(node, next.clone());
        next
    }

    /// A run of the backup after a rise.
    fn back_up(&mut self, id: &str, node: &str) -> BackupSnapshot {
        let stamp = self.rise(node);
        let at = stamp.at + Millis(1);
        let state = &self.cluster.state;
        let series = state.volumes().get(&data()).unwrap().series_to_save(&on(node)).unwrap();
        let mut snapshot = saved(id, at, &[("data", &series)]);
        snapshot.host = node.into();
        snapshot.items[0].stamp = Some(stamp.into());
        let run = state.backup_plans().get(&nightly()).unwrap().running().unwrap().id;
        let backup = CopyBackup { backup: nightly(), series, at, is_restored: false };
        let identity = self.disks[&on(node)].clone();
        let saved = vec![SavedCopy { volume: data(), copy: on(node), identity, backup }];
        let report =
            BackupAction::Report { run, report: Default::default(), saved, has_ended: false };
        self.cluster.apply(report.on(&nightly()));
        self.cluster.now = self.cluster.now + Millis(1000);
        snapshot
    }

    /// Carries out the plan, with its volume on `node`.
    fn recover_to(&mut self, node: &str, snapshots: &[&BackupSnapshot]) {
        let inputs = self.recovery_inputs(snapshots.iter().copied().cloned().collect());
        let scope = VolumeRecoveryScope { node: Some(on(node).node), ..Default::default() };
        let plan = plan_recovery(&self.cluster.state, &scope, &inputs).unwrap();
        self.complete_recovery(plan.orders);
    }

    fn complete_recovery(&mut self, orders: Vec<OperationOrder>) {
        let copy = CopyId { node: orders[0].node.clone(), number: 0 };
        assert!(self.cluster.ask(OperationChange::Start(orders).into()));
        self.make(&copy);
        let result = OperationResult { found: Some(self.found(&copy)), ..Default::default() };
        for step in [OperationStep::Begin(0), OperationStep::Written(0, result.into())] {
            let change = step.of(self.cluster.state.volumes().operations().next_back().unwrap());
            assert!(self.cluster.ask(change.into()));
        }
        self.settle();
    }

    #[track_caller]
    fn assert_recovery(&self, snapshots: &[&BackupSnapshot], words: &str) {
        let inputs = self.recovery_inputs(snapshots.iter().copied().cloned().collect());
        let lines = self.recovery_lines(&inputs);
        assert!(lines[0].contains(words), "{lines:?}");
    }
}

#[test]
fn a_restored_copy_continues_its_snapshot_and_not_the_writes_that_it_has_replaced() {
    let mut site = Site::with_backup().running_db();
    let good = site.back_up("good", "n0");
    let damaged = site.back_up("damaged", "n0");
    site.discard_host("n0");
    let inputs = site.recovery_inputs(vec![damaged.clone(), good.clone()]);
    let scope = VolumeRecoveryScope { node: Some(on("n1").node), ..Default::default() };
    let mut orders = plan_recovery(&site.cluster.state, &scope, &inputs).unwrap().orders;
    let Some(OperationSource::Snapshot(from)) = &mut orders[0].volumes[0].source else { panic!() };
    from.at = good.at;
    from.item = good.items[0].clone();
    site.complete_recovery(orders);
    // From here on, only the stamps show what was undone.
    let next = site.back_up("next", "n1");
    site.discard_host("n1");
    let ahead_of_its_time = BackupSnapshot { at: next.at + Millis(1), ..damaged.clone() };
    site.assert_recovery(&[&ahead_of_its_time, &next, &good], "next to");
    site.assert_recovery(&[&damaged], "given up; for the last one: orch backup restore nightly");
}

#[test]
fn a_later_copy_that_recovered_servers_lack_is_named() {
    let mut site = Site::with_backup().running_db();
    let old = site.back_up("old", "n0");
    site.rise("n0");
    site.discard_host("n0");
    let known = site.cluster.state.clone();
    site.recover_to("n1", &[&old]);
    let new = site.back_up("new", "n1");
    site.cluster.state = known;
    site.cluster.view = Default::default();
    let mut inputs = site.recovery_inputs(vec![new.clone(), old.clone()]);
    inputs.nodes.remove(&on("n1").node);
    let line = site.recovery_lines(&inputs).remove(0);
    assert!(line.ends_with("orch backup restore nightly data --node n2 --snapshot new"), "{line}");

    // The copy itself has further writes, also if it has begun another series.
    site.list(&on("n1").node);
    let mut apart = new.clone();
    apart.items[0].series = site.record_on("n1").series().unwrap().to_owned();
    for later in [&new, &apart] {
        site.assert_recovery(&[later, &old], "continue with that: orch volume use data --node n1");
    }
}

#[test]
fn a_returned_copy_that_is_chosen_keeps_its_own_snapshots() {
    let mut site = Site::with_backup().running_db();
    let own = site.back_up("own", "n0");
    site.rise("n0");
    site.discard_host("n0");
    site.recover_to("n1", &[&own]);
    let rejected = site.back_up("rejected", "n1");
    site.register("n0", 1);
    site.settle();
    site.choose("n0");
    site.settle();
    site.rise("n0");
    assert_eq!(site.record_on("n0").backup.unwrap().at, own.at);
    site.discard_host("n0");
    site.assert_recovery(&[&rejected, &own], "own to");
    site.recover_to("n2", &[&rejected, &own]);
    assert_eq!(site.record_on("n2").backup.unwrap().at, own.at);
}

#[test]
fn a_reverted_disk_gets_its_backup_only_if_that_is_newer() {
    for (is_saved_later, remedy, planned) in [
        (true, "orch volume recover", "s to n"),
        (false, "orch volume reset", "to continue with them: orch volume reset data --node n0"),
    ] {
        let mut site = Site::with_backup().running_db();
        let early = site.back_up("s", "n0");
        let reverted = site.rise("n0");
        let last = if is_saved_later { site.back_up("s", "n0") } else { early };
        site.rise("n0");
        site.list_stamp("n0", reverted);
        let wait = site.cluster.state.data_node(&db("n0").id(), &db("n0"), 0).unwrap_err();
        assert!(wait.to_string().contains(remedy), "{wait}");
        site.assert_recovery(&[&last], planned);
    }
}

#[test]
fn the_move_of_a_returned_copy_does_not_make_it_newer_than_a_backup() {
    let mut site = Site::with_backup().running_db();
    let first = site.back_up("first", "n0");
    site.discard_host("n0");
    site.recover_to("n1", &[&first]);
    site.register("n0", 1);
    site.settle();
    let later = site.back_up("later", "n1");
    site.begin("n0", "n2");
    site.finish();
    site.discard_host("n1");
    site.assert_recovery(&[&later, &first], "later to");
}
