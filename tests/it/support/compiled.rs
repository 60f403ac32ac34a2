//! Programs that tests compile, kept between tests and runs.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs `compiler` in a directory with `source` in the file `name`, and returns that directory.
/// It runs only once for the same source and arguments.
#[track_caller]
pub fn compiled(name: &str, source: &str, compiler: &mut Command) -> PathBuf {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("compiled");
    let hash = xxhash_rust::xxh3::xxh3_64(format!("{compiler:?}{source}").as_bytes());
    let directory = cache.join(format!("{name}-{hash:016x}"));
    if directory.exists() {
        return directory;
    }
    std::fs::create_dir_all(&cache).unwrap();
    let new = tempfile::tempdir_in(&cache).unwrap();
    std::fs::write(new.path().join(name), source).unwrap();
    let done = compiler.arg(name).current_dir(&new).output();
    let done =
        done.unwrap_or_else(|error| panic!("{compiler:?}: {error}; scripts/test installs it"));
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    // Fails if another test has compiled the same meanwhile.
    let renamed = std::fs::rename(&new, &directory);
    assert!(directory.exists(), "{}: {renamed:?}", directory.display());
    directory
}
