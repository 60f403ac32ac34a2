//! The certificates and keys in the data directories of members.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};

use super::authority::{MemberKey, pem, to_pem};
use super::join::JoinError;
use crate::disk::replace;
use crate::model::access::{Authority, Digest};
use crate::rpc;

/// An agent's key and certificates.
const MEMBER: &str = "member.pem";
/// The key for an agent's next certificate, until it has that.
const NEXT_KEY: &str = "member.next";
/// The data that a server needs to sign, except for the keyring.
const SIGNER: &str = "signer";
/// The certificates of the authorities, for clients.
const AUTHORITIES: &str = "ca.pem";
/// The secret of the server's own API token.
const ADMIN: &str = "admin.token";
/// Where the API of this server is.
const ADDRESS: &str = "api.addr";

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> JoinError {
    let path = path.display().to_string();
    move |error| JoinError::File { path, error }
}

#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>, JoinError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_error(path)(error)),
    }
}

#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), JoinError> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(file_error(dir))?;
    }
    replace(path, bytes).map_err(file_error(path))
}

/// The prefix of the line before an agent's key, which has the digest of the join token that it
/// used.
const JOINED_WITH: &str = "joined with ";

/// The digest of the join token with which the agent of a data directory was admitted.
#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
pub(super) fn joined_with(dir: &Path) -> Option<Digest> {
    let text = fs::read_to_string(dir.join(MEMBER)).ok()?;
    text.lines().next()?.strip_prefix(JOINED_WITH)?.parse().ok()
}

/// The key and certificates in an agent's data directory, if it has any.
///
/// # Errors
/// The file can't be read, or is damaged.
pub fn read_member(
    dir: &Path,
) -> Result<Option<(Vec<CertificateDer<'static>>, MemberKey)>, JoinError> {
    let path = dir.join(MEMBER);
    let Some(bytes) = read(&path)? else { return Ok(None) };
    let damaged = |why: String| JoinError::Damaged { path: path.display().to_string(), why };
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let chain = chain.map_err(|error| damaged(error.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
    let key = MemberKey::from_der(key.secret_der()).map_err(|error| damaged(error.to_string()))?;
    Ok(Some((chain, key)))
}

/// Writes an agent's key and certificates, with the digest of the join token that it used. It removes
/// the next key, which is in use now, or may have been stolen with the certificate that is replaced.
///
/// # Errors
/// The file can't be written.
pub fn write_member(
    dir: &Path,
    chain: &[CertificateDer<'_>],
    key: &MemberKey,
    token: Option<Digest>,
) -> Result<(), JoinError> {
    let mut text = token.map(|token| format!("{JOINED_WITH}{token}\n")).unwrap_or_default();
    text.push_str(&pem("PRIVATE KEY", key.private().secret_der()));
    chain.iter().for_each(|certificate| text.push_str(&to_pem(certificate)));
    write(&dir.join(MEMBER), text.as_bytes())?;
    remove_next_key(dir);
    Ok(())
}

/// The key for the next certificate. It is the same in each attempt, also after a restart, since the
/// cluster may have recorded it as the last one without the reply arriving.
pub(super) fn next_key(dir: &Path) -> Result<MemberKey, JoinError> {
    let path = dir.join(NEXT_KEY);
    if let Ok(Some(der)) = read(&path)
        && let Ok(key) = MemberKey::from_der(&der)
    {
        return Ok(key);
    }
    let key = MemberKey::generate()?;
    if let Err(error) = write(&path, &key.to_der()) {
        tracing::debug!(%error, "the next key is only in memory");
    }
    Ok(key)
}

#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
fn remove_next_key(dir: &Path) {
    // If it stays, the next certificate has the same key.
    let _ = fs::remove_file(dir.join(NEXT_KEY));
}

/// The data that a server stores beside the keyring, so that it can sign its own certificate before
/// it has read the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SignerState {
    /// The number of its admission.
    pub(super) issue: u64,
    /// The authorities; the signing one is first.
    pub(super) authorities: Vec<Authority>,
    /// The digest of the join token that it used.
    pub(super) joined_with: Option<Digest>,
    /// The number of the cluster's last recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) recovery: Option<u64>,
}

/// The files of a server.
#[derive(Debug, Clone)]
pub(super) struct ServerFiles {
    dir: PathBuf,
}

impl ServerFiles {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    pub(super) fn read_signer_state(&self) -> Result<Option<SignerState>, JoinError> {
        let path = self.dir.join(SIGNER);
        let Some(bytes) = read(&path)? else { return Ok(None) };
        rpc::unpack(&bytes).map(Some).map_err(|error| JoinError::DamagedSigner {
            path: path.display().to_string(),
            why: error.to_string(),
        })
    }

    /// Writes the signer's state, and the authorities' certificates for the server's users.
    pub(super) fn write_signer_state(&self, kept: &SignerState) -> Result<(), JoinError> {
        let bytes = rpc::pack(kept).map_err(|error| JoinError::Damaged {
            path: self.dir.join(SIGNER).display().to_string(),
            why: error.to_string(),
        })?;
        write(&self.dir.join(SIGNER), &bytes)?;
        let texts = kept.authorities.iter().map(|authority| to_pem(&authority.certificate));
        write(&self.dir.join(AUTHORITIES), texts.collect::<String>().as_bytes())
    }

    /// Removes a newly created authority that the cluster does not use.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn remove_signer_state(&self) -> Result<(), JoinError> {
        let path = self.dir.join(SIGNER);
        fs::remove_file(&path).map_err(file_error(&path))
    }

    pub(super) fn admin_secret(&self) -> Result<Option<String>, JoinError> {
        let bytes = read(&self.dir.join(ADMIN))?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()))
    }

    pub(super) fn write_api_address(&self, address: &str) -> Result<(), JoinError> {
        let path = self.dir.join(ADDRESS);
        let text = format!("{address}\n").into_bytes();
        if read(&path)?.as_ref() == Some(&text) { Ok(()) } else { write(&path, &text) }
    }

    pub(super) fn write_admin_secret(&self, secret: &str) -> Result<(), JoinError> {
        write(&self.dir.join(ADMIN), format!("{secret}\n").as_bytes())
    }
}

/// How the command line on a server's host reaches its API without any setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalAccess {
    /// The API's address.
    pub address: String,
    /// The secret of the server's own token.
    pub secret: String,
    /// The file with the authorities' certificates.
    pub authorities: PathBuf,
}

/// Reads it from a server's data directory; none if that is not readable for this user.
#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
pub fn local(dir: &Path) -> Option<LocalAccess> {
    let text = |name| fs::read_to_string(dir.join(name)).ok().map(|text| text.trim().to_owned());
    Some(LocalAccess {
        address: text(ADDRESS)?,
        secret: text(ADMIN)?,
        authorities: dir.join(AUTHORITIES),
    })
}
