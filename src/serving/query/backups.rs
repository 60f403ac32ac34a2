//! Backups as the API shows them, and which snapshot a restore takes.

use std::collections::BTreeSet;

use crate::model::backups::{
    BackupItem, BackupPlan, BackupRun, BackupScope, BackupSnapshot, BackupSpec, BackupTarget,
    ChangedFiles, SnapshotPlace, VolumeException, VolumeLoss,
};
use crate::model::jobs::job::{JobKind, MountOptions, VolumeSource};
use crate::model::name::JobId;
use crate::model::nodes::node::NodeState;
use crate::model::time::Timestamp;
use crate::model::values::schedule::Recurrence;
use crate::model::volumes::volume::VolumeId;
use crate::query::access::standing_order::backup_warnings;
use crate::query::volumes::records::copy_status;
use crate::state::authors::StandingOrder;
use crate::state::backups::BackupSource;
use crate::state::{Job, State};
use crate::view::backups::{
    BackupChangedRow, BackupLossRow, BackupRemovedRow, BackupRow, BackupRunRow, BackupRunState,
    BackupSettings, BackupSnapshotRow, BackupState, BackupVolumeRow, RestoreBackup,
};
use crate::view::encoding::time::Time;
use crate::view::volumes::volume::{JobVolume, VolumeCopyState, matches_name};

/// Warnings of a backup.
const WARNINGS_SHOWN: usize = 10;
/// Host paths and anonymous volumes of a job.
const MOUNTS_SHOWN: usize = 20;

pub fn settings(spec: &BackupSpec) -> BackupSettings {
    let (cron, every) = match &spec.schedule.times {
        Recurrence::Cron(cron) => (Some(cron.to_string()), None),
        Recurrence::Every { period, .. } => (None, Some(period.to_string())),
    };
    BackupSettings {
        to: spec.target.to_string(),
        region: match &spec.target {
            BackupTarget::S3(location) => Some(location.region.clone()),
            BackupTarget::Directory { .. } => None,
        },
        cluster: spec.scope == BackupScope::Cluster,
        all_projects: spec.scope == BackupScope::AllProjects,
        volumes: spec.volumes.iter().cloned().collect(),
        every,
        cron,
        zone: Some(spec.schedule.zone.to_string()),
        keep: Some(spec.retention.keep.to_string()),
        keep_last: Some(spec.retention.keep_last),
        keep_weekly: Some(spec.retention.periods.weekly).filter(|count| *count > 0),
        keep_monthly: Some(spec.retention.periods.monthly).filter(|count| *count > 0),
        keep_yearly: Some(spec.retention.periods.yearly).filter(|count| *count > 0),
        before: spec
            .before
            .iter()
            .map(|(job, text)| (format!("{}/{}", job.project, job.name), text.clone()))
            .collect(),
        live: spec.max_pause.is_none() && spec.scope != BackupScope::Cluster,
        live_volumes: spec.volumes_with(VolumeException::Live),
        exclude_volumes: spec.volumes_with(VolumeException::Excluded),
        before_timeout: spec.before_timeout.map(|max| max.to_string()),
        max_pause: spec.max_pause.map(|max| max.to_string()),
        timeout: Some(spec.timeout.to_string()),
    }
}

fn run_row(BackupRun { id, started_at, ended_at, report, .. }: &BackupRun) -> BackupRunRow {
    let outcome =
        if report.errors.is_empty() { BackupRunState::Succeeded } else { BackupRunState::Failed };
    BackupRunRow {
        id: *id,
        status: ended_at.map_or(BackupRunState::Running, |_| outcome),
        started_at: Time(*started_at),
        ended_at: ended_at.map(Time),
        saved: report.saved,
        bytes: report.bytes,
        uploaded_bytes: report.uploaded_bytes,
        pause_ms: report.longest_pause.0,
        errors: report.errors.clone(),
        changed: report.changed.iter().cloned().map(changed_row).collect(),
        warning: report.warning.clone(),
        removed: report.expiry.as_ref().and_then(|found| found.removed).map(|it| {
            BackupRemovedRow {
                count: it.count,
                oldest_at: Time(it.oldest),
                newest_at: Time(it.newest),
            }
        }),
    }
}

fn changed_row(ChangedFiles { volume, node, count, paths }: ChangedFiles) -> BackupChangedRow {
    BackupChangedRow { volume, node, count, paths }
}

fn loss_row(loss: &VolumeLoss) -> BackupLossRow {
    BackupLossRow {
        volume: loss.volume.clone(),
        node: loss.node.clone(),
        snapshot: loss.snapshot.clone(),
        snapshot_at: Time(loss.at),
        bytes_before: loss.before.bytes,
        bytes_after: loss.after.bytes,
    }
}

/// Something else that a job may write data to.
fn unsaved(state: &State, job: &Job, saved: &BTreeSet<&VolumeId>) -> Option<String> {
    let mounts =
        job.spec().all_tasks().flat_map(|task| task.volumes.iter().map(move |it| (task, it)));
    let found = mounts.filter(|(_, mount)| !mount.read_only).find_map(|(task, mount)| {
        let has_driver =
            task.options.mounts.get(&mount.target).is_some_and(MountOptions::has_driver);
        match &mount.source {
            VolumeSource::Path(path)
                if !path.ends_with(".sock")
                    && task.host_data_paths().any(|own| own == path)
                    && saved.iter().all(|id| id.name != path.trim_end_matches('/')) =>
            {
                Some(format!("host path {path}"))
            }
            VolumeSource::Named(name) if has_driver => {
                Some(format!("volume {name} (with a driver)"))
            }
            VolumeSource::Named(name) if job.spec().kind == JobKind::System => {
                Some(format!("volume {name} (of a system job)"))
            }
            _ => None,
        }
    });
    let of_others = state.volume_uses(job.spec()).into_iter().find(|one| {
        let has_data =
            state.volumes().get(&one.id).is_some_and(|it| it.kept_copies().next().is_some());
        one.writes && has_data && !saved.contains(&one.id)
    });
    found.or(of_others
        .map(|one| format!("volume {} (of another project, or of a preview)", one.id.name)))
}

fn warnings(state: &State, plan: &BackupPlan, sources: &[BackupSource]) -> Vec<String> {
    let spec = &plan.spec;
    let losses = plan.losses.open.iter();
    let mut all = Vec::from_iter(losses.map(|loss| format!("{loss}; {}", loss.remedy(&plan.id))));
    all.extend(plan.expiry_warnings());
    let changed = plan.changed_files().into_iter();
    all.extend(changed.map(|one| format!("{one}; {}", one.remedy(&plan.id))));
    let in_scope = state.backup_sources(plan);
    for (name, exception) in &spec.exceptions {
        if !in_scope.iter().any(|source| source.volume.name == *name) {
            let flag = match exception {
                VolumeException::Live => "--live-volume",
                VolumeException::Excluded => "--exclude-volume",
            };
            all.push(format!(
                "{flag} {name} matches no volume of this backup; see: orch volume ls"
            ));
        }
    }
    if let BackupTarget::Directory { node, path } = &spec.target
        && let Some(own) = sources.iter().find(|source| source.copy.node == *node)
    {
        all.push(format!(
            "volume {} is on {node} too, so both can be lost together, unless {path} is stored elsewhere",
            own.name()
        ));
    }
    all.extend(
        plan.damaged_at.map(|_| {
            "a restore has found damaged data, so the next run reads all of it".to_owned()
        }),
    );
    if spec.scope == BackupScope::AllProjects && sources.is_empty() {
        let why = if in_scope.is_empty() {
            "there is no volume to save yet"
        } else {
            "all volumes are excluded, so nothing is saved"
        };
        all.push(why.to_owned());
    }
    let jobs: Vec<_> = match spec.scope {
        BackupScope::AllProjects if spec.volumes.is_empty() => state.jobs().collect(),
        BackupScope::Project if spec.volumes.is_empty() => {
            state.jobs_of(&plan.id.project).collect()
        }
        _ => Vec::new(),
    };
    let saved = in_scope.iter().map(|source| &source.volume).collect();
    let each = jobs.into_iter().filter(|(_, job)| !job.purged);
    let each = each.filter_map(|(id, job)| {
        Some(format!("{id} has {}, which is not saved", unsaved(state, job, &saved)?))
    });
    all.extend(each.take(WARNINGS_SHOWN));
    all
}

fn mount_status(state: &State, source: &BackupSource) -> VolumeCopyState {
    let BackupSource { volume, copy, .. } = source;
    if state.node(&copy.node).is_none_or(|node| node.state == NodeState::Lost) {
        VolumeCopyState::Unreachable
    } else if state.stamped_mounts_on(&copy.node).any(|(name, known)| {
        name.trim_end_matches('/') == volume.name && known.stamp.mismatch().is_some()
    }) {
        VolumeCopyState::Replaced
    } else {
        VolumeCopyState::Present
    }
}

/// The host paths and anonymous volumes in the status of a job, with their last backups.
pub(crate) fn mounts_of(state: &State, id: &JobId) -> Vec<JobVolume> {
    if state.job(id).is_none_or(|job| state.data_homes(job).next().is_none()) {
        return Vec::new();
    }
    // Another job of its project may give a shared directory its series.
    let all = state.mount_sources(state.jobs_of(&id.project).map(|(id, job)| (id, &**job)));
    let own = all.iter().filter(|one| one.writers.iter().any(|(job, _)| job == id));
    let rows = own.take(MOUNTS_SHOWN).map(|one| JobVolume {
        name: one.name(),
        node: one.copy.node.to_string(),
        status: mount_status(state, one),
        last_backup_at: one.record.backup.as_ref().map(|last| Time(last.at)),
        moved_from: None,
        recovery: None,
    });
    rows.collect()
}

pub fn row(state: &State, plan: &BackupPlan, now: Timestamp) -> BackupRow {
    let spec = &plan.spec;
    let sources = state.included_sources(plan);
    let excluded = spec.volumes_with(VolumeException::Excluded).join(", ");
    let except = if excluded.is_empty() { excluded } else { format!(" except {excluded}") };
    let suspension = state.backup_suspension(plan, now);
    let is_suspended = suspension.is_some();
    let (status, message) = match (plan.failure(), plan.late_since(now)) {
        _ if is_suspended => (BackupState::Suspended, suspension.unwrap_or_default()),
        _ if plan.is_paused => {
            let run = plan.id.command("run");
            (
                BackupState::Paused,
                format!("restore what you need; when no other cluster makes this backup: {run}"),
            )
        }
        (Some(error), _) => (BackupState::Failed, error.clone()),
        (None, Some(due)) => (BackupState::Late, format!("a run was due at {}", due.to_rfc3339())),
        (None, None) => (
            plan.last_success.map_or(BackupState::Pending, |_| BackupState::Succeeded),
            String::new(),
        ),
    };
    let mut volumes = Vec::from_iter(sources.iter().map(|source| {
        BackupVolumeRow {
            name: source.name(),
            node: source.copy.node.to_string(),
            saved_by: source
                .record
                .backup
                .as_ref()
                .filter(|last| last.backup != plan.id)
                .map(|last| last.backup.to_string()),
            status: state
                .volumes()
                .get(&source.volume)
                .map(|one| copy_status(state, one, &source.copy))
                .unwrap_or_else(|| mount_status(state, source)),
            last_backup_at: source.record.backup.as_ref().map(|last| Time(last.at)),
        }
    }));
    volumes.sort_by_key(|volume| volume.last_backup_at);
    BackupRow {
        name: plan.id.name.to_string(),
        project: plan.id.project.to_string(),
        settings: settings(spec),
        author: state.order_author(&StandingOrder::Backup(plan.id.clone())),
        saves: match spec.scope {
            _ if !spec.volumes.is_empty() => {
                Vec::from_iter(spec.volumes.iter().cloned()).join(", ")
            }
            BackupScope::Cluster => "the cluster".to_owned(),
            BackupScope::AllProjects => format!("all volumes{except}"),
            BackupScope::Project => format!("volumes of {}{except}", plan.id.project),
        },
        schedule: spec.schedule.describe(),
        status: plan.running().map_or(status, |_| BackupState::Running),
        message,
        last_success_at: plan.last_success.map(|(at, _)| Time(at)),
        next_run_at: if is_suspended { None } else { plan.next_run().map(|(at, _)| Time(at)) },
        runs: plan.runs.iter().map(run_row).collect(),
        volumes,
        warnings: [backup_warnings(state, plan, now), warnings(state, plan, &sources)].concat(),
        losses: plan.losses.open.iter().map(loss_row).collect(),
        expiry_warnings: plan.expiry_warnings(),
    }
}

pub fn snapshot_rows(state: &State, all: &[BackupSnapshot]) -> Vec<BackupSnapshotRow> {
    let current = state.current_series();
    let row = |one: &BackupSnapshot| BackupSnapshotRow {
        earlier: one.items.iter().any(|item| !current.contains(&*item.series)),
        own: one.writer() == Some(state.cluster_id()),
        ..one.into()
    };
    all.iter().map(row).collect()
}

/// What a restore takes, and the copy that it is for, if the cluster knows that.
#[derive(Debug)]
pub struct RestoreChoice<'c> {
    pub snapshot: &'c BackupSnapshot,
    pub item: &'c BackupItem,
    pub copy: Option<BackupSource>,
    /// Set if the volume has snapshots of an earlier copy too.
    pub warning: Option<String>,
}

/// Never guesses between the copies of several replicas. `all` is newest first.
pub fn choose_restore<'c>(
    mut copies: Vec<BackupSource>,
    all: &'c [BackupSnapshot],
    request: &RestoreBackup,
) -> Result<RestoreChoice<'c>, String> {
    let named = request.snapshot.as_ref().map(|id| BackupSnapshot::find(all, id)).transpose()?;
    let all = named.map_or(all, std::slice::from_ref);
    let typed = &request.volume;
    let base = |item: &BackupItem| VolumeId::of_copy(&item.name, false).0.name;
    let matches =
        |it: &BackupItem| it.name == *typed || matches_name(&base(it), it.project.as_str(), typed);
    let items = || all.iter().flat_map(|one| &one.items).filter(|item| matches(item));
    let mut names = BTreeSet::from_iter(items().map(base));
    let name = match names.take(typed) {
        None if names.len() > 1 => {
            return Err(format!(
                "volume {typed} is ambiguous; use one of: {}",
                Vec::from_iter(names).join(", ")
            ));
        }
        exact => exact.or(names.pop_first()),
    };
    let wanted = |item: &BackupItem| matches(item) && Some(base(item)) == name;
    copies.retain(|copy| Some(&copy.volume.name) == name.as_ref());
    let is_of = |item: &BackupItem, copy: &BackupSource| copy.record.series() == Some(&item.series);
    copies.sort_by_key(|copy| copy.writers.is_empty());
    // Before 0.5.0, a copy that had returned was saved in the series of the one in use.
    let is_of_unused = |one: &BackupSnapshot, item: &BackupItem| {
        let used = copies.iter().find(|copy| is_of(item, copy) && !copy.writers.is_empty());
        let Some(used) = used else { return one.is_unused };
        let is_saved = |it: &BackupSource| {
            it.copy != used.copy && it.copy.node.as_str() == one.host && it.name() == item.name
        };
        item.stamp.is_none()
            && copies.iter().any(is_saved)
            && used.record.backup.as_ref().is_none_or(|last| last.is_followed_by(one))
    };
    let mut offered = Vec::from_iter(
        all.iter().filter(|one| one.items.iter().any(|it| wanted(it) && !is_of_unused(one, it))),
    );
    if offered.is_empty() {
        offered.extend(all);
    }
    // The records may be older than the repository.
    let newest = offered.iter().flat_map(|one| &one.items).find(|item| wanted(item));
    let own =
        copies.first().filter(|only| copies.len() == 1 && newest.is_some_and(|it| is_of(it, only)));
    let is_own = |item: &BackupItem| own.is_none_or(|own| is_of(item, own));
    let place = |one: &BackupSnapshot| {
        let mut items = one.items.iter().filter(|item| named.is_none() && wanted(item));
        let place = items.find_map(|item| {
            Some(copies.iter().find(|copy| is_of(item, copy))?.record.place_of(one.at, item))
        });
        place.unwrap_or(SnapshotPlace::OnLine)
    };
    let mut newest_first = offered.iter().copied().filter(|one| one.items.iter().any(wanted));
    let undone = newest_first.clone().next().filter(|one| place(one) == SnapshotPlace::Undone);
    let refusal = match newest_first.find(|one| place(one) != SnapshotPlace::Undone) {
        Some(one) if place(one) == SnapshotPlace::OnLine => None,
        Some(one) => Some((one, "is of a later copy than the one that the cluster knows")),
        None => undone.map(|one| (one, "has writes that were given up, like all others")),
    };
    if let Some((one, why)) = refusal {
        let id = one.short_id();
        let at = one.at.to_rfc3339();
        return Err(format!(
            "volume {typed}: snapshot {id} of {at} {why}; to take it, add --snapshot {id}"
        ));
    }
    offered.retain(|one| place(one) == SnapshotPlace::OnLine);
    let (snapshot, item) =
        BackupSnapshot::newest(offered.iter().copied(), &|item| wanted(item) && is_own(item))
            .map_err(|why| format!("volume {typed} {why}"))?;
    let earlier =
        offered.iter().find(|one| one.items.iter().any(|item| wanted(item) && !is_own(item)));
    let warning = earlier.map(|one| {
        let id = one.short_id();
        let at = one.at.to_rfc3339();
        format!("an earlier copy of {typed} was last saved at {at}; for that, add --snapshot {id}")
    });
    let warning = warning.or(undone.map(|one| {
        let id = one.short_id();
        format!("the writes of a later snapshot were given up; for that, add --snapshot {id}")
    }));
    let is_only = copies.len() == 1;
    let copy =
        copies.into_iter().find(|copy| is_of(item, copy) || (is_only && copy.name() == item.name));
    Ok(RestoreChoice { snapshot, item, copy, warning })
}
