//! restic's locks: encrypted files in `locks`. Writers and readers share the repository, and only an
//! exclusive lock allows removals. A process has at most one.
//!
//! As for `restic unlock`, a lock is stale after 30 minutes without renewal, or if its process on this
//! host has ended. That can be wrong, so a holder checks its own lock before each step that needs it.

use std::io;
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use rustic_core::repofile::MasterKey;
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::cipher::RepositoryCipher;
use crate::store::SharedStore;
use crate::{outcome, progress};

const STALE_AFTER: SignedDuration = SignedDuration::from_mins(30);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(300);
/// Between the write of a lock and the second search for others.
const SETTLE_TIME: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A decompressed lock. Internal.
const LOCK_BYTES_MAX: u64 = 64 << 10;

static HELD: Mutex<Option<(RepositoryLocks, String)>> = Mutex::new(None);

#[derive(Serialize, Deserialize)]
struct LockFile {
    time: Timestamp,
    exclusive: bool,
    hostname: String,
    username: String,
    pid: i32,
}

impl LockFile {
    fn own(exclusive: bool) -> Self {
        Self {
            time: Timestamp::from_nanosecond(orch_env::clock::wall_nanos().into())
                .unwrap_or_default(),
            exclusive,
            hostname: rustix::system::uname().nodename().to_string_lossy().into(),
            username: format!("orch-{}", pid_space()),
            pid: rustix::process::getpid().as_raw_pid(),
        }
    }

    /// Host names are not unique enough to judge a process of restic's by its ID.
    fn is_stale(&self) -> bool {
        let own = Self::own(false);
        let has_ended = |pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH);
        own.time.duration_since(self.time) > STALE_AFTER
            || (self.username == own.username
                && Pid::from_raw(self.pid.max(0)).is_some_and(has_ended))
    }
}

/// The same for processes that see each other.
fn pid_space() -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let both = boot.ok().zip(std::fs::read_link("/proc/self/ns/pid").ok());
    let text = both.map_or_else(|| orch_env::clock::random().to_string(), |it| format!("{it:?}"));
    hex::encode(&Sha256::digest(text)[..6])
}

#[derive(Clone)]
struct RepositoryLocks {
    store: SharedStore,
    cipher: RepositoryCipher,
    is_exclusive: bool,
}

impl RepositoryLocks {
    fn write(&self) -> io::Result<String> {
        let file = self.cipher.encrypt(&serde_json::to_vec(&LockFile::own(self.is_exclusive))?)?;
        let path = format!("locks/{}", hex::encode(Sha256::digest(&file)));
        self.store.write(&path, file.into()).map(|()| path)
    }

    /// Removes stale locks, and describes one that is in the way.
    fn conflict(&self, own: &str) -> io::Result<Option<String>> {
        let all = self.store.list("locks")?.into_iter();
        // restic ignores empty ones too.
        let paths = all.filter(|(_, size)| *size > 0).map(|(name, _)| format!("locks/{name}"));
        for path in paths.filter(|path| path != own) {
            match self
                .store
                .read(&path, None)?
                .map(|file| self.cipher.decode::<LockFile>(&file, LOCK_BYTES_MAX))
            {
                // It may have been renewed under another name.
                None => return Ok(Some("another process".to_owned())),
                Some(None) => return Ok(Some(format!("{path:.14}, which is damaged"))),
                Some(Some(lock)) if lock.is_stale() => self.store.remove(&path)?,
                Some(Some(LockFile { exclusive, pid, hostname, time, .. })) => {
                    if exclusive || self.is_exclusive {
                        return Ok(Some(format!(
                            "process {pid} on {hostname:.64} since {time:.0}"
                        )));
                    }
                }
            }
        }
        Ok(None)
    }

    fn try_lock(&self) -> io::Result<Option<String>> {
        if let Some(other) = self.conflict("")? {
            return Ok(Some(other));
        }
        let mut held = HELD.lock();
        outcome::check()?;
        let own = self.write()?;
        *held = Some((self.clone(), own.clone()));
        drop(held);
        std::thread::sleep(SETTLE_TIME);
        self.conflict(&own)
    }

    fn verify(&self, own: &str) -> io::Result<()> {
        let lost = || io::Error::other("the lock on the repository was removed; try again");
        self.store.read(own, None)?.map(drop).ok_or_else(lost)
    }
}

/// Fails with `ResourceBusy` if others still have it after the timeout.
pub(crate) fn acquire(
    store: &SharedStore,
    key: MasterKey,
    is_exclusive: bool,
    timeout: Duration,
) -> io::Result<()> {
    let cipher = RepositoryCipher::new(key)?;
    let locks = RepositoryLocks { store: store.clone(), cipher, is_exclusive };
    let began = Instant::now();
    while let Some(other) = locks.try_lock()? {
        release();
        if began.elapsed() >= timeout {
            let why = format!(
                "the repository is locked by {other}; wait, or if nothing uses it: restic unlock \
                 --remove-all"
            );
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, why));
        }
        std::thread::sleep(RETRY_DELAY);
    }
    std::thread::spawn(|| {
        progress::ignore_this_thread();
        loop {
            std::thread::sleep(RENEWAL_INTERVAL);
            // If it becomes stale and is removed, `verify` notices.
            let _ = renew();
        }
    });
    Ok(())
}

fn renew() -> io::Result<()> {
    let mut held = HELD.lock();
    let Some((locks, own)) = &mut *held else { return Ok(()) };
    let mut spare = locks.write()?;
    // Only so is there no time without a lock.
    if locks.verify(own).is_ok() {
        std::mem::swap(own, &mut spare);
    }
    locks.store.remove(&spare)
}

pub(crate) fn verify() -> io::Result<()> {
    let held = HELD.lock();
    let (locks, own) = held.as_ref().ok_or_else(|| io::Error::other("no lock is held"))?;
    locks.verify(own)
}

/// One that can't be removed becomes stale.
pub(crate) fn release() {
    if let Some((locks, own)) = HELD.lock().take() {
        let _ = locks.store.remove(&own);
    }
}
