//! Proxies, and the certificates of services.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::open_enum::open_enum;
use super::time::Time;

/// The status of a proxy, which it reports every few seconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProxyRow {
    /// Its name.
    pub name: String,
    /// Its host, or the address on which it listens.
    pub address: String,
    /// Its release.
    pub version: String,
    /// The names of what it can do; absent for releases up to 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Vec<String>>,
    /// When it was started.
    pub started_at: Time,
    /// Number of service ports that it proxies.
    pub services: u32,
    /// Open connections of clients.
    pub connections: u32,
    /// Requests and connections a second, over the last seconds.
    pub requests: f64,
    /// Its ports.
    pub ports: Vec<ProxyPort>,
}

/// The proxies of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProxyList {
    /// Those that report.
    pub items: Vec<ProxyRow>,
    /// The names of those that have stopped reporting without signing off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
}

/// A port of a proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProxyPort {
    /// The port.
    pub port: u16,
    /// What it is for: `http`, `https`, or a service as `PROJECT/JOB:PORT`.
    pub what: String,
    /// Why it is not open; absent: it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A certificate of services, or why there is none for a host name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateRow {
    /// Its host names; the first one names it.
    pub hosts: Vec<String>,
    /// `given` by an operator, or issued through `acme`.
    pub origin: String,
    /// Of a certificate: `valid` or `expired`. Of a name without one, or whose renewal has begun:
    /// `waiting`, `failed`, or `skipped` if it is not ordered.
    #[serde(default)]
    pub state: CertificateState,
    /// The authority that has signed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Until when it is valid; absent: there is none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<Time>,
    /// Why the certificate authority has not issued it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The time of the next attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub again_at: Option<Time>,
    /// What needs an operator, each with its remedy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

open_enum! {
    /// The state of a certificate, or of the order for one.
    CertificateState {
        Valid = "valid",
        Expired = "expired",
        /// The order is not finished.
        Waiting = "waiting",
        /// The order has failed.
        Failed = "failed",
        /// No certificate is ordered for this name.
        Skipped = "skipped",
    }
}

/// Which ACME orders to retry.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct RetryOrders {
    /// A host name [default: all whose order has failed].
    pub host: Option<String>,
}

/// The ACME orders that are retried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetriedOrders {
    /// Their host names.
    pub hosts: Vec<String>,
}
