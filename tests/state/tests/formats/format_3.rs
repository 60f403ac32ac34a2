//! The scenarios of format 3, as release 0.3.0 writes them: what it adds to those of format 2.

use super::*;
use crate::model::allocation::CheckResult;
use crate::model::anomaly::Anomaly;
use crate::model::expose::{ExposeSpec, Mode};
use crate::model::image::{Image, ImageUpdate};
use crate::model::reason::Reason;
use crate::model::schedule::RunTime;
use crate::model::source::SyncRequest;
use crate::model::topic::{Message, Receipt, SubscriptionSpec, TopicRight, TopicSpec};
use crate::model::workflow::StepQuestion;
use crate::model::workflow::budget::parse_usage;
use crate::state::anomalies::AnomalyChange;
use crate::state::autoscale::ScalingChange;
use crate::state::ownership::SharedWith;
use crate::state::runs::cache::{CacheLookup, ResultCheck};
use crate::state::sources::{ItemContent, ItemWrite};

pub(super) const SCENARIOS: [(&str, WriteLog); 9] = [
    ("monitoring", traced_monitoring),
    ("cluster", cluster),
    ("services", services),
    ("runs", runs),
    ("backlog", backlog),
    ("sources", syncs_and_previews),
    ("topics", messages),
    ("mesos", mesos),
    ("imports", imports),
];

/// One example of each variant that format 3 has added.
pub(in crate::tests) fn examples() -> Vec<Command> {
    let name = ClusterName::new(NameKind::Volume, "data");
    let change = ProjectChange::Name { name, action: NameAction::Claim };
    let check = PolicyCheck::Forbid(vec![crate::model::access::Verb::Engine]);
    let rules = vec![PolicyRule { check, message: String::new() }];
    let policy = Policy { name: "base".parse().unwrap(), project: None, rules, scanner: None };
    vec![
        Command::ChangeProject { project: "shop".parse().unwrap(), change },
        Command::ChangeRules(Box::new(PolicyChange::Put(vec![policy.into()]))),
        access::by_secret("n1", 1),
        access::declare(1),
        Command::ChangeRuns(Box::new(RunChange::Backfill {
            job: "web".parse().unwrap(),
            plan: Box::default(),
            by: "ann".into(),
        })),
        Command::ChangeRuns(Box::new(RunChange::DueInZone {
            job: "web".parse().unwrap(),
            version: 1,
            trigger: 0,
            expected: None,
            times: Vec::new(),
            next: None,
        })),
        Command::ChangeRuns(Box::new(RunChange::Control {
            of: RunSelection { project: "shop".parse().unwrap(), job: None, run: None },
            verb: RunVerb::CancelNow,
            by: "ann".into(),
        })),
        Command::ChangeCertificates(Box::new(acme::order("shop.example", 10))),
        Command::ChangeCertificates(Box::new(CertificateChange::ClearFailures(None))),
        Command::ChangeCertificates(Box::new(CertificateChange::SetDirectory("https://ca".into()))),
        crate::budgets::BudgetChange::Check.into(),
        crate::anomalies::AnomalyChange(vec![
            crate::model::anomaly::Anomaly::example("web".parse().unwrap(), 0).into(),
        ])
        .into(),
        networks::changes(1, 1).remove(0),
        mesos_masters::publish("/mesos", 1),
        topics::maintain(),
        frameworks::subscribe(None),
        autoscale::submit("web"),
        autoscale::decide("web", 1, 1, 2),
        checks::changes(1, 1)[0].clone(),
        Command::ChangeRuns(Box::new(RunChange::Cache(crate::runs::cache::CacheLookup {
            run: "j0.1".parse().unwrap(),
            step: 0,
            files: Default::default(),
            cells: vec![(0, None)],
        }))),
        Command::Continue,
        Command::ResizeJob { spec: service("web", 2), if_version: 1, marathon: None },
        Command::ReserveLayer { id: 1, layer: Layer::Cluster },
        crate::notifications::NotificationChange::EndSilence(1).into(),
        Command::ReleaseLayer { id: 1 },
        Command::RecordBackup,
        Command::SetTime { from: Timestamp(2), to: Timestamp(1) },
        Command::ImportZk {
            name: "move".into(),
            step: ZkImportStep::SourceSettings { settings: [].into(), observed: false }.into(),
        },
        alerts::changes(1).remove(0),
        pools::changes(1).remove(0),
        sources::changes(1).remove(0),
        previews::create_like(),
    ]
}

fn traced_monitoring(log: &mut Log) {
    for command in monitoring::commands() {
        log.request(&Request { trace: Some(monitoring::SPAN), ..command.into() });
    }
    let started = Anomaly::example(id("j0"), 0);
    for anomaly in [started.clone(), Anomaly { ended_at: Some(log.now), ..started }] {
        log.apply(AnomalyChange(vec![anomaly.into()]));
    }
    log.apply(Command::SetTime { from: log.now, to: log.now + Millis(60_000) });
}

fn cluster(log: &mut Log) {
    log.all([access::found(0), access::by_secret("n1", 1), access::declare(1), register("n1")]);
    let allow = ["engine:job", "write:alert", "publish:topic"].map(parsed).into();
    let token = ApiToken { allow, ..token("ci", 2, None) };
    log.access(AccessChange::CreateToken { token, replace: false });
    log.apply(RoleChange::Put(CustomRole {
        name: parsed("mail"),
        rules: [parsed("subscribe:topic")].into(),
        changed_at: log.now,
        changed_by: "ann".into(),
    }));
    let provider = OidcProvider { groups_separator: Some(",".into()), ..provider() };
    log.apply(RoleChange::PutIssuer(Issuer {
        name: parsed("sso"),
        proof: AuthMethod::Oidc(provider.into()),
        changed_at: log.now,
        changed_by: "ann".into(),
    }));
    log.certificates(CertificateChange::SetDirectory("https://ca".into()));
    log.certificates(acme::order("shop.example", 10));
    log.certificates(acme::failed());
    log.certificates(CertificateChange::ClearFailures(None));
    // Projects and their names.
    let max = [(Measure::Messages, Some(1 << 30))].into();
    log.create("shop", SettingsPatch { max, ..SettingsPatch::default() }, false);
    for action in [
        NameAction::Claim,
        NameAction::Share(SharedWith::Project(parsed("default"))),
        NameAction::Share(SharedWith::All),
        NameAction::Unshare(SharedWith::All),
        NameAction::Release,
    ] {
        let name = ClusterName::new(NameKind::Volume, "data");
        log.project("shop", ProjectChange::Name { name, action });
    }
    log.apply(previews::create_like());
    log.all(examples().into_iter().filter(|one| matches!(one, Command::ChangeRules(_))));
    // A write with a reservation, and a reservation without a write.
    log.apply(Command::ReserveLayer { id: 1, layer: Layer::Cluster });
    let change = log.checked(Layer::Cluster, "a", json("1", None));
    log.apply(VariableChange { reservation: Some(1), ..change });
    log.all([
        Command::ReserveLayer { id: 2, layer: Layer::Cluster },
        Command::ReleaseLayer { id: 2 },
    ]);
    // Cluster networks and pools.
    log.all(networks::changes(1, 1).drain(..3));
    log.apply(Command::SubmitJob { spec: networks::member().into(), if_version: None });
    log.work();
    log.apply(Command::StopJob { job: id("db"), purge: true });
    log.remove_stopped();
    log.all(networks::changes(1, 1).drain(3..));
    log.apply(Command::DrainNode { node: parsed("n1"), deadline: None });
    let mut changes = pools::changes(log.state.stamp().index + 1);
    changes.insert(4, PoolChange::Reseal(parsed("w"), RawBytes(vec![1]), RawBytes(vec![2])).into());
    log.all(changes);
}

fn put_secrets(log: &mut Log) {
    log.apply(SecretChange::Keys { ids: vec![[1; 8]], after: Vec::new() });
    log.apply(put_secret(secret("password", "default"), 1, 1));
}

/// Reports an allocation with this state of its task.
fn report_task(log: &mut Log, job: &str, status: AllocStatus, task: TaskState) {
    let alloc = log.state.live_of(&id(job)).next().unwrap();
    let name = log.state.spec_of(alloc).unwrap().tasks[0].name.clone();
    let mut command = report("n1", alloc.id.0, status);
    if let Command::ReportAllocs { reports, .. } = &mut command {
        reports[0].tasks.insert(name, TaskState { started_at: Some(log.now), ..task });
    }
    log.apply(command);
}

fn services(log: &mut Log) {
    log.all([register("n1"), autoscale::submit("web"), autoscale::decide("web", 1, 1, 2)]);
    for action in [ScalingAction::Pin { replicas: 3, duration: Millis(9000) }, ScalingAction::Unpin]
    {
        log.apply(ScalingChange { job: id("web"), action });
    }
    // Canary steps up to a promotion, and a failure.
    log.submit("{ job: j1, command: x }");
    log.apply(checks::submit(1));
    log.settle("j0");
    for (version, decisions) in [(2, &[0, 1, 2, 4, 0, 3, 0, 3, 0, 3, 0, 3, 6][..]), (3, &[0, 5])] {
        log.apply(checks::submit(version));
        log.work();
        let deployment = log.state.deployments().last().unwrap().id;
        for decision in decisions {
            let round = log.state.deployment(deployment).unwrap().steps.as_ref().unwrap().round;
            log.apply(checks::changes(deployment.0, round)[*decision].clone());
            if *decision == 4 {
                log.apply(Command::PauseDeployment { deployment, paused: false });
            }
        }
        log.settle("j0");
    }
    log.apply(checks::submit(4));
    log.work();
    let deployment = log.state.deployments().last().unwrap().id;
    log.apply(Command::PromoteDeployment { deployment });
    // Reports, and reasons as values.
    let failures = Some(2);
    let check = CheckResult { passing: false, message: "500".into(), since: log.now, failures };
    let task = TaskState {
        image: Some(Box::default()),
        liveness: Some(check.into()),
        ..TaskState::default()
    };
    report_task(log, "web", AllocStatus::Running, task);
    let alloc = log.state.live_of(&id("web")).next().unwrap().id;
    let reason = Reason::StepFailed { step: "a".into(), cause: Reason::from("exit 1").into() };
    log.apply(report("n1", alloc.0, AllocStatus::Failed));
    log.apply(Command::GiveUpAllocs { allocs: vec![(alloc, reason.clone())] });
    let deployment = DeploymentId(1);
    log.apply(Command::FailDeployment { deployment, reason: reason.clone(), revert: false });
    let found = vec![("a:1".into(), parsed("n1"), Image::default())];
    let image_update =
        Some(ImageUpdate { replace: true, pull: true, found, pushed: Vec::new() }.into());
    let mut spec =
        JobSpec { adopts_existing: true, image_update, ..(*web_of("pinned", 1)).clone() };
    spec.tasks[0].resources.cpu_reserved = Some(0);
    spec.expose
        .insert(parsed("http"), ExposeSpec { standby: Some(1), ..ExposeSpec::new(Mode::Tcp) });
    let command = Command::SubmitJob { spec: spec.into(), if_version: None };
    log.request(&Request {
        by: Some("ann".into()),
        ..Request::idempotent("k".into(), command).unwrap()
    });
    let agent_id = Node::example("n1").agent_id;
    log.apply(Command::SetNodeState {
        node: parsed("n1"),
        agent_id,
        state: NodeState::Lost,
        reason,
    });
    log.apply(Command::RemoveNode { node: parsed("n1") });
    put_secrets(log);
    log.submit(&text("format-3/services.yaml"));
}

/// Answers the pending lookups of the step cache, and works.
fn work_with_cache(log: &mut Log) {
    log.work();
    let steps: Vec<_> = log.state.cache_lookups().cloned().collect();
    for step in steps {
        let query = log.state.cache_query(&step).unwrap();
        let files = query.files(&vec![Digest([1; 32]); query.incoming.len()]);
        let check = |cell| {
            Some(ResultCheck { alloc: query.candidate(cell, files)?.result.alloc, problem: None })
        };
        let cells = query.cells.iter().map(|cell| (*cell, check(*cell))).collect();
        log.runs(RunChange::Cache(CacheLookup { run: step.0.clone(), step: step.1, files, cells }));
    }
    log.work();
}

fn runs(log: &mut Log) {
    log.apply(register("n1"));
    put_secrets(log);
    log.submit(&text("format-3/runs.yaml"));
    // A miss and a hit of the cache.
    for _ in 0..2 {
        log.start("cached", &[]);
        work_with_cache(log);
    }
    // Budgets and questions.
    log.apply(budgets::set(Some(9_000_000)));
    log.start("web", &[]);
    log.place();
    let question = Some(StepQuestion { number: 1, name: "keep".into(), text: "?".into() }.into());
    let usage = parse_usage("cost=1").0.into();
    report_task(
        log,
        "web",
        AllocStatus::Running,
        TaskState { question, usage, ..TaskState::default() },
    );
    log.all([BudgetChange::Check.into(), budgets::raise()]);
    log.control(Some("web"), None, RunVerb::CancelNow);
    log.work();
    // A schedule in a time zone, and a backfill.
    for times in [Vec::new(), vec![RunTime { at: log.now, offset: 3600 }]] {
        let expected = times.first().map(|_| Timestamp(1));
        let next = Some(expected.map_or(Timestamp(1), |_| log.now + Millis(86_400_000)));
        log.runs(RunChange::DueInZone {
            job: id("daily"),
            version: 1,
            trigger: 0,
            expected,
            times,
            next,
        });
    }
    let workflow = log.state.job(&id("daily")).unwrap().spec().workflow.clone().unwrap();
    let plan = workflow.plan_backfill(("2023-10-01", "2023-10-02"), 1, BTreeMap::new(), log.now);
    log.runs(RunChange::Backfill {
        job: id("daily"),
        plan: plan.unwrap().into(),
        by: "ann".into(),
    });
    log.work_for(5);
}

/// A request that is too much work for one entry.
fn backlog(log: &mut Log) {
    log.submit(&text("format-3/backlog.yaml"));
    log.start("wide", &[]);
    assert!(log.state.backlog() > 0);
    log.finish_backlog();
    log.apply(Command::StopJob { job: id("wide"), purge: true });
    log.finish_backlog();
    log.collect_garbage();
    log.finish_backlog();
}

fn syncs_and_previews(log: &mut Log) {
    let source = previews::parent();
    log.all(sources::changes(2).drain(..4));
    for action in [WriteAction::Orphan, WriteAction::Claim, WriteAction::Prune] {
        let write = ItemWrite { action, ..ItemWrite::put(ItemContent::Job(service("web", 1))) };
        log.sync(&source, SyncStep::Write(1, vec![write]));
    }
    log.all(sources::changes(2).drain(3..5));
    log.sync(&source, SyncStep::Health("c1".into(), true));
    let drift = Command::ScaleJob { job: id("web"), replicas: 2 };
    log.request(&Request { by: Some("ann".into()), ..drift.into() });
    let report = log.state.sources().get(&source).unwrap().reports[0].index;
    let actions = [
        SourceAction::Reported(report, Some("refused".into())),
        SourceAction::Hook(Some(RawBytes(vec![1]))),
        SourceAction::Reseal(RawBytes(vec![1]), RawBytes(vec![2])),
        SourceAction::Poll,
        SourceAction::Suspend { by: "ann".into(), duration: Some(Millis(9000)) },
        SourceAction::Resume,
        SourceAction::Rollback {
            by: "ann".into(),
            to: Some("c1".into()),
            prune: false,
            accept_empty: false,
        },
        SourceAction::Request(SyncRequest {
            by: "ann".into(),
            commit: None,
            prune: true,
            accept_empty: false,
        }),
    ];
    log.all(actions.map(|action| action.on(&source)));
    log.sync(&source, SyncStep::Decline("no".into()));
    log.apply(SourceAction::Remove.on(&source));
    // The life of a preview.
    log.all(previews::changes(log.state.stamp().index + 1).drain(..3));
    let (preview, _) = log.state.preview(&source, "pr/1").unwrap();
    log.sync(&preview, SyncStep::Preview(PreviewStep::Update));
    let changed = [("pr/1".to_owned(), None)].into();
    log.sync(&source, SyncStep::Preview(PreviewStep::Branches { changed, error: None }));
    log.sync(&preview, SyncStep::Preview(PreviewStep::End));
}

fn messages(log: &mut Log) {
    use topics::{batch, keyed, pull_op, topic};
    let grant = || [TopicRight::Subscribe].into();
    log.create("billing", SettingsPatch::default(), false);
    log.apply(topics::put(TopicSpec { max_messages: Some(9), ..topics::plain() }));
    log.apply(TopicChange::Grant { topic: topic(), to: parsed("billing"), rights: grant() });
    log.apply(topics::subscribe("shop", SubscriptionSpec::default()));
    log.apply(topics::subscribe("billing", topics::once()));
    let headers = vec![("a".into(), "b".into())];
    let delay = Some(Millis(2000));
    let last = Message { id: Some("i".into()), headers, delay, if_last: Some(5), ..keyed("f") };
    let all = ["a", "b", "c", "d", "e"].map(keyed).into_iter().chain([last]);
    log.apply(batch("shop", all.map(|one| TopicOp::Publish(one.into())).collect()));
    let at = log.now;
    log.all([batch("shop", vec![pull_op()]), batch("billing", vec![pull_op()])]);
    let settlements = [
        Settlement::Ack,
        Settlement::Nack { delay: Millis(5), reason: "busy".into() },
        Settlement::Extend(Some(Millis(5))),
        Settlement::Term { reason: "bad".into() },
        Settlement::Release,
    ];
    for (settlement, seq) in settlements.into_iter().zip(1..) {
        let receipt = Receipt { seq, delivery: seq, at };
        log.apply(batch("shop", vec![TopicOp::Settle("worker".into(), receipt, settlement)]));
    }
    log.now = log.now + Millis(60_000);
    log.all([topics::maintain(), topics::redrive(), topics::purge()]);
    log.apply(TopicChange::Unsubscribe { topic: topic(), subscription: topics::worker("shop") });
    log.apply(TopicChange::Revoke { topic: topic(), from: parsed("billing"), rights: grant() });
    log.apply(TopicChange::Remove { topic: topic() });
}

fn mesos(log: &mut Log) {
    log.all([mesos_masters::publish("/mesos", 1), mesos_masters::address(Some(1))]);
    log.all([register("n1"), frameworks::subscribe(Some("f"))]);
    let job = || id("my-batch");
    let epoch = log.state.frameworks().find("f").unwrap().epoch;
    log.all([frameworks::launch(epoch, "t"), frameworks::launch(epoch, "u")]);
    log.apply(FrameworkChange::Kill { job: job(), epoch, task: "t".into() });
    log.all([report("n1", 1, AllocStatus::Stopped), frameworks::acknowledge(1)]);
    log.apply(FrameworkChange::Disconnect { job: job(), epoch, grace: Millis(5) });
    log.apply(frameworks::subscribe(Some("f")));
    let epoch = log.state.frameworks().find("f").unwrap().epoch;
    log.apply(FrameworkChange::Teardown { job: job(), epoch });
}

/// A cutover with a grace period, and restores that keep the tree.
fn imports(log: &mut Log) {
    use crate::znodes::tests::imports::{S, chunk, copied, rows, start};
    let step = |log: &mut Log, step| {
        log.apply(Command::ImportZk { name: "move".into(), step: Box::new(step) });
    };
    step(log, start(true, false));
    for (bytes, number) in rows().into_iter().zip(0..) {
        step(log, chunk(number, bytes));
    }
    step(log, copied(false));
    let settings = [("tickTime".to_owned(), "2000".to_owned())].into();
    step(log, ZkImportStep::SourceSettings { settings, observed: true });
    step(
        log,
        ZkImportStep::Compared { generation: 1, zxid: S, difference: None, pzxids: Vec::new() },
    );
    step(log, ZkImportStep::CutOver { at: S, attempt: Some(0), grace: Some(Millis(9000)) });
    step(log, ZkImportStep::Finish);
    let (length, checksum) = log.upload(&empty(3));
    log.apply(Command::RestoreCommit { length, checksum, keep_zk: true });
    let (length, checksum) = log.upload(&empty(3));
    log.apply(SecretChange::RestoreWithoutKeys { length, checksum, keep_zk: true });
}
