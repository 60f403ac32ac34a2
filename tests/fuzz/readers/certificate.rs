//! Certificates of host names, as operators hand them over.

use orch::auth::host_certs::HostKeyPair;

/// PEM with a certificate and its key.
pub fn feed(data: &[u8]) {
    match HostKeyPair::read(data) {
        Ok(pair) => {
            assert!(!pair.hosts.is_empty() && !pair.chain.is_empty());
            assert!(pair.hosts.iter().all(|host| host.as_str().parse().as_ref() == Ok(host)));
        }
        Err(error) => assert!(!error.to_string().is_empty(), "refused without a reason"),
    }
}
