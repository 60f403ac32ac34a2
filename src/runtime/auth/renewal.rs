//! Keeps the certificate of an agent or proxy valid: renews it periodically, and at once when it has
//! expired. The cluster renews an expired one if all its servers were down at that time. Otherwise the
//! member joins again with its token or its shared secret.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orch_env::retry::Backoff;
use rustls::pki_types::CertificateDer;
use tokio::time::{Instant, sleep_until};

use super::agent::renewal_interval;
use super::authority::MemberKey;
use super::config::Config;
use super::credentials::Credentials;
use super::join::{self, JoinAttemptError, JoinError, RETRY_DELAY_MAX, RETRY_DELAY_MIN};
use super::members::MemberNet;
use super::secret::digest;
use super::secret_join::{SecretClient, SecretJoinError};
use super::store::{joined_with, next_key, write_member};
use crate::clock::SharedClock;
use crate::model::access::Digest;
use crate::net::SharedNet;

/// Interval at which the certificate is compared with the clock, which may be set.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// Delay after the failed renewal of a valid certificate, and after the refusal of a join token.
const RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error("{0}")]
    NotRenewed(String),
    #[error("{why}; with the shared secret: {error}")]
    NotAdmitted { why: String, error: Box<SecretJoinError> },
    #[error(transparent)]
    Local(#[from] JoinError),
}

/// The renewals of one member.
#[derive(Debug)]
pub struct CertificateRenewal {
    credentials: Credentials,
    config: Config,
    dir: PathBuf,
    net: SharedNet,
    clock: SharedClock,
    /// When the join token may be tried next. It only replaces the certificate of the start, so that
    /// a revoked member that keeps running does not return with it.
    token_due: Option<Instant>,
    /// The key for a new admission. It is only in memory, since the next key may have been stolen
    /// with a certificate that was then revoked.
    join_key: Option<Arc<MemberKey>>,
}

impl CertificateRenewal {
    /// `dir` is the member's data directory, and `net` is not encrypted.
    pub fn new(
        credentials: Credentials,
        config: Config,
        dir: PathBuf,
        net: SharedNet,
        clock: SharedClock,
    ) -> Self {
        let token_due = credentials.has_expired().then(Instant::now);
        Self { credentials, config, dir, net, clock, token_due, join_key: None }
    }

    /// Renews the certificate at one of `servers`, until cancelled.
    pub async fn run(mut self, servers: impl Fn() -> Vec<String> + Send) {
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        let mut logged = None;
        let left = self.credentials.validity().1.since(self.clock.now()).as_duration();
        let mut due = if left <= renewal_interval() { Instant::now() } else { self.next_renewal() };
        loop {
            while Instant::now() < due && !self.credentials.has_expired() {
                sleep_until(due.min(Instant::now() + EXPIRY_INTERVAL)).await;
            }
            let addresses = servers();
            let failure = self.renew(&addresses).await.err().map(|error| error.to_string());
            due = self.next_renewal();
            if let Some(why) = &failure {
                due = due.min(Instant::now() + RETRY_DELAY);
                if failure != logged {
                    tracing::warn!(why, "this node's certificate could not be renewed; retrying");
                }
            }
            logged = failure;
            if self.credentials.has_expired() {
                backoff.wait().await;
            } else {
                backoff.reset();
            }
        }
    }

    /// A random time, so that not all members renew at once.
    fn next_renewal(&self) -> Instant {
        let every = renewal_interval();
        let part = self.clock.random() % 1000;
        Instant::now() + every / 2 + every.mul_f64(part as f64 / 2000.0)
    }

    async fn renew(&mut self, servers: &[String]) -> Result<(), RenewalError> {
        let key = next_key(&self.dir)?;
        let members = MemberNet::shared(self.net.clone(), self.credentials.clone(), false);
        let why = match join::renew(&members, servers, &key).await {
            Ok(chain) => return self.install(&chain, &key, joined_with(&self.dir)),
            Err(why) => why,
        };
        if !self.credentials.has_expired() {
            return Err(RenewalError::NotRenewed(why));
        }
        let key = match self.join_key.take() {
            Some(key) => key,
            None => Arc::new(MemberKey::generate().map_err(JoinError::from)?),
        };
        self.join_key = Some(key.clone());
        if let Some((chain, token)) = self.join_with_token(&key).await {
            return self.install(&chain, &key, Some(token));
        }
        let Some(secret) = &self.config.agent_secret else {
            return Err(RenewalError::NotRenewed(why));
        };
        let servers = &self.config.servers;
        let client = SecretClient { net: &self.net, clock: &self.clock, servers, secret };
        let admitted = client.readmit(&self.credentials, &key).await;
        let chain =
            admitted.map_err(|error| RenewalError::NotAdmitted { why, error: Box::new(error) })?;
        self.install(&chain, &key, joined_with(&self.dir))
    }

    /// The new chain and the digest of the join token, if that is due and a server accepts it.
    async fn join_with_token(
        &mut self,
        key: &MemberKey,
    ) -> Option<(Vec<CertificateDer<'static>>, Digest)> {
        let token = self.config.token.as_ref()?;
        if Instant::now() < self.token_due? {
            return None;
        }
        let member = self.credentials.identity().member;
        for server in &self.config.servers {
            match join::admit_at(&self.net, server, token, &member, key, &self.clock).await {
                Ok(chain) => return Some((chain, digest(token.secret.as_bytes()))),
                Err(JoinAttemptError::Transient(_) | JoinAttemptError::UnknownAuthority(_)) => {}
                Err(JoinAttemptError::Permanent(why)) => {
                    tracing::warn!("{server} refused to admit {member}: {why}");
                    self.token_due = Some(Instant::now() + RETRY_DELAY);
                    break;
                }
            }
        }
        None
    }

    /// Uses a new certificate, and stores it with the digest of the join token that was used last.
    fn install(
        &mut self,
        chain: &[CertificateDer<'static>],
        key: &MemberKey,
        token: Option<Digest>,
    ) -> Result<(), RenewalError> {
        let new = Credentials::from_chain(chain.to_vec(), key, self.clock.clone());
        let new = new.map_err(JoinError::from)?;
        if self.credentials.has_expired() {
            tracing::info!("this node's certificate had expired, and was replaced");
        }
        self.credentials.replace(&new);
        self.token_due = None;
        self.join_key = None;
        write_member(&self.dir, chain, key, token)?;
        Ok(())
    }
}
