//! Deletes ended allocations, which are kept for a while for their output.

use std::collections::{BTreeMap, BTreeSet};

use super::machine::AllocReconciler;
use crate::limits::{AGENT_ENDED_KEPT, ENDED_ALLOCATION_KEPT_MS};
use crate::model::name::AllocId;
use crate::model::time::{Millis, Timestamp};

/// After this time the leader has received the end of an allocation, or is unreachable.
const END_REPORT_TIMEOUT: Millis = Millis::from_secs(60);

impl AllocReconciler {
    /// Deletes allocations an hour after their end, and the oldest beyond the limit. The last one of
    /// each replica that did not work stays until the leader deletes it, within the same limit.
    pub(super) fn expire_ended(&mut self, now: Timestamp) {
        let lasting = self.last_failures();
        let mut expired = Vec::new();
        let mut kept = Vec::new();
        for (id, alloc) in &mut self.allocs {
            alloc.lasts = lasting.contains(id);
            if alloc.outcome.is_none() || alloc.gone || !alloc.may_be_deleted() {
                continue;
            }
            let since = now.since(alloc.ended_at);
            if since >= Millis(ENDED_ALLOCATION_KEPT_MS) && !alloc.lasts {
                expired.push(*id);
            } else if since >= END_REPORT_TIMEOUT {
                kept.push((alloc.lasts, alloc.ended_at, *id));
            }
        }
        kept.sort_unstable();
        let surplus = kept.len().saturating_sub(AGENT_ENDED_KEPT);
        expired.extend(kept.into_iter().take(surplus).map(|(.., id)| id));
        expired.into_iter().for_each(|id| self.mark_deleted(id));
    }

    /// The last allocation of each replica that did not work.
    fn last_failures(&self) -> BTreeSet<AllocId> {
        let mut last = BTreeMap::new();
        let bad =
            self.allocs.iter().filter(|(_, alloc)| !alloc.gone && alloc.ended_unsuccessfully());
        for (id, alloc) in bad {
            let spec = &alloc.assignment.spec;
            let replica = (&spec.project, &spec.name, alloc.assignment.index);
            let this = (alloc.ended_at, *id);
            let known = last.entry(replica).or_insert(this);
            *known = this.max(*known);
        }
        last.into_values().map(|(_, id)| id).collect()
    }
}
