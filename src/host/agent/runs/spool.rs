//! Archives in temporary files of a step's directory. Each has a name of its own, and is removed
//! when it is dropped.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use tempfile::NamedTempFile;
use tokio_util::sync::CancellationToken;

use crate::archive::checksum::ChecksumWriter;
use crate::limits::KEPT_FILE_BYTES_MAX;
use crate::model::access::Digest;

/// A complete archive.
#[derive(Debug)]
pub(super) struct Spool {
    pub(super) file: NamedTempFile,
    pub(super) size: u64,
    pub(super) checksum: Digest,
}

/// Writes a [`Spool`]; fails at the size limit of a step's files, and once it is cancelled.
pub(super) struct SpoolWriter {
    to: ChecksumWriter<BufWriter<NamedTempFile>>,
    cancel: CancellationToken,
}

pub(super) fn temporary_file(dir: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::with_suffix_in(".part", dir)
}

impl SpoolWriter {
    pub(super) fn create(dir: &Path, cancel: CancellationToken) -> io::Result<Self> {
        Ok(Self { to: ChecksumWriter::new(BufWriter::new(temporary_file(dir)?)), cancel })
    }

    pub(super) fn finish(self) -> io::Result<Spool> {
        let size = self.to.size();
        let checksum = self.to.checksum();
        let file = self.to.into_inner().into_inner()?;
        Ok(Spool { file, size, checksum })
    }
}

impl Write for SpoolWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.cancel.is_cancelled() {
            return Err(io::Error::other("cancelled"));
        }
        if self.to.size() + bytes.len() as u64 > KEPT_FILE_BYTES_MAX {
            let max = KEPT_FILE_BYTES_MAX >> 30;
            return Err(io::Error::other(format!("a step can keep at most {max} GiB")));
        }
        self.to.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
