//! Status, history and plans hide values.

use serde_json::json;

use super::{Cluster, one};
use crate::control::{Caller, Problem};
use crate::jobfile::Format;
use crate::model::jobs::allocation::{AllocStatus, Health};
use crate::model::jobs::job::JobSpec;
use crate::model::reason::Reason;
use crate::model::time::Millis;
use crate::query::access::diff;
use crate::query::access::values::{file_for, keep_stored, redactor_for};
use crate::query::allocations::allocation;
use crate::query::deployments::deployment;
use crate::query::jobs::job;
use crate::query::monitoring::event;
use crate::query::runs::run;
use crate::state::runs::RunChange;
use crate::state::{Command, EventRecord};
use crate::view::reason::Render;

fn file(value: &str, tag: &str) -> String {
    let file = json!({
        "job": "db", "image": format!("db:{tag}"), "replicas": 1, "environment": { "COLOR": value },
        "command": ["db", value],
    });
    file.to_string()
}

fn spec(value: &str, tag: &str) -> JobSpec {
    one(&file(value, tag), Format::Json)
}

/// A caller without `write:job` and `logs:job`.
fn reader() -> Caller {
    Caller::refused(([127, 0, 0, 1], 1).into(), Problem::invalid("no token"))
}

fn writer() -> Caller {
    Caller::internal(None, Vec::new())
}

#[test]
fn history_names_a_changed_value_and_shows_it_on_request() {
    let mut cluster = Cluster::new(1);
    cluster.submit(&file("hush-1", "1"));
    let id = cluster.submit(&file("hush-2", "1"));
    let known = cluster.state.job(&id).unwrap();
    let history = |show| {
        let all = crate::jobs::versions::versions(&cluster.state, known, show, &Default::default());
        json!(all[0].changes).to_string()
    };
    assert!(history(false).contains("environment.COLOR") && !history(false).contains("hush"));
    assert!(history(true).contains("hush-1") && history(true).contains("hush-2"));
    let shown = |caller: &Caller| file_for(caller, known.spec()).to_string();
    assert!(!shown(&reader()).contains("hush") && shown(&writer()).contains("hush"));
}

#[test]
fn the_plan_of_a_reader_is_the_same_whether_its_guess_is_right_or_not() {
    let plan = |stored: &str| {
        let mut cluster = Cluster::new(1);
        let id = cluster.submit(&file(stored, "1"));
        let before: &JobSpec = cluster.state.job(&id).unwrap().spec();
        let mut guess = spec("guess", "2");
        let warning = keep_stored(&reader(), &cluster.state, &mut guess).unwrap().unwrap();
        assert!(warning.contains("environment.COLOR"), "{warning}");
        json!(diff::of_jobs(Some(before), &guess, false))
    };
    assert_eq!(plan("hush"), json!([{ "field": "image", "before": "db:1", "after": "db:2" }]));
    assert_eq!(plan("guess"), plan("hush"));
}

#[test]
fn a_reader_can_not_guess_the_value_of_an_older_version() {
    let mut cluster = Cluster::new(1);
    cluster.submit(&file("hush", "1"));
    let current = "job: db\nimage: db:1\nreplicas: 1\n";
    cluster.submit(current);
    let before = one(current, Format::Yaml);
    let plan = |mut spec: JobSpec| {
        let warning = keep_stored(&reader(), &cluster.state, &mut spec).unwrap();
        let changes = json!(diff::of_jobs(Some(&before), &spec, false)).to_string();
        (warning, changes, spec)
    };
    let wrong = plan(spec("wrong", "1"));
    assert_eq!(plan(spec("hush", "1")), wrong);
    assert!(wrong.0.is_some() && !wrong.1.contains("hush"), "{}", wrong.1);
}

/// All that a caller gets about the job `db`, except for its file.
fn shown_to(caller: &Caller, cluster: &Cluster) -> String {
    let state = &cluster.state;
    let id = spec("any", "1").id();
    let known = state.job(&id).unwrap();
    let redactor = &redactor_for(caller);
    let select = |record: &EventRecord| {
        event::EventFilter::default()
            .select(record, |text| redactor.hide_of_event(&record.event, text))
    };
    let events: Vec<_> = state.kept_events_after(0).iter().filter_map(|one| select(one)).collect();
    let allocs: Vec<_> =
        state.allocs().map(|alloc| allocation::status(state, alloc, redactor)).collect();
    let deployments = state.deployments_of(known);
    let deployments: Vec<_> =
        deployments.map(|one| deployment::status(state, cluster.now, one, redactor)).collect();
    let status = job::status(state, cluster.now, &id, known, redactor);
    let versions = crate::jobs::versions::versions(state, known, false, redactor);
    json!([status, versions, allocs, deployments, events]).to_string()
}

#[test]
fn a_reader_gets_the_cause_of_a_failure_and_nothing_that_it_quotes() {
    let mut cluster = Cluster::new(1);
    cluster.submit(&file("any", "1"));
    cluster.plan();
    let printed = "health check failed: tried hush";
    for status in [AllocStatus::Running, AllocStatus::Failed] {
        cluster.report(status, Health::Unhealthy, printed);
        let shown = shown_to(&reader(), &cluster);
        assert!(
            shown.contains("health check failed: (hidden)") && !shown.contains("hush"),
            "{shown}"
        );
        assert!(shown_to(&writer(), &cluster).contains(printed));
    }

    let known = cluster.state.deployments().next().unwrap();
    let sentence = |reason: &Reason| deployment::sentence(known, reason, &redactor_for(&reader()));
    let waiting =
        |what: &str| Reason::NoProgress { deadline: Millis::from_secs(60), awaited: what.into() };
    let unready = sentence(&waiting("db.0 to become ready (not ready: tried hush)"));
    assert!(unready.ends_with("db.0 to become ready (not ready: (hidden))"), "{unready}");
    for harmless in [
        waiting("the next replica to be placed"),
        "gave up after 3 restarts within 5m: killed by signal 9 (SIGKILL)".into(),
        "out of memory: killed at its limit of 64Mi".into(),
    ] {
        assert_eq!(sentence(&harmless), harmless.sentence());
    }
}

#[test]
fn a_reader_gets_neither_the_inputs_of_a_run_nor_what_its_steps_have_printed() {
    let shown = |value: &str, caller: Caller| {
        let mut cluster = Cluster::new(1);
        let job = cluster.submit(&format!(
            "job: a\ninputs: {{ color: {{ default: {value} }} }}\n\
             steps: {{ a: {{ image: a, command: ls }} }}"
        ));
        let (inputs, trigger, by) = Default::default();
        cluster.apply(Command::ChangeRuns(Box::new(RunChange::Start { job, inputs, trigger, by })));
        cluster.plan();
        cluster.report(AllocStatus::Failed, Health::Unknown, &format!("tried {value}"));
        cluster.plan();
        let known = cluster.state.runs().all().next().unwrap();
        let redactor = &redactor_for(&caller);
        let ledger = run::ledger(known, String::new(), redactor);
        json!([run::status(&cluster.state, cluster.now, known, redactor), ledger]).to_string()
    };
    assert!(shown("hush-1", writer()).contains("tried hush-1"));
    // Not even a hash differs.
    assert_eq!(shown("hush-1", reader()), shown("hush-2", reader()));
}
