//! Detects changes of the files by other programs. The active file stays open after it was moved or
//! removed, and is restored from that descriptor.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use super::{ActiveFile, AuditWriter, create_file, lines};
use crate::files::{list, path};

impl AuditWriter {
    /// Ensures that the next rows are appended to a file of the log, after the last ones.
    pub(super) fn check_open(&mut self) {
        let Some(mut open) = self.open.take() else { return };
        let path = path(&self.dir, open.number);
        let name = || path.display();
        // Without it, the file is looked for again.
        let Ok(held) = open.file.metadata() else { return };
        if held.len() != open.bytes {
            let left = contents(&open.file).map_or(0, |text| lines(&text));
            let how = if held.len() < open.bytes { "truncated" } else { "written to" };
            self.report(format!("{} was {how} by another program", name()));
            self.record_loss(open.lines.saturating_sub(left), "cut off by another program");
            return;
        }
        let found = fs::metadata(&path);
        if !found.is_ok_and(|found| (found.dev(), found.ino()) == (held.dev(), held.ino())) {
            let how = if held.nlink() == 0 { "removed or replaced" } else { "moved" };
            if let Err(error) = self.restore(&mut open) {
                self.report(format!("{} was {how}, and can't be restored: {error}", name()));
                self.record_loss(open.lines, "their file was moved or removed");
                return;
            }
            self.report(format!("{} was {how}, and was restored with all its rows", name()));
        }
        self.open = Some(open);
    }

    /// Copies the open file back to its path.
    fn restore(&mut self, open: &mut ActiveFile) -> io::Result<()> {
        self.create_dir()?;
        let path = path(&self.dir, open.number);
        let part = path.with_extension("part");
        // One may be left from a server that was killed.
        let _ = fs::remove_file(&part);
        let mut file = create_file(&part)?;
        let copied = io::copy(&mut contents(&open.file)?.as_slice(), &mut file).and_then(|_| {
            if fs::metadata(&path).is_ok_and(|other| other.len() > 0) {
                fs::rename(&path, path.with_extension("replaced"))?;
            }
            fs::rename(&part, &path)
        });
        if copied.is_err() {
            let _ = fs::remove_file(&part);
        }
        copied?;
        open.file = Arc::new(file);
        self.unsynced.push(open.file.clone());
        Ok(())
    }

    /// Notes the sizes of the files before the one with this number.
    pub(super) fn record_closed_sizes(&mut self, number: u64) -> io::Result<()> {
        for (old, path) in list(&self.dir)?.into_iter().filter(|(old, _)| *old < number) {
            if let Ok(found) = fs::metadata(path) {
                self.closed.entry(old).or_insert(found.len());
            }
        }
        Ok(())
    }

    /// Reports each older file once that is gone or has another size.
    pub(super) fn check_closed(&mut self) {
        for (number, bytes) in self.closed.clone() {
            let path = path(&self.dir, number);
            let how = match fs::metadata(&path) {
                Ok(found) if found.len() < bytes => "truncated",
                Ok(found) if found.len() > bytes => "written to",
                Err(error) if error.kind() == io::ErrorKind::NotFound => "moved or removed",
                _ => continue,
            };
            self.closed.remove(&number);
            self.report(format!("{} was {how} by another program", path.display()));
        }
    }

    fn report(&mut self, what: String) {
        tracing::warn!(
            "audit log: {what}; exclude its directory from logrotate and the like, and check it with: \
             orch audit verify"
        );
        self.altered.push(what);
    }
}

fn contents(mut file: &File) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut text)?;
    Ok(text)
}
