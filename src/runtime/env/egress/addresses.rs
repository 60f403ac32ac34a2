//! The addresses that jobs must not make a server or an agent call.

use std::net::IpAddr;
use std::sync::Arc;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use super::{AddressFilter, EgressError};

/// Whether the loopback interface of this host may be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loopback {
    Allowed,
    Refused,
}

impl Loopback {
    /// Whether an address from a user may be called.
    pub fn may_reach(self, address: IpAddr) -> bool {
        may_reach(address) && (self == Self::Allowed || !address.to_canonical().is_loopback())
    }
}

/// Whether a URL has an address that jobs must not reach.
pub fn is_forbidden(url: &str, loopback: Loopback) -> bool {
    let literal = reqwest::Url::parse(url).ok().and_then(|url| {
        let host = url.host_str()?.trim_matches(['[', ']']).to_owned();
        host.parse::<IpAddr>().ok()
    });
    literal.is_some_and(|address| !loopback.may_reach(address))
}

/// Whether jobs may have a server call an address. Clouds give out credentials at link-local ones.
fn may_reach(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            !address.is_link_local()
                && !address.is_multicast()
                && !address.is_unspecified()
                && !address.is_broadcast()
        }
        IpAddr::V6(address) => {
            !address.is_unicast_link_local() && !address.is_multicast() && !address.is_unspecified()
                // Where Amazon has the same on IPv6.
                && address.segments()[..2] != [0xfd00, 0x0ec2]
        }
    }
}

/// Resolves names, and filters out the addresses that jobs must not reach.
#[derive(Debug)]
pub(super) struct EgressResolver(pub(super) Loopback, pub(super) Option<Arc<AddressFilter>>);

impl Resolve for EgressResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let loopback = self.0;
        let filter = self.1.clone();
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let mut allowed = Vec::new();
            let mut refusal = EgressError::LeadsToForbidden;
            for address in found.filter(|address| loopback.may_reach(address.ip())) {
                match filter.as_ref().map_or(Ok(()), |it| it.check_resolved(address.ip())) {
                    Ok(()) => allowed.push(address),
                    Err(error) => refusal = error,
                }
            }
            if allowed.is_empty() {
                return Err(refusal.into());
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_reach_no_credentials_of_the_host() {
        for (address, may) in [
            ("192.0.2.7", true),
            ("10.0.0.1", true),
            ("169.254.169.254", false),
            ("::ffff:169.254.169.254", false),
            ("fe80::1", false),
            ("fd00:ec2::254", false),
            ("0.0.0.0", false),
            ("2001:db8::1", true),
        ] {
            assert_eq!(may_reach(address.parse().unwrap()), may, "{address}");
        }
    }
}
