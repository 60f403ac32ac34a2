//! Releases: several jobs are submitted in one log entry, those that leave are stopped last, and
//! the whole can be undone.
//!
//! There is no lock and no queue. The progress of a release is derived from its jobs (`status`), so
//! that commands for single jobs need not know of it. The planner proposes its end, and apply decides
//! that again. Start at `submit`. `members` has the application of a release, `undo_policy` what the
//! cluster undoes by itself, and `scheduled` what workflows run meanwhile.

mod deferred;
mod end;
mod members;
mod removals;
mod return_to;
mod rollback;
mod scheduled;
mod status;
mod submit;
mod table;
mod undo;
mod undo_policy;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::status::{ReleaseDecision, ReleaseStatus, ReleasedJobStatus};
pub use self::submit::{ReleaseReply, ReleaseSubmission, ReleasedVersion};
pub use self::table::ReleaseTable;
pub use self::undo::{Undo, UndoPlan, UndoRefusal, UndoTarget};
use crate::format::{FORMAT_MIN, Rule};
use crate::machine::table::Change;
use crate::model::deployments::release::{ReleaseId, RemovalCause};
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobName, ProjectName};
use crate::{ApplyContext, Command, Rejected, Reply, State};

/// A change of releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseChange {
    /// Submits all jobs or none, and makes a release in each project in which that changes something.
    Submit(ReleaseSubmission),
    /// Stops jobs that leave with an open release before its end, since their successors need that.
    /// A job whose return was deferred returns instead.
    Remove { release: ReleaseId, jobs: BTreeMap<JobName, RemovalCause> },
    /// Carries out the [decision](ReleaseDecision) on a release, if there is one.
    End(ReleaseId),
    /// Reverses what a release has changed, as a new release.
    Undo { release: ReleaseId, except: BTreeSet<JobName>, by: String },
    /// Returns the application of a release to its versions, as a new release.
    Return { release: ReleaseId, except: BTreeSet<JobName>, by: String },
}

impl ReleaseChange {
    /// The jobs that it defines.
    pub fn specs(&self) -> &[Arc<JobSpec>] {
        match self {
            Self::Submit(submission) => &submission.specs,
            Self::Remove { .. } | Self::End(_) | Self::Undo { .. } | Self::Return { .. } => &[],
        }
    }

    /// Its project; of a submission, that of the first job.
    pub fn project(&self) -> Option<&ProjectName> {
        match self {
            Self::Submit(submission) => submission.projects().next(),
            Self::Remove { release, .. }
            | Self::End(release)
            | Self::Undo { release, .. }
            | Self::Return { release, .. } => Some(&release.project),
        }
    }

    /// Without what a retry determines again: the changes of images.
    pub(crate) fn without_image_updates(&self) -> Self {
        let mut change = self.clone();
        if let Self::Submit(submission) = &mut change {
            for spec in submission.specs.iter_mut().filter(|spec| spec.image_update.is_some()) {
                Arc::make_mut(spec).image_update = None;
            }
        }
        change
    }
}

impl From<ReleaseChange> for Command {
    fn from(change: ReleaseChange) -> Self {
        Self::ChangeRelease(Box::new(change))
    }
}

impl Change for ReleaseChange {
    fn name(&self) -> &'static str {
        "change_release"
    }

    fn format(&self) -> u32 {
        let is_new = match self {
            Self::Submit(one) => {
                one.undoes_by_default || one.checkout.is_some() || !one.built.is_empty()
            }
            Self::Return { .. } => true,
            Self::Remove { .. } | Self::End(_) | Self::Undo { .. } => false,
        };
        if is_new { Rule::WholeReleases.format() } else { FORMAT_MIN }
    }

    fn base_work(&self, _: &State) -> u64 {
        0
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        match self {
            Self::Submit(submission) => return context.submit_release(submission),
            Self::Undo { release, except, by } => {
                return context.undo_release(&context.state.undo_of(release)?, except, by);
            }
            Self::Return { release, except, by } => {
                let undo = context.state.return_to(release, except, &context.work)?;
                return context.undo_release(&undo, except, by);
            }
            Self::Remove { release, jobs } => context.remove_early(release, jobs),
            Self::End(release) => context.end_release(release),
        }
        Ok(Reply::Done)
    }
}

impl State {
    pub fn releases(&self) -> &ReleaseTable {
        &self.releases
    }

    /// The caller for whom the planner proposes a command of a release.
    pub(crate) fn release_maker(&self, command: &Command) -> Option<String> {
        let Command::ChangeRelease(change) = command else { return None };
        match &**change {
            ReleaseChange::Remove { release, .. } | ReleaseChange::End(release) => {
                Some(self.releases.get(release)?.by.clone())
            }
            ReleaseChange::Submit(_)
            | ReleaseChange::Undo { .. }
            | ReleaseChange::Return { .. } => None,
        }
    }
}
