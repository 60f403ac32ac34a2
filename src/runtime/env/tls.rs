//! Trust for all TLS except that between members of the cluster: which servers a client accepts, and
//! which clients a listener accepts. No other module builds a verifier for those connections.
//!
//! Start at [`client_config`].

mod refusal;
#[cfg(test)]
pub(crate) mod tests;
mod trusted;

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error as TlsError,
    SignatureScheme,
};

pub use self::refusal::{CertificateRefusal, cause, explain};
pub use self::trusted::TrustedCertificates;

#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but is needed anyway for keys and tokens"
)]
static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(crypto::ring::default_provider()));

/// The cryptography of all TLS connections.
pub fn provider() -> Arc<CryptoProvider> {
    PROVIDER.clone()
}

/// Makes libraries use [`provider`]. Further calls change nothing.
pub fn install_provider() {
    let _ = CryptoProvider::clone(&PROVIDER).install_default();
}

fn algorithms() -> &'static WebPkiSupportedAlgorithms {
    &PROVIDER.signature_verification_algorithms
}

/// Which servers a client accepts.
#[derive(Debug)]
pub enum ServerTrust {
    /// Those that the host's store trusts. The store is read only during a handshake.
    Host,
    /// Those that these certificates trust.
    Given(TrustedCertificates),
    /// As `Given`, and also under this name, which all servers of a cluster have.
    Cluster(TrustedCertificates, ServerName<'static>),
    /// As `Given`, but one of these certificates itself passes whatever its names and dates.
    Pinned(TrustedCertificates),
    /// Every server.
    Any,
}

/// The configuration of a client that offers HTTP/1.1.
///
/// # Errors
/// Never with this build's TLS library.
pub fn client_config(trust: ServerTrust) -> Result<ClientConfig, TlsError> {
    let mut config = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        match self {
            Self::Host => TrustedCertificates::of_host()?.verify_server(own, between, name, now),
            Self::Pinned(trusted) if trusted.contains(own) => Ok(()),
            Self::Given(trusted) | Self::Pinned(trusted) => {
                trusted.verify_server(own, between, name, now)
            }
            Self::Cluster(trusted, shared) => trusted
                .verify_server(own, between, shared, now)
                .or_else(|_| trusted.verify_server(own, between, name, now)),
            Self::Any => Ok(()),
        }?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        match self {
            // The check would refuse a certificate of X.509 version 1.
            Self::Any => Ok(HandshakeSignatureValid::assertion()),
            _ => crypto::verify_tls12_signature(message, own, signature, algorithms()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        match self {
            Self::Any => Ok(HandshakeSignatureValid::assertion()),
            _ => crypto::verify_tls13_signature(message, own, signature, algorithms()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

/// Which clients a listener accepts. A client that shows a certificate must have its key.
#[derive(Debug)]
pub enum ClientTrust {
    /// Only those that these certificates trust.
    Given(TrustedCertificates),
    /// All, with or without a certificate. The listener verifies it with each request.
    Deferred,
}

impl ClientCertVerifier for ClientTrust {
    fn client_auth_mandatory(&self) -> bool {
        matches!(self, Self::Given(_))
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match self {
            Self::Given(trusted) => &trusted.subjects,
            Self::Deferred => &[],
        }
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, TlsError> {
        let Self::Given(trusted) = self else { return Ok(ClientCertVerified::assertion()) };
        match trusted.verify_client(own, between, now) {
            Ok(()) => Ok(ClientCertVerified::assertion()),
            // The client learns the reason only from the alert, which follows from this error.
            Err(CertificateRefusal::Expired(_) | CertificateRefusal::NotValidYet(_)) => {
                Err(CertificateError::Expired.into())
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        crypto::verify_tls12_signature(message, own, signature, algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        crypto::verify_tls13_signature(message, own, signature, algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
