//! TLS certificates that proxies present for the host names of services.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::access::KeyId;
use super::expose::HostPattern;
use super::time::Timestamp;

/// A certificate of host names, with its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The host names that it is for; the first one names it.
    pub hosts: Vec<HostPattern>,
    /// The certificate, then those of its authorities (DER).
    pub chain: Vec<RawBytes>,
    /// Its private key (DER), sealed by the keyring.
    pub sealed_key: RawBytes,
    /// Where it comes from.
    pub origin: CertificateOrigin,
    /// From when it is valid.
    pub valid_from: Timestamp,
    /// Until when it is valid.
    pub valid_until: Timestamp,
}

impl Certificate {
    /// The ID of the key that has sealed its private key.
    pub fn sealed_by(&self) -> Option<KeyId> {
        self.sealed_key.0.first_chunk().copied()
    }
}

/// Bytes that are serialized as a byte string.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct RawBytes(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl std::fmt::Debug for RawBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// Where a certificate comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum CertificateOrigin {
    /// Uploaded by an operator.
    Given,
    /// Issued through ACME.
    Acme,
}

impl CertificateOrigin {
    /// The origin in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The cluster's account at an ACME certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// The authority's directory.
    pub directory: String,
    /// The account with its key, sealed by the keyring.
    pub sealed: RawBytes,
}

/// Why there is no certificate for a host yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuanceFailure {
    /// The host name.
    pub host: HostPattern,
    /// Consecutive failed attempts.
    pub attempts: u32,
    /// The authority's last error.
    pub reason: String,
    /// The earliest time of the next attempt.
    pub again_at: Timestamp,
}

/// The ACME authority that issues certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeConfig {
    /// The authority's directory.
    pub directory: String,
    /// The contact address of the account; may be empty.
    pub email: String,
    /// The certificate of the authority behind that server (PEM) [default: those that the host trusts].
    pub roots: Option<PathBuf>,
}
