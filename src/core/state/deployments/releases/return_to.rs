//! Returns an application to an earlier release: the undo of all that has happened to it since.

use std::collections::{BTreeMap, BTreeSet};

use super::members::share_members;
use super::{Undo, UndoRefusal};
use crate::model::deployments::release::{
    JobRemoval, Release, ReleaseId, ReleasedJob, RemovalCause, RemovalStatus,
};
use crate::model::name::JobName;
use crate::model::values::work::WorkMeter;
use crate::state::State;
use crate::state::machine::cost;

impl State {
    /// The undo that returns to a release.
    ///
    /// # Errors
    /// It was never live, or one of its jobs can't return.
    pub fn return_to(
        &self,
        id: &ReleaseId,
        except: &BTreeSet<JobName>,
        meter: &WorkMeter,
    ) -> Result<Undo, UndoRefusal> {
        let target = self.releases.get(id).ok_or_else(|| UndoRefusal::NotFound(id.clone()))?;
        if target.members.is_empty() {
            return Err(UndoRefusal::NoMembers(id.clone()));
        }
        if !target.has_succeeded() {
            return Err(UndoRefusal::NeverLive(id.clone()));
        }
        let mut since = Release {
            members: target.members.clone(),
            end: target.end,
            ..Release::new(id.clone(), target.at, "")
        };
        let mut undone = Vec::new();
        let all = Vec::from_iter(self.releases.of_project(&id.project));
        for later in all.into_iter().rev().filter(|other| other.id.number > id.number) {
            meter.add_each(later.members.len(), cost::LOOKUP);
            if share_members(later, &since)
                || later.removes.keys().any(|name| since.members.contains_key(name))
            {
                since.members.extend(later.members.clone());
                since.built.extend(later.built.clone());
                undone.push(later.id.clone());
            }
        }
        for name in Vec::from_iter(since.members.keys().cloned()) {
            meter.add(2 * cost::ROW);
            let job = self.job(&id.job(&name)).filter(|job| !job.purged);
            let before = match (target.members.get(&name), self.member_of(target, &name)) {
                (None, _) => None,
                (Some(_), Some((_, then))) => Some(then.version),
                (Some(member), None) if member.is_batch || except.contains(&name) => continue,
                (Some(_), None) if job.is_none() || target.deleted.contains_key(&name) => {
                    return Err(UndoRefusal::Purged(id.job(&name)));
                }
                (Some(member), None) => {
                    return Err(UndoRefusal::VersionGone {
                        job: id.job(&name),
                        version: member.version,
                    });
                }
            };
            let Some(job) = job else { continue };
            let definition = job.definition();
            if job.stopped {
                let status = RemovalStatus::Stopped(RemovalCause::Replaced);
                since.removes.insert(name, JobRemoval { before, definition, status });
            } else {
                since
                    .jobs
                    .insert(name, ReleasedJob { before, after: definition, was_failing: false });
            }
        }
        Ok(Undo { changes: since, undone, returns_to: Some(id.number), remains: BTreeMap::new() })
    }
}
