//! The handle of the log: passes rows to the thread that writes them.

#![expect(clippy::disallowed_methods, reason = "a simulated server has no audit log")]

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{mpsc, oneshot};

use super::sanitize::sanitize;
use super::search::search;
use super::writer::AuditWriter;
use crate::clock::SharedClock;
use crate::limits::AUDIT_QUEUE_MAX;
use crate::observe::metrics::Metrics;
use crate::view::audit::{AuditRow, AuditRowKind, ReadAudit};

/// HTTP statuses of refused requests.
const REFUSED: [u16; 3] = [401, 403, 429];

/// A server's audit log. Clones share it.
#[derive(Debug, Clone)]
pub struct AuditLog(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    server: String,
    clock: SharedClock,
    queue: mpsc::Sender<WriterCommand>,
    /// The number of rows dropped because the queue was full.
    dropped: Arc<AtomicU64>,
}

/// A command for the writer thread.
#[derive(Debug)]
pub(crate) enum WriterCommand {
    /// Write the entry, and signal when it is in the file or lost.
    Write(QueuedRow, Option<oneshot::Sender<()>>),
    /// Sync and end.
    Stop(oneshot::Sender<()>),
}

#[derive(Debug)]
pub(crate) enum QueuedRow {
    /// JSON without number and hash.
    Row(Vec<u8>),
    /// May be combined with others.
    Refused(Box<AuditRow>),
}

impl AuditLog {
    /// Starts the thread that writes the log of `server` into `dir`, which need not exist.
    ///
    /// # Errors
    /// The operating system has no more threads.
    pub fn start(
        dir: PathBuf,
        server: String,
        clock: SharedClock,
        metrics: Metrics,
    ) -> io::Result<Self> {
        let (queue, orders) = mpsc::channel(AUDIT_QUEUE_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let writer =
            AuditWriter::new(dir.clone(), server.clone(), clock.clone(), dropped.clone(), metrics);
        // Of its own, so that it outlives the tasks of the process.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || runtime.block_on(writer.run(orders)))?;
        Ok(Self(Arc::new(Inner { dir, server, clock, queue, dropped })))
    }

    /// An empty row for a request of the REST API.
    pub fn request(&self) -> AuditRow {
        self.0.row(AuditRowKind::Request)
    }

    /// An empty row for a call over gRPC.
    pub fn call(&self) -> AuditRow {
        self.0.row(AuditRowKind::Call)
    }

    /// Writes a row. Returns when it is in the file, or counted as lost.
    pub async fn record(&self, row: AuditRow) {
        let (done, written) = oneshot::channel();
        if self.0.queue.send(WriterCommand::Write(entry(row), Some(done))).await.is_ok() {
            let _ = written.await;
        }
    }

    /// Queues a row without waiting for the write.
    pub fn enqueue(&self, row: AuditRow) {
        if self.0.queue.try_send(WriterCommand::Write(entry(row), None)).is_err() {
            self.0.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The rows that `query` asks for, one line each, newest last. Reads files: may take seconds.
    ///
    /// # Errors
    /// A file can't be read, or the search was cancelled.
    pub fn search(
        &self,
        query: &ReadAudit,
        is_cancelled: &dyn Fn() -> bool,
    ) -> io::Result<Vec<u8>> {
        search(&self.0.dir, query, is_cancelled)
    }

    /// Syncs what was written, and ends the thread. Later rows are lost.
    pub async fn stop(&self) {
        let (done, stopped) = oneshot::channel();
        if self.0.queue.send(WriterCommand::Stop(done)).await.is_ok() {
            let _ = stopped.await;
        }
    }
}

impl Inner {
    fn row(&self, kind: AuditRowKind) -> AuditRow {
        let at = self.clock.now().into();
        let server = self.server.clone();
        AuditRow { at, server, kind, ..AuditRow::default() }
    }
}

fn entry(mut row: AuditRow) -> QueuedRow {
    sanitize(&mut row);
    // Hosts without a certificate can call too, so that every failed call counts as refused.
    let refused = row.status.is_some_and(|status| REFUSED.contains(&status))
        || (row.kind == AuditRowKind::Call && row.code.is_some());
    if refused { QueuedRow::Refused(Box::new(row)) } else { QueuedRow::Row(json(&row)) }
}

/// The row without number and hash.
pub(crate) fn json(row: &AuditRow) -> Vec<u8> {
    // Fails only for maps with keys that are no text.
    serde_json::to_vec(row).unwrap_or_default()
}
