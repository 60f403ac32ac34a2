//! Ends the work at the first failure in any thread: a warning of the library, a panic, or the end
//! of the parent.

use std::fmt::Display;
use std::io;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use orch_rpc::backup::BackupWorkerError;
use rustic_core::RusticError;

use crate::messages;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(crate) const CHECK: &str = "see \"A damaged repository\" in orch help scheduled-backups";

static FAILURE: OnceLock<BackupWorkerError> = OnceLock::new();

/// Only the first one is reported.
pub(crate) fn fail_with(error: BackupWorkerError) {
    let _ = FAILURE.set(error);
}

pub(crate) fn fail(why: impl Display) {
    fail_with(BackupWorkerError::Failed(why.to_string()));
}

/// The error for the parent. It keeps the type of one from `check` or `library_error`.
pub(crate) fn worker_error(error: &io::Error) -> BackupWorkerError {
    let typed = error.get_ref().and_then(|inner| inner.downcast_ref::<BackupWorkerError>());
    typed.cloned().unwrap_or_else(|| BackupWorkerError::Failed(error.to_string()))
}

pub(crate) fn check() -> io::Result<()> {
    FAILURE.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
}

/// The failures of the store are reported by `fail`, so this is about the repository's contents.
pub(crate) fn library_error(error: impl AsRef<RusticError>) -> io::Error {
    let text = error.as_ref().display_log();
    let summary = messages::error_summary(&text);
    if messages::is_decryption_error(&text) {
        let why = format!("damaged data: {summary}; {CHECK}");
        return io::Error::other(BackupWorkerError::DamagedData(why));
    }
    io::Error::other(format!("repository: {summary}; {CHECK}"))
}

struct WarningLogger;

impl log::Log for WarningLogger {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("rustic_core")
    }

    fn log(&self, record: &log::Record<'_>) {
        let text = record.args().to_string();
        if self.enabled(record.metadata()) && !messages::is_kept_label_warning(&text) {
            fail(messages::warning_summary(&text));
        }
    }

    fn flush(&self) {}
}

pub(crate) fn supervise<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    log::set_logger(&WarningLogger).map_err(|error| io::Error::other(error.to_string()))?;
    log::set_max_level(log::LevelFilter::Warn);
    std::panic::set_hook(Box::new(|panic| match panic.payload_as_str().unwrap_or_default() {
        text if messages::is_decryption_panic(text) => {
            fail_with(BackupWorkerError::DamagedData(format!("damaged data; {CHECK}")));
        }
        text => fail(format!("{text:.300}; {CHECK}")),
    }));
    let parent = std::os::unix::process::parent_id();
    let (done, results) = mpsc::channel();
    std::thread::spawn(move || done.send(work()).is_ok());
    loop {
        let result = results.recv_timeout(POLL_INTERVAL);
        check()?;
        // The units don't kill what a crashed server or agent leaves.
        if std::os::unix::process::parent_id() != parent {
            return Err(io::Error::other("the process that started this one has ended"));
        }
        if let Ok(result) = result {
            return result.inspect_err(|error| fail_with(worker_error(error)));
        }
    }
}
