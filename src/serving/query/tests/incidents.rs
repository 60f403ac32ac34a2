//! A job's verdict remembers failures.

use crate::limits::INCIDENT_QUIET_MS;
use crate::model::jobs::allocation::TaskPhase;
use crate::model::jobs::incident::ExitRecord;
use crate::query::tests::*;
use crate::view::jobs::job::JobStatus;
use crate::view::monitoring::event::{EventRow, EventState};

fn running() -> (Cluster, JobId) {
    let mut cluster = Cluster::new(1);
    let id = cluster.submit("job: billing\nreplicas: 1\nimage: billing:1\n");
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    (cluster, id)
}

impl Cluster {
    /// Reports a change of the only task twice, as after a lost acknowledgement.
    fn report_task(&mut self, status: AllocStatus, change: impl FnOnce(&mut TaskState)) {
        let alloc = self.state.allocs().find(|alloc| !alloc.ended()).unwrap().clone();
        let mut tasks = std::collections::BTreeMap::from(alloc.tasks.clone());
        change(tasks.values_mut().next().unwrap());
        let id = alloc.id;
        let generation = alloc.grant.generation;
        let report = AllocReport {
            id,
            generation,
            status,
            health: Health::Healthy,
            ready: true,
            tasks,
            message: String::new(),
            kind: None,
        };
        let agent_id = self.state.node(&alloc.node).unwrap().agent_id;
        self.apply(Command::ReportAllocs {
            node: alloc.node.clone(),
            agent_id,
            reports: vec![report; 2],
        });
    }

    fn crash(&mut self, count: u32, reason: &str, status: AllocStatus) {
        self.now = self.now + Millis::from_secs(35);
        let exit = ExitRecord { at: self.now, failed: true, reason: reason.to_owned() };
        self.report_task(status, |task| {
            for _ in 0..count {
                task.exits.get_or_insert_default().record(exit.clone(), reason == "out of memory");
                task.restarts += u32::from(status == AllocStatus::Running);
            }
            *task.output_tail = "panic: no database".to_owned();
        });
    }

    fn status_of(&self, id: &JobId) -> JobStatus {
        job::status(&self.state, self.now, id, self.state.job(id).unwrap(), &unredacted())
    }

    fn failures_with(&self, words: &str) -> Vec<EventRow> {
        let words = words.split(' ').map(str::to_owned).collect();
        let filter = event::EventFilter { failures: true, words, ..Default::default() };
        self.state
            .events_after(0)
            .unwrap()
            .iter()
            .filter_map(|one| filter.select(one, |_| {}))
            .collect()
    }
}

#[test]
fn a_job_that_runs_again_remembers_until_it_has_been_quiet() {
    let (mut cluster, id) = running();
    (0..14).for_each(|_| cluster.crash(1, "exit code 1", AllocStatus::Running));
    let status = cluster.status_of(&id);
    let summary = "restarted 14 times in 8 minutes; last: exit code 1";
    assert_eq!(status.sentence, format!("billing is running: 1 of 1 replicas ready; {summary}"));
    assert_eq!((status.row.state.as_str(), status.row.message.as_str()), ("running", summary));
    assert_eq!(status.incidents[0].output_tail, "panic: no database");
    assert_eq!(cluster.failures_with("default/billing.0 n0 exit code 1").len(), 14);
    assert_eq!(cluster.failures_with("billing.1"), []);

    cluster.now = cluster.now + Millis(INCIDENT_QUIET_MS);
    let status = cluster.status_of(&id);
    assert_eq!(status.sentence, "billing is running: 1 of 1 replicas ready");
    assert_eq!(
        (status.row.incident, status.row.restarts, status.incidents[0].ongoing),
        (None, 14, false)
    );
    cluster.crash(1, "exit code 2", AllocStatus::Running);
    let summaries: Vec<_> =
        cluster.status_of(&id).incidents.into_iter().map(|one| one.summary).collect();
    assert_eq!(summaries, ["restarted once; last: exit code 2", summary]);
}

#[test]
fn counts_survive_merged_reports_and_the_placement() {
    let (mut cluster, id) = running();
    cluster.crash(6, "out of memory", AllocStatus::Running);
    assert_eq!(cluster.failures_with("memory").len(), 4);
    assert_eq!(cluster.failures_with("2 more").len(), 1);
    cluster.crash(1, "exit code 1", AllocStatus::Failed);
    cluster.now = cluster.now + Millis::from_secs(120);
    // The first pass fails the deployment.
    cluster.plan();
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Healthy, "");
    let status = cluster.status_of(&id);
    assert_eq!((status.row.restarts, status.row.oom_kills), (7, 6));
    assert_eq!(
        (status.allocations[0].restarts, status.allocations[0].replica_restarts),
        (0, Some(7))
    );
    assert_eq!(
        status.row.message,
        "restarted 7 times in 35 seconds, killed for memory 6 times; last: exit code 1"
    );
}

#[test]
fn a_new_version_after_a_failure_is_no_restart() {
    let mut cluster = Cluster::new(1);
    let id = cluster.submit("job: migrate\nimage: shop:1\n");
    cluster.plan();
    cluster.report(AllocStatus::Running, Health::Unknown, "");
    cluster.crash(1, "exit code 3", AllocStatus::Failed);
    cluster.plan();
    cluster.submit("job: migrate\nimage: shop:2\n");
    cluster.plan();
    assert_eq!(cluster.state.live_of(&id).map(|alloc| alloc.version).max(), Some(2));
    let status = cluster.status_of(&id);
    let summary = "failed once; last: exit code 3 (version 1)".to_owned();
    assert_eq!((status.row.restarts, &status.incidents[0].summary), (0, &summary));
}

#[test]
fn a_failed_scrape_is_a_warning_while_it_lasts() {
    let (mut cluster, id) = running();
    cluster.report_task(AllocStatus::Running, |task| {
        (task.phase, task.scrape_error) = (TaskPhase::Running, "answered 404".to_owned().into())
    });
    assert_eq!(
        cluster.status_of(&id).warnings,
        ["can't scrape the metrics of billing.0: answered 404"]
    );
    assert!(cluster.status_of(&id).row.message.starts_with("can't scrape"));
    cluster.report_task(AllocStatus::Running, |task| task.scrape_error.clear());
    assert!(cluster.status_of(&id).warnings.is_empty());
}

#[test]
fn a_replica_that_is_being_stopped_is_not_shown_as_running() {
    let (mut cluster, job) = running();
    cluster.apply(Command::StopJob { job, purge: false });
    cluster.report(AllocStatus::Running, Health::Unknown, "");
    let last = event::row(cluster.state.events_after(0).unwrap().last().unwrap());
    assert_eq!((last.change.as_str(), last.state), ("health", Some(EventState::Stopping)));
}

#[test]
fn killed_child_processes_are_failures_without_an_exit() {
    let (mut cluster, id) = running();
    let kill = |cluster: &mut Cluster| {
        cluster.now = cluster.now + Millis::from_secs(15);
        let now = cluster.now;
        cluster.report_task(AllocStatus::Running, |task| {
            task.exits.get_or_insert_default().record_survived(1, now)
        });
    };
    kill(&mut cluster);
    kill(&mut cluster);
    let row = cluster.status_of(&id).row;
    assert_eq!((row.restarts, row.oom_kills), (0, 2));
    assert_eq!(
        row.message,
        "lost a process 2 times in 15 seconds; last: out of memory: a child process was killed"
    );
    assert_eq!(cluster.failures_with("memory").len(), 2);
    assert_eq!(cluster.failures_with("exited"), []);

    cluster.crash(1, "exit code 1", AllocStatus::Running);
    kill(&mut cluster);
    let incident = cluster.state.job(&id).unwrap().incidents().next().unwrap();
    assert_eq!(incident.last_exit().unwrap().1.reason, "exit code 1");
}
