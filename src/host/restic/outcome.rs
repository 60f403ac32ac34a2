//! Ends the work at the first failure in any thread: a warning of the library, a panic, or the end
//! of the parent.

use std::fmt::Display;
use std::io;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use orch_rpc::backup::DAMAGED_DATA;
use rustic_core::RusticError;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(crate) const CHECK: &str = "see \"A damaged repository\" in orch help scheduled-backups";

static FAILURE: OnceLock<String> = OnceLock::new();

/// Only the first one is reported.
pub(crate) fn fail(why: impl Display) {
    let _ = FAILURE.set(why.to_string());
}

pub(crate) fn check() -> io::Result<()> {
    FAILURE.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
}

/// The failures of the store are reported by `fail`, so this is about the repository's contents.
pub(crate) fn library_error(error: impl AsRef<RusticError>) -> io::Error {
    let text = error.as_ref().display_log();
    let kind = if text.contains("cryptographic") { DAMAGED_DATA } else { "repository" };
    let text = text.split(" (kind: ").next().unwrap_or_default();
    let text = Vec::from_iter(text.trim_start_matches("Error: ").split_whitespace()).join(" ");
    io::Error::other(format!("{kind}: {text}; {CHECK}"))
}

struct WarningLogger;

impl log::Log for WarningLogger {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("rustic_core")
    }

    fn log(&self, record: &log::Record<'_>) {
        let text = record.args().to_string();
        // The host's own labels, such as SELinux', stay on restored files.
        if self.enabled(record.metadata()) && !text.starts_with("error removing xattr security.") {
            fail(text.trim_start_matches("ignoring error: "));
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
        text if text.contains("StorageFull") => fail("not enough free disk space; free some"),
        text if text.contains("Cryptography") => fail(format!("{DAMAGED_DATA}; {CHECK}")),
        text => fail(format!("{text:.300}; {CHECK}")),
    }));
    let (done, results) = mpsc::channel();
    std::thread::spawn(move || done.send(work()).is_ok());
    loop {
        let result = results.recv_timeout(POLL_INTERVAL);
        check()?;
        if let Ok(result) = result {
            return result.inspect_err(|error| fail(error));
        }
    }
}
