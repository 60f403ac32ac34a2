//! The outcome of a write.

use super::*;
use crate::control::Caller;
use crate::model::reason::Reason;
use crate::query::progress::{ProgressReader, followed_stop};
use crate::server::{ProxyReach, ProxyReports};
use crate::state::deployments::releases::{ReleaseChange, ReleaseSubmission};
use crate::view::deployments::progress::WaitOutcome::{Failed, NeedsPromotion, Up, Waiting};
use crate::view::deployments::progress::{JobProgress, Progress, WaitOutcome};
use crate::view::jobs::follow::{Follow, FollowedRelease, VersionGoal};

impl Cluster {
    fn progress(&self, follow: &Follow) -> Progress {
        let caller = Caller::internal(None, Vec::new());
        let reach = ProxyReach::new(&ProxyReports::default(), &self.state, self.now);
        ProgressReader::new(&self.state, self.now, &caller, reach).progress(follow).unwrap()
    }

    fn web(&self, version: u64, goal: VersionGoal) -> JobProgress {
        self.progress(&Follow::version("web".into(), version, goal)).jobs.remove(0)
    }

    #[track_caller]
    fn expect(&self, version: u64, outcome: WaitOutcome, text: &str) {
        let row = self.web(version, VersionGoal::Up);
        assert!(row.outcome == outcome && row.message.contains(text), "{row:?}");
    }

    /// Lets a minute pass, in which the replicas that are `broken` fail and all others run.
    fn settle(&mut self, broken: impl Fn(&Allocation) -> bool) {
        for _ in 0..6 {
            self.plan();
            self.report_on(|one| !one.is_active(), AllocStatus::Stopped, Health::Unknown, "");
            self.report_on(&broken, AllocStatus::Failed, Health::Unknown, "FATAL");
            self.report(AllocStatus::Running, Health::Healthy, "");
            self.now = self.now + Millis::from_secs(10);
        }
    }

    fn settled(file: &str) -> (Self, JobId) {
        let mut cluster = Self::new(2);
        let id = cluster.submit(file);
        cluster.settle(|_| false);
        (cluster, id)
    }
}

#[test]
fn a_version_is_followed_through_scaling_but_not_through_another_definition() {
    let mut cluster = Cluster::new(2);
    let job = cluster.submit(WEB);
    cluster.expect(1, Waiting, "0 of 2 up to date and running");
    cluster.settle(|_| false);
    cluster.expect(1, Up, "up: 2 of 2 running");
    cluster.apply(Command::ScaleJob { job: job.clone(), replicas: 3 });
    cluster.expect(1, Waiting, "2 of 3");
    cluster.settle(|_| false);
    cluster.expect(1, Up, "3 of 3 running, as version 2");
    cluster.submit(&WEB.replace("nginx:1", "nginx:2"));
    cluster.expect(1, Failed, "superseded by version 3");
    cluster.apply(Command::StopJob { job, purge: false });
    cluster.expect(3, Failed, "was stopped");
}

#[test]
fn what_was_up_once_is_not_up_when_it_has_crashed() {
    let (mut cluster, _) = Cluster::settled(WEB);
    cluster.report(AllocStatus::Failed, Health::Unknown, "FATAL");
    assert_eq!(cluster.web(1, VersionGoal::Up).failures[0].output_tail, "FATAL");
    cluster.expect(1, Failed, "");
}

#[test]
fn a_failed_update_ends_when_it_is_reverted() {
    let (mut cluster, _) = Cluster::settled(WEB);
    cluster.submit(&WEB.replace("nginx:1", "nginx:2"));
    cluster.settle(|alloc| alloc.version == 2);
    cluster.expect(2, Failed, "reverted to version 1: 2 of 2 ready");
    assert_eq!(cluster.web(2, VersionGoal::Up).failures[0].output_tail, "FATAL");
}

#[test]
fn a_first_version_fails_at_once_and_its_crash_does_not_fail_its_fix() {
    let mut cluster = Cluster::new(1);
    cluster.submit(WEB);
    cluster.plan();
    cluster.report(AllocStatus::Failed, Health::Unknown, "FATAL");
    cluster.expect(1, Failed, "");
    cluster.submit(&WEB.replace("nginx:1", "nginx:2"));
    cluster.expect(2, Waiting, "");
}

#[test]
fn only_a_first_version_that_never_fits_fails_before_its_deadline() {
    let large = format!("{WEB}resources: {{ memory: 1Ti }}\n");
    let (cluster, _) = Cluster::settled(&large);
    assert!(cluster.web(1, VersionGoal::Up).unplaced.unwrap().never_fits);
    let (mut cluster, _) = Cluster::settled(WEB);
    cluster.submit(&large);
    cluster.plan();
    cluster.expect(2, Waiting, "");
}

#[test]
fn a_canary_ends_the_wait_unless_the_deployment_is_followed() {
    let file = format!("{WEB}update: {{ strategy: canary, promote: manual }}\n");
    let (mut cluster, _) = Cluster::settled(&file);
    cluster.submit(&file.replace("nginx:1", "nginx:2"));
    cluster.settle(|_| false);
    cluster.expect(2, NeedsPromotion, "version 1 still running");
    assert_eq!(cluster.web(2, VersionGoal::Deployed).outcome, Waiting);
}

#[test]
fn a_system_job_that_fails_on_one_node_has_failed() {
    let mut cluster = Cluster::new(10);
    cluster.submit("job: web\nper: node\nimage: a\n");
    cluster.settle(|alloc| alloc.node.as_str() == "n3");
    cluster.expect(1, Failed, "up on only 9 of 10 nodes, and was not reverted: failed on n3");
}

#[test]
fn a_batch_job_is_up_when_it_is_complete() {
    let (mut cluster, _) = Cluster::settled("job: web\nimage: a\n");
    cluster.expect(1, Waiting, "running");
    cluster.report(AllocStatus::Complete, Health::Unknown, "");
    cluster.plan();
    cluster.expect(1, Up, "complete");
}

#[test]
fn a_stop_on_a_lost_node_is_no_success() {
    for (purge, is_lost, outcome) in
        [(false, false, Up), (false, true, Failed), (true, true, Failed)]
    {
        let (mut cluster, job) = Cluster::settled(WEB);
        let follow =
            Follow { stops: vec![followed_stop(&cluster.state, &job, purge)], ..Follow::default() };
        cluster.apply(Command::StopJob { job, purge });
        assert_eq!(cluster.progress(&follow).outcome, Waiting);
        if is_lost {
            let node: NodeName = "n1".parse().unwrap();
            let agent_id = cluster.state.node(&node).unwrap().agent_id;
            let (state, reason) = (NodeState::Lost, Reason::NONE);
            cluster.apply(Command::SetNodeState { node, agent_id, state, reason });
        }
        let answers = |alloc: &Allocation| !is_lost || alloc.node.as_str() != "n1";
        cluster.report_on(answers, AllocStatus::Stopped, Health::Unknown, "");
        for _ in 0..3 {
            cluster.now = cluster.now + Millis::from_secs(600);
            cluster.plan();
            assert_ne!(cluster.progress(&follow).outcome == Up, is_lost);
        }
        assert_eq!(cluster.progress(&follow).outcome, outcome, "purge: {purge}");
    }
}

#[test]
fn a_release_has_the_worst_outcome_and_an_undone_job_is_not_up() {
    for atomic in [false, true] {
        let mut cluster = Cluster::new(2);
        for image in ["nginx:1", "nginx:2"] {
            let file = WEB.replace("nginx:1", image);
            let specs = [file.clone(), file.replace("web", "api")];
            let specs = specs.iter().map(|file| Arc::new(one(file, Format::Yaml))).collect();
            let submission = ReleaseSubmission {
                specs,
                removes: vec![],
                atomic,
                by: "ci".into(),
                ..Default::default()
            };
            cluster.apply(ReleaseChange::Submit(submission).into());
            cluster.settle(|alloc| alloc.version == 2 && alloc.job.name.as_str() == "web");
        }
        cluster.settle(|_| false);
        let progress = |number| {
            let releases = vec![FollowedRelease { project: "default".into(), number }];
            cluster.progress(&Follow { releases, ..Follow::default() })
        };
        let Progress { outcome, jobs, releases, .. } = progress(2);
        assert_eq!((outcome, releases[0].undo.is_some()), (Failed, atomic));
        let rows = Vec::from_iter(jobs.iter().map(|job| (job.outcome, job.is_consequence)));
        assert_eq!(rows, [(if atomic { Failed } else { Up }, atomic), (Failed, false)], "{jobs:?}");
    }
}

#[test]
fn a_replica_that_is_no_longer_ready_ends_the_wait_at_the_deadline() {
    let (mut cluster, _) = Cluster::settled(WEB);
    cluster.report(AllocStatus::Running, Health::Unknown, "connection refused");
    cluster.expect(1, Waiting, "connection refused");
    cluster.now = cluster.now + Millis::from_secs(301);
    cluster.expect(1, Failed, "not ready for more than 5m");
}

#[test]
fn scaling_to_zero_waits_for_the_replicas_to_stop() {
    let (mut cluster, job) = Cluster::settled(WEB);
    cluster.apply(Command::ScaleJob { job, replicas: 0 });
    cluster.plan();
    assert_eq!(cluster.web(2, VersionGoal::Scaled).outcome, Waiting);
    cluster.settle(|_| false);
    assert_eq!(cluster.web(2, VersionGoal::Scaled).outcome, Up);
}
