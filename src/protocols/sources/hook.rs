//! Webhooks of Git servers. A call only causes a poll, so that a replayed or late one can't choose
//! a commit.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use percent_encoding::percent_decode;

use super::{find, source_id};
use crate::auth::secret::{api_secret, digest};
use crate::auth::webhook_secrets::is_signature;
use crate::control::caller::unauthenticated;
use crate::control::{Caller, Context};
use crate::http::credentials::bearer;
use crate::http::extract::{IdempotencyKey, Params, PathParam, body_within};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::WEBHOOK_BODY_BYTES_MAX;
use crate::model::certificate::RawBytes;
use crate::model::name::SourceName;
use crate::server::secrets::vault::VaultError;
use crate::state::sources::SourceAction;
use crate::view::query::{ProjectWrite, WriteHeaders};
use crate::view::run::HookCreated;

pub(crate) const ROUTES: &[Route] = &[
    route!(create_source_hook, Write, Job, Project),
    route!(remove_source_hook, Write, Job, Project),
    // It checks a secret of its own.
    route!(call_source_hook, Tls),
];

/// Creates the secret for a Git server's webhook. An earlier one ends.
#[utoipa::path(
    post, path = "/v1/sources/{name}/hook", tag = "sources",
    params(("name" = String, Path, description = "The source's name"), ProjectWrite),
    responses((status = 201, body = HookCreated)),
)]
pub(super) async fn create_source_hook(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<SourceName>,
    Params(query): Params<ProjectWrite>,
) -> Result<(StatusCode, Json<HookCreated>), ProblemResponse> {
    let id = source_id(query.project.as_deref(), name)?;
    find(&context.newest().await?.state, &id)?;
    let secret = api_secret().map_err(VaultError::from)?;
    let sealed = context.vault.current().await?.seal(&id.purpose(), secret.as_bytes());
    let sealed = RawBytes(sealed.map_err(VaultError::from)?);
    context.propose(&caller, None, SourceAction::Hook(Some(sealed)).on(&id)).await?;
    let path = format!("/v1/source-hooks/{}?project={}", id.name, id.project);
    Ok((StatusCode::CREATED, Json(HookCreated { path, secret })))
}

/// Ends the secret for webhooks; polling continues.
#[utoipa::path(
    delete, path = "/v1/sources/{name}/hook", tag = "sources",
    params(("name" = String, Path, description = "The source's name"), ProjectWrite, WriteHeaders),
    responses((status = 204)),
)]
pub(super) async fn remove_source_hook(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<SourceName>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<StatusCode, ProblemResponse> {
    let id = source_id(query.project.as_deref(), name)?;
    context.propose(&caller, key, SourceAction::Hook(None).on(&id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes a source poll now. The secret comes as `Authorization: Bearer SECRET` or `X-Gitlab-Token`,
/// or signs the body in `X-Hub-Signature-256`, `X-Hub-Signature` or `X-Gitea-Signature`.
#[utoipa::path(
    post, path = "/v1/source-hooks/{name}", tag = "sources",
    params(("name" = String, Path, description = "The source's name"), ProjectWrite, WriteHeaders),
    request_body(content = Object, description = "Optional"),
    responses((status = 204)),
)]
pub(super) async fn call_source_hook(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<SourceName>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ProblemResponse> {
    let id = source_id(query.project.as_deref(), name)?;
    let body = body_within(body, WEBHOOK_BODY_BYTES_MAX).await?;
    let state = context.newest().await?.state;
    let sealed = state.sources().get(&id).and_then(|source| source.hook.as_ref());
    let secret =
        sealed.and_then(|sealed| context.vault.keyring().open(&id.purpose(), &sealed.0).ok());
    // One answer for both cases, so that it does not reveal which sources exist.
    if !secret.is_some_and(|secret| is_authenticated(&secret, &headers, &body)) {
        return Err(unauthenticated(
            "unknown source, or a missing or wrong secret; check that the webhook has the address \
             and the newest secret of orch source hook, in GitLab as its secret token",
        )
        .into());
    }
    context.propose(&caller, key, SourceAction::Poll.on(&id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn is_authenticated(secret: &[u8], headers: &HeaderMap, body: &[u8]) -> bool {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let named = text("x-gitlab-token")
        .map(str::as_bytes)
        .or_else(|| bearer(text("authorization")?.as_bytes()));
    let signature = text("x-gitea-signature").or_else(|| {
        text("x-hub-signature-256").or_else(|| text("x-hub-signature"))?.strip_prefix("sha256=")
    });
    let signs = |bytes: &[u8]| signature.is_some_and(|text| is_signature(secret, bytes, text));
    // Digests are compared, so that the time says nothing about the secret.
    named.is_some_and(|named| digest(named) == digest(secret))
        || signs(body)
        || form_payload(body).is_some_and(|payload| signs(&payload))
}

/// The only field of a form. Gitea signs that, and GitHub the whole form.
fn form_payload(body: &[u8]) -> Option<Vec<u8>> {
    let field = body.strip_prefix(b"payload=")?.iter();
    let spaced: Vec<u8> = field.map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    Some(percent_decode(&spaced).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_git_server_shows_the_secret_in_its_own_way() {
        let signature = "sha256=a777724d943eb48dc69bca8a4a6d57a04db3f9ec7e1de4e581e860265bdf3032";
        for (name, value) in [
            ("authorization", "Bearer key"),
            ("x-gitlab-token", "key"),
            ("x-hub-signature-256", signature),
            ("x-hub-signature", signature),
            ("x-gitea-signature", &signature[7..]),
        ] {
            let mut headers = HeaderMap::new();
            assert!(!is_authenticated(b"key", &headers, b"{}"));
            headers.insert(name, value.parse().unwrap());
            assert!(is_authenticated(b"key", &headers, b"{}"), "{name}");
            assert!(!is_authenticated(b"other", &headers, b"{}"), "{name}");
        }
    }

    #[test]
    fn a_form_is_signed_by_its_payload_or_as_a_whole() {
        let form = b"payload=%7B%22a%22%3A+%22b%2Bc%22%7D";
        for (name, value) in [
            (
                "x-gitea-signature",
                "c68ede10ed7fed73901bd5773a5a77727779625e3300f96b5ad6b4972381f45c",
            ),
            (
                "x-hub-signature-256",
                "sha256=b5aa1794246ce9a1a0e7f5d6c792716157743c5c680183beaf13ed801146284c",
            ),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            assert!(is_authenticated(b"key", &headers, form), "{name}");
            assert!(!is_authenticated(b"other", &headers, form), "{name}");
            assert!(!is_authenticated(b"key", &headers, b"payload=%7B%7D"), "{name}");
        }
    }
}
