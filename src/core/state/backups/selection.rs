//! Which copies of volumes a backup saves, and which of them at the same moment.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::backups::{
    BackupPlan, BackupScope, VolumeException, is_mount_name, saved_directory,
};
use crate::model::name::{JobId, ProjectName};
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::model::projects::project::ISOLATED_VOLUME;
use crate::model::volumes::volume::VolumeId;
use crate::state::State;
use crate::state::volumes::{CopyId, CopyStatus, Volume, VolumeCopy};

#[derive(Debug, Clone)]
pub struct BackupSource {
    pub volume: VolumeId,
    pub copy: CopyId,
    pub record: VolumeCopy,
    pub project: ProjectName,
    /// The replicas that write to it.
    pub writers: BTreeSet<(JobId, u32)>,
}

impl BackupSource {
    /// Its name on its node.
    pub fn name(&self) -> String {
        self.volume.copy_name(self.copy.number)
    }

    /// Whether it is a host path or an anonymous volume, of whose `record` only the series and the
    /// last backup are set.
    pub fn is_mount(&self) -> bool {
        is_mount_name(&self.volume.name)
    }
}

impl Volume {
    /// The series in which a copy is saved. Records from before format 5 can give several copies the
    /// same one, and only the copy that has continued with the replicas keeps that.
    pub fn series_to_save(&self, id: &CopyId) -> Option<String> {
        let own = self.copies.get(id)?.series()?;
        let sharing = self.copies.iter().filter(|(_, known)| known.series() == Some(own));
        let (owner, _) = sharing.max_by_key(|(copy, known)| {
            (self.is_assigned(copy), !known.has_returned, known.identity.id() != Some(own))
        })?;
        Some(if owner == id { own.to_owned() } else { format!("{own}-{}-{}", id.node, id.number) })
    }
}

impl State {
    /// None: its project was deleted, or it was restored under a name that no job has.
    fn volume_owner(
        &self,
        id: &VolumeId,
        volume: &Volume,
        asking: &ProjectName,
    ) -> Option<ProjectName> {
        match id.name.strip_prefix(ISOLATED_VOLUME).and_then(|rest| rest.split_once('.')) {
            Some((project, _)) => project.parse().ok(),
            None if self.ownership().is_active() => {
                let claim = self.ownership().get(&ClusterName::new(NameKind::Volume, &id.name));
                claim.map(|claim| claim.owner.clone())
            }
            // Any project may use it.
            None if volume.users.keys().any(|job| job.project == *asking) => Some(asking.clone()),
            None => Some(volume.project.clone()),
        }
    }

    /// The series of this cluster and of its copies.
    pub fn current_series(&self) -> BTreeSet<String> {
        let copies = self.volumes.all().flat_map(|(_, volume)| volume.copies.values());
        let series = copies.filter_map(VolumeCopy::series).map(str::to_owned);
        let mounts = self.backup_plans.all().flat_map(|plan| plan.mounts.keys().cloned());
        series.chain(mounts).chain([self.cluster_series()]).collect()
    }

    pub fn cluster_series(&self) -> String {
        format!("{:016x}", self.cluster_id)
    }

    /// The copies in a backup's scope, also those that are gone or excluded.
    pub fn backup_sources(&self, plan: &BackupPlan) -> Vec<BackupSource> {
        let named = &plan.spec.volumes;
        let previews = self.preview_parents();
        let mut all = Vec::new();
        for (id, volume) in self.volumes.all() {
            let owner = self.volume_owner(id, volume, &plan.id.project);
            let is_in_scope = match plan.spec.scope {
                BackupScope::Project => owner.as_ref() == Some(&plan.id.project),
                BackupScope::AllProjects => !previews.contains_key(&owner.as_ref()),
                BackupScope::Cluster => break,
            };
            let copies = volume.copies.iter().filter(|(copy, record)| {
                is_in_scope
                    && (record.status != CopyStatus::New || volume.is_assigned(copy))
                    && if named.is_empty() {
                        !record.is_disposable
                    } else {
                        named.contains(&id.name)
                    }
            });
            let mut writers = BTreeMap::<_, BTreeSet<_>>::new();
            for (job, user) in volume.users.iter().filter(|(_, user)| is_in_scope && user.writes) {
                for (index, copy) in &user.replicas {
                    writers.entry(copy).or_default().insert((job.clone(), *index));
                }
            }
            all.extend(copies.map(|(copy, record)| BackupSource {
                volume: id.clone(),
                copy: copy.clone(),
                record: record.clone(),
                project: owner.clone().unwrap_or_else(|| volume.project.clone()),
                writers: writers.remove(copy).unwrap_or_default(),
            }));
        }
        all.extend(self.mounts_in_scope(plan));
        all
    }

    /// The copies that a backup has to save.
    pub fn included_sources(&self, plan: &BackupPlan) -> Vec<BackupSource> {
        let mut all = self.backup_sources(plan);
        all.retain(|one| !plan.spec.has_exception(&one.volume.name, VolumeException::Excluded));
        all
    }

    /// The same, with one group for each snapshot. A volume that is set to live is alone.
    pub fn backup_groups(&self, plan: &BackupPlan) -> Vec<Vec<BackupSource>> {
        let (live, others): (Vec<_>, Vec<_>) = self
            .included_sources(plan)
            .into_iter()
            .partition(|one| plan.spec.has_exception(&one.volume.name, VolumeException::Live));
        let mut groups = consistency_groups(others);
        groups.extend(live.into_iter().map(|one| vec![one]));
        groups
    }

    /// Whether a backup keeps a volume out of the snapshots of its replica's other volumes.
    pub fn is_saved_apart(&self, volume: &VolumeId, project: &ProjectName) -> bool {
        self.backup_plans().all().any(|plan| {
            (plan.spec.scope == BackupScope::AllProjects || plan.id.project == *project)
                && plan.spec.exceptions.contains_key(&volume.name)
        })
    }
}

/// Groups the copies that have a writer in common, such as a database's data and its log.
pub fn consistency_groups(sources: Vec<BackupSource>) -> Vec<Vec<BackupSource>> {
    let mut by_node = BTreeMap::<_, Vec<Vec<BackupSource>>>::new();
    for source in sources {
        let groups =
            by_node.entry((source.copy.node.clone(), source.volume.is_process)).or_default();
        let joined = groups.extract_if(.., |group| {
            group.iter().any(|it| !it.writers.is_disjoint(&source.writers))
        });
        let mut group = Vec::from_iter(joined.flatten());
        group.push(source);
        group.sort_by_cached_key(|one| saved_directory(&one.name()));
        groups.push(group);
    }
    by_node.into_values().flatten().collect()
}
