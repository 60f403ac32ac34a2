//! Suspends the health checks of allocations while the agent has paused one of their containers.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::model::name::AllocId;

/// The number of suspensions of an allocation.
type Count = watch::Sender<usize>;

static COUNTS: Mutex<BTreeMap<AllocId, Weak<Count>>> = Mutex::new(BTreeMap::new());

pub(super) fn count_of(alloc: AllocId) -> Arc<Count> {
    let mut counts = COUNTS.lock();
    counts.retain(|_, count| count.strong_count() > 0);
    let count = counts.get(&alloc).and_then(Weak::upgrade).unwrap_or_default();
    counts.insert(alloc, Arc::downgrade(&count));
    count
}

/// Until it is dropped, no check of the allocation begins, and those in flight don't count.
#[derive(Debug)]
pub(crate) struct Suspension(Arc<Count>);

impl Suspension {
    pub(crate) fn begin(alloc: AllocId) -> Self {
        let count = count_of(alloc);
        count.send_modify(|count| *count += 1);
        Self(count)
    }
}

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}
