//! The secrets of tokens: random texts, of which the cluster only keeps the digest.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::keyring::KeyringError;
use crate::model::access::Digest;

/// The prefix of API tokens, so that people and scanners recognize them.
const API_PREFIX: &str = "orch_";
/// The prefix of join tokens.
const JOIN_PREFIX: &str = "orchjoin";

/// The SHA-256 digest.
pub fn digest(bytes: &[u8]) -> Digest {
    let whole = ring::digest::digest(&ring::digest::SHA256, bytes);
    let mut digest = Digest::default();
    digest.0.copy_from_slice(whole.as_ref());
    digest
}

/// 256 random bits as text.
///
/// # Errors
/// The operating system has no random numbers.
pub fn random() -> Result<String, KeyringError> {
    Ok(URL_SAFE_NO_PAD.encode(super::keyring::random::<32>()?))
}

/// A new secret of an API token.
///
/// # Errors
/// The operating system has no random numbers.
pub fn api_secret() -> Result<String, KeyringError> {
    Ok(format!("{API_PREFIX}{}", random()?))
}

/// A join token as people copy it: which cluster it is for, and its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret {
    /// The digest of the certificate of an authority of the cluster.
    pub authority: Digest,
    /// The secret, of which the cluster only stores the digest.
    pub secret: String,
}

impl JoinSecret {
    /// A new secret for the cluster with this authority.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub fn new(authority: Digest) -> Result<Self, KeyringError> {
        Ok(Self { authority, secret: random()? })
    }
}

impl fmt::Display for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{JOIN_PREFIX}.{}.{}", URL_SAFE_NO_PAD.encode(self.authority.0), self.secret)
    }
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinSecret(for {})", self.authority)
    }
}

/// A text that is not a join token. Does not repeat it, since it may be another secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a join token; use the whole text that `orch token join` prints, which begins with \
     orchjoin."
)]
pub struct JoinSecretError;

impl FromStr for JoinSecret {
    type Err = JoinSecretError;
    fn from_str(text: &str) -> Result<Self, JoinSecretError> {
        let mut parts = text.trim().split('.');
        let head = parts.next();
        let authority = parts.next();
        let secret = parts.next();
        let decode = |text: Option<&str>| -> Option<[u8; 32]> {
            URL_SAFE_NO_PAD.decode(text?).ok()?.try_into().ok()
        };
        match (head, decode(authority), secret, decode(secret), parts.next()) {
            (Some(JOIN_PREFIX), Some(authority), Some(secret), Some(_), None) => {
                Ok(Self { authority: Digest(authority), secret: secret.to_owned() })
            }
            _ => Err(JoinSecretError),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_is_read_as_it_is_written() {
        let token = JoinSecret::new(digest(b"authority")).unwrap();
        let text = token.to_string();
        assert_eq!(format!(" {text}\n").parse(), Ok(token.clone()));
        assert!(!format!("{token:?}").contains(&token.secret));
        for bad in [
            "",
            "orchjoin",
            "orchjoin..",
            &text[1..],
            &text[..text.len() - 1],
            &api_secret().unwrap(),
        ] {
            assert_eq!(bad.parse::<JoinSecret>(), Err(JoinSecretError), "{bad}");
        }
        assert!(format!("{text}.x").parse::<JoinSecret>().is_err());
    }
}
