//! Finds out who sends a request, and whether they send too much.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine};
use zeroize::Zeroizing;

use super::caller::{Caller, Identity, NOWHERE, Unknown};
use super::rates::COUNTED;
use super::vouched;
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::lines::Line;
use crate::api::serve::Arrival;
use crate::auth::jwt::Jwt;
use crate::auth::people::Chain;
use crate::auth::sealed::JOB_TOKEN;
use crate::auth::secret::digest;
use crate::auth::session::{Brought, HEADER};
use crate::consensus::Consistency;
use crate::model::access::{ApiToken, EVERYBODY, Role};
use crate::state::State as ClusterState;

/// How long a token that this server does not know is looked up in the newest state.
const NEWEST_WAIT: Duration = Duration::from_secs(1);
/// Delay of the answer to a failed login beyond the limit.
const SLOWED: Duration = Duration::from_secs(1);

/// What a request shows of its caller.
enum Shown {
    /// Nothing that has to be checked.
    Known(Identity),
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
    let tls = request.extensions().get::<Arrival>().is_some_and(|arrival| arrival.tls);
    let secret = match request.headers().get(header::AUTHORIZATION) {
        Some(header) => Some(bearer(header.as_bytes()).unwrap_or_default().to_vec()),
        None => of_session(request.headers()),
    };
    let shown = match (&context.security, secret) {
        (Some(_), Some(secret)) if tls => Shown::Secret(secret.into()),
        (Some(_), None) if tls => Shown::Certificate(
            request.extensions().get::<Arc<Line>>().and_then(|line| line.chain()),
        ),
        (Some(security), _) if !security.accept_insecure => {
            Shown::Known(Identity::Unknown(Unknown::ClearText))
        }
        _ => Shown::Known(Identity::Unchecked),
    };
    with_caller(&context, shown, request, next).await
}

/// The same at Marathon's port, whose clients may have no TLS, and have their token where they had
/// a password. Without one, a caller has the role `anonymous`.
pub(crate) async fn identify_old_client(
    State((context, anonymous)): State<(Context, Option<Role>)>,
    request: Request,
    next: Next,
) -> Response {
    let header =
        request.headers().get(header::AUTHORIZATION).filter(|_| context.security.is_some());
    let shown = match (header, anonymous) {
        (Some(header), _) => Shown::Secret(old_secret(header.as_bytes()).unwrap_or_default()),
        (None, Some(role)) => Shown::Known(everybody_as(role)),
        (None, None) if context.security.is_none() => Shown::Known(Identity::Unchecked),
        (None, None) => Shown::Known(Identity::Unknown(Unknown::NoToken)),
    };
    with_caller(&context, shown, request, next).await
}

/// The secret as bearer, as `token=SECRET` of DC/OS, or as the password of basic authentication; as
/// its user, if there is no password.
fn old_secret(header: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    if let Some(secret) = bearer(header).or_else(|| header.strip_prefix(b"token=")) {
        return Some(secret.to_vec().into());
    }
    let (scheme, encoded) = header.split_at_checked(b"Basic ".len())?;
    let pair = BASE64_STANDARD.decode(encoded.trim_ascii()).ok().map(Zeroizing::new);
    let pair = pair.filter(|_| scheme.eq_ignore_ascii_case(b"Basic "))?;
    let secret = pair.splitn(2, |byte| *byte == b':').filter(|part| !part.is_empty()).last()?;
    Some(secret.to_vec().into())
}

fn everybody_as(role: Role) -> Identity {
    let Ok(name) = EVERYBODY.parse() else { return Identity::Unknown(Unknown::NoToken) };
    Identity::Anonymous(Arc::new(ApiToken { role: Some(role), ..ApiToken::named(name) }))
}

async fn with_caller(
    context: &Context,
    shown: Shown,
    mut request: Request,
    next: Next,
) -> Response {
    let from = request.extensions().get::<Arrival>().map_or(NOWHERE, |arrival| arrival.from);
    let (caller, is_counted) = caller(context, from, shown).await;
    if let (Identity::Token(token), Some(line)) =
        (&caller.identity, request.extensions().get::<Arc<Line>>())
    {
        line.uses(token, &caller);
    }
    let counted = is_counted.then(|| caller.name().to_owned());
    request.extensions_mut().insert(caller);
    COUNTED.scope(counted, next.run(request)).await
}

/// The caller, and whether it has limits of its own.
async fn caller(context: &Context, from: SocketAddr, shown: Shown) -> (Caller, bool) {
    let mut state = context.consensus.views().borrow().state.clone();
    let stored = match &shown {
        Shown::Secret(secret) => state.access().token_of(&digest(secret)).cloned(),
        Shown::Known(_) | Shown::Certificate(_) => None,
    };
    // Root on a server's host gets in however many others try.
    if let Some(own) = stored.as_ref().filter(|token| token.is_of_a_server()) {
        return (Caller::new(from, valid(context, own.clone()), &state), false);
    }
    let now = context.clock.uptime();
    let mut limited = context.rates.of_address(from.ip(), now).err();
    let identity = match (shown, stored) {
        (_, Some(token)) => valid(context, token),
        (Shown::Known(identity), _) => identity,
        _ if limited.is_some() => Identity::Unknown(Unknown::NoToken),
        (Shown::Certificate(chain), _) => by_certificate(context, &state, chain.as_ref()),
        (Shown::Secret(secret), _) => by_secret(context, &mut state, &secret).await,
    };
    let mut caller = Caller::new(from, identity, &state);
    let is_counted = matches!(caller.identity, Identity::Token(_)) && caller.name() != EVERYBODY;
    let has_failed = match &caller.identity {
        Identity::Unknown(Unknown::Refused(problem)) => problem.status.is_client_error(),
        other => matches!(other, Identity::Unknown(Unknown::WrongToken)),
    };
    if limited.is_none() && is_counted {
        limited = context.rates.of_caller(caller.name(), now).err();
    } else if has_failed {
        limited = slowed(context, from).await.err();
    }
    caller.limited = limited;
    (caller, is_counted)
}

/// Counts a failed login. Beyond the limit, its answer comes late; valid ones from the same address
/// are not concerned.
pub(crate) async fn slowed(context: &Context, from: SocketAddr) -> Result<(), Problem> {
    let counted = context.rates.failure(from.ip(), context.clock.uptime());
    if counted.is_err() {
        tokio::time::sleep(SLOWED).await;
    }
    counted
}

/// The secret of a browser's token.
fn of_session(headers: &HeaderMap) -> Option<Vec<u8>> {
    let text = |name| headers.get(name)?.to_str().ok();
    // HTTP/2 may bring each cookie in a header of its own.
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|one| one.to_str().ok());
    Brought {
        cookies: &cookies.collect::<Vec<_>>().join(";"),
        shown: text(HEADER),
        protocols: text(header::SEC_WEBSOCKET_PROTOCOL.as_str()),
    }
    .secret()
}

fn by_certificate(context: &Context, state: &ClusterState, chain: Option<&Chain>) -> Identity {
    let found = chain.map_or(Ok(None), |chain| vouched::certificate(context, state, chain));
    let everybody = || state.access().everybody().map(|token| valid(context, token.clone()));
    match found {
        Ok(Some(token)) => Identity::Token(token),
        Ok(None) => match everybody() {
            Some(Identity::Token(token)) => Identity::Token(token),
            _ => Identity::Unknown(Unknown::NoToken),
        },
        Err(problem) => Identity::Unknown(Unknown::Refused(problem)),
    }
}

/// The holder of a secret that is no token in `state`. That may be behind: another server may have
/// created the token, or its issuer, just now. It is replaced by the newest one then.
async fn by_secret(context: &Context, state: &mut Arc<ClusterState>, secret: &[u8]) -> Identity {
    let identity = in_state(context, state, secret).await;
    if matches!(identity, Identity::Token(_)) || secret.is_empty() {
        return identity;
    }
    let newest = context.consensus.read(Consistency::Linearizable);
    let Ok(Ok(view)) = tokio::time::timeout(NEWEST_WAIT, newest).await else { return identity };
    *state = view.state;
    in_state(context, state, secret).await
}

async fn in_state(context: &Context, state: &ClusterState, secret: &[u8]) -> Identity {
    let vouched = if secret.starts_with(JOB_TOKEN.as_bytes()) {
        vouched::job(context, state, secret)
    } else if let Some(jwt) = std::str::from_utf8(secret).ok().and_then(Jwt::parse) {
        vouched::program(context, state, &jwt).await
    } else {
        let stored = state.access().token_of(&digest(secret)).cloned();
        return stored
            .map_or(Identity::Unknown(Unknown::WrongToken), |token| valid(context, token));
    };
    vouched.map_or_else(|problem| Identity::Unknown(Unknown::Refused(problem)), Identity::Token)
}

fn valid(context: &Context, token: Arc<ApiToken>) -> Identity {
    if token.expires_at.is_some() && token.has_expired(context.consensus.state_time()) {
        return Identity::Unknown(Unknown::Expired(token));
    }
    Identity::Token(token)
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
