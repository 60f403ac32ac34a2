//! Reads the credential of a request, and adds its [`Caller`].

use crate::auth::session::{HEADER, SessionCredentials};
use crate::control::caller::{AuthFailure, CallerIdentity, UNSPECIFIED_ADDR};
use crate::control::identity::{PresentedCredential, caller, everybody_as};
use crate::control::revocation::TrackedConnection;
use crate::control::trace::RequestTrace;
use crate::control::{Caller, Context};
use crate::http::extract::body_within;
use crate::http::listener::ApiConnectionInfo;
use crate::http::reply::ProblemResponse;
use crate::limits::API_LARGE_BODY_BYTES;
use crate::model::access::Role;
use axum::body::HttpBody as _;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Adds the [`Caller`] to the request. Each protocol refuses those that are unknown.
pub async fn identify(State(context): State<Context>, request: Request, next: Next) -> Response {
    let tls = request.extensions().get::<ApiConnectionInfo>().is_some_and(|arrival| arrival.tls);
    let secret = match request.headers().get(header::AUTHORIZATION) {
        Some(header) => {
            let secret = bearer(header.as_bytes()).unwrap_or_default().to_vec();
            Some(PresentedCredential::Secret(secret.into()))
        }
        None => session_secret(request.headers()).map(PresentedCredential::Session),
    };
    let credential = match (&context.security, secret) {
        (Some(_), Some(secret)) if tls => secret,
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
    mut request: Request,
    next: Next,
) -> Response {
    let header = if context.security.is_some() {
        request.headers().get(header::AUTHORIZATION)
    } else {
        None
    };
    let credential = match (header, anonymous) {
        (Some(header), _) => {
            PresentedCredential::Secret(marathon_secret(header.as_bytes()).unwrap_or_default())
        }
        (None, Some(role)) => PresentedCredential::Known(everybody_as(role)),
        (None, None) if context.security.is_none() => {
            PresentedCredential::Known(CallerIdentity::Unchecked)
        }
        (None, None) => {
            // Some clients answer the challenge on this connection, which an unread body would close.
            if request
                .body()
                .size_hint()
                .upper()
                .is_some_and(|bytes| bytes <= API_LARGE_BODY_BYTES as u64)
            {
                match body_within(std::mem::take(request.body_mut()), API_LARGE_BODY_BYTES).await {
                    Ok(bytes) => *request.body_mut() = bytes.into(),
                    Err(problem) => return ProblemResponse(problem).into_response(),
                }
            }
            PresentedCredential::Known(CallerIdentity::Unknown(AuthFailure::NoToken))
        }
    };
    with_caller(&context, credential, request, next).await
}

/// The secret as bearer, as `token=SECRET` of DC/OS, or as the password of basic authentication; as
/// its user, if there is no password.
fn marathon_secret(header: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    if let Some(secret) = bearer(header).or_else(|| header.strip_prefix(b"token=")) {
        return Some(secret.to_vec().into());
    }
    let (scheme, encoded) = header.split_at_checked(b"Basic ".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic ") {
        return None;
    }
    let pair = Zeroizing::new(BASE64_STANDARD.decode(encoded.trim_ascii()).ok()?);
    let secret = pair.splitn(2, |byte| *byte == b':').filter(|part| !part.is_empty()).last()?;
    Some(secret.to_vec().into())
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
    set_caller(&mut request, caller);
    next.run(request).await
}

/// Adds the caller to a request, whose connection then ends with that token or one of its roles.
pub fn set_caller(request: &mut Request, mut caller: Caller) {
    caller.only_new = request.headers().get(header::IF_NONE_MATCH).is_some_and(|tag| tag == "*");
    if let (CallerIdentity::Token(token), Some(line)) =
        (&caller.identity, request.extensions().get::<Arc<TrackedConnection>>())
    {
        line.record_token(token, &caller);
    }
    request.extensions_mut().insert(caller);
}

/// The sealed session of a browser.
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

/// The secret in `Bearer SECRET`.
pub fn bearer(header: &[u8]) -> Option<&[u8]> {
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
