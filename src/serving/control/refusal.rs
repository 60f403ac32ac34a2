//! Confirms refusals. A caller is identified in this server's own state, so that an allowed request
//! needs no leader. That state may lack a new token, role, member or issuer, so only the newest one
//! can refuse; if it can't be read, the error is `no_leader`.
//!
//! Concurrent reads share one call to the leader, which bounds what a flood of refusals costs it.

use std::sync::Arc;
use std::time::Duration;

use crate::auth::keyring::key_name;
use crate::control::caller::{AuthFailure, CallerIdentity, IdentitySource};
use crate::control::identity::by_certificate;
use crate::control::revocation::is_current;
use crate::control::{Caller, Context, Problem};
use crate::state::State;

/// Timeout for the newest state. It is shorter than that of a read, so that clients try another
/// server sooner.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

impl Context {
    /// The newest state, for a request that this server's own state would refuse. Fails at once if
    /// no leader is reachable.
    pub async fn catch_up(&self) -> Result<Arc<State>, Problem> {
        if self.consensus.is_leader_reachable()
            && let Ok(Ok(view)) = tokio::time::timeout(CATCH_UP_TIMEOUT, self.newest()).await
        {
            return Ok(view.state);
        }
        let detail = "no leader: this server may lag behind, and can't check the request's token, \
                      permissions or names; retry, or ask another server";
        Err(Problem::unavailable("no_leader", detail))
    }

    /// Fails while this server lacks the keyring's newest key, without which a valid signature looks
    /// wrong.
    pub fn check_keyring(&self, state: &State) -> Result<(), Problem> {
        match state.secrets().keys().first() {
            Some(key) if !self.vault.keyring().has(key) => {
                let detail = format!(
                    "key {} is not in this server's keyring, so it can't check the request; ask \
                     another server, or if the key is lost: orch help secrets",
                    key_name(key)
                );
                Err(Problem::unavailable("no_leader", detail))
            }
            _ => Ok(()),
        }
    }
}

/// Whether an error code says that the caller lacks a token or a permission.
pub fn is_denial(code: &str) -> bool {
    matches!(code, "unauthenticated" | "forbidden")
}

/// The caller in the newest state; none if it has the same token and roles there.
pub async fn newest_caller(context: &Context, caller: &Caller) -> Result<Option<Caller>, Problem> {
    if caller.depends_on_state() {
        context.catch_up().await?;
    }
    Ok(changed_caller(context, caller))
}

/// The caller in this server's present state; none if it has the same token and roles there.
pub(crate) fn changed_caller(context: &Context, caller: &Caller) -> Option<Caller> {
    let state = context.consensus.views().borrow().state.clone();
    let identity = match (&caller.source, &caller.identity) {
        (IdentitySource::Fixed, _) => return None,
        (IdentitySource::Certificate(chain), _) => by_certificate(context, &state, chain.as_ref()),
        // Roles are bound to names, so a revoked token must not get those of its replacement.
        (IdentitySource::Secret, CallerIdentity::Token(token)) if !is_current(&state, token) => {
            CallerIdentity::Unknown(AuthFailure::Refused(outdated()))
        }
        (IdentitySource::Secret, identity) => identity.clone(),
    };
    let mut newer = Caller::new(caller.from, identity, &state);
    newer.source = caller.source.clone();
    newer.is_counted = caller.is_counted;
    let is_same = newer.token().ok() == caller.token().ok()
        && newer.roles == caller.roles
        && newer.granted == caller.granted;
    if is_same { None } else { Some(newer.taking_over(caller)) }
}

/// Fails with a retryable error unless the error `code` of a request also holds for its caller in the
/// newest state. For requests that the server can't run again.
pub async fn confirm(context: &Context, caller: &Caller, code: &str) -> Result<(), Problem> {
    // A part of the request may have been applied, so the client must not be told to retry.
    if caller.audit.with(|facts| facts.has_attempted_change) == Some(true) {
        return Ok(());
    }
    let newer = if is_denial(code) {
        newest_caller(context, caller).await?
    } else if code == "not_found" {
        // The handler has read the state that was asked for, but hides what the caller may not see.
        changed_caller(context, caller)
    } else {
        None
    };
    if newer.is_some() { Err(outdated()) } else { Ok(()) }
}

fn outdated() -> Problem {
    let detail = "the request was checked against an outdated token or outdated roles; retry";
    Problem::unavailable("no_leader", detail)
}
