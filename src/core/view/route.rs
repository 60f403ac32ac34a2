//! The routes of proxies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A route, in a response. A route exposes a port of a job through proxies, which are orch's load
/// balancers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RouteRow {
    /// The job's project.
    pub project: String,
    /// The job.
    pub job: String,
    /// The port's name.
    pub port: String,
    /// How proxies handle the route's traffic, for example `http`. The job file sets this with the
    /// route's key `mode`.
    pub mode: String,
    /// Where clients reach the route on the proxies. Each entry is a host name with a path, or a
    /// port of the proxies, written like `port 10000`.
    pub places: Vec<String>,
    /// The route's URLs. Each key is a host name of the route, followed by the path. The value is
    /// the full URL for that host name and path. A URL is listed only while a proxy serves the URL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub urls: BTreeMap<String, String>,
    /// The names of the groups of proxies that serve the route. A proxy joins a group by being
    /// started with the flag `--proxy-group`. A proxy without that flag serves all routes.
    pub groups: Vec<String>,
    /// The traffic rules that the job file sets for the route. Each is named by its key in the job
    /// file, for example `rate_limit`.
    pub rules: Vec<String>,
    /// The number of replicas that receive the route's traffic.
    pub ready: u32,
    /// The reasons why the route is not served everywhere, for example a port that a proxy can't
    /// open.
    pub problems: Vec<String>,
}
