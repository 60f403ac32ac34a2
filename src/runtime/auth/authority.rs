//! The cluster's certificate authority: signs certificates for its members.
//!
//! Certificates last 30 days and are renewed every hour. Revocation is a number in the state, so
//! they need not be short-lived, and an agent may be cut off for weeks. The hour bounds how long
//! members take to follow a new authority, which the previous one has signed too.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SerialNumber, SubjectPublicKeyInfo,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::identity::MemberIdentity;
use super::keyring::{Keyring, KeyringError, random};
use super::secret::digest;
use crate::fault;
use crate::limits::{AUTHORITY_MS, CERTIFICATE_MS};
use crate::model::access::{self, Digest, MemberRole};
use crate::model::time::Timestamp;

/// The purpose for which the authority's key is sealed.
const PURPOSE: &str = "certificate authority";
/// Certificates are valid from a while before they were signed, since clocks differ.
const BACKDATE_MS: u64 = 60 * 60 * 1000;
/// The longest common name (RFC 5280, A.1). Clients read host names from the alternative names.
const COMMON_NAME_BYTES: usize = 64;

/// A certificate that could not be made.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The authority's key can't be opened.
    #[error("the authority's key can't be opened: {0}")]
    Keyring(#[from] KeyringError),
    /// A name, a key or a certificate is invalid.
    #[error("can't create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// How long certificates of members are valid.
pub fn certificate_ms() -> u64 {
    fault::number("CERTIFICATE_MS", CERTIFICATE_MS)
}

/// An authority that can sign.
pub struct CertificateAuthority {
    key: KeyPair,
    certificate: CertificateDer<'static>,
    /// The same, cross-signed by the previous authority.
    cross_signed: Option<CertificateDer<'static>>,
    created_at: Timestamp,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Authority").field(&self.fingerprint()).finish()
    }
}

fn date(ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms)
}

fn serial() -> Result<SerialNumber, KeyringError> {
    let mut bytes = random::<16>()?;
    // Positive, and without a leading zero.
    bytes[0] = bytes[0] & 0x3f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

/// A new key, on the curve P-256. A simulation gets one of Ed25519 from its seed: signatures of ECDSA
/// are random, and so is their length.
#[expect(clippy::disallowed_methods, reason = "the simulation takes the other branch")]
fn new_key() -> Result<KeyPair, AuthorityError> {
    /// What PKCS #8 has before such a key (RFC 8410).
    const HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    Ok(if crate::clock::is_seeded() {
        KeyPair::try_from([HEAD, &random::<32>()?].concat())?
    } else {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?
    })
}

impl CertificateAuthority {
    /// A new authority for a new cluster.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn generate(now: Timestamp) -> Result<Self, AuthorityError> {
        let key = new_key()?;
        let certificate = ca_params(&key, now)?.self_signed(&key)?.der().clone();
        Ok(Self { key, certificate, cross_signed: None, created_at: now })
    }

    /// A new authority that replaces this one and is cross-signed by it, so that members that only
    /// trust this one accept the new one's certificates.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn rotate(&self, now: Timestamp) -> Result<Self, AuthorityError> {
        // The creation time identifies an authority. This one may be dated by a clock that was
        // ahead.
        let now = Timestamp(now.0 + u64::from(now == self.created_at));
        let key = new_key()?;
        let params = ca_params(&key, now)?;
        let certificate = params.self_signed(&key)?.der().clone();
        let crossed = self.cross_sign(params, &key)?;
        Ok(Self { key, certificate, cross_signed: Some(crossed), created_at: now })
    }

    /// Cross-signs the certificate of the next authority.
    fn cross_sign(
        &self,
        mut params: CertificateParams,
        key: &KeyPair,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        // RFC 5280, 4.2.1.1 requires it of all that are not self-signed.
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer()?)?.der().clone())
    }

    /// The authority as the state keeps it, with its key sealed.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn sealed(&self, keyring: &Keyring) -> Result<access::Authority, AuthorityError> {
        Ok(access::Authority {
            certificate: self.certificate.to_vec(),
            crossed: self.cross_signed.as_ref().map(|crossed| crossed.to_vec()).unwrap_or_default(),
            sealed_key: keyring.seal(PURPOSE, self.key.serialized_der())?,
            created_at: self.created_at,
            trusted_until: None,
        })
    }

    /// Opens an authority from the state.
    ///
    /// # Errors
    /// The keyring lacks the key, or the authority is damaged.
    pub fn open(sealed: &access::Authority, keyring: &Keyring) -> Result<Self, AuthorityError> {
        let key = keyring.open(PURPOSE, &sealed.sealed_key)?;
        let crossed = Some(&sealed.crossed).filter(|crossed| !crossed.is_empty());
        Ok(Self {
            key: KeyPair::try_from(key.as_slice())?,
            certificate: sealed.certificate.clone().into(),
            cross_signed: crossed.map(|crossed| crossed.clone().into()),
            created_at: sealed.created_at,
        })
    }

    /// The digest of its certificate.
    pub fn fingerprint(&self) -> Digest {
        digest(&self.certificate)
    }

    fn issuer(&self) -> Result<Issuer<'static, &KeyPair>, AuthorityError> {
        Ok(Issuer::from_ca_cert_der(&self.certificate, &self.key)?)
    }

    /// Signs a certificate with which a proxy serves a host name. It grants no membership.
    ///
    /// # Errors
    /// The key or the name is invalid.
    pub fn sign_for_host(
        &self,
        public_key: &[u8],
        host: &str,
        now: Timestamp,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        let public_key = SubjectPublicKeyInfo::from_der(public_key)?;
        let params = self.params(vec![host.to_owned()], host, now)?;
        Ok(params.signed_by(&public_key, &self.issuer()?)?.der().clone())
    }

    /// A certificate of a server with these names.
    fn params(
        &self,
        names: Vec<String>,
        name: &str,
        now: Timestamp,
    ) -> Result<CertificateParams, AuthorityError> {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = DistinguishedName::new();
        let name = &name[..name.floor_char_boundary(COMMON_NAME_BYTES)];
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial()?);
        // Also adds the subject key identifier.
        params.is_ca = IsCa::ExplicitNoCa;
        params.not_before = date(now.0.saturating_sub(BACKDATE_MS)).into();
        params.not_after = date(now.0.saturating_add(certificate_ms())).into();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }

    /// Signs a certificate for a member's public key (`SubjectPublicKeyInfo`). `names` are the host
    /// names and addresses at which a server is reached.
    ///
    /// # Errors
    /// The key or a name is invalid.
    pub fn sign(
        &self,
        public_key: &[u8],
        identity: &MemberIdentity,
        names: &[String],
        now: Timestamp,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        self.sign_backdated(public_key, identity, names, now, now, 0)
    }

    /// Like [`Self::sign`], for a certificate that is also valid back to `since`, and has the number
    /// of the cluster's last recovery unless that is 0.
    pub(super) fn sign_backdated(
        &self,
        public_key: &[u8],
        identity: &MemberIdentity,
        names: &[String],
        since: Timestamp,
        now: Timestamp,
        recovery: u64,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        let public_key = SubjectPublicKeyInfo::from_der(public_key)?;
        let role = identity.member.role;
        let mut all = vec![MemberIdentity::role_name(role).to_owned()];
        all.extend(names.iter().filter(|name| !name.is_empty()).cloned());
        all.dedup();
        let mut params = self.params(all, &identity.member.name, now)?;
        params.not_before = date(since.min(now).0.saturating_sub(BACKDATE_MS)).into();
        params.subject_alt_names.push(SanType::URI(identity.uri().try_into()?));
        if recovery > 0 {
            params.subject_alt_names.push(SanType::URI(super::recovery::uri(recovery).try_into()?));
        }
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        if role == MemberRole::Agent {
            params
                .extended_key_usages
                .retain(|usage| *usage != ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(params.signed_by(&public_key, &self.issuer()?)?.der().clone())
    }
}

/// The trusted authorities, newest first, with cross-signed certificates that strict clients
/// accept: those of release 0.2.0 have no authority key identifier, and are signed again.
pub fn with_strict_cross_signatures(
    mut trusted: Vec<access::Authority>,
    keyring: &Keyring,
) -> Vec<access::Authority> {
    for at in 1..trusted.len() {
        // Without the predecessor's key, the stored one still serves all other clients.
        if let Some(crossed) = cross_sign_again(&trusted[at - 1], &trusted[at], keyring) {
            trusted[at - 1].crossed = crossed.to_vec();
        }
    }
    trusted
}

fn cross_sign_again(
    new: &access::Authority,
    old: &access::Authority,
    keyring: &Keyring,
) -> Option<CertificateDer<'static>> {
    let (_, stored) = X509Certificate::from_der(&new.crossed).ok()?;
    let (_, predecessor) = X509Certificate::from_der(&old.certificate).ok()?;
    let identifier = stored.get_extension_unique(&OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER).ok()?;
    (identifier.is_none() && stored.issuer() == predecessor.subject()).then_some(())?;
    let new = CertificateAuthority::open(new, keyring).ok()?;
    let old = CertificateAuthority::open(old, keyring).ok()?;
    let mut params = ca_params(&new.key, new.created_at).ok()?;
    params.not_before = stored.validity().not_before.to_datetime();
    params.not_after = stored.validity().not_after.to_datetime();
    old.cross_sign(params, &new.key).ok()
}

fn ca_params(key: &KeyPair, now: Timestamp) -> Result<CertificateParams, AuthorityError> {
    let id = digest(&key.subject_public_key_info()).to_string();
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    // Each has a name of its own, by which issuers are found.
    let name = format!("orch authority {}", id.get(..8).unwrap_or_default());
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial()?);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params.not_before = date(now.0.saturating_sub(BACKDATE_MS)).into();
    params.not_after = date(now.0.saturating_add(AUTHORITY_MS)).into();
    Ok(params)
}

/// A member's own key, of which only the public part leaves the host.
pub struct MemberKey(KeyPair);

impl std::fmt::Debug for MemberKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemberKey")
    }
}

impl MemberKey {
    /// A new key.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub fn generate() -> Result<Self, AuthorityError> {
        Ok(Self(new_key()?))
    }

    /// Reads a key from its PKCS #8 encoding.
    ///
    /// # Errors
    /// The encoding is not valid.
    pub fn from_der(der: &[u8]) -> Result<Self, AuthorityError> {
        Ok(Self(KeyPair::try_from(der)?))
    }

    /// The public part, as `SubjectPublicKeyInfo`.
    pub fn public(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }

    /// Its PKCS #8 encoding.
    pub(super) fn to_der(&self) -> Vec<u8> {
        self.0.serialize_der()
    }

    /// The private key for TLS.
    pub fn private(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.0.serialize_der()).into()
    }
}

/// The chain that a member presents: its certificate, the cross-signed certificates that lead to
/// earlier authorities as long as these are trusted, and the authorities themselves, by which a
/// host with a join token recognizes the cluster. The signing authority is first in `trusted`.
pub fn chain(
    own: CertificateDer<'static>,
    trusted: &[access::Authority],
) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![own];
    // No trusted authority is older than the oldest, so its crossed certificate is not needed.
    for authority in trusted.split_last().map_or(&[][..], |(_, newer)| newer) {
        if !authority.crossed.is_empty() {
            chain.push(authority.crossed.clone().into());
        }
    }
    chain.extend(trusted.iter().map(|authority| authority.certificate.clone().into()));
    chain
}

/// A certificate in PEM format.
pub fn to_pem(certificate: &[u8]) -> String {
    pem("CERTIFICATE", certificate)
}

/// Any object in PEM format.
pub fn pem(what: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut pem = format!("-----BEGIN {what}-----\n");
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let (line, more) = rest.split_at(rest.len().min(64));
        pem.push_str(line);
        pem.push('\n');
        rest = more;
    }
    pem + &format!("-----END {what}-----\n")
}
