//! TLS of the API's clients: which servers they accept.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use reqwest::Url;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error as TlsError, SignatureScheme,
};
use rustls_platform_verifier::Verifier as HostVerifier;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::authority::to_pem;
use super::credentials::{CredentialsError, provider, verifier};
use super::members::server_name;

/// Why a text has no usable certificates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthoritiesError {
    /// It has none.
    #[error("no certificate found; use a copy of a server's ca.pem")]
    Missing,
    /// One is damaged.
    #[error("damaged certificate: {0}; use a copy of a server's ca.pem")]
    Damaged(String),
}

/// The certificates of authorities, which clients trust instead of those of their host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorities(Vec<CertificateDer<'static>>);

impl Authorities {
    /// Reads the certificates of a text in PEM format and ignores everything else.
    ///
    /// # Errors
    /// It has none, or a damaged one.
    pub fn parse(text: &[u8]) -> Result<Self, AuthoritiesError> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
        let certificates =
            certificates.map_err(|error| AuthoritiesError::Damaged(error.to_string()))?;
        if certificates.is_empty() {
            return Err(AuthoritiesError::Missing);
        }
        verifier(&certificates).map_err(|error| AuthoritiesError::Damaged(error.to_string()))?;
        Ok(Self(certificates))
    }

    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }

    /// The certificates in PEM format, without anything else that was in the text.
    pub fn to_text(&self) -> String {
        self.0.iter().map(|certificate| to_pem(certificate)).collect()
    }
}

/// The configuration of a client that trusts these authorities, or else those of its host, which
/// are only read at the first connection with TLS.
///
/// An authority of a cluster signs for members alone, so its servers are also accepted at addresses
/// that their certificates don't name.
///
/// # Errors
/// The certificates can't be used.
pub fn config(authorities: Option<&Authorities>) -> Result<ClientConfig, CredentialsError> {
    trusting(match authorities {
        Some(authorities) => TrustRoots::Cluster(verifier(&authorities.0)?, authorities.clone()),
        None => TrustRoots::Host(OnceLock::new()),
    })
}

/// As [`config`], for a server outside the cluster: its certificate must name its address.
///
/// # Errors
/// The certificates can't be used.
pub fn outside_config(authorities: &Authorities) -> Result<ClientConfig, CredentialsError> {
    trusting(TrustRoots::Outside(verifier(&authorities.0)?, authorities.clone()))
}

fn trusting(roots: TrustRoots) -> Result<ClientConfig, CredentialsError> {
    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(CredentialsError::new)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ApiServerVerifier { roots, algorithms }))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

#[derive(Debug)]
enum TrustRoots {
    Cluster(Arc<dyn ServerCertVerifier>, Authorities),
    Outside(Arc<dyn ServerCertVerifier>, Authorities),
    Host(OnceLock<Result<HostVerifier, TlsError>>),
}

#[derive(Debug)]
struct ApiServerVerifier {
    roots: TrustRoots,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Checks a server's certificate that is itself among the trusted ones. `openssl req -x509` marks it
/// as an authority, which webpki refuses of a server, and by default gives it only a common name.
fn verify_trusted(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<ServerCertVerified, TlsError> {
    let (_, parsed) =
        X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let mut common = parsed.subject().iter_common_name().filter_map(|one| one.as_str().ok());
    let is_named = matches!(parsed.subject_alternative_name(), Ok(None))
        && common.any(|one| one.eq_ignore_ascii_case(&name.to_str()));
    if !is_named {
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
    }
    Ok(ServerCertVerified::assertion())
}

impl ServerCertVerifier for ApiServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let cluster = match &self.roots {
            TrustRoots::Cluster(_, trusted) | TrustRoots::Outside(_, trusted)
                if trusted.0.iter().any(|one| one == end_entity) =>
            {
                return verify_trusted(end_entity, name, now);
            }
            TrustRoots::Cluster(cluster, _) => cluster,
            TrustRoots::Outside(outside, _) => {
                return outside.verify_server_cert(end_entity, intermediates, name, ocsp, now);
            }
            TrustRoots::Host(host) => {
                let host = host.get_or_init(|| HostVerifier::new(provider()));
                let host = host.as_ref().map_err(Clone::clone)?;
                return host.verify_server_cert(end_entity, intermediates, name, ocsp, now);
            }
        };
        let by_name = cluster.verify_server_cert(end_entity, intermediates, name, ocsp, now);
        let Err(TlsError::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) = &by_name
        else {
            return by_name;
        };
        let role = server_name().map_err(|error| TlsError::General(error.to_string()))?;
        cluster.verify_server_cert(end_entity, intermediates, &role, ocsp, now).or(by_name)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether the host of a URL is this machine, so that credentials may go there without TLS.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// Why credentials may not be sent to an address.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PrivateUrlError {
    /// It can't be parsed; `why` is the parser's message.
    #[error("{url:?} is not a valid URL: {why}")]
    Invalid { url: String, why: String },
    /// They would leave this host in clear text.
    #[error("{url} has no TLS; use https://, or a loopback address")]
    NoTls { url: String },
}

/// Reads an address to which credentials may be sent: with TLS, or on this host.
///
/// # Errors
/// What is wrong with it.
pub fn private_url(text: &str) -> Result<Url, PrivateUrlError> {
    let shown = &text[..text.floor_char_boundary(200)];
    let url = Url::parse(text).map_err(|error| PrivateUrlError::Invalid {
        url: shown.to_owned(),
        why: error.to_string(),
    })?;
    match url.scheme() {
        "https" => Ok(url),
        "http" if url.host_str().is_some_and(is_loopback) => Ok(url),
        _ => Err(PrivateUrlError::NoTls { url: shown.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::authority::{CertificateAuthority, MemberKey};
    use crate::clock::{Clock as _, SystemClock};
    use crate::credentials::Credentials;
    use crate::identity::MemberIdentity;
    use crate::keyring::Keyring;
    use crate::model::access::MemberRole;
    use crate::web::{WebCertificate, acceptor};

    /// An authority's text, and an acceptor with a certificate that it has signed.
    fn cluster(role: MemberRole) -> (String, TlsAcceptor) {
        let now = SystemClock.now();
        let authority = CertificateAuthority::generate(now).unwrap();
        let sealed = authority.sealed(&Keyring::create().unwrap()).unwrap();
        let key = MemberKey::generate().unwrap();
        let names = ["s1.example".to_owned()];
        let identity = MemberIdentity::new(role, "s1", 1);
        let own = authority.sign(&key.public(), &identity, &names, now).unwrap();
        let text = to_pem(&sealed.certificate);
        let credentials = Credentials::new(own, &key, &[sealed], SystemClock::shared()).unwrap();
        (text, acceptor(WebCertificate::new(None, credentials).unwrap(), false).unwrap())
    }

    /// Connects to `name`; returns the client's error.
    async fn connect(acceptor: &TlsAcceptor, trusted: &str, name: &str) -> Result<(), String> {
        let config = config(Some(&Authorities::parse(trusted.as_bytes()).unwrap())).unwrap();
        let (near, far) = tokio::io::duplex(64 << 10);
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let client = TlsConnector::from(Arc::new(config)).connect(name, near);
        let (client, _) = tokio::join!(client, acceptor.accept(far));
        client.map(drop).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn servers_of_the_cluster_are_accepted_at_any_address_and_nobody_else() {
        let (own, server) = cluster(MemberRole::Server);
        for name in ["s1.example", "10.0.0.1", "balancer.example"] {
            assert_eq!(connect(&server, &own, name).await, Ok(()), "{name}");
        }
        let (other, _) = cluster(MemberRole::Server);
        let refused = connect(&server, &other, "s1.example").await.unwrap_err();
        assert!(refused.contains("UnknownIssuer"), "{refused}");
        let (own, agent) = cluster(MemberRole::Agent);
        for name in ["s1.example", "10.0.0.1"] {
            connect(&agent, &own, name).await.unwrap_err();
        }
    }

    #[test]
    fn only_certificates_are_kept() {
        let (text, _) = cluster(MemberRole::Server);
        let secret = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
        let authorities = Authorities::parse(format!("# a note\n{secret}{text}").as_bytes());
        assert_eq!(authorities.unwrap().to_text(), text);
        assert_eq!(Authorities::parse(secret.as_bytes()), Err(AuthoritiesError::Missing));
        let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(matches!(
            Authorities::parse(damaged.as_bytes()),
            Err(AuthoritiesError::Damaged(_))
        ));
    }

    #[test]
    fn credentials_travel_with_tls_or_stay_on_this_host() {
        for good in
            ["https://id.example/realm", "http://127.0.0.1:1", "http://[::1]", "http://localhost"]
        {
            assert!(private_url(good).is_ok(), "{good}");
        }
        for bad in ["http://id.example", "http://localhost.example", "javascript:1", "id.example"] {
            assert!(private_url(bad).is_err(), "{bad}");
        }
    }
}
