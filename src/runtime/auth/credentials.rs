//! The certificate of a running member and the authorities that it trusts. Renewals replace both
//! while connections continue.

use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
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
use super::identity::{MemberIdentity, format_time, is_root, public_key, validity};
use super::recovery::{self, KnownRecovery};
use super::secret::digest;
use crate::clock::SharedClock;
use crate::model::access;
use crate::model::time::Timestamp;
use crate::net::OldServerError;
use crate::tls::provider;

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
        unix_time(self.0.now())
    }
}

fn unix_time(at: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(std::time::Duration::from_millis(at.0))
}

impl TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}

/// The certificates of a member, and the TLS configuration built from them.
#[derive(Debug)]
struct CurrentCredentials {
    identity: MemberIdentity,
    /// The number of the last recovery before the certificate was signed; 0: none.
    recovery: u64,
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
    known_recovery: Arc<KnownRecovery>,
    clock: SharedClock,
}

/// The result of verifying the certificate that a connection has presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PresentedCertificate {
    /// No certificate.
    Nothing,
    /// A valid certificate of this cluster.
    Member(MemberIdentity),
    /// A certificate of this cluster that has expired, with which its member can only ask for a new
    /// one.
    Expired(Arc<ExpiredCertificate>),
    /// A refused certificate, with the reason.
    Refused(String),
}

/// An expired certificate, whose key the peer has proved in its handshake.
#[derive(Debug, PartialEq, Eq)]
pub struct ExpiredCertificate {
    pub identity: MemberIdentity,
    /// The digest of its public key.
    pub key: access::Digest,
    pub expired_at: Timestamp,
    certificate: CertificateDer<'static>,
    valid_from: Timestamp,
}

impl ExpiredCertificate {
    /// Whether this very authority has signed it, and has not expired itself at `now`.
    pub fn has_valid_signer(&self, authority: &access::Authority, now: Timestamp) -> bool {
        let root = CertificateDer::from(authority.certificate.clone());
        let is_valid = validity(&root).is_some_and(|(_, ends)| now < ends);
        let at = unix_time(self.expired_at);
        is_valid
            && client_verifier(&[root]).is_ok_and(|verifier| {
                verifier.verify_client_cert(&self.certificate, &[], at).is_ok()
            })
    }

    /// The sentence that refuses it for a reason.
    pub fn refusal(&self, reason: &str) -> String {
        refusal_by_date(&self.identity, self.valid_from, self.expired_at, reason)
    }
}

fn refusal_by_date(
    identity: &MemberIdentity,
    from: Timestamp,
    to: Timestamp,
    reason: &str,
) -> String {
    let member = &identity.member;
    format!(
        "the certificate of {member} is valid from {} to {}, and {reason}; set the clocks, or join \
         again with a new token: orch token join --role {}",
        format_time(from),
        format_time(to),
        member.role,
    )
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
        let live = Arc::new(RwLock::new(Arc::new(live)));
        Ok(Self { live, known_recovery: Arc::default(), clock })
    }

    /// Uses those of `other` from now on, for new connections.
    pub fn replace(&self, other: &Self) {
        let other = other.live();
        *self.live.write() = other;
    }

    /// Remembers the recoveries of the cluster in a data directory.
    pub(super) fn store_recoveries_in(&self, dir: &Path) {
        self.known_recovery.store_in(dir, &self.live().trusted);
    }

    /// Refuses the verified certificate of a server from before the last recovery.
    pub(super) fn check_server(&self, server: &CertificateDer<'_>) -> Result<(), OldServerError> {
        let live = self.live();
        self.known_recovery.check(server, live.recovery, &live.trusted)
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

    /// Whether its certificate has expired by this host's clock.
    pub(super) fn has_expired(&self) -> bool {
        self.clock.now() >= self.live().not_after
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
        let live = self.live();
        let verify =
            |at: Timestamp| live.client_verifier.verify_client_cert(own, between, unix_time(at));
        let now = self.clock.now();
        match verify(now) {
            Ok(_) => PresentedCertificate::Member(identity),
            Err(rustls::Error::InvalidCertificate(
                CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYetContext { .. }
                | CertificateError::Expired
                | CertificateError::NotValidYet,
            )) => {
                let (from, to) = validity(own).unwrap_or_default();
                if to < now
                    && verify(to).is_ok()
                    && let Some(key) = public_key(own)
                {
                    return PresentedCertificate::Expired(Arc::new(ExpiredCertificate {
                        identity,
                        key: digest(&key),
                        expired_at: to,
                        certificate: own.clone().into_owned(),
                        valid_from: from,
                    }));
                }
                let reason = format!("this server's clock says {}", format_time(now));
                PresentedCertificate::Refused(refusal_by_date(&identity, from, to, &reason))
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

/// A verifier that accepts members of a cluster with one of these authorities.
fn client_verifier(
    trusted: &[CertificateDer<'static>],
) -> Result<Arc<dyn ClientCertVerifier>, CredentialsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(store(trusted)?, provider());
    verifier.allow_unauthenticated().build().map_err(unusable)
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
    let recovery = recovery::number_in(own);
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

    let judge = client_verifier(&trusted)?;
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
        recovery,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::CertificateAuthority;
    use crate::clock::SystemClock;
    use crate::keyring::Keyring;
    use crate::limits::{AUTHORITY_MS, CERTIFICATE_MS};
    use crate::model::access::MemberRole;
    use crate::model::time::Millis;

    #[test]
    fn an_expired_certificate_counts_only_with_its_own_valid_authority() {
        let clock = SystemClock::shared();
        let now = clock.now();
        let then = now - Millis(2 * CERTIFICATE_MS);
        let keyring = Keyring::create().unwrap();
        let [own, other] = [then, then].map(|at| CertificateAuthority::generate(at).unwrap());
        let key = MemberKey::generate().unwrap();
        let identity = MemberIdentity::new(MemberRole::Agent, "n1", 1);
        let sign =
            |by: &CertificateAuthority| by.sign(&key.public(), &identity, &[], then).unwrap();
        let trusted = [own.sealed(&keyring).unwrap()];
        let server = Credentials::new(sign(&own), &key, &trusted, clock).unwrap();

        let foreign = server.verify_peer(Some(&[sign(&other)]));
        assert!(matches!(foreign, PresentedCertificate::Refused(_)), "{foreign:?}");
        let PresentedCertificate::Expired(expired) = server.verify_peer(Some(&[sign(&own)])) else {
            panic!("it is not known as expired");
        };
        assert_eq!(expired.key, digest(&key.public()));
        assert!(expired.has_valid_signer(&trusted[0], now));
        assert!(!expired.has_valid_signer(&trusted[0], now + Millis(AUTHORITY_MS)));
        assert!(!expired.has_valid_signer(&other.sealed(&keyring).unwrap(), now));
    }
}
