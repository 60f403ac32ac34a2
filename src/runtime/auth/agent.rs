//! The membership of agents and proxies: joins with a token, and stores the certificate, which
//! `renewal` then keeps valid.

use std::path::Path;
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
/// with its join token, or else with the shared secret. Expired ones are returned too, so that tasks
/// start while no server answers.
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
    let credentials = read_or_join(member, config, dir, net, clock).await?;
    credentials.store_recoveries_in(dir);
    Ok(credentials)
}

async fn read_or_join(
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
    let own = known.filter(|known| known.identity().member == member);
    // Another token than the one that it has used may be there because the certificate was revoked.
    if let Some(known) = &own
        && (known.has_expired() || joined_with(dir) == used)
    {
        return Ok(known.clone());
    }
    let key = MemberKey::generate()?;
    let joining = join::admit(net, &config.servers, token, &member, &key, clock);
    match (join::with_rejoin_timeout(own.is_some(), joining).await, own) {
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
