//! The rules on jobs.

use super::*;
use crate::model::alerts::alert::Alert;
use crate::model::alerts::anomaly::Anomaly;
use crate::model::deployments::release::RemovalCause;
use crate::model::jobs::allocation::AllocStatus::{Complete, Failed, Running, Starting};
use crate::model::name::SourceId;
use crate::model::reason::Reason;
use crate::model::sources::source::SourceSpec;
use crate::state::alerts::anomalies::AnomalyChange;
use crate::state::sources::{ItemContent, ItemWrite, SourceAction};
use crate::{ReportRedactor, Visibility};

fn service(nodes: &[&str], keys: &str) -> Scenario {
    let mut s = Scenario::new(nodes);
    s.submit("v1", keys);
    s.run();
    s.all_quiet();
    s
}

#[test]
fn a_new_cluster_and_a_slow_first_start_are_quiet() {
    let mut s = Scenario::new(&["n1"]);
    s.all_quiet();
    s.submit("v1", "replicas: 2\nupdate: { deadline: 10m }");
    s.report_all(Starting);
    s.wait(500);
    s.all_quiet();
    s.run();
    s.wait(30 * DAY);
    s.all_quiet();
}

#[test]
fn a_successor_that_cannot_start_is_down_once_its_source_has_stopped_the_old_service() {
    let mut s = Scenario::new(&["n1"]);
    let id = SourceId::parse_relative(&Default::default(), "git").unwrap();
    s.apply(SourceAction::Put(SourceSpec::default().into()).on(&id));
    for keys in ["old, replicas: 0", "web, replicas: 1, depends_on: { migrate: completed }"] {
        let text = format!("{{ job: {keys}, command: [serve] }}");
        let spec = orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0);
        let write = ItemWrite::put(ItemContent::Job(spec.into()));
        s.state.try_item_write(&id, &write, s.now).unwrap();
    }
    s.quiet("JobDown");
    let stop = ItemWrite::stop("old".parse().unwrap(), RemovalCause::Port);
    s.state.try_item_write(&id, &stop, s.now).unwrap();
    s.fires("JobDown");
}

#[test]
fn a_crash_loop_is_one_alert_across_restarts_and_reschedules() {
    let mut s = service(&["n1", "n2"], "replicas: 1");
    for _ in 0..3 {
        s.quiet("CrashLoop");
        s.crash(Starting, false);
    }
    let first = s.fires("CrashLoop");
    assert_eq!(first.label("instance"), s.live()[0].node.as_str());
    s.run();
    assert_eq!(s.fires("CrashLoop"), first);
    s.crash(Failed, false);
    s.wait(330);
    s.report_all(Running);
    assert_eq!(s.fires("CrashLoop"), first);
    s.crash(Starting, false);
    assert_eq!(s.fires("CrashLoop"), first);
    s.run();
    s.wait(300);
    s.all_quiet();
}

#[test]
fn the_summary_of_a_crash_loop_quotes_output_only_for_those_who_may_read_it() {
    let mut s = service(&["n1"], "replicas: 1");
    let reason = "health check failed: tried hush-1".to_owned();
    let exit = ExitRecord { at: s.now, failed: true, reason };
    for _ in 0..3 {
        let alloc = s.live().remove(0);
        s.report(&alloc, Starting, |task| {
            task.restarts += 1;
            task.exits.get_or_insert_default().record(exit.clone(), false);
        });
    }
    let Condition { project, labels, annotations } = s.fires("CrashLoop");
    let mut alert = Alert { labels, annotations, active_since: s.now, ..Alert::default() };
    alert.id.project = project;
    alert.labels.insert("alertname".to_owned(), "CrashLoop".to_owned());
    for (visibility, end) in
        [(Visibility::Causes, "(hidden)"), (Visibility::Output, "tried hush-1")]
    {
        let shown = ReportRedactor::new(move |_| visibility).shown_alert(&alert);
        let summary = &shown.annotations["summary"];
        assert!(summary.ends_with(&format!("loop: health check failed: {end}")), "{summary}");
    }
}

#[test]
fn an_orderly_stop_pages_nobody_until_its_grace_period_is_over() {
    let keys = "replicas: 1\nstop_grace_period: 2m\nupdate: { order: stop-first }";
    let mut s = service(&["n1"], keys);
    s.stops_slowly = true;
    s.submit("v2", keys);
    s.wait(100);
    assert!(s.live().iter().all(|alloc| !alloc.is_active()));
    s.quiet("JobDown");
    s.wait(100);
    s.fires("JobDown");
}

#[test]
fn single_restarts_of_many_replicas_are_no_crash_loop() {
    let mut s = service(&["n1"], "replicas: 3");
    for _ in 0..4 {
        s.crash(Running, false);
        s.all_quiet();
        s.wait(700);
    }
}

#[test]
fn a_new_version_a_stop_or_a_pause_resolves_failures() {
    for remedy in 0..3 {
        let mut s = service(&["n1"], "replicas: 1");
        (0..3).for_each(|_| s.crash(Starting, true));
        for name in ["CrashLoop", "OutOfMemory", "JobDown"] {
            assert_eq!(s.fires(name).project, Some(web().project));
        }
        match remedy {
            0 => s.stop(),
            1 => s.change_project(ProjectChange::Pause { stop: true }),
            _ => {
                s.submit("v2", "replicas: 1");
                s.run();
            }
        }
        s.all_quiet();
    }
}

#[test]
fn one_kill_for_memory_fires_also_in_a_workflow() {
    for (keys, status) in [("replicas: 1", Running), ("trigger: { every: 1h }", Failed)] {
        let mut s = service(&["n1"], keys);
        s.wait(3600);
        s.crash(status, true);
        assert_eq!(s.fires("OutOfMemory").label("instance"), "n1");
        s.wait(900);
        s.quiet("OutOfMemory");
    }
}

#[test]
fn a_job_that_is_ready_for_moments_stays_down() {
    let mut s = service(&["n1"], "replicas: 1");
    s.crash(Starting, false);
    assert_eq!(s.fires("JobDown").annotations["command"], "orch status default/web");
    s.report_all(Running);
    s.fires("JobDown");
    s.wait(30);
    s.quiet("JobDown");
    s.apply(Command::ScaleJob { job: web(), replicas: 0 });
    s.wait(60);
    s.all_quiet();
}

#[test]
fn alerts_that_a_lost_node_causes_have_its_name() {
    let mut s = service(&["n1"], "replicas: 1");
    s.set_node("n1", NodeState::Lost);
    for name in ["NodeLost", "JobDown", "ReplicasUnplaced"] {
        assert_eq!(s.fires(name).label("instance"), "n1", "{name}");
    }
    s.register("n2");
    s.run();
    s.quiet("JobDown");
    s.quiet("ReplicasUnplaced");
    s.crash(Starting, false);
    assert_eq!(s.fires("JobDown").label("instance"), "");
}

#[test]
fn replicas_are_unplaced_until_a_node_joins() {
    let mut s = Scenario::new(&["n1"]);
    s.submit("v1", "replicas: 2\nresources: { memory: 6Gi }");
    assert!(s.fires("ReplicasUnplaced").annotations["summary"].contains("memory"));
    s.change_project(ProjectChange::Pause { stop: false });
    s.all_quiet();
    s.change_project(ProjectChange::Start);
    s.fires("ReplicasUnplaced");
    s.register("n2");
    s.quiet("ReplicasUnplaced");
}

#[test]
fn jobs_that_are_planned_in_different_groups_do_not_get_the_same_capacity() {
    let mut s = Scenario::new(&["n1"]);
    for (name, keys) in [
        ("a", "replicas: 1, resources: { memory: 6Gi }, priority: 40"),
        ("b", "replicas: 20000, resources: { memory: 9Gi }"),
        ("c", "replicas: 1, resources: { memory: 6Gi }, priority: 60"),
    ] {
        let text = format!("{{ job: {name}, command: [serve], {keys} }}");
        let spec = orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0);
        s.apply(Command::SubmitJob { spec: Arc::new(spec), if_version: None });
    }
    let found = s.conditions("ReplicasUnplaced");
    assert_eq!(Vec::from_iter(found.iter().map(|one| one.label("orch_job"))), ["a", "b"]);
}

#[test]
fn a_deployment_is_stuck_after_its_deadline() {
    let keys = "replicas: 1\nupdate: { deadline: 5m, auto_revert: false }";
    let mut s = service(&["n1"], keys);
    s.submit("v2", keys);
    s.wait(200);
    s.quiet("DeploymentStuck");
    s.now = s.now + Millis::from_secs(200);
    assert!(s.fires("DeploymentStuck").annotations["summary"].contains("is stuck"));
    s.wait(0);
    assert!(s.fires("DeploymentStuck").annotations["summary"].contains("has failed"));
    s.submit("v3", keys);
    s.quiet("DeploymentStuck");
}

#[test]
fn a_deployment_that_waits_for_promotion_or_was_aborted_is_not_stuck() {
    let keys = "replicas: 2\nupdate: { canary: 1, promote: manual }";
    let mut s = service(&["n1"], keys);
    s.submit("v2", keys);
    s.run();
    s.wait(DAY);
    s.all_quiet();
    let deployment = s.state.deployments().find(|one| one.active()).unwrap().id;
    s.apply(Command::FailDeployment { deployment, reason: Reason::Aborted, revert: false });
    s.all_quiet();
}

#[test]
fn a_paused_trigger_replaces_the_alert_of_its_failed_runs() {
    let mut s = service(&["n1"], "trigger: { every: 1h, pause_after: 2 }");
    for _ in 0..2 {
        s.quiet("TriggerPaused");
        s.wait(3600);
        s.crash(Failed, false);
    }
    assert!(s.fires("TriggerPaused").annotations["summary"].contains("after 2 failed runs"));
    s.quiet("ScheduledRunFailed");
    s.submit("v1", "trigger: { every: 1h }");
    s.quiet("TriggerPaused");
}

#[test]
fn a_later_success_resolves_failed_runs() {
    let mut s = service(&["n1"], "trigger: { every: 1h }");
    for number in 1..=2 {
        s.wait(3600);
        s.crash(Failed, false);
        let command = format!("orch runs status default/web.{number}");
        assert_eq!(s.fires("ScheduledRunFailed").annotations["command"], command);
    }
    s.wait(3600);
    s.fires("ScheduledRunFailed");
    s.report_all(Complete);
    s.all_quiet();
}

#[test]
fn a_run_is_missed_in_an_outage_and_not_in_a_pause() {
    let mut s = Scenario::new(&["n1"]);
    s.submit("v1", "trigger: { every: 1h, missed: none }");
    s.change_project(ProjectChange::Pause { stop: false });
    s.wait(5400);
    s.change_project(ProjectChange::Start);
    s.wait(0);
    s.all_quiet();
    s.wait(3600);
    assert!(s.fires("ScheduledRunMissed").annotations["summary"].contains("T02:00:00"));
    s.wait(1800);
    s.all_quiet();
}

#[test]
fn a_run_is_missed_behind_one_that_hangs() {
    for overlap in ["skip", "queue"] {
        let mut s = service(&["n1"], &format!("trigger: {{ every: 1h, overlap: {overlap} }}"));
        s.wait(3600);
        s.run();
        s.all_quiet();
        s.wait(3600);
        s.fires("ScheduledRunMissed");
        s.report_all(Complete);
        s.wait(if overlap == "skip" { 3600 } else { 0 });
        s.all_quiet();
    }
}

#[test]
fn an_anomaly_fires_until_it_ends_or_its_job_stops() {
    let mut s = service(&["n1"], "replicas: 2");
    let record = |index, ended_at| {
        let anomaly = Anomaly { ended_at, ..Anomaly::example(web(), index) };
        Command::from(AnomalyChange(vec![Arc::new(anomaly)]))
    };
    s.apply(record(0, None));
    assert_eq!(s.fires("Anomaly").label("signal"), "cpu");
    s.apply(record(0, Some(s.now)));
    s.all_quiet();
    s.apply(record(1, None));
    s.stop();
    s.all_quiet();
}

#[test]
fn killed_child_processes_are_no_crash_loop() {
    let mut s = service(&["n1"], "replicas: 1");
    for _ in 0..5 {
        s.wait(15);
        let now = s.now;
        for alloc in s.live() {
            s.report(&alloc, Running, |task| {
                task.exits.get_or_insert_default().record_survived(1, now)
            });
        }
    }
    assert_eq!(s.fires("OutOfMemory").label("instance"), "n1");
    s.quiet("CrashLoop");
}
