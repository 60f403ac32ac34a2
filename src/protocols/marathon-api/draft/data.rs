//! Compares the new version of an app or pod with the data that it has.

use std::collections::{BTreeMap, BTreeSet};

use orch_marathon::api::InvalidDefinition;

use super::WriteBuilder;
use crate::model::jobs::job::JobSpec;
use crate::query::admission::{check_data, check_return};
use crate::reply::MarathonError;
use crate::state::JobChange;
use crate::state::mesos::marathon::TargetVersion;

impl WriteBuilder<'_, '_> {
    /// Refuses a version that would start on older data, or on none without `accept_empty=true`.
    pub(super) fn check_data(&self, id: &str, target: &TargetVersion) -> Result<(), MarathonError> {
        let state = self.draft.catalog.state;
        let spec = &*target.spec;
        let accepts_empty = self.draft.call.flag("accept_empty");
        let checked = match target.change {
            JobChange::Scaled | JobChange::Restarted => Ok(()),
            JobChange::RolledBack => check_return(state, &[spec], accepts_empty),
            _ => {
                let jobs = std::slice::from_ref(spec);
                check_data(state, jobs, &BTreeSet::new(), &BTreeMap::new(), accepts_empty).map(drop)
            }
        };
        // Clients take a 409 for a lock, and try again until it is gone.
        checked.map_err(|problem| self.invalid(id, InvalidDefinition::object("/", problem.detail)))
    }

    /// Marathon refused to change persistent volumes, and gave a new app empty ones.
    pub(super) fn warn_of_volumes(&mut self, id: &str, before: Option<&JobSpec>, after: &JobSpec) {
        let state = self.draft.catalog.state;
        let [old, new] = [before, Some(after)].map(|spec| {
            let uses = spec.into_iter().flat_map(|spec| state.volume_uses(spec));
            uses.filter(|one| one.is_per_replica).map(|one| one.id).collect::<BTreeSet<_>>()
        });
        for volume in
            old.symmetric_difference(&new).filter(|one| state.volumes().get(one).is_some())
        {
            let what = if old.contains(volume) {
                "is no longer mounted; its data stays, and returns with its containerPath"
            } else {
                "exists, so the app starts with earlier data; see: orch volume ls"
            };
            self.warnings.push(format!("{id}: persistent volume {} {what}", volume.name));
        }
    }
}
