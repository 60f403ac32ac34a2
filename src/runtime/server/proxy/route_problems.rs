//! What a proxy's report says about a route: ports that are not open, and replicas whose
//! connections it no longer reuses.

use crate::model::name::PortName;
use crate::model::proxies::expose::{ExposeSpec, Mode};
use crate::model::proxies::proxy::{PortReport, ProxyStatus};

/// A sentence for each problem of `route`, which is `PROJECT/JOB:PORT`. `exposed` may be that of a
/// plan, which the proxy does not have yet.
pub(super) fn of_route(proxy: &ProxyStatus, route: &str, exposed: &ExposeSpec) -> Vec<String> {
    let mut found = Vec::new();
    if !exposed.rules.without_reuse {
        found.extend(unshared(proxy, route));
    }
    for port in &proxy.ports {
        if let Some(why) = &port.problem
            && needs_port(route, exposed, port)
        {
            found.push(format!("{}: port {} is not open: {why}", proxy.name, port.port));
        }
    }
    found
}

/// Why a proxy has no open port for a route.
pub(super) fn refusal(proxy: &ProxyStatus, route: &str, exposed: &ExposeSpec) -> Option<String> {
    let needed = proxy.ports.iter().filter(|port| needs_port(route, exposed, port));
    let closed = needed.map(|port| Some((port.port, port.problem.as_ref()?)));
    let (port, why) = closed.collect::<Option<Vec<_>>>()?.into_iter().next()?;
    Some(format!("{}: port {port} is not open: {why}", proxy.name))
}

fn needs_port(route: &str, exposed: &ExposeSpec, port: &PortReport) -> bool {
    let is_for_names = matches!(port.what.as_str(), "http" | "https");
    if is_for_names && exposed.is_routed_by_name() {
        return true;
    }
    let Some(own) = exposed.port else { return false };
    // The port of a plan may not be allocated yet.
    let Some(number) = own.number() else { return port.what == route };
    let may_be_of_another = exposed.share.is_some() || exposed.standby.is_some();
    number == port.port
        && (port.what == route || may_be_of_another || (is_for_names && exposed.mode != Mode::Udp))
}

/// Names the replicas of a route whose connections a proxy no longer reuses.
pub(super) fn unshared(proxy: &ProxyStatus, route: &str) -> Option<String> {
    let replicas = proxy.unshared.get(route)?;
    let (job, port_name) = route.split_once(':')?;
    let port: PortName = port_name.parse().ok()?;
    let label = port.label();
    let names: Vec<_> = replicas.iter().map(|index| format!("{job}.{index}")).collect();
    Some(format!(
        "{}: connections to port {label} of {} are no longer reused, after a response with \
         wrong framing; fix the program, or set reuse_connections: false",
        proxy.name,
        names.join(", ")
    ))
}
