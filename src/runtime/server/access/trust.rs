//! Keeps a server's certificates in step with the cluster's state: creates the authority, renews
//! the server's own credentials, ends connections of revoked members, and keeps its `admin.token`
//! valid.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::auth::agent::renewal_interval;
use crate::auth::credentials::Credentials;
use crate::auth::identity::authority_warning;
use crate::auth::join::JoinError;
use crate::auth::members::MemberConnections;
use crate::auth::signer::Signer;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, Consistency, ProposeError, View};
use crate::env::retry::Backoff;
use crate::limits::NAME_CHARS_MAX;
use crate::model::access::{ApiToken, Authority, MemberId, MemberRole, Role};
use crate::model::name::{NameError, ServerName, TokenName};
use crate::secrets::vault::Vault;
use crate::state::access::AccessChange;
use crate::state::{Command, Event, State};

/// Delay after a failed change; doubles where the failure may last.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Delay after a read for which there was no leader.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which the server's own certificate is compared with the clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The retry delay at which a warning is logged.
const WARNING_DELAY: Duration = Duration::from_millis(6400);

/// The signer, credentials and member connections of a server with certificates. Clones share them.
#[derive(Debug, Clone)]
pub struct TrustManager {
    /// Signs for this server and others.
    pub signer: Arc<Signer>,
    /// This server's own credentials.
    pub credentials: Credentials,
    /// Those of the agent and of the proxy in the same process.
    pub hosted: Vec<(MemberId, Credentials)>,
    /// The open connections of members.
    pub connections: MemberConnections,
}

/// Why a server can't continue with its certificates.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The data directory can't be used.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The server's name is not a valid token name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// Another server has created an authority.
    #[error(
        "this cluster has a certificate authority already, which this server did not get its \
         certificate from; start it with --join and a join token: on another server, `orch token join \
         --role server` prints the command"
    )]
    OtherAuthority,
}

fn command(change: AccessChange) -> Command {
    Command::ChangeAccess(Box::new(change))
}

/// Keeps this server's certificates in line with the cluster's authority. After a [`TrustError`] the
/// server can't continue, so it goes to `fatal`, and the controller is not restarted.
#[derive(Debug)]
pub struct TrustController {
    pub manager: TrustManager,
    pub vault: Vault,
    pub fatal: watch::Sender<Option<String>>,
}

impl Controller for TrustController {
    const NAME: &'static str = "certificates";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            if let Err(error) =
                self.manager.follow(self.vault.consensus().clone(), &self.vault).await
            {
                self.fatal.send_replace(Some(error.to_string()));
            }
            Ok(())
        })
    }
}

impl TrustManager {
    async fn follow(&self, consensus: Consensus, vault: &Vault) -> Result<(), TrustError> {
        self.ensure_authority(&consensus).await?;
        // A token that the state lacks may be in entries that are not applied yet.
        if self.signer.admin_digest()?.is_none() {
            self.ensure_admin_token(&consensus).await?;
        }
        self.admit_own(&consensus).await;
        // The token may have been revoked while this server was down.
        let check_token = async {
            while consensus.read(Consistency::Linearizable).await.is_err() {
                tokio::time::sleep(READ_RETRY_DELAY).await;
            }
            self.ensure_admin_token(&consensus).await
        };
        tokio::try_join!(check_token, self.keep_certificates(&consensus, vault)).map(drop)
    }

    async fn keep_certificates(
        &self,
        consensus: &Consensus,
        vault: &Vault,
    ) -> Result<(), TrustError> {
        let mut event_views = consensus.event_views();
        let mut seen = 0;
        let mut tick = tokio::time::interval(renewal_interval().min(CHECK_INTERVAL));
        let mut renewed = Instant::now();
        let mut warned = None;
        loop {
            let renews = tokio::select! {
                _ = tick.tick() => {
                    // The clock may have been set since.
                    let (begins, ends) = self.credentials.validity();
                    let now = consensus.env().clock.now();
                    let signer = self.signer.authorities().into_iter().next();
                    let warning = signer.and_then(|one| authority_warning(&one.certificate, now));
                    if let Some(new) = &warning
                        && warning != warned
                    {
                        tracing::warn!("{new}; if this server's clock is right, run: orch ca rotate");
                    }
                    warned = warning;
                    renewed.elapsed() >= renewal_interval() || now < begins || now >= ends
                }
                changed = event_views.changed() => match changed {
                    Ok(()) => false,
                    // The server is stopping.
                    Err(_) => return std::future::pending().await,
                },
            };
            let view = event_views.borrow_and_update().clone();
            let concerned = may_have_changed_access(&view.state, seen);
            let first = std::mem::replace(&mut seen, view.state.last_event()) == 0;
            if !(renews || first || concerned) {
                continue;
            }
            self.connections.end(&self.credentials, |member| {
                view.state.access().refuses(&member.member, member.issue)
            });
            let Some(trusted) = self.authorities_to_adopt(consensus, &view).await else {
                if renews {
                    self.renew(&view)?;
                    renewed = Instant::now();
                }
                seen = 0;
                continue;
            };
            // An authority that this server can't open would keep it from starting.
            let needed = trusted.first().and_then(Authority::sealed_by);
            if let Err(error) = vault.keyring_with(needed.as_slice()).await {
                tracing::warn!("the new certificate authority can't be used yet: {error}");
                seen = 0;
                continue;
            }
            let is_recovered = self.signer.update_recovery(view.state.recovery_number())?;
            if self.signer.update_authorities(trusted)? || is_recovered || renews {
                self.renew(&view)?;
                renewed = Instant::now();
            }
        }
    }

    /// The authorities of a view. After a restart, the state can lag behind those on disk, so that
    /// only the newest one may return to a former authority; none if that can't be read.
    async fn authorities_to_adopt(
        &self,
        consensus: &Consensus,
        view: &View,
    ) -> Option<Vec<Authority>> {
        let own = self.signer.authorities();
        let is_former = |signer: &Authority| {
            own.iter().skip(1).any(|former| former.certificate == signer.certificate)
        };
        let local = trusted(consensus, view);
        if !local.first().is_some_and(is_former) {
            return Some(local);
        }
        let newest = consensus.read(Consistency::Linearizable).await.ok()?;
        Some(trusted(consensus, &newest))
    }

    /// Registers the agent and the proxy in this process, so that no other member gets their names.
    /// So does each founder of a declared cluster for itself.
    async fn admit_own(&self, consensus: &Consensus) {
        let mut own = self.hosted.clone();
        if consensus.founders().is_some() {
            own.push((self.credentials.identity().member, self.credentials.clone()));
        }
        for (member, credentials) in &own {
            if consensus.views().borrow().state.access().has_admitted(member) {
                continue;
            }
            let issue = credentials.identity().issue;
            let change = AccessChange::AdmitOwn { member: member.clone(), issue };
            if let Err(error) = consensus.propose(command(change).into()).await {
                tracing::warn!(%error, %member, "can't reserve the name of a part of this server");
            }
        }
    }

    /// Gives a recovered server the admission that its state has for it. Call it before the server
    /// has any connection. Returns whether this is its first start since the recovery.
    ///
    /// # Errors
    /// The data directory can't be written, or the certificates can't be signed.
    pub fn adopt_recovery(&self, view: &View) -> Result<bool, JoinError> {
        let number = view.state.recovery_number();
        if self.credentials.identity().issue >= number {
            return Ok(false);
        }
        self.signer.update_recovery(number)?;
        self.renew(view)?;
        Ok(true)
    }

    /// New certificates for this server, its agent and its proxy.
    fn renew(&self, view: &View) -> Result<(), JoinError> {
        self.credentials.replace(&self.signer.own_credentials()?);
        for (member, credentials) in &self.hosted {
            // A revoked node comes back with its server, which may sign for it.
            let issue = view.state.access().valid_from(member).max(credentials.identity().issue);
            credentials.replace(&self.signer.hosted_credentials(member, issue)?);
        }
        Ok(())
    }

    /// Makes sure that the cluster has an authority, and that this server belongs to it.
    async fn ensure_authority(&self, consensus: &Consensus) -> Result<(), TrustError> {
        let own: BTreeSet<_> =
            self.signer.authorities().into_iter().map(|one| one.certificate).collect();
        let mut views = consensus.views();
        let mut backoff = Backoff::new(RETRY_DELAY, WARNING_DELAY * 2);
        let is_own = |view: &View| {
            trusted(consensus, view).iter().any(|authority| own.contains(&authority.certificate))
        };
        loop {
            let view = views.borrow_and_update().clone();
            if is_own(&view) {
                return Ok(());
            }
            // This server may be behind; what it founds is refused if there is another authority.
            let Some(authority) = self.signer.authorities().into_iter().next() else {
                return Err(TrustError::OtherAuthority);
            };
            let name = consensus.me().name.to_string();
            let founder = MemberId { role: MemberRole::Server, name };
            let change = AccessChange::FoundAuthority { authority, founder };
            match consensus.propose(command(change).into()).await {
                Ok(_) => return Ok(()),
                Err(ProposeError::Rejected(_)) if view.state.access().signer().is_some() => {
                    let Ok(newest) = consensus.read(Consistency::Linearizable).await else {
                        tokio::time::sleep(READ_RETRY_DELAY).await;
                        continue;
                    };
                    if is_own(&newest) {
                        return Ok(());
                    }
                    self.signer.discard_authority()?;
                    return Err(TrustError::OtherAuthority);
                }
                Err(error) => {
                    // A new cluster needs a moment until it takes writes. A missing leader has its
                    // own warning.
                    let delay = backoff.next_delay();
                    if delay == WARNING_DELAY && consensus.leadership().borrow().leader.is_some() {
                        tracing::warn!("the cluster has no certificate authority yet: {error}");
                    }
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }

    /// Ensures that `admin.token` is valid, which the command line on this host uses. An operator
    /// who has lost all tokens removes the file and restarts the server.
    async fn ensure_admin_token(&self, consensus: &Consensus) -> Result<(), TrustError> {
        loop {
            let view = consensus.views().borrow().clone();
            let name = admin_name(&consensus.me().name)?;
            let digest = self.signer.admin_digest()?;
            let now = consensus.state_time();
            let known = digest.and_then(|digest| view.state.access().token_of(&digest).cloned());
            if known.is_some_and(|token| token.name == name && !token.has_expired(now)) {
                return Ok(());
            }
            let (secret, digest) = Signer::new_admin()?;
            let token = ApiToken {
                digest,
                role: Some(Role::Admin),
                created_at: now,
                created_by: format!("server {}", consensus.me().name),
                ..ApiToken::named(name)
            };
            let change = AccessChange::CreateToken { token, replace: true };
            match consensus.propose(command(change).into()).await {
                // Only now, so that nobody who waits for the file reads a token that is not valid.
                Ok(_) => return Ok(self.signer.write_admin(&secret)?),
                Err(error) => {
                    tracing::debug!(%error, "admin.token is not valid yet; retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Also true if events since `seen` have expired: one of them may have revoked a member. After cluster
/// time was set back, a former authority may be trusted again.
fn may_have_changed_access(state: &State, seen: u64) -> bool {
    let Ok(events) = state.events_after(seen) else { return true };
    events.iter().any(|record| {
        matches!(
            record.event,
            Event::AccessChanged { .. } | Event::Restored | Event::TimeSet { .. }
        )
    })
}

fn trusted(consensus: &Consensus, view: &View) -> Vec<Authority> {
    let now = consensus.state_time();
    view.state.access().trusted(now).map(|authority| (**authority).clone()).collect()
}

/// The name of a server's own token.
fn admin_name(server: &ServerName) -> Result<TokenName, NameError> {
    let name = format!("admin-{server}");
    name.get(..NAME_CHARS_MAX).unwrap_or(&name).trim_end_matches('-').parse()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::expire_events;

    #[test]
    fn expired_events_count_as_a_change_of_access() {
        let mut state = State::newest();
        expire_events(&mut state);
        assert!(may_have_changed_access(&state, 0));
        assert!(!may_have_changed_access(&state, state.last_event() - 10));
    }
}
