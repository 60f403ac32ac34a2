//! Bounds the memory of all downloads and checkouts of this process.
//!
//! Their sizes are not known in advance, so reservations grow. One that can't grow fails instead of
//! waiting, since two could wait for each other.

use std::ops::Deref;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::GitError;
use crate::env::egress::EgressError;
use crate::limits::GIT_MEMORY_BYTES_MAX;

/// The overhead of an object, or of an entry of a directory.
pub(crate) const ENTRY_BYTES: usize = 256;
const SMALL_BYTES: usize = 4 << 20;
/// Only for small reservations, so that large and slow downloads don't stop polls.
const HEADROOM_BYTES: usize = 128 << 20;

static USED: AtomicUsize = AtomicUsize::new(0);

/// Released when it is dropped.
pub(crate) struct MemoryReservation {
    used: &'static AtomicUsize,
    bytes: usize,
}

impl Default for MemoryReservation {
    fn default() -> Self {
        Self { used: &USED, bytes: 0 }
    }
}

impl MemoryReservation {
    /// Call it before allocating.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), GitError> {
        let headroom = if self.bytes + bytes > SMALL_BYTES { HEADROOM_BYTES } else { 0 };
        if self.used.fetch_add(bytes, Relaxed) + bytes + headroom > GIT_MEMORY_BYTES_MAX {
            self.used.fetch_sub(bytes, Relaxed);
            return Err(GitError::Busy);
        }
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Relaxed);
    }
}

/// A server's response.
pub(crate) struct Download {
    data: Vec<u8>,
    max: usize,
    memory: MemoryReservation,
}

impl Download {
    pub(crate) fn new(max: usize) -> Self {
        Self { data: Vec::new(), max, memory: MemoryReservation::default() }
    }

    /// Appends bytes for the caller to fill.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<&mut [u8], GitError> {
        let start = self.data.len();
        if start + bytes > self.max {
            return Err(EgressError::TooLarge(self.max).into());
        }
        self.memory.grow(bytes)?;
        self.data.resize(start + bytes, 0);
        Ok(&mut self.data[start..])
    }
}

impl Deref for Download {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_reservations_leave_memory_for_small_ones() {
        static OWN: AtomicUsize = AtomicUsize::new(0);
        let reserve = |bytes: usize| {
            let mut memory = MemoryReservation { used: &OWN, bytes: 0 };
            memory.grow(bytes).map(|()| memory).ok()
        };
        let mut large = reserve(GIT_MEMORY_BYTES_MAX - HEADROOM_BYTES).unwrap();
        assert_eq!(large.grow(1), Err(GitError::Busy));
        let small: Vec<_> = (0..100).map_while(|_| reserve(SMALL_BYTES)).collect();
        assert_eq!(small.len(), HEADROOM_BYTES / SMALL_BYTES);
        drop((large, small));
        assert_eq!(OWN.load(Relaxed), 0);
    }
}
