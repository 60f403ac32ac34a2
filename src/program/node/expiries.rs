//! Exports the expiry times of certificates that are not in the cluster's state.

use super::security::ServerSecurity;
use crate::auth::identity::expiries;
use crate::auth::web::certificates;
use crate::control::gauges::{GaugeSources, export_expiries};
use crate::model::access::MemberRole;
use crate::zookeeper::tls::TlsFiles;

/// Those of this server, of the agents and proxies that it has seen, and of `--tls-cert`.
pub(super) fn export_members(security: &ServerSecurity, gauges: &GaugeSources) {
    let trust = security.trust.clone();
    let web = security.web.clone();
    gauges.add(move |metrics, state| {
        let hosted = trust.hosted.iter().map(|(_, credentials)| credentials);
        let own = hosted.chain([&trust.credentials]).map(|own| (own.identity(), own.validity().1));
        let seen = trust.connections.expiries().into_iter().filter(|(identity, _)| {
            let member = &identity.member;
            let exists = match member.role {
                // Each exports its own.
                MemberRole::Server => false,
                MemberRole::Agent => {
                    member.name.parse().is_ok_and(|node| state.node(&node).is_some())
                }
                MemberRole::Proxy => true,
            };
            exists && !state.access().refuses(member, identity.issue)
        });
        for (identity, end) in own.chain(seen) {
            export_expiries(metrics, identity.member.role.as_str(), [(identity.member.name, end)]);
        }
        export_expiries(metrics, "tls_cert", expiries(&web.chain()));
    });
}

/// Those of the ZooKeeper endpoint, which reads its files once, at the start.
pub(super) fn export_zookeeper(files: &TlsFiles, gauges: &GaugeSources) {
    let cert = files.pair.as_ref().map(|pair| &pair.cert);
    for (kind, path) in [("zk_tls_cert", cert), ("zk_tls_client_ca", files.client_ca.as_ref())] {
        // The endpoint reports a file that can't be read.
        let Some(Ok(read)) = path.map(|path| certificates(path)) else { continue };
        let all = expiries(&read);
        gauges.add(move |metrics, _| export_expiries(metrics, kind, all.clone()));
    }
}
