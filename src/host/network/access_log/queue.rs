//! The bounded queue between requests and the thread that writes the access log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::files::AccessLogFiles;
use super::time_of;
use crate::limits::{
    ACCESS_LOG_BYTES_MAX, ACCESS_LOG_FILE_BYTES, ACCESS_LOG_QUEUE_BYTES_MAX,
    LOG_FILE_LINE_BYTES_MAX,
};
use crate::model::time::Timestamp;

/// The pause after a write, in which the next lines gather.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// The minimum time between two warnings about dropped lines.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The start of a line that counts dropped lines.
pub(super) const DROPPED_PREFIX: &str = "{\"dropped\":";

/// Wakes the thread; the sender is notified after the write.
pub(super) type WriteRequest = Option<oneshot::Sender<()>>;

/// The queued lines of one job.
#[derive(Debug, Default)]
struct LineBatch {
    text: Vec<u8>,
    dropped: u64,
    /// The time of the first dropped line.
    dropped_at: Option<u64>,
}

#[derive(Debug, Default)]
struct QueuedLines {
    /// By project, then by job.
    batches: BTreeMap<String, BTreeMap<String, LineBatch>>,
    bytes: usize,
    /// The thread has been woken for them.
    is_scheduled: bool,
    /// The errors of the last write, by project and job.
    errors: BTreeMap<(String, String), String>,
}

impl QueuedLines {
    /// Allocates the names only for the first line of a batch.
    fn update(&mut self, project: &str, job: &str, change: impl FnOnce(&mut LineBatch)) {
        if let Some(batch) = self.batches.get_mut(project).and_then(|jobs| jobs.get_mut(job)) {
            change(batch);
        } else {
            let jobs = self.batches.entry(project.to_owned()).or_default();
            change(jobs.entry(job.to_owned()).or_default());
        }
    }
}

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct LineQueue(Arc<Mutex<QueuedLines>>);

impl LineQueue {
    /// Adds a line, or counts it as dropped. True if the thread has to be woken.
    pub(super) fn push(&self, project: &str, job: &str, line: &[u8]) -> bool {
        let mut queued = self.0.lock();
        let bytes = queued.bytes + line.len() + 1;
        if bytes <= ACCESS_LOG_QUEUE_BYTES_MAX && line.len() < LOG_FILE_LINE_BYTES_MAX {
            queued.bytes = bytes;
            queued.update(project, job, |batch| {
                batch.text.extend_from_slice(line);
                batch.text.push(b'\n');
            });
        } else {
            queued.update(project, job, |batch| {
                batch.dropped += 1;
                batch.dropped_at = batch.dropped_at.or_else(|| time_of(line));
            });
        }
        !std::mem::replace(&mut queued.is_scheduled, true)
    }

    /// Why the last lines of a job were not written; empty if they were.
    pub(super) fn write_error(&self, project: &str, job: &str) -> String {
        self.0.lock().errors.get(&(project.to_owned(), job.to_owned())).cloned().unwrap_or_default()
    }

    pub(super) fn spawn_writer(&self, root: PathBuf) -> mpsc::Sender<WriteRequest> {
        let (sender, requests) = mpsc::channel();
        let queue = self.clone();
        let thread = std::thread::Builder::new().name("access-log".to_owned());
        if let Err(error) = thread.spawn(move || queue.run(root, &requests)) {
            tracing::error!(%error, "can't start the thread of the access log; restart the proxy");
        }
        sender
    }

    fn run(&self, root: PathBuf, requests: &mpsc::Receiver<WriteRequest>) {
        let mut files = AccessLogFiles::open(root, ACCESS_LOG_FILE_BYTES, ACCESS_LOG_BYTES_MAX);
        let mut warned_at: Option<Instant> = None;
        while let Ok(first) = requests.recv() {
            let waiting: Vec<_> = first.into_iter().chain(requests.try_iter().flatten()).collect();
            let dropped = self.write_to(&mut files);
            if dropped > 0 && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned_at = Some(Instant::now());
                let error = self.0.lock().errors.values().next().cloned();
                let why = error.as_deref().unwrap_or("the disk is too slow");
                tracing::warn!(dropped, why, "lines of the access log were dropped");
            }
            for done in waiting {
                let _ = done.send(());
            }
            std::thread::sleep(WRITE_INTERVAL);
        }
    }

    /// Empties the queue, and returns the number of dropped lines. A count that can't be written
    /// stays queued.
    pub(super) fn write_to(&self, files: &mut AccessLogFiles) -> u64 {
        let batches = {
            let mut queued = self.0.lock();
            queued.bytes = 0;
            queued.is_scheduled = false;
            std::mem::take(&mut queued.batches)
        };
        let mut total = 0;
        let mut errors = BTreeMap::new();
        for (project, jobs) in batches {
            for (job, LineBatch { mut text, mut dropped, dropped_at }) in jobs {
                let length = text.len();
                if dropped > 0 {
                    let time = Timestamp(dropped_at.unwrap_or_default()).to_rfc3339();
                    let line = format!("{DROPPED_PREFIX}{dropped},\"time\":\"{time}\"}}\n");
                    text.extend_from_slice(line.as_bytes());
                }
                if let Err((written, error)) = files.append(&project, &job, &text) {
                    let lost = &text[written.min(length)..length];
                    dropped += lost.split_inclusive(|byte| *byte == b'\n').count() as u64;
                    self.0.lock().update(&project, &job, |batch| {
                        batch.dropped += dropped;
                        batch.dropped_at = dropped_at.or_else(|| time_of(&text));
                    });
                    errors.insert((project.clone(), job), error.to_string());
                }
                total += dropped;
            }
        }
        self.0.lock().errors = errors;
        total
    }
}
