//! Passes between two directories of one host.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use bytes::Bytes;

use crate::{CopyChannel, TreeReceiver, TreeSender};

/// Batches between the two sides.
const QUEUE_CAPACITY: usize = 8;

/// Must be dropped after a pass that has failed.
#[derive(Debug)]
pub struct LocalCopy {
    from: PathBuf,
    to: PathBuf,
    sender: TreeSender,
    receiver: TreeReceiver,
}

struct LocalChannel<'c>(SyncSender<Bytes>, Receiver<Bytes>, &'c (dyn Fn() -> bool + Sync));

impl CopyChannel for LocalChannel<'_> {
    fn send(&mut self, batch: Bytes) -> io::Result<()> {
        self.0.send(batch).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        self.1.recv().map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn advance(&mut self, _: u64) -> io::Result<()> {
        if self.2() { Err(io::Error::other("cancelled")) } else { Ok(()) }
    }
}

impl LocalCopy {
    /// The index is kept in the parent of `to`.
    pub fn new(from: PathBuf, to: PathBuf) -> Self {
        Self { from, to, sender: TreeSender::default(), receiver: TreeReceiver::default() }
    }

    /// How long the previous pass has needed the source, without the syncs that a last pass skips.
    pub fn scan_time(&self) -> Duration {
        self.sender.scan_time
    }

    /// Runs and verifies a pass. With `last` it is the last one, and drops that as soon as the source
    /// may change again.
    pub fn pass<T>(
        &mut self,
        last: Option<T>,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> io::Result<()> {
        let changes = sync_channel(QUEUE_CAPACITY);
        let index = sync_channel(QUEUE_CAPACITY);
        let sending = LocalChannel(changes.0, index.1, is_cancelled);
        let receiving = LocalChannel(index.0, changes.1, is_cancelled);
        let Self { from, to, sender, receiver } = self;
        std::thread::scope(|scope| {
            let stored = scope.spawn(|| receiver.pass(to, &to.join(".."), &mut { receiving }));
            let sent = sender.pass(from, last.is_some(), &mut { sending });
            drop(last);
            match (sent, stored.join().map_err(|_| io::Error::other("the copy has panicked"))?) {
                (Ok(sent), Ok(stored)) if sent == stored => Ok(()),
                (Ok(_), Ok(_)) => Err(io::Error::other(
                    "checksum mismatch; use a file system that keeps owners, extended attributes \
                     and exact times",
                )),
                (_, Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
                (Err(error), _) | (_, Err(error)) => Err(error),
            }
        })
    }
}
