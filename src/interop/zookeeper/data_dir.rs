//! Reads a server's data directory: selects the newest complete snapshot, then reads the
//! transactions after it from one log file after another.
//!
//! ```text
//! DataDir::find -> newest_snapshot -> its rows
//!               -> transactions(after its zxid) -> next … (to the end) or poll … (as they come)
//! ```

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::snapshot_file::{SnapshotContents, SnapshotError, verify};
use super::txn_log_file::{LogEnd, LogError, LogReader};
use crate::jute::txn::{TxnHeader, epoch_start, follows};
use crate::jute::{self, Field, Reader};

/// The directory below `dataDir` and `dataLogDir` with the files.
const VERSION_DIR: &str = "version-2";
const SNAPSHOT: &str = "snapshot";
const LOG: &str = "log";

/// A file whose name contains a zxid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZxidFile {
    /// Its path.
    pub path: PathBuf,
    /// Snapshots: the last transaction that is completely included. Logs: the first transaction.
    pub zxid: i64,
}

/// The name of an uncompressed snapshot file.
pub fn snapshot_name(zxid: i64) -> String {
    format!("{SNAPSHOT}.{zxid:x}")
}

/// The name of a log file.
pub fn log_name(first_zxid: i64) -> String {
    format!("{LOG}.{first_zxid:x}")
}

/// Why a data directory can't be read.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A directory or file can't be opened.
    #[error("{}: {source}", path.display())]
    Open {
        /// Its path.
        path: PathBuf,
        source: io::Error,
    },
    /// It has no files of ZooKeeper.
    #[error(
        "{}: no snapshot.* or log.* files here or in {VERSION_DIR}; \
         use dataDir of zoo.cfg (and dataLogDir, if it is set)", path.display()
    )]
    NoFiles {
        /// Its path.
        path: PathBuf,
    },
    /// The first snapshot is empty, and nothing follows it.
    #[error(
        "{}: only snapshot.0, which is empty, and no log.* files; \
         add --log-dir with dataLogDir of zoo.cfg", path.display()
    )]
    NoLogs {
        /// Its path.
        path: PathBuf,
    },
    /// No snapshot is complete, and the logs don't start with the first transaction of an epoch.
    #[error(
        "{}: no complete snapshot{}; use the files of another server",
        path.display(), reasons(refused)
    )]
    NoSnapshot {
        /// Its path.
        path: PathBuf,
        /// The existing snapshots, and why each can't be used.
        refused: Vec<UnusableSnapshot>,
    },
    /// A log file can't be read.
    #[error("{}: {error}", path.display())]
    Log {
        /// Its path.
        path: PathBuf,
        error: LogError,
    },
    /// An entry of a log is not a valid transaction.
    #[error("{}: invalid transaction before byte {offset}: {error}", path.display())]
    Entry {
        /// The path of the log.
        path: PathBuf,
        /// The offset of its end.
        offset: u64,
        error: jute::Error,
    },
    /// Transactions are missing.
    #[error(
        "{}: the transactions between {after:#x} and {found:#x} are missing; \
         copy all log.* files of the server, or start from a newer snapshot", path.display()
    )]
    Gap {
        /// The log with the next transaction.
        path: PathBuf,
        /// The last transaction before the gap.
        after: i64,
        /// The next transaction after the gap.
        found: i64,
    },
}

/// A snapshot that can't be used.
#[derive(Debug)]
pub struct UnusableSnapshot {
    /// Its path.
    pub path: PathBuf,
    pub error: SnapshotError,
}

impl fmt::Display for UnusableSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.error)
    }
}

fn reasons(refused: &[UnusableSnapshot]) -> String {
    refused.iter().map(|refused| format!("; {refused}")).collect()
}

/// A data directory and its files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataDir {
    snapshots_in: PathBuf,
    logs_in: PathBuf,
    /// Oldest first.
    snapshots: Vec<ZxidFile>,
    /// Oldest first.
    logs: Vec<ZxidFile>,
}

/// The snapshot to start from.
#[derive(Debug)]
pub struct SnapshotChoice {
    /// The newest complete one; none if the logs start with the first transaction of an epoch.
    pub snapshot: Option<(ZxidFile, SnapshotContents)>,
    /// Newer ones that are not complete.
    pub refused: Vec<UnusableSnapshot>,
}

impl SnapshotChoice {
    /// The last transaction that is completely included.
    pub fn zxid(&self) -> i64 {
        self.snapshot.as_ref().map_or(0, |(file, _)| file.zxid)
    }
}

impl DataDir {
    /// Finds the files in `path`, which is `dataDir` of `zoo.cfg` or its subdirectory `version-2`.
    /// `logs` is `dataLogDir`, if it is set.
    ///
    /// # Errors
    /// If there are none, or the directory can't be read.
    pub fn find(path: &Path, logs: Option<&Path>) -> Result<Self, DataDirError> {
        let snapshots_in = with_files(path)?;
        let logs_in = logs.map_or_else(|| Ok(snapshots_in.clone()), with_files)?;
        let snapshots = files(&snapshots_in, SNAPSHOT)?;
        let logs = files(&logs_in, LOG)?;
        if snapshots.is_empty() && logs.is_empty() {
            return Err(DataDirError::NoFiles { path: path.to_owned() });
        }
        Ok(Self { snapshots_in, logs_in, snapshots, logs })
    }

    /// All snapshots, oldest first.
    pub fn snapshots(&self) -> &[ZxidFile] {
        &self.snapshots
    }

    /// All logs, oldest first.
    pub fn logs(&self) -> &[ZxidFile] {
        &self.logs
    }

    /// The newest complete snapshot. To check that, they are read to their end, newest first.
    ///
    /// # Errors
    /// If none is complete, and the logs don't start with the first transaction of an epoch; or if
    /// there is only the empty first one, without logs.
    pub fn newest_snapshot(&self) -> Result<SnapshotChoice, DataDirError> {
        // All data is in logs elsewhere: the tree of these files alone would be empty.
        if self.logs.is_empty() && self.snapshots.iter().all(|snapshot| snapshot.zxid == 0) {
            return Err(DataDirError::NoLogs { path: self.snapshots_in.clone() });
        }
        let mut refused = Vec::new();
        for file in self.snapshots.iter().rev() {
            match open(&file.path).map(verify)? {
                Ok(contents) => {
                    return Ok(SnapshotChoice {
                        snapshot: Some((file.clone(), contents)),
                        refused,
                    });
                }
                Err(error) => refused.push(UnusableSnapshot { path: file.path.clone(), error }),
            }
        }
        // Servers write no snapshot for long, and each restart before the first write begins an
        // epoch. So these logs may be all that there ever was.
        let epoch_begins = |log: &ZxidFile| log.zxid == epoch_start(log.zxid) + 1;
        if self.logs.first().is_some_and(epoch_begins) {
            return Ok(SnapshotChoice { snapshot: None, refused });
        }
        Err(DataDirError::NoSnapshot { path: self.snapshots_in.clone(), refused })
    }

    /// The transactions after `zxid`, in order.
    pub fn transactions(&self, zxid: i64) -> TransactionReader {
        // It may be in the last log that starts at or before it, or in a later one.
        let before = self.logs.iter().take_while(|log| log.zxid <= zxid.saturating_add(1)).count();
        let waiting = self.logs[before.saturating_sub(1)..].iter().rev().cloned().collect();
        TransactionReader {
            logs_in: self.logs_in.clone(),
            remaining: waiting,
            current: None,
            last: zxid,
            used: Vec::new(),
            entry: Vec::new(),
        }
    }
}

/// A log that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedLog {
    pub file: ZxidFile,
    /// The number of transactions that were returned.
    pub transactions: u64,
    /// How its entries end, once that is known.
    pub end: Option<LogEnd>,
}

/// Transactions from consecutive logs.
pub struct TransactionReader {
    logs_in: PathBuf,
    /// The remaining logs, last one first.
    remaining: Vec<ZxidFile>,
    current: Option<LogReader<File>>,
    /// The last transaction that was returned.
    last: i64,
    used: Vec<UsedLog>,
    entry: Vec<u8>,
}

/// The position in the files.
enum LogPosition {
    /// At a transaction, which is in `entry`.
    Entry(i64),
    /// At the end of what exists.
    End,
}

impl TransactionReader {
    /// The last transaction that was returned, or the starting point.
    pub fn last_zxid(&self) -> i64 {
        self.last
    }

    /// The logs that were read, in order.
    pub fn used(&self) -> &[UsedLog] {
        &self.used
    }

    /// The zxid and bytes of the next transaction; none at the end of the last log.
    ///
    /// # Errors
    /// If a log can't be read, or a transaction is missing; the reader can't continue then.
    pub fn next_transaction(&mut self) -> Result<Option<(i64, &[u8])>, DataDirError> {
        loop {
            if let LogPosition::Entry(zxid) = self.advance(false)? {
                return Ok(Some((zxid, &self.entry)));
            }
            if self.remaining.is_empty() {
                return Ok(None);
            }
            self.open_next()?;
        }
    }

    /// The next transaction of a running server; none if it has not been written yet. Finds new
    /// logs.
    ///
    /// # Errors
    /// Those of [`Self::next_transaction`], or if a log was truncated.
    pub fn poll_transaction(&mut self) -> Result<Option<(i64, &[u8])>, DataDirError> {
        loop {
            if let LogPosition::Entry(zxid) = self.advance(true)? {
                return Ok(Some((zxid, &self.entry)));
            }
            if self.remaining.is_empty() {
                let newest = self.used.last().map_or(i64::MIN, |used| used.file.zxid);
                self.remaining = files(&self.logs_in, LOG)?;
                self.remaining.retain(|file| file.zxid > newest);
                self.remaining.reverse();
            }
            if self.remaining.is_empty() {
                return Ok(None);
            }
            // The existence of a newer log means that this one is complete.
            if let LogPosition::Entry(zxid) = self.advance(false)? {
                return Ok(Some((zxid, &self.entry)));
            }
            self.open_next()?;
        }
    }

    fn open_next(&mut self) -> Result<(), DataDirError> {
        if let Some(file) = self.remaining.pop() {
            self.current = Some(LogReader::new(open(&file.path)?));
            self.used.push(UsedLog { file, transactions: 0, end: None });
        }
        Ok(())
    }

    /// Moves to the next transaction of the current log that was not returned yet.
    fn advance(&mut self, grows: bool) -> Result<LogPosition, DataDirError> {
        let (Some(reader), Some(used)) = (&mut self.current, self.used.last_mut()) else {
            return Ok(LogPosition::End);
        };
        let path = &used.file.path;
        loop {
            let entry = if grows { reader.poll_entry() } else { reader.next_entry() };
            let entry = entry.map_err(|error| DataDirError::Log { path: path.clone(), error })?;
            let Some(entry) = entry else {
                used.end = reader.end();
                return Ok(LogPosition::End);
            };
            let header = TxnHeader::read(&mut Reader::new(entry));
            let zxid = match header {
                Ok(header) => header.zxid,
                Err(error) => {
                    let path = path.clone();
                    let offset = reader.offset();
                    return Err(DataDirError::Entry { path, offset, error });
                }
            };
            if zxid <= self.last {
                continue;
            }
            if !follows(self.last, zxid) {
                let path = path.clone();
                let after = self.last;
                return Err(DataDirError::Gap { path, after, found: zxid });
            }
            self.last = zxid;
            used.transactions += 1;
            self.entry.clear();
            self.entry.extend_from_slice(entry);
            return Ok(LogPosition::Entry(zxid));
        }
    }
}

/// The directory itself, or its subdirectory with the files.
#[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
fn with_files(path: &Path) -> Result<PathBuf, DataDirError> {
    let below = path.join(VERSION_DIR);
    let has_own = !files(path, SNAPSHOT)?.is_empty() || !files(path, LOG)?.is_empty();
    Ok(if !has_own && below.is_dir() { below } else { path.to_owned() })
}

/// Files with the name `kind.<zxid in hex>` and the suffix of a compression; oldest first.
#[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
fn files(path: &Path, kind: &str) -> Result<Vec<ZxidFile>, DataDirError> {
    let failed = |source| DataDirError::Open { path: path.to_owned(), source };
    let mut found = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if let Some(zxid) = entry.file_name().to_str().and_then(|name| zxid_of(name, kind)) {
            found.push(ZxidFile { path: entry.path(), zxid });
        }
    }
    found.sort_by(|a, b| (a.zxid, &a.path).cmp(&(b.zxid, &b.path)));
    Ok(found)
}

fn zxid_of(name: &str, kind: &str) -> Option<i64> {
    let rest = name.strip_prefix(kind)?.strip_prefix('.')?;
    let hex = match rest.split_once('.') {
        None => rest,
        Some((hex, "gz" | "snappy")) if kind == SNAPSHOT => hex,
        Some(_) => return None,
    };
    i64::from_str_radix(hex, 16).ok().filter(|zxid| *zxid >= 0)
}

#[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
fn open(path: &Path) -> Result<File, DataDirError> {
    File::open(path).map_err(|source| DataDirError::Open { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::jute::file::{AclRow, NodeRow, SessionRow};
    use crate::jute::txn::{Transaction, Txn};
    use crate::jute::{Op, StatPersisted};
    use crate::zookeeper::snapshot_file::{SnapshotTrailer, SnapshotWriter};
    use crate::zookeeper::txn_log_file::LogWriter;

    fn put_snapshot(dir: &Path, zxid: i64) -> PathBuf {
        let sessions: [SessionRow; 0] = [];
        let acls: [AclRow; 0] = [];
        let mut writer = SnapshotWriter::new(Vec::new(), sessions.iter(), acls.iter()).unwrap();
        let stat = StatPersisted::default();
        writer.node(&NodeRow { path: "", data: None, acl: -1, stat }).unwrap();
        let path = dir.join(snapshot_name(zxid));
        fs::write(&path, writer.finish(SnapshotTrailer::default()).unwrap()).unwrap();
        path
    }

    fn transaction(zxid: i64) -> Vec<u8> {
        let op = Op::Error.number();
        let header = TxnHeader { client_id: 0, cxid: 0, zxid, time: 0, op };
        Transaction { header, txn: Txn::Error(-101), digest: None }.to_bytes()
    }

    fn log_bytes(zxids: impl IntoIterator<Item = i64>) -> Vec<u8> {
        let mut writer = LogWriter::new(Vec::new()).unwrap();
        zxids.into_iter().for_each(|zxid| writer.append(&transaction(zxid)).unwrap());
        writer.finish().unwrap()
    }

    fn put_log(dir: &Path, zxids: std::ops::Range<i64>) {
        fs::write(dir.join(log_name(zxids.start)), log_bytes(zxids)).unwrap();
    }

    fn all(mut transactions: TransactionReader) -> Result<Vec<i64>, DataDirError> {
        let mut found = Vec::new();
        while let Some((zxid, bytes)) = transactions.next_transaction()? {
            assert_eq!(bytes, transaction(zxid));
            found.push(zxid);
        }
        Ok(found)
    }

    fn directory() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    #[test]
    fn transactions_go_on_from_the_snapshot_through_all_logs() {
        let dir = directory();
        let version = dir.path().join(VERSION_DIR);
        fs::create_dir(&version).unwrap();
        put_snapshot(&version, 0);
        put_snapshot(&version, 5);
        put_log(&version, 1..4);
        put_log(&version, 4..9);
        put_log(&version, 9..12);
        for path in [dir.path(), &version] {
            let found = DataDir::find(path, None).unwrap();
            assert_eq!((found.snapshots().len(), found.logs().len()), (2, 3));
            let chosen = found.newest_snapshot().unwrap();
            assert_eq!(chosen.zxid(), 5);
            assert_eq!(all(found.transactions(5)).unwrap(), (6..12).collect::<Vec<_>>());
            assert_eq!(all(found.transactions(0)).unwrap(), (1..12).collect::<Vec<_>>());
            assert_eq!(all(found.transactions(3)).unwrap(), (4..12).collect::<Vec<_>>());
            assert!(all(found.transactions(11)).unwrap().is_empty());
            assert!(all(found.transactions(i64::MAX)).unwrap().is_empty());
        }
    }

    #[test]
    fn logs_may_be_apart() {
        let data = directory();
        let logs = directory();
        fs::create_dir(logs.path().join(VERSION_DIR)).unwrap();
        put_snapshot(data.path(), 2);
        put_log(&logs.path().join(VERSION_DIR), 1..5);
        let found = DataDir::find(data.path(), Some(logs.path())).unwrap();
        assert_eq!(found.newest_snapshot().unwrap().zxid(), 2);
        assert_eq!(all(found.transactions(2)).unwrap(), [3, 4]);
    }

    #[test]
    fn an_empty_snapshot_without_logs_is_no_tree() {
        let dir = directory();
        put_snapshot(dir.path(), 0);
        let newest = || DataDir::find(dir.path(), None).unwrap().newest_snapshot();
        let error = newest().unwrap_err().to_string();
        assert!(error.contains("--log-dir"), "{error}");
        put_log(dir.path(), 1..2);
        assert_eq!(newest().unwrap().zxid(), 0);
    }

    #[test]
    fn a_torn_or_empty_snapshot_gives_way_to_the_one_before() {
        let dir = directory();
        put_snapshot(dir.path(), 3);
        let torn = put_snapshot(dir.path(), 6);
        let whole = fs::read(&torn).unwrap();
        fs::write(&torn, &whole[..whole.len() - 1]).unwrap();
        fs::write(dir.path().join(snapshot_name(8)), b"").unwrap();
        put_log(dir.path(), 1..9);
        let found = DataDir::find(dir.path(), None).unwrap();
        let chosen = found.newest_snapshot().unwrap();
        assert_eq!(chosen.zxid(), 3);
        assert_eq!(chosen.snapshot.unwrap().1.nodes, 1);
        let errors: Vec<_> =
            chosen.refused.iter().map(|refused| refused.error.to_string()).collect();
        assert_eq!(errors.len(), 2);
        assert_eq!(errors[0], "the file is empty");
        assert!(errors[1].contains("incomplete"), "{}", errors[1]);

        // Without a whole one every reason is named.
        fs::write(dir.path().join(snapshot_name(3)), b"").unwrap();
        put_log(dir.path(), 2..9);
        fs::remove_file(dir.path().join(log_name(1))).unwrap();
        let found = DataDir::find(dir.path(), None).unwrap();
        let error = found.newest_snapshot().unwrap_err().to_string();
        assert!(error.contains("snapshot.3: the file is empty"), "{error}");
    }

    #[test]
    fn logs_from_where_an_epoch_begins_need_no_snapshot() {
        for epoch in [0, 1, 3] {
            let dir = directory();
            let first = epoch << 32 | 1;
            put_log(dir.path(), first..first + 3);
            let found = DataDir::find(dir.path(), None).unwrap();
            assert_eq!(found.newest_snapshot().unwrap().zxid(), 0);
            assert_eq!(all(found.transactions(0)).unwrap().len(), 3);
        }
        let dir = directory();
        put_log(dir.path(), (2 << 32 | 2)..(2 << 32 | 3));
        let found = DataDir::find(dir.path(), None).unwrap();
        assert!(matches!(found.newest_snapshot(), Err(DataDirError::NoSnapshot { .. })));
    }

    #[test]
    fn what_is_missing_is_reported() {
        let dir = directory();
        put_snapshot(dir.path(), 4);
        put_log(dir.path(), 3..8);
        put_log(dir.path(), 10..12);
        let found = DataDir::find(dir.path(), None).unwrap();
        match all(found.transactions(4)) {
            Err(DataDirError::Gap { after: 7, found: 10, path }) => {
                assert!(path.ends_with("log.a"), "{}", path.display());
            }
            other => panic!("{other:?}"),
        }
        // So is what is missing right behind the snapshot.
        assert!(matches!(
            all(found.transactions(1)),
            Err(DataDirError::Gap { after: 1, found: 3, .. })
        ));
    }

    #[test]
    fn a_torn_log_is_followed_by_the_next_one() {
        let dir = directory();
        put_snapshot(dir.path(), 0);
        let mut bytes = log_bytes(1..4);
        bytes.truncate(bytes.len() - 1);
        bytes.resize(bytes.len() + 50, 0);
        fs::write(dir.path().join(log_name(1)), bytes).unwrap();
        put_log(dir.path(), 3..5);
        let found = DataDir::find(dir.path(), None).unwrap();
        let mut transactions = found.transactions(0);
        while transactions.next_transaction().unwrap().is_some() {}
        assert_eq!(transactions.last_zxid(), 4);
        let used = transactions.used();
        assert!(matches!(used[0].end, Some(LogEnd::Torn { .. })), "{used:?}");
        assert_eq!((used[0].transactions, used[1].transactions), (2, 2));
        assert_eq!(used[1].end, Some(LogEnd::Clean));
    }

    #[test]
    fn logs_are_followed_while_they_are_written() {
        let dir = directory();
        put_snapshot(dir.path(), 0);
        let found = DataDir::find(dir.path(), None).unwrap();
        let mut transactions = found.transactions(0);
        assert!(transactions.poll_transaction().unwrap().is_none());
        // A preallocated file, then entries in halves, then a new file.
        let path = dir.path().join(log_name(1));
        fs::write(&path, [0; 4096]).unwrap();
        assert!(transactions.poll_transaction().unwrap().is_none());
        let bytes = log_bytes(1..3);
        let mut file = File::options().write(true).open(&path).unwrap();
        let mut zxids = Vec::new();
        for piece in bytes.chunks(20) {
            file.write_all(piece).unwrap();
            while let Some((zxid, _)) = transactions.poll_transaction().unwrap() {
                zxids.push(zxid);
            }
        }
        assert_eq!(zxids, [1, 2]);
        put_log(dir.path(), 3..4);
        assert_eq!(transactions.poll_transaction().unwrap().map(|(zxid, _)| zxid), Some(3));
        assert!(transactions.poll_transaction().unwrap().is_none());
        assert_eq!(transactions.used().len(), 2);
    }

    #[test]
    fn names_show_what_a_file_is() {
        for (name, zxid) in [
            ("snapshot.2a9.gz", Some(0x2a9)),
            ("snapshot.100000000", Some(1 << 32)),
            ("snapshot.0.snappy", Some(0)),
            ("snapshot.2a9.gz.tmp", None),
            ("snapshot.xyz", None),
            ("snapshot.", None),
            ("snapshot.ffffffffffffffffff", None),
            ("log.1", None),
        ] {
            assert_eq!(zxid_of(name, SNAPSHOT), zxid, "{name}");
        }
        assert_eq!(zxid_of("log.1", LOG), Some(1));
        assert_eq!(zxid_of("log.1.gz", LOG), None);
        assert_eq!((snapshot_name(0x2a9), log_name(1)), ("snapshot.2a9".into(), "log.1".into()));
        let dir = directory();
        let error = DataDir::find(dir.path(), None).unwrap_err();
        assert!(error.to_string().contains("dataDir"), "{error}");
        assert!(matches!(
            DataDir::find(&dir.path().join("x"), None),
            Err(DataDirError::Open { .. })
        ));
    }
}
