//! Fault injection for tests: points in disk operations at which the process kills itself, and
//! numbers that tests override.
//!
//! Nothing happens in a process that has not called [`arm`]. The program calls it where its `main`
//! has debug assertions, as under `cargo test`; a release can't, and `tests/it/release.rs` checks
//! that. `ORCH_FAULT_POINT=journal-synced:3` makes the process kill itself with `SIGKILL` when it
//! passes that point for the third time: no destructor, no flush, no answer to any client; with
//! `ORCH_TEST_POWER=PIPE`, the disk of `tests/it/faults/preload.c` behind that pipe loses power
//! there. `ORCH_TEST_SNAPSHOT_ENTRIES=100` makes a snapshot after that many entries; see `number`.

use std::sync::OnceLock;

/// Declares the fault points with the names that tests use.
macro_rules! points {
    ($($(#[doc = $doc:literal])* $point:ident = $name:literal,)*) => {
        /// A point at which tests can kill the process: before or after a change on disk, or
        /// halfway through it if the name ends in `torn`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Point {
            $($(#[doc = $doc])* $point,)*
        }

        impl Point {
            /// All fault points.
            pub const ALL: &'static [Self] = &[$(Self::$point,)*];

            /// The name used in tests.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$point => $name,)*
                }
            }
        }
    };
}

points! {
    // Opening a log.
    /// After creating the directory, before syncing its parent.
    LogMade = "log-made",
    /// After sled opened or created its files.
    LogOpened = "log-opened",
    /// After creating the journal, before syncing its directory.
    JournalMade = "journal-made",
    /// After syncing that directory.
    JournalNamed = "journal-named",
    /// Before copying the journal's records to sled.
    HandOver = "hand-over",
    /// After copying them.
    HandedOver = "handed-over",
    /// After flushing sled.
    HandOverFlushed = "hand-over-flushed",
    /// After syncing sled's file.
    HandOverSynced = "hand-over-synced",
    /// Before writing a new server's identity.
    IdentityMake = "identity-make",
    /// After passing it to sled.
    IdentityWritten = "identity-told",
    /// After flushing sled and syncing its file.
    IdentitySynced = "identity-synced",
    /// After syncing all parent directories.
    IdentityMade = "identity-made",

    // Writing a log.
    /// Before extending the journal.
    JournalGrow = "journal-grow",
    /// After extending it.
    JournalGrown = "journal-grown",
    /// Before writing a record to the journal.
    JournalWrite = "journal-write",
    /// After writing half of the record.
    JournalTorn = "journal-torn",
    /// After writing the record, before syncing it.
    JournalWritten = "journal-written",
    /// After syncing it, before reporting success.
    JournalSynced = "journal-synced",
    /// Before recording the number of the sync.
    MarkWrite = "mark-write",
    /// After recording it.
    MarkWritten = "mark-written",
    /// Before passing a change from the journal to sled.
    SledWrite = "sled-write",
    /// After passing it to sled.
    SledWritten = "sled-written",
    /// Before writing the committed index to sled.
    CommittedWrite = "committed-write",
    /// After writing it.
    CommittedWritten = "committed-written",
    /// Before writing a vote.
    VoteSave = "vote-save",
    /// After the vote is durable, before reporting success.
    VoteSaved = "vote-saved",
    /// Before writing a server's identity.
    IdentitySave = "identity-save",
    /// After the identity is durable, before reporting success.
    IdentitySaved = "identity-saved",
    /// Before removing entries that were never committed.
    Truncate = "truncate",
    /// After the removal is durable, before reporting success.
    Truncated = "truncated",
    /// Before creating a file for large entries.
    LargeMake = "large-make",
    /// After creating it and syncing its directory.
    LargeMade = "large-made",
    /// Before writing a large entry.
    LargeWrite = "large-write",
    /// After writing half of the entry.
    LargeTorn = "large-torn",
    /// After writing the entry, before syncing it.
    LargeWritten = "large-written",
    /// After syncing it, before recording its position.
    LargeSynced = "large-synced",
    /// Before writing spacers.
    SpacerWrite = "spacer-write",
    /// After writing them.
    SpacerWritten = "spacer-written",

    // Restarting the journal.
    /// Before writing the number of the last sync to sled.
    CheckpointBegin = "checkpoint-begin",
    /// After writing it, before flushing sled.
    CheckpointFlush = "checkpoint-flush",
    /// After flushing sled, before syncing its file.
    CheckpointSync = "checkpoint-sync",
    /// After syncing it: the journal may be overwritten.
    CheckpointSynced = "checkpoint-synced",
    /// Before truncating a journal that a large group has extended.
    JournalCut = "journal-cut",
    /// After truncating it.
    JournalShort = "journal-short",

    // Purging old entries.
    /// Before recording the purge.
    PurgeNote = "purge-note",
    /// Before removing the records.
    Purge = "purge",
    /// After passing the removal to sled.
    Purged = "purged",
    /// Before deleting a file of large entries.
    LargeRemove = "large-remove",
    /// After deleting it.
    LargeRemoved = "large-removed",

    // Snapshots, both created and received.
    /// Before creating a file.
    SnapshotCreate = "snapshot-create",
    /// After creating the empty file.
    SnapshotCreated = "snapshot-created",
    /// Before writing a block.
    SnapshotWrite = "snapshot-write",
    /// After writing it to the operating system.
    SnapshotWritten = "snapshot-written",
    /// Before writing the last bytes.
    SnapshotFlush = "snapshot-flush",
    /// After writing them, before syncing the file.
    SnapshotSync = "snapshot-sync",
    /// After syncing it.
    SnapshotSynced = "snapshot-synced",
    /// Before renaming the file.
    SnapshotRename = "snapshot-rename",
    /// After renaming it, before syncing the directory.
    SnapshotRenamed = "snapshot-renamed",
    /// After syncing the directory.
    SnapshotNamed = "snapshot-named",
    /// Before deleting a file.
    SnapshotRemove = "snapshot-remove",
    /// After deleting it.
    SnapshotRemoved = "snapshot-removed",
    /// When a leader's snapshot begins to arrive.
    ReceiveBegin = "receive-begin",
    /// After writing a part of it.
    ReceivePiece = "receive-piece",
    /// After writing and syncing all of it.
    ReceiveEnd = "receive-end",
    /// After reading it, before replacing the old one.
    Install = "install",
    /// After replacing it on disk.
    Installed = "installed",

    // Restoring a saved state.
    /// After all its parts are in the log.
    RestoreStaged = "restore-staged",
    /// After replacing the state, before reporting success.
    Restored = "restored",

    // Saving the state to a file.
    /// After creating the file under a temporary name.
    SaveCreated = "save-created",
    /// After writing all data.
    SaveWritten = "save-written",
    /// After syncing the file.
    SaveSynced = "save-synced",
    /// After renaming it, before syncing the directory.
    SaveRenamed = "save-renamed",
}

/// Fault injection set up by tests. Used through a pointer, so that programs that never call
/// [`arm`] don't contain the code.
trait Faults: Sync {
    /// Whether to kill the process at this point now.
    fn is_due(&self, point: Point) -> bool;
    fn die(&self, point: Point) -> !;
    /// Value of the environment variable `ORCH_TEST_…`.
    fn set(&self, name: &str) -> Option<String>;
}

static FAULTS: OnceLock<&'static dyn Faults> = OnceLock::new();

/// Enables fault injection as set in the environment. Tests call it before anything else.
pub fn arm() {
    let _ = FAULTS.set(&armed::Environment);
}

/// Kills the process if a test requested it at this point.
#[inline]
pub fn point(point: Point) {
    if let Some(faults) = FAULTS.get()
        && faults.is_due(point)
    {
        faults.die(point);
    }
}

/// A point in the middle of writing `bytes`: before the process is killed, `write` gets the first
/// half of them.
#[inline]
pub fn torn(point: Point, bytes: &[u8], write: impl FnOnce(&[u8]) -> std::io::Result<()>) {
    if let Some(faults) = FAULTS.get()
        && faults.is_due(point)
    {
        let _ = write(&bytes[..bytes.len() / 2]);
        faults.die(point);
    }
}

/// Collects points that are reached together later.
#[derive(Debug, Default)]
pub struct DeferredPoints(Vec<Point>);

impl DeferredPoints {
    /// Adds a point.
    #[inline]
    pub fn add(&mut self, point: Point) {
        if FAULTS.get().is_some() {
            self.0.push(point);
        }
    }

    /// Reaches all collected points.
    #[inline]
    pub fn pass(self) {
        self.0.into_iter().for_each(self::point);
    }
}

/// The number in `ORCH_TEST_…`, or `otherwise` if not set.
pub fn number(name: &str, otherwise: u64) -> u64 {
    let Some(value) = FAULTS.get().and_then(|faults| faults.set(name)) else { return otherwise };
    value.parse().unwrap_or_else(|_| panic!("{name}={value}: not a number"))
}

/// Whether `ORCH_TEST_…` is set to this word.
pub fn names(name: &str, word: &str) -> bool {
    FAULTS.get().and_then(|faults| faults.set(name)).is_some_and(|set| set == word)
}

mod armed {
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    use rustix::process::{Signal, getpid, kill_process};

    use super::{Faults, Point};

    const VARIABLE: &str = "ORCH_FAULT_POINT";

    /// The point at which to kill the process, and how often it must still be reached.
    static DUE: LazyLock<Option<(Point, AtomicU64)>> = LazyLock::new(|| {
        let value = std::env::var(VARIABLE).ok()?;
        let (name, count) = value.split_once(':').unwrap_or((&value, "1"));
        let point = Point::ALL.iter().find(|point| point.name() == name);
        match (point, count.parse()) {
            (Some(point), Ok(count)) => Some((*point, AtomicU64::new(count))),
            // Fails at once; otherwise the test would wait in vain for the process to end.
            _ => panic!("{VARIABLE}={value}: unknown fault point, or its count is missing"),
        }
    });

    /// Fault injection controlled by environment variables.
    pub(super) struct Environment;

    impl Faults for Environment {
        fn is_due(&self, point: Point) -> bool {
            match &*DUE {
                Some((due, left)) if *due == point => left.fetch_sub(1, Ordering::SeqCst) == 1,
                _ => false,
            }
        }

        #[expect(clippy::disallowed_methods, reason = "the simulation sets no fault point")]
        fn die(&self, point: Point) -> ! {
            tracing::error!("ending at the fault point {}", point.name());
            match self.set("POWER") {
                // The test's simulated disk discards all unsynced data and kills the process.
                Some(pipe) => {
                    let seed = std::process::id();
                    let cut = std::fs::write(pipe, format!("lose {seed}\n"));
                    cut.unwrap_or_else(|error| panic!("the power can't be cut: {error}"));
                }
                None => {
                    let _ = kill_process(getpid(), Signal::KILL);
                }
            }
            // The process is about to be killed; this thread must not continue.
            loop {
                std::thread::park();
            }
        }

        fn set(&self, name: &str) -> Option<String> {
            std::env::var(format!("ORCH_TEST_{name}")).ok()
        }
    }
}
