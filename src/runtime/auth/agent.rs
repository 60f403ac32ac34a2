//! The membership of agents and proxies: joins with a token, stores the certificate, and renews it
//! periodically.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::authority::MemberKey;
use super::config::Config;
use super::credentials::Credentials;
use super::join::{self, JoinError};
use super::secret::digest;
use super::secret_join::SecretClient;
use super::store::{joined_with, read_member, write_member};
use crate::clock::SharedClock;
use crate::fault;
use crate::limits::CERTIFICATE_RENEW_MS;
use crate::model::access::MemberId;
use crate::net::SharedNet;

/// Interval of renewals. Certificates are valid much longer: an agent may be cut off meanwhile.
pub fn renewal_interval() -> Duration {
    Duration::from_millis(fault::number("CERTIFICATE_RENEW_MS", CERTIFICATE_RENEW_MS))
}

/// The credentials in the data directory of an agent or proxy; in a new directory, those obtained
/// with its join token, or else with the shared secret.
///
/// # Errors
/// See [`JoinError`].
pub async fn join_as(
    member: MemberId,
    config: &Config,
    dir: &Path,
    net: &SharedNet,
    clock: &SharedClock,
) -> Result<Credentials, JoinError> {
    let known = read_member(dir)?;
    let known = known.map(|(chain, key)| Credentials::from_chain(chain, &key, clock.clone()));
    let known = known.transpose()?;
    let Some(token) = &config.token else {
        if let Some(secret) = &config.agent_secret {
            let client = SecretClient { net, clock, servers: &config.servers, secret };
            return client.credentials(&member, dir, known.as_ref()).await;
        }
        let servers = || config.servers.join(",");
        return known.ok_or_else(|| JoinError::NoToken(servers(), member.role));
    };
    let used = Some(digest(token.secret.as_bytes()));
    let valid =
        known.filter(|known| clock.now() < known.validity().1 && known.identity().member == member);
    // Another token than the one that it has used may be there because the certificate was revoked.
    if let Some(known) = &valid
        && joined_with(dir) == used
    {
        return Ok(known.clone());
    }
    let key = MemberKey::generate()?;
    let joining = join::admit(net, &config.servers, token, &member, &key, clock);
    match (join::with_rejoin_timeout(valid.is_some(), joining).await, valid) {
        (Ok(chain), _) => {
            write_member(dir, &chain, &key, used)?;
            Ok(Credentials::from_chain(chain, &key, clock.clone())?)
        }
        (Err(error), Some(known)) => {
            tracing::warn!("{member} goes on with the certificate that it has: {error}");
            Ok(known)
        }
        (Err(error), None) => Err(error),
    }
}

/// Renews the certificate periodically, until cancelled.
pub async fn renewal_loop(
    credentials: Credentials,
    dir: PathBuf,
    members: SharedNet,
    servers: impl Fn() -> Vec<String> + Send,
    clock: SharedClock,
) {
    let mut failed = false;
    loop {
        let every = renewal_interval();
        // Not all agents at once.
        let part = clock.random() % 1000;
        tokio::time::sleep(every / 2 + every.mul_f64(part as f64 / 2000.0)).await;
        let renewed = async {
            let key = MemberKey::generate().map_err(|error| error.to_string())?;
            let chain = join::renew(&members, &servers(), &key).await?;
            let new = Credentials::from_chain(chain.clone(), &key, clock.clone())
                .map_err(|error| error.to_string())?;
            credentials.replace(&new);
            let token = joined_with(&dir);
            write_member(&dir, &chain, &key, token).map_err(|error| error.to_string())
        };
        match renewed.await {
            Ok(()) => failed = false,
            Err(why) if !failed => {
                tracing::warn!(why, "this node's certificate could not be renewed; retrying");
                failed = true;
            }
            Err(_) => {}
        }
    }
}
