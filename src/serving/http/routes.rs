//! What a route needs to be authorized. Each file of handlers declares that in its `ROUTES`, so that
//! no handler can be served without it. Admission has the permissions that a job needs.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::Method;
use axum::routing::{MethodFilter, MethodRouter};
use utoipa::openapi::HttpMethod;
use utoipa_axum::router::UtoipaMethodRouter;

use crate::control::Context;
pub use crate::model::access;
use crate::model::access::Permission;

/// What a request needs to be authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Nothing: any client may send it, with or without TLS.
    Nothing,
    /// TLS, if this server has a certificate.
    Tls,
    /// A valid token.
    Token,
    /// A permission in the request's project.
    Permission(Permission, ProjectSource),
}

/// Where the project of a request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProjectSource {
    /// None: it concerns the whole cluster.
    Cluster,
    /// The parameter `project`, or the default project.
    Project,
    /// The parameter `project`; without it, everything that the caller may see.
    List,
    /// The project of the allocation in the path.
    Allocation,
    /// The project of the deployment in the path.
    Deployment,
    /// The project named in the path.
    Named,
    /// The projects in the request body or the response, which the handler checks.
    Body,
}

/// A handler with `#[utoipa::path]`, and what its requests need. Create it with [`route`].
pub struct Route {
    pub path: fn() -> String,
    pub methods: fn() -> Vec<HttpMethod>,
    pub handler: fn(MethodFilter) -> MethodRouter<Context>,
    /// Its part of the OpenAPI document; only in debug builds (see `openapi`).
    pub describe: Option<fn() -> UtoipaMethodRouter<Context>>,
    pub requirement: Requirement,
    pub is_audited: bool,
    pub is_traffic: bool,
}

impl Route {
    /// Records a read in the audit log, like every write: it accesses tasks, or returns permissions or
    /// data that may be secret.
    pub const fn audited(self) -> Self {
        Self { is_audited: true, ..self }
    }

    /// Keeps the writes of a path out of the audit log, except for refusals: they carry messages,
    /// whose rows would displace all others.
    pub const fn traffic(self) -> Self {
        Self { is_traffic: true, ..self }
    }
}

/// The `ROUTES` of several files.
pub type Resources = &'static [&'static [Route]];

/// `route!(handler, Verb, Kind, ProjectSource)` needs a permission; `route!(handler, Token)` names
/// another [`Requirement`].
#[macro_export]
macro_rules! route {
    ($handler:ident, $requirement:ident) => {
        route!(@with $handler, $crate::routes::Requirement::$requirement)
    };
    ($handler:ident, $verb:ident, $kind:ident, $source:ident) => {
        route!(@with $handler, $crate::routes::Requirement::Permission(
            $crate::routes::access::Permission::new(
                $crate::routes::access::Verb::$verb,
                $crate::routes::access::Kind::$kind,
            ),
            $crate::routes::ProjectSource::$source,
        ))
    };
    (@with $handler:ident, $requirement:expr) => {
        $crate::routes::Route {
            path: utoipa_axum::paste! { <[<__path_ $handler>] as utoipa::Path>::path },
            methods: utoipa_axum::paste! { <[<__path_ $handler>] as utoipa::Path>::methods },
            handler: |method| axum::routing::on(method, $handler),
            describe: if cfg!(debug_assertions) {
                Some(|| utoipa_axum::routes!($handler))
            } else {
                None
            },
            is_audited: false,
            is_traffic: false,
            requirement: $requirement,
        }
    };
}
pub use route;

/// The requirements of all routes, by path and method.
#[derive(Debug, Default)]
pub struct Requirements {
    by_path: BTreeMap<String, Vec<(MethodFilter, Requirement)>>,
    audited_paths: BTreeSet<String>,
    traffic_paths: BTreeSet<String>,
}

impl Requirements {
    pub fn add(&mut self, path: String, method: MethodFilter, route: &Route) {
        if route.is_audited {
            self.audited_paths.insert(path.clone());
        }
        if route.is_traffic {
            self.traffic_paths.insert(path.clone());
        }
        self.by_path.entry(path).or_default().push((method, route.requirement));
    }

    /// The number of combinations of a path and a method.
    pub fn operations(&self) -> usize {
        self.by_path.values().map(Vec::len).sum()
    }

    /// Whether reads of a route are recorded in the audit log.
    pub fn is_audited(&self, route: &str) -> bool {
        self.audited_paths.contains(route)
    }

    /// Whether writes of a route are left out of the audit log.
    pub fn is_traffic(&self, route: &str) -> bool {
        self.traffic_paths.contains(route)
    }

    /// What a request needs; a valid token if there is no such route.
    pub fn of(&self, method: &Method, route: Option<&str>) -> Requirement {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let method = MethodFilter::try_from(method.clone()).ok();
        let mut known = route.and_then(|route| self.by_path.get(route)).into_iter().flatten();
        known
            .find(|(known, _)| Some(*known) == method)
            .map_or(Requirement::Token, |(_, needs)| *needs)
    }
}
