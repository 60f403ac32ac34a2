//! Scenarios with commands of format 3 that format 4 applies differently. Each is written once
//! in either format.

use super::*;
use crate::limits::{
    EVENTS_KEPT, PROJECT_SILENCES_MAX, PROJECT_TOPICS_MAX, RUNS_KEPT_PER_JOB, SILENCES_MAX,
    STEP_ALLOCATIONS_KEPT,
};
use crate::model::notification::Silence;
use crate::model::source::{SourceCommit, SourceSpec, SyncRecord, SyncState};
use crate::model::topic::{SubscriptionSpec, TopicId, TopicRight, TopicSpec};
use crate::model::workflow::budget::parse_usage;
use crate::state::sources::{ItemContent, ItemWrite};
use crate::state::topics::PutMode;

/// Each ends with the upgrade to format 4.
pub(super) const SCENARIOS: [(&str, WriteLog); 5] = [
    ("homes", homes),
    ("tenants", tenants),
    ("steps", steps),
    ("releases", releases),
    ("quotas", quotas),
];

/// These reach limits. Their logs are too long to keep, so only their results are pinned.
pub(super) const LONG_SCENARIOS: [(&str, WriteLog); 3] =
    [("events", events), ("failures", failures), ("shares", shares)];

fn upgrade(log: &mut Log) {
    log.apply(Command::RaiseFormat { format: 4 });
}

fn restore(log: &mut Log, saved: &State) {
    let (length, checksum) = log.upload(saved);
    log.apply(Command::RestoreCommit { length, checksum, keep_zk: false });
}

/// Where jobs with volumes may run.
fn homes(log: &mut Log) {
    let with_data = |keys: &str| format!("{{ {keys}, image: a, volumes: ['data:/d'] }}");
    log.register("n1", "0.3.0");
    log.register("n2", "0.3.0");
    log.submit(&with_data("job: db, replicas: 1"));
    log.place_on("n1");
    log.report();
    let saved = log.state.clone();
    log.apply(Command::StopJob { job: id("db"), purge: true });
    log.remove_stopped();
    // After a purge: a service, an adopted container and a step, each away from the data.
    log.submit(&with_data("job: db, replicas: 1"));
    log.place_on("n2");
    log.report();
    let spec = specs(&with_data("job: old, replicas: 1")).remove(0);
    log.apply(Command::AdoptJob { spec, adoptions: vec![adoption("old", 0, "n2", "c0ffee")] });
    log.submit("{ job: dump, steps: { it: { image: a, run: x, volumes: ['data:/d'] } } }");
    log.start("dump", &[]);
    log.place_on("n2");
    log.work();
    log.submit("{ job: copy, image: a, replicas: 1, volumes: ['orch-copy-1.data:/d'] }");
    // An agent is upgraded after the snapshot.
    log.register("n1", "0.4.0");
    restore(log, &saved);
    log.submit("{ job: logs, image: a, per: node, volumes: ['logs:/d'] }");
    log.work();
    upgrade(log);
    restore(log, &saved);
}

fn tenants(log: &mut Log) {
    log.all([access::found(0), register("n1")]);
    for name in ["bank", "gone"] {
        log.create(name, SettingsPatch::default(), false);
    }
    log.submit(
        "{ job: web, image: a, replicas: 1, ports: { http: 80 }, expose: { http: \
         { host: a.example, auth: { forward: 'http://sso.bank.orch/verify' } } } }",
    );
    log.project("gone", ProjectChange::Delete { cascade: true });
    log.finish_backlog();
    // Two callers with one key.
    log.submit("{ job: api, command: x, replicas: 1 }");
    for (caller, replicas) in [("ann", 2), ("bob", 3), ("ann", 2)] {
        let owner = KeyOwner { caller: caller.into(), project: Some(ProjectName::default()) };
        let command = Command::ScaleJob { job: id("api"), replicas };
        let request = Request::idempotent("k".into(), command).unwrap();
        log.request(&Request { key_owner: Some(owner.into()), ..request });
    }
    // A check fails while its deployment is paused.
    log.submit("{ job: j1, command: x }");
    log.apply(checks::submit(1));
    log.settle("j0");
    log.apply(checks::submit(2));
    log.work();
    let deployment = log.state.deployments().last().unwrap().id;
    for decision in [0, 4, 5] {
        let round = log.state.deployment(deployment).unwrap().steps.as_ref().unwrap().round;
        log.apply(checks::changes(deployment.0, round)[decision].clone());
    }
    // A canary with half of the traffic.
    for image in ["a", "b"] {
        let update = "update: { canary: 1, steps: [{ traffic: 50% }, { pause: manual }] }";
        log.submit(&format!("{{ job: shop, image: {image}, replicas: 4, {update} }}"));
        if image == "a" {
            log.settle("shop");
        }
    }
    let deployment = log.state.deployments().last().unwrap().id;
    log.apply(place("shop", 2, 0, "n1"));
    log.report();
    log.apply(Command::PromoteDeployment { deployment });
    upgrade(log);
}

/// Completes the attempt that is waiting, with a usage.
fn spend(log: &mut Log, usage: &str) {
    log.place();
    let alloc = log.state.live_of(&id("paid")).next();
    let Some(mut report) = alloc.and_then(|alloc| log.next_report(alloc)) else { return };
    report.tasks.values_mut().for_each(|task| task.usage = parse_usage(usage).0.into());
    let agent_id = Node::example("n1").agent_id;
    log.apply(Command::ReportAllocs { node: parsed("n1"), agent_id, reports: vec![report] });
}

fn steps(log: &mut Log) {
    log.apply(register("n1"));
    log.apply(topics::put(topics::plain()));
    log.put(project("default"), "long", "12345678901234567890123");
    log.submit(&text("format-4/steps.yaml"));
    let saved = log.state.clone();
    // An approval that a started run has skipped.
    log.start("top", &[]);
    log.work_for(5);
    // The time of a schedule, which an event and a message pass on.
    let days = [1, 2].map(|day| Timestamp(day * 86_400_000));
    for (expected, times, next) in [(None, &[][..], days[0]), (Some(days[0]), &days[..1], days[1])]
    {
        log.runs(RunChange::Due {
            job: id("shop/daily"),
            version: 1,
            trigger: 0,
            expected,
            times: times.to_vec(),
            next: Some(next),
        });
    }
    log.work_for(5);
    // A long number.
    log.start("long", &[]);
    log.work();
    // An estimate that is learned, exceeds a lower budget, and is outdated by a change of its step.
    for (tokens, run) in [(1000, "x"), (200, "x"), (200, "y")] {
        let steps = format!("steps: {{ a: {{ run: x }}, b: {{ needs: a, run: {run} }} }}");
        log.submit(&format!("{{ job: paid, budget: {{ tokens: {tokens} }}, {steps} }}"));
        log.start("paid", &[]);
        spend(log, "tokens=50");
        spend(log, &format!("tokens={}", tokens - 100));
    }
    restore(log, &saved);
    upgrade(log);
}

/// Syncs a commit with these jobs; without any, it writes nothing.
fn push(log: &mut Log, commit: &str, jobs: &[&str]) {
    let source = previews::parent();
    log.sync(&source, SyncStep::Observe { head: Some(commit.into()), error: None });
    sync_commit(log, commit, jobs);
}

fn sync_commit(log: &mut Log, commit: &str, jobs: &[&str]) {
    let source = previews::parent();
    let number = log.state.sources().get(&source).unwrap().last_sync() + 1;
    let commit = Arc::new(SourceCommit { id: commit.into(), ..SourceCommit::default() });
    let record = SyncRecord { number, commit, ..SyncRecord::default() };
    if !jobs.is_empty() {
        log.sync(&source, SyncStep::Record(record.clone().into()));
        let jobs = jobs.iter().flat_map(|job| specs(job));
        let writes = jobs.map(|spec| ItemWrite::put(ItemContent::Job(spec))).collect();
        log.sync(&source, SyncStep::Write(number, writes));
    }
    log.sync(&source, SyncStep::Record(SyncRecord { state: SyncState::Applied, ..record }.into()));
}

/// Commits with a pipeline that deploys, a batch job that fails, and a rollback.
fn releases(log: &mut Log) {
    const APP: &str = "{ job: app, image: x, replicas: 0 }";
    const CI: &str = "{ job: ci, trigger: { push: shop }, \
                      steps: { it: { job: app, set: { image: 'a:${{ trigger.commit }}' } } } }";
    let source = previews::parent();
    log.apply(register("n1"));
    log.apply(SourceAction::Put(SourceSpec::default().into()).on(&source));
    push(log, "c0", &[APP]);
    log.sync(&source, SyncStep::Health("c0".into(), true));
    push(log, "c1", &[]);
    push(log, "c2", &[CI]);
    log.settle("app");
    log.sync(&source, SyncStep::Health("c2".into(), true));
    push(log, "c3", &[]);
    log.settle("app");
    push(log, "c4", &["{ job: migrate, image: x, retries: 0 }"]);
    log.settle("app");
    log.apply(Command::StopJob { job: id("migrate"), purge: false });
    log.apply(
        SourceAction::Rollback { by: "ann".into(), to: None, prune: false, accept_empty: false }
            .on(&source),
    );
    sync_commit(log, "c2", &[APP, CI]);
    upgrade(log);
}

/// Whose quota a message takes, and what a restore does to topics.
fn quotas(log: &mut Log) {
    use topics::{batch, keyed, pull_op, topic};
    let publish = |by: &str| {
        let message = crate::model::topic::Message { body: "x".repeat(600).into(), ..keyed("k") };
        batch(by, vec![TopicOp::Publish(message.into()); 3])
    };
    for (name, bytes) in [("shop", 4096), ("billing", 1024)] {
        let max = [(Measure::Messages, Some(bytes))].into();
        log.create(name, SettingsPatch { max, ..SettingsPatch::default() }, false);
    }
    log.apply(topics::put(topics::plain()));
    let rights = [TopicRight::Publish, TopicRight::Subscribe].into();
    log.apply(TopicChange::Grant { topic: topic(), to: parsed("billing"), rights });
    let saved = log.state.clone();
    log.all([publish("billing"), publish("shop"), publish("shop")]);
    log.apply(topics::subscribe("billing", SubscriptionSpec::default()));
    log.apply(batch("billing", vec![pull_op()]));
    let shop = log.state.of_project(&parsed("shop")).unwrap();
    let (length, checksum) = log.upload(&shop);
    log.project("shop", ProjectChange::Restore { length, checksum });
    restore(log, &saved);
    log.apply(publish("billing"));
    upgrade(log);
    log.apply(topics::maintain());
}

/// A busy project pushes the events of a quiet one out of the last ones.
fn events(log: &mut Log) {
    log.create("quiet", SettingsPatch::default(), false);
    log.put(project("quiet"), "a", "1");
    for number in 0..EVENTS_KEPT + 10 {
        log.put(project("default"), "a", &number.to_string());
    }
}

/// Failed runs and attempts, followed by more successful ones than are kept.
fn failures(log: &mut Log) {
    log.apply(register("n1"));
    let cells = STEP_ALLOCATIONS_KEPT / RUNS_KEPT_PER_JOB + 1;
    for (fails, runs) in [(1, 1), (0, RUNS_KEPT_PER_JOB + 1)] {
        let step = format!("run: x, environment: {{ FAILS: {fails} }}");
        let matrix = format!("matrix: {{ i: '${{{{ {cells} }}}}' }}");
        log.submit(&format!("{{ job: w, steps: {{ a: {{ {step}, {matrix} }} }} }}"));
        for _ in 0..runs {
            log.start("w", &[]);
            log.work();
        }
    }
}

/// Projects fill the cluster's limits for silences and topics, and a further one wants its share.
fn shares(log: &mut Log) {
    for number in 0..=SILENCES_MAX / PROJECT_SILENCES_MAX {
        let project: ProjectName = parsed(&format!("p{number}"));
        for number in 0..PROJECT_SILENCES_MAX {
            let alert = format!("A{number}");
            let silence = Silence { project: Some(project.clone()), alert, ..Silence::default() };
            log.apply(NotificationChange::PutSilence(silence.into(), Millis(3_600_000)));
        }
        for number in 0..PROJECT_TOPICS_MAX {
            let name = format!("t{number}");
            let topic = TopicId::new(&project, &name).unwrap();
            let spec = TopicSpec::named(&name).into();
            log.apply(TopicChange::Put { topic, spec, mode: PutMode::Create });
        }
    }
}
