//! Counts attempts by version while a deployment's check runs.
//!
//! Each attempt counts for the replica that got it, so that a retry hides no failure. Without a check,
//! a request only reads one flag.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::{HeaderMap, Response};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::backend::Backend;
use crate::model::checks::{AttemptCounts, ProxyCheckCounts};
use crate::services::ServiceCatalog;

/// `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_SERVER_ERRORS: [&str; 6] = ["2", "4", "12", "13", "14", "15"];

/// An attempt that has had no response for this long counts as an error until it has one.
const OVERDUE_AFTER: Duration = Duration::from_secs(10);

/// The attempts on one version.
#[derive(Debug, Default)]
struct VersionAttempts {
    ended: AttemptCounts,
    /// The number of those without a response, by their start.
    open: BTreeMap<Instant, u64>,
}

impl VersionAttempts {
    fn close(&mut self, began: Instant) -> &mut AttemptCounts {
        if let Some(count) = self.open.remove(&began).filter(|count| *count > 1) {
            self.open.insert(began, count - 1);
        }
        &mut self.ended
    }

    fn counts(&self, now: Instant) -> AttemptCounts {
        let overdue = self.open.iter().take_while(|(began, _)| **began + OVERDUE_AFTER <= now);
        let errors = self.ended.errors + overdue.map(|(_, count)| count).sum::<u64>();
        AttemptCounts { errors, ..self.ended.clone() }
    }
}

type SharedCounts = Arc<Mutex<VersionAttempts>>;
/// Project, job and round.
type CheckKey = (String, String, u64);

/// The running checks, with the counts of the old and the new version.
#[derive(Debug, Default)]
pub(super) struct CheckTable {
    running: Mutex<BTreeMap<CheckKey, [SharedCounts; 2]>>,
    started: Notify,
}

impl CheckTable {
    /// Adds a check, unless it is known.
    pub(super) fn add(&self, (project, job): &(String, String), round: u64) {
        self.running.lock().entry((project.clone(), job.clone(), round)).or_default();
        self.started.notify_one();
    }

    /// Removes the checks that have ended, and connects the replicas of the others to their counts.
    pub(super) fn sync<'b>(
        &self,
        known: &ServiceCatalog,
        backends: impl Iterator<Item = &'b Arc<Backend>>,
    ) {
        let mut of_alloc = BTreeMap::new();
        self.running.lock().retain(|(project, job, round), versions| {
            let service = known.service(project, job).filter(|one| one.check_round == *round);
            for replica in service.iter().flat_map(|service| &service.replicas) {
                let counts = &versions[usize::from(replica.canary)];
                of_alloc.insert(replica.alloc, Arc::downgrade(counts));
            }
            service.is_some()
        });
        if of_alloc.is_empty() {
            return;
        }
        // With `share`, the backends of other jobs have these replicas too.
        for backend in backends {
            let pool = backend.replicas.load();
            for replica in pool.all() {
                if let Some(counts) = of_alloc.get(&replica.alloc) {
                    replica.check.connect(counts.clone());
                }
            }
        }
    }

    /// The counts of all checks; waits until there is one.
    pub(super) async fn counts(&self) -> Vec<ProxyCheckCounts> {
        loop {
            let all = self.read();
            if !all.is_empty() {
                return all;
            }
            self.started.notified().await;
        }
    }

    fn read(&self) -> Vec<ProxyCheckCounts> {
        let running = self.running.lock();
        let all = running.iter().map(|((project, job, round), versions)| ProxyCheckCounts {
            project: project.clone(),
            job: job.clone(),
            round: *round,
            versions: versions.each_ref().map(|counts| counts.lock().counts(Instant::now())),
        });
        all.collect()
    }
}

/// Where the attempts on a replica are counted.
#[derive(Debug, Default)]
pub(super) struct CheckRecorder {
    is_connected: AtomicBool,
    counts: Mutex<Weak<Mutex<VersionAttempts>>>,
}

impl CheckRecorder {
    fn connect(&self, to: Weak<Mutex<VersionAttempts>>) {
        let mut counts = self.counts.lock();
        *counts = to;
        self.is_connected.store(true, Relaxed);
    }

    /// Begins an attempt.
    pub(super) fn begin(&self) -> AttemptGuard {
        if !self.is_connected.load(Relaxed) {
            return AttemptGuard(None);
        }
        let weak = self.counts.lock();
        let counts = weak.upgrade();
        self.is_connected.store(counts.is_some(), Relaxed);
        let began = Instant::now();
        counts.iter().for_each(|counts| *counts.lock().open.entry(began).or_default() += 1);
        AttemptGuard(counts.map(|counts| (counts, began)))
    }
}

/// Counts an error when it is dropped, so also when a client stops waiting for a replica that hangs.
#[derive(Debug)]
pub(super) struct AttemptGuard(Option<(SharedCounts, Instant)>);

impl AttemptGuard {
    /// Counts a success.
    pub(super) fn succeed(mut self) -> Option<CountedSuccess> {
        let (counts, began) = self.0.take()?;
        let micros = u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX);
        counts.lock().close(began).record(micros);
        Some(CountedSuccess { counts, micros, is_error: false })
    }

    /// Counts a response by its status. Its body may still fail.
    pub(super) fn finish<B>(self, response: &Response<B>) -> Option<CountedSuccess> {
        self.0.as_ref()?;
        let is_error = response.status().is_server_error() || is_grpc_error(response.headers());
        if is_error { None } else { self.succeed() }
    }

    /// Counts nothing: the attempt says nothing about the replica.
    pub(super) fn discard(mut self) {
        if let Some((counts, began)) = self.0.take() {
            counts.lock().close(began);
        }
    }
}

/// Whether headers or trailers have a status of gRPC that is the server's fault.
pub(super) fn is_grpc_error(headers: &HeaderMap) -> bool {
    let status = headers.get("grpc-status").and_then(|one| one.to_str().ok());
    status.is_some_and(|status| GRPC_SERVER_ERRORS.contains(&status))
}

/// A response that counts from its beginning, so that long streams count too.
#[derive(Debug)]
pub(super) struct CountedSuccess {
    counts: SharedCounts,
    micros: u32,
    /// Whether an error takes its place when it is dropped.
    pub(super) is_error: bool,
}

impl Drop for CountedSuccess {
    fn drop(&mut self) {
        if self.is_error {
            self.counts.lock().ended.revoke(self.micros);
        }
    }
}

impl Drop for AttemptGuard {
    fn drop(&mut self) {
        if let Some((counts, began)) = &self.0 {
            counts.lock().close(*began).errors += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_are_counted_only_while_a_check_runs() {
        let recorder = CheckRecorder::default();
        let counts = SharedCounts::default();
        let earlier = recorder.begin();
        recorder.connect(Arc::downgrade(&counts));
        drop((earlier, recorder.begin()));
        recorder.begin().discard();
        for (status, grpc) in [(200_u16, "0"), (404, "5"), (500, "0"), (200, "13")] {
            let response = Response::builder().status(status).header("grpc-status", grpc);
            recorder.begin().finish(&response.body(()).unwrap());
        }
        let hanging = recorder.begin();
        let seen = |later| counts.lock().counts(Instant::now() + later);
        assert_eq!((seen(Duration::ZERO).errors, seen(Duration::ZERO).total()), (3, 5));
        assert_eq!(seen(OVERDUE_AFTER).errors, 4);
        let mut late = hanging.succeed().unwrap();
        assert_eq!(seen(OVERDUE_AFTER).errors, 3);
        late.is_error = true;
        drop(late);
        assert_eq!((seen(Duration::ZERO).errors, seen(Duration::ZERO).total()), (4, 6));
        drop(counts);
        assert!(recorder.begin().0.is_none() && !recorder.is_connected.load(Relaxed));
    }
}
