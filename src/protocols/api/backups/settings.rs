//! Checks the settings of a backup, opens or creates its repository, and seals its key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use axum::extract::State;
use axum::{Extension, Json};
use zeroize::Zeroizing;

use super::retention::{retention_of, review};
use super::{id_of, written};
use crate::api::volumes::catalog::VolumeCatalog;
use crate::control::{Caller, Context, Problem};
use crate::http::extract::{JsonBody, NoIdempotencyKey, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::{
    BACKUP_LIST_MAX, BACKUP_TEXT_BYTES_MAX, BACKUP_TOKEN_BYTES_MAX, PERIOD_MS_MIN,
};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::backups::{
    BackupId, BackupScope, BackupSpec, BackupTarget, MountName, VolumeException,
};
use crate::model::name::{BackupName, JobId, ProjectName};
use crate::model::time::{Millis, Timestamp};
use crate::model::values::raw_bytes::RawBytes;
use crate::model::values::schedule::{Recurrence, Schedule};
use crate::model::values::validate::is_volume_name;
use crate::rpc::backup::{RepositoryCredentials, WorkerTask};
use crate::server::backups::BackupRepository;
use crate::server::secrets::vault::VaultError;
use crate::state::backups::BackupAction;
use crate::view::backups::{BackupProject, BackupSettings, BackupWritten, PutBackup};
use crate::volumes::backup_access::check_change;

pub(crate) const ROUTES: &[Route] = &[route!(put_backup, Write, Job, Project)];

const LONGEST: Millis = Millis::from_secs(36_500 * 24 * 3600);

fn require(holds: bool, why: impl Into<String>) -> Result<(), Problem> {
    if holds { Ok(()) } else { Err(Problem::invalid(why)) }
}

fn parse<T: FromStr<Err: Display>>(field: &str, text: &str) -> Result<T, Problem> {
    check_text(field, text)?;
    text.parse().map_err(|error| Problem::invalid(format!("{field}: {error}")))
}

fn check_text(field: &str, text: &str) -> Result<(), Problem> {
    let fits = !text.trim().is_empty() && text.len() <= BACKUP_TEXT_BYTES_MAX;
    require(fits, format!("{field}: must have 1 to {BACKUP_TEXT_BYTES_MAX} bytes"))
}

fn duration(
    field: &str,
    text: &Option<String>,
    default: &str,
    min: u64,
) -> Result<Millis, Problem> {
    let value = parse(field, text.as_deref().unwrap_or(default))?;
    let min = Millis(min);
    require((min..=LONGEST).contains(&value), format!("{field}: must be {min} to {LONGEST}"))?;
    Ok(value)
}

fn scope_of(id: &BackupId, settings: &BackupSettings) -> Result<BackupScope, Problem> {
    let BackupSettings { cluster, all_projects, volumes, before, live, max_pause, .. } = settings;
    let exceptions = settings.live_volumes.len() + settings.exclude_volumes.len();
    let is_of_volumes = *all_projects
        || *live
        || max_pause.is_some()
        || settings.before_timeout.is_some()
        || volumes.len() + before.len() + exceptions > 0;
    require(
        !(*cluster && is_of_volumes),
        "cluster: saves no volumes; put another backup for those",
    )?;
    require(
        !(*cluster || *all_projects) || id.project == ProjectName::default(),
        "project: a backup of the cluster or of all projects is in project default; add -p default",
    )?;
    Ok(match (cluster, all_projects) {
        (true, _) => BackupScope::Cluster,
        (_, true) => BackupScope::AllProjects,
        _ => BackupScope::Project,
    })
}

fn target_of(
    caller: &Caller,
    id: &BackupId,
    settings: &BackupSettings,
) -> Result<BackupTarget, Problem> {
    let mut target = parse("to", &settings.to)?;
    let project = Some(&id.project);
    match &mut target {
        BackupTarget::S3(location) => {
            location.region =
                parse("region", settings.region.as_ref().unwrap_or(&location.region))?;
            location.is_local = caller.may(Permission::new(Verb::HostNetwork, Kind::Job), project);
        }
        BackupTarget::Directory { .. } => {
            require(settings.region.is_none(), "region: only S3 has one; remove it")?;
            caller.needs(Permission::new(Verb::HostPath, Kind::Job), project)?;
        }
    }
    Ok(target)
}

/// `named` are the only volumes that the backup saves, if there are any.
fn exceptions_of(
    catalog: &VolumeCatalog,
    id: &BackupId,
    settings: &BackupSettings,
    named: &BTreeSet<String>,
) -> Result<BTreeMap<String, VolumeException>, Problem> {
    let mut all = BTreeMap::new();
    for (field, names, exception) in [
        ("live_volumes", &settings.live_volumes, VolumeException::Live),
        ("exclude_volumes", &settings.exclude_volumes, VolumeException::Excluded),
    ] {
        require(names.len() <= BACKUP_LIST_MAX, format!("{field}: at most {BACKUP_LIST_MAX}"))?;
        for text in names {
            check_text(field, text)?;
            let name = if let Some(name) = MountName::resolve(text, &id.project) {
                name
            } else {
                let (project, name) =
                    text.split_once('/').unwrap_or((id.project.as_str(), text.as_str()));
                let project: ProjectName = parse(field, project)?;
                let is_allowed = settings.all_projects || project == id.project;
                require(is_allowed, format!("{field}: {text} is not in project {}", id.project))?;
                require(is_volume_name(name), format!("{field}: {name:?} is not a valid name"))?;
                catalog.resolve(name, &project)
            };
            require(
                exception == VolumeException::Live || !named.contains(&name),
                format!("{field}: {text} is in volumes too; remove it from one"),
            )?;
            require(
                all.insert(name, exception).is_none_or(|other| other == exception),
                format!("{field}: {text} is in live_volumes too; remove it from one"),
            )?;
        }
    }
    Ok(all)
}

fn spec_of(
    catalog: &VolumeCatalog,
    caller: &Caller,
    id: &BackupId,
    settings: &BackupSettings,
) -> Result<BackupSpec, Problem> {
    let BackupSettings { cluster, volumes, before, cron, every, live, max_pause, .. } = settings;
    let scope = scope_of(id, settings)?;
    check_change(caller, id, scope)?;
    require(cron.is_none() || every.is_none(), "every: can't be combined with cron; remove one")?;
    require(!*live || max_pause.is_none(), "max_pause: live pauses nothing; remove one")?;
    require(settings.keep_last != Some(0), "keep_last: must be at least 1")?;
    require(
        volumes.len().max(before.len()) <= BACKUP_LIST_MAX,
        format!("volumes, before: at most {BACKUP_LIST_MAX} each"),
    )?;
    let period = duration("every", every, if *cluster { "1h" } else { "24h" }, PERIOD_MS_MIN)?;
    let times = match cron {
        Some(text) => Recurrence::Cron(parse("cron", text)?),
        None => Recurrence::Every { period, from: Timestamp(0) },
    };
    let zone = parse("zone", settings.zone.as_deref().unwrap_or("UTC"))?;
    let volumes = volumes.iter().map(|name| {
        check_text("volumes", name)?;
        if let Some(name) = MountName::resolve(name, &id.project) {
            return Ok(name);
        }
        require(is_volume_name(name), format!("volumes: {name:?} is not a valid name"))?;
        Ok(catalog.resolve(name, &id.project))
    });
    let before = before.iter().map(|(job, command)| {
        let job = if job.contains('/') { job.clone() } else { format!("{}/{job}", id.project) };
        let job: JobId = parse("before", &job)?;
        let is_allowed = scope == BackupScope::AllProjects || job.project == id.project;
        require(is_allowed, format!("before: job {job} is not in project {}", id.project))?;
        Ok((job, parse("before", command)?))
    });
    let volumes = volumes.collect::<Result<BTreeSet<_>, Problem>>()?;
    let exceptions = exceptions_of(catalog, id, settings, &volumes)?;
    let before_timeout = match &settings.before_timeout {
        None => None,
        text => Some(duration("before_timeout", text, "", PERIOD_MS_MIN)?),
    };
    let target = target_of(caller, id, settings)?;
    let retention = retention_of(settings, duration("keep", &settings.keep, "14d", 0))?;
    let before = before.collect::<Result<_, Problem>>()?;
    let max_pause = duration("max_pause", max_pause, "30s", 1)?;
    let pauses = !live && !cluster;
    Ok(BackupSpec {
        scope,
        volumes,
        target,
        schedule: Schedule { zone, ..Schedule::new(times) },
        retention,
        before,
        max_pause: if pauses { Some(max_pause) } else { None },
        timeout: duration("timeout", &settings.timeout, "24h", PERIOD_MS_MIN)?,
        exceptions,
        before_timeout,
    })
}

/// Adds or replaces a backup, after opening or creating its repository. A new one runs at once, or is
/// paused if the repository has snapshots of its name. Needs `exec:job` too, `host-path:job` for a
/// directory, and all permissions for the cluster or all projects. With `password`, the caller
/// becomes its author, which ends a suspension.
#[utoipa::path(
    put, path = "/v1/backups/{name}", tag = "backups",
    params(("name" = String, Path, description = "The backup's name"), BackupProject),
    request_body = PutBackup,
    responses((status = 200, body = BackupWritten)),
)]
pub(super) async fn put_backup(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<BackupName>,
    Params(query): Params<BackupProject>,
    NoIdempotencyKey: NoIdempotencyKey,
    JsonBody(request): JsonBody<PutBackup>,
) -> Result<Json<BackupWritten>, ProblemResponse> {
    let id = id_of(name, &query)?;
    let catalog = VolumeCatalog::read(&context).await?;
    let state = &catalog.state;
    let spec = spec_of(&catalog, &caller, &id, &request.settings)?;
    state.check_backup(&id, &spec).map_err(Problem::from)?;
    // A caller that has the password knows whose repository it is.
    let takes_over = request.password.is_some();
    if !takes_over && let Some(plan) = state.backup_plans().get(&id) {
        state.check_not_suspended(plan, context.consensus.state_time()).map_err(Problem::from)?;
    }
    require(
        state
            .backup_plans()
            .all()
            .all(|one| one.id == id || !one.spec.target.is_same(&spec.target)),
        "to: another backup has this target, and two can't share one; use another path",
    )?;
    let known =
        state.backup_plans().get(&id).filter(|known| known.spec.target.is_same(&spec.target));
    let mut credentials = RepositoryCredentials::default();
    if let Some(known) = known
        && let Ok(repository) = BackupRepository::of(known, &context, &context.vault).await
    {
        credentials = repository.credentials;
    }
    let is_paused = state.backup_plans().get(&id).is_some_and(|known| known.is_paused);
    let task = add_secrets(&mut credentials, request, &spec.target, known.is_none() && !is_paused)?;
    let mut repository = BackupRepository {
        agents: &context,
        vault: &context.vault,
        target: &spec.target,
        credentials,
    };
    let _slot = (context.stream_slot(&caller)?, context.work.backup_worker().await?);
    let opened = repository.read(task).await;
    let opened = opened.map_err(|why| Problem::conflict(format!("{}: {why}", spec.target)))?;
    let is_cluster = spec.scope == BackupScope::Cluster;
    require(
        known.is_some() || opened.snapshots.iter().all(|one| one.is_of_cluster() == is_cluster),
        "to: the cluster and volumes can't share a repository, since nodes get its key; use another path",
    )?;
    repository.credentials.key.clone_from(&opened.key);
    let plain = crate::rpc::pack(&repository.credentials).map(Zeroizing::new);
    let plain = plain.map_err(|error| Problem::internal(error.to_string()))?;
    let sealed =
        context.vault.current().await?.seal(&id.purpose(), &plain).map_err(VaultError::from)?;
    let is_new = opened.snapshots.iter().all(|one| one.backup != id.to_string());
    let start = !is_paused && (is_new || known.is_some());
    let reply = review(state, &id, &spec, start, &opened, context.consensus.state_time());
    let command = BackupAction::Put { spec: spec.into(), sealed: RawBytes(sealed), start }.on(&id);
    let committed = context.propose_authored(&caller, None, command, &[], takes_over).await?;
    let run = written(&committed.reply).run;
    Ok(Json(BackupWritten { run, ..reply }))
}

/// Returns the task that opens the repository. One that has gone is not created again, since its
/// disk may only be unmounted; neither is one that a paused backup is to restore from.
fn add_secrets(
    credentials: &mut RepositoryCredentials,
    request: PutBackup,
    target: &BackupTarget,
    may_create: bool,
) -> Result<WorkerTask, Problem> {
    if matches!(target, BackupTarget::S3(_)) {
        match (request.access_key_id, request.secret_access_key) {
            (Some(id), Some(secret)) => {
                credentials.s3 =
                    Some((parse("access_key_id", &id)?, parse("secret_access_key", &secret)?));
                let fits = |token: &String| (1..=BACKUP_TOKEN_BYTES_MAX).contains(&token.len());
                require(
                    request.session_token.as_ref().is_none_or(fits),
                    format!("session_token: must have 1 to {BACKUP_TOKEN_BYTES_MAX} bytes"),
                )?;
                credentials.session_token = request.session_token;
            }
            (id, secret) => require(
                id.or(secret).or(request.session_token).is_none() && credentials.s3.is_some(),
                "access_key_id, secret_access_key: S3 needs both; the command line takes them from \
                 AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            )?,
        }
    }
    let Some(password) = request.password else {
        require(
            !credentials.key.is_empty(),
            "password: is needed for this target; add --password-file FILE",
        )?;
        return Ok(WorkerTask::List);
    };
    Ok(WorkerTask::Open { password: parse("password", &password)?, may_create })
}
