//! Background work of a server: controllers, and the supervisor that runs them.
//!
//! A controller only has its own loop. The supervisor starts it where it belongs, drops it when the
//! term ends or the server stops, restarts it after an error or a panic, and records its last error
//! for the metrics and `orch status`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::handle::{Consensus, Leadership, View};
use crate::clock::SharedClock;
use crate::env::retry::Backoff;
use crate::limits::MESSAGE_BYTES_MAX;
use crate::model::time::Timestamp;
use crate::observe::metrics::Metrics;

const MIN_RESTART_DELAY: Duration = Duration::from_secs(1);
/// Internal.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);
const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long an error is reported unless it repeats, or the controller has recovered.
const ERROR_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// How long a warning from the opening of the log is reported.
const LOG_WARNING_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Where a controller runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    EveryServer,
    /// On the leader, while it is in contact with a majority.
    Leader,
    /// On the leader until it learns of a new term, also without such contact.
    RaftLeader,
}

pub type ControllerResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// A loop that runs in the background of a server.
pub trait Controller: Send + 'static {
    /// Its name in logs, metrics and `orch status`.
    const NAME: &'static str;
    const SCOPE: Scope;
    /// Whether it changes something outside the cluster, and so does not run in a rehearsal.
    const ACTS_OUTSIDE: bool = false;

    /// Works until the future is dropped, which may happen at any `await`. After an error it is
    /// called again, with backoff. `Ok` ends the controller for good: it is done, or Raft has
    /// stopped.
    ///
    /// Boxed, so that it is compiled in its own package, not in the one that spawns it.
    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult>;

    /// Called when `run` was dropped because this server no longer leads `term`.
    fn on_leadership_lost(&mut self, _term: u64, _now: &Leadership) {}
}

/// A [`Controller`] without its constants, so that the supervisor is compiled once for all.
trait DynController: Send {
    fn dyn_run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult>;
    fn dyn_on_leadership_lost(&mut self, term: u64, now: &Leadership);
}

impl<C: Controller> DynController for C {
    fn dyn_run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        self.run(context)
    }

    fn dyn_on_leadership_lost(&mut self, term: u64, now: &Leadership) {
        self.on_leadership_lost(term, now);
    }
}

/// A controller that is dropped when a rehearsal begins, and runs again when that has ended.
struct OutsideController {
    inner: Box<dyn DynController>,
    consensus: Consensus,
    /// The end of the log at the start. After a crash, its last entries are only applied once there
    /// is a leader, and one of them may begin a rehearsal.
    last_stored: u64,
}

impl DynController for OutsideController {
    fn dyn_run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut views = self.consensus.event_views();
            // The leader may drop entries that were never committed.
            while self.last_stored.min(last_index(&self.consensus)) > views.borrow().applied_index {
                tokio::time::sleep(REPLAY_POLL_INTERVAL).await;
            }
            while wait_for_rehearsal(&mut views, false).await {
                tokio::select! {
                    biased;
                    true = wait_for_rehearsal(&mut views, true) => context.recovered(),
                    ended = self.inner.dyn_run(context) => return ended,
                }
            }
            Ok(())
        })
    }

    fn dyn_on_leadership_lost(&mut self, term: u64, now: &Leadership) {
        self.inner.dyn_on_leadership_lost(term, now);
    }
}

fn last_index(consensus: &Consensus) -> u64 {
    consensus.core().raft_metrics(|metrics| metrics.last_log_index.unwrap_or_default())
}

/// Waits until the cluster is a rehearsal, or is none. Returns false if Raft stops before.
async fn wait_for_rehearsal(views: &mut watch::Receiver<View>, wanted: bool) -> bool {
    views.wait_for(|view| view.state.is_rehearsal() == wanted).await.is_ok()
}

/// What a running controller knows of its supervisor.
#[derive(Debug)]
pub struct RunContext {
    /// The term that this server leads; 0 with [`Scope::EveryServer`].
    pub term: u64,
    name: &'static str,
    errors: ControllerErrors,
}

impl RunContext {
    /// Records an error after which the controller continues. It must not contain secrets.
    pub fn failed(&self, error: impl Display) {
        let ErrorTable { clock, metrics, .. } = &*self.errors.0;
        let at = clock.now();
        let mut message = error.to_string();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        metrics.controller_errors.with_label_values(&[self.name]).inc();
        let seconds = i64::try_from(at.0 / 1000).unwrap_or_default();
        metrics.controller_last_error.with_label_values(&[self.name]).set(seconds);
        let error = ControllerError { controller: self.name.to_owned(), at, message };
        self.errors.0.last.lock().insert(self.name, (Instant::now() + ERROR_LIFETIME, error));
    }

    /// Stops reporting the last error.
    pub fn recovered(&self) {
        self.errors.0.last.lock().remove(self.name);
    }
}

/// The last error of a controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerError {
    pub controller: String,
    /// By the clock of its server.
    pub at: Timestamp,
    pub message: String,
}

/// The last errors of one server's controllers. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct ControllerErrors(Arc<ErrorTable>);

#[derive(Debug)]
struct ErrorTable {
    clock: SharedClock,
    metrics: Metrics,
    /// Each with the end of its report.
    last: Mutex<BTreeMap<&'static str, (Instant, ControllerError)>>,
}

impl ControllerErrors {
    pub(super) fn new(clock: SharedClock, metrics: Metrics) -> Self {
        Self(Arc::new(ErrorTable { clock, metrics, last: Mutex::default() }))
    }

    /// Reports a warning from the opening of the log like the error of a controller.
    pub(super) fn report_log_warning(&self, message: String) {
        tracing::warn!("{message}");
        let at = self.0.clock.now();
        let error = ControllerError { controller: "log".to_owned(), at, message };
        self.0.last.lock().insert("log", (Instant::now() + LOG_WARNING_LIFETIME, error));
    }

    pub(super) fn recent(&self) -> Vec<ControllerError> {
        let last = self.0.last.lock();
        let recent = last.values().filter(|(until, _)| Instant::now() < *until);
        recent.map(|(_, error)| error.clone()).collect()
    }
}

/// Runs the controllers of one server. Create it with [`Consensus::supervisor`](super::Consensus).
#[derive(Debug, Clone)]
pub struct Supervisor {
    /// Without a leader that has lost contact with the majority.
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) raft_leadership: watch::Receiver<Leadership>,
    /// None only in this module's tests.
    pub(super) consensus: Option<Consensus>,
    pub(super) errors: ControllerErrors,
    pub(super) stop: CancellationToken,
}

impl Supervisor {
    /// Runs `controller` until the server stops.
    pub fn spawn<C: Controller>(&self, controller: C) -> JoinHandle<()> {
        let mut inner: Box<dyn DynController> = Box::new(controller);
        if C::ACTS_OUTSIDE
            && let Some(consensus) = self.consensus.clone()
        {
            let last_stored = last_index(&consensus);
            inner = Box::new(OutsideController { inner, consensus, last_stored });
        }
        self.spawn_boxed(C::NAME, C::SCOPE, inner)
    }

    fn spawn_boxed(
        &self,
        name: &'static str,
        scope: Scope,
        mut controller: Box<dyn DynController>,
    ) -> JoinHandle<()> {
        let leadership = match scope {
            Scope::EveryServer => None,
            Scope::Leader => Some(self.leadership.clone()),
            Scope::RaftLeader => Some(self.raft_leadership.clone()),
        };
        let context = RunContext { term: 0, name, errors: self.errors.clone() };
        let stop = self.stop.clone();
        tokio::spawn(async move {
            let work = async {
                match leadership {
                    Some(leadership) => run_as_leader(&mut *controller, context, leadership).await,
                    None => run_with_restarts(&mut *controller, &context).await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = work => {}
            }
        })
    }
}

async fn run_as_leader(
    controller: &mut dyn DynController,
    mut context: RunContext,
    mut leadership: watch::Receiver<Leadership>,
) {
    while let Ok(term) = leadership.wait_for(|now| now.ready).await.map(|now| now.term) {
        context.term = term;
        let lost = async {
            let now = leadership.wait_for(|now| !now.ready || now.term != term).await;
            now.map(|now| now.clone())
        };
        let now = tokio::select! {
            biased;
            now = lost => now,
            () = run_with_restarts(controller, &context) => return,
        };
        let Ok(now) = now else { return };
        controller.dyn_on_leadership_lost(term, &now);
        // The next leader reports the error if it persists.
        context.recovered();
    }
}

async fn run_with_restarts(controller: &mut dyn DynController, context: &RunContext) {
    let mut backoff = Backoff::new(MIN_RESTART_DELAY, MAX_RESTART_DELAY);
    loop {
        let began = Instant::now();
        // A panic before the first `await` is caught too.
        let run = async { controller.dyn_run(context).await };
        let error = match AssertUnwindSafe(run).catch_unwind().await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "panicked (bug); please report it".to_owned(),
        };
        tracing::warn!(controller = context.name, error, "restarting a controller");
        context.failed(error);
        backoff.reset_after(began.elapsed());
        backoff.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::clock::SystemClock;

    /// Sends the term of each run, and fails the first run in term 1.
    struct Probe {
        runs: mpsc::UnboundedSender<u64>,
        panics: bool,
        has_failed: bool,
    }

    impl Controller for Probe {
        const NAME: &'static str = "probe";
        const SCOPE: Scope = Scope::Leader;

        fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
            Box::pin(async move {
                self.runs.send(context.term).unwrap();
                if !std::mem::replace(&mut self.has_failed, true) {
                    assert!(!self.panics, "on purpose");
                    return Err("no route".into());
                }
                std::future::pending().await
            })
        }
    }

    #[tokio::test]
    async fn a_controller_restarts_after_an_error_and_runs_once_in_each_term() {
        for (panics, message) in [(false, "no route"), (true, "panicked (bug); please report it")] {
            let (publish, leadership) = watch::channel(Leadership::default());
            let metrics = Metrics::new().unwrap();
            let errors = ControllerErrors::new(SystemClock::shared(), metrics.clone());
            let supervisor = Supervisor {
                raft_leadership: leadership.clone(),
                leadership,
                consensus: None,
                errors: errors.clone(),
                stop: CancellationToken::new(),
            };
            let (runs, mut terms) = mpsc::unbounded_channel();
            let task = supervisor.spawn(Probe { runs, panics, has_failed: false });
            tokio::task::yield_now().await;
            assert!(terms.is_empty(), "it has run on a follower");

            publish.send_replace(Leadership { term: 1, leader: None, ready: true });
            assert_eq!((terms.recv().await, terms.recv().await), (Some(1), Some(1)));
            assert_eq!(errors.recent()[0].message, message);
            assert_eq!(metrics.controller_errors.with_label_values(&["probe"]).get(), 1);

            publish.send_replace(Leadership { term: 3, leader: None, ready: true });
            assert_eq!(terms.recv().await, Some(3));
            assert_eq!(errors.recent(), []);

            supervisor.stop.cancel();
            task.await.unwrap();
            assert_eq!(terms.recv().await, None);
        }
    }
}
