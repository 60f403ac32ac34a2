//! The records of a volume's move, as the index with which a sender compares its directory.

use std::io;

use orch::copier::{Bytes, CopyChannel, TreeSender};

struct FixedIndex(Bytes);

impl CopyChannel for FixedIndex {
    fn send(&mut self, _: Bytes) -> io::Result<()> {
        Ok(())
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        Ok(std::mem::take(&mut self.0))
    }

    fn advance(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

/// No index changes the digest of what the sender reads.
pub fn feed(data: &[u8]) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("f"), [1; 9000]).unwrap();
    let digest = |index: &[u8]| {
        TreeSender::default().pass(directory.path(), true, &mut FixedIndex(index.to_vec().into()))
    };
    if let Ok(found) = digest(data) {
        assert_eq!(found, digest(&[]).unwrap());
    }
}
