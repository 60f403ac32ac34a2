//! The SHA-256 checksum of an archive, computed while it is written.

use std::io::{self, Write};

use ring::digest::{Context, SHA256};

use crate::model::access::Digest;

/// A writer that hashes and counts what passes through it.
pub struct ChecksumWriter<W> {
    to: W,
    context: Context,
    size: u64,
}

impl<W> ChecksumWriter<W> {
    /// Writes to `to`.
    pub fn new(to: W) -> Self {
        Self { to, context: Context::new(&SHA256), size: 0 }
    }

    /// The bytes written so far.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Their checksum.
    pub fn checksum(&self) -> Digest {
        let mut digest = Digest::default();
        digest.0.copy_from_slice(self.context.clone().finish().as_ref());
        digest
    }

    /// The inner writer.
    pub fn get_ref(&self) -> &W {
        &self.to
    }

    /// Returns the inner writer.
    pub fn into_inner(self) -> W {
        self.to
    }
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.context.update(&bytes[..written]);
        self.size += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
