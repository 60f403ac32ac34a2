//! Secrets of webhooks, sealed, since signatures can only be checked with the secret itself.

use ring::hmac;

use super::keyring::KeyringError;
use super::signer::Signer;

/// The purpose for which the keyring seals them.
const PURPOSE: &str = "webhook";

impl Signer {
    /// Seals the secret of a webhook.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub fn seal_hook(&self, secret: &[u8]) -> Result<Vec<u8>, KeyringError> {
        self.seal(PURPOSE, secret)
    }

    /// Whether a text is the HMAC-SHA256 of a body, in hexadecimal digits, with a sealed secret.
    pub fn verify_hook_signature(&self, sealed: &[u8], body: &[u8], signature: &str) -> bool {
        let Ok(secret) = self.open_sealed(PURPOSE, sealed) else { return false };
        is_signature(&secret, body, signature)
    }
}

/// Whether a text is the HMAC-SHA256 of a body, in hexadecimal digits.
pub fn is_signature(secret: &[u8], body: &[u8], signature: &str) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    hex::decode(signature).is_ok_and(|bytes| hmac::verify(&key, body, &bytes).is_ok())
}
