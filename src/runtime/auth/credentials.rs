//! The certificate of a running member and the authorities that it trusts. Renewals replace both
//! while connections continue.

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore,
    ServerConfig, SignatureScheme,
};

use super::authority::{MemberKey, chain};
use super::identity::{MemberIdentity, format_time, is_root, validity};
use crate::clock::SharedClock;
use crate::model::access;
use crate::model::time::Timestamp;

/// Certificates that TLS can't use.
#[derive(Debug, Clone, thiserror::Error)]
#[error("unusable certificate: {0}")]
pub struct CredentialsError(String);

impl CredentialsError {
    pub(super) fn new(error: impl ToString) -> Self {
        Self(error.to_string())
    }
}

fn unusable(error: impl ToString) -> CredentialsError {
    CredentialsError::new(error)
}

/// The process's clock, against which certificates are validated.
#[derive(Debug, Clone)]
pub(super) struct TlsClock(pub(super) SharedClock);

impl TlsClock {
    pub(super) fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(std::time::Duration::from_millis(self.0.now().0))
    }
}

impl TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The certificates of a member, and the TLS configuration built from them.
#[derive(Debug)]
struct CurrentCredentials {
    identity: MemberIdentity,
    not_after: Timestamp,
    not_before: Timestamp,
    own: Arc<CertifiedKey>,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    client_verifier: Arc<dyn ClientCertVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

/// Shared by everything that opens or accepts connections.
#[derive(Debug, Clone)]
pub struct Credentials {
    live: Arc<RwLock<Arc<CurrentCredentials>>>,
    clock: SharedClock,
}

/// The result of verifying the certificate that a connection has presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PresentedCertificate {
    /// No certificate.
    Nothing,
    /// A valid certificate of this cluster.
    Member(MemberIdentity),
    /// A refused certificate, with the reason.
    Refused(String),
}

impl Credentials {
    /// The credentials of a member with this certificate, which trusts `authorities`; the signing
    /// authority is first.
    ///
    /// # Errors
    /// The certificates can't be used.
    pub fn new(
        own: CertificateDer<'static>,
        key: &MemberKey,
        authorities: &[access::Authority],
        clock: SharedClock,
    ) -> Result<Self, CredentialsError> {
        Self::from_chain(chain(own, authorities), key, clock)
    }

    /// The same for a member that was given its chain, which includes the trusted authorities.
    ///
    /// # Errors
    /// The certificates can't be used.
    pub fn from_chain(
        chain: Vec<CertificateDer<'static>>,
        key: &MemberKey,
        clock: SharedClock,
    ) -> Result<Self, CredentialsError> {
        let trusted: Vec<_> = chain.iter().filter(|one| is_root(one)).cloned().collect();
        let live = live(chain, key, trusted, &clock)?;
        Ok(Self { live: Arc::new(RwLock::new(Arc::new(live))), clock })
    }

    /// Uses those of `other` from now on, for new connections.
    pub fn replace(&self, other: &Self) {
        let other = other.live();
        *self.live.write() = other;
    }

    fn live(&self) -> Arc<CurrentCredentials> {
        self.live.read().clone()
    }

    /// The identity of this process.
    pub fn identity(&self) -> MemberIdentity {
        self.live().identity.clone()
    }

    /// From when to when its certificate is valid.
    pub fn validity(&self) -> (Timestamp, Timestamp) {
        let live = self.live();
        (live.not_before, live.not_after)
    }

    /// The certificates of the trusted authorities.
    pub fn trusted(&self) -> Vec<CertificateDer<'static>> {
        self.live().trusted.clone()
    }

    pub(super) fn client(&self) -> Arc<ClientConfig> {
        self.live().client.clone()
    }

    pub(super) fn server(&self) -> Arc<ServerConfig> {
        self.live().server.clone()
    }

    pub(super) fn own(&self) -> Arc<CertifiedKey> {
        self.live().own.clone()
    }

    /// Verifies the certificates that the peer of a connection has presented.
    pub(super) fn verify_peer(&self, shown: Option<&[CertificateDer<'_>]>) -> PresentedCertificate {
        let Some((own, between)) = shown.and_then(<[_]>::split_first) else {
            return PresentedCertificate::Nothing;
        };
        let Some(identity) = MemberIdentity::of(own) else {
            return PresentedCertificate::Refused(
                "the certificate is not one of an orch cluster".to_owned(),
            );
        };
        let member = &identity.member;
        match self.live().client_verifier.verify_client_cert(
            own,
            between,
            TlsClock(self.clock.clone()).now(),
        ) {
            Ok(_) => PresentedCertificate::Member(identity),
            Err(rustls::Error::InvalidCertificate(
                CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYetContext { .. }
                | CertificateError::Expired
                | CertificateError::NotValidYet,
            )) => {
                let (from, to) = validity(own).unwrap_or_default();
                PresentedCertificate::Refused(format!(
                    "the certificate of {member} is valid from {} to {}, and this server's clock \
                     says {}; set the clocks, or join again with a new token: orch token join \
                     --role {}",
                    format_time(from),
                    format_time(to),
                    format_time(self.clock.now()),
                    member.role,
                ))
            }
            Err(_) => PresentedCertificate::Refused(format!(
                "the certificate of {member} was signed by another cluster, or by an authority \
                 that was replaced; join with a new token: orch token join --role {}",
                member.role
            )),
        }
    }
}

/// A verifier that accepts servers of a cluster with one of these authorities.
pub(super) fn verifier(
    trusted: &[CertificateDer<'static>],
) -> Result<Arc<dyn ServerCertVerifier>, CredentialsError> {
    let verifier = WebPkiServerVerifier::builder_with_provider(store(trusted)?, provider());
    Ok(verifier.build().map_err(unusable)?)
}

fn store(trusted: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, CredentialsError> {
    let mut store = RootCertStore::empty();
    for root in trusted {
        store.add(root.clone()).map_err(unusable)?;
    }
    Ok(store.into())
}

fn live(
    chain: Vec<CertificateDer<'static>>,
    key: &MemberKey,
    trusted: Vec<CertificateDer<'static>>,
    clock: &SharedClock,
) -> Result<CurrentCredentials, CredentialsError> {
    let own = chain.first().ok_or_else(|| unusable("there is none"))?;
    let identity = MemberIdentity::of(own).ok_or_else(|| unusable("it names no member"))?;
    let (begins, ends) = validity(own).ok_or_else(|| unusable("it can't be read"))?;
    let provider = provider();
    let signing = provider.key_provider.load_private_key(key.private()).map_err(unusable)?;
    let certified = Arc::new(CertifiedKey::new(chain, signing));
    certified.keys_match().map_err(unusable)?;
    let time = Arc::new(TlsClock(clock.clone()));
    let versions = [&rustls::version::TLS13];

    let mut client = ClientConfig::builder_with_details(provider.clone(), time.clone())
        .with_protocol_versions(&versions)
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(verifier(&trusted)?)
        .with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(
            certified.clone(),
        )));
    client.resumption = Resumption::disabled();

    let judge = WebPkiClientVerifier::builder_with_provider(store(&trusted)?, provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(unusable)?;
    let mut server = ServerConfig::builder_with_details(provider, time)
        .with_protocol_versions(&versions)
        .map_err(unusable)?
        .with_client_cert_verifier(Arc::new(DeferredVerifier(judge.clone())))
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified.clone())));
    // A resumed session would bring back an old certificate without a look at it.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(CurrentCredentials {
        identity,
        not_before: begins,
        not_after: ends,
        own: certified,
        client: Arc::new(client),
        server: Arc::new(server),
        client_verifier: judge,
        trusted,
    })
}

/// Lets every client finish its handshake: its certificate is verified right after it, so that a
/// refused client gets the reason. Possession of the certificate's key is checked here.
#[derive(Debug)]
struct DeferredVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for DeferredVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A client shows its certificate also if the authority is another one.
        &[]
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
