//! Decides from the state and a volume's labels which project it belongs to, and which jobs use it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::control::{Caller, Context, Problem, blocking};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::backups::MountName;
use crate::model::jobs::job::{JobKind, JobSpec, MountOptions, VolumeSource};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::model::volumes::moves::InactiveStatus;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::query;
use crate::rpc::v1::EngineVolume;
use crate::state::State;
use crate::state::volumes::{CopyId, CopyState, CopyStatus, job_in_words};
use crate::view::volumes::volume::{VolumeRow, isolated_parts, matches_name};

/// How jobs declare a named volume.
#[derive(Debug, Default)]
struct VolumeDeclaration {
    jobs: BTreeSet<JobId>,
    has_driver: bool,
    is_process: bool,
}

/// The named volumes of the kept versions of all jobs, by their name in the engine.
#[derive(Debug)]
pub(crate) struct VolumeCatalog {
    pub(crate) state: Arc<State>,
    declared: BTreeMap<String, VolumeDeclaration>,
}

/// A job's named volumes, each with whether it has a driver or options.
fn volumes_of<'s>(
    state: &State,
    spec: &'s JobSpec,
) -> impl Iterator<Item = (VolumeId, bool)> + use<'s> {
    let is_isolated = state.projects().get(&spec.project).is_some_and(|one| one.settings.isolate);
    let mounts = spec.all_tasks().flat_map(|task| task.volumes.iter().map(move |one| (task, one)));
    mounts.filter_map(move |(task, mount)| {
        let id = task.volume_of(mount, is_isolated.then_some(&spec.project))?;
        Some((id, task.options.mounts.get(&mount.target).is_some_and(MountOptions::has_driver)))
    })
}

/// The name that jobs have for a copy.
pub(super) fn base_name(copy: &str) -> String {
    VolumeId::of_copy(copy, false).0.name
}

/// The volume and the copy that a node lists.
pub(super) fn copy_of(volume: &EngineVolume, node: &NodeName) -> (VolumeId, CopyId) {
    let (id, number) = VolumeId::of_copy(&volume.name, volume.process);
    (id, CopyId { node: node.clone(), number })
}

/// The node and specification of each kept task of a framework; empty for other jobs.
fn framework_tasks<'s>(
    state: &'s State,
    id: &JobId,
) -> impl Iterator<Item = (&'s NodeName, &'s JobSpec)> + use<'s> {
    let allocs = state.frameworks().of_job(id).map(|_| state.allocs_of(id));
    allocs.into_iter().flatten().filter_map(|alloc| Some((&alloc.node, alloc.own_spec.as_deref()?)))
}

/// Whether a caller could assign any name to a project.
pub(super) fn may_claim(caller: &Caller) -> bool {
    caller.may(Permission::new(Verb::Write, Kind::Project), None)
}

impl VolumeCatalog {
    pub(crate) async fn read(context: &Context) -> Result<Self, Problem> {
        let state = context.newest().await?.state;
        blocking(context, move || {
            let mut declared = BTreeMap::<_, VolumeDeclaration>::new();
            for (id, job) in state.jobs() {
                let versions = job.versions.iter().map(|one| &*one.spec);
                let specs = versions.chain(framework_tasks(&state, id).map(|(_, spec)| spec));
                for (volume, has_driver) in specs.flat_map(|spec| volumes_of(&state, spec)) {
                    let declaration = declared.entry(volume.name).or_default();
                    declaration.is_process = volume.is_process;
                    declaration.jobs.insert(id.clone());
                    declaration.has_driver = has_driver;
                }
            }
            Self { state, declared }
        })
        .await
    }

    fn jobs(&self, name: &str) -> impl Iterator<Item = &JobId> + use<'_> {
        self.declared.get(&base_name(name)).into_iter().flat_map(|one| &one.jobs)
    }

    pub(super) fn has_driver(&self, name: &str) -> bool {
        self.declared.get(name).is_some_and(|one| one.has_driver)
    }

    /// Whether a volume that a node does not have would be that of processes.
    pub(super) fn is_process(&self, name: &str) -> bool {
        let is_recorded =
            |is_process| self.state.volumes().get(&VolumeId::of_copy(name, is_process).0).is_some();
        self.declared
            .get(&base_name(name))
            .map_or(is_recorded(true) && !is_recorded(false), |one| one.is_process)
    }

    /// The copies that the state has of a node, as that would list them.
    pub(super) fn recorded(&self, node: &NodeName) -> Vec<EngineVolume> {
        let each = self.state.volumes().on(node).flat_map(|(id, volume)| {
            let copies = volume.on(node).filter(|(copy, known)| {
                known.status != CopyStatus::New || volume.is_assigned(copy)
            });
            copies.map(|(copy, known)| EngineVolume {
                name: id.copy_name(copy.number),
                size: known.size,
                of_cluster: true,
                owner: volume.project.to_string(),
                creator: volume.project.to_string(),
                process: id.is_process,
                ..EngineVolume::default()
            })
        });
        each.collect()
    }

    /// Whether a listed volume is another than the recorded one, even if the leader has not noticed.
    pub(super) fn is_replaced(&self, volume: &EngineVolume, node: &NodeName) -> bool {
        let (id, copy) = copy_of(volume, node);
        let known = self.state.volumes().get(&id).and_then(|one| one.copies.get(&copy));
        let inactive = self.state.volumes().inactive_copy(node, &id.copy(copy.number));
        let found = VolumeIdentity(volume.identity.clone());
        let stamp = volume.found_stamp();
        known.is_some_and(|it| it.is_replaced_by(&found) || it.is_lacking_in(stamp.as_ref()))
            || inactive.is_some_and(|known| known.identity.differs_from(&found))
            || self.state.stamped_mounts_on(node).any(|(name, known)| {
                known.stamp.mismatch().is_some()
                    && matches!(MountName::parse(name), Some(MountName::Anonymous { job, index, target, .. })
                        if job.to_string() == volume.job
                            && Some(index) == volume.replica
                            && target == volume.target)
            })
    }

    /// Whether it is an older state of a recorded copy that no replica has.
    pub(super) fn is_older_and_unused(&self, volume: &EngineVolume, node: &NodeName) -> bool {
        let (id, copy) = copy_of(volume, node);
        let known = self.state.volumes().get(&id).and_then(|one| one.copies.get(&copy));
        let found = VolumeIdentity(volume.identity.clone());
        let stamp = volume.found_stamp().filter(|found| found.stamp().is_some());
        known.is_some_and(|known| {
            (known.is_rolled_back() || known.is_lacking_in(stamp.as_ref()))
                && self.state.volumes().get(&id).is_some_and(|record| record.is_unused(&copy))
                && !known.identity.differs_from(&found)
        })
    }

    /// Whether a job of the project has the name, or the project has claimed it.
    pub(super) fn is_known_to(&self, name: &str, project: &ProjectName) -> bool {
        let name = &base_name(name);
        if self.state.ownership().is_active() && isolated_parts(name).is_none() {
            self.owner(name).as_ref() == Some(project)
        } else {
            self.jobs(name).any(|job| job.project == *project)
        }
    }

    /// The engine's name for the volume that a project's files call `typed`.
    pub(crate) fn resolve(&self, typed: &str, project: &ProjectName) -> String {
        let mut names = std::iter::once(typed).chain(self.declared.keys().map(String::as_str));
        let found = names.find(|name| {
            matches_name(name, project.as_str(), typed) && self.is_known_to(name, project)
        });
        found.unwrap_or(typed).to_owned()
    }

    /// The project that owns a name.
    pub(super) fn owner(&self, name: &str) -> Option<ProjectName> {
        let name = &base_name(name);
        match isolated_parts(name) {
            Some((project, _)) => project.parse().ok(),
            None => Some(
                self.state
                    .ownership()
                    .get(&ClusterName::new(NameKind::Volume, name))?
                    .owner
                    .clone(),
            ),
        }
    }

    /// The project of a volume; none if it is not the cluster's, or hidden from the caller.
    pub(super) fn project_of(&self, volume: &EngineVolume, caller: &Caller) -> Option<ProjectName> {
        let label = |text: &str| if volume.of_cluster { text.parse().ok() } else { None };
        if !volume.job.is_empty() {
            return label(&volume.owner);
        }
        let ownership = self.state.ownership();
        let name = &base_name(&volume.name);
        // The directory of a process has no label of its owner.
        let maker = if volume.process { &volume.creator } else { &volume.owner };
        // As for tasks, owning a name gives no access to a volume that was made for others.
        let is_included =
            ownership.get(&ClusterName::new(NameKind::Volume, name)).is_none_or(|claim| {
                claim.includes_existing
                    || claim.owner.as_str() == maker
                    || (volume.process && self.jobs(name).any(|job| job.project == claim.owner))
            });
        let owner = if is_included { self.owner(name) } else { None };
        if owner.is_some() || (ownership.is_active() && !may_claim(caller)) {
            return owner;
        }
        let record = self.state.volumes().get(&VolumeId::of_copy(name, volume.process).0);
        let creator = label(&volume.creator).or_else(|| record.map(|one| one.project.clone()));
        let mut projects = self.jobs(name).map(|job| &job.project);
        let first = self.jobs(name).next().map(|job| job.project.clone());
        if projects.any(|one| Some(one) == creator.as_ref()) { creator } else { first.or(creator) }
    }

    /// The jobs that have a volume on a node, each with whether it needs it now.
    pub(super) fn users(&self, volume: &EngineVolume, node: &NodeName) -> Vec<(JobId, bool)> {
        let state = &self.state;
        let anonymous: Option<JobId> = volume.job.parse().ok();
        let (own, copy) = copy_of(volume, node);
        if state.volumes().inactive_copy(node, &own.copy(copy.number)).is_some() {
            return Vec::new();
        }
        let record = state.volumes().get(&own);
        // Another mount at its path has taken the place of an anonymous volume.
        let is_replaced = |spec: &JobSpec| {
            spec.tasks.iter().flat_map(|task| &task.volumes).any(|mount| {
                mount.source != VolumeSource::Own
                    && mount.target.trim_end_matches('/') == volume.target
            })
        };
        let mounts = |spec: &JobSpec, index: u32| match anonymous {
            Some(_) => volume.replica == Some(index) && !is_replaced(spec),
            None => volumes_of(state, spec).any(|(id, _)| id == own),
        };
        let user = |id: &JobId| {
            let job = state.job(id)?;
            let allocs = state.allocs_on(node).filter(|alloc| {
                alloc.job == *id
                    && state.spec_of(alloc).is_some_and(|one| mounts(one, alloc.index))
                    && alloc.grant_of(&own).is_none_or(|grant| grant.number == copy.number)
            });
            // Between two attempts, a replica has no allocation.
            let restarts = job.active() && job.spec().kind != JobKind::Workflow;
            let homes = job.homes.iter().filter(|(_, home)| *home == node && record.is_none());
            let replicas = record
                .and_then(|one| one.users.get(id))
                .into_iter()
                .flat_map(|user| &user.replicas);
            let replicas = replicas.filter(|(_, one)| **one == copy).map(|(index, _)| index);
            let homes = homes
                .map(|(index, _)| index)
                .chain(replicas)
                .filter(|index| mounts(job.spec(), **index));
            let homes = homes.map(|index| restarts && *index < job.replicas());
            let needs = allocs.map(|alloc| !alloc.ended()).chain(homes).max();
            Some((id.clone(), needs.or(anonymous.as_ref().map(|_| false))?))
        };
        anonymous.iter().chain(self.jobs(&volume.name)).filter_map(user).collect()
    }

    /// Whether the state has a copy of containers under a name, even if that is gone.
    pub(super) fn has_container_record(&self, name: &str, node: &NodeName) -> bool {
        let (id, number) = VolumeId::of_copy(name, false);
        let copy = CopyId { node: node.clone(), number };
        self.state.volumes().get(&id).is_some_and(|volume| volume.copies.contains_key(&copy))
    }

    /// What the removal of a copy would lose. `project` is that of the reader.
    pub(super) fn removal_warning(
        &self,
        volume: &EngineVolume,
        node: &NodeName,
        project: &ProjectName,
    ) -> Option<String> {
        let all =
            [self.last_copy_warning(volume, node), self.next_run_warning(volume, node, project)];
        all.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
    }

    /// The warning for a copy whose data no other node has. There is none for one in use, whose
    /// removal is refused.
    fn last_copy_warning(&self, volume: &EngineVolume, node: &NodeName) -> Option<String> {
        let state = &self.state;
        let (id, copy) = copy_of(volume, node);
        let record = state.volumes().get(&id);
        let known = record.and_then(|record| record.copies.get(&copy));
        let inactive = state.volumes().inactive_copy(node, &id.copy(copy.number));
        let has_no_data = known
            .is_some_and(|it| it.is_disposable || it.status == CopyStatus::Missing)
            || inactive.is_some_and(|it| !matches!(it.status, InactiveStatus::Outdated { .. }))
            || state.node(node).is_none();
        let is_in_use = volume.mounted || self.users(volume, node).iter().any(|(_, needs)| *needs);
        // A move of anonymous volumes leaves no record of the new copy.
        let has_moved =
            inactive.and_then(|it| it.replica.as_ref()).is_some_and(|((job, index), _)| {
                let home = state.job(job).and_then(|job| job.volume_nodes.get(index));
                home.is_some_and(|home| {
                    state.node(home).is_some_and(|it| it.state == NodeState::Ready)
                })
            });
        // Any other copy has older data than a current one, or that of another replica.
        let is_current =
            state.state_of_copy(node, &id.copy(copy.number)) == Some(CopyState::Current);
        let has_other = record.is_some_and(|record| {
            record.kept_copies().any(|(other, _)| *other != copy && state.is_at_hand(record, other))
        });
        let is_needed = is_current && record.is_some_and(|record| record.is_assigned(&copy));
        if has_no_data || is_in_use || has_moved || (has_other && !is_needed) || volume.has_driver {
            return None;
        }
        let has_older = state.volumes().inactive_copies().any(|(at, named, _)| {
            at != node
                && CopyId::parse(named, at).0 == id
                && state.volumes().outdated_copy(at, named).is_some()
        });
        let what = if (has_older || has_other) && inactive.is_none() {
            "its newest data"
        } else {
            "its data"
        };
        let backup = match known.and_then(|known| known.backup.as_ref()) {
            Some(last) => format!(", whose last backup is of {}", last.at.to_rfc3339()),
            None => String::new(),
        };
        Some(format!("volume {} on {node} is the last copy of {what}{backup}", volume.name))
    }

    /// What the removal of a copy does to the next run of a job: a scheduled one that mounts it, or
    /// any that would then get another copy.
    fn next_run_warning(
        &self,
        volume: &EngineVolume,
        node: &NodeName,
        project: &ProjectName,
    ) -> Option<String> {
        let state = &self.state;
        let (id, copy) = copy_of(volume, node);
        let record = state.volumes().get(&id);
        let known = record.and_then(|record| record.copies.get(&copy));
        if known.is_some_and(|known| known.is_disposable)
            || state.volumes().inactive_copy(node, &id.copy(copy.number)).is_some()
        {
            return None;
        }
        let name = &volume.name;
        if let Some(source) = record.and_then(|record| record.sender_of(&copy)) {
            return Some(format!(
                "volume {name} on {node} may have the newest data, since a move has sent it there; \
                 after its removal, the next run can get the copy on {}, which may be older",
                source.node
            ));
        }
        let has_runs = |job: &&JobId| {
            state.job(job).is_some_and(|job| {
                job.active()
                    && job.spec().kind == JobKind::Workflow
                    && volumes_of(state, job.spec()).any(|(one, _)| one == id)
            })
        };
        let Some(record) = record.filter(|one| one.kept_copies().any(|(other, _)| *other != copy))
        else {
            let job = job_in_words(self.jobs(name).find(has_runs)?, project);
            return Some(format!(
                "{job} mounts volume {name} in its runs; after the removal on {node}, its next run \
                 starts without that data"
            ));
        };
        record.users.iter().filter(|(_, user)| user.has(&copy)).find_map(|(job, user)| {
            let (other, _) =
                record.kept_copies().find(|(other, known)| !known.is_gone() && !user.has(other))?;
            Some(format!(
                "volume {name} on {node} is the current copy of {}; after its removal, the next run \
                 can get the copy on {}, which may be older",
                job_in_words(job, project),
                other.node
            ))
        })
    }

    /// The nodes on which jobs have the named volumes that are `wanted`, by name and project.
    pub(super) fn nodes_with(
        &self,
        wanted: impl Fn(&str, &ProjectName) -> bool,
    ) -> BTreeSet<&NodeName> {
        let mut nodes = BTreeSet::new();
        for (id, job) in self.state.jobs() {
            // Anonymous volumes have no name in the state.
            if wanted("", &id.project) {
                nodes.extend(job.volume_nodes.values());
            }
            for (node, spec) in framework_tasks(&self.state, id) {
                if volumes_of(&self.state, spec).any(|(one, _)| wanted(&one.name, &id.project)) {
                    nodes.insert(node);
                }
            }
            if volumes_of(&self.state, job.spec()).any(|(one, _)| wanted(&one.name, &id.project)) {
                if self.state.keeps_homes(job.spec()) {
                    nodes.extend(job.homes.values());
                }
                nodes.extend(self.state.live_of(id).map(|one| &one.node));
            }
        }
        for (id, volume) in self.state.volumes().all() {
            let copies = volume.kept_copies().map(|(copy, _)| copy);
            let copies = copies.filter(|copy| wanted(&id.copy_name(copy.number), &volume.project));
            nodes.extend(copies.map(|copy| &copy.node));
        }
        nodes
    }

    pub(super) fn row(
        &self,
        volume: EngineVolume,
        node: &NodeName,
        project: &ProjectName,
        caller: &Caller,
    ) -> Option<VolumeRow> {
        let users = self.users(&volume, node);
        // Several agents may share an engine.
        let is_elsewhere = volume.of_cluster
            && volume.node.parse().is_ok_and(|own| own != *node && self.state.node(&own).is_some());
        let (id, copy) = copy_of(&volume, node);
        if is_elsewhere && (users.is_empty() || !volume.job.is_empty()) {
            return None;
        }
        let read = Permission::new(Verb::Read, Kind::Job);
        let visible = users.iter().filter(|(job, _)| caller.may(read, Some(&job.project)));
        let used_by_runs = users.iter().filter_map(|(job, _)| self.state.job(job)).any(|job| {
            job.active()
                && job.spec().kind == JobKind::Workflow
                && volumes_of(&self.state, job.spec()).any(|(one, _)| one == id)
        });
        let record = query::volumes::records::record(&self.state, &id, &copy, &|job| {
            caller.may(read, Some(&job.project))
        });
        Some(VolumeRow {
            used_by_runs,
            removal_warning: self.removal_warning(&volume, node, project),
            process: volume.process,
            record,
            name: volume.name,
            project: project.to_string(),
            node: node.to_string(),
            size: volume.size,
            used_by: visible.map(|(job, _)| job.to_string()).collect(),
            in_use: volume.mounted || users.iter().any(|(_, needs)| *needs),
            replica: volume.replica,
            target: Some(volume.target).filter(|target| !target.is_empty()),
        })
    }
}
