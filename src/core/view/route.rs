//! The routes of proxies.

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
    /// Where it is exposed: a host name with a path, or `port 10000`.
    pub places: Vec<String>,
    /// The groups of proxies that serve it, beside the proxies without a group.
    pub groups: Vec<String>,
    /// The job-file keys of the rules that it uses, for example `rate_limit`.
    pub rules: Vec<String>,
    /// Number of replicas that receive its traffic.
    pub ready: u32,
    /// Why it is not served everywhere, for example a port that a proxy can't open.
    pub problems: Vec<String>,
}
