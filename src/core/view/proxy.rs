//! Proxies, and the certificates of services.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::open_enum::open_enum;
use super::time::Time;

/// The status of a proxy, which it reports every few seconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProxyRow {
    /// The proxy's name.
    pub name: String,
    /// The proxy's host, or the address on which it listens.
    pub address: String,
    /// The proxy's release.
    pub version: String,
    /// The names of the proxy's capabilities; absent for releases up to 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Vec<String>>,
    /// The time when the proxy was started.
    pub started_at: Time,
    /// The number of service ports that the proxy serves.
    pub services: u32,
    /// Open connections of clients.
    pub connections: u32,
    /// Requests and connections a second, over the last seconds.
    pub requests: f64,
    /// The proxy's ports.
    pub ports: Vec<ProxyPort>,
    /// The jobs that the proxy can't reach or whose last change it has not seen, and the replicas
    /// whose connections it no longer reuses, with the remedies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// The proxies of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProxyList {
    /// The proxies that report their status.
    pub items: Vec<ProxyRow>,
    /// The names of the proxies that have stopped reporting without signing off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
    /// The jobs of proxies from which this server has no report, with the remedies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A port of a proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProxyPort {
    /// The port.
    pub port: u16,
    /// The port's purpose: `http`, `https`, or a service as `PROJECT/JOB:PORT`.
    pub what: String,
    /// The reason why the port is not open; absent: it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A certificate of services, or why there is none for a host name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateRow {
    /// The certificate's host names; the first one names it.
    pub hosts: Vec<String>,
    /// The certificate's origin: `given` by an operator, or issued through `acme`.
    pub origin: String,
    /// The state of the certificate, or of the order for a name that has none or whose renewal has
    /// begun; `skipped` if none is ordered.
    #[serde(default)]
    pub state: CertificateState,
    /// The authority that has signed the certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The time until which the certificate is valid; absent: there is none yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<Time>,
    /// The reason why the certificate authority has not issued the certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The time of the next attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub again_at: Option<Time>,
    /// Warnings that need an operator, each with its remedy.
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
    /// The host names of the orders.
    pub hosts: Vec<String>,
}
