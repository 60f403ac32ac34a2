//! TLS certificates that proxies present for the host names of services.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::access::KeyId;
use super::expose::HostPattern;
use super::time::{Millis, Timestamp};

/// Domains of authorities that only sign public names. Any other may be a private one.
const PUBLIC_AUTHORITIES: &str =
    "letsencrypt.org zerossl.com pki.goog ssl.com buypass.com actalis.com harica.gr";
/// Domains that are reserved, or in common use for private networks.
const INTERNAL_DOMAINS: &str = "alt arpa consul corp example home internal intranet invalid lan \
    local localdomain localhost mesos onion orch private svc test";

/// A certificate of host names, with its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The host names that the certificate is for; the first one is its name.
    pub hosts: Vec<HostPattern>,
    /// The certificate, then those of its authorities (DER).
    pub chain: Vec<RawBytes>,
    /// The certificate's private key (DER), sealed by the keyring.
    pub sealed_key: RawBytes,
    /// Where the certificate comes from.
    pub origin: CertificateOrigin,
    /// The start of the certificate's validity.
    pub valid_from: Timestamp,
    /// The end of the certificate's validity.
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

/// An open order at the ACME authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeOrder {
    /// The order's URL at the authority.
    pub url: String,
    /// The private key of its certificate, sealed by the keyring.
    pub sealed_key: RawBytes,
    /// The token of its challenge and the response, while that is published.
    pub challenge: Option<(String, String)>,
}

/// The ACME authority that issues certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeConfig {
    /// The authority's directory.
    pub directory: String,
    /// The contact address of the account; may be empty.
    pub email: String,
    /// The file with the CA certificate of the ACME server (PEM) [default: those that the host
    /// trusts].
    pub roots: Option<PathBuf>,
    /// The key ID and the HMAC key for external account binding.
    pub binding: Option<(String, RawBytes)>,
    /// The webhook for DNS challenges; without one, no wildcards are ordered.
    pub dns: Option<DnsWebhook>,
}

/// A receiver that sets the DNS records of challenges.
#[derive(Clone, PartialEq, Eq)]
pub struct DnsWebhook {
    /// The URL before `/present` and `/cleanup`.
    pub url: String,
    /// User and password for basic authentication.
    pub login: Option<(String, String)>,
    /// Time for a record to reach all name servers.
    pub wait: Millis,
}

impl std::fmt::Debug for DnsWebhook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DnsWebhook").finish_non_exhaustive()
    }
}

/// Why no certificate is ordered for a host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcmeExclusion {
    /// An IP address: clients send none in their handshake.
    Address,
    /// A name without a dot, or a reserved one at a public authority.
    Internal,
    /// A wildcard, without a DNS webhook.
    Wildcard,
}

impl AcmeConfig {
    /// Why a host name is not ordered from this authority.
    pub fn exclusion(&self, host: &HostPattern) -> Option<AcmeExclusion> {
        let name = host.as_str();
        let is_public = || {
            let server = self.directory.split(['/', ':']).nth(3).unwrap_or_default();
            is_in_domains(&server.to_ascii_lowercase(), PUBLIC_AUTHORITIES)
        };
        if name.parse::<std::net::Ipv4Addr>().is_ok() {
            Some(AcmeExclusion::Address)
        } else if !name.contains('.') || (is_in_domains(name, INTERNAL_DOMAINS) && is_public()) {
            Some(AcmeExclusion::Internal)
        } else {
            (host.domain().is_some() && self.dns.is_none()).then_some(AcmeExclusion::Wildcard)
        }
    }
}

fn is_in_domains(name: &str, domains: &str) -> bool {
    domains
        .split(' ')
        .filter_map(|domain| name.strip_suffix(domain))
        .any(|rest| rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::AcmeExclusion::{Address, Internal, Wildcard};
    use super::*;

    #[test]
    fn internal_names_are_only_ordered_from_private_authorities() {
        let servers = ["acme-v02.api.letsencrypt.org:443", "ca.myssl.com"];
        let configs = servers.map(|server| AcmeConfig {
            directory: format!("https://{server}/directory"),
            email: String::new(),
            roots: None,
            binding: None,
            dns: None,
        });
        for (host, expected) in [
            ("internal.shop.org", [None, None]),
            ("shop.internal", [Some(Internal), None]),
            ("nas.home.arpa", [Some(Internal), None]),
            ("shop", [Some(Internal); 2]),
            ("10.1.2.3", [Some(Address); 2]),
            ("*.shop.org", [Some(Wildcard); 2]),
        ] {
            let found = configs.each_ref().map(|config| config.exclusion(&host.parse().unwrap()));
            assert_eq!(found, expected, "{host}");
        }
    }
}
