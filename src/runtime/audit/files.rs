//! Names and lists the files of the log.

#![expect(clippy::disallowed_methods, reason = "a simulated server has no audit log")]

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use crate::limits::AUDIT_FILE_BYTES;

/// The directory of the log in a server's data directory.
pub const FILES: &str = "audit";
const EXTENSION: &str = "jsonl";
const DIGITS: usize = 10;
/// Bytes of a file that are read: the last rows go beyond the size at which the next file begins.
/// Internal.
const READ_MAX: u64 = 2 * AUDIT_FILE_BYTES;

/// The path of a file by its number.
pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:0DIGITS$}.{EXTENSION}"))
}

/// The number in the name of a file.
pub(crate) fn number(path: &Path) -> Option<u64> {
    let stem = path.file_stem()?.to_str()?;
    let known = path.extension() == Some(OsStr::new(EXTENSION))
        && stem.len() >= DIGITS
        && stem.bytes().all(|byte| byte.is_ascii_digit());
    if known { stem.parse().ok() } else { None }
}

/// All files with their numbers, oldest first.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        files.extend(number(&path).map(|number| (number, path)));
    }
    files.sort();
    Ok(files)
}

/// The text of a file; none if it was removed since it was listed.
pub(crate) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut text = Vec::new();
    file.take(READ_MAX).read_to_end(&mut text)?;
    Ok(Some(text))
}
