//! The host paths and anonymous volumes that a backup saves, as copies under their `MountName`.

use std::collections::{BTreeMap, BTreeSet};

use super::BackupSource;
use crate::model::backups::{BackupPlan, BackupScope, MountName};
use crate::model::jobs::allocation::AllocStatus;
use crate::model::jobs::job::{JobKind, TaskSpec};
use crate::model::name::{JobId, NodeName};
use crate::model::volumes::data::DataMount;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::state::format::Rule;
use crate::state::volumes::{CopyId, VolumeCopy};
use crate::state::{Job, State};

/// A mount of a task of a replica, on a node.
type ReplicaMount<'s> = (u32, &'s NodeName, &'s TaskSpec, DataMount);

impl State {
    /// Those in which agents have found data.
    fn reported_mounts<'s>(&'s self, job: &'s Job) -> Vec<ReplicaMount<'s>> {
        let mut all = Vec::new();
        for (index, home) in self.data_homes(job) {
            for (name, mount) in &home.mounts {
                let mut tasks = job.spec().all_tasks().filter(|task| task.keeps_data(mount));
                let task = tasks.find(|task| !mount.is_anonymous() || task.name == *name);
                all.extend(task.map(|task| (index, &home.node, task, mount.clone())));
            }
        }
        all
    }

    /// Those of running tasks that no agent has looked at, as none before 0.6.0 does. A run asks it.
    fn unreported_mounts<'s>(&'s self, id: &'s JobId, job: &'s Job) -> Vec<ReplicaMount<'s>> {
        let mut all = Vec::new();
        let is_service = matches!(job.spec().kind, JobKind::Service { .. });
        for alloc in self.live_of(id).filter(|it| is_service && it.status == AllocStatus::Running) {
            for task in self.spec_of(alloc).map_or(&[][..], |spec| &spec.tasks) {
                let known = alloc.tasks.get(&task.name).filter(|known| {
                    known.data.is_none() && (task.legacy_environment.is_none() || task.is_compose())
                });
                let Some(known) = known else { continue };
                let declared = known.image.as_ref().map_or(&[][..], |it| &it.config.volumes);
                let targets = task.anonymous_volumes(declared);
                let targets = targets.filter(|target| task.keeps_anonymous(target));
                let mounts = targets.map(|target| DataMount::Anonymous(target.to_owned()));
                let paths = task.host_data_paths().map(|path| DataMount::HostPath(path.to_owned()));
                all.extend(mounts.chain(paths).map(|it| (alloc.index, &alloc.node, task, it)));
            }
        }
        all
    }

    /// The host paths and anonymous volumes of these jobs, each once for a node.
    pub fn mount_sources<'s>(
        &'s self,
        jobs: impl Iterator<Item = (&'s JobId, &'s Job)>,
    ) -> Vec<BackupSource> {
        let mut all = BTreeMap::new();
        for (id, job) in jobs.filter(|(_, job)| !job.purged && self.has(Rule::DataStamps)) {
            let mounts = [self.reported_mounts(job), self.unreported_mounts(id, job)];
            for (index, node, task, mount) in mounts.into_iter().flatten() {
                let name = MountName::of(job.spec(), index, &task.name, &mount);
                let source = all.entry((name.to_string(), node)).or_insert_with(|| {
                    let mut record = VolumeCopy::default();
                    record.identity = VolumeIdentity::assigned(&name.series(id, index));
                    BackupSource {
                        volume: VolumeId {
                            name: name.to_string(),
                            is_process: task.image().is_none(),
                        },
                        copy: CopyId { node: node.clone(), number: 0 },
                        record,
                        project: id.project.clone(),
                        writers: BTreeSet::new(),
                    }
                });
                source.writers.insert((id.clone(), index));
            }
        }
        for source in all.values_mut() {
            let series = source.record.series().unwrap_or_default();
            let saved = self.backup_plans.all().filter_map(|plan| plan.mounts.get(series));
            source.record.backup = saved.max_by_key(|last| last.at).cloned().map(Into::into);
        }
        all.into_values().collect()
    }

    /// Those in a backup's scope, also the excluded ones.
    pub(super) fn mounts_in_scope(&self, plan: &BackupPlan) -> Vec<BackupSource> {
        let previews = self.preview_parents();
        let jobs = self.jobs().filter(|(id, _)| match plan.spec.scope {
            BackupScope::Project => id.project == plan.id.project,
            BackupScope::AllProjects => !previews.contains_key(&Some(&id.project)),
            BackupScope::Cluster => false,
        });
        let mut all = self.mount_sources(jobs.map(|(id, job)| (id, &**job)));
        let named = &plan.spec.volumes;
        all.retain(|one| named.is_empty() || named.contains(&one.volume.name));
        all
    }
}
