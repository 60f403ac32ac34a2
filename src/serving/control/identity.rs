//! Authenticates the sender of a request, and applies rate limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::auth::client_certs::Chain;
use crate::auth::jwt::Jwt;
use crate::auth::sealed::JOB_TOKEN_PREFIX;
use crate::auth::secret::digest;
use crate::control::caller::{AuthFailure, CallerIdentity, IdentitySource};
use crate::control::{Caller, Context, Problem, federated};
use crate::model::access::{ANONYMOUS_TOKEN, ApiToken, Role};
use crate::state::State as ClusterState;

/// Delay of the response to a failed login beyond the limit, and to one that could not be checked.
const FAILED_LOGIN_DELAY: Duration = Duration::from_secs(1);

/// The credential that a request presents.
pub enum PresentedCredential {
    /// An identity that needs no check.
    Known(CallerIdentity),
    /// A token of any kind; empty if its header has none.
    Secret(Zeroizing<Vec<u8>>),
    /// The sealed session of a browser.
    Session(Vec<u8>),
    /// A client certificate, or nothing.
    Certificate(Option<Chain>),
}

/// The caller of a connection of a protocol other than HTTP.
pub async fn identify_secret(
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

pub async fn caller(
    context: &Context,
    from: SocketAddr,
    credential: PresentedCredential,
) -> Caller {
    let PresentedCredential::Session(sealed) = &credential else {
        return authenticate(context, from, credential).await;
    };
    let opened = context.security.as_ref().and_then(|it| it.signer.open_session(sealed));
    let now = context.consensus.state_time();
    if let Some((session, secret)) = opened.filter(|(session, _)| !session.has_expired(now)) {
        let mut found = authenticate(context, from, PresentedCredential::Secret(secret)).await;
        let state = context.consensus.views().borrow().state.clone();
        let has_ended = matches!(&found.identity, CallerIdentity::Token(token)
            if state.access().has_logged_out(&token.name, session));
        if !has_ended {
            found.session = Some(session);
            return found;
        }
    }
    let unknown = CallerIdentity::Unknown(AuthFailure::WrongToken);
    authenticate(context, from, PresentedCredential::Known(unknown)).await
}

pub fn everybody_as(role: Role) -> CallerIdentity {
    let Ok(name) = ANONYMOUS_TOKEN.parse() else {
        return CallerIdentity::Unknown(AuthFailure::NoToken);
    };
    CallerIdentity::Anonymous(Arc::new(ApiToken { role: Some(role), ..ApiToken::named(name) }))
}

async fn authenticate(
    context: &Context,
    from: SocketAddr,
    credential: PresentedCredential,
) -> Caller {
    let mut state = context.consensus.views().borrow().state.clone();
    let stored = match &credential {
        PresentedCredential::Secret(secret) => state.access().token_of(&digest(secret)).cloned(),
        _ => None,
    };
    // Root on a server's host gets in however many others try.
    if let Some(own) = stored.as_ref().filter(|token| token.is_server_admin_token()) {
        return Caller::new(from, check_expiry(context, own.clone()), &state);
    }
    let now = context.clock.uptime();
    let mut limited = context.rates.check_address(from.ip(), now).err();
    let identity = match (&credential, stored) {
        (_, Some(token)) => check_expiry(context, token),
        (PresentedCredential::Known(identity), _) => identity.clone(),
        _ if limited.is_some() => CallerIdentity::Unknown(AuthFailure::NoToken),
        _ => by_credential(context, &mut state, &credential).await,
    };
    let mut caller = Caller::new(from, identity, &state);
    if let PresentedCredential::Certificate(chain) = credential
        && !is_rejected(&caller.identity)
    {
        caller.source = IdentitySource::Certificate(chain);
    }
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
pub async fn throttle_failed_login(context: &Context, from: SocketAddr) -> Result<(), Problem> {
    let counted = context.rates.count_failed_login(from.ip(), context.clock.uptime());
    if counted.is_err() {
        tokio::time::sleep(FAILED_LOGIN_DELAY).await;
    }
    counted
}

pub(crate) fn by_certificate(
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

/// Whether a credential was presented, and not accepted.
fn is_rejected(identity: &CallerIdentity) -> bool {
    matches!(identity, CallerIdentity::Unknown(AuthFailure::WrongToken | AuthFailure::Refused(_)))
}

/// The holder of a credential that matches no token in `state`. Another server may just have created
/// the token or its issuer, so only the newest state rejects it; that one then replaces `state`.
async fn by_credential(
    context: &Context,
    state: &mut Arc<ClusterState>,
    credential: &PresentedCredential,
) -> CallerIdentity {
    let identity = in_state(context, state, credential).await;
    let is_empty = matches!(credential, PresentedCredential::Secret(secret) if secret.is_empty());
    if is_empty || !is_rejected(&identity) {
        return identity;
    }
    let began = Instant::now();
    match context.catch_up().await {
        Ok(newest) => {
            *state = newest;
            in_state(context, state, credential).await
        }
        Err(problem) => {
            // It counts as no failed login, but must not make guessing faster.
            tokio::time::sleep_until(began + FAILED_LOGIN_DELAY).await;
            CallerIdentity::Unknown(AuthFailure::Refused(problem))
        }
    }
}

async fn in_state(
    context: &Context,
    state: &ClusterState,
    credential: &PresentedCredential,
) -> CallerIdentity {
    match credential {
        PresentedCredential::Known(identity) => identity.clone(),
        PresentedCredential::Secret(secret) => by_secret(context, state, secret).await,
        // Its token is checked once it is unsealed.
        PresentedCredential::Session(_) => CallerIdentity::Unknown(AuthFailure::WrongToken),
        PresentedCredential::Certificate(chain) => by_certificate(context, state, chain.as_ref()),
    }
}

async fn by_secret(context: &Context, state: &ClusterState, secret: &[u8]) -> CallerIdentity {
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
