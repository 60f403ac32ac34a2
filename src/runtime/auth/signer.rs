//! Signs certificates on a server, with the keyring and the authorities, which are stored on disk
//! too. So a server has a certificate of its own before it can read the cluster's state.
//!
//! It signs its own at each start, so that it is valid however long the cluster was down.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::authority::{CertificateAuthority, MemberKey, chain, with_strict_cross_signatures};
use super::config::Config;
use super::credentials::Credentials;
use super::founding::exchange::ClusterKeys;
use super::identity::MemberIdentity;
use super::join::{self, JoinError};
use super::keyring::{Keyring, KeyringError};
use super::keys::KeyStore;
use super::members::MemberNet;
use super::secret::{JoinSecret, api_secret, digest};
use super::secret_join;
use super::store::{ServerFiles, SignerState};
use crate::clock::SharedClock;
use crate::model::access::{self, Digest, MemberId, MemberRole};
use crate::model::time::Timestamp;
use crate::net::SharedNet;

/// Signs for this server and for others.
#[derive(Debug)]
pub struct Signer {
    name: String,
    names: Vec<String>,
    files: ServerFiles,
    keys: Arc<KeyStore>,
    state: Mutex<SignerState>,
    clock: SharedClock,
}

impl Signer {
    /// Opens the signer in the data directory. If there is none, joins the cluster as configured,
    /// or creates an authority for a new one.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn open(
        config: &Config,
        keys: Arc<KeyStore>,
        dir: &Path,
        name: &str,
        net: &SharedNet,
        clock: &SharedClock,
    ) -> Result<Self, JoinError> {
        let files = ServerFiles::new(dir);
        let has_keys = || !keys.keyring().ids().is_empty();
        let may_join = config.token.is_some() || config.bootstrap_secret.is_some();
        let kept = match (files.read_signer_state()?, &config.token) {
            (Some(kept), token) if !has_new_token(&kept, token.as_ref(), config) => kept,
            (kept, _) if may_join && !config.servers.is_empty() => {
                let joining = join_as_server(config, kept.is_some(), name, net, clock);
                match (join::with_rejoin_timeout(kept.is_some(), joining).await, kept) {
                    (Ok((keyring, kept)), _) => {
                        add_keys(&keys, &keyring)?;
                        files.write_signer_state(&kept)?;
                        kept
                    }
                    (Err(error), Some(kept)) if has_keys() => {
                        tracing::warn!("going on with the authority that this server has: {error}");
                        kept
                    }
                    (Err(error), _) => return Err(error),
                }
            }
            (None, None) if !config.servers.is_empty() => {
                let servers = config.servers.join(",");
                return Err(JoinError::NoToken(servers, MemberRole::Server));
            }
            _ => {
                // Anybody could get the keys of a cluster without certificates.
                if !has_keys() || config.accept_insecure {
                    let new = Keyring::create().map_err(|error| keys.keyring_error(error))?;
                    add_keys(&keys, &new)?;
                }
                let authority =
                    CertificateAuthority::generate(clock.now())?.sealed(&keys.keyring())?;
                let joined_with = config.bootstrap_secret.as_ref().and(token_digest(config));
                let authorities = vec![authority];
                let kept = SignerState { issue: 0, authorities, joined_with, recovery: None };
                files.write_signer_state(&kept)?;
                kept
            }
        };
        if !has_keys() {
            return Err(JoinError::NoKeyring(keys.path().display().to_string()));
        }
        let name = name.to_owned();
        let names = config.names.clone();
        Ok(Self { name, names, files, keys, state: Mutex::new(kept), clock: clock.clone() })
    }

    /// Whether a data directory has the keys of a cluster.
    ///
    /// # Errors
    /// The file can't be read, or is damaged.
    pub fn exists(dir: &Path) -> Result<bool, JoinError> {
        Ok(ServerFiles::new(dir).read_signer_state()?.is_some())
    }

    /// The keys for another founder of a declared cluster.
    pub fn cluster_keys(&self) -> ClusterKeys {
        let authorities = self.authorities();
        ClusterKeys { keyring: self.keyring_text().as_str().to_owned(), authorities }
    }

    /// Stores the keys of another founder in a data directory, for [`Signer::open`].
    ///
    /// # Errors
    /// They are malformed, or can't be written.
    pub fn store_keys(
        copy: ClusterKeys,
        config: &Config,
        keys: &KeyStore,
        dir: &Path,
    ) -> Result<(), JoinError> {
        let text = Zeroizing::new(copy.keyring);
        let authorities = copy.authorities;
        add_keys(keys, &Keyring::parse(&text).map_err(|error| keys.keyring_error(error))?)?;
        let joined_with = token_digest(config);
        let kept = SignerState { issue: 0, authorities, joined_with, recovery: None };
        ServerFiles::new(dir).write_signer_state(&kept)
    }

    /// Stores what the cluster's state has of a lost signer, for [`Signer::open`]. `issue` is the
    /// lowest admission that is accepted, and `recovery` the number of the last recovery, or 0.
    ///
    /// # Errors
    /// It can't be written.
    pub fn restore(
        authorities: Vec<access::Authority>,
        issue: u64,
        recovery: u64,
        config: &Config,
        dir: &Path,
    ) -> Result<(), JoinError> {
        ServerFiles::new(dir).write_signer_state(&SignerState {
            issue: issue.max(recovery),
            authorities,
            joined_with: token_digest(config),
            recovery: (recovery > 0).then_some(recovery),
        })
    }

    fn keyring(&self) -> Arc<Keyring> {
        self.keys.keyring()
    }

    /// The known authorities; the signing one is first.
    pub fn authorities(&self) -> Vec<access::Authority> {
        self.state.lock().authorities.clone()
    }

    /// The digest of the certificate of the authority that signs.
    pub fn fingerprint(&self) -> Digest {
        let kept = self.state.lock();
        kept.authorities.first().map(|one| digest(&one.certificate)).unwrap_or_default()
    }

    /// Adopts the authorities of the cluster's state. Returns whether they have changed.
    ///
    /// # Errors
    /// They can't be written to disk.
    pub fn update_authorities(
        &self,
        authorities: Vec<access::Authority>,
    ) -> Result<bool, JoinError> {
        let mut kept = self.state.lock();
        if kept.authorities == authorities || authorities.is_empty() {
            return Ok(false);
        }
        let now = SignerState { authorities, ..kept.clone() };
        self.files.write_signer_state(&now)?;
        *kept = now;
        Ok(true)
    }

    /// Adopts the last recovery of the cluster's state. Returns whether it is new. A server has that
    /// state only if it was admitted later, or is the recovered one, which gets its admission here.
    ///
    /// # Errors
    /// It can't be written to disk.
    pub fn update_recovery(&self, number: u64) -> Result<bool, JoinError> {
        let mut kept = self.state.lock();
        if number <= kept.recovery.unwrap_or(0) {
            return Ok(false);
        }
        let issue = kept.issue.max(number);
        let now = SignerState { issue, recovery: Some(number), ..kept.clone() };
        self.files.write_signer_state(&now)?;
        *kept = now;
        Ok(true)
    }

    fn recovery(&self) -> u64 {
        self.state.lock().recovery.unwrap_or(0)
    }

    /// Discards an authority that the cluster has refused.
    ///
    /// # Errors
    /// The file can't be removed.
    pub fn discard_authority(&self) -> Result<(), JoinError> {
        self.files.remove_signer_state()
    }

    fn authority(&self) -> Result<(CertificateAuthority, Vec<access::Authority>), JoinError> {
        let authorities = with_strict_cross_signatures(self.authorities(), &self.keyring());
        let first = authorities.first().ok_or_else(|| JoinError::Damaged {
            path: "the list of authorities".to_owned(),
            why: "it is empty".to_owned(),
        })?;
        Ok((CertificateAuthority::open(first, &self.keyring())?, authorities))
    }

    /// New credentials for this server.
    ///
    /// # Errors
    /// They can't be signed.
    pub fn own_credentials(&self) -> Result<Credentials, JoinError> {
        let issue = self.state.lock().issue;
        let identity = MemberIdentity::new(MemberRole::Server, self.name.clone(), issue);
        self.credentials(&identity, &self.names)
    }

    /// New credentials for an agent or proxy in the same process.
    ///
    /// # Errors
    /// They can't be signed.
    pub fn hosted_credentials(
        &self,
        member: &MemberId,
        issue: u64,
    ) -> Result<Credentials, JoinError> {
        self.credentials(&MemberIdentity::new(member.role, member.name.clone(), issue), &[])
    }

    fn credentials(
        &self,
        identity: &MemberIdentity,
        names: &[String],
    ) -> Result<Credentials, JoinError> {
        let (authority, authorities) = self.authority()?;
        let key = MemberKey::generate()?;
        let now = self.clock.now();
        let own =
            authority.sign_backdated(&key.public(), identity, names, now, now, self.recovery())?;
        Ok(Credentials::new(own, &key, &authorities, self.clock.clone())?)
    }

    /// Signs for another member; returns its chain. While this server's clock is in doubt, `since` is
    /// the last time that was not: the certificate then stays valid if the clocks are corrected.
    ///
    /// # Errors
    /// The key is invalid.
    pub fn sign(
        &self,
        public_key: &[u8],
        identity: &MemberIdentity,
        since: Option<Timestamp>,
    ) -> Result<Vec<CertificateDer<'static>>, JoinError> {
        let (authority, authorities) = self.authority()?;
        let now = self.clock.now();
        let since = since.unwrap_or(now);
        let own =
            authority.sign_backdated(public_key, identity, &[], since, now, self.recovery())?;
        Ok(chain(own, &authorities))
    }

    /// Signs a public key for a host name of a service; returns its chain.
    ///
    /// # Errors
    /// The key or the name is invalid.
    pub fn sign_for_host(
        &self,
        public_key: &[u8],
        host: &str,
    ) -> Result<Vec<CertificateDer<'static>>, JoinError> {
        let (authority, authorities) = self.authority()?;
        let own = authority.sign_for_host(public_key, host, self.clock.now())?;
        Ok(chain(own, &authorities))
    }

    /// Seals something with the keyring. It can only be opened for the same purpose.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub(super) fn seal(&self, purpose: &str, plain: &[u8]) -> Result<Vec<u8>, KeyringError> {
        self.keyring().seal(purpose, plain)
    }

    /// Opens data that was sealed for a purpose.
    ///
    /// # Errors
    /// The keyring lacks the key.
    pub(super) fn open_sealed(
        &self,
        purpose: &str,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, KeyringError> {
        self.keyring().open(purpose, sealed)
    }

    /// The signing authority, and a new one to replace it.
    ///
    /// # Errors
    /// The new one can't be created.
    pub fn next_authority(&self) -> Result<(access::Authority, access::Authority), JoinError> {
        let (authority, authorities) = self.authority()?;
        let new = authority.rotate(self.clock.now())?.sealed(&self.keyring())?;
        let old = authorities.into_iter().next().unwrap_or_else(|| new.clone());
        Ok((old, new))
    }

    /// The keyring's file, for a server that joins.
    pub fn keyring_text(&self) -> Zeroizing<String> {
        self.keyring().to_text()
    }

    /// The digest of the secret in `admin.token`, if there is one.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn admin_digest(&self) -> Result<Option<Digest>, JoinError> {
        Ok(self.files.admin_secret()?.map(|secret| digest(secret.as_bytes())))
    }

    /// Tells the command line on this host where the API is.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn set_api_address(&self, address: &str) -> Result<(), JoinError> {
        self.files.write_api_address(address)
    }

    /// Makes the secret of a new `admin.token`; returns it with its digest.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub fn new_admin() -> Result<(String, Digest), JoinError> {
        let path = "admin.token".to_owned();
        let secret = api_secret().map_err(|error| JoinError::Keyring { path, error })?;
        let digest = digest(secret.as_bytes());
        Ok((secret, digest))
    }

    /// Writes `admin.token`.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write_admin(&self, secret: &str) -> Result<(), JoinError> {
        self.files.write_admin_secret(secret)
    }
}

/// Whether a server that is a member was given another join token than the one that it has used: its
/// authority may have ended while it was down.
fn has_new_token(kept: &SignerState, token: Option<&JoinSecret>, config: &Config) -> bool {
    let given = token.map(|token| digest(token.secret.as_bytes()));
    given.is_some() && given != kept.joined_with && !config.servers.is_empty()
}

/// The digest of the join token. One that is set beside a bootstrap secret counts as used.
fn token_digest(config: &Config) -> Option<Digest> {
    config.token.as_ref().map(|token| digest(token.secret.as_bytes()))
}

/// Adds a keyring, and seals with its first key from now on.
fn add_keys(keys: &KeyStore, keyring: &Keyring) -> Result<(), JoinError> {
    keys.add(keyring)?;
    keyring.ids().first().map_or(Ok(()), |first| keys.seal_with(first))
}

/// An empty server prefers the bootstrap secret, since a token in its settings may have expired.
async fn join_as_server(
    config: &Config,
    is_member: bool,
    name: &str,
    net: &SharedNet,
    clock: &SharedClock,
) -> Result<(Keyring, SignerState), JoinError> {
    let member = MemberId { role: MemberRole::Server, name: name.to_owned() };
    let key = MemberKey::generate()?;
    let servers = &config.servers;
    let chain = match (&config.bootstrap_secret, &config.token) {
        (Some(secret), _) if !is_member => {
            secret_join::admit(net, servers, secret, &member, &key, clock).await?
        }
        (_, Some(token)) => join::admit(net, servers, token, &member, &key, clock).await?,
        (_, None) => return Err(JoinError::NoToken(servers.join(","), MemberRole::Server)),
    };
    let credentials = Credentials::from_chain(chain, &key, clock.clone())?;
    let issue = credentials.identity().issue;
    let members = MemberNet::shared(net.clone(), credentials, false);
    let (keyring, authorities) = join::fetch_keys(&members, &config.servers, &member).await?;
    let joined_with = token_digest(config);
    Ok((keyring, SignerState { issue, authorities, joined_with, recovery: None }))
}
