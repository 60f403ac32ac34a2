//! Lists, removes and restores the snapshots in a backup's repository.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};

use super::{find, id_of, mounts};
use crate::api::volumes::single::VolumeTarget;
use crate::api::volumes::started::StartedOperation;
use crate::control::{Caller, Context, Problem};
use crate::http::extract::{JsonBody, NoIdempotencyKey, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::backups::{
    BackupItem, BackupItemKind, BackupPlan, BackupScope, BackupSnapshot, CopyBackup, MountName,
    SnapshotLineage,
};
use crate::model::name::BackupName;
use crate::model::projects::project::ISOLATED_VOLUME;
use crate::model::volumes::volume::VolumeId;
use crate::query::backups::{RestoreChoice, choose_restore, snapshot_rows};
use crate::rpc::backup::{LossQuery, WorkerReply, WorkerTask};
use crate::server::backups::{BackupRepository, BackupRepositoryError};
use crate::state::State as ClusterState;
use crate::state::backups::BackupAction;
use crate::state::snapshots::restore_pause::REHEARSAL_WAIT;
use crate::state::volumes::{OperationKind, OperationSnapshot, OperationSource, OperationVolume};
use crate::view::backups::{
    BackupProject, BackupRestoreStarted, BackupRestored, BackupSnapshots, RemoveBackupSnapshot,
    RestoreBackup, RestoreBackupQuery,
};
use crate::view::volumes::volume::isolated_parts;
use crate::volumes::backup_access::check_change;

pub(crate) const ROUTES: &[Route] = &[
    route!(list_backup_snapshots, Read, Job, Project),
    route!(remove_backup_snapshot, Write, Job, Project),
    route!(restore_backup, Write, Job, Project),
];

/// The repository, and all its snapshots.
async fn open_whole<'r>(
    context: &'r Context,
    plan: &'r BackupPlan,
) -> Result<(BackupRepository<'r>, WorkerReply), Problem> {
    let failed =
        |why: BackupRepositoryError| Problem::conflict(format!("{}: {why}", plan.spec.target));
    let repository = BackupRepository::of(plan, context, &context.vault).await.map_err(failed)?;
    let listed = repository.read(WorkerTask::List).await.map_err(failed)?;
    Ok((repository, listed))
}

/// The repository, and the snapshots that have nothing of others.
async fn open<'r>(
    context: &'r Context,
    plan: &'r BackupPlan,
) -> Result<(BackupRepository<'r>, WorkerReply), Problem> {
    let (repository, mut listed) = open_whole(context, plan).await?;
    listed.snapshots.retain(|one| one.items.iter().all(|item| plan.includes(item)));
    Ok((repository, listed))
}

/// The snapshots, as the repository has them now.
#[utoipa::path(
    get, path = "/v1/backups/{name}/snapshots", tag = "backups",
    params(("name" = String, Path, description = "The backup's name"), BackupProject),
    responses((status = 200, body = BackupSnapshots)),
)]
pub(super) async fn list_backup_snapshots(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<BackupName>,
    Params(query): Params<BackupProject>,
) -> Result<Json<BackupSnapshots>, ProblemResponse> {
    let _slot = context.stream_slot(&caller)?;
    let plan = find(&context, &caller, &id_of(name, &query)?).await?;
    let _permit = context.work.backup_worker().await?;
    let (_, listed) = open(&context, &plan).await?;
    let items = snapshot_rows(&context.newest().await?.state, &listed.snapshots);
    Ok(Json(BackupSnapshots { items, damaged: listed.damaged }))
}

/// Removes a snapshot with its data, unless it is the last one of this cluster or of a copy that
/// it knows, or the last full one of a volume. Needs `exec:job` too.
#[utoipa::path(
    delete, path = "/v1/backups/{name}/snapshots", tag = "backups",
    params(("name" = String, Path, description = "The backup's name"), RemoveBackupSnapshot),
    responses((status = 204)),
)]
pub(super) async fn remove_backup_snapshot(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<BackupName>,
    Params(RemoveBackupSnapshot { project, id }): Params<RemoveBackupSnapshot>,
) -> Result<StatusCode, ProblemResponse> {
    let query = BackupProject { project };
    let _slot = context.stream_slot(&caller)?;
    let plan = find(&context, &caller, &id_of(name, &query)?).await?;
    check_change(&caller, &plan.id, plan.spec.scope)?;
    let _permit = context.work.backup_worker().await?;
    let (repository, WorkerReply { snapshots: all, .. }) = open_whole(&context, &plan).await?;
    let mut snapshots = all.clone();
    snapshots.retain(|one| one.items.iter().all(|item| plan.includes(item)));
    let snapshot = BackupSnapshot::find(&snapshots, &id).map_err(Problem::conflict)?;
    if let Some(loss) = plan.losses.open.iter().find(|loss| loss.snapshot == snapshot.short_id()) {
        let volume = &loss.volume;
        let run = plan.id.command("run");
        return Err(Problem::conflict(format!(
            "snapshot {id} is the last full one of {volume}; first: {run} --accept-loss {volume}"
        ))
        .into());
    }
    let state = context.newest().await?.state;
    if state.is_rehearsal() {
        return Err(Problem::conflict(format!("backups are {REHEARSAL_WAIT}")).into());
    }
    let current = state.current_series();
    let now = context.consensus.state_time();
    let mut past = state.snapshot_lineage(&plan).history(&snapshots);
    drop(state);
    past.retain(|one| !one.is_ahead_of(now));
    for item in snapshot.items.iter().filter(|item| current.contains(&item.series)) {
        if BackupSnapshot::newest(&past, &|one| one.series == item.series) == Ok((snapshot, item)) {
            let name = &item.name;
            let run = plan.id.command("run");
            return Err(Problem::conflict(format!(
                "snapshot {id} is the last one of {name}; first: {run}"
            ))
            .into());
        }
    }
    let census = plan.losses.census.next(&all);
    // The census of a paused backup is from a snapshot of the state.
    if !plan.is_paused
        && let Some(warning) = census.warning(&plan.id)
    {
        // Only what is recorded can be accepted, and on a full target no run gets that far.
        if let Some(last) = plan.runs.first().filter(|run| run.ended_at.is_some()) {
            let command = BackupAction::Counted { run: last.id, census }.on(&plan.id);
            context.propose_internal(command).await.map_err(Problem::from)?;
        }
        return Err(Problem::conflict(warning).into());
    }
    let action = BackupAction::Uncount(snapshot.short_id().to_owned(), snapshot.at);
    context.propose_internal(action.on(&plan.id)).await.map_err(Problem::from)?;
    let listed = all.into_iter().map(|one| one.id).collect();
    repository
        .run(WorkerTask::Forget(snapshot.id.clone(), listed), None)
        .await
        .map_err(|why| Problem::conflict(why.to_string()))?;
    Ok(StatusCode::NO_CONTENT)
}

/// The name and the node of the restored volume.
fn destination(
    state: &ClusterState,
    choice: &RestoreChoice<'_>,
    request: &RestoreBackup,
) -> Result<(String, String), Problem> {
    let (id, _) =
        VolumeId::of_copy(&choice.item.name, choice.item.kind == BackupItemKind::ProcessVolume);
    let own = choice.copy.as_ref();
    let home = own.map_or(choice.snapshot.host.as_str(), |own| own.copy.node.as_str());
    let known = home.parse().ok().and_then(|name| state.node(&name));
    let node = request.node.as_deref().or(known.map(|_| home));
    let node = node.ok_or_else(|| {
        Problem::conflict(format!("node {home} is gone; name another with --node"))
    })?;
    let name = match (&request.name, own) {
        (Some(name), _) => match isolated_parts(&id.name) {
            Some((project, _)) if isolated_parts(name).is_none() => {
                format!("{ISOLATED_VOLUME}{project}.{name}")
            }
            _ => name.clone(),
        },
        (None, None) if node == home => choice.item.name.clone(),
        (None, Some(own)) if node == home => own.name(),
        (None, Some(own)) if !state.lost_copies(&own.volume).contains(&own.copy) => {
            return Err(Problem::conflict(format!(
                "volume {} is still on {home}, where its jobs stay; if that node is gone for good, \
                 first: orch node remove {home}; to try the backup, add --as NAME",
                own.name()
            )));
        }
        (None, _) => {
            // The node may have the copies of other replicas.
            let users = state.volumes().get(&id).into_iter().flat_map(|one| one.users.values());
            let taken = users
                .flat_map(|user| user.replicas.values())
                .filter(|copy| copy.node.as_str() == node);
            let taken = Vec::from_iter(taken.map(|copy| copy.number));
            id.copy_name((0..u32::MAX).find(|number| !taken.contains(number)).unwrap_or_default())
        }
    };
    Ok((name, node.to_owned()))
}

/// A job that waits must not start with volumes of different times.
fn check_group(
    state: &ClusterState,
    plan: &BackupPlan,
    choice: &RestoreChoice<'_>,
) -> Result<(), Problem> {
    let RestoreChoice { snapshot, item, .. } = choice;
    for source in state.backup_sources(plan) {
        let is_other =
            |other: &BackupItem| other != *item && source.record.series() == Some(&other.series);
        let last = source.record.backup.as_ref();
        let mut jobs = source.writers.iter().map(|(job, _)| job);
        if snapshot.items.iter().any(is_other)
            && !state.lost_copies(&source.volume).contains(&source.copy)
            && !last.is_some_and(|last| last.is_restored && last.at == snapshot.at)
            && let Some(job) = jobs.find(|job| state.job(job).is_some_and(|job| job.active()))
        {
            return Err(Problem::conflict(format!(
                "{job} would run with volumes {} and {} of different times; first: orch stop {job} \
                 --wait; then restore each with --snapshot {} --replace",
                item.name,
                source.name(),
                snapshot.short_id()
            )));
        }
    }
    Ok(())
}

/// The record of the copy's last snapshot, if that is later than the chosen one and not in `all`.
fn unlisted_last(
    state: &ClusterState,
    plan: &BackupPlan,
    choice: &RestoreChoice<'_>,
    all: &[BackupSnapshot],
) -> Option<CopyBackup> {
    let mut copies = Vec::from_iter(choice.copy.clone());
    // The snapshot is of an earlier copy.
    if copies.is_empty() {
        copies = state.backup_sources(plan);
        copies.retain(|copy| copy.name() == choice.item.name);
    }
    let mut records = copies.iter().filter_map(|copy| copy.record.backup.as_deref());
    let unlisted = records.find(|last| {
        let is_last = |one: &BackupSnapshot| {
            one.at == last.at && one.items.iter().any(|item| item.series == last.series)
        };
        choice.snapshot.at < last.at && !all.iter().any(is_last)
    });
    unlisted.cloned()
}

/// Whether snapshots are missing while the volume is a restored one, whose record has the time of its
/// source in place of that of its last snapshot.
fn may_lack_last(
    state: &ClusterState,
    plan: &BackupPlan,
    choice: &RestoreChoice<'_>,
    all: &[BackupSnapshot],
) -> bool {
    let is_restored = state.backup_sources(plan).iter().any(|copy| {
        copy.name() == choice.item.name
            && copy.record.backup.as_deref().is_some_and(|last| last.is_restored)
    });
    // The census of a paused backup is from a snapshot of the state.
    is_restored && !plan.is_paused && plan.losses.census.next(all).missing_count() > 0
}

/// Why the last snapshot is only restored by its ID: an earlier one has data that it lacks.
async fn open_loss(
    context: &Context,
    repository: &BackupRepository<'_>,
    plan: &BackupPlan,
    choice: &RestoreChoice<'_>,
    lineage: SnapshotLineage,
) -> Option<String> {
    let mut losses = plan.losses.open.clone();
    // The records of a paused backup may be older than the repository.
    if plan.is_paused {
        let query = LossQuery {
            backup: choice.snapshot.backup.clone(),
            accepted: plan.losses.accepted.clone(),
            now: context.consensus.state_time(),
            lineage,
            ..LossQuery::default()
        };
        match repository.read(WorkerTask::FindLosses(query)).await {
            Ok(reply) => losses = reply.losses.open,
            Err(why) => {
                let id = choice.snapshot.short_id();
                return Some(format!(
                    "can't check for a fuller snapshot: {why}; add --snapshot {id}"
                ));
            }
        }
    }
    let loss = losses.iter().find(|loss| loss.series == choice.item.series)?;
    (loss.at < choice.snapshot.at)
        .then(|| format!("{loss}; for that, add --snapshot {}", loss.snapshot))
}

/// Restores a volume on any node, in place of a lost copy or under another name. It ends when the
/// volume is complete; until then, nothing changes. It is an operation, which
/// continues without its client. Needs `exec:job` too.
#[utoipa::path(
    post, path = "/v1/backups/{name}/restore", tag = "backups",
    params(("name" = String, Path, description = "The backup's name"), RestoreBackupQuery),
    request_body = RestoreBackup,
    responses((status = 200, body = BackupRestored), (status = 202, body = BackupRestoreStarted)),
)]
pub(super) async fn restore_backup(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<BackupName>,
    Params(RestoreBackupQuery { project, detach }): Params<RestoreBackupQuery>,
    NoIdempotencyKey: NoIdempotencyKey,
    JsonBody(mut request): JsonBody<RestoreBackup>,
) -> Result<Response, ProblemResponse> {
    let query = BackupProject { project };
    caller.audit.describe(serde_json::json!(request));
    let _slot = context.stream_slot(&caller)?;
    let plan = find(&context, &caller, &id_of(name, &query)?).await?;
    check_change(&caller, &plan.id, plan.spec.scope)?;
    if plan.spec.scope == BackupScope::Cluster {
        let why = format!(
            "backup {} has no volumes; use: orch backup restore --from {}",
            plan.id, plan.spec.target
        );
        return Err(Problem::conflict(why).into());
    }
    if let Some(name) = MountName::resolve(&request.volume, &plan.id.project) {
        request.volume = name;
    }
    // Without a permit: the targets of others must not delay it.
    let (repository, listed) = open(&context, &plan).await?;
    let refused = |why: String| Problem::conflict(format!("{why}; see: {}", plan.id.command("ls")));
    listed
        .check_last(request.snapshot.is_some(), context.consensus.state_time())
        .map_err(refused)?;
    let state = context.newest().await?.state;
    let lineage = state.snapshot_lineage(&plan);
    let all = &listed.snapshots;
    let offered = if request.snapshot.is_some() { all.clone() } else { lineage.history(all) };
    let others = if offered.len() < all.len() { "; other clusters' need --snapshot" } else { "" };
    let choice = choose_restore(state.backup_sources(&plan), &offered, &request)
        .map_err(|why| refused(why + others))?;
    if request.snapshot.is_none()
        && let Some(later) = lineage.unattributed(all).into_iter().find(|one| {
            choice.snapshot.at < one.at
                && one.items.iter().any(|it| it.series == choice.item.series)
        })
    {
        return Err(refused(format!(
            "snapshot {} has no cluster's ID, and may be this cluster's or another's; choose it or \
             the earlier {} with --snapshot",
            later.short_id(),
            choice.snapshot.short_id()
        ))
        .into());
    }
    let mut origin = match request.snapshot {
        Some(_) => Vec::from_iter(lineage.stranger_warning(choice.snapshot)),
        None => lineage.warnings(all, &|item| item.name == choice.item.name),
    };
    if request.snapshot.is_none() && may_lack_last(&state, &plan, &choice, all) {
        return Err(refused(format!(
            "volume {}: its last snapshot may be among those that the repository has lost; check \
             that the target lists all files, or add --snapshot {}",
            request.volume,
            choice.snapshot.short_id()
        ))
        .into());
    }
    if request.snapshot.is_none()
        && let Some(last) = unlisted_last(&state, &plan, &choice, all)
    {
        let volume = &request.volume;
        let id = choice.snapshot.short_id();
        if last.backup != plan.id {
            let at = last.at.to_rfc3339();
            origin.push(format!("backup {} has saved {volume} later, at {at}", last.backup));
        } else if last.is_kept(context.consensus.state_time()) {
            return Err(refused(format!(
                "volume {volume}: {}; check that the target lists all files, or for older data, \
                 add --snapshot {id}",
                last.describe_unlisted()
            ))
            .into());
        } else {
            origin.push(format!("volume {volume}: {}", last.describe_unlisted()));
        }
    }
    let (name, node) = destination(&state, &choice, &request)?;
    if request.name.is_none() {
        check_group(&state, &plan, &choice)?;
    }
    drop(state);
    if request.snapshot.is_none()
        && let Some(loss) = open_loss(&context, &repository, &plan, &choice, lineage).await
    {
        return Err(refused(loss).into());
    }
    let RestoreChoice { snapshot, item, warning, .. } = choice;
    let is_process = item.kind == BackupItemKind::ProcessVolume;
    let mut restore = match MountName::parse(&item.name) {
        Some(mount) if request.name.is_none() => {
            mounts::restore_of(&context, &caller, item, mount, &node).await?
        }
        _ => {
            let named = (name, Some(item.project.to_string()), node, is_process);
            let target = VolumeTarget::find(&context, &caller, named, request.name.is_some());
            target.await?.into_restore(OperationKind::Restore, &caller)?
        }
    };
    let name = restore.reply.name.clone();
    let node = restore.node.name.clone();
    if restore.is_process != is_process || !restore.has_record {
        let why = format!(
            "volume {name} would be of another kind on {node}; use another --node, or --as NAME"
        );
        return Err(Problem::conflict(why).into());
    }
    if restore.reply.replaced && !request.replace {
        let why =
            format!("volume {name} exists on {node}; add --replace to overwrite it, or --as NAME");
        return Err(Problem::conflict(why).into());
    }
    let warnings = origin.into_iter().chain(restore.reply.warning.take().or(warning));
    restore.reply.warning = warnings.reduce(|first, second| format!("{first}; {second}"));
    let source = OperationSnapshot {
        backup: plan.id.clone(),
        snapshot: snapshot.id.clone(),
        at: snapshot.at,
        item: item.clone(),
        allow_damaged: request.allow_damaged,
    };
    let mut order = restore.order;
    order.volumes[0].source = Some(OperationSource::Snapshot(Box::new(source)));
    let operation = StartedOperation::start(&context, &caller, order).await?;
    let volume = restore.reply;
    let snapshot = snapshot.into();
    if detach {
        let started = BackupRestoreStarted { operation: operation.row().await?, volume, snapshot };
        return Ok((StatusCode::ACCEPTED, Json(started)).into_response());
    }
    let ended = operation.ended().await?;
    ended.outcome()?;
    let result = ended.record.order.volumes.first().and_then(OperationVolume::result);
    let unread = result.map(|result| result.unread.clone()).unwrap_or_default();
    let unread_count = result.map(|result| result.unread_count).filter(|count| *count > 0);
    Ok(Json(BackupRestored { volume, snapshot, unread, unread_count }).into_response())
}
