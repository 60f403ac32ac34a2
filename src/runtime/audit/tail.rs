//! Reads the rows that are not delivered to a receiver yet. The files are the queue, so that
//! nothing is lost while the receiver or this server is down.

#![expect(clippy::disallowed_methods, reason = "a simulated server has no audit log")]

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::chain::{ParsedRow, last_row};
use super::files::list;
use crate::disk::replace;

/// Bytes that are read at once; more than any row.
const BATCH_BYTES: u64 = 1 << 20;

/// A receiver's position in the log.
#[derive(Debug, Clone)]
pub struct AuditTail {
    dir: PathBuf,
    /// The file that keeps the position.
    mark: PathBuf,
    /// The number of a file, and the bytes of it that were read.
    at: (u64, u64),
}

impl AuditTail {
    /// Resumes at the position saved in `mark`; without one, at the oldest row in `dir`.
    pub fn open(dir: PathBuf, mark: PathBuf) -> Self {
        let text = std::fs::read_to_string(&mark).unwrap_or_default();
        let numbers = text.trim().split_once(' ');
        let at = numbers.and_then(|(file, bytes)| file.parse().ok().zip(bytes.parse().ok()));
        // The log may have been removed, and begun again.
        let newest = list(&dir).ok().and_then(|files| Some(files.last()?.0));
        let at = at.filter(|(file, _)| newest >= Some(*file));
        Self { dir, mark, at: at.unwrap_or_default() }
    }

    /// The next rows; none if there is no new one.
    ///
    /// # Errors
    /// A file can't be read.
    pub fn read(&mut self) -> io::Result<Vec<String>> {
        // Listed first: a file that has a successor gets no more rows.
        let files = match list(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            files => files?,
        };
        let from = self.at.0;
        for (number, path) in files.into_iter().filter(|(number, _)| *number >= from) {
            let mut file = File::open(path)?;
            let is_same = number == self.at.0 && self.at.1 <= file.metadata()?.len();
            let begin = if is_same { self.at.1 } else { 0 };
            let mut text = Vec::new();
            file.seek(SeekFrom::Start(begin))?;
            file.take(BATCH_BYTES).read_to_end(&mut text)?;
            let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            self.at = (number, begin + whole as u64);
            // Not what a killed server has left of a row.
            let is_row = |line: &&str| serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok();
            let text = String::from_utf8_lossy(&text[..whole]);
            if whole > 0 {
                return Ok(text.lines().filter(is_row).map(str::to_owned).collect());
            }
        }
        Ok(Vec::new())
    }

    /// The numbers of the first and the last row that were not read yet; none if there is no new one.
    ///
    /// # Errors
    /// A file can't be read.
    pub fn unread(&self) -> io::Result<Option<RangeInclusive<u64>>> {
        let next = self.clone().read()?;
        let Some(first) = next.iter().find_map(|line| ParsedRow::parse(line.as_bytes())) else {
            return Ok(None);
        };
        for (_, path) in list(&self.dir)?.into_iter().rev() {
            let mut file = File::open(path)?;
            let mut text = Vec::new();
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(BATCH_BYTES)))?;
            file.take(BATCH_BYTES).read_to_end(&mut text)?;
            if let Some((last, _)) = last_row(&text) {
                return Ok(Some(first.link.number..=last.number));
            }
        }
        Ok(None)
    }

    /// Saves the position, once everything that was read is delivered.
    ///
    /// # Errors
    /// The position can't be written.
    pub fn mark_delivered(&self) -> io::Result<()> {
        replace(&self.mark, format!("{} {}\n", self.at.0, self.at.1).as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::path;

    #[test]
    fn what_was_not_delivered_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let open = || AuditTail::open(dir.path().to_owned(), dir.path().join("mark"));
        std::fs::write(path(dir.path(), 1), "{\"a\":1}\n{\"to\n{\"a\":2}\n{\"a\"").unwrap();
        let mut tail = open();
        assert_eq!(tail.read().unwrap(), ["{\"a\":1}", "{\"a\":2}"]);
        assert_eq!((tail.read().unwrap().len(), open().read().unwrap().len()), (0, 2));
        tail.mark_delivered().unwrap();
        std::fs::write(path(dir.path(), 2), "{\"a\":3}\n").unwrap();
        assert_eq!(open().read().unwrap(), ["{\"a\":3}"]);
    }
}
