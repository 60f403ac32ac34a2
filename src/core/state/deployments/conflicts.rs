//! What the running jobs and their data forbid of new versions, beside the rules for a single job.
//! `query/admission` refuses requests by these, and `apply` an automatic undo.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::{JobSpec, SharedNetwork};
use crate::model::name::{JobId, NetworkName};
use crate::model::projects::ownership::ClusterName;
use crate::state::State;
use crate::state::format::Rule;
use crate::state::volumes::{DataLoss, OlderVolume};

/// New settings of a Compose network that is in use. An agent recreates a network only while it is
/// empty.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("network {key} has a new value of {setting}")]
pub struct NetworkConflict {
    /// Its name in the file.
    pub key: NetworkName,
    pub setting: &'static str,
    /// A job that has the new settings.
    pub job: JobId,
    /// The jobs that run in it.
    pub members: BTreeSet<JobId>,
}

impl NetworkConflict {
    /// The command that empties the network.
    pub fn stop_command(&self) -> String {
        let members = Vec::from_iter(self.members.iter().map(|id| id.name.as_str()));
        format!("orch stop --wait {} -p {}", members.join(" "), self.job.project)
    }
}

/// Why jobs can't return to earlier versions without an operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReturnConflict {
    #[error("{0}, but is in use; stop its services first: {stop}", stop = .0.stop_command())]
    Network(NetworkConflict),
    #[error("{0}")]
    EmptyVolume(Box<DataLoss>),
    #[error("{}", .0.refusal())]
    OlderVolume(Box<OlderVolume>),
}

fn networks(job: &JobSpec) -> impl Iterator<Item = (ClusterName, &NetworkName, &SharedNetwork)> {
    let all = job.tasks.iter().flat_map(|task| &task.options.networks);
    all.map(|(key, network)| (ClusterName::network(&job.project, key, network), key, network))
}

fn declares(job: &JobSpec, network: &SharedNetwork) -> bool {
    job.labels.contains_key(COMPOSE_SERVICE_LABEL) && network.external.is_none()
}

fn changed_setting(old: &SharedNetwork, new: &SharedNetwork) -> Option<&'static str> {
    (new.cluster != old.cluster).then_some("scope").or(new.changed_setting(old))
}

/// Whether the next version of a job declares one of its networks with other settings.
pub(super) fn changes_network(old: &JobSpec, new: &JobSpec) -> bool {
    networks(new).filter(|(_, _, network)| declares(new, network)).any(|(name, _, new)| {
        networks(old).any(|(known, _, old)| known == name && changed_setting(old, new).is_some())
    })
}

impl State {
    /// The networks that `jobs` declare with other settings than the jobs that run in them. Those
    /// that are `ignored` count as stopped.
    pub fn network_conflicts(
        &self,
        jobs: &[&JobSpec],
        ignored: &dyn Fn(&JobId) -> bool,
    ) -> Vec<NetworkConflict> {
        let mut wanted = BTreeMap::new();
        for job in jobs {
            let declared = networks(job).filter(|(_, _, network)| declares(job, network));
            wanted.extend(declared.map(|(name, key, network)| (name, (*job, key, network))));
        }
        let projects = BTreeSet::from_iter(wanted.values().map(|(job, ..)| &job.project));
        let mut members = BTreeMap::<ClusterName, BTreeSet<JobId>>::new();
        let mut changed = BTreeMap::new();
        for (id, stored) in projects.into_iter().flat_map(|project| self.jobs_of(project)) {
            if (!stored.active() && self.live_count(id) == 0) || ignored(id) {
                continue;
            }
            for (name, _, old) in networks(stored.spec()) {
                let Some(&(job, key, new)) = wanted.get(&name) else { continue };
                if let Some(setting) = changed_setting(old, new)
                    && declares(stored.spec(), old)
                {
                    changed.insert(name.clone(), (job.id(), key.clone(), setting));
                }
                members.entry(name).or_default().insert(id.clone());
            }
        }
        let conflict = |(name, (job, key, setting))| {
            let members = members.remove(&name).unwrap_or_default();
            NetworkConflict { key, setting, job, members }
        };
        changed.into_iter().map(conflict).collect()
    }

    /// The first conflict of a rollback or an undo. An earlier version may do without a volume that
    /// was added since, but must not get an empty or older one in place of one with data.
    pub fn return_conflict(
        &self,
        jobs: &[&JobSpec],
        accepts_empty: bool,
    ) -> Option<ReturnConflict> {
        let returning = BTreeSet::from_iter(jobs.iter().map(|job| job.id()));
        let has_not_joined = |id: &JobId| returning.contains(id) && self.live_count(id) == 0;
        if let Some(conflict) = self.network_conflicts(jobs, &has_not_joined).into_iter().next() {
            return Some(ReturnConflict::Network(conflict));
        }
        if let Some(older) = jobs.iter().find_map(|job| self.older_volume(job)) {
            return Some(ReturnConflict::OlderVolume(Box::new(older)));
        }
        if accepts_empty {
            return None;
        }
        let mut losses = jobs.iter().flat_map(|job| self.data_left_by(job));
        losses.find(|loss| loss.bars_return).map(|loss| ReturnConflict::EmptyVolume(Box::new(loss)))
    }

    /// The name or path of the data that keeps a job from being reverted to this version.
    pub(super) fn data_barring_revert(&self, spec: &JobSpec) -> Option<String> {
        self.older_volume(spec).map(|older| older.left).or_else(|| {
            let losses = self.has(Rule::DataStamps).then(|| self.data_left_by(spec))?;
            losses.iter().find(|loss| loss.bars_return).map(|loss| loss.old.name().to_owned())
        })
    }
}
