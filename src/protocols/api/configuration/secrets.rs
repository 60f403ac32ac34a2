//! `/v1/secrets`: values are sealed by the server that receives them, and only one route returns one.

use axum::extract::State;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde_json::json;

use super::value_changes;
use crate::access::tokens::NO_STORE;
use crate::auth::keyring::key_name;
use crate::control::admission::{check_exists, check_password_file};
use crate::control::{Caller, Context, Problem, project};
use crate::http::extract::{
    IdempotencyKey, ListScope, NoIdempotencyKey, Params, PathParam, body_within,
};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::limits::SECRET_BYTES_MAX;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::configuration::OnChange;
use crate::model::configuration::secret::{SecretId, SecretName, SecretVersion};
use crate::model::jobs::job::JobKind;
use crate::state::State as ClusterState;
use crate::state::configuration::secrets::SecretChange;
use crate::state::configuration::value_changes::ValueId;
use crate::transport::page;
use crate::view::Page;
use crate::view::configuration::secret::{
    ListSecrets, OfSecret, ReadSecret, Rekey, Rekeyed, SecretRow, SecretWritten, WriteSecret,
};
use crate::view::query::WriteHeaders;

pub(crate) const ROUTES: &[Route] = &[
    route!(list_secrets, Read, Secret, List).audited(),
    route!(list_secret_versions, Read, Secret, Project).audited(),
    route!(read_secret, Reveal, Secret, Project).audited(),
    route!(write_secret, Write, Secret, Project),
    route!(remove_secret, Write, Secret, Project),
    route!(rekey, Write, Server, Cluster),
];

fn row(state: &ClusterState, id: &SecretId, version: &SecretVersion, is_newest: bool) -> SecretRow {
    let jobs = state.users_of(id).take_while(|_| is_newest);
    SecretRow {
        project: id.project.to_string(),
        name: id.name.to_string(),
        version: version.version,
        written_at: version.at.into(),
        written_by: version.by.clone(),
        key: key_name(&version.sealed_by()),
        lost: state.secrets().is_lost(version),
        jobs: jobs.map(|(job, _)| job.name.to_string()).collect(),
    }
}

/// The newest version of each secret, without its value.
#[utoipa::path(
    get, path = "/v1/secrets", tag = "secrets", params(ListSecrets),
    responses((status = 200, body = Page<SecretRow>)),
)]
pub(super) async fn list_secrets(
    State(context): State<Context>,
    Params(query): Params<ListSecrets>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Page<SecretRow>>, ProblemResponse> {
    let ask: page::PageRequest<SecretId> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    let rows = view
        .state
        .secrets()
        .all()
        .filter(|(id, _)| listed.includes(&id.project))
        .filter(|(id, _)| ask.after.as_ref().is_none_or(|after| *id > after))
        .filter_map(|(id, all)| Some((id.clone(), row(&view.state, id, all.back()?, true))));
    Ok(Indexed(view.applied_index, page::page(ask.limit, rows)))
}

/// The versions of a secret that are kept, newest first, without their values.
#[utoipa::path(
    get, path = "/v1/secrets/{name}/versions", tag = "secrets",
    params(("name" = String, Path, description = "The secret's name"), OfSecret),
    responses((status = 200, body = Page<SecretRow>)),
)]
pub(super) async fn list_secret_versions(
    State(context): State<Context>,
    PathParam(name): PathParam<SecretName>,
    Params(query): Params<OfSecret>,
) -> Result<Indexed<Page<SecretRow>>, ProblemResponse> {
    let id = SecretId { project: project(query.project.as_deref())?, name };
    let view = context.newest().await?;
    let versions =
        view.state.secrets().get(&id).ok_or_else(|| Problem::not_found("secret", &id))?;
    let rows = versions.iter().rev().enumerate();
    let items = rows.map(|(i, version)| row(&view.state, &id, version, i == 0)).collect();
    Ok(Indexed(view.applied_index, Page { items, next_cursor: None }))
}

/// The value of a secret.
#[utoipa::path(
    get, path = "/v1/secrets/{name}", tag = "secrets",
    params(("name" = String, Path, description = "The secret's name"), ReadSecret),
    responses((status = 200, body = String, content_type = "application/octet-stream")),
)]
pub(super) async fn read_secret(
    State(context): State<Context>,
    PathParam(name): PathParam<SecretName>,
    Params(query): Params<ReadSecret>,
) -> Result<Response, ProblemResponse> {
    let id = SecretId { project: project(query.project.as_deref())?, name };
    let view = context.newest().await?;
    let secrets = view.state.secrets();
    let version = match query.version {
        None => secrets.newest(&id)?,
        Some(number) => {
            let mut kept = secrets.get(&id).into_iter().flatten();
            let found = kept.find(|one| one.version == number && !secrets.is_lost(one));
            found.ok_or_else(|| Problem::not_found(&format!("version {number} of secret"), &id))?
        }
    };
    let value = context.vault.open(&id, version).await?;
    let kind = (header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(([kind], NO_STORE, value.to_vec()).into_response())
}

/// Gives a secret a value. The value that it has already changes nothing, so that a retry needs no
/// Idempotency-Key.
#[utoipa::path(
    put, path = "/v1/secrets/{name}", tag = "secrets",
    params(("name" = String, Path, description = "The secret's name"), WriteSecret),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 200, body = SecretWritten)),
)]
pub(super) async fn write_secret(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<SecretName>,
    Params(query): Params<WriteSecret>,
    IdempotencyKey(_key): IdempotencyKey,
    body: axum::body::Body,
) -> Result<Json<SecretWritten>, ProblemResponse> {
    let value = body_within(body, SECRET_BYTES_MAX).await?;
    let id = SecretId { project: project(query.project.as_deref())?, name };
    check_exists(&context, &caller, &id.project).await?;
    caller.audit.describe(json!({ "project": id.project, "secret": id.name.as_str() }));
    let before = context.consensus.views().borrow().state.clone();
    check_value(&before, &id, &value)?;
    let written = context.vault.put(&id, &value, caller.name(), caller.only_new).await?;
    caller.audit.describe(json!({ "version": written.version, "changed": written.changed }));
    let secret = ValueId::Secret(&id);
    let deployments =
        value_changes::deployments(&context, &caller, &before, secret, query.deployments).await?;
    // The list of secrets names the jobs that use each.
    let may_list = caller.may(Permission::new(Verb::Read, Kind::Secret), Some(&id.project));
    let mut restarted = Vec::new();
    let mut signalled = Vec::new();
    let state = context.consensus.views().borrow().state.clone();
    if written.changed {
        for (job, spec) in state.users_of(&id) {
            if !matches!(spec.kind, JobKind::Service { .. } | JobKind::System)
                || !(may_list || value_changes::may_read(&caller, job))
            {
                continue;
            }
            match spec.on_change_of(&id.name) {
                Some(OnChange::Restart) => restarted.push(job.name.to_string()),
                Some(OnChange::Signal(_)) => signalled.push(job.name.to_string()),
                Some(OnChange::None) | None => {}
            }
        }
    }
    let version = written.version;
    let changed = written.changed;
    Ok(Json(SecretWritten { version, changed, restarted, signalled, deployments }))
}

/// Refuses a value that a job can't use as its password file.
pub(crate) fn check_value(
    state: &ClusterState,
    id: &SecretId,
    value: &[u8],
) -> Result<(), Problem> {
    let mut users = state.users_of(id).map(|(_, job)| job);
    let user = users.find(|job| job.password_secrets().any(|name| *name == id.name));
    user.map_or(Ok(()), |job| check_password_file(id, value, job))
}

/// Removes a secret with all its versions, unless a job takes it.
#[utoipa::path(
    delete, path = "/v1/secrets/{name}", tag = "secrets",
    params(("name" = String, Path, description = "The secret's name"), OfSecret, WriteHeaders),
    responses((status = 204)),
)]
pub(super) async fn remove_secret(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<SecretName>,
    Params(query): Params<OfSecret>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<StatusCode, ProblemResponse> {
    let id = SecretId { project: project(query.project.as_deref())?, name };
    context.propose(&caller, key, SecretChange::Remove { id }.into()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Adds a key to the keyrings of all servers, and has it seal all secrets.
#[utoipa::path(
    post, path = "/v1/keyring/rekey", tag = "secrets", params(Rekey),
    responses((status = 200, body = Rekeyed)),
)]
pub(super) async fn rekey(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<Rekey>,
    NoIdempotencyKey: NoIdempotencyKey,
) -> Result<Json<Rekeyed>, ProblemResponse> {
    let (key, versions) = context.vault.rekey(query.without_keyring).await?;
    let key = key_name(&key);
    let versions = versions as u64;
    caller
        .audit
        .describe(json!({ "key": key, "without_keyring": query.without_keyring.then_some(true) }));
    Ok(Json(Rekeyed { key, versions, lost: lost(&context) }))
}

/// The secrets that no key in the keyring can decrypt.
pub(crate) fn lost(context: &Context) -> Vec<String> {
    let state = context.consensus.views().borrow().state.clone();
    state.secrets().lost().map(ToString::to_string).collect()
}
