//! Gets certificates for the host names of services from an authority that speaks ACME, such as Let's
//! Encrypt. The leader does it, once for the cluster: all proxies share them, and any of them answers the
//! authority's question whose a host name is.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Identifier, NewAccount,
    NewOrder, OrderStatus, RetryPolicy,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::auth::signer::Signer;
use crate::consensus::{Consensus, Leadership, ProposeError};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::model::certificate::{self, Failure, Origin};
use crate::model::expose::HostPattern;
use crate::model::time::{Millis, Timestamp};
use crate::state::certificates::{CertificateChange, Covered};
use crate::state::{Command, State};

/// Interval at which all host names are looked at.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// Time to gather several changes.
const GATHER: Duration = Duration::from_secs(1);
/// Time until all proxies know an answer.
const SPREAD: Duration = Duration::from_millis(500);
/// How long an authority may take to ask, and to sign.
const PATIENCE: Duration = Duration::from_secs(90);
/// Pause while the authority can't be reached.
const AWAY: Millis = Millis::from_secs(60);
/// Pause after it has refused, doubling up to the longest. Let's Encrypt allows five failures an hour.
const AGAIN: Millis = Millis::from_secs(15 * 60);
/// Internal.
const AGAIN_MOST: Millis = Millis::from_secs(24 * 60 * 60);

/// Where certificates come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The authority's directory.
    pub directory: String,
    /// Where it writes to its customers; may be empty.
    pub email: String,
    /// The certificate of the authority behind that server (PEM) [default: those that the host trusts].
    pub roots: Option<PathBuf>,
}

/// Gets certificates whenever this server is the leader, until `stop`.
pub async fn run(
    consensus: Consensus,
    signer: Arc<Signer>,
    config: Config,
    mut leadership: watch::Receiver<Leadership>,
    stop: CancellationToken,
) {
    let customer = Customer { consensus, signer, config };
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            ready = leadership.wait_for(|now| now.ready) => if ready.is_err() { return },
        }
        tokio::select! {
            () = stop.cancelled() => return,
            over = leadership.wait_for(|now| !now.ready) => if over.is_err() { return },
            () = customer.serve() => {}
        }
    }
}

/// Why there is no certificate.
enum Refused {
    /// It could not be asked for.
    Away(String),
    /// The authority does not sign.
    No(String),
}

impl From<instant_acme::Error> for Refused {
    fn from(error: instant_acme::Error) -> Self {
        if let instant_acme::Error::Api(problem) = &error {
            return Self::No(problem.to_string());
        }
        // The outer errors only say that a request has failed.
        let mut cause: &dyn std::error::Error = &error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        Self::Away(cause.to_string())
    }
}

fn away(error: impl std::fmt::Display) -> Refused {
    Refused::Away(error.to_string())
}

struct Customer {
    consensus: Consensus,
    signer: Arc<Signer>,
    config: Config,
}

/// What is to be done next.
enum Due {
    Host(HostPattern),
    /// A certificate has expired whose host name no job has any more.
    Old(HostPattern),
    Nothing,
}

/// The first host name that needs a certificate, or has one in vain.
fn due(state: &State, now: Timestamp, cluster_time: Timestamp) -> Due {
    let certificates = state.certificates();
    let is_good = |one: &&Arc<certificate::Certificate>| {
        // It is renewed when two thirds of its time are over.
        let life = one.valid_until.0.saturating_sub(one.valid_from.0);
        let rest = if one.origin == Origin::Acme { life / 3 } else { 0 };
        now + Millis(rest) < one.valid_until
    };
    let covered: Covered<'_> = certificates.all().filter(is_good).collect();
    let needs = |host: &HostPattern| {
        let waits =
            certificates.failure(host).is_some_and(|failure| cluster_time < failure.again_at);
        // A pattern has no address that an authority could ask.
        !covered.has(host) && !waits && host.domain().is_none() && host.as_str().contains('.')
    };
    let jobs = state.jobs().filter(|(_, job)| job.active());
    let exposed = jobs.flat_map(|(_, job)| job.spec().expose.values());
    let hosts = exposed.filter(|one| one.is_named()).flat_map(|one| &one.hosts);
    let hosts: BTreeSet<&HostPattern> = hosts.collect();
    if let Some(host) = hosts.iter().find(|host| needs(host)) {
        return Due::Host((*host).clone());
    }
    let signed = certificates.all().filter(|one| one.origin == Origin::Acme);
    let mut old = signed.filter(|one| one.valid_until <= now).filter_map(|one| one.hosts.first());
    let old = old.find(|host| !hosts.contains(host));
    old.map_or(Due::Nothing, |host| Due::Old(host.clone()))
}

impl Customer {
    async fn serve(&self) {
        let mut views = self.consensus.news();
        loop {
            let view = views.borrow_and_update().clone();
            let now = self.consensus.ground().clock.now();
            let host = match due(&view.state, now, self.consensus.state_time()) {
                Due::Host(host) => host,
                Due::Old(host) => {
                    if self.change(CertificateChange::Remove(host)).await.is_err() {
                        tokio::time::sleep(LOOK_AGAIN).await;
                    }
                    continue;
                }
                Due::Nothing => {
                    let _ = tokio::time::timeout(LOOK_AGAIN, views.changed()).await;
                    tokio::time::sleep(GATHER).await;
                    continue;
                }
            };
            let ordered = tokio::time::timeout(PATIENCE, self.order(&host)).await;
            let ordered = ordered.unwrap_or_else(|_| {
                let limit = PATIENCE.as_secs();
                Err(Refused::Away(format!("the authority has not answered within {limit} s")))
            });
            let forgotten = self.change(CertificateChange::SetAnswers(Vec::new())).await;
            let kept = match ordered {
                // What can't be stored is as bad as what was not signed: authorities count.
                Ok(certificate) => self
                    .change(CertificateChange::Put(certificate))
                    .await
                    .map_err(|why| Refused::No(format!("the certificate can't be stored: {why}"))),
                Err(refused) => Err(refused),
            };
            let noted = match kept {
                Ok(()) => {
                    tracing::info!(%host, "got a certificate");
                    Ok(())
                }
                Err(refused) => {
                    let before = view.state.certificates().failure(&host);
                    let before = before.map_or(0, |failure| failure.attempts);
                    self.change(self.failed(host, before, refused)).await
                }
            };
            if let Err(why) = forgotten.and(noted) {
                tracing::warn!("can't note how certificates are: {why}");
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        }
    }

    /// Notes why there is no certificate, and when it is asked for again.
    fn failed(&self, host: HostPattern, before: u32, refused: Refused) -> CertificateChange {
        let (mut reason, attempts, pause) = match refused {
            Refused::Away(reason) => (reason, before, AWAY),
            Refused::No(reason) => {
                let pause = AGAIN.0.saturating_mul(1 << before.min(10));
                (reason, before + 1, Millis(pause.min(AGAIN_MOST.0)))
            }
        };
        tracing::warn!(%host, "no certificate, next attempt in {pause}: {reason}");
        reason.truncate(reason.floor_char_boundary(MESSAGE_BYTES_MAX));
        let again_at = self.consensus.state_time() + pause;
        CertificateChange::Failed(Failure { host, attempts, reason, again_at })
    }

    async fn change(&self, change: CertificateChange) -> Result<(), ProposeError> {
        let command = Command::ChangeCertificates(Box::new(change));
        self.consensus.propose(command.into()).await.map(drop)
    }

    /// The cluster's account at the authority; a new one if it has none.
    async fn account(&self) -> Result<Account, Refused> {
        let builder = match &self.config.roots {
            Some(path) => Account::builder_with_root(path),
            None => Account::builder(),
        };
        let builder = builder?;
        let view = self.consensus.views().borrow().clone();
        if let Some(known) = view.state.certificates().account(&self.config.directory) {
            let opened = self.signer.open_account(&known.sealed).map_err(away)?;
            let credentials: AccountCredentials = serde_json::from_slice(&opened).map_err(away)?;
            return Ok(builder.from_credentials(credentials).await?);
        }
        let contact = format!("mailto:{}", self.config.email);
        let contacts = [contact.as_str()];
        let new = NewAccount {
            contact: if self.config.email.is_empty() { &[] } else { &contacts },
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let created = builder.create(&new, self.config.directory.clone(), None).await;
        let (account, credentials) = created?;
        let plain = serde_json::to_vec(&credentials).map_err(away)?;
        let sealed = self.signer.seal_account(&plain).map_err(away)?;
        let directory = self.config.directory.clone();
        let account_of = certificate::Account { directory, sealed };
        self.change(CertificateChange::SetAccount(account_of)).await.map_err(away)?;
        Ok(account)
    }

    async fn order(&self, host: &HostPattern) -> Result<certificate::Certificate, Refused> {
        let account = self.account().await?;
        let names = [Identifier::Dns(host.to_string())];
        let mut order = account.new_order(&NewOrder::new(&names)).await?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let challenge = authorization.challenge(ChallengeType::Http01);
            let no_question = || Refused::No("the authority does not ask over HTTP".to_owned());
            let mut challenge = challenge.ok_or_else(no_question)?;
            let answer = challenge.key_authorization().as_str().to_owned();
            let answers = vec![(challenge.token.clone(), answer)];
            self.change(CertificateChange::SetAnswers(answers)).await.map_err(away)?;
            tokio::time::sleep(SPREAD).await;
            challenge.set_ready().await?;
        }
        let retries = RetryPolicy::default().timeout(PATIENCE);
        let status = order.poll_ready(&retries).await?;
        if status != OrderStatus::Ready {
            let mut why = format!("the authority has not accepted {host}");
            let mut authorizations = order.authorizations();
            while let Some(Ok(authorization)) = authorizations.next().await {
                let errors = authorization.challenges.iter().filter_map(|one| one.error.as_ref());
                errors.for_each(|error| why.push_str(&format!(": {error}")));
            }
            return Err(Refused::No(why));
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&retries).await?;
        let pem = format!("{chain}\n{key}");
        self.signer.host_certificate(pem.as_bytes(), Origin::Acme).map_err(away)
    }
}
