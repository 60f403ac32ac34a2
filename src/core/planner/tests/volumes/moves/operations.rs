//! Restores, uploads, removals and recoveries, with the leader's steps taken by hand.

use super::members::unnamed;
use super::*;
use crate::model::backups::{BackupId, BackupItem, BackupItemKind, BackupSnapshot, BackupSpec};
use crate::model::servers::Server;
use crate::model::values::raw_bytes::RawBytes;
use crate::planner::volume_recovery::{RepositoryContents, VolumeRecoveryInputs, plan_recovery};
use crate::state::backups::BackupAction;
use crate::state::snapshots::recovery::RecoveryRequest;
use crate::state::volumes::{
    AnonymousMount, OperationChange, OperationKind, OperationOrder, OperationPhase,
    OperationRecord, OperationResult, OperationSnapshot, OperationSource, OperationStep,
    OperationVolume,
};

fn snapshot() -> Option<OperationSource> {
    Some(OperationSource::Snapshot(Box::new(OperationSnapshot {
        backup: BackupId { project: Default::default(), name: "nightly".parse().unwrap() },
        snapshot: "4f9c01ab".into(),
        at: Timestamp(1),
        item: BackupItem {
            kind: BackupItemKind::Volume,
            project: Default::default(),
            name: "data".into(),
            series: "1".into(),
            stamp: None,
        },
        allow_damaged: false,
    })))
}

fn operation(kind: OperationKind, node: &str, part: OperationVolume) -> OperationOrder {
    OperationOrder {
        kind,
        project: Default::default(),
        node: on(node).node,
        by: "ann".into(),
        volumes: vec![part],
        allow_empty: false,
    }
}

/// An operation on the copy that a node has.
fn change(kind: OperationKind, node: &str) -> OperationOrder {
    operation(kind, node, OperationVolume { exists: true, ..OperationVolume::new(data()) })
}

fn recovery(lost: Option<&str>, node: &str, source: Option<OperationSource>) -> OperationOrder {
    let part = OperationVolume { source, replaces: lost.map(on), ..OperationVolume::new(data()) };
    operation(OperationKind::Recovery, node, part)
}

fn outdated(node: &str) -> Option<OperationSource> {
    Some(OperationSource::Copy { node: on(node).node, volume: data() })
}

impl Site {
    /// With `db` running on n0, in a founded cluster.
    fn for_operations() -> Self {
        let mut site = Self::new();
        site.cluster.apply(Command::FoundCluster { cluster_id: 1 });
        assert_eq!(site.run(db("n0")), ["n0"]);
        site
    }

    fn start_operation(&mut self, order: OperationOrder) -> bool {
        self.cluster.ask(OperationChange::Start(vec![order]).into())
    }

    #[track_caller]
    fn assert_operation_refused(&self, order: OperationOrder, words: &str) {
        let why = self.cluster.state.check_operations(&[order]).unwrap_err().message;
        assert!(why.contains(words), "{why}");
    }

    fn last_operation(&self) -> OperationRecord {
        self.cluster.state.volumes().operations().next_back().unwrap().clone()
    }

    fn advance(&mut self, step: OperationStep) -> bool {
        self.cluster.ask(step.of(&self.last_operation()).into())
    }

    fn cancel_operation(&mut self) {
        self.cluster.apply(OperationChange::Cancel { id: self.last_operation().id }.into());
    }

    /// Lets the agent write the first volume, and returns the step that reports it.
    fn write_volume(&mut self) -> OperationStep {
        let order = self.last_operation().order;
        let copy = CopyId::parse(&order.volumes[0].volume, &order.node).1;
        assert!(self.advance(OperationStep::Begin(0)));
        self.make(&copy);
        let result = OperationResult { found: Some(self.found(&copy)), ..Default::default() };
        OperationStep::Written(0, result.into())
    }

    fn complete_operation(&mut self) {
        let written = self.write_volume();
        assert!(self.advance(written));
        assert_eq!(self.last_operation().phase, OperationPhase::Done);
        self.settle();
    }

    fn stop_db_for_operation(&mut self) {
        self.cluster.apply(Command::StopJob { job: "db".parse().unwrap(), purge: false });
        self.settle();
    }

    fn remove_host(&mut self, node: &str) {
        self.lose(node);
        self.disks.retain(|copy, _| copy.node.as_str() != node);
        self.cluster.apply(Command::RemoveNode { node: on(node).node });
        self.settle();
    }
}

#[test]
fn an_upload_keeps_everything_else_off_its_volume() {
    let mut site = Site::for_operations();
    site.assert_operation_refused(change(OperationKind::Upload, "n0"), "in use by db");
    site.stop_db_for_operation();
    assert!(site.start_operation(change(OperationKind::Upload, "n0")));
    site.assert_operation_refused(change(OperationKind::Removal, "n0"), "part of upload 1");
    assert!(!site.cluster.ask(MoveChange::Start(order("n0", "n1")).into()));
    assert!(!site.cluster.ask(VolumeChange::Removed { id: data(), copy: on("n0") }.into()));
    assert!(site.cluster.state.plan_choice(&data(), &on("n0").node, &Default::default()).is_err());
    let snapshot = site.snapshot();
    site.restore(&snapshot);
    site.run(db("n0"));
    site.assert_waits("db", &["waiting for the upload of volume data on n0"]);
    site.complete_operation();
    assert_eq!(site.nodes("db"), ["n0"]);
}

#[test]
fn a_cancelled_operation_holds_its_volume_until_the_agent_has_stopped() {
    for is_unchanged in [true, false] {
        let mut site = Site::for_operations();
        site.stop_db_for_operation();
        assert!(site.start_operation(change(OperationKind::Upload, "n0")));
        let late = site.write_volume().of(&site.last_operation());
        site.cancel_operation();
        site.run(db("n0"));
        site.assert_waits("db", &["waiting for the upload"]);
        assert!(site.advance(OperationStep::Attempt));
        assert!(!site.cluster.ask(late.into()) && !site.advance(OperationStep::Begin(0)));
        if is_unchanged {
            assert!(site.advance(OperationStep::Unchanged(0)));
        }
        assert!(site.advance(OperationStep::End));
        assert_eq!(site.last_operation().phase, OperationPhase::Cancelled);
        site.settle();
        if !is_unchanged {
            site.assert_waits("db", &["is not the one with its data"]);
            assert!(site.reset("n0"));
        }
        assert_eq!(site.nodes("db"), ["n0"]);
    }
}

#[test]
fn an_operation_that_has_changed_nothing_ends_without_its_agent() {
    let mut site = Site::for_operations();
    site.stop_db_for_operation();
    assert!(site.start_operation(change(OperationKind::Upload, "n0")));
    assert!(site.last_operation().upload_deadline().is_some());
    assert!(site.advance(OperationStep::Stop("its server is silent".into())));
    assert_eq!(site.last_operation().phase, OperationPhase::Failed);
    assert!(!site.advance(OperationStep::Begin(0)));
    assert_eq!(site.run(db("n1")), ["n0"]);
}

#[test]
fn a_removal_changes_the_record_with_its_end() {
    let mut site = Site::for_operations();
    site.purge("db");
    assert!(site.start_operation(change(OperationKind::Removal, "n0")));
    assert!(site.advance(OperationStep::Begin(0)));
    site.disks.clear();
    site.settle();
    assert!(site.cluster.state.lost_copies(&data()).is_empty(), "listings leave it alone");
    assert!(site.advance(OperationStep::Written(0, Default::default())));
    assert!(site.cluster.state.volumes().get(&data()).is_none());
}

#[test]
fn a_recovery_needs_a_removed_node_and_starts_its_job_at_the_end() {
    let mut site = Site::for_operations();
    site.assert_operation_refused(recovery(Some("n0"), "n1", snapshot()), "is not missing");
    site.assert_operation_refused(recovery(None, "n1", snapshot()), "is not missing");
    site.lose("n0");
    site.assert_operation_refused(recovery(Some("n0"), "n1", snapshot()), "orch node remove n0");
    site.remove_host("n0");
    let twice = ["n1", "n2"].map(|node| recovery(Some("n0"), node, snapshot()));
    assert!(!site.cluster.ask(OperationChange::Start(twice.into()).into()));
    assert_eq!(site.cluster.state.volumes().operations().count(), 0);

    assert!(site.start_operation(recovery(Some("n0"), "n1", snapshot())));
    assert!(!site.reset("n0"));
    site.write_volume();
    site.settle();
    site.assert_waits("db", &["waiting for the recovery of volume data on n1"]);
    site.remove_host("n1");
    assert_eq!(site.last_operation().phase, OperationPhase::Failed);
    site.assert_waits("db", &["was on n0, which was removed"]);

    assert!(site.start_operation(recovery(Some("n0"), "n2", snapshot())));
    site.complete_operation();
    assert_eq!(site.nodes("db"), ["n2"]);
}

#[test]
fn a_failed_recovery_records_none_of_its_volumes() {
    for lost in [Some("n0"), None] {
        let mut site = if lost.is_some() { Site::for_operations() } else { Site::new() };
        site.remove_host("n0");
        let mut order = recovery(lost, "n1", snapshot());
        let other = OperationVolume::new(VolumeId { name: "log".into(), is_process: false });
        order.volumes.push(OperationVolume { source: snapshot(), ..other });
        assert!(site.start_operation(order));
        let written = site.write_volume();
        assert!(site.advance(written));
        assert!(site.run(db("n2")).is_empty());
        assert!(site.advance(OperationStep::Stop("damaged data".into())));
        site.settle();
        assert_eq!(site.last_operation().phase, OperationPhase::Failed);
        assert_eq!(site.inactive("n1"), Some("discarded"));
        assert!(site.nodes("db").is_empty());
    }
}

#[test]
fn a_volume_without_a_record_is_missing_until_it_is_recovered_or_reset() {
    for is_reset in [true, false] {
        let mut site = Site::new();
        assert!(site.start_operation(recovery(None, "n1", snapshot())));
        assert!(site.run(with_data("web", "", "replicas: 2")).is_empty());
        site.write_volume();
        site.cancel_operation();
        assert!(site.advance(OperationStep::End));
        assert_eq!(site.inactive("n1"), Some("discarded"));
        assert!(!site.cluster.ask(VolumeChange::Removed { id: data(), copy: on("n1") }.into()));
        site.settle();
        site.assert_waits("web", &["volume data is missing on n1"]);
        let each = with_data("each", "", "per: node");
        assert!(site.cluster.state.system_volume_wait(&each.id(), &each, &on("n1").node).is_some());
        if is_reset {
            assert!(site.reset("n1"));
        } else {
            assert!(site.start_operation(recovery(Some("n1"), "n2", snapshot())));
            site.complete_operation();
            assert!(site.nodes("web").contains(&"n2".to_owned()));
        }
        assert_eq!(site.nodes("web").len(), 2);
    }
}

#[test]
fn a_system_job_only_waits_on_the_node_of_an_operation() {
    let mut site = Site::for_operations();
    site.purge("db");
    assert!(site.start_operation(change(OperationKind::Upload, "n0")));
    let nodes = |site: &Site| {
        let id = "each".parse().unwrap();
        let mut all =
            Vec::from_iter(site.cluster.state.allocs_of(&id).map(|it| it.node.to_string()));
        all.sort();
        all
    };
    site.run(with_data("each", "", "per: node"));
    assert_eq!(nodes(&site), ["n1", "n2"]);
    site.complete_operation();
    assert_eq!(nodes(&site), ["n0", "n1", "n2"]);
}

#[test]
fn a_replica_follows_its_recovered_anonymous_volume() {
    for node in ["n0", "n2"] {
        let mut site = Site::with_moved_anonymous();
        site.remove_host("n1");
        let job: JobId = "db".parse().unwrap();
        let part = OperationVolume {
            exists: node == "n0",
            source: Some(OperationSource::Copy { node: on("n0").node, volume: unnamed() }),
            anonymous: Some(AnonymousMount { job: job.clone(), index: 0, path: "/data".into() }),
            ..OperationVolume::new(unnamed())
        };
        assert!(site.start_operation(operation(OperationKind::Recovery, node, part)));
        let spec = site.cluster.state.job(&job).unwrap().spec().clone();
        assert!(site.cluster.state.data_node(&job, &spec, 0).is_err());
        assert!(site.advance(OperationStep::Begin(0)));
        let found = FoundVolume {
            id: unnamed(),
            number: 0,
            project: Default::default(),
            identity: VolumeIdentity::created(Some(1)),
            size: None,
            has_driver: false,
            sent_to: None,
            mark: None,
            stamp: None,
        };
        let result = OperationResult { found: Some(found), ..Default::default() };
        assert!(site.advance(OperationStep::Written(0, result.into())));
        let state = &site.cluster.state;
        assert_eq!(state.volume_node(&job, &spec, 0), Some(&on(node).node));
        let outdated = state.volumes().outdated_copy(&on("n0").node, &unnamed());
        assert_eq!(outdated.is_some(), node == "n2");
    }
}

#[test]
fn a_changed_copy_is_not_used_when_its_removed_node_returns() {
    let mut site = Site::for_operations();
    site.stop_db_for_operation();
    assert!(site.start_operation(change(OperationKind::Upload, "n0")));
    site.write_volume();
    site.lose("n0");
    site.cluster.apply(Command::RemoveNode { node: on("n0").node });
    site.register("n0", 1);
    site.run(db("n0"));
    site.assert_waits("db", &["is not the one with its data"]);
}

#[test]
fn a_recovery_leaves_an_outdated_copy_whole() {
    let further = |mut order: OperationOrder| {
        order.volumes[0].volume = data().copy(1);
        order
    };
    for (order, node, old) in [
        (recovery(Some("n1"), "n0", outdated("n0")), "n0", None),
        (recovery(Some("n1"), "n2", outdated("n0")), "n2", Some("outdated")),
        (further(recovery(Some("n1"), "n0", snapshot())), "n0", Some("outdated")),
    ] {
        let mut site = Site::for_operations();
        site.begin("n0", "n1");
        site.finish();
        site.remove_host("n1");
        site.assert_operation_refused(recovery(Some("n1"), "n0", snapshot()), "not overwrite");
        assert!(site.start_operation(order));
        site.complete_operation();
        assert_eq!(site.nodes("db"), [node]);
        assert_eq!(site.inactive("n0"), old);
    }
}

#[test]
fn a_new_cluster_recovers_with_and_without_a_snapshot() {
    for has_snapshot in [true, false] {
        let saved = Site::for_operations().snapshot();
        let mut site = Site::new();
        site.cluster.apply(Command::FoundCluster { cluster_id: 9 });
        if has_snapshot {
            site.restore(&saved);
        }
        site.register("n3", 1);
        site.register("n4", 1);
        ["n0", "n1", "n2"].into_iter().for_each(|node| site.remove_host(node));
        assert!(site.start_operation(recovery(has_snapshot.then_some("n0"), "n3", snapshot())));
        assert!(site.run(db("n0")).is_empty());
        site.complete_operation();
        assert_eq!(site.nodes("db"), ["n3"]);
    }
}

#[test]
fn a_recovered_cluster_neither_repeats_an_operation_nor_deletes_its_volume() {
    let mut site = Site::for_operations();
    site.remove_host("n0");
    assert!(site.start_operation(recovery(Some("n0"), "n1", snapshot())));
    let late = site.write_volume().of(&site.last_operation());
    let name = "s1".parse().unwrap();
    let survivor = Server { id: 1, name, rpc_addr: String::new(), api_addr: String::new() };
    let request =
        RecoveryRequest { at: site.cluster.now, term: 3, survivor, switched_off: Vec::new() };
    site.cluster.state = site.cluster.state.recovered(&request).unwrap();
    assert_eq!(site.last_operation().phase, OperationPhase::Stopping);
    assert!(!site.cluster.ask(late.into()) && !site.advance(OperationStep::Begin(0)));
    assert!(site.advance(OperationStep::End));
    assert_eq!(site.inactive("n1"), None);
    assert!(site.cluster.state.lost_copies(&data()).contains(&on("n1")));
}

#[test]
fn jobs_share_the_copy_of_a_retry_after_the_discarded_one_is_gone() {
    let mut site = Site::for_operations();
    site.remove_host("n0");
    let mut order = recovery(Some("n0"), "n1", snapshot());
    assert!(site.start_operation(order.clone()));
    site.write_volume();
    site.cancel_operation();
    assert!(site.advance(OperationStep::End));
    site.assert_operation_refused(order.clone(), "still removing a discarded copy");
    order.volumes[0].volume = data().copy(1);
    assert!(site.start_operation(order));

    let node = on("n1").node;
    let discarded = site.cluster.state.volumes().inactive_copy(&node, &data()).unwrap();
    let identity = discarded.identity.clone();
    site.disks.remove(&on("n1"));
    site.cluster.apply(MoveChange::Removed { node, volume: data(), identity }.into());
    site.complete_operation();
    assert_eq!(site.nodes("db"), ["n1"]);
    assert_eq!(site.run(near("n2", "backup", "read_only: true", "")), ["n1"]);
    assert_eq!(Vec::from_iter(site.disks.keys().map(|copy| copy.number)), [1]);
}

#[test]
fn only_the_running_attempt_may_change_a_volume() {
    let mut site = Site::for_operations();
    site.stop_db_for_operation();
    assert!(site.start_operation(change(OperationKind::Upload, "n0")));
    let attempt = site.last_operation().attempt;
    assert!(!site.last_operation().allows_change(attempt, 0));
    assert!(site.advance(OperationStep::Begin(0)));
    assert!(site.last_operation().allows_change(attempt, 0));
    assert!(!site.last_operation().allows_change(attempt + 1, 0));
    site.cancel_operation();
    assert!(!site.last_operation().allows_change(attempt, 0));
}

#[test]
fn half_a_recovery_is_discarded_when_its_node_is_removed() {
    let mut site = Site::for_operations();
    site.remove_host("n0");
    let mut order = recovery(Some("n0"), "n1", snapshot());
    let other = OperationVolume::new(VolumeId { name: "log".into(), is_process: false });
    order.volumes.push(OperationVolume { source: snapshot(), ..other });
    assert!(site.start_operation(order));
    let written = site.write_volume();
    assert!(site.advance(written));
    site.remove_host("n1");
    assert_eq!(site.inactive("n1"), Some("discarded"));
}

#[test]
fn a_recovery_names_a_lost_host_path_whose_restore_then_binds_its_replica() {
    let mut site = Site::new();
    site.cluster.apply(Command::FoundCluster { cluster_id: 1 });
    for name in ["n0", "n1", "n2"] {
        let mut spec = site.cluster.state.node(&on(name).node).unwrap().spec.clone();
        spec.volume_roots = ["/".into()].into();
        site.cluster.apply(Command::RegisterNode { spec });
    }
    let job =
        plain("db", "volumes: ['/srv/pg:/d'], placement: { prefer: [{ 'node.name == n1': 100 }] }");
    site.cluster.submit(job.clone());
    site.settle();
    let Some(OperationSource::Snapshot(mut from)) = snapshot() else { unreachable!() };
    from.item.name = "/srv/pg".into();
    let spec = BackupSpec::example().into();
    let put = BackupAction::Put { spec, sealed: RawBytes(Vec::new()), start: false };
    site.cluster.apply(put.on(&from.backup));
    let saved = BackupSnapshot {
        id: from.snapshot.clone(),
        host: "gone".into(),
        items: vec![from.item.clone()],
        ..BackupSnapshot::default()
    };
    let mut inputs = VolumeRecoveryInputs::default();
    let contents = RepositoryContents::Listed { snapshots: vec![saved], losses: Vec::new() };
    inputs.repositories.insert(from.backup.clone(), contents);
    let plan = plan_recovery(&site.cluster.state, &Default::default(), &inputs).unwrap();
    let command = "orch backup restore nightly /srv/pg --snapshot 4f9c01ab --replace --node NODE";
    assert!(plan.volumes.is_empty() && plan.warnings.concat().ends_with(command), "{plan:?}");
    assert!(plan.may_lack_volumes);

    let id = VolumeId { name: from.item.name.clone(), is_process: false };
    let source = Some(OperationSource::Snapshot(from));
    let part = OperationVolume { exists: true, source, ..OperationVolume::new(id.clone()) };
    let restore = |node| operation(OperationKind::Restore, node, part.clone());
    site.assert_operation_refused(restore("n1"), "in use by db");
    site.stop_db_for_operation();
    assert!(site.start_operation(restore("n2")));
    site.cluster.submit(job);
    site.settle();
    assert!(site.nodes("db").is_empty());
    assert!(site.advance(OperationStep::Begin(0)));
    site.make(&on("n2"));
    let found = Some(FoundVolume { id: id.clone(), ..site.found(&on("n2")) });
    site.disks.clear();
    let result = OperationResult { found, ..Default::default() };
    assert!(site.advance(OperationStep::Written(0, result.into())));
    site.settle();
    assert_eq!(site.nodes("db"), ["n2"]);
    assert!(site.cluster.state.volumes().get(&id).is_none());
}
