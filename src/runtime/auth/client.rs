//! The settings of clients: the authorities that they trust, and where credentials may be sent.

use std::net::IpAddr;

use reqwest::Url;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::authority::to_pem;
use super::credentials::{CredentialsError, verifier};
use super::members::server_name;
use crate::tls::{ServerTrust, TrustedCertificates, client_config};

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

    fn trusted(&self) -> TrustedCertificates {
        TrustedCertificates::of_valid(self.0.clone())
    }
}

/// The configuration of a client that trusts these authorities, or else those of its host. A
/// server's certificate must name the address that is called.
///
/// # Errors
/// TLS can't be set up.
pub fn outside_config(authorities: Option<&Authorities>) -> Result<ClientConfig, CredentialsError> {
    let trust = authorities.map_or(ServerTrust::Host, |given| ServerTrust::Given(given.trusted()));
    client_config(trust).map_err(CredentialsError::new)
}

/// As [`outside_config`], for a client of orch's API. An authority of a cluster signs for members
/// alone, so its servers are also accepted at addresses that their certificates don't name.
///
/// # Errors
/// TLS can't be set up.
pub fn api_config(authorities: Option<&Authorities>) -> Result<ClientConfig, CredentialsError> {
    let Some(authorities) = authorities else { return outside_config(None) };
    let shared = server_name().map_err(CredentialsError::new)?;
    client_config(ServerTrust::Cluster(authorities.trusted(), shared))
        .map_err(CredentialsError::new)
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
    use std::sync::Arc;

    use rustls::pki_types::ServerName;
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
        let config = api_config(Some(&Authorities::parse(trusted.as_bytes()).unwrap())).unwrap();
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

    #[tokio::test]
    async fn a_server_outside_the_cluster_needs_the_name_that_is_called() {
        let (own, server) = cluster(MemberRole::Server);
        let config = outside_config(Some(&Authorities::parse(own.as_bytes()).unwrap())).unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        for (name, is_accepted) in [("s1.example", true), ("id.example", false)] {
            let (near, far) = tokio::io::duplex(64 << 10);
            let client = connector.connect(ServerName::try_from(name).unwrap(), near);
            let (client, _) = tokio::join!(client, server.accept(far));
            assert_eq!(client.is_ok(), is_accepted, "{name}");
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
