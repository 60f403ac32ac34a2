//! Opens connections to replicas: TCP, then the PROXY protocol and TLS if the route has them.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::backend::Backend;
use super::proxy_protocol::{self, AddressPair};
use super::replica::Replica;
use super::replica_stream::ReplicaStream;
use crate::model::agent::DOMAIN;
use crate::model::route_rules::Upstream;
use crate::net::Connection;

/// Timeout for the TLS handshake, with a client or a replica.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| crypto::ring::default_provider().into());

/// Connects for one client.
pub(super) struct Connector<'a> {
    pub(super) backend: &'a Backend,
    pub(super) timeout: Duration,
    pub(super) client: AddressPair,
}

impl Connector<'_> {
    /// Without `ack_timeout`, the connection is for short requests.
    pub(super) async fn connect(
        &self,
        replica: &Replica,
        ack_timeout: Option<Duration>,
        is_http2: bool,
    ) -> io::Result<Connection> {
        let rules = &self.backend.exposed.rules;
        let sockets = replica.sockets.clone();
        let mut stream = timeout(self.timeout, sockets.connect(replica.address)).await??;
        stream.set_nodelay(true)?;
        if let Some(version) = rules.proxy_protocol {
            stream.write_all(&proxy_protocol::header(version, self.client)?).await?;
        }
        let stream: Connection = Box::new(match ack_timeout {
            Some(ack_timeout) => ReplicaStream::for_streams(stream, sockets, ack_timeout)?,
            None => ReplicaStream::for_short_requests(stream, sockets),
        });
        if rules.upstream != Upstream::Https {
            return Ok(stream);
        }
        let failed = |why: String| io::Error::other(format!("TLS: {why}"));
        let tls = self
            .backend
            .tls
            .get_or_init(|| UpstreamTls::new(self.backend).map_err(|error| error.to_string()));
        let tls = tls.as_ref().map_err(|why| failed(format!("{why}; check ca")))?;
        let connector = TlsConnector::from(tls.configs[usize::from(is_http2)].clone());
        let stream =
            timeout(HANDSHAKE_TIMEOUT, connector.connect(tls.name.clone(), stream)).await?;
        Ok(Box::new(stream.map_err(|error| failed(explain(&error)))?))
    }
}

/// A failed handshake, with its remedy.
fn explain(error: &io::Error) -> String {
    use rustls::CertificateError::{Other, UnknownIssuer};
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(Other(_) | UnknownIssuer)) => {
            format!("its certificate is self-signed or not trusted ({error}); check ca")
        }
        Some(rustls::Error::InvalidCertificate(_)) => format!("{error}; check ca and server_name"),
        _ => format!("{error}; if the replica has no TLS, remove upstream: https"),
    }
}

/// The TLS settings for a route's replicas.
#[derive(Debug)]
pub(super) struct UpstreamTls {
    name: ServerName<'static>,
    /// For HTTP/1.1 and for HTTP/2.
    configs: [Arc<ClientConfig>; 2],
}

impl UpstreamTls {
    fn new(backend: &Backend) -> Result<Self, Box<dyn std::error::Error>> {
        let rules = &backend.exposed.rules;
        let named = rules
            .server_name
            .iter()
            .chain(&backend.exposed.hosts)
            .find(|host| host.domain().is_none());
        let name = named.map_or_else(
            || format!("{}.{}.{DOMAIN}", backend.job, backend.project),
            ToString::to_string,
        );
        let pem = rules.ca.as_deref().unwrap_or_default().as_bytes();
        let pinned = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
        let authorities: Option<Arc<dyn ServerCertVerifier>> = if rules.insecure {
            None
        } else if rules.ca.is_some() {
            let mut roots = RootCertStore::empty();
            pinned.iter().try_for_each(|one| roots.add(one.clone()))?;
            Some(
                WebPkiServerVerifier::builder_with_provider(roots.into(), PROVIDER.clone())
                    .build()?,
            )
        } else {
            Some(Arc::new(rustls_platform_verifier::Verifier::new(PROVIDER.clone())?))
        };
        let config = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ReplicaVerifier { pinned, authorities }))
            .with_no_client_auth();
        let configs = ["http/1.1", "h2"].map(|protocol| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.into()];
            Arc::new(config)
        });
        Ok(Self { name: name.try_into()?, configs })
    }
}

#[derive(Debug)]
struct ReplicaVerifier {
    /// Accepted as they are: webpki refuses the self-signed certificates that `openssl req` makes.
    pinned: Vec<CertificateDer<'static>>,
    /// None: any certificate is accepted.
    authorities: Option<Arc<dyn ServerCertVerifier>>,
}

impl ServerCertVerifier for ReplicaVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match &self.authorities {
            Some(authorities) if !self.pinned.contains(own) => {
                authorities.verify_server_cert(own, chain, name, ocsp, now)
            }
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.authorities {
            Some(_) => crypto::verify_tls12_signature(
                message,
                own,
                signature,
                &PROVIDER.signature_verification_algorithms,
            ),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.authorities {
            Some(_) => crypto::verify_tls13_signature(
                message,
                own,
                signature,
                &PROVIDER.signature_verification_algorithms,
            ),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}
