//! Two writers on one copy of a volume: which of them are refused, which share it, and which wait.

use std::collections::BTreeSet;
use std::path::Path;

use crate::model::jobs::allocation::{AllocStatus, ReportKind};
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::{JobKind, JobSpec, UpdateStrategy};
use crate::model::mesos::marathon::LABEL_ID;
use crate::model::name::{JobId, NodeName};
use crate::model::volumes::volume::{VolumeId, VolumeUse};
use crate::model::volumes::writers::{DatabaseKind, WriteMount, WriterPolicy};
use crate::state::volumes::{CopyId, job_in_words};
use crate::state::{Job, State};

/// What keeps a second service off a copy.
#[derive(Clone, Copy)]
enum SoleWriterCause {
    Exclusive,
    Database(DatabaseKind),
}

impl SoleWriterCause {
    fn of(policy: WriterPolicy, database: Option<DatabaseKind>) -> Option<Self> {
        match policy {
            WriterPolicy::One => database.map(Self::Database),
            WriterPolicy::Many => None,
            WriterPolicy::Exclusive => Some(Self::Exclusive),
        }
    }

    /// The words after "the volume has".
    fn in_words(self) -> &'static str {
        match self {
            Self::Exclusive => "writers: exclusive",
            Self::Database(kind) => kind.in_words(),
        }
    }
}

/// Another service that writes to the same files as a job, without `writers: many`.
struct SharingService<'s> {
    id: &'s JobId,
    spec: &'s JobSpec,
    cause: Option<SoleWriterCause>,
}

/// A job's mounts of a volume, with the names that they have in its file.
fn mounts_of<'s>(spec: &'s JobSpec, id: &VolumeId) -> Vec<WriteMount<'s>> {
    let both = spec.write_mounts(None).into_iter().zip(spec.write_mounts(Some(&spec.project)));
    let own = both.filter(|(plain, isolated)| {
        plain.directory.volume == *id || isolated.directory.volume == *id
    });
    own.map(|(plain, _)| plain).collect()
}

fn database_in(state: &State, id: &JobId, mount: &WriteMount<'_>) -> Option<DatabaseKind> {
    state.job(id)?.database_in(mount)
}

fn sharing_services<'s>(
    state: &'s State,
    spec: &JobSpec,
    id: &VolumeId,
) -> Vec<SharingService<'s>> {
    let mut found = Vec::new();
    let Some(volume) = state.volumes().get(id) else { return found };
    if !spec.is_long_running() {
        return found;
    }
    let own_id = spec.id();
    let own_user = volume.users.get(&own_id).filter(|user| !user.replicas.is_empty());
    let may_get = |copy: &CopyId| {
        !state.excludes_node(spec, &copy.node) && own_user.is_none_or(|user| user.has(copy))
    };
    let own_mounts = mounts_of(spec, id);
    for (other_id, user) in volume.users.iter().filter(|(other, _)| **other != own_id) {
        let Some(job) = state.job(other_id).filter(|job| job.active()) else { continue };
        if !job.spec().is_long_running() || !user.replicas.values().any(may_get) {
            continue;
        }
        for other in mounts_of(job.spec(), id) {
            for own in &own_mounts {
                let own_path: &Path = &own.directory.subpath;
                let other_path: &Path = &other.directory.subpath;
                // Only the lower of two directories is shared.
                let database = if own_path == other_path {
                    job.database_in(&other).or_else(|| database_in(state, &own_id, own))
                } else if other_path.starts_with(own_path) {
                    job.database_in(&other)
                } else if own_path.starts_with(other_path) {
                    database_in(state, &own_id, own)
                } else {
                    continue;
                };
                let policy = own.policy.max(other.policy);
                if policy != WriterPolicy::Many {
                    let cause = SoleWriterCause::of(policy, database);
                    found.push(SharingService { id: other_id, spec: job.spec(), cause });
                }
            }
        }
    }
    found
}

/// What precedes the names of the services of a job's Compose file; none for a job file.
fn application_of(spec: &JobSpec) -> Option<&str> {
    let name = spec.name.as_str();
    let service = spec.labels.get(COMPOSE_SERVICE_LABEL)?;
    name.get(..name.len().saturating_sub(service.len()))
}

/// Why a service may not begin to write to a volume: another one does, which is neither among the
/// jobs that its submission defines or removes, nor in its Compose file. Between projects, sharing
/// the volume was the consent.
pub fn new_writer_refusal(
    state: &State,
    spec: &JobSpec,
    is_submitted: &dyn Fn(&JobId) -> bool,
) -> Option<String> {
    let is_app = |spec: &JobSpec| spec.labels.contains_key(LABEL_ID);
    let stored = state.job(&spec.id()).filter(|stored| !stored.purged);
    let is_apart = |owner: &SharingService<'_>| {
        owner.id.project == spec.project
            && !is_submitted(owner.id)
            && application_of(spec).is_none_or(|own| application_of(owner.spec) != Some(own))
            && !is_app(spec)
            && !is_app(owner.spec)
            && state.frameworks().of_job(owner.id).is_none()
    };
    state.volume_uses(spec).iter().find_map(|VolumeUse { id, .. }| {
        let has_written =
            |spec: &JobSpec| spec.is_long_running() && !mounts_of(spec, id).is_empty();
        // A service that has taken the volume from this one while it was stopped has never shared it.
        // The agent keeps a database from its second writer.
        let has_taken_over = |stopped: &Job, owner: &SharingService<'_>| {
            let mut versions = state.job(owner.id).into_iter().flat_map(|job| &job.versions);
            let first = versions.find(|known| has_written(&known.spec));
            stopped.stopped
                && owner.cause.is_none()
                && first.is_some_and(|first| first.at > stopped.changed_at)
        };
        let earlier = stored.filter(|stored| has_written(stored.spec()));
        let owners = sharing_services(state, spec, id).into_iter().filter(|owner| {
            is_apart(owner) && earlier.is_none_or(|stored| has_taken_over(stored, owner))
        });
        let owner = owners.min_by_key(|owner| owner.cause.is_none())?;
        let rest = match owner.cause {
            Some(cause) => format!(
                ", which has {}; stop its writer first: orch stop --wait {}/{}",
                cause.in_words(),
                owner.id.project,
                owner.id.name
            ),
            None => "; if sharing is safe, set writers: many on the mount".to_owned(),
        };
        Some(format!("job {}: {} writes to volume {} too{rest}", spec.id(), owner.id.name, id.name))
    })
}

/// The nodes on which a replica of a job runs, and waits for no other writer.
fn running_nodes<'s>(state: &'s State, id: &JobId) -> BTreeSet<&'s NodeName> {
    let running = state.live_of(id).filter(|alloc| {
        alloc.status == AllocStatus::Running
            && alloc.message.report_kind() != Some(ReportKind::WaitingForJob)
    });
    running.map(|alloc| &alloc.node).collect()
}

/// The warning if this job and another service write to a copy that is meant for one. An agent lets
/// some of those go on that ran side by side before it knew of their database.
pub(super) fn second_writer(state: &State, spec: &JobSpec, id: &VolumeId) -> Option<String> {
    let others = sharing_services(state, spec, id);
    let other = others.iter().find(|other| other.cause.is_some())?;
    let cause = other.cause?;
    let allow = match cause {
        SoleWriterCause::Exclusive => "",
        SoleWriterCause::Database(_) => ", or set writers: many in either job if sharing is safe",
    };
    let both_run = matches!(cause, SoleWriterCause::Database(_))
        && !running_nodes(state, &spec.id()).is_disjoint(&running_nodes(state, other.id));
    let effect = if both_run {
        "and both services run, which can corrupt it"
    } else {
        "so the service that starts second waits until the other has stopped"
    };
    Some(format!(
        "{} writes to volume {} too, which has {}, {effect}; stop one, or mount the volume \
         read-only{allow}",
        job_in_words(other.id, &spec.project),
        id.name,
        cause.in_words()
    ))
}

/// The warning if a job's replicas share a copy with each other.
pub(super) fn shared_copy(state: &State, spec: &JobSpec, mount: &VolumeUse) -> Option<String> {
    if mount.is_per_replica || spec.kind == JobKind::System {
        return None;
    }
    let name = &mount.id.name;
    let is_one_per_node =
        spec.placement.max_per_node == Some(1) || spec.ports().any(|port| port.host.is_some());
    if spec.runs_alone() || is_one_per_node || mount.has_many_writers {
        return None;
    }
    let id = spec.id();
    let mounts = mounts_of(spec, &mount.id);
    let cause =
        mounts.iter().find_map(|own| SoleWriterCause::of(own.policy, database_in(state, &id, own)));
    let effect = match cause {
        Some(cause) if spec.is_long_running() => {
            format!("which has {}, so all but one of them wait", cause.in_words())
        }
        _ => "which can corrupt a database".to_owned(),
    };
    Some(format!(
        "replicas on one node write to the same copy of volume {name}, {effect}; set \
         per_replica: true for a copy each, or writers: many if that is safe"
    ))
}

/// The warning if a job's updates start a replacement while the old allocation writes to its copy.
pub(crate) fn overlapping_update(state: &State, spec: &JobSpec) -> Option<String> {
    if !spec.asks_for_overlap() {
        return None;
    }
    let id = spec.id();
    let mut mounts = spec.write_mounts(None);
    mounts.retain(|mount| mount.policy != WriterPolicy::Many);
    let remedy = match spec.update.strategy {
        UpdateStrategy::Rolling if spec.update.limits.is_some() => {
            "set max_surge: 0 and max_unavailable: 1"
        }
        UpdateStrategy::Rolling => "set order: stop-first",
        _ => "set strategy: rolling and order: stop-first",
    };
    let of_sole_writer = mounts.iter().find_map(|mount| {
        let what = SoleWriterCause::of(mount.policy, database_in(state, &id, mount))?.in_words();
        let name = &mount.directory.volume.name;
        Some(if spec.update.strategy == UpdateStrategy::Rolling {
            format!(
                "volume {name} has {what}, so updates are stop-first, not start-first; {remedy}"
            )
        } else {
            format!(
                "volume {name} has {what}, so a canary or second set can't start beside the old \
                 version, and its deployment fails; {remedy}"
            )
        })
    });
    of_sole_writer.or_else(|| {
        let mount = mounts.first()?;
        let allow = if mount.has_driver { "" } else { ", or writers: many if that is safe" };
        Some(format!(
            "with start-first, two allocations of a replica write to volume {} during an update, \
             which can corrupt its data; {remedy}{allow}",
            mount.directory.volume.name
        ))
    })
}
