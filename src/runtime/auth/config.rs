//! How a process protects its connections. One without it runs with `--insecure`.

use std::path::PathBuf;

use super::secret::JoinSecret;
use super::shared_secret::SecretFile;

/// The settings of a member with certificates.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// Joins a cluster; not needed once that is done.
    pub token: Option<JoinSecret>,
    /// The shared secret that admits servers.
    pub bootstrap_secret: Option<SecretFile>,
    /// The shared secret that admits agents and proxies.
    pub agent_secret: Option<SecretFile>,
    /// The token of the first administrator.
    pub admin_token: Option<SecretFile>,
    /// gRPC addresses of servers of the cluster to join.
    pub servers: Vec<String>,
    /// Host names and addresses at which a server is reached.
    pub names: Vec<String>,
    /// Another certificate for the API and ZooKeeper's clients.
    pub web: Option<WebFiles>,
    /// Accept and open connections without TLS too, while a cluster becomes secure.
    pub accept_insecure: bool,
}

/// A certificate of another authority, in PEM format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebFiles {
    /// The certificate, followed by intermediate ones.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}
