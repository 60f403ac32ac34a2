//! `/v1/login`: people log in at an issuer, by OpenID Connect's code flow, and get a token. Command
//! line and console do the same: they only carry a browser there and back.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use super::tokens::{NO_STORE, row};
use crate::api::audit;
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::extract::{JsonBody, NoIdempotencyKey, NoParams, Params, pairs_of};
use crate::api::guard::{Caller, checked, https_required, issuer_away, slowed, unauthenticated};
use crate::api::view::access::TokenCreated;
use crate::api::view::problem::ProblemDetails;
use crate::api::view::role::{LoginAnswer, LoginBegun, LoginChoices, LoginRequest};
use crate::auth::jwt::Jwt;
use crate::auth::secret::{api_secret, digest, random};
use crate::limits::{CLAIM_BYTES_MAX, JWT_BYTES_MAX};
use crate::model::access::{ApiToken, Digest};
use crate::model::issuer::{Holder, Issuer, Provider, User};
use crate::server::issuers::{Login, private_url};
use crate::state::access::AccessChange;

fn offers_logins(issuer: &Issuer) -> Option<&Provider> {
    issuer.provider().filter(|provider| provider.client_id.is_some())
}

fn internal(error: impl ToString) -> Problem {
    Problem::internal(error.to_string())
}

/// The issuers at which people can log in.
#[utoipa::path(
    get, path = "/v1/login", tag = "access",
    responses((status = 200, body = LoginChoices), (status = "4XX", body = ProblemDetails, content_type = "application/problem+json")),
)]
pub(crate) async fn list_logins(
    State(context): State<Context>,
    Params(NoParams {}): Params<NoParams>,
) -> Json<LoginChoices> {
    let state = context.consensus.views().borrow().state.clone();
    let issuers = state.roles().issuers().filter(|issuer| offers_logins(issuer).is_some());
    let issuers = issuers.filter(|_| context.security.is_some());
    Json(LoginChoices { issuers: issuers.map(|issuer| issuer.name.to_string()).collect() })
}

/// The issuer of a login, with its provider.
fn issuer(
    context: &Context,
    caller: &Caller,
    name: &str,
    redirect_uri: &str,
) -> Result<(Arc<Issuer>, Provider), Problem> {
    if context.security.is_some() && matches!(caller.token(), Ok(None)) {
        return Err(https_required("route"));
    }
    let state = context.consensus.views().borrow().state.clone();
    let issuer = name.parse().ok().and_then(|name| state.roles().issuer(&name));
    let found = issuer.filter(|_| context.security.is_some());
    let found = found.and_then(|issuer| Some((issuer.clone(), offers_logins(issuer)?.clone())));
    let found =
        found.ok_or_else(|| Problem::not_found("issuer", &name[..name.floor_char_boundary(64)]))?;
    match private_url(redirect_uri) {
        Ok(_) if redirect_uri.len() <= CLAIM_BYTES_MAX => Ok(found),
        Ok(_) => Err(Problem::invalid(format!("redirect_uri: at most {CLAIM_BYTES_MAX} bytes"))),
        Err(why) => Err(Problem::invalid(format!("redirect_uri: {why}"))),
    }
}

/// Begins a login: returns the issuer's page for a browser, and a ticket for its end.
#[utoipa::path(
    post, path = "/v1/login", tag = "access", request_body = LoginRequest,
    responses((status = 200, body = LoginBegun), (status = "4XX", body = ProblemDetails, content_type = "application/problem+json")),
)]
pub(crate) async fn begin_login(
    State(context): State<Context>,
    caller: Caller,
    Params(NoParams {}): Params<NoParams>,
    NoIdempotencyKey: NoIdempotencyKey,
    JsonBody(ask): JsonBody<LoginRequest>,
) -> Result<Response, Problem> {
    let (issuer, provider) = issuer(&context, &caller, &ask.issuer, &ask.redirect_uri)?;
    let ticket = random().map_err(internal)?;
    let login = Login { ticket: &ticket, redirect_uri: &ask.redirect_uri };
    let url = context.issuers.page(&provider, login).await;
    let url = url.map_err(|why| issuer_away(&issuer, &why))?.into();
    Ok((NO_STORE, Json(LoginBegun { url, ticket })).into_response())
}

/// Finishes a login with the issuer's answer. Only the reply has the secret of the new token.
#[utoipa::path(
    post, path = "/v1/login/finish", tag = "access", request_body = LoginAnswer,
    responses((status = 201, body = TokenCreated), (status = "4XX", body = ProblemDetails, content_type = "application/problem+json")),
)]
pub(crate) async fn finish_login(
    State(context): State<Context>,
    caller: Caller,
    Params(NoParams {}): Params<NoParams>,
    NoIdempotencyKey: NoIdempotencyKey,
    JsonBody(ask): JsonBody<LoginAnswer>,
) -> Result<Response, Problem> {
    let (issuer, provider) = issuer(&context, &caller, &ask.issuer, &ask.redirect_uri)?;
    let user = match user(&context, &issuer, &provider, &ask).await {
        Ok(user) => user,
        Err(problem) => return Err(slowed(&context, caller.from).await.err().unwrap_or(problem)),
    };
    let (secret, now) = (api_secret().map_err(internal)?, context.consensus.state_time());
    let name = format!("login-{:012x}", context.clock.random() >> 16).parse().map_err(internal)?;
    let token = ApiToken {
        digest: digest(secret.as_bytes()),
        created_at: now,
        created_by: format!("issuer {}", issuer.name),
        expires_at: Some(now + provider.ttl),
        holder: Some(Holder::User(user)),
        ..ApiToken::named(name)
    };
    audit::made_by(token.who());
    // An issuer may have a million users; only those who can do something get a token.
    if context.newest().await?.state.roles().of(&token).is_empty() {
        let who = token.who();
        let detail = format!(
            "{who} has no role; an administrator can give one with: orch role bind ROLE {who}"
        );
        return Err(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail));
    }
    let state = context.consensus.views().borrow().state.clone();
    let reply = TokenCreated { token: row(&token, &state, now), secret: Some(secret) };
    context.change_access(None, AccessChange::CreateToken { token, replace: false }).await?;
    Ok((StatusCode::CREATED, NO_STORE, Json(reply)).into_response())
}

/// The user that an issuer's answer proves.
async fn user(
    context: &Context,
    issuer: &Issuer,
    provider: &Provider,
    ask: &LoginAnswer,
) -> Result<User, Problem> {
    let failed = |why: &str| unauthenticated(format!("login at {} failed: {why}", issuer.name));
    let login = Login { ticket: &ask.ticket, redirect_uri: &ask.redirect_uri };
    let uri = format!("/?{}", ask.answer).parse::<Uri>().ok();
    let pairs =
        uri.filter(|_| ask.answer.len() <= JWT_BYTES_MAX).and_then(|uri| pairs_of(&uri).ok());
    let pairs = pairs.unwrap_or_default();
    let said =
        |name: &str| pairs.iter().find(|(key, _)| key == name).map(|(_, text)| text.as_str());
    if said("state") != Some(&login.state()) || said("iss").is_some_and(|iss| iss != provider.url) {
        return Err(failed("the answer belongs to another login; begin again"));
    }
    let Some(code) = said("code") else {
        let error = said("error").unwrap_or("no code");
        return Err(failed(&format!("it answered {:?}", &error[..error.floor_char_boundary(80)])));
    };
    let secret = match provider.client_secret.first_chunk() {
        Some(key) => {
            let keyring = context.vault.with(&[*key]).await?;
            Some(keyring.open_client(&issuer.name, &provider.client_secret).map_err(internal)?)
        }
        None => None,
    };
    let secret = secret.as_ref().and_then(|secret| std::str::from_utf8(secret).ok());
    let text = context.issuers.redeem(provider, login, code, secret).await;
    let text = text.map_err(|why| failed(&why))?;
    let jwt = Jwt::parse(&text).ok_or_else(|| failed("its ID token is no signed JWT"))?;
    let client = provider.client_id.as_deref().unwrap_or_default();
    let (user, _) = checked(context, (issuer, provider), client, &jwt).await?;
    match jwt.text("nonce") == Some(&login.nonce()) && jwt.text("azp").is_none_or(|to| to == client)
    {
        true => Ok(user),
        false => Err(failed("its ID token belongs to another login")),
    }
}

/// Ends the caller's login, at once. Any other token stays valid.
#[utoipa::path(
    delete, path = "/v1/login", tag = "access",
    responses((status = 204), (status = "4XX", body = ProblemDetails, content_type = "application/problem+json")),
)]
pub(crate) async fn end_login(
    State(context): State<Context>,
    caller: Caller,
    Params(NoParams {}): Params<NoParams>,
    NoIdempotencyKey: NoIdempotencyKey,
) -> Result<StatusCode, Problem> {
    let is_login =
        |token: &&Arc<ApiToken>| token.holder.is_some() && token.digest != Digest::default();
    if let Some(token) = caller.token()?.filter(is_login) {
        let name = token.name.clone();
        context.change_access(None, AccessChange::RevokeToken { name }).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
