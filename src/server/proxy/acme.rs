//! Gets certificates for the host names of services from an ACME authority, such as Let's Encrypt.
//! The leader does it, once for the cluster: all proxies share them, and any proxy answers the
//! authority's challenges.

mod transport;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Identifier, NewAccount,
    NewOrder, OrderStatus, RetryPolicy,
};

use self::transport::AcmeTransport;
use crate::auth::signer::Signer;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, ProposeError};
use crate::env::root_cause;
use crate::limits::MESSAGE_BYTES_MAX;
use crate::model::certificate::{self, AcmeConfig, CertificateOrigin, IssuanceFailure};
use crate::model::expose::HostPattern;
use crate::model::time::{Millis, Timestamp};
use crate::state::certificates::{CertificateChange, CoveredHosts};
use crate::state::{Command, State};

/// Interval at which all host names are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Delay to collect several changes.
const DEBOUNCE_DELAY: Duration = Duration::from_secs(1);
/// Time for a challenge response to reach all proxies.
const PROPAGATION_DELAY: Duration = Duration::from_millis(500);
/// Timeout for an authority to validate and sign.
const ORDER_TIMEOUT: Duration = Duration::from_secs(90);
/// Retry delay while the authority is unreachable.
const UNREACHABLE_RETRY_DELAY: Millis = Millis::from_secs(60);
/// Retry delay after a refusal, doubling up to the maximum. Let's Encrypt allows five failures an
/// hour.
const REFUSED_RETRY_DELAY: Millis = Millis::from_secs(15 * 60);
/// Internal.
const MAX_REFUSED_RETRY_DELAY: Millis = Millis::from_secs(24 * 60 * 60);

/// Why there is no certificate.
enum OrderError {
    /// The certificate could not be requested.
    Unavailable(String),
    /// The authority refuses to sign.
    Refused(String),
}

impl From<instant_acme::Error> for OrderError {
    fn from(error: instant_acme::Error) -> Self {
        if let instant_acme::Error::Api(problem) = &error {
            return Self::Refused(problem.to_string());
        }
        // The outer errors only say that a request has failed.
        Self::Unavailable(root_cause(&error))
    }
}

fn unavailable(error: impl std::fmt::Display) -> OrderError {
    OrderError::Unavailable(error.to_string())
}

/// Orders and renews certificates.
#[derive(Debug)]
pub struct AcmeClient {
    pub consensus: Consensus,
    pub signer: Arc<Signer>,
    pub config: AcmeConfig,
}

/// The next action.
enum AcmeAction {
    Order(HostPattern),
    /// Remove an expired certificate whose host name no job has any more.
    Remove(HostPattern),
    Nothing,
}

/// The first host name that needs a certificate, or has an expired one that is no longer needed.
fn next_action(state: &State, now: Timestamp, cluster_time: Timestamp) -> AcmeAction {
    let certificates = state.certificates();
    let is_good = |one: &&Arc<certificate::Certificate>| {
        // It is renewed when two thirds of its time are over.
        let life = one.valid_until.0.saturating_sub(one.valid_from.0);
        let rest = if one.origin == CertificateOrigin::Acme { life / 3 } else { 0 };
        now + Millis(rest) < one.valid_until
    };
    let covered: CoveredHosts<'_> = certificates.all().filter(is_good).collect();
    let needs = |host: &HostPattern| {
        let waits =
            certificates.failure(host).is_some_and(|failure| cluster_time < failure.again_at);
        // A pattern has no address that an authority could ask.
        !covered.has(host) && !waits && host.domain().is_none() && host.as_str().contains('.')
    };
    let jobs = state.jobs().filter(|(_, job)| job.active());
    let exposed = jobs.flat_map(|(_, job)| job.spec().expose.values());
    let hosts = exposed.filter(|one| one.is_routed_by_name()).flat_map(|one| &one.hosts);
    let hosts: BTreeSet<&HostPattern> = hosts.collect();
    if let Some(host) = hosts.iter().find(|host| needs(host)) {
        return AcmeAction::Order((*host).clone());
    }
    let signed = certificates.all().filter(|one| one.origin == CertificateOrigin::Acme);
    let mut old = signed.filter(|one| one.valid_until <= now).filter_map(|one| one.hosts.first());
    let old = old.find(|host| !hosts.contains(host));
    old.map_or(AcmeAction::Nothing, |host| AcmeAction::Remove(host.clone()))
}

impl Controller for AcmeClient {
    const NAME: &'static str = "acme";
    const SCOPE: Scope = Scope::Leader;

    async fn run(&mut self, context: &RunContext) -> ControllerResult {
        let mut views = self.consensus.event_views();
        loop {
            let view = views.borrow_and_update().clone();
            let now = self.consensus.env().clock.now();
            let host = match next_action(&view.state, now, self.consensus.state_time()) {
                AcmeAction::Order(host) => host,
                AcmeAction::Remove(host) => {
                    if self.change(CertificateChange::Remove(host)).await.is_err() {
                        tokio::time::sleep(CHECK_INTERVAL).await;
                    }
                    continue;
                }
                AcmeAction::Nothing => {
                    let _ = tokio::time::timeout(CHECK_INTERVAL, views.changed()).await;
                    tokio::time::sleep(DEBOUNCE_DELAY).await;
                    continue;
                }
            };
            let ordered = tokio::time::timeout(ORDER_TIMEOUT, self.order(&host)).await;
            let ordered = ordered.unwrap_or_else(|_| {
                let limit = ORDER_TIMEOUT.as_secs();
                Err(OrderError::Unavailable(format!(
                    "the authority has not answered within {limit} s"
                )))
            });
            let forgotten = self.change(CertificateChange::SetAnswers(Vec::new())).await;
            let kept = match ordered {
                // What can't be stored is as bad as what was not signed: authorities count.
                Ok(certificate) => {
                    self.change(CertificateChange::Put(certificate)).await.map_err(|why| {
                        OrderError::Refused(format!("the certificate can't be stored: {why}"))
                    })
                }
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
                    self.change(self.failure_change(host, before, refused)).await
                }
            };
            if let Err(why) = forgotten.and(noted) {
                tracing::warn!("can't note how certificates are: {why}");
                context.failed(format_args!("can't record the state of a certificate: {why}"));
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }
}

impl AcmeClient {
    /// The change that records why there is no certificate, and when it is requested again.
    fn failure_change(
        &self,
        host: HostPattern,
        before: u32,
        refused: OrderError,
    ) -> CertificateChange {
        let (mut reason, attempts, pause) = match refused {
            OrderError::Unavailable(reason) => (reason, before, UNREACHABLE_RETRY_DELAY),
            OrderError::Refused(reason) => {
                let pause = REFUSED_RETRY_DELAY.0.saturating_mul(1 << before.min(10));
                (reason, before + 1, Millis(pause.min(MAX_REFUSED_RETRY_DELAY.0)))
            }
        };
        tracing::warn!(%host, "no certificate, next attempt in {pause}: {reason}");
        reason.truncate(reason.floor_char_boundary(MESSAGE_BYTES_MAX));
        let again_at = self.consensus.state_time() + pause;
        CertificateChange::Failed(IssuanceFailure { host, attempts, reason, again_at })
    }

    async fn change(&self, change: CertificateChange) -> Result<(), ProposeError> {
        let command = Command::ChangeCertificates(Box::new(change));
        self.consensus.propose(command.into()).await.map(drop)
    }

    /// The cluster's account at the authority; a new one if it has none.
    async fn account(&self) -> Result<Account, OrderError> {
        let transport =
            AcmeTransport::new(&self.consensus.env().egress, self.config.roots.as_deref());
        let builder =
            Account::builder_with_http(Box::new(transport.map_err(instant_acme::Error::Other)?));
        let view = self.consensus.views().borrow().clone();
        if let Some(known) = view.state.certificates().account(&self.config.directory) {
            let opened = self.signer.open_account(&known.sealed).map_err(unavailable)?;
            let credentials: AccountCredentials =
                serde_json::from_slice(&opened).map_err(unavailable)?;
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
        let plain = serde_json::to_vec(&credentials).map_err(unavailable)?;
        let sealed = self.signer.seal_account(&plain).map_err(unavailable)?;
        let directory = self.config.directory.clone();
        let account_of = certificate::AcmeAccount { directory, sealed };
        self.change(CertificateChange::SetAccount(account_of)).await.map_err(unavailable)?;
        Ok(account)
    }

    async fn order(&self, host: &HostPattern) -> Result<certificate::Certificate, OrderError> {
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
            let no_question =
                || OrderError::Refused("the authority does not ask over HTTP".to_owned());
            let mut challenge = challenge.ok_or_else(no_question)?;
            let answer = challenge.key_authorization().as_str().to_owned();
            let answers = vec![(challenge.token.clone(), answer)];
            self.change(CertificateChange::SetAnswers(answers)).await.map_err(unavailable)?;
            tokio::time::sleep(PROPAGATION_DELAY).await;
            challenge.set_ready().await?;
        }
        let retries = RetryPolicy::default().timeout(ORDER_TIMEOUT);
        let status = order.poll_ready(&retries).await?;
        if status != OrderStatus::Ready {
            let mut why = format!("the authority has not accepted {host}");
            let mut authorizations = order.authorizations();
            while let Some(Ok(authorization)) = authorizations.next().await {
                let errors = authorization.challenges.iter().filter_map(|one| one.error.as_ref());
                errors.for_each(|error| why.push_str(&format!(": {error}")));
            }
            return Err(OrderError::Refused(why));
        }
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&retries).await?;
        let pem = format!("{chain}\n{key}");
        self.signer.host_certificate(pem.as_bytes(), CertificateOrigin::Acme).map_err(unavailable)
    }
}
