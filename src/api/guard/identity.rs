//! Authenticates the sender of a request, and applies rate limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine};
use zeroize::Zeroizing;

use super::caller::{AuthFailure, Caller, CallerIdentity, UNSPECIFIED_ADDR};
use super::federated;
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::revocation::TrackedConnection;
use crate::api::serve::ApiConnectionInfo;
use crate::api::traces::RequestTrace;
use crate::auth::client_certs::Chain;
use crate::auth::jwt::Jwt;
use crate::auth::sealed::JOB_TOKEN_PREFIX;
use crate::auth::secret::digest;
use crate::auth::session::{HEADER, SessionCredentials};
use crate::consensus::Consistency;
use crate::model::access::{ANONYMOUS_TOKEN, ApiToken, Role};
use crate::state::State as ClusterState;

/// Timeout for looking up an unknown token in the newest state.
const TOKEN_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay of the response to a failed login beyond the limit.
const FAILED_LOGIN_DELAY: Duration = Duration::from_secs(1);

/// The credential that a request presents.
enum PresentedCredential {
    /// An identity that needs no check.
    Known(CallerIdentity),
    /// A token of any kind; empty if its header has none.
    Secret(Zeroizing<Vec<u8>>),
    /// A client certificate, or nothing.
    Certificate(Option<Chain>),
}

/// Adds the [`Caller`] to the request. `access` refuses those that are unknown.
pub(crate) async fn identify(
    State(context): State<Context>,
    request: Request,
    next: Next,
) -> Response {
    let tls = request.extensions().get::<ApiConnectionInfo>().is_some_and(|arrival| arrival.tls);
    let secret = match request.headers().get(header::AUTHORIZATION) {
        Some(header) => Some(bearer(header.as_bytes()).unwrap_or_default().to_vec()),
        None => session_secret(request.headers()),
    };
    let credential = match (&context.security, secret) {
        (Some(_), Some(secret)) if tls => PresentedCredential::Secret(secret.into()),
        (Some(_), None) if tls => PresentedCredential::Certificate(
            request.extensions().get::<Arc<TrackedConnection>>().and_then(|line| line.chain()),
        ),
        (Some(security), _) if !security.accept_insecure => {
            PresentedCredential::Known(CallerIdentity::Unknown(AuthFailure::ClearText))
        }
        _ => PresentedCredential::Known(CallerIdentity::Unchecked),
    };
    with_caller(&context, credential, request, next).await
}

/// Like [`identify`], for Marathon's and Mesos' ports: their clients may lack TLS, and send their
/// token in place of a password. A caller without one has the role `anonymous`.
pub(crate) async fn identify_marathon_client(
    State((context, anonymous)): State<(Context, Option<Role>)>,
    request: Request,
    next: Next,
) -> Response {
    let header =
        request.headers().get(header::AUTHORIZATION).filter(|_| context.security.is_some());
    let credential = match (header, anonymous) {
        (Some(header), _) => {
            PresentedCredential::Secret(marathon_secret(header.as_bytes()).unwrap_or_default())
        }
        (None, Some(role)) => PresentedCredential::Known(everybody_as(role)),
        (None, None) if context.security.is_none() => {
            PresentedCredential::Known(CallerIdentity::Unchecked)
        }
        (None, None) => PresentedCredential::Known(CallerIdentity::Unknown(AuthFailure::NoToken)),
    };
    with_caller(&context, credential, request, next).await
}

/// Like [`identify`], for a protocol other than HTTP.
pub(crate) async fn identify_secret(
    context: &Context,
    from: SocketAddr,
    tls: bool,
    secret: Option<String>,
) -> Caller {
    let credential = match (&context.security, secret) {
        (Some(_), Some(secret)) if tls => PresentedCredential::Secret(secret.into_bytes().into()),
        (Some(_), None) if tls => PresentedCredential::Certificate(None),
        (Some(security), _) if !security.accept_insecure => {
            PresentedCredential::Known(CallerIdentity::Unknown(AuthFailure::ClearText))
        }
        _ => PresentedCredential::Known(CallerIdentity::Unchecked),
    };
    caller(context, from, credential).await
}

/// The secret as bearer, as `token=SECRET` of DC/OS, or as the password of basic authentication; as
/// its user, if there is no password.
fn marathon_secret(header: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    if let Some(secret) = bearer(header).or_else(|| header.strip_prefix(b"token=")) {
        return Some(secret.to_vec().into());
    }
    let (scheme, encoded) = header.split_at_checked(b"Basic ".len())?;
    let pair = BASE64_STANDARD.decode(encoded.trim_ascii()).ok().map(Zeroizing::new);
    let pair = pair.filter(|_| scheme.eq_ignore_ascii_case(b"Basic "))?;
    let secret = pair.splitn(2, |byte| *byte == b':').filter(|part| !part.is_empty()).last()?;
    Some(secret.to_vec().into())
}

fn everybody_as(role: Role) -> CallerIdentity {
    let Ok(name) = ANONYMOUS_TOKEN.parse() else {
        return CallerIdentity::Unknown(AuthFailure::NoToken);
    };
    CallerIdentity::Anonymous(Arc::new(ApiToken { role: Some(role), ..ApiToken::named(name) }))
}

async fn with_caller(
    context: &Context,
    credential: PresentedCredential,
    mut request: Request,
    next: Next,
) -> Response {
    let from = request
        .extensions()
        .get::<ApiConnectionInfo>()
        .map_or(UNSPECIFIED_ADDR, |arrival| arrival.from);
    let mut caller = caller(context, from, credential).await;
    caller.trace = request.extensions().get::<RequestTrace>().cloned();
    if let (CallerIdentity::Token(token), Some(line)) =
        (&caller.identity, request.extensions().get::<Arc<TrackedConnection>>())
    {
        line.record_token(token, &caller);
    }
    request.extensions_mut().insert(caller);
    next.run(request).await
}

async fn caller(context: &Context, from: SocketAddr, credential: PresentedCredential) -> Caller {
    let mut state = context.consensus.views().borrow().state.clone();
    let stored = match &credential {
        PresentedCredential::Secret(secret) => state.access().token_of(&digest(secret)).cloned(),
        PresentedCredential::Known(_) | PresentedCredential::Certificate(_) => None,
    };
    // Root on a server's host gets in however many others try.
    if let Some(own) = stored.as_ref().filter(|token| token.is_server_admin_token()) {
        return Caller::new(from, check_expiry(context, own.clone()), &state);
    }
    let now = context.clock.uptime();
    let mut limited = context.rates.check_address(from.ip(), now).err();
    let identity = match (credential, stored) {
        (_, Some(token)) => check_expiry(context, token),
        (PresentedCredential::Known(identity), _) => identity,
        _ if limited.is_some() => CallerIdentity::Unknown(AuthFailure::NoToken),
        (PresentedCredential::Certificate(chain), _) => {
            by_certificate(context, &state, chain.as_ref())
        }
        (PresentedCredential::Secret(secret), _) => by_secret(context, &mut state, &secret).await,
    };
    let mut caller = Caller::new(from, identity, &state);
    caller.is_counted =
        matches!(caller.identity, CallerIdentity::Token(_)) && caller.name() != ANONYMOUS_TOKEN;
    let has_failed = match &caller.identity {
        CallerIdentity::Unknown(AuthFailure::Refused(problem)) => problem.status.is_client_error(),
        other => matches!(other, CallerIdentity::Unknown(AuthFailure::WrongToken)),
    };
    if limited.is_none() && caller.is_counted {
        limited = context.rates.check_caller(caller.name(), now).err();
    } else if has_failed {
        limited = throttle_failed_login(context, from).await.err();
    }
    caller.limited = limited;
    caller
}

/// Counts a failed login, and delays the response beyond the limit. Valid logins from the same
/// address are not affected.
pub(crate) async fn throttle_failed_login(
    context: &Context,
    from: SocketAddr,
) -> Result<(), Problem> {
    let counted = context.rates.count_failed_login(from.ip(), context.clock.uptime());
    if counted.is_err() {
        tokio::time::sleep(FAILED_LOGIN_DELAY).await;
    }
    counted
}

/// The secret of a browser's token.
fn session_secret(headers: &HeaderMap) -> Option<Vec<u8>> {
    let text = |name| headers.get(name)?.to_str().ok();
    // HTTP/2 may bring each cookie in a header of its own.
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|one| one.to_str().ok());
    SessionCredentials {
        cookies: &cookies.collect::<Vec<_>>().join(";"),
        header: text(HEADER),
        protocols: text(header::SEC_WEBSOCKET_PROTOCOL.as_str()),
    }
    .secret()
}

fn by_certificate(
    context: &Context,
    state: &ClusterState,
    chain: Option<&Chain>,
) -> CallerIdentity {
    let found = chain.map_or(Ok(None), |chain| federated::certificate(context, state, chain));
    let everybody =
        || state.access().anonymous_token().map(|token| check_expiry(context, token.clone()));
    match found {
        Ok(Some(token)) => CallerIdentity::Token(token),
        Ok(None) => match everybody() {
            Some(CallerIdentity::Token(token)) => CallerIdentity::Token(token),
            _ => CallerIdentity::Unknown(AuthFailure::NoToken),
        },
        Err(problem) => CallerIdentity::Unknown(AuthFailure::Refused(problem)),
    }
}

/// The holder of a secret that matches no token in `state`. The state may be stale: another server
/// may just have created the token or its issuer. `state` is then replaced by the newest one.
async fn by_secret(
    context: &Context,
    state: &mut Arc<ClusterState>,
    secret: &[u8],
) -> CallerIdentity {
    let identity = in_state(context, state, secret).await;
    if matches!(identity, CallerIdentity::Token(_)) || secret.is_empty() {
        return identity;
    }
    let newest = context.consensus.read(Consistency::Linearizable);
    let Ok(Ok(view)) = tokio::time::timeout(TOKEN_LOOKUP_TIMEOUT, newest).await else {
        return identity;
    };
    *state = view.state;
    in_state(context, state, secret).await
}

async fn in_state(context: &Context, state: &ClusterState, secret: &[u8]) -> CallerIdentity {
    let federated_token = if secret.starts_with(JOB_TOKEN_PREFIX.as_bytes()) {
        federated::job(context, state, secret)
    } else if let Some(jwt) = std::str::from_utf8(secret).ok().and_then(Jwt::parse) {
        federated::program(context, state, &jwt).await
    } else {
        let stored = state.access().token_of(&digest(secret)).cloned();
        return stored.map_or(CallerIdentity::Unknown(AuthFailure::WrongToken), |token| {
            check_expiry(context, token)
        });
    };
    federated_token.map_or_else(
        |problem| CallerIdentity::Unknown(AuthFailure::Refused(problem)),
        CallerIdentity::Token,
    )
}

fn check_expiry(context: &Context, token: Arc<ApiToken>) -> CallerIdentity {
    if token.expires_at.is_some() && token.has_expired(context.consensus.state_time()) {
        return CallerIdentity::Unknown(AuthFailure::Expired(token));
    }
    CallerIdentity::Token(token)
}

/// The secret in `Bearer SECRET`.
pub(crate) fn bearer(header: &[u8]) -> Option<&[u8]> {
    let (scheme, secret) = header.split_at_checked(b"Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| secret.trim_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_follows_the_word_bearer() {
        assert_eq!(bearer(b"Bearer orch_x"), Some(&b"orch_x"[..]));
        assert_eq!(bearer(b"bearer  orch_x "), Some(&b"orch_x"[..]));
        for bad in [&b"Bearer"[..], b"", b"Basic b3JjaA==", b"orch_x"] {
            assert_eq!(bearer(bad), None);
        }
    }
}
