//! A server's means to sign: the keyring and the authorities, which it keeps on disk too. So it has a
//! certificate of its own before it can read the cluster's state.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::authority::{Authority, MemberKey, chain, with_strict_crossings};
use super::config::Config;
use super::credentials::Credentials;
use super::identity::Identity;
use super::join::{self, JoinError};
use super::keyring::{Keyring, KeyringError};
use super::keys::Keys;
use super::members::MemberNet;
use super::secret::{JoinSecret, api_secret, digest};
use super::store::{Kept, ServerFiles};
use crate::clock::SharedClock;
use crate::model::access::{self, Digest, MemberId, MemberRole};
use crate::net::SharedNet;

/// Signs for this server and for others.
#[derive(Debug)]
pub struct Signer {
    name: String,
    names: Vec<String>,
    files: ServerFiles,
    keys: Arc<Keys>,
    kept: Mutex<Kept>,
    clock: SharedClock,
}

impl Signer {
    /// Opens what the data directory has. Without it, joins the cluster as the settings say, or
    /// makes an authority for a new one.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn open(
        config: &Config,
        keys: Arc<Keys>,
        dir: &Path,
        name: &str,
        net: &SharedNet,
        clock: &SharedClock,
    ) -> Result<Self, JoinError> {
        let files = ServerFiles::new(dir);
        let has_keys = || !keys.keyring().ids().is_empty();
        let kept = match (files.kept()?, &config.token) {
            (Some(kept), token) if !is_new(&kept, token.as_ref(), config) => kept,
            (kept, Some(token)) if !config.servers.is_empty() => {
                let joining = join_as_server(config, token, name, net, clock);
                match (join::within(kept.is_some(), joining).await, kept) {
                    (Ok((keyring, kept)), _) => {
                        keys.add(&keyring)?;
                        keyring.ids().first().map(|first| keys.seal_with(first)).transpose()?;
                        files.write_kept(&kept)?;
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
                    let new = Keyring::create().map_err(|error| keys.wrong(error))?;
                    keys.add(&new)?;
                    new.ids().first().map(|first| keys.seal_with(first)).transpose()?;
                }
                let authority = Authority::found(clock.now())?.sealed(&keys.keyring())?;
                let kept = Kept { issue: 0, authorities: vec![authority], joined_with: None };
                files.write_kept(&kept)?;
                kept
            }
        };
        if !has_keys() {
            return Err(JoinError::NoKeyring(keys.path().display().to_string()));
        }
        let (name, names) = (name.to_owned(), config.names.clone());
        Ok(Self { name, names, files, keys, kept: Mutex::new(kept), clock: clock.clone() })
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn keyring(&self) -> Arc<Keyring> {
        self.keys.keyring()
    }

    /// The authorities that it knows, the one that signs first.
    pub fn authorities(&self) -> Vec<access::Authority> {
        self.kept().authorities.clone()
    }

    /// The digest of the certificate of the authority that signs.
    pub fn fingerprint(&self) -> Digest {
        let kept = self.kept();
        kept.authorities.first().map(|one| digest(&one.certificate)).unwrap_or_default()
    }

    /// Takes over the authorities of the cluster's state. Says whether they were others.
    ///
    /// # Errors
    /// They can't be written to disk.
    pub fn follow(&self, authorities: Vec<access::Authority>) -> Result<bool, JoinError> {
        let mut kept = self.kept();
        if kept.authorities == authorities || authorities.is_empty() {
            return Ok(false);
        }
        let now = Kept { authorities, ..kept.clone() };
        self.files.write_kept(&now)?;
        *kept = now;
        Ok(true)
    }

    /// Forgets an authority that the cluster did not take.
    ///
    /// # Errors
    /// The file can't be removed.
    pub fn forget(&self) -> Result<(), JoinError> {
        self.files.remove_kept()
    }

    fn authority(&self) -> Result<(Authority, Vec<access::Authority>), JoinError> {
        let authorities = with_strict_crossings(self.authorities(), &self.keyring());
        let first = authorities.first().ok_or_else(|| JoinError::Damaged {
            path: "the list of authorities".to_owned(),
            why: "it is empty".to_owned(),
        })?;
        Ok((Authority::open(first, &self.keyring())?, authorities))
    }

    /// New credentials for this server.
    ///
    /// # Errors
    /// They can't be signed.
    pub fn own(&self) -> Result<Credentials, JoinError> {
        let issue = self.kept().issue;
        let identity = Identity::new(MemberRole::Server, self.name.clone(), issue);
        self.credentials(&identity, &self.names)
    }

    /// New credentials for an agent or proxy in the same process.
    ///
    /// # Errors
    /// They can't be signed.
    pub fn hosted(&self, member: &MemberId, issue: u64) -> Result<Credentials, JoinError> {
        self.credentials(&Identity::new(member.role, member.name.clone(), issue), &[])
    }

    fn credentials(&self, identity: &Identity, names: &[String]) -> Result<Credentials, JoinError> {
        let (authority, authorities) = self.authority()?;
        let key = MemberKey::generate()?;
        let own = authority.sign(&key.public(), identity, names, self.clock.now())?;
        Ok(Credentials::new(own, &key, &authorities, self.clock.clone())?)
    }

    /// Signs for another member; returns its chain.
    ///
    /// # Errors
    /// The key is invalid.
    pub fn sign(
        &self,
        public_key: &[u8],
        identity: &Identity,
    ) -> Result<Vec<CertificateDer<'static>>, JoinError> {
        let (authority, authorities) = self.authority()?;
        let own = authority.sign(public_key, identity, &[], self.clock.now())?;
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

    /// Opens what was sealed for a purpose.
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

    /// A new authority in place of the one that signs, and when that was created.
    ///
    /// # Errors
    /// It can't be made.
    pub fn successor(&self) -> Result<(access::Authority, access::Authority), JoinError> {
        let (authority, authorities) = self.authority()?;
        let new = authority.succeed(self.clock.now())?.sealed(&self.keyring())?;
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

    /// Writes a new `admin.token`, for the API at `address`; returns its digest.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn new_admin(&self, address: &str) -> Result<Digest, JoinError> {
        let path = "admin.token".to_owned();
        let secret = api_secret().map_err(|error| JoinError::Keyring { path, error })?;
        self.files.write_admin_secret(&secret, address)?;
        Ok(digest(secret.as_bytes()))
    }
}

/// Whether a server that is a member was given another join token than the one that it has used: its
/// authority may have ended while it was down.
fn is_new(kept: &Kept, token: Option<&JoinSecret>, config: &Config) -> bool {
    let given = token.map(|token| digest(token.secret.as_bytes()));
    given.is_some() && given != kept.joined_with && !config.servers.is_empty()
}

async fn join_as_server(
    config: &Config,
    token: &JoinSecret,
    name: &str,
    net: &SharedNet,
    clock: &SharedClock,
) -> Result<(Keyring, Kept), JoinError> {
    let member = MemberId { role: MemberRole::Server, name: name.to_owned() };
    let key = MemberKey::generate()?;
    let chain = join::admit(net, &config.servers, token, &member, &key, clock).await?;
    let credentials = Credentials::of_chain(chain, &key, clock.clone())?;
    let issue = credentials.identity().issue;
    let members = MemberNet::shared(net.clone(), credentials, false);
    let (keyring, authorities) = join::keys(&members, &config.servers, &member).await?;
    let joined_with = Some(digest(token.secret.as_bytes()));
    Ok((keyring, Kept { issue, authorities, joined_with }))
}
