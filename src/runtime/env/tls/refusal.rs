//! Why a peer's certificate is refused, with the remedy.

use std::error::Error;
use std::io;
use std::sync::Arc;

use rustls::{CertificateError, Error as TlsError, OtherError};

use crate::model::time::Timestamp;
use crate::root_cause;

/// How many names of a certificate a message shows.
const NAMES_SHOWN: usize = 16;

/// Its text is the end of a sentence about the certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateRefusal {
    #[error(
        "is not trusted; add it, or that of its authority, to the CA file if one is set, or else \
         to the host's CA certificates"
    )]
    Untrusted,
    #[error(
        "can't be checked, since the host has no CA certificates; install the package \
         ca-certificates, or set SSL_CERT_FILE"
    )]
    NoHostStore,
    /// The names that it has.
    #[error(
        "is for other names ({}); use one of them, or add this one to its subjectAltName",
        .0.join(", ")
    )]
    OtherNames(Vec<String>),
    #[error("has no subjectAltName; issue one whose subjectAltName has the host's name or address")]
    NoAltName,
    #[error("has expired (valid until {}); renew it, or correct the clocks", .0.to_rfc3339())]
    Expired(Timestamp),
    #[error("is not valid yet (valid from {}); correct the clocks", .0.to_rfc3339())]
    NotValidYet(Timestamp),
    #[error("has X.509 version 1; issue one with a subjectAltName")]
    Version1,
    /// Another authority has signed it, and it is not trusted itself.
    #[error("is that of an authority; issue one with basicConstraints=CA:FALSE")]
    Authority,
    #[error("is for another purpose; issue one without extendedKeyUsage, or add this use to it")]
    OtherPurpose,
    /// The library's reason.
    #[error("can't be used ({0}); issue a new one")]
    Unusable(String),
}

impl CertificateRefusal {
    /// The refusal that has caused an error, if any.
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        let TlsError::InvalidCertificate(error) = cause(error)? else { return None };
        if let CertificateError::Other(other) = error
            && let Some(refusal) = other.0.downcast_ref::<Self>()
        {
            return Some(refusal.clone());
        }
        Some(match error {
            CertificateError::UnknownIssuer => Self::Untrusted,
            other => Self::Unusable(other.to_string()),
        })
    }
}

impl From<webpki::Error> for CertificateRefusal {
    fn from(error: webpki::Error) -> Self {
        match error {
            // With the last two, a trusted authority has only the name of the signer.
            webpki::Error::UnknownIssuer
            | webpki::Error::InvalidSignatureForPublicKey
            | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Self::Untrusted,
            webpki::Error::CertNotValidForName(context) => {
                let names = context.presented.iter().filter_map(|name| plain(name));
                Self::OtherNames(names.take(NAMES_SHOWN).collect())
            }
            webpki::Error::CertExpired { not_after, .. } => {
                Self::Expired(timestamp(not_after.as_secs()))
            }
            webpki::Error::CertNotValidYet { not_before, .. } => {
                Self::NotValidYet(timestamp(not_before.as_secs()))
            }
            webpki::Error::UnsupportedCertVersion => Self::Version1,
            webpki::Error::CaUsedAsEndEntity => Self::Authority,
            webpki::Error::RequiredEkuNotFoundContext(_) => Self::OtherPurpose,
            other => Self::Unusable(other.to_string()),
        }
    }
}

impl From<CertificateRefusal> for TlsError {
    fn from(refusal: CertificateRefusal) -> Self {
        Self::InvalidCertificate(match refusal {
            // The peer then gets the alert `unknown_ca`.
            CertificateRefusal::Untrusted => CertificateError::UnknownIssuer,
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })
    }
}

/// The TLS error below an error.
pub fn cause<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e TlsError> {
    if let Some(found) = error.downcast_ref::<TlsError>() {
        return Some(found);
    }
    // The source of an I/O error is that of the error which it wraps.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => cause(wrapped),
        None => cause(error.source()?),
    }
}

/// Why a connection to a server has failed: its refused certificate, or else the root cause.
pub fn explain(error: &(dyn Error + 'static)) -> String {
    match CertificateRefusal::find(error) {
        Some(refusal) => format!("the server's certificate {refusal}"),
        None => root_cause(error),
    }
}

pub(super) fn timestamp(seconds: u64) -> Timestamp {
    Timestamp(seconds.saturating_mul(1000))
}

/// The name in `DnsName("a.example")` or `IpAddress(10.0.0.1)`. The peer has chosen it, so one that
/// can't be a host's is left out.
fn plain(presented: &str) -> Option<String> {
    let (kind, name) = presented.strip_suffix(')')?.split_once('(')?;
    let is_host = name.len() <= 255 && name.bytes().all(|byte| byte.is_ascii_graphic());
    (is_host && matches!(kind, "DnsName" | "IpAddress")).then(|| name.trim_matches('"').to_owned())
}
