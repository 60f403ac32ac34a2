//! Verifies a peer's certificate against trusted ones.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DistinguishedName, Error as TlsError, RootCertStore};
use tokio::time::Instant;
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::refusal::timestamp;
use super::{CertificateRefusal, algorithms};

/// After this time the host's store is read again, so that a change needs no restart.
const HOST_STORE_TTL: Duration = Duration::from_secs(10);

static HOST_STORE: Mutex<Option<(Instant, Arc<TrustedCertificates>)>> = Mutex::new(None);

/// Each is trusted as an authority, and also as a peer's own certificate. The second is for those of
/// `openssl req -x509`, which have CA:TRUE and by default only a common name: webpki refuses both.
#[derive(Debug)]
pub struct TrustedCertificates {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    pub(super) subjects: Vec<DistinguishedName>,
}

impl TrustedCertificates {
    /// # Errors
    /// One of them is damaged.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        certificates.iter().try_for_each(|one| roots.add(one.clone()))?;
        Ok(Self { certificates, subjects: roots.subjects(), roots })
    }

    /// Ignores those that are damaged.
    pub fn of_valid(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { certificates, subjects: roots.subjects(), roots }
    }

    /// Those in `SSL_CERT_FILE` and `SSL_CERT_DIR`, or else in the distribution's store.
    pub(super) fn of_host() -> Result<Arc<Self>, CertificateRefusal> {
        let mut cached = HOST_STORE.lock();
        if let Some((read_at, store)) = &*cached
            && read_at.elapsed() < HOST_STORE_TTL
        {
            return Ok(store.clone());
        }
        let store = Arc::new(Self::of_valid(rustls_native_certs::load_native_certs().certs));
        if store.roots.is_empty() {
            return Err(CertificateRefusal::NoHostStore);
        }
        *cached = Some((Instant::now(), store.clone()));
        Ok(store)
    }

    pub(super) fn contains(&self, own: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|one| one[..] == own[..])
    }

    pub(super) fn verify_server(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), CertificateRefusal> {
        self.verify_chain(own, between, now, KeyUsage::server_auth())?;
        let Err(mismatch) = EndEntityCert::try_from(own)?.verify_is_valid_for_subject_name(name)
        else {
            return Ok(());
        };
        let parsed = parse(own)?;
        if !matches!(parsed.subject_alternative_name(), Ok(None)) {
            return Err(mismatch.into());
        }
        // An authority's name constraints don't cover a common name, so that counts only in a
        // certificate that is itself trusted.
        let mut common = parsed.subject().iter_common_name().filter_map(|one| one.as_str().ok());
        if self.contains(own) && common.any(|one| one.eq_ignore_ascii_case(&name.to_str())) {
            return Ok(());
        }
        Err(CertificateRefusal::NoAltName)
    }

    /// Verifies a client's certificate, but not that the client has its key.
    ///
    /// # Errors
    /// The certificate is refused.
    pub fn verify_client(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), CertificateRefusal> {
        self.verify_chain(own, between, now, KeyUsage::client_auth())?;
        if self.contains(own)
            && let Ok(Some(usage)) = parse(own)?.extended_key_usage()
            && !usage.value.client_auth
        {
            return Err(CertificateRefusal::OtherPurpose);
        }
        Ok(())
    }

    fn verify_chain(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), CertificateRefusal> {
        let certificate = EndEntityCert::try_from(own)?;
        if self.contains(own) {
            return verify_dates(own, now);
        }
        let roots = &self.roots.roots;
        let is_self_signed = certificate.subject() == certificate.issuer();
        let verified =
            certificate.verify_for_usage(algorithms().all, roots, between, now, usage, None, None);
        match verified {
            Ok(_) => Ok(()),
            Err(webpki::Error::CaUsedAsEndEntity) if is_self_signed => {
                Err(CertificateRefusal::Untrusted)
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateRefusal> {
    let (_, parsed) = X509Certificate::from_der(der).map_err(|_| webpki::Error::BadDer)?;
    Ok(parsed)
}

fn verify_dates(der: &[u8], now: UnixTime) -> Result<(), CertificateRefusal> {
    let parsed = parse(der)?;
    let begin = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or_default();
    let end = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or_default();
    if now.as_secs() < begin {
        Err(CertificateRefusal::NotValidYet(timestamp(begin)))
    } else if now.as_secs() > end {
        Err(CertificateRefusal::Expired(timestamp(end)))
    } else {
        Ok(())
    }
}
