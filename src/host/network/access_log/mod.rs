//! A proxy's access log: JSON lines in `access-log/PROJECT/JOB/`, written by one thread.
//!
//! Never delays a request: a line that does not fit into the queue is dropped, and the job's log
//! gets a line with the count. Start at `queue`; `files` bounds the disk use, `search` reads.

mod files;
mod queue;
mod search;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, mpsc};

use tokio::sync::{Notify, oneshot};

use self::queue::{LineQueue, WriteRequest};
use crate::rpc::v1::{AccessLogPage, AccessLogQuery};

/// The access log of a proxy. Clones share it.
#[derive(Debug, Clone)]
pub struct AccessLog(Arc<SharedLog>);

#[derive(Debug)]
struct SharedLog {
    root: PathBuf,
    queue: LineQueue,
    /// Wakes the thread, which ends when this is dropped.
    writer: OnceLock<mpsc::Sender<WriteRequest>>,
    written: Notify,
}

impl AccessLog {
    /// Creates no thread and no file before the first line.
    pub fn new(data_dir: &Path) -> Self {
        Self(Arc::new(SharedLog {
            root: data_dir.join("access-log"),
            queue: LineQueue::default(),
            writer: OnceLock::new(),
            written: Notify::new(),
        }))
    }

    /// Queues a line: compact JSON that begins with `time`, without a newline. Never waits for the
    /// disk.
    pub fn write(&self, project: &str, job: &str, line: Vec<u8>) {
        let SharedLog { root, queue, writer, written } = &*self.0;
        if queue.push(project, job, &line) {
            let _ = writer.get_or_init(|| queue.spawn_writer(root.clone())).send(None);
            written.notify_waiters();
        }
    }

    /// Waits until the queued lines are in their files, or counted as dropped.
    pub async fn flush(&self) {
        let Some(writer) = self.0.writer.get() else { return };
        let (done, flushed) = oneshot::channel();
        let _ = writer.send(Some(done));
        let _ = flushed.await;
    }

    /// Whether this process or an earlier one has logged a line.
    pub fn is_used(&self) -> bool {
        self.0.writer.get().is_some() || self.0.root.exists()
    }

    pub(crate) async fn wait_until_used(&self) {
        let written = self.0.written.notified();
        if !self.is_used() {
            written.await;
        }
    }

    /// The next page of a search.
    pub(crate) async fn search(&self, query: AccessLogQuery) -> AccessLogPage {
        if query.cursor.is_none() {
            self.flush().await;
        }
        let write_error = self.0.queue.write_error(&query.project, &query.job);
        let root = self.0.root.clone();
        let page = tokio::task::spawn_blocking(move || search::page(&root, &query)).await;
        match page.unwrap_or_else(|error| Err(error.into())) {
            Ok(page) => AccessLogPage { write_error, ..page },
            Err(error) => AccessLogPage { error: error.to_string(), ..AccessLogPage::default() },
        }
    }
}

/// The field `time` of a line, in milliseconds since 1970.
fn time_of(line: &[u8]) -> Option<u64> {
    const KEY: &[u8] = b"\"time\":\"";
    let start = line.windows(KEY.len()).position(|window| window == KEY)? + KEY.len();
    let text = line[start..].split(|byte| *byte == b'"').next()?;
    let time: jiff::Timestamp = std::str::from_utf8(text).ok()?.parse().ok()?;
    u64::try_from(time.as_millisecond()).ok()
}
