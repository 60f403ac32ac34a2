//! Notices that a host was reverted while a copy has no stamp yet: its agent's record lacks the last
//! [`CopyMark`] that an agent of 0.5.0 has reported.

use serde::{Deserialize, Serialize};

use crate::model::name::NodeName;
use crate::model::volumes::volume::{CopyMark, VolumeId};
use crate::state::volumes::change::FoundVolume;
use crate::state::volumes::table::{CopyId, CopyStatus, VolumeCopy};
use crate::state::{ApplyContext, State};

/// The last mark that was reported of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::volumes) struct ReportedMark {
    agent_id: u64,
    at: u64,
    /// Its node's last listing lacked it, so that the copy counts as replaced.
    is_missing: bool,
}

/// What the marks in a listing show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListedMark {
    /// They continue the recorded one, up to this.
    Newest(u64),
    /// They lack the recorded one.
    RolledBack,
}

impl VolumeCopy {
    /// Whether its node has an older state of it than it has once reported.
    pub fn is_rolled_back(&self) -> bool {
        self.lacks_mark() || self.stamp_gap().is_some()
    }

    fn lacks_mark(&self) -> bool {
        self.mark.is_some_and(|mark| mark.is_missing)
    }

    pub(in crate::volumes) fn record_mark(&mut self, agent_id: u64, listed: &FoundVolume) {
        let is_same = !self.identity.differs_from(&listed.identity);
        let is_kept = self.status != CopyStatus::New && !self.is_disposable;
        self.mark = match listed.mark {
            _ if !is_kept || self.stamped_at().is_some() => None,
            // Another volume in its place says nothing of this one, and one reset has to accept it.
            _ if !is_same => self.mark.map(|mark| ReportedMark { is_missing: false, ..mark }),
            Some(ListedMark::Newest(at)) => Some(ReportedMark { agent_id, at, is_missing: false }),
            Some(ListedMark::RolledBack) => {
                self.mark.map(|mark| ReportedMark { is_missing: true, ..mark })
            }
            None => self.mark,
        };
    }
}

impl State {
    /// The mark that the agent of a copy has to have.
    pub(in crate::volumes) fn expected_mark(
        &self,
        node: &NodeName,
        copy: &VolumeCopy,
    ) -> Option<CopyMark> {
        let mark = copy.mark?;
        let is_own = self.node(node).is_some_and(|node| node.agent_id == mark.agent_id);
        Some(CopyMark { at: mark.at, is_own })
    }

    /// Compares the marks that a node has listed, oldest first, with the record of the copy.
    pub fn compare_marks(&self, id: &VolumeId, copy: &CopyId, marks: &[u64]) -> Option<ListedMark> {
        if let Some(known) = self.volumes.get(id).and_then(|volume| volume.copies.get(copy))
            && let Some(mark) = self.expected_mark(&copy.node, known)
            // Newer marks of a task that still runs must not end the wait.
            && (mark.is_missing_from(marks) || (known.lacks_mark() && !marks.contains(&mark.at)))
        {
            return Some(ListedMark::RolledBack);
        }
        marks.last().copied().map(ListedMark::Newest)
    }
}

impl ApplyContext<'_> {
    /// Gives a copy the mark of the contents that it has just got, in place of any earlier one.
    pub(in crate::volumes) fn replace_mark(
        &mut self,
        id: &VolumeId,
        copy: &CopyId,
        mark: Option<ListedMark>,
    ) {
        let agent_id = self.state.node(&copy.node).map(|node| node.agent_id);
        let Some(known) = self.state.volumes.copy_mut(id, copy) else { return };
        known.mark = match (agent_id, mark) {
            (Some(agent_id), Some(ListedMark::Newest(at))) => {
                Some(ReportedMark { agent_id, at, is_missing: false })
            }
            _ => None,
        };
    }
}
