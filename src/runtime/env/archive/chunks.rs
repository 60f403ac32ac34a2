//! Reads an archive that arrives in chunks.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};

/// Reads the bytes of consecutive chunks.
pub struct ChunkReader<'a> {
    chunks: &'a mut dyn Iterator<Item = Bytes>,
    rest: Bytes,
}

impl<'a> ChunkReader<'a> {
    /// Reads from `chunks`.
    pub fn new(chunks: &'a mut dyn Iterator<Item = Bytes>) -> Self {
        Self { chunks, rest: Bytes::new() }
    }
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(chunk) = self.chunks.next() else { return Ok(0) };
            self.rest = chunk;
        }
        let count = self.rest.len().min(into.len());
        self.rest.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}
