//! The permission that each route needs, in one table. `admission` has those that a job needs.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::Method;

use crate::model::access::Kind::{
    self, Audit, Job, Metrics, Node, Policy, Proxy, Role, Secret, Server, Snapshot, Token,
    Variable, Znode,
};
use crate::model::access::Permission;
use crate::model::access::Verb::{self, Control, Exec, Logs, Read, Reveal, Write};

/// What a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// Nothing: anybody may send it, with TLS or without.
    Nothing,
    /// TLS, if this server has a certificate.
    Tls,
    /// A valid token.
    Token,
    /// A permission, in the project of what it concerns.
    Permission(Permission, Of),
}

/// The project of what a request concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Of {
    /// None: it concerns the whole cluster.
    Cluster,
    /// The parameter `project`, or the default project.
    Project,
    /// The parameter `project`; without it, everything that the caller may see.
    List,
    /// That of the allocation in the path.
    Allocation,
    /// That of the deployment in the path.
    Deployment,
    /// The one in the path.
    Named,
    /// Those in the body or the answer, which the handler checks.
    Body,
}

use Of::{Allocation, Body, Cluster, Deployment, List, Named, Project};

struct Row(&'static str, &'static str, Needs);

const fn row(method: &'static str, route: &'static str, verb: Verb, kind: Kind, of: Of) -> Row {
    Row(method, route, Needs::Permission(Permission::new(verb, kind), of))
}

/// Every route. A test compares it with the OpenAPI document.
#[rustfmt::skip]
const TABLE: &[Row] = &[
    Row("GET", "/", Needs::Tls),
    Row("GET", "/ui/{path}", Needs::Tls),
    Row("DELETE", "/v1/session", Needs::Tls),
    Row("POST", "/v1/session", Needs::Token),
    Row("GET", "/v1/manual", Needs::Token),
    Row("GET", "/v1/manual/{page}", Needs::Token),
    Row("GET", "/v1/login", Needs::Tls),
    Row("POST", "/v1/login", Needs::Tls),
    Row("POST", "/v1/login/finish", Needs::Tls),
    Row("POST", "/v1/login/device", Needs::Tls),
    Row("POST", "/v1/login/device/finish", Needs::Tls),
    Row("DELETE", "/v1/login", Needs::Token),
    // It checks a secret of its own.
    Row("POST", "/v1/hooks/{name}", Needs::Tls),
    Row("GET", "/healthz", Needs::Nothing),
    Row("GET", "/readyz", Needs::Nothing),
    Row("GET", "/v1/openapi.json", Needs::Token),
    Row("GET", "/v1/whoami", Needs::Token),
    Row("GET", "/v1/can", Needs::Token),
    // It has only what its caller may read.
    Row("GET", "/v1/marathon", Needs::Token),
    Row("GET", "/v1/time", Needs::Token),
    row("GET", "/metrics", Read, Metrics, Cluster),
    row("GET", "/prometheus/api/v1/query", Read, Metrics, Body),
    row("POST", "/prometheus/api/v1/query", Read, Metrics, Body),
    row("GET", "/prometheus/api/v1/query_range", Read, Metrics, Body),
    row("POST", "/prometheus/api/v1/query_range", Read, Metrics, Body),
    row("GET", "/prometheus/api/v1/series", Read, Metrics, Body),
    row("POST", "/prometheus/api/v1/series", Read, Metrics, Body),
    row("GET", "/prometheus/api/v1/labels", Read, Metrics, Body),
    row("POST", "/prometheus/api/v1/labels", Read, Metrics, Body),
    row("GET", "/prometheus/api/v1/label/{name}/values", Read, Metrics, Body),
    row("GET", "/prometheus/api/v1/metadata", Read, Metrics, Body),
    row("GET", "/prometheus/api/v1/status/buildinfo", Read, Metrics, Body),

    row("GET", "/v1/jobs", Read, Job, List),
    row("POST", "/v1/jobs", Write, Job, Body),
    row("POST", "/v1/plan", Read, Job, Body),
    row("GET", "/v1/graph", Read, Job, List),
    row("GET", "/v1/jobs/{name}", Read, Job, Project),
    row("DELETE", "/v1/jobs/{name}", Write, Job, Project),
    row("GET", "/v1/jobs/{name}/spec", Read, Job, Project),
    row("GET", "/v1/jobs/{name}/versions", Read, Job, Project),
    row("GET", "/v1/jobs/{name}/endpoints", Read, Job, Project),
    row("GET", "/v1/jobs/{name}/logs", Logs, Job, Project),
    row("PUT", "/v1/jobs/{name}/scale", Control, Job, Project),
    row("POST", "/v1/jobs/{name}/rollback", Control, Job, Project),
    row("POST", "/v1/jobs/{name}/restart", Control, Job, Project),
    row("POST", "/v1/jobs/{name}/adopt", Write, Job, Project),
    row("PUT", "/v1/jobs/{name}/marathon", Write, Job, Project),
    row("GET", "/v1/deployments", Read, Job, List),
    row("GET", "/v1/deployments/{id}", Read, Job, Deployment),
    row("POST", "/v1/deployments/{id}/promote", Control, Job, Deployment),
    row("POST", "/v1/deployments/{id}/pause", Control, Job, Deployment),
    row("POST", "/v1/deployments/{id}/resume", Control, Job, Deployment),
    row("POST", "/v1/deployments/{id}/abort", Control, Job, Deployment),
    row("GET", "/v1/runs", Read, Job, List),
    row("POST", "/v1/runs", Control, Job, Body),
    row("POST", "/v1/runs/control", Control, Job, Body),
    row("GET", "/v1/runs/{id}", Read, Job, Project),
    row("GET", "/v1/runs/{id}/ledger", Read, Job, Project),
    row("GET", "/v1/runs/{id}/artifacts", Logs, Job, Project),
    row("GET", "/v1/runs/{id}/artifacts/download", Logs, Job, Project),
    row("POST", "/v1/runs/{id}/answer", Control, Job, Project),
    row("POST", "/v1/runs/{id}/retry", Control, Job, Project),
    row("GET", "/v1/schedules", Read, Job, List),
    row("POST", "/v1/jobs/{name}/hook", Write, Job, Project),
    row("DELETE", "/v1/jobs/{name}/hook", Write, Job, Project),
    row("GET", "/v1/allocations", Read, Job, List),
    row("GET", "/v1/allocations/{id}", Read, Job, Allocation),
    row("GET", "/v1/allocations/{id}/logs", Logs, Job, Allocation),
    row("GET", "/v1/allocations/{id}/exec", Exec, Job, Allocation),
    row("GET", "/v1/allocations/{id}/files", Exec, Job, Allocation),
    row("PUT", "/v1/allocations/{id}/files", Exec, Job, Allocation),
    row("GET", "/v1/allocations/{id}/forward", Exec, Job, Allocation),
    row("GET", "/v1/jobs/{name}/exec", Exec, Job, Project),
    row("GET", "/v1/volumes", Read, Job, List),
    row("DELETE", "/v1/volumes/{name}", Write, Job, Project),
    row("GET", "/v1/volumes/{name}/archive", Exec, Job, Project),
    row("PUT", "/v1/volumes/{name}/archive", Exec, Job, Project),
    row("GET", "/v1/usage", Read, Job, List),
    row("GET", "/v1/map", Read, Job, List),
    row("GET", "/v1/services", Read, Job, List),
    row("GET", "/v1/live", Read, Job, List),
    row("GET", "/v1/events", Read, Job, List),

    row("GET", "/v1/variables", Read, Variable, List),
    row("GET", "/v1/variables/{path}", Read, Variable, Project),
    row("PUT", "/v1/variables/{path}", Write, Variable, Project),
    row("DELETE", "/v1/variables/{path}", Write, Variable, Project),
    row("GET", "/v1/config/history/{path}", Read, Variable, Project),
    row("GET", "/v1/config/explain/{path}", Read, Variable, Project),
    row("POST", "/v1/config/rollback/{path}", Write, Variable, Project),

    row("GET", "/v1/secrets", Read, Secret, List),
    row("GET", "/v1/secrets/{name}", Reveal, Secret, Project),
    row("PUT", "/v1/secrets/{name}", Write, Secret, Project),
    row("DELETE", "/v1/secrets/{name}", Write, Secret, Project),
    row("GET", "/v1/secrets/{name}/versions", Read, Secret, Project),
    row("POST", "/v1/keyring/rekey", Write, Server, Cluster),

    row("GET", "/v1/projects", Read, Kind::Project, Body),
    row("POST", "/v1/projects", Write, Kind::Project, Cluster),
    row("GET", "/v1/projects/{name}", Read, Kind::Project, Named),
    row("PATCH", "/v1/projects/{name}", Write, Kind::Project, Cluster),
    row("DELETE", "/v1/projects/{name}", Write, Kind::Project, Cluster),
    row("POST", "/v1/projects/{name}/start", Write, Kind::Project, Cluster),
    row("POST", "/v1/projects/{name}/pause", Write, Kind::Project, Cluster),
    row("POST", "/v1/projects/{name}/complete", Write, Kind::Project, Cluster),
    row("GET", "/v1/projects/{name}/usage", Read, Kind::Project, Named),
    row("POST", "/v1/projects/{name}/names", Write, Kind::Project, Cluster),
    row("GET", "/v1/exceptions", Read, Kind::Project, Body),
    row("GET", "/v1/policies", Read, Policy, List),
    row("POST", "/v1/policies", Write, Policy, Cluster),
    row("DELETE", "/v1/policies/{name}", Write, Policy, Cluster),
    row("POST", "/v1/policy-tests", Read, Policy, Body),

    row("GET", "/v1/nodes", Read, Node, Cluster),
    row("GET", "/v1/nodes/{name}", Read, Node, Cluster),
    row("DELETE", "/v1/nodes/{name}", Write, Node, Cluster),
    row("POST", "/v1/nodes/{name}/eligibility", Write, Node, Cluster),
    row("POST", "/v1/nodes/{name}/drain", Write, Node, Cluster),
    row("POST", "/v1/nodes/{name}/revoke", Write, Token, Cluster),
    row("POST", "/v1/rebalance", Write, Node, Cluster),

    row("GET", "/v1/servers", Read, Server, Cluster),
    row("GET", "/v1/audit", Read, Audit, Cluster),
    row("DELETE", "/v1/servers/{name}", Write, Server, Cluster),
    row("POST", "/v1/servers/transfer", Write, Server, Cluster),
    row("POST", "/v1/time/set", Write, Server, Cluster),
    row("GET", "/v1/servers/self/checksum", Read, Server, Cluster),
    row("GET", "/v1/servers/self/program", Read, Server, Cluster),
    row("PUT", "/v1/servers/self/program", Write, Server, Cluster),
    row("POST", "/v1/servers/self/program/start", Write, Server, Cluster),
    row("GET", "/v1/authorities", Read, Server, Cluster),
    row("POST", "/v1/authorities/rotate", Write, Server, Cluster),

    row("GET", "/v1/proxies", Read, Proxy, Cluster),
    row("GET", "/v1/certificates", Read, Proxy, Cluster),
    row("POST", "/v1/certificates", Write, Proxy, Cluster),
    row("DELETE", "/v1/certificates/{host}", Write, Proxy, Cluster),

    row("GET", "/v1/tokens", Read, Token, Cluster),
    row("POST", "/v1/tokens", Write, Token, Cluster),
    row("DELETE", "/v1/tokens/{name}", Write, Token, Cluster),
    row("POST", "/v1/join-tokens", Write, Token, Cluster),
    row("GET", "/v1/issuers", Read, Token, Cluster),
    row("PUT", "/v1/issuers/{name}", Write, Token, Cluster),
    row("DELETE", "/v1/issuers/{name}", Write, Token, Cluster),
    row("GET", "/v1/roles", Read, Role, Body),
    row("PUT", "/v1/roles/{name}", Write, Role, Cluster),
    row("DELETE", "/v1/roles/{name}", Write, Role, Cluster),
    row("POST", "/v1/roles/{name}/bind", Write, Role, Body),
    row("POST", "/v1/roles/{name}/unbind", Write, Role, Body),

    row("GET", "/v1/zk/node", Read, Znode, Cluster),
    row("PUT", "/v1/zk/node", Write, Znode, Cluster),
    row("DELETE", "/v1/zk/node", Write, Znode, Cluster),
    row("GET", "/v1/zk/children", Read, Znode, Cluster),
    row("GET", "/v1/zk/tree", Read, Znode, Cluster),
    row("GET", "/v1/zk/summary", Read, Znode, Cluster),
    row("GET", "/v1/zk/dump", Read, Znode, Cluster),
    row("GET", "/v1/zk/watch", Read, Znode, Cluster),
    row("GET", "/v1/zk/imports", Read, Znode, Cluster),
    row("GET", "/v1/zk/imports/{name}", Read, Znode, Cluster),
    row("POST", "/v1/zk/imports/{name}/steps", Write, Znode, Cluster),
    row("POST", "/v1/zk/imports/{name}/rows", Write, Znode, Cluster),
    row("POST", "/v1/zk/imports/{name}/transactions", Write, Znode, Cluster),
    row("GET", "/v1/zk/imports/{name}/snapshot", Read, Snapshot, Cluster),

    row("GET", "/v1/snapshot", Read, Snapshot, Cluster),
    row("PUT", "/v1/snapshot", Write, Snapshot, Cluster),
];

static BY_ROUTE: LazyLock<BTreeMap<(&str, &str), Needs>> = LazyLock::new(|| {
    TABLE.iter().map(|Row(method, route, needs)| ((*route, *method), *needs)).collect()
});

/// What a request needs; a valid token if there is no such route.
pub(super) fn needs(method: &Method, route: Option<&str>) -> Needs {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let route = match route {
        // Those whose parameter matches the rest of the path.
        Some("/v1/variables/{*path}") => "/v1/variables/{path}",
        Some("/v1/config/history/{*path}") => "/v1/config/history/{path}",
        Some("/v1/config/explain/{*path}") => "/v1/config/explain/{path}",
        Some("/v1/config/rollback/{*path}") => "/v1/config/rollback/{path}",
        Some("/ui/{*path}") => "/ui/{path}",
        route => route.unwrap_or_default(),
    };
    BY_ROUTE.get(&(route, method)).copied().unwrap_or(Needs::Token)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_table_has_every_route_once_and_no_other() {
        let document = serde_json::to_value(crate::router::openapi()).unwrap();
        let paths = document["paths"].as_object().unwrap();
        let routes: BTreeSet<_> = paths
            .iter()
            .flat_map(|(path, item)| {
                let methods = item.as_object().unwrap().keys();
                methods.map(move |method| (path.as_str(), method.to_uppercase()))
            })
            .collect();
        let table: BTreeSet<_> =
            TABLE.iter().map(|Row(method, route, _)| (*route, (*method).to_owned())).collect();
        assert_eq!(table, routes);
        assert_eq!(table.len(), TABLE.len());
    }

    #[test]
    fn what_is_not_in_the_table_needs_a_token() {
        assert_eq!(needs(&Method::GET, None), Needs::Token);
        assert_eq!(needs(&Method::PATCH, Some("/healthz")), Needs::Token);
        assert_eq!(needs(&Method::HEAD, Some("/healthz")), Needs::Nothing);
        let write = Needs::Permission(Permission::new(Write, Variable), Project);
        assert_eq!(needs(&Method::PUT, Some("/v1/variables/{*path}")), write);
    }
}
