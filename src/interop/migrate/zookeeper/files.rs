//! Reads a copy from a data directory: the newest complete snapshot, then the transactions after
//! it.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::chunks::{INITIAL_NODES, RowChunker, RowTooLarge, TransactionChunker, initial_rows};
use super::inventory::Inventory;
use crate::jute::digest::VERSION;
use crate::jute::rows::SnapshotRow;
use crate::jute::txn::{Transaction, Txn, begins_epoch};
use crate::jute::{Field, Reader};
use crate::limits::ZK_CHUNK_BYTES;
use orch_zookeeper::data_dir::{DataDir, DataDirError, SnapshotChoice, ZxidFile};
use orch_zookeeper::snapshot_file::{SnapshotError, SnapshotReader, SnapshotTrailer, verify};
use orch_zookeeper::txn_log_file::LogEnd;

/// Why a directory could not be copied.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The directory is invalid.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The snapshot is unreadable.
    #[error("{}: {error}", path.display())]
    Snapshot {
        /// Its path.
        path: PathBuf,
        /// The parse error.
        error: SnapshotError,
    },
    /// The snapshot of an interrupted copy no longer exists.
    #[error("the snapshot that this copy started from is missing or damaged: {begun}")]
    Gone {
        /// Identity of that snapshot.
        begun: String,
    },
    /// The snapshot could not be opened.
    #[error("{}: {error}", path.display())]
    Open {
        /// Its path.
        path: PathBuf,
        /// The I/O error.
        error: std::io::Error,
    },
    /// A row exceeds the size limit.
    #[error(transparent)]
    TooLarge(#[from] RowTooLarge),
    /// A transaction is unreadable.
    #[error("can't read the transaction {zxid:#x}: {error}")]
    Transaction {
        /// Its zxid.
        zxid: i64,
        /// The parse error.
        error: crate::jute::Error,
    },
    /// The receiver stopped reading.
    #[error("the receiver stopped before the end of the copy")]
    ReceiverStopped,
}

/// A data directory opened for copying.
#[derive(Debug)]
pub struct DataDirSource {
    directory: DataDir,
    chosen: SnapshotChoice,
    /// The last transaction that the snapshot contains completely.
    zxid: i64,
    /// Identifies the copied files, so that a copy resumes only from the same ones.
    pub identity: String,
}

/// A summary of the data read from a directory.
#[derive(Debug, Clone, Default)]
pub struct CopySummary {
    /// Contents of the snapshot.
    pub inventory: Inventory,
    /// Number of transactions after the snapshot.
    pub transactions: u64,
    /// Newest transaction.
    pub zxid: i64,
    /// Last transaction when the snapshot was finished, if recorded. The snapshot may hold parts of
    /// the transactions up to this one; the copy is exact only after it.
    pub exact_from: i64,
    /// Digest of the source's tree at that transaction. The server computed it on its own tree, so
    /// it is correct even where digests of transactions are not.
    pub snapshot_digest: Option<u64>,
    /// Digest stated by the last transaction that has one.
    pub digest: Option<u64>,
    /// Logs that end in the middle of a transaction, as after a crash; that transaction was never
    /// acknowledged.
    pub torn: Vec<PathBuf>,
}

/// A chunk of transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionChunk {
    /// The transaction before the first one.
    pub after: i64,
    /// The first transaction.
    pub first: i64,
    /// The transactions, each preceded by its length in 4 bytes.
    pub bytes: Vec<u8>,
}

impl DataDirSource {
    /// Opens the data directory `path`, and `logs` if `dataLogDir` is set to another one.
    ///
    /// # Errors
    /// There is nothing to copy.
    pub fn open(path: &Path, logs: Option<&Path>) -> Result<Self, FilesError> {
        Self::open_resuming(path, logs, None)
    }

    /// Opens the directory with the snapshot `begun` that an earlier copy used, if it still exists
    /// and is complete; the server may have written newer ones since.
    ///
    /// # Errors
    /// There is nothing to copy.
    #[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
    pub fn open_resuming(
        path: &Path,
        logs: Option<&Path>,
        begun: Option<&str>,
    ) -> Result<Self, FilesError> {
        let directory = DataDir::find(path, logs)?;
        let place = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let name = |file: &ZxidFile| {
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            let print = fingerprint(&file.path)?;
            Ok::<_, FilesError>(format!("{} ({name}, {print})", place.display()))
        };
        for file in directory.snapshots() {
            if let Some(begun) = begun
                && begun == name(file)?
                && let Ok(contents) = verify(open(&file.path)?)
            {
                let identity = name(file)?;
                let snapshot = Some((file.clone(), contents));
                let chosen = SnapshotChoice { snapshot, refused: Vec::new() };
                return Ok(Self::of(directory, chosen, identity));
            }
        }
        // Another snapshot would restart the copy, which the operator must decide.
        if let Some(begun) = begun
            && begun.starts_with(&format!("{} (snapshot.", place.display()))
        {
            return Err(FilesError::Gone { begun: begun.to_owned() });
        }
        let chosen = directory.newest_snapshot()?;
        let identity = match &chosen.snapshot {
            None => format!("{} (logs from the first on)", place.display()),
            Some((file, _)) => name(file)?,
        };
        Ok(Self::of(directory, chosen, identity))
    }

    fn of(directory: DataDir, chosen: SnapshotChoice, identity: String) -> Self {
        let zxid = complete_up_to(&directory, &chosen);
        Self { directory, chosen, zxid, identity }
    }

    /// Newer snapshots that were skipped, with the reasons.
    pub fn skipped_snapshots(&self) -> Vec<String> {
        self.chosen.refused.iter().map(ToString::to_string).collect()
    }

    /// The snapshot to copy.
    pub fn snapshot(&self) -> Option<&ZxidFile> {
        self.chosen.snapshot.as_ref().map(|(file, _)| file)
    }

    /// Whether the transaction logs are missing: they were not copied, or are in another directory.
    pub fn lacks_logs(&self) -> bool {
        self.directory.logs().is_empty() && self.chosen.zxid() > 0
    }

    /// Why the logs may lack the beginning, if there is no snapshot. Only a digest can prove that
    /// they don't.
    pub fn beginning_is_unknown(&self) -> Option<String> {
        let first = self.directory.logs().first()?.zxid;
        (self.chosen.snapshot.is_none() && first >> 32 > 1).then(|| {
            format!(
                "there is no snapshot, and the logs begin with {first:#x}: if there were older \
                 files, their znodes are missing"
            )
        })
    }

    /// Whether all logs end before the snapshot began, so that newer ones are missing. Can't be
    /// determined for a snapshot at the beginning of an epoch.
    ///
    /// # Errors
    /// The logs are unreadable.
    pub fn logs_are_old(&self) -> Result<bool, FilesError> {
        let zxid = self.chosen.zxid();
        if begins_epoch(zxid) || self.directory.logs().iter().any(|log| log.zxid > zxid) {
            return Ok(false);
        }
        Ok(self.directory.transactions(zxid - 1).next_transaction()?.is_none())
    }

    /// Which writes are missing from the copy, according to the files.
    ///
    /// # Errors
    /// The logs are unreadable.
    pub fn missing(&self, copied: &CopySummary) -> Result<Option<String>, FilesError> {
        let CopySummary { zxid, exact_from, transactions, .. } = copied;
        // The name of a snapshot is that of an applied transaction, also if the file is damaged. The
        // beginning of an epoch is none.
        let mut named = self.directory.snapshots().iter().rev();
        let later =
            named.find(|file| file.zxid > *zxid.max(exact_from) && !begins_epoch(file.zxid));
        Ok(if self.lacks_logs() {
            Some(format!(
                "there are no transaction logs (log.*): writes after {zxid:#x} are missing"
            ))
        } else if *transactions == 0 && self.logs_are_old()? {
            Some(format!(
                "all transaction logs (log.*) end before the snapshot of {zxid:#x}: later writes \
                 are missing; use --log-dir for the directory of the newest logs"
            ))
        } else if let Some(later) = later {
            Some(format!(
                "the logs end at {zxid:#x}, but the name of {} shows that there were writes up to \
                 {:#x}; copy the newest logs (log.*) too, or use --log-dir for their directory",
                later.path.display(),
                later.zxid
            ))
        } else if zxid < exact_from {
            Some(format!(
                "the logs end at {zxid:#x}, but the snapshot was finished at {exact_from:#x}: it \
                 may hold incomplete transactions"
            ))
        } else {
            None
        })
    }

    /// Number of znodes in the snapshot.
    pub fn nodes(&self) -> u64 {
        self.chosen.snapshot.as_ref().map_or(INITIAL_NODES.len() as u64, |(_, has)| has.nodes)
    }

    /// Approximate number of chunks.
    pub fn estimated_chunks(&self) -> u64 {
        self.chosen.snapshot.as_ref().map_or(1, |(_, has)| has.bytes / ZK_CHUNK_BYTES as u64 + 1)
    }

    /// The last transaction that the snapshot contains completely.
    pub fn snapshot_zxid(&self) -> i64 {
        self.zxid
    }

    /// Reads the snapshot and passes each full chunk to `take`.
    ///
    /// # Errors
    /// The snapshot is unreadable, or `take` returned false.
    pub fn read_snapshot(
        &self,
        mut take: impl FnMut(Vec<u8>) -> bool,
    ) -> Result<CopySummary, FilesError> {
        let mut chunks = RowChunker::default();
        let copied = self.read_rows(|row| {
            if chunks.add(row)?.is_none_or(&mut take) {
                Ok(())
            } else {
                Err(FilesError::ReceiverStopped)
            }
        })?;
        if chunks.finish().is_none_or(take) { Ok(copied) } else { Err(FilesError::ReceiverStopped) }
    }

    /// Reads the snapshot row by row, including rows that are too large to copy.
    ///
    /// # Errors
    /// The snapshot is unreadable, or `each` failed.
    pub fn read_rows(
        &self,
        mut each: impl FnMut(&SnapshotRow<'_>) -> Result<(), FilesError>,
    ) -> Result<CopySummary, FilesError> {
        let zxid = self.chosen.zxid();
        let mut copied =
            CopySummary { zxid: self.zxid, exact_from: zxid, ..CopySummary::default() };
        let mut add = |row: &SnapshotRow<'_>, inventory: &mut Inventory| {
            inventory.add(row);
            each(row)
        };
        match &self.chosen.snapshot {
            None => {
                for row in initial_rows() {
                    add(&row, &mut copied.inventory)?;
                }
            }
            Some((file, _)) => {
                let path = &file.path;
                let wrong = |error| FilesError::Snapshot { path: path.clone(), error };
                let mut reader = SnapshotReader::open(open(path)?).map_err(wrong)?;
                while let Some(row) = reader.next_row().map_err(wrong)? {
                    add(&row, &mut copied.inventory)?;
                }
                let tail = reader.tail().unwrap_or_default();
                // Both are 0 if the server had applied no transaction since its start.
                if let Some(found) =
                    tail.digest.filter(|found| found.zxid > 0 && found.zxid >= zxid)
                {
                    let known = found.version == VERSION;
                    copied.exact_from = found.zxid;
                    copied.snapshot_digest = known.then(|| found.digest.cast_unsigned());
                }
            }
        }
        Ok(copied)
    }

    /// Reads the transactions after the snapshot and passes those after `has` to `take` in chunks.
    /// No chunk spans `copied.exact_from`.
    ///
    /// # Errors
    /// A transaction is unreadable, or `take` returned false.
    pub fn read_transactions(
        &self,
        copied: &mut CopySummary,
        has: i64,
        mut take: impl FnMut(TransactionChunk) -> bool,
    ) -> Result<(), FilesError> {
        let mut transactions = self.directory.transactions(copied.zxid);
        let mut chunks = TransactionChunker::default();
        let mut after = copied.zxid;
        let mut first = copied.zxid;
        let mut give = |after, first, chunk: Option<Vec<u8>>| {
            let taken = chunk.is_none_or(|bytes| take(TransactionChunk { after, first, bytes }));
            if taken { Ok(()) } else { Err(FilesError::ReceiverStopped) }
        };
        while let Some((zxid, bytes)) = transactions.next_transaction()? {
            let transaction = Transaction::from_bytes(bytes)
                .map_err(|error| FilesError::Transaction { zxid, error })?;
            if zxid > has {
                if first <= copied.exact_from && zxid > copied.exact_from {
                    give(after, first, chunks.take())?;
                }
                let begins = chunks.is_empty();
                let full = chunks.add(zxid, bytes)?;
                if full.is_some() || begins {
                    give(after, first, full)?;
                    (after, first) = (copied.zxid.max(has), zxid);
                }
            }
            copied.zxid = zxid;
            copied.transactions += 1;
            // A failed request has no digest and changes nothing.
            if let Some(digest) = transaction.digest.filter(|digest| digest.version == VERSION) {
                copied.digest = Some(digest.digest.cast_unsigned());
            }
        }
        give(after, first, chunks.take())?;
        let torn = |end| matches!(end, Some(LogEnd::Torn { .. }));
        copied.torn = transactions
            .used()
            .iter()
            .filter(|used| torn(used.end))
            .map(|used| used.file.path.clone())
            .collect();
        Ok(())
    }

    /// The paths that a logged transaction changes.
    ///
    /// # Errors
    /// The logs are unreadable up to this transaction.
    pub fn paths_of(&self, zxid: i64) -> Result<Vec<String>, FilesError> {
        let mut transactions = self.directory.transactions(zxid.saturating_sub(1));
        match transactions.next_transaction()? {
            Some((found, bytes)) if found == zxid => Transaction::from_bytes(bytes)
                .map(|transaction| paths(&transaction))
                .map_err(|error| FilesError::Transaction { zxid, error }),
            _ => Ok(Vec::new()),
        }
    }
}

/// The last transaction that a snapshot contains completely.
///
/// Before 3.6, the file may be named after a transaction that was still being applied
/// (ZOOKEEPER-3127, ZOOKEEPER-3144). If the logs have that one, it is applied again, which does no
/// harm.
fn complete_up_to(directory: &DataDir, chosen: &SnapshotChoice) -> i64 {
    let zxid = chosen.zxid();
    let is_old =
        chosen.snapshot.as_ref().is_some_and(|(_, has)| has.tail == SnapshotTrailer::default());
    if !is_old || begins_epoch(zxid) {
        return zxid;
    }
    // Reading the logs later reports what is wrong with them.
    match directory.transactions(zxid - 1).next_transaction() {
        Ok(Some((first, _))) if first == zxid => zxid - 1,
        _ => zxid,
    }
}

/// The paths named in a transaction.
fn paths(transaction: &Transaction<'_>) -> Vec<String> {
    fn add(txn: &Txn<'_>, found: &mut Vec<String>) {
        match txn {
            Txn::Create(create) => found.push(create.path.to_owned()),
            Txn::Delete(path) => found.push((*path).to_owned()),
            Txn::SetData(set) => found.push(set.path.to_owned()),
            Txn::SetAcl(set) => found.push(set.path.to_owned()),
            Txn::CloseSession(Some(paths)) => {
                found.extend(paths.iter().map(|path| (*path).to_owned()));
            }
            Txn::CloseSession(None)
            | Txn::CreateSession(_)
            | Txn::Error(_)
            | Txn::Check(_)
            | Txn::Multi(_) => {}
        }
    }
    let mut found = Vec::new();
    match &transaction.txn {
        Txn::Multi(changes) => {
            for change in changes {
                let mut reader = Reader::new(change.data.unwrap_or_default());
                if let Ok(txn) = Txn::read(change.op, &mut reader) {
                    add(&txn, &mut found);
                }
            }
        }
        txn => add(txn, &mut found),
    }
    found
}

/// Length and last bytes of a file. The last bytes contain its checksum, compressed or not.
fn fingerprint(path: &Path) -> Result<String, FilesError> {
    const TAIL_BYTES: u64 = 16;
    let failed = |error| FilesError::Open { path: path.to_owned(), error };
    let mut file = open(path)?;
    let length = file.metadata().map_err(failed)?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES))).map_err(failed)?;
    let mut last = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut last).map_err(failed)?;
    Ok(format!("{length} bytes, {}", hex::encode(last)))
}

#[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
fn open(path: &Path) -> Result<File, FilesError> {
    File::open(path).map_err(|error| FilesError::Open { path: path.to_owned(), error })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jute::StatPersisted;
    use crate::jute::file::{AclRow, NodeRow, OPEN_ACL_KEY, SessionRow};
    use crate::jute::op::Op;
    use crate::jute::txn::{SubTxn, TxnDigest, TxnHeader};
    use orch_zookeeper::data_dir::{log_name, snapshot_name};
    use orch_zookeeper::snapshot_file::{SnapshotDigest, SnapshotTrailer, SnapshotWriter};
    use orch_zookeeper::txn_log_file::LogWriter;

    const FIRST: i64 = 1 << 32;

    #[test]
    fn logs_that_end_before_the_snapshot_are_reported() {
        let directory = directory(3);
        let at = |behind| directory.path().join(snapshot_name(FIRST + behind));
        for (from, to, are_old) in [(0, 3, false), (3, 4, true)] {
            std::fs::rename(at(from), at(to)).unwrap();
            let files = DataDirSource::open(directory.path(), None).unwrap();
            assert_eq!(files.logs_are_old().unwrap(), are_old, "{to}");
        }
    }

    #[test]
    fn the_name_of_a_damaged_snapshot_shows_that_writes_are_missing() {
        for (named, is_missing) in [(FIRST + 5, false), (FIRST + 6, true), (2 * FIRST, false)] {
            let directory = directory(5);
            std::fs::write(directory.path().join(snapshot_name(named)), "cut off").unwrap();
            let (_, copied) = read_chunks(directory.path(), 0);
            let missing = DataDirSource::open(directory.path(), None).unwrap().missing(&copied);
            assert_eq!(missing.unwrap().is_some(), is_missing, "{named:#x}");
        }
    }

    fn transaction(behind: i64, txn: Txn<'_>, op: Op, digest: i64) -> Vec<u8> {
        let zxid = FIRST + behind;
        let header = TxnHeader { client_id: 1, cxid: 1, zxid, time: 1, op: op.number() };
        Transaction { header, txn, digest: Some(TxnDigest { version: VERSION, digest }) }.to_bytes()
    }

    /// A snapshot that was finished with the third of so many transactions.
    fn directory(transactions: i64) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let sessions: [SessionRow; 0] = [];
        let acls: [AclRow; 0] = [];
        let file = File::create(directory.path().join(snapshot_name(FIRST))).unwrap();
        let mut writer = SnapshotWriter::new(file, sessions.iter(), acls.iter()).unwrap();
        let acl = OPEN_ACL_KEY;
        let stat = StatPersisted::default();
        writer.node(&NodeRow { path: "", data: None, acl, stat }).unwrap();
        let digest = SnapshotDigest { zxid: FIRST + 3, version: VERSION, digest: 33 };
        writer.finish(SnapshotTrailer { digest: Some(digest), last_zxid: None }).unwrap();
        let log = File::create(directory.path().join(log_name(FIRST + 1))).unwrap();
        let mut log = LogWriter::new(log).unwrap();
        for behind in 1..=transactions {
            let txn = Txn::CreateSession(1_000);
            log.append(&transaction(behind, txn, Op::CreateSession, behind)).unwrap();
        }
        log.finish().unwrap();
        directory
    }

    /// The position of each chunk, and its number of transactions.
    fn read_chunks(directory: &Path, has: i64) -> (Vec<(i64, i64, usize)>, CopySummary) {
        let files = DataDirSource::open(directory, None).unwrap();
        let mut copied = files.read_snapshot(|_| true).unwrap();
        let mut chunks = Vec::new();
        let read = files.read_transactions(&mut copied, has, |chunk| {
            let mut reader = Reader::new(&chunk.bytes);
            let mut count = 0;
            while !reader.rest().is_empty() {
                reader.field::<Option<&[u8]>>().unwrap();
                count += 1;
            }
            chunks.push((chunk.after - FIRST, chunk.first - FIRST, count));
            true
        });
        read.unwrap();
        (chunks, copied)
    }

    #[test]
    fn batches_are_of_what_is_not_there_yet_and_cut_where_the_snapshot_was_finished() {
        let directory = directory(9);
        let (all, copied) = read_chunks(directory.path(), 0);
        assert_eq!(all, [(0, 1, 3), (3, 4, 6)]);
        assert_eq!((copied.transactions, copied.zxid), (9, FIRST + 9));
        assert_eq!((copied.exact_from, copied.snapshot_digest), (FIRST + 3, Some(33)));
        assert_eq!(copied.digest, Some(9));
        // A chunk that is partly imported already still delivers its other transactions.
        assert_eq!(read_chunks(directory.path(), FIRST + 2).0, [(2, 3, 1), (3, 4, 6)]);
        assert_eq!(read_chunks(directory.path(), FIRST + 3).0, [(3, 4, 6)]);
        assert_eq!(read_chunks(directory.path(), FIRST + 5).0, [(5, 6, 4)]);
        let (none, copied) = read_chunks(directory.path(), FIRST + 9);
        assert_eq!((none.len(), copied.transactions, copied.digest), (0, 9, Some(9)));
    }

    #[test]
    fn what_an_old_snapshot_is_named_after_is_applied_again() {
        // Before 3.6 there is no digest behind the tree.
        let directory = directory(4);
        std::fs::remove_file(directory.path().join(snapshot_name(FIRST))).unwrap();
        let put = |behind| {
            let sessions: [SessionRow; 0] = [];
            let acls: [AclRow; 0] = [];
            let file = File::create(directory.path().join(snapshot_name(FIRST + behind))).unwrap();
            let mut writer = SnapshotWriter::new(file, sessions.iter(), acls.iter()).unwrap();
            let acl = OPEN_ACL_KEY;
            let stat = StatPersisted::default();
            writer.node(&NodeRow { path: "", data: None, acl, stat }).unwrap();
            writer.finish(SnapshotTrailer::default()).unwrap();
        };
        put(2);
        let (all, copied) = read_chunks(directory.path(), 0);
        assert_eq!(all, [(1, 2, 1), (2, 3, 2)]);
        assert_eq!((copied.exact_from, copied.zxid), (FIRST + 2, FIRST + 4));
        // Where the logs have none of that number, it is taken at its word.
        put(5);
        let files = DataDirSource::open(directory.path(), None).unwrap();
        assert_eq!(files.snapshot_zxid(), FIRST + 5);
    }

    #[test]
    fn a_copy_goes_on_with_the_snapshot_that_it_was_begun_with() {
        let directory = directory(9);
        let begun = DataDirSource::open(directory.path(), None).unwrap().identity;
        let newer = snapshot_name(FIRST + 8);
        let older = directory.path().join(snapshot_name(FIRST));
        std::fs::copy(&older, directory.path().join(&newer)).unwrap();
        let try_open =
            |begun: &str| DataDirSource::open_resuming(directory.path(), None, Some(begun));
        let open = |begun: &str| try_open(begun).unwrap();
        assert_eq!((open(&begun).identity, open(&begun).snapshot_zxid()), (begun.clone(), FIRST));
        assert_eq!(open("another").snapshot_zxid(), FIRST + 8);
        std::fs::remove_file(older).unwrap();
        assert!(matches!(try_open(&begun), Err(FilesError::Gone { .. })));
    }

    #[test]
    fn what_a_transaction_changes_is_named() {
        let directory = directory(2);
        let files = DataDirSource::open(directory.path(), None).unwrap();
        assert_eq!(files.paths_of(FIRST + 2).unwrap(), [""; 0]);
        assert_eq!(files.paths_of(FIRST + 5).unwrap(), [""; 0]);
        let mut delete = Vec::new();
        Txn::Delete("/b").write(&mut delete);
        let both = vec![SubTxn { op: Op::Delete.number(), data: Some(&delete) }];
        let bytes = transaction(1, Txn::Multi(both), Op::Multi, 0);
        assert_eq!(paths(&Transaction::from_bytes(&bytes).unwrap()), ["/b"]);
        let closed = Txn::CloseSession(Some(vec!["/x", "/y"]));
        let bytes = transaction(1, closed, Op::CloseSession, 0);
        assert_eq!(paths(&Transaction::from_bytes(&bytes).unwrap()), ["/x", "/y"]);
    }
}
