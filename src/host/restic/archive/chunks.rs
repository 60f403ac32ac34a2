//! Cuts files where the library cuts them, so that what it has saved is not uploaded again.

use std::io::{self, Read};

use rustic_cdc::{Rabin64, RollingHash64 as _};
use rustic_core::repofile::ConfigFile;

use crate::outcome::library_error;

const WINDOW_BITS: u32 = 6;
const WINDOW_BYTES: usize = 1 << WINDOW_BITS;
const READ_BYTES: u64 = 256 << 10;

pub(super) struct FileChunker {
    rabin: Rabin64,
    /// A chunk ends where the hash has none of these bits.
    mask: u64,
    min_bytes: usize,
    max_bytes: usize,
    /// What was read and is in no chunk yet.
    buffer: Vec<u8>,
}

impl FileChunker {
    pub(super) fn new(config: &ConfigFile) -> io::Result<Self> {
        let polynomial = config.poly().map_err(library_error)?;
        let min_bytes = config.chunk_min_size().max(WINDOW_BYTES);
        Ok(Self {
            rabin: Rabin64::new_with_polynom(WINDOW_BITS, &polynomial),
            mask: (config.chunk_size() as u64).saturating_sub(1),
            min_bytes,
            max_bytes: config.chunk_max_size().max(min_bytes),
            buffer: Vec::with_capacity(min_bytes),
        })
    }

    /// Reads until the buffer has this length; false if the file ends before.
    fn fill(&mut self, file: &mut dyn Read, length: usize) -> io::Result<bool> {
        while self.buffer.len() < length {
            if (file.take(READ_BYTES).read_to_end(&mut self.buffer)? as u64) < READ_BYTES {
                break;
            }
        }
        Ok(self.buffer.len() >= length)
    }

    /// The length of the next chunk; 0 at the end of the file.
    fn next_length(&mut self, file: &mut dyn Read) -> io::Result<usize> {
        let mut length = self.min_bytes;
        if !self.fill(file, length)? {
            return Ok(self.buffer.len());
        }
        let window = &self.buffer[length - WINDOW_BYTES..length];
        self.rabin.reset_and_prefill_window(&mut window.iter().copied());
        while length < self.max_bytes && self.fill(file, length + 1)? {
            for byte in &self.buffer[length..self.buffer.len().min(self.max_bytes)] {
                if self.rabin.hash & self.mask == 0 {
                    return Ok(length);
                }
                self.rabin.slide(*byte);
                length += 1;
            }
        }
        Ok(length)
    }

    pub(super) fn split(
        &mut self,
        file: &mut dyn Read,
        mut visit: impl FnMut(Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        // A chain does not read the file again after its end.
        let mut file = file.chain(io::empty());
        while let length @ 1.. = self.next_length(&mut file)? {
            visit(self.buffer[..length].to_vec())?;
            self.buffer.drain(..length);
        }
        Ok(())
    }
}
