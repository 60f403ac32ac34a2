//! Archives in temporary files of a step's directory. Each has a name of its own, and is removed
//! when it is dropped.

use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{StatVfs, fstatvfs};
use tempfile::NamedTempFile;
use tokio_util::sync::CancellationToken;

use crate::archive::checksum::ChecksumWriter;
use crate::limits::{KEPT_FILE_BYTES_MAX, STEP_FILES_FREE_BYTES};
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
    to: ChecksumWriter<BufWriter<KeepingReserve<NamedTempFile>>>,
    cancel: CancellationToken,
}

pub(super) fn temporary_file(dir: &Path) -> io::Result<NamedTempFile> {
    NamedTempFile::with_suffix_in(".part", dir)
}

/// Fails if so many more bytes would take the space that the agent and other tasks need.
pub(super) fn check_reserve(disk: &StatVfs, bytes: usize) -> io::Result<()> {
    let reserve = STEP_FILES_FREE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 20);
    if disk.f_bavail.saturating_mul(disk.f_frsize) < reserve + bytes as u64 {
        let why = "not enough free space on the node's disk; free some, or keep fewer files";
        return Err(io::Error::new(io::ErrorKind::StorageFull, why));
    }
    Ok(())
}

/// A file whose writes fail before the disk is full.
pub(super) struct KeepingReserve<F>(pub(super) F);

impl<F: Write + AsFd> Write for KeepingReserve<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_reserve(&fstatvfs(&self.0)?, bytes.len())?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl SpoolWriter {
    pub(super) fn create(dir: &Path, cancel: CancellationToken) -> io::Result<Self> {
        let file = KeepingReserve(temporary_file(dir)?);
        Ok(Self { to: ChecksumWriter::new(BufWriter::new(file)), cancel })
    }

    pub(super) fn finish(self) -> io::Result<Spool> {
        let size = self.to.size();
        let checksum = self.to.checksum();
        let file = self.to.into_inner().into_inner().map_err(io::IntoInnerError::into_error)?.0;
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
