//! Runs each seed in a process of its own, whose main thread has no real clock and no real random
//! numbers (`preload.c`). So the seed also decides what libraries read for themselves, and their
//! counters, such as task IDs, do not depend on another seed.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tempfile::TempDir;

use super::kernel::EPOCH;
use super::run::{RunOptions, SeedFailure, SeedOutcome};

/// Makes a process run one seed; has its [`RunOptions`] as JSON.
const OPTIONS: &str = "ORCH_SIM_OPTIONS";
/// The file in which that process leaves its result.
const RESULT: &str = "result.json";
const LIBRARY: &str = "preload.so";

pub type SeedResult = Result<SeedOutcome, SeedFailure>;

/// Starts the processes; has the compiled library.
pub struct Launcher(TempDir);

impl Launcher {
    pub fn new() -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let source = dir.path().join("preload.c");
        std::fs::write(&source, include_str!("preload.c")).unwrap();
        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o"])
            .args([dir.path().join(LIBRARY), source])
            .arg("-ldl")
            .status();
        assert!(compiled.unwrap().success(), "tests/sim/preload.c does not compile");
        Self(dir)
    }

    pub fn run(&self, options: &RunOptions) -> SeedResult {
        // In memory, since hosts fsync each of their many files.
        let files = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let status = Command::new(std::env::current_exe().unwrap())
            .env(OPTIONS, serde_json::to_string(options).unwrap())
            .env("ORCH_SIM_SEED", options.seed.to_string())
            .env("LD_PRELOAD", self.0.path().join(LIBRARY))
            .env("TMPDIR", files.path())
            .status()
            .unwrap();
        read_result(files.path()).unwrap_or_else(|| {
            let why = format!("the process that ran it ended: {status}");
            Err(SeedFailure { seed: options.seed, why, trace: String::new() })
        })
    }
}

fn read_result(dir: &Path) -> Option<SeedResult> {
    serde_json::from_slice(&std::fs::read(dir.join(RESULT)).ok()?).ok()
}

/// What this process has to run, if a [`Launcher`] has started it.
#[allow(clippy::disallowed_methods, reason = "checks that it is not the real clock")]
pub fn own_options() -> Option<RunOptions> {
    let options = std::env::var(OPTIONS).ok()?;
    let epoch = UNIX_EPOCH + Duration::from_millis(EPOCH);
    assert_eq!(SystemTime::now(), epoch, "tests/sim/preload.c is not loaded");
    Some(serde_json::from_str(&options).unwrap())
}

/// Leaves the result of this process for its [`Launcher`].
pub fn write_result(result: &SeedResult) {
    std::fs::write(std::env::temp_dir().join(RESULT), serde_json::to_vec(result).unwrap()).unwrap();
}

/// Advances the clocks that libraries read. It does not wait: `preload.c` answers the call.
pub fn advance_clocks(by: Duration) {
    std::thread::sleep(by);
}
