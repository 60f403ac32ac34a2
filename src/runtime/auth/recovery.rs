//! Keeps a member from connecting to servers that a recovery has left out.
//!
//! Those have the cluster's authority, and can still sign certificates for themselves, but only with
//! the number of their admission. That is lower than the number of the recovery, which every
//! certificate signed after it contains. A member remembers the highest number that it has seen.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use super::identity::MemberIdentity;
use super::secret::digest;
use super::store::{read, write};
use crate::model::access::Digest;
use crate::net::OldServerError;
use crate::rpc;

/// The beginning of the URI that has the number.
const URI_PREFIX: &str = "urn:orch:recovery:";
/// The file in which an agent or proxy keeps the number, with the digest of its cluster's authority.
const FILE: &str = "last-recovery";

/// The URI for a certificate that is signed after a recovery.
pub(super) fn uri(number: u64) -> String {
    format!("{URI_PREFIX}{number}")
}

/// The number of the last recovery that the signer of a certificate has known; 0: none.
pub(super) fn number_in(certificate: &CertificateDer<'_>) -> u64 {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return 0 };
    let number = certificate.valid_uri_names().find_map(|uri| uri.strip_prefix(URI_PREFIX));
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// The highest number that a member has seen in the certificate of a server.
#[derive(Debug, Default)]
pub(super) struct KnownRecovery {
    number: Mutex<u64>,
    file: OnceLock<PathBuf>,
}

impl KnownRecovery {
    /// Reads the number in a data directory, and writes later ones there. One of another authority
    /// is ignored: the member has joined another cluster, or has a newer certificate with the number.
    pub(super) fn store_in(&self, dir: &Path, trusted: &[CertificateDer<'static>]) {
        let file = self.file.get_or_init(|| dir.join(FILE));
        if let Ok(Some(bytes)) = read(file)
            && let Ok((number, authority)) = rpc::unpack::<(u64, Digest)>(&bytes)
            && trusted.iter().any(|root| digest(root) == authority)
        {
            *self.number.lock() = number;
        }
    }

    /// Checks the verified certificate of a server, for a member whose own has the number `own`.
    pub(super) fn check(
        &self,
        server: &CertificateDer<'_>,
        own: u64,
        trusted: &[CertificateDer<'static>],
    ) -> Result<(), OldServerError> {
        let shown = number_in(server);
        let mut known = self.number.lock();
        if shown > *known {
            *known = shown;
            self.save(shown, trusted);
        }
        match MemberIdentity::of(server) {
            Some(identity) if identity.issue < own.max(*known) => {
                Err(OldServerError { name: identity.member.name })
            }
            _ => Ok(()),
        }
    }

    fn save(&self, number: u64, trusted: &[CertificateDer<'static>]) {
        // A full disk must not separate the member from the recovered cluster.
        if let Some((file, root)) = self.file.get().zip(trusted.first())
            && let Ok(bytes) = rpc::pack(&(number, digest(root)))
            && let Err(error) = write(file, &bytes)
        {
            tracing::warn!(%error, "can't save the number of the cluster's recovery");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::{CertificateAuthority, MemberKey};
    use crate::model::access::MemberRole;
    use crate::model::time::Timestamp;

    #[test]
    fn a_server_from_before_a_recovery_is_refused_also_after_a_restart() {
        let now = Timestamp(1_800_000_000_000);
        let authority = CertificateAuthority::generate(now).unwrap();
        let server = |issue: u64, recovery: u64| {
            let identity = MemberIdentity::new(MemberRole::Server, "s1", issue);
            let key = MemberKey::generate().unwrap().public();
            authority.sign_backdated(&key, &identity, &[], now, now, recovery).unwrap()
        };
        let roots = [CertificateDer::from(vec![1])];
        let dir = tempfile::tempdir().unwrap();
        let started = |roots: &[CertificateDer<'static>]| {
            let known = KnownRecovery::default();
            known.store_in(dir.path(), roots);
            known
        };

        let known = started(&roots);
        assert!(known.check(&server(7, 0), 0, &roots).is_ok());
        assert!(known.check(&server(7, 0), 1000, &roots).is_err(), "by its own certificate");
        assert!(known.check(&server(1000, 1000), 0, &roots).is_ok());
        assert!(known.check(&server(7, 0), 0, &roots).is_err());
        assert!(known.check(&server(1005, 0), 0, &roots).is_ok(), "it was admitted later");
        assert!(started(&roots).check(&server(7, 0), 0, &roots).is_err());

        let others = [CertificateDer::from(vec![2])];
        assert!(started(&others).check(&server(7, 0), 0, &others).is_ok(), "in another cluster");
    }
}
