//! What waits to be sent to one other server. Subscriptions and messages share the queue, so that
//! the subscription of an inbox arrives before the request that names it.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::limits::{NATS_LINK_BYTES_MAX, NATS_PENDING_BYTES_MAX};
use crate::rpc::v1::nats_update::Change;
use crate::rpc::v1::{NatsBatch, NatsUpdate};

/// A batch ends with the update that takes it beyond this size.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
struct Queue {
    changes: VecDeque<Change>,
    bytes: usize,
    /// The bytes of messages, by the publisher's project.
    by_project: BTreeMap<String, usize>,
    /// Whether a message was dropped since the queue was last empty.
    has_dropped: bool,
}

/// The sending side of the stream to another server.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// Unique among the connections and links of this server.
    pub(crate) id: u64,
    /// Where clients reach the other server.
    pub(crate) client_addr: String,
    pub(crate) closed: CancellationToken,
    queue: Mutex<Queue>,
    filled: Notify,
}

fn size(change: &Change) -> usize {
    let contents = match change {
        Change::Subscribe(one) => one.id.len() + one.pattern.len() + one.group.len(),
        Change::Unsubscribe(id) => id.len(),
        Change::Publish(one) => {
            let groups: usize = one.groups.iter().map(String::len).sum();
            one.subject.len() + one.reply.len() + one.headers.len() + one.body.len() + groups
        }
    };
    size_of::<Change>() + contents
}

impl Link {
    pub(crate) fn new(id: u64, client_addr: String) -> Self {
        Self { id, client_addr, ..Self::default() }
    }

    /// Queues a change; drops a message whose project has too much queued. Returns whether its
    /// publisher should slow down.
    pub(crate) fn push(&self, change: Change) -> bool {
        let bytes = size(&change);
        let mut queue = self.queue.lock();
        if queue.bytes > NATS_LINK_BYTES_MAX {
            // The next stream begins with all subscriptions.
            self.closed.cancel();
            return true;
        }
        let mut is_congested = false;
        if let Change::Publish(message) = &change {
            let used = queue.by_project.entry(message.project.clone()).or_default();
            if *used > NATS_PENDING_BYTES_MAX {
                if !std::mem::replace(&mut queue.has_dropped, true) {
                    let server = &self.client_addr;
                    let project = &message.project;
                    tracing::warn!(%server, %project, "dropping NATS messages for a slow server");
                }
                return true;
            }
            *used += bytes;
            is_congested = *used > NATS_PENDING_BYTES_MAX / 4;
        }
        queue.bytes += bytes;
        queue.changes.push_back(change);
        self.filled.notify_one();
        is_congested
    }

    /// The updates of the next batch, if any are queued.
    pub(crate) fn take(&self) -> Vec<NatsUpdate> {
        let mut queue = self.queue.lock();
        let mut updates = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(change) = queue.changes.pop_front()
        {
            bytes += size(&change);
            if let Change::Publish(message) = &change
                && let Some(used) = queue.by_project.get_mut(&message.project)
            {
                *used -= size(&change);
            }
            updates.push(NatsUpdate { change: Some(change) });
        }
        queue.bytes -= bytes;
        if queue.changes.is_empty() {
            *queue = Queue::default();
        }
        updates
    }

    /// Waits for the next batch; none once the link is closed.
    pub(crate) async fn next_batch(&self) -> Option<NatsBatch> {
        while !self.closed.is_cancelled() {
            let updates = self.take();
            if !updates.is_empty() {
                return Some(NatsBatch { updates, ..NatsBatch::default() });
            }
            self.closed.run_until_cancelled(self.filled.notified()).await?;
        }
        None
    }
}
