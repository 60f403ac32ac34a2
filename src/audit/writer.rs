//! The thread that writes the files. What is on disk decides where it goes on, so that it can begin
//! again after any failure.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use super::chain::{Link, hex, last_row};
use super::files::{list, path};
use super::log::{ALTERED, Entry, FILE, LOST, Order, TORN, json};
use super::refusals::Refusals;
use crate::clock::SharedClock;
use crate::disk::sync_directory;
use crate::fault;
use crate::limits::{AUDIT_FILE_BYTES, AUDIT_FILES_MAX, AUDIT_QUEUE_MAX};
use crate::observe::metrics::Metrics;
use crate::view::audit::AuditRow;
use crate::view::time::Time;

mod altered;

/// The label of rows that are lost here, and not on the way to a receiver.
const DESTINATION: &str = "file";
/// Interval between two syncs, and between attempts to write after a failure.
const SYNC: Duration = Duration::from_secs(1);

pub(crate) struct Writer {
    dir: PathBuf,
    server: String,
    clock: SharedClock,
    /// Rows that found no place in the queue.
    dropped: Arc<AtomicU64>,
    /// Bytes from which on a file is followed by the next.
    file_bytes: u64,
    files_max: u64,
    /// The last row that was written.
    link: Link,
    /// The number of the file that has it.
    written: u64,
    open: Option<Open>,
    /// The sizes of the files before that, by number.
    closed: BTreeMap<u64, u64>,
    /// What other programs have done to files, for the next rows.
    altered: Vec<String>,
    metrics: Metrics,
    refusals: Refusals,
    lost: Option<Lost>,
    /// When to try again after a failure.
    again: Option<Duration>,
    /// What was written since the last sync.
    unsynced: Vec<Arc<File>>,
    syncing: Option<JoinHandle<()>>,
}

/// The file that is being written.
struct Open {
    number: u64,
    file: Arc<File>,
    bytes: u64,
    lines: u64,
    /// What a killed server left behind the last row.
    torn: Vec<u8>,
}

/// Rows that were not written.
struct Lost {
    count: u64,
    from: Time,
    until: Time,
    why: String,
}

impl Writer {
    pub(crate) fn new(
        dir: PathBuf,
        server: String,
        clock: SharedClock,
        dropped: Arc<AtomicU64>,
        metrics: Metrics,
    ) -> Self {
        metrics.audit_lost.with_label_values(&[DESTINATION]).reset();
        Self {
            dir,
            server,
            clock,
            dropped,
            file_bytes: fault::number("AUDIT_FILE_BYTES", AUDIT_FILE_BYTES),
            files_max: fault::number("AUDIT_FILES_MAX", AUDIT_FILES_MAX).max(1),
            link: Link::default(),
            written: 0,
            open: None,
            closed: BTreeMap::new(),
            altered: Vec::new(),
            metrics,
            refusals: Refusals::default(),
            lost: None,
            again: None,
            unsynced: Vec::new(),
            syncing: None,
        }
    }

    /// Runs until it is stopped, or no handle is left.
    pub(crate) async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let mut tick = tokio::time::interval(SYNC);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        loop {
            let received = tokio::select! {
                received = orders.recv_many(&mut batch, AUDIT_QUEUE_MAX) => received,
                _ = tick.tick() => {
                    self.check_closed();
                    let due = self.refusals.due(Some(self.clock.uptime()));
                    self.write(due.iter().map(json).collect());
                    self.sync();
                    continue;
                }
            };
            let stopped = self.carry_out(&mut batch);
            if stopped.is_some() || received == 0 {
                let due = self.refusals.due(None);
                self.write(due.iter().map(json).collect());
                self.last_sync().await;
                if let Some(stopped) = stopped {
                    let _ = stopped.send(());
                }
                return;
            }
        }
    }

    /// Writes everything that has gathered at once.
    fn carry_out(&mut self, batch: &mut Vec<Order>) -> Option<oneshot::Sender<()>> {
        let (mut rows, mut waiting, mut stopped) = (Vec::new(), Vec::new(), None);
        let now = self.clock.uptime();
        for order in batch.drain(..) {
            match order {
                Order::Write(entry, done) => {
                    rows.extend(match entry {
                        Entry::Row(row) => Some(row),
                        Entry::Refused(row) => self.refusals.take(*row, now).as_ref().map(json),
                    });
                    waiting.extend(done);
                }
                Order::Stop(done) => stopped = Some(done),
            }
        }
        self.write(rows);
        for done in waiting {
            // The request may be over.
            let _ = done.send(());
        }
        stopped
    }

    /// Writes rows, or counts them among the lost ones.
    fn write(&mut self, rows: Vec<Vec<u8>>) {
        let dropped = self.dropped.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            self.lose(dropped, "more requests at a time than could be written");
        }
        self.check_open();
        if rows.is_empty() && self.lost.is_none() && self.altered.is_empty() {
            return;
        }
        let now = self.clock.uptime();
        let count = rows.len() as u64;
        if self.again.is_some_and(|again| now < again) {
            self.lose(count, "");
            return;
        }
        match self.try_write(&rows) {
            Ok(()) => {
                let lost = self.lost.take();
                if self.again.take().is_some() {
                    let lost = lost.map_or(0, |lost| lost.count);
                    tracing::info!(lost, "the audit log can be written again");
                }
            }
            Err(error) => {
                if self.again.is_none() {
                    let dir = self.dir.display();
                    tracing::error!(
                        "can't write the audit log in {dir}: {error}; requests are served without it \
                         until that works again"
                    );
                }
                self.again = Some(now + SYNC);
                self.lose(count, &error.to_string());
            }
        }
    }

    fn lose(&mut self, count: u64, why: &str) {
        if count == 0 {
            return;
        }
        self.metrics.audit_lost.with_label_values(&[DESTINATION]).inc_by(count);
        let now = Time(self.clock.now());
        let new = || Lost { count: 0, from: now, until: now, why: why.to_owned() };
        let lost = self.lost.get_or_insert_with(new);
        lost.count += count;
        lost.until = now;
    }

    fn try_write(&mut self, rows: &[Vec<u8>]) -> io::Result<()> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.find()?,
        };
        if open.bytes >= self.file_bytes {
            open = self.create(open.number + 1)?;
        }
        let (mut link, mut text) = (self.link, Vec::new());
        let row = |kind: &str| AuditRow {
            at: Time(self.clock.now()),
            server: self.server.clone(),
            kind: kind.to_owned(),
            ..AuditRow::default()
        };
        if open.bytes == 0 {
            let (previous, keeps) = (Some(hex(&link.hash)), Some(self.files_max));
            let first = AuditRow { previous, keeps, ..row(FILE) };
            link.append(b"", &json(&first), &mut text);
        } else if !open.torn.is_empty() {
            text.push(b'\n');
            open.torn.push(b'\n');
            let why = "the server was killed while it wrote the row before this one";
            let closing = AuditRow { message: Some(why.to_owned()), ..row(TORN) };
            link.append(&open.torn, &json(&closing), &mut text);
        }
        for what in &self.altered {
            let altered = AuditRow { message: Some(what.clone()), ..row(ALTERED) };
            link.append(b"", &json(&altered), &mut text);
        }
        if let Some(lost) = &self.lost {
            let gap = AuditRow {
                at: lost.from,
                until: Some(lost.until),
                count: Some(lost.count),
                message: Some(lost.why.clone()),
                ..row(LOST)
            };
            link.append(b"", &json(&gap), &mut text);
        }
        for row in rows {
            link.append(b"", row, &mut text);
        }
        if let Err(error) = (&*open.file).write_all(&text) {
            // Without a part of a row at its end; otherwise that is closed like one of a killed server.
            let _ = open.file.set_len(open.bytes);
            return Err(error);
        }
        open.bytes += text.len() as u64;
        open.lines += lines(&text);
        open.torn.clear();
        self.altered.clear();
        (self.link, self.written) = (link, open.number);
        if self.unsynced.is_empty() {
            self.unsynced.push(open.file.clone());
        }
        self.open = Some(open);
        Ok(())
    }

    /// Opens the newest file behind its last row, or the next one.
    fn find(&mut self) -> io::Result<Open> {
        self.create_dir()?;
        let mut next = 1;
        for (number, path) in list(&self.dir)?.into_iter().rev() {
            let text = fs::read(&path)?;
            let last = last_row(&text);
            if last.is_none() && !text.contains(&b'\n') {
                // The server was killed before its first row was whole.
                fs::remove_file(&path)?;
                continue;
            }
            let is_newest = next == 1;
            next = next.max(number + 1);
            let Some((link, end)) = last else { continue };
            if link.number < self.link.number {
                // Rows were removed since they were written.
                break;
            }
            self.link = link;
            // In a file that was altered, the positions of receivers are no longer valid.
            if is_newest && (number != self.written || self.altered.is_empty()) {
                let file = Arc::new(File::options().read(true).append(true).open(&path)?);
                let torn = text.get(end..).unwrap_or_default().to_vec();
                self.note_closed(number)?;
                let (bytes, lines) = (text.len() as u64, lines(&text));
                return Ok(Open { number, file, bytes, lines, torn });
            }
            break;
        }
        // Receivers keep their position by the number of a file, so that none is used twice.
        self.create(next.max(self.written + 1))
    }

    fn create_dir(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)
    }

    /// Begins a file, and removes the oldest ones. By their numbers, so that `verify` knows which
    /// have to be there.
    fn create(&mut self, number: u64) -> io::Result<Open> {
        let created = create_file(&path(&self.dir, number));
        // Also after a failure: the disk may be full.
        for (old, path) in list(&self.dir)? {
            if old.saturating_add(self.files_max) <= number {
                self.closed.remove(&old);
                fs::remove_file(path)?;
            }
        }
        let file = Arc::new(created?);
        self.note_closed(number)?;
        self.unsynced.push(file.clone());
        Ok(Open { number, file, bytes: 0, lines: 0, torn: Vec::new() })
    }

    /// Syncs in the background, unless that is still going on.
    fn sync(&mut self) {
        if self.unsynced.is_empty() || self.syncing.as_ref().is_some_and(|last| !last.is_finished())
        {
            return;
        }
        let (files, dir) = (std::mem::take(&mut self.unsynced), self.dir.clone());
        let sync = move || {
            let synced = files.iter().try_for_each(|file| file.sync_data());
            if let Err(error) = synced.and_then(|()| sync_directory(&dir)) {
                tracing::error!("can't sync the audit log: {error}");
            }
        };
        self.syncing = Some(tokio::task::spawn_blocking(sync));
    }

    async fn last_sync(&mut self) {
        for _ in 0..2 {
            if let Some(syncing) = self.syncing.take() {
                let _ = syncing.await;
            }
            self.sync();
        }
    }
}

fn create_file(path: &Path) -> io::Result<File> {
    File::options().read(true).append(true).create_new(true).mode(0o600).open(path)
}

fn lines(text: &[u8]) -> u64 {
    text.iter().filter(|byte| **byte == b'\n').count() as u64
}

#[cfg(test)]
mod tests;
