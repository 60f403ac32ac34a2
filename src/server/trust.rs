//! Keeps a server's certificates in step with the cluster's state: founds the authority, renews the
//! server's own credentials, ends connections of revoked members, and keeps its `admin.token` valid.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::vault::Vault;
use crate::auth::agent::renew_every;
use crate::auth::credentials::Credentials;
use crate::auth::identity::authority_warning;
use crate::auth::join::JoinError;
use crate::auth::members::Connections;
use crate::auth::signer::Signer;
use crate::consensus::{Consensus, ProposeError, View};
use crate::limits::NAME_CHARS_MAX;
use crate::model::access::{ApiToken, Authority, MemberId, MemberRole, Role};
use crate::model::name::{NameError, ServerName, TokenName};
use crate::state::access::AccessChange;
use crate::state::{Command, Event};

/// Pause after a change that could not be made; doubles where that may take long.
const AGAIN: Duration = Duration::from_millis(50);
/// Interval at which the server's own certificate is compared with the clock.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// The pause after which an operator is told.
const TOLD_AFTER: Duration = Duration::from_millis(6400);

/// What a server with certificates consists of. Clones share it.
#[derive(Debug, Clone)]
pub struct Trust {
    /// Signs for this server and others.
    pub signer: Arc<Signer>,
    /// This server's own.
    pub credentials: Credentials,
    /// Those of the agent and of the proxy in the same process.
    pub hosted: Vec<(MemberId, Credentials)>,
    /// The open connections of members.
    pub connections: Connections,
    /// Where this server's API is, for its own command line.
    pub api_url: String,
}

/// Why a server can't go on with its certificates.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The data directory can't be used.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The server's name is no name for a token.
    #[error(transparent)]
    Name(#[from] NameError),
    /// Another server has founded an authority.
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

impl Trust {
    /// Runs until `stop`.
    ///
    /// # Errors
    /// See [`TrustError`].
    pub async fn keep(self, vault: Vault, stop: CancellationToken) -> Result<(), TrustError> {
        tokio::select! {
            ended = self.follow(vault.consensus().clone(), &vault) => ended,
            () = stop.cancelled() => Ok(()),
        }
    }

    async fn follow(&self, consensus: Consensus, vault: &Vault) -> Result<(), TrustError> {
        self.found(&consensus).await?;
        self.keep_admin(&consensus).await?;
        self.admit_own(&consensus).await;
        let mut news = consensus.news();
        let mut seen = 0;
        let mut tick = tokio::time::interval(renew_every().min(LOOK_AGAIN));
        let mut renewed = Instant::now();
        let mut warned = None;
        loop {
            let renews = tokio::select! {
                _ = tick.tick() => {
                    // The clock may have been set since.
                    let (begins, ends) = self.credentials.validity();
                    let now = consensus.ground().clock.now();
                    let signer = self.signer.authorities().into_iter().next();
                    let warning = signer.and_then(|one| authority_warning(&one.certificate, now));
                    if let Some(new) = warning.as_ref().filter(|_| warning != warned) {
                        tracing::warn!("{new}; if this server's clock is right, run: orch ca rotate");
                    }
                    warned = warning;
                    renewed.elapsed() >= renew_every() || now < begins || now >= ends
                }
                changed = news.changed() => match changed {
                    Ok(()) => false,
                    // The server is stopping.
                    Err(_) => return std::future::pending().await,
                },
            };
            let view = news.borrow_and_update().clone();
            let events = view.state.events_after(seen);
            let concerned = events.is_ok_and(|events| {
                let access =
                    |event: &Event| matches!(event, Event::AccessChanged { .. } | Event::Restored);
                events.iter().any(|record| access(&record.event))
            });
            let first = std::mem::replace(&mut seen, view.state.last_event()) == 0;
            if !(renews || first || concerned) {
                continue;
            }
            self.connections.end(&self.credentials, |member| {
                view.state.access().refuses(&member.member, member.issue)
            });
            let trusted = trusted(&consensus, &view);
            // An authority that this server can't open would keep it from starting.
            let needed = trusted.first().and_then(Authority::sealed_by);
            if let Err(error) = vault.with(needed.as_slice()).await {
                tracing::warn!("the new certificate authority can't be used yet: {error}");
                seen = 0;
                continue;
            }
            if self.signer.follow(trusted)? || renews {
                self.renew(&view)?;
                renewed = Instant::now();
            }
        }
    }

    /// Notes the agent and the proxy in this process, so that nobody else gets their names.
    async fn admit_own(&self, consensus: &Consensus) {
        for (member, credentials) in &self.hosted {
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

    /// New certificates for this server, its agent and its proxy.
    fn renew(&self, view: &View) -> Result<(), TrustError> {
        self.credentials.replace(&self.signer.own()?);
        for (member, credentials) in &self.hosted {
            // A revoked node comes back with its server, which may sign for it.
            let issue = view.state.access().valid_from(member).max(credentials.identity().issue);
            credentials.replace(&self.signer.hosted(member, issue)?);
        }
        Ok(())
    }

    /// Makes sure that the cluster has an authority, and that this server belongs to it.
    async fn found(&self, consensus: &Consensus) -> Result<(), TrustError> {
        let own: BTreeSet<_> =
            self.signer.authorities().into_iter().map(|one| one.certificate).collect();
        let mut views = consensus.views();
        let mut pause = AGAIN;
        loop {
            let view = views.borrow_and_update().clone();
            let known: Vec<_> = trusted(consensus, &view);
            if known.iter().any(|authority| own.contains(&authority.certificate)) {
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
                    self.signer.forget()?;
                    return Err(TrustError::OtherAuthority);
                }
                Err(error) => {
                    // A new cluster needs a moment until it knows its format.
                    if pause == TOLD_AFTER {
                        tracing::warn!("the cluster has no certificate authority yet: {error}");
                    }
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(TOLD_AFTER * 2);
                }
            }
        }
    }

    /// Makes sure that `admin.token` is valid, with which the command line on this host works. Who
    /// has lost all tokens removes the file and restarts the server.
    async fn keep_admin(&self, consensus: &Consensus) -> Result<(), TrustError> {
        loop {
            let view = consensus.views().borrow().clone();
            let name = admin_name(&consensus.me().name)?;
            let digest = self.signer.admin_digest()?;
            let now = consensus.state_time();
            let known = digest.and_then(|digest| view.state.access().token_of(&digest).cloned());
            if known.is_some_and(|token| token.name == name && !token.has_expired(now)) {
                return Ok(());
            }
            let token = ApiToken {
                digest: self.signer.new_admin(&self.api_url)?,
                role: Some(Role::Admin),
                created_at: now,
                created_by: format!("server {}", consensus.me().name),
                ..ApiToken::named(name)
            };
            let change = AccessChange::CreateToken { token, replace: true };
            match consensus.propose(command(change).into()).await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    tracing::debug!(%error, "admin.token is not valid yet; retrying");
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }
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
