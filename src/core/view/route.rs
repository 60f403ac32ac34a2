//! The routes of proxies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A port of a job that is exposed through proxies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RouteRow {
    /// The job's project.
    pub project: String,
    /// The job.
    pub job: String,
    /// The port's name.
    pub port: String,
    /// The `mode` of the job file, for example `http`.
    pub mode: String,
    /// The places where the port is exposed: a host name with a path, or `port 10000`.
    pub places: Vec<String>,
    /// The URLs of the places that have a host name, by place, while a proxy serves them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub urls: BTreeMap<String, String>,
    /// The groups of proxies that serve the route, beside the proxies without a group.
    pub groups: Vec<String>,
    /// The job-file keys of the rules that the route uses, for example `rate_limit`.
    pub rules: Vec<String>,
    /// The number of replicas that receive the route's traffic.
    pub ready: u32,
    /// The reasons why the route is not served everywhere, for example a port that a proxy can't
    /// open.
    pub problems: Vec<String>,
}
