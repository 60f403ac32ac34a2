//! The identity in a member's certificate.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::model::access::{MemberId, MemberRole};
use crate::model::time::Timestamp;

/// The scheme of the URI that holds the identity.
const SCHEME: &str = "orch://";

/// A member, and the admission that its certificate belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberIdentity {
    pub member: MemberId,
    /// The number of its admission.
    pub issue: u64,
}

impl MemberIdentity {
    pub fn new(role: MemberRole, name: impl Into<String>, issue: u64) -> Self {
        Self { member: MemberId { role, name: name.into() }, issue }
    }

    /// The name in the certificate by which others check the role. `rustls` compares only DNS names
    /// and addresses.
    pub fn role_name(role: MemberRole) -> &'static str {
        match role {
            MemberRole::Server => "server.orch.internal",
            MemberRole::Agent => "agent.orch.internal",
            MemberRole::Proxy => "proxy.orch.internal",
        }
    }

    pub(super) fn uri(&self) -> String {
        format!("{SCHEME}{}/{}/{}", self.member.role, self.member.name, self.issue)
    }

    /// The identity in a certificate, if the cluster's authority could have signed it.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = EndEntityCert::try_from(certificate).ok()?;
        let uri = certificate.valid_uri_names().find_map(|uri| uri.strip_prefix(SCHEME))?;
        let mut parts = uri.split('/');
        let role = parts.next()?;
        let name = parts.next()?;
        let issue = parts.next()?;
        if parts.next().is_some() {
            return None;
        }
        Some(Self::new(role.parse().ok()?, name, issue.parse().ok()?))
    }
}

/// Formats a time for messages, for example `2026-12-21T10:00:00Z`.
pub(super) fn format_time(at: Timestamp) -> String {
    let seconds = i64::try_from(at.0 / 1000).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// Whether an authority has signed its own certificate, so that it can be trusted by itself.
pub(super) fn is_root(certificate: &CertificateDer<'_>) -> bool {
    X509Certificate::from_der(certificate)
        .is_ok_and(|(_, certificate)| certificate.subject() == certificate.issuer())
}

/// A warning if the certificate of an authority is not valid at the time of a clock. orch's own
/// connections don't look at the dates of an authority, but most other clients do.
pub fn authority_warning(certificate: &[u8], now: Timestamp) -> Option<String> {
    let (begins, ends) = validity(&certificate.into())?;
    let what = match (now < begins, now >= ends) {
        (true, _) => format!("is not valid before {}", format_time(begins)),
        (_, true) => format!("has expired at {}", format_time(ends)),
        _ => return None,
    };
    Some(format!("the certificate authority {what}, so that clients such as curl refuse it"))
}

/// The subject of each certificate that can be read, and when it expires.
pub fn expiries(certificates: &[CertificateDer<'_>]) -> Vec<(String, Timestamp)> {
    let one = |certificate: &CertificateDer<'_>| {
        let subject = X509Certificate::from_der(certificate).ok()?.1.subject().to_string();
        Some((subject, validity(certificate)?.1))
    };
    certificates.iter().filter_map(one).collect()
}

/// The public key of a certificate, as `SubjectPublicKeyInfo`.
pub(super) fn public_key(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.public_key().raw.to_vec())
}

/// From when to when a certificate is valid; none if it can't be read.
pub fn validity(certificate: &CertificateDer<'_>) -> Option<(Timestamp, Timestamp)> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let at = |seconds: i64| {
        let seconds = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        Timestamp(u64::try_from(seconds.as_millis()).unwrap_or(u64::MAX))
    };
    let validity = certificate.validity();
    Some((at(validity.not_before.timestamp()), at(validity.not_after.timestamp())))
}
