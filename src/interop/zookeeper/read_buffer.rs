//! A read buffer over a stream: the bytes that were read and not yet used. Never grows beyond what
//! has arrived, whatever a length in the stream claims.

use std::io::{ErrorKind, Read, Seek, SeekFrom};

use simd_adler32::Adler32;

use crate::limits::ZK_READ_BYTES;

/// The initial size of the buffer.
const INITIAL_BYTES: usize = 4 << 10;

/// A buffer over a stream.
pub(super) struct ReadBuffer<R> {
    input: R,
    bytes: Vec<u8>,
    /// The start of the unused bytes …
    start: usize,
    /// … and their end.
    end: usize,
    /// The offset of `start` in the stream.
    offset: u64,
    /// The checksum of the used bytes up to `summed`.
    sum: Adler32,
    summed: usize,
}

impl<R: Read> ReadBuffer<R> {
    /// Starts at the beginning of `input`.
    pub(super) fn new(input: R) -> Self {
        let sum = Adler32::new();
        Self { input, bytes: Vec::new(), start: 0, end: 0, offset: 0, sum, summed: 0 }
    }

    /// Reads until the buffer has `need` bytes; returns whether it does.
    pub(super) fn fill(&mut self, need: usize) -> std::io::Result<bool> {
        while self.unused().len() < need {
            self.reserve(need);
            match self.input.read(&mut self.bytes[self.end..]) {
                Ok(0) => return Ok(false),
                Ok(count) => self.end += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn reserve(&mut self, need: usize) {
        if self.start > 0 {
            self.add_to_sum();
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            (self.start, self.summed) = (0, 0);
        }
        if self.end == self.bytes.len() {
            // At most twice what has been read so far.
            let size = (self.bytes.len() * 2).clamp(INITIAL_BYTES, need.max(ZK_READ_BYTES));
            self.bytes.resize(size, 0);
        }
    }

    fn add_to_sum(&mut self) {
        self.sum.write(&self.bytes[self.summed..self.start]);
        self.summed = self.start;
    }

    /// The unused bytes in the buffer.
    pub(super) fn unused(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// Uses `count` bytes from the buffer.
    pub(super) fn take(&mut self, count: usize) -> &[u8] {
        let from = self.start;
        self.start = self.end.min(from + count);
        self.offset += (self.start - from) as u64;
        &self.bytes[from..self.start]
    }

    /// The number of used bytes.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// The Adler-32 checksum of the used bytes.
    pub(super) fn sum(&mut self) -> u32 {
        self.add_to_sum();
        self.sum.finish()
    }
}

impl<R: Read + Seek> ReadBuffer<R> {
    /// Drops the unused bytes, which may have changed, so that they are read again, and restarts
    /// the checksum. Returns the current length of the stream.
    pub(super) fn refresh(&mut self) -> std::io::Result<u64> {
        (self.start, self.end, self.summed) = (0, 0, 0);
        self.sum = Adler32::new();
        let length = self.input.seek(SeekFrom::End(0))?;
        self.input.seek(SeekFrom::Start(self.offset))?;
        Ok(length)
    }
}
