//! An application with a migration, a web service and a worker goes through good and failing
//! releases, renames, undos, overlapping submissions and restores. The leader is killed soon after
//! each release and each undo.
//!
//! `invariants::application` says what must hold meanwhile. After each step, exactly the expected
//! revisions serve, and no release is open without a reason. Each overlap and each snapshot meets a
//! release whose migration fails or hangs, so that none of them depends on timing.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use orch::model::name::JobId;
use orch::state::format::FORMAT;
use orch::state::{JobOutcome, State};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::found;
use crate::administrator::request_once;
use crate::agents::Fleet;
use crate::cluster::{API, Cluster, Setup, server_addr};
use crate::http;
use crate::invariants::application::{
    ApplicationHistory, MIGRATION, SCHEDULED, SentRelease, may_stay_open, revision_of,
};
use crate::kernel::HostId;
use crate::machine::{FAILS, WORKS};
use crate::random::FaultRandom;
use crate::run::RECOVERY_TIMEOUT;
use crate::trace::Trace;

const SERVERS: usize = 3;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);
/// The two names of the web service.
const WEB: &str = "web";
const SITE: &str = "site";
const WORKER: &str = "worker";
/// The jobs of another team.
const OTHERS: [&str; 2] = ["mail", "search"];
/// A command with this word runs until it is stopped.
const SERVES: &str = "serve";

/// Every run has all steps, so one event stands for them.
pub const EXPECTED: [&str; 1] = ["releases: an application through all its steps"];

/// What is wrong with a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defect {
    None,
    MigrationFails,
    MigrationHangs,
    WorkerCrashes,
    /// The worker crashes, and has `auto_revert: false`.
    WorkerStaysFailed,
    /// The web service is there under both names, with one host name.
    Refused,
}

/// The application as one `orch run` submits it.
#[derive(Debug, Clone, Copy)]
struct AppFile {
    revision: u64,
    defect: Defect,
    /// The name of the web service.
    front: &'static str,
    removes: Option<&'static str>,
    has_fixed_port: bool,
    /// None is the default.
    atomic: Option<bool>,
}

impl AppFile {
    fn new(revision: u64, defect: Defect) -> Self {
        Self {
            revision,
            defect,
            front: WEB,
            removes: None,
            has_fixed_port: false,
            atomic: Some(false),
        }
    }

    /// The web service gets this name, and the job with its other name leaves.
    fn renamed_to(self, front: &'static str) -> Self {
        Self { front, removes: Some(if front == WEB { SITE } else { WEB }), ..self }
    }

    fn migration(self) -> Value {
        let word = match self.defect {
            Defect::MigrationFails => FAILS,
            Defect::MigrationHangs => SERVES,
            _ => WORKS,
        };
        let mut job = json!({
            "job": MIGRATION,
            "completions": 1,
            "command": [word, "500", self.revision.to_string()],
            "resources": { "cpu": 0.05, "memory": "16Mi" },
            "stop_grace_period": "500ms",
        });
        if self.defect == Defect::MigrationHangs {
            // The next release waits for it.
            job["timeout"] = json!("20s");
        }
        job
    }

    fn worker(self) -> Value {
        let crashes = matches!(self.defect, Defect::WorkerCrashes | Defect::WorkerStaysFailed);
        let mut job = service(WORKER, if crashes { FAILS } else { SERVES }, self.revision);
        job["depends_on"] = json!({ MIGRATION: "completed" });
        job["update"]["auto_revert"] = json!(self.defect != Defect::WorkerStaysFailed);
        job
    }

    fn report(self) -> Value {
        json!({
            "job": SCHEDULED,
            "trigger": { "every": "4s" },
            "command": [WORKS, "200", self.revision.to_string()],
            "resources": { "cpu": 0.05, "memory": "16Mi" },
            "depends_on": { MIGRATION: "completed" },
        })
    }

    fn web(self, name: &str) -> Value {
        let port = if self.has_fixed_port { json!({ "host": 8080 }) } else { json!("auto") };
        let mut job = service(name, SERVES, self.revision);
        job["depends_on"] = json!({ MIGRATION: "completed" });
        job["ports"] = json!({ "http": port });
        job["expose"] = json!({ "http": { "host": "shop.example" } });
        job
    }

    /// The migration comes last, so that the server has to sort them.
    fn jobs(self) -> Vec<Value> {
        let mut jobs = vec![self.web(self.front), self.worker(), self.report()];
        jobs.extend((self.defect == Defect::Refused).then(|| self.web(SITE)));
        jobs.push(self.migration());
        jobs
    }
}

fn service(name: &str, word: &str, revision: u64) -> Value {
    json!({
        "job": name,
        "replicas": 1,
        "command": [word, revision.to_string()],
        "resources": { "cpu": 0.05, "memory": "16Mi" },
        "stop_grace_period": "500ms",
        "shutdown_delay": "0s",
        "healthcheck": { "command": ["check"], "interval": "400ms", "start_period": "5s" },
        "restart": { "attempts": 0, "within": "1m", "delay": "500ms" },
        "update": { "order": "start-first" },
    })
}

fn job_id(name: &str) -> JobId {
    name.parse().unwrap()
}

/// The jobs with a ready replica, each with the revision of that.
fn serving(state: &State) -> BTreeSet<(&str, u64)> {
    let ready = state.allocs().filter(|alloc| alloc.available() && alloc.job != job_id(SCHEDULED));
    let found = ready.map(|alloc| {
        let spec = state.job(&alloc.job).unwrap().spec_of(alloc.version);
        (alloc.job.name.as_str(), revision_of(spec))
    });
    found.collect()
}

/// Whether nothing more happens without an operator.
fn is_settled(state: &State) -> bool {
    let has_ended = match state.job(&job_id(MIGRATION)).and_then(|job| job.outcome) {
        Some(JobOutcome::Complete) => state.deployments().all(|one| !one.active()),
        Some(JobOutcome::Failed) => true,
        None => false,
    };
    has_ended && state.releases().open().all(|release| may_stay_open(state, release))
}

struct ReleaseScenario {
    cluster: Cluster,
    client: HostId,
    random: FaultRandom,
}

pub fn run(trace: &Trace) -> Vec<&'static str> {
    trace.log("-- a cluster for releases");
    let mut cluster = Cluster::new(SERVERS, Setup::Insecure, trace.clone());
    // With the default timeouts, no change of the leader loses a node, and with it a migration.
    cluster.server_config = orch::server::Config::default();
    cluster.release(FORMAT);
    cluster.invariants().application = Some(ApplicationHistory::default());
    found(&mut cluster);
    let fleet = Fleet::start_agents(&mut cluster);
    fleet.stop_task_faults();
    let client = cluster.kernel.host("developer", [10, 0, 31, 1]);
    cluster.kernel.start(client, async {});
    let mut this = ReleaseScenario { cluster, client, random: FaultRandom::new("releases") };
    this.release_and_undo();
    this.fail_releases();
    this.overlap_and_rename();
    this.restore_snapshots();
    this.cluster.until("a run of the last revision", RECOVERY_TIMEOUT, |cluster| {
        cluster.invariants().application.as_ref().unwrap().scheduled.contains(&16)
    });
    this.cluster.settle(RECOVERY_TIMEOUT);
    this.cluster.kernel.end_all();
    Vec::from(EXPECTED)
}

impl ReleaseScenario {
    /// A revision that was undone has to wait for its migration again, although it has run before.
    fn release_and_undo(&mut self) {
        self.release(AppFile::new(1, Defect::None));
        self.settle(&[(WEB, 1), (WORKER, 1)]);
        let second = AppFile::new(2, Defect::None);
        let number = self.release(second);
        self.settle(&[(WEB, 2), (WORKER, 2)]);
        self.undo(number);
        self.settle(&[(WEB, 1), (WORKER, 1)]);
        self.release(second);
        self.settle(&[(WEB, 2), (WORKER, 2)]);
    }

    fn fail_releases(&mut self) {
        let old = [(WEB, 2), (WORKER, 2)];
        assert!(!self.submit(AppFile::new(3, Defect::Refused)), "a host name has two owners");

        self.release(AppFile::new(4, Defect::MigrationFails));
        self.settle(&old);
        self.require(format!("/v1/jobs/{MIGRATION}/rollback"), json!({}));
        self.settle(&old);

        for (file, atomic) in [
            (AppFile::new(5, Defect::MigrationFails), Some(true)),
            (AppFile::new(6, Defect::WorkerCrashes).renamed_to(SITE), None),
        ] {
            self.release(AppFile { atomic, ..file });
            self.settle(&old);
        }

        let number = self.release(AppFile::new(7, Defect::WorkerCrashes).renamed_to(SITE));
        self.settle(&[(WEB, 2), (SITE, 7), (WORKER, 2)]);
        self.undo(number);
        self.settle(&old);

        // The undo of the fix must pass over the failed release.
        self.release(AppFile::new(8, Defect::WorkerStaysFailed));
        self.settle(&[(WEB, 8), (WORKER, 2)]);
        let number = self.release(AppFile::new(9, Defect::None));
        self.settle(&[(WEB, 9), (WORKER, 9)]);
        self.undo(number);
        self.settle(&old);
    }

    fn overlap_and_rename(&mut self) {
        // Single jobs supersede the release, which then removes nothing.
        self.release(AppFile::new(10, Defect::MigrationFails).renamed_to(SITE));
        self.settle(&[(WEB, 2), (WORKER, 2)]);
        let fixed = AppFile::new(10, Defect::None);
        let mut worker = fixed.worker();
        worker["command"][0] = json!("patched");
        self.require("/v1/jobs".to_owned(), worker);
        self.require("/v1/jobs".to_owned(), fixed.migration());
        self.settle(&[(WEB, 2), (SITE, 10), (WORKER, 10)]);

        self.release(AppFile::new(11, Defect::MigrationHangs).renamed_to(SITE));
        let with_port =
            |revision| AppFile { has_fixed_port: true, ..AppFile::new(revision, Defect::None) };
        self.release(with_port(12).renamed_to(SITE));
        self.settle(&[(SITE, 12), (WORKER, 12)]);
        self.release(with_port(13).renamed_to(WEB));
        self.settle(&[(WEB, 13), (WORKER, 13)]);
    }

    /// The snapshot has a blocked release. That is undone, and comes back with each kind of restore.
    fn restore_snapshots(&mut self) {
        let number = self.release(AppFile::new(14, Defect::MigrationFails).renamed_to(SITE));
        let jobs = OTHERS.map(|name| service(name, SERVES, 15));
        self.announce(15, &jobs, None);
        self.require("/v1/jobs".to_owned(), json!(jobs));
        let others = OTHERS.map(|name| (name, 15));
        let old = [[(WEB, 13), (WORKER, 13)], others].concat();
        self.settle(&old);
        let mut snapshot = Vec::new();
        orch::backup::write(&self.state(), &mut snapshot).unwrap();
        self.cluster.invariants().expect_restores();
        for path in ["/v1/snapshot", "/v1/snapshot?project=default"] {
            self.undo(number);
            self.settle(&old);
            self.restore(path, snapshot.clone());
            assert_eq!(self.state().releases().open().count(), 0, "a restored release is open");
            self.settle(&old);
        }
        self.require("/v1/jobs".to_owned(), AppFile::new(14, Defect::None).migration());
        self.settle(&[(WEB, 13), (SITE, 14), (WORKER, 14), others[0], others[1]]);
        self.release(AppFile::new(16, Defect::None).renamed_to(SITE));
        self.settle(&[(SITE, 16), (WORKER, 16), others[0], others[1]]);
    }

    /// The newest state that any server has.
    fn state(&self) -> State {
        self.cluster.invariants().application.as_ref().unwrap().state.clone()
    }

    /// Gives the invariants a submission that is about to be sent.
    fn announce(&self, revision: u64, jobs: &[Value], removes: Option<&str>) {
        let jobs = jobs.iter().map(|job| job_id(job["job"].as_str().unwrap())).collect();
        let sent = SentRelease { revision, jobs, removes: Vec::from_iter(removes.map(job_id)) };
        self.cluster.invariants().application.as_mut().unwrap().sent.push(sent);
    }

    /// Returns whether it was accepted.
    fn submit(&mut self, file: AppFile) -> bool {
        self.cluster.trace.log(format_args!("-- {file:?}"));
        let jobs = file.jobs();
        self.announce(file.revision, &jobs, file.removes);
        let text = json!(jobs).to_string();
        let body = json!({
            "files": [{ "name": "shop.json", "text": text, "content_type": "application/json" }],
            "removes": Vec::from_iter(file.removes),
            "atomic": file.atomic,
        });
        self.post("/v1/releases".to_owned(), body)
    }

    /// Returns the number of the release.
    fn release(&mut self, file: AppFile) -> u64 {
        assert!(self.submit(file), "{file:?} was refused");
        let number = self.state().releases().all().map(|release| release.id.number).max().unwrap();
        self.kill_leader();
        number
    }

    fn undo(&mut self, number: u64) {
        self.require(format!("/v1/releases/{number}/undo"), json!({}));
        self.kill_leader();
    }

    /// Kills the leader within about the time that a release takes, and starts it again.
    fn kill_leader(&mut self) {
        self.cluster.pass(self.random.between(0, 4000));
        self.cluster.until("a leader", RECOVERY_TIMEOUT, |cluster| cluster.leader().is_some());
        let leader = self.cluster.leader().unwrap();
        self.cluster.crash(leader, false);
        self.cluster.start(leader);
    }

    /// Waits until exactly these revisions serve, and nothing is in progress.
    fn settle(&mut self, expected: &[(&str, u64)]) {
        let expected = BTreeSet::from_iter(expected.iter().copied());
        let deadline = self.cluster.kernel.now + RECOVERY_TIMEOUT;
        loop {
            let state = self.state();
            if is_settled(&state) && serving(&state) == expected {
                return;
            }
            assert!(
                self.cluster.kernel.now < deadline,
                "timed out waiting for {expected:?}; {:?} serve, and these releases are open: {:#?}",
                serving(&state),
                Vec::from_iter(state.releases().open()),
            );
            self.cluster.pass(CHECK_INTERVAL);
        }
    }

    fn require(&mut self, path: String, body: Value) {
        self.cluster.trace.log(format_args!("-- POST {path}"));
        assert!(self.post(path.clone(), body), "POST {path} was refused");
    }

    /// Sends a request until it is answered; returns whether it was accepted.
    fn post(&mut self, path: String, body: Value) -> bool {
        let api = self.cluster.client(self.client);
        self.on_client(async move {
            request_once(&api, SERVERS, ("POST", &path), &body).await.is_some()
        })
    }

    fn restore(&mut self, path: &'static str, snapshot: Vec<u8>) {
        self.cluster.trace.log(format_args!("-- PUT {path}"));
        let api = self.cluster.client(self.client);
        let addr = server_addr(self.random.below(SERVERS as u64) as usize, API);
        let is_restored = self.on_client(async move {
            let kind = "content-type: application/octet-stream\r\n";
            let request = ("PUT", path);
            loop {
                let sent =
                    http::exchange(None, kind, &api, addr, request, &snapshot, RESTORE_TIMEOUT);
                match sent.await {
                    Ok(answer) if answer.status < 500 => {
                        tracing::info!(text = %String::from_utf8_lossy(&answer.body), "answered");
                        return answer.status == 200;
                    }
                    _ => sleep(CHECK_INTERVAL).await,
                }
            }
        });
        assert!(is_restored, "PUT {path} was refused");
    }

    /// Runs a request on the client's host, and waits for its result.
    fn on_client(&mut self, request: impl Future<Output = bool> + Send + 'static) -> bool {
        let answer = Arc::<OnceLock<bool>>::default();
        let result = answer.clone();
        self.cluster.kernel.run_on(self.client, async move {
            let _ = result.set(request.await);
        });
        self.cluster.until("a response", RECOVERY_TIMEOUT, |_| answer.get().is_some());
        answer.get() == Some(&true)
    }
}
