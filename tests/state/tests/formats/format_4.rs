//! The scenarios of format 4, as release 0.4.0 writes them: the commands that it adds.

use super::*;
use crate::model::allocation::ReportKind;
use crate::model::autoscale::{ScalingCause, ScalingDecision, ScalingLimit};
use crate::model::backup::BackupReport;
use crate::model::framework::FrameworkInfo;
use crate::model::notification::{Receiver, ReceiverId, ReceiverKind, Silence};
use crate::model::preview::PreviewSpec;
use crate::model::source::{SourceCommit, SourceSpec, SyncRecord};
use crate::model::topic::{SubscriptionSpec, TopicRetention, TopicSpec};
use crate::model::volume_move::{MoveOrder, MoveProgress, MoveSource};
use crate::state::autoscale::ScalingChange;
use crate::state::backups::SavedCopy;
use crate::state::frameworks::TaskLaunch;
use crate::state::ownership::SharedWith;

pub(super) const SCENARIOS: [(&str, WriteLog); 6] = [
    ("volumes", volumes),
    ("moves", moves),
    ("backups", backups),
    ("routes", routes),
    ("receivers", receivers),
    ("streams", streams_and_syncs),
];

const DB: &str = "{ job: db, image: a, replicas: 1, volumes: ['data:/d'] }";

/// One example of each kind of command that format 4 has added.
pub(in crate::tests) fn examples() -> Vec<Command> {
    let receiver = ReceiverId { project: None, name: parsed("ops") };
    let all = [
        VolumeChange::RestoredFrom {
            node: parsed("n1"),
            volume: found("data", "1"),
            backup: copy_backup(true),
        }
        .into(),
        listing("n1", 0, vec![found("data", "1")]),
        MoveChange::Drain { node: parsed("n1"), deadline: None }.into(),
        VolumeChange::Restored { node: parsed("n1"), volume: found("data", "1") }.into(),
        VolumeChange::Removed { id: volume("data"), copy: copy_on("n1") }.into(),
        VolumeChange::Reset { id: volume("data"), copies: vec![copy_on("n1")] }.into(),
        ProxyChange::Report(parsed("n1"), Vec::new()).into(),
        ProxyChange::SetState(parsed("n1"), NodeState::Lost).into(),
        ProxyChange::Remove(parsed("n1")).into(),
        put_backup(true).on(&backup("nightly")),
        RoleChange::ExtendOlderThan(Timestamp(1)).into(),
        FrameworkChange::Update { job: id("etl"), epoch: 1, info: Default::default() }.into(),
        Command::SetNodeFault { node: parsed("n1"), fault: Some("full".into()) },
        NotificationChange::RecordPartial(receiver, 1, Vec::new(), "550".into()).into(),
    ];
    all.into_iter()
        .chain(networks::later_changes(1, 2))
        .chain(topics::later_changes())
        .chain(sources::later_changes(2))
        .collect()
}

fn volume(name: &str) -> VolumeId {
    VolumeId { name: name.into(), is_process: false }
}

fn copy_on(node: &str) -> CopyId {
    CopyId { node: parsed(node), number: 0 }
}

pub(super) fn found(name: &str, identity: &str) -> FoundVolume {
    FoundVolume {
        id: volume(name),
        number: 0,
        project: ProjectName::default(),
        identity: VolumeIdentity::assigned(identity),
        size: Some(1),
        has_driver: false,
        sent_to: None,
        mark: None,
    }
}

pub(super) fn listing(node: &str, since: u64, volumes: Vec<FoundVolume>) -> Command {
    VolumeChange::Listed(VolumeListing {
        node: parsed(node),
        agent_id: Node::example(node).agent_id,
        since,
        has_containers: true,
        has_processes: true,
        volumes,
    })
    .into()
}

fn list(log: &mut Log, node: &str, volumes: Vec<FoundVolume>) {
    log.apply(listing(node, log.state.stamp().index, volumes));
}

/// Two nodes, and a service with its volume on `n1`.
fn start_db(log: &mut Log) {
    log.register("n1", "0.4.0");
    log.register("n2", "0.4.0");
    log.submit(DB);
    log.work();
    list(log, "n1", vec![found("data", "1")]);
}

fn volumes(log: &mut Log) {
    start_db(log);
    log.submit(&text("format-4/volumes.yaml"));
    log.work();
    // One copy is replaced, one is missing, and two are unknown.
    let with_driver = FoundVolume { has_driver: true, ..found("remote", "5") };
    let listed = vec![found("data", "2"), found("queue", "3"), found("stray", "4"), with_driver];
    list(log, "n1", listed);
    log.apply(listing("n2", 0, Vec::new()));
    for name in ["stray", "data"] {
        log.apply(VolumeChange::Reset { id: volume(name), copies: vec![copy_on("n1")] });
    }
    log.apply(VolumeChange::Restored { node: parsed("n2"), volume: found("queue", "6") });
    log.apply(VolumeChange::Removed { id: volume("stray"), copy: copy_on("n1") });
    log.apply(listing("n2", 0, Vec::new()));
    log.report();
    // What an agent reports of a copy that is gone, and of its node.
    let alloc = log.state.live_of(&id("db")).next().unwrap().id;
    let mut failed = report("n1", alloc.0, AllocStatus::Failed);
    if let Command::ReportAllocs { reports, .. } = &mut failed {
        let kind = Some(ReportKind::VolumeMissing);
        reports[0].kind = kind;
        reports[0].tasks.insert(parsed("db"), TaskState { error_kind: kind, ..Default::default() });
    }
    log.apply(failed);
    for fault in [Some("full".into()), None, Some("read-only".into())] {
        log.apply(Command::SetNodeFault { node: parsed("n2"), fault });
    }
    // After the snapshot of another cluster, the nodes have to list their volumes again.
    let saved = log.state.clone();
    log.apply(Command::FoundCluster { cluster_id: 42 });
    let (length, checksum) = log.upload(&saved);
    log.apply(Command::Restore { length, checksum, options: RestoreOptions::default() });
    list(log, "n1", vec![found("data", "2")]);
}

/// A step of the last move.
fn step(log: &mut Log, step: MoveStep) {
    let change = step.of(log.state.volumes().moves().next_back().unwrap());
    log.apply(change);
}

/// Begins an attempt of the last move.
fn prepare(log: &mut Log) {
    let copies = &log.state.volumes().get(&volume("data")).unwrap().copies;
    let identity = copies.values().next().unwrap().identity.clone();
    let anonymous = MoveSource {
        volume: volume("anonymous"),
        identity: VolumeIdentity::created(Some(1)),
        replica: Some((id("db"), 0)),
    };
    let named = MoveSource { volume: volume("data"), identity, replica: None };
    step(log, MoveStep::Prepare(vec![named, anonymous]));
}

fn start_move(log: &mut Log, from: &str, to: &str, is_for_drain: bool) {
    log.apply(MoveChange::Start(MoveOrder {
        project: ProjectName::default(),
        volume: volume("data"),
        from: parsed(from),
        to: parsed(to),
        bandwidth: Some(1 << 20),
        is_for_drain,
        overwrite: false,
        replica: None,
    }));
    prepare(log);
}

fn moves(log: &mut Log) {
    let progress = MoveProgress { pass: 2, size: 9, compared: 8, sent: 7 };
    start_db(log);
    // The first pause is interrupted, and the second one ends with the switch.
    start_move(log, "n1", "n2", false);
    step(log, MoveStep::Progress(progress));
    step(log, MoveStep::Stop);
    step(log, MoveStep::Verify);
    log.report();
    step(log, MoveStep::Interrupt("connection reset".into()));
    log.work();
    step(log, MoveStep::Settle);
    prepare(log);
    step(log, MoveStep::Stop);
    log.report();
    step(log, MoveStep::Verify);
    step(log, MoveStep::Switch(progress));
    log.place_on("n2");
    log.report();
    step(log, MoveStep::Settle);
    log.apply(MoveChange::Cancel { id: 1 });
    list(log, "n1", vec![found("data", "1")]);
    // The outdated copy expires after a day.
    for _ in 0..2 {
        log.apply(MoveChange::Expire { node: parsed("n1"), volume: volume("data") });
        log.now = log.now + Millis::from_secs(2 * 86_400);
    }
    let identity = VolumeIdentity::assigned("1");
    log.apply(MoveChange::Removed { node: parsed("n1"), volume: volume("data"), identity });
    // Moves back that are cancelled, fail, and remain open.
    start_move(log, "n2", "n1", false);
    log.apply(MoveChange::Cancel { id: 2 });
    log.apply(MoveChange::Drain { node: parsed("n2"), deadline: Some(Millis(60_000)) });
    start_move(log, "n2", "n1", true);
    step(log, MoveStep::Fail("disk full".into()));
    start_move(log, "n2", "n1", true);
}

fn backup(name: &str) -> BackupId {
    BackupId { project: ProjectName::default(), name: parsed(name) }
}

fn put_backup(start: bool) -> BackupAction {
    BackupAction::Put { spec: BackupSpec::example().into(), sealed: RawBytes(vec![1]), start }
}

fn copy_backup(is_restored: bool) -> CopyBackup {
    CopyBackup { backup: backup("nightly"), series: "1".into(), is_restored, at: Timestamp(1) }
}

fn backups(log: &mut Log) {
    let nightly = backup("nightly");
    let report = |log: &mut Log, errors: Vec<String>, has_ended| {
        let run = log.state.backup_plans().get(&nightly).unwrap().runs[0].id;
        let report = BackupReport {
            saved: 1,
            bytes: 9,
            uploaded_bytes: 8,
            longest_pause: Millis(7),
            errors,
            warning: Some("slow".into()),
            ..BackupReport::default()
        };
        let saved = vec![SavedCopy {
            volume: volume("data"),
            copy: copy_on("n1"),
            identity: VolumeIdentity::assigned("1"),
            backup: copy_backup(false),
        }];
        log.apply(BackupAction::Report { run, report, saved, has_ended }.on(&nightly));
        run
    };
    start_db(log);
    log.apply(put_backup(true).on(&nightly));
    report(log, Vec::new(), false);
    log.apply(BackupAction::Run.on(&nightly));
    let first = report(log, Vec::new(), true);
    log.apply(BackupAction::Due { after: Some(first), retry: 1 }.on(&nightly));
    report(log, vec!["unreadable".into()], true);
    let reseal = BackupAction::Reseal(RawBytes(vec![1]), RawBytes(vec![2]));
    for action in [BackupAction::Run, BackupAction::Cancel, BackupAction::Damaged, reseal] {
        log.apply(action.on(&nightly));
    }
    // The copy is lost, and returns on another node.
    list(log, "n1", Vec::new());
    log.apply(VolumeChange::RestoredFrom {
        node: parsed("n2"),
        volume: found("data", "2"),
        backup: copy_backup(true),
    });
    // A restore brings a removed backup back as paused.
    log.apply(put_backup(true).on(&backup("old")));
    let saved = log.state.clone();
    log.apply(BackupAction::Remove.on(&backup("old")));
    let (length, checksum) = log.upload(&saved);
    let options = RestoreOptions { keep_zk: true, without_keys: true, ..Default::default() };
    log.apply(Command::Restore { length, checksum, options });
}

/// Proxies, service addresses, and the keys of jobs.
fn routes(log: &mut Log) {
    log.apply(access::found(0));
    log.register("n1", "0.4.0");
    for name in ["p1", "p2"] {
        log.apply(ProxyChange::Report(parsed(name), vec![parsed("edge")]));
    }
    log.apply(ProxyChange::SetState(parsed("p1"), NodeState::Lost));
    log.apply(ProxyChange::Remove(parsed("p2")));
    log.all(networks::changes(1, 1).drain(..3));
    log.all(networks::later_changes(1, 2));
    log.all(networks::later_changes(2, 3).drain(..1));
    log.create("bank", SettingsPatch::default(), false);
    let name = ClusterName::new(NameKind::Job, "bank/sso");
    let action = NameAction::Share(SharedWith::Project(ProjectName::default()));
    log.project("bank", ProjectChange::Name { name, action });
    log.apply(SecretChange::Keys { ids: vec![[1; 8]], after: Vec::new() });
    log.apply(put_secret(secret("admins", "default"), 1, 1));
    log.submit(&text("format-4/routes.yaml"));
    // A trigger that waits for two jobs.
    for job in ["load", "load", "clean"] {
        log.start(job, &[]);
        log.work_for(1);
    }
    log.apply(autoscale::submit("elastic"));
    let decision = ScalingDecision {
        limit: Some(ScalingLimit::NoMeasurements),
        gap: "proxy p1 is lost".into(),
        ..ScalingDecision::new(1, 1, ScalingCause::Load)
    };
    let action = ScalingAction::Decide { version: 1, decision };
    log.apply(ScalingChange { job: id("elastic"), action });
    log.apply(frameworks::subscribe(Some("f")));
    let epoch = log.state.frameworks().find("f").unwrap().epoch;
    let info = FrameworkInfo { name: "renamed".into(), ..FrameworkInfo::default() };
    let spec = specs("{ job: my-batch, image: a, default_working_dir: /w, volumes: ['d:/d'] }");
    let tasks = vec![TaskLaunch { id: "t".into(), node: parsed("n1"), spec: spec[0].clone() }];
    log.apply(FrameworkChange::Launch { job: id("my-batch"), epoch, tasks });
    log.apply(FrameworkChange::Update { job: id("my-batch"), epoch, info });
    log.apply(RoleChange::Put(CustomRole {
        name: parsed("old"),
        rules: ["read:job", "write:job", "write:token"].map(parsed).into(),
        changed_at: Timestamp(1),
        changed_by: "ann".into(),
    }));
    log.apply(RoleChange::ExtendOlderThan(log.now));
}

fn receivers(log: &mut Log) {
    let pager = ReceiverId { project: None, name: parsed("pager") };
    log.apply(NotificationChange::PutReceiver(Arc::new(Receiver {
        id: pager.clone(),
        kind: ReceiverKind::PagerDuty,
        sealed: RawBytes(vec![1]),
        local: false,
        matchers: Default::default(),
        filters: vec![parsed("severity!=info")],
        group_by: vec!["alertname".into()],
        group_wait: Millis(1),
        group_interval: Millis(2),
        repeat_interval: Millis(3),
    })));
    let version = log.state.stamp().index;
    log.all(alerts::changes(1).drain(..2));
    let delivered = vec![(log.state.alerts().firing().next().unwrap().id.clone(), 1, false)];
    log.apply(NotificationChange::RecordPartial(pager, version, delivered, "550".into()));
    let silence = Silence {
        filters: vec![parsed("job=~web.*")],
        starts_at: Some(log.now + Millis(1000)),
        ..Silence::default()
    };
    log.apply(NotificationChange::PutSilence(silence.into(), Millis(5000)));
}

fn streams_and_syncs(log: &mut Log) {
    use topics::{batch, keyed, pull_op, topic};
    let publish =
        || batch("shop", ["a", "b", "c"].map(|key| TopicOp::Publish(keyed(key).into())).into());
    log.apply(TopicChange::SetLimit { bytes: 1 << 30 });
    log.apply(topics::put(TopicSpec {
        retention: TopicRetention::Interest,
        max_per_subject: Some(5),
        max_subscriptions: Some(1),
        ..topics::plain()
    }));
    let spec = SubscriptionSpec { is_jetstream: true, ack_all: true, ..topics::once() };
    log.apply(topics::subscribe("shop", spec));
    log.all([publish(), batch("shop", vec![pull_op()])]);
    log.apply(batch("shop", vec![TopicOp::Refuse { count: 2, reason: "too large".into() }]));
    let saved = log.state.clone();
    log.now = log.now + Millis(60_000);
    log.apply(topics::maintain());
    log.apply(TopicChange::Discard { topic: topic(), subscription: topics::worker("shop") });
    log.apply(publish());
    for replace_topics in [false, true] {
        let (length, checksum) = log.upload(&saved);
        let project = Some(parsed("shop"));
        let options = RestoreOptions { project, replace_topics, ..Default::default() };
        log.apply(Command::Restore { length, checksum, options });
    }

    let source = previews::parent();
    let spec = SourceSpec {
        maker: Some(token("ci", 1, None).into()),
        grace: Some(Millis(9000)),
        separate: true,
        previews: Some(PreviewSpec { schedules: true, secrets: true, ..PreviewSpec::default() }),
        ..SourceSpec::default()
    };
    log.apply(SourceAction::Put(spec.into()).on(&source));
    log.sync(&source, SyncStep::Observe { head: Some("c1".into()), error: None });
    log.sync(&source, SyncStep::Wait(vec![parsed("web")]));
    let record = SyncRecord {
        number: 1,
        commit: Arc::new(SourceCommit { id: "c1".into(), ..SourceCommit::default() }),
        files: Some(Arc::new([SyncRecord::file_hash("web.yaml")].into())),
        ..SyncRecord::default()
    };
    log.sync(&source, SyncStep::Record(record.into()));
    log.sync(&source, SyncStep::Revoke("its token was revoked".into()));
}
