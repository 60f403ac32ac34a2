//! Client certificates of users and programs at the API. TLS only proves that the client has the
//! certificate's key; the certificate is verified with each request, so that a refusal has a
//! reason.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error as TlsError, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::credentials::provider;
use crate::model::issuer::{AuthMethod, Issuer, User};
use crate::model::role::is_plain;
use crate::model::time::Timestamp;

/// The certificates that a client has presented, its own first.
pub type Chain = Arc<[CertificateDer<'static>]>;

/// Why a client certificate is refused, as the end of a sentence about it.
#[derive(Debug, thiserror::Error)]
pub enum ClientCertError {
    /// Its verification fails.
    #[error("can't be used: {0}")]
    Unusable(webpki::Error),
    /// Its validity has ended.
    #[error("has expired")]
    Expired,
    /// Its fields can't be parsed.
    #[error("can't be read")]
    Unreadable,
    /// It names no user.
    #[error("has no common name")]
    NoName,
}

/// The user of a chain, and the expiry of its certificate: the common name is the user's name, the
/// organizations are the groups. None if no issuer has signed it.
///
/// # Errors
/// An issuer has signed it, but it can't be used; as the end of a sentence about the certificate.
pub fn user<'i>(
    chain: &[CertificateDer<'_>],
    issuers: impl Iterator<Item = &'i Arc<Issuer>>,
    now: Timestamp,
) -> Result<Option<(User, Timestamp)>, ClientCertError> {
    let Some((own, between)) = chain.split_first() else { return Ok(None) };
    let certificate = EndEntityCert::try_from(own).map_err(ClientCertError::Unusable)?;
    let algorithms = provider().signature_verification_algorithms.all;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
    for issuer in issuers {
        let AuthMethod::Certificates(text) = &issuer.proof else { continue };
        let roots: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes()).flatten().collect();
        let roots: Vec<_> = roots.iter().flat_map(anchor_from_trusted_cert).collect();
        let usage = KeyUsage::client_auth();
        match certificate.verify_for_usage(algorithms, &roots, between, now, usage, None, None) {
            Ok(_) => {}
            Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {
                continue;
            }
            Err(webpki::Error::CertExpired { .. }) => return Err(ClientCertError::Expired),
            Err(error) => return Err(ClientCertError::Unusable(error)),
        }
        let (_, parsed) =
            X509Certificate::from_der(own).map_err(|_| ClientCertError::Unreadable)?;
        let subject = parsed.subject();
        let name = subject.iter_common_name().next().and_then(|name| name.as_str().ok());
        let name = name.filter(|name| is_plain(name)).ok_or(ClientCertError::NoName)?.to_owned();
        let groups = subject.iter_organization().filter_map(|group| group.as_str().ok());
        let groups = groups.filter(|group| is_plain(group)).map(str::to_owned).collect();
        let end = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or_default();
        let user = User { issuer: issuer.name.clone(), name, groups };
        return Ok(Some((user, Timestamp(end.saturating_mul(1000)))));
    }
    Ok(None)
}

/// Asks for a certificate, and accepts any or none.
#[derive(Debug)]
pub(super) struct AnyClientVerifier(pub(super) WebPkiSupportedAlgorithms);

impl ClientCertVerifier for AnyClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls12_signature(message, cert, dss, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(message, cert, dss, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
