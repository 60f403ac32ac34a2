//! The errors of settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::auth::secret::JoinSecretError;

/// Why settings are missing or invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The join token is not valid.
    #[error("--token: {0}")]
    Token(JoinSecretError),
    /// The proxy's join token is not valid.
    #[error("--proxy-token: {0}")]
    ProxyToken(JoinSecretError),
    /// HTTP and HTTPS on one port.
    #[error(
        "--proxy-http-port and --proxy-https-port are both {0}; choose another port for one of them, \
         or 0 for none"
    )]
    ProxyPorts(u16),
    /// Several addresses of one family.
    #[error(
        "--proxy-addr has several addresses of one family; give at most one of IPv4 and one of IPv6, \
         or none for all"
    )]
    ProxyAddresses,
    /// Any client could state its own address.
    #[error("--proxy-protocol needs the addresses of the balancer in front; add --trusted-proxy")]
    ProxyProtocol,
    /// A setting needs a real node.
    #[error("--simulate can't be used with --proxy or --drain-on-stop; leave them out")]
    Simulate,
    /// The join token was given twice.
    #[error("--token and --token-file can't be used together; leave out one of them")]
    TwoTokens,
    /// Only one of `--tls-cert` and `--tls-key` is set.
    #[error("--tls-cert and --tls-key (PEM files) require each other")]
    Tls,
    /// The file with the join token can't be read.
    #[error("--token-file {path}: {reason}")]
    TokenFile {
        /// Its path.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// A join token is set with `--insecure`.
    #[error("a join token has no use with --insecure; leave out one of them")]
    InsecureToken,
    /// A file with a shared secret is set with `--insecure`.
    #[error("{0} has no use with --insecure; leave out one of them")]
    InsecureSecret(&'static str),
    /// A file with a shared secret is invalid.
    #[error("{0}")]
    SecretFile(String),
    /// Both `--insecure` and `--accept-insecure` are set.
    #[error(
        "--accept-insecure replaces --insecure while a cluster becomes secure; leave out --insecure"
    )]
    InsecureTwice,
    /// `--expect` is out of range; the maximum.
    #[error("--expect must be 1 to {0}; use the number of servers, for example 3")]
    Expect(usize),
    /// Both `--expect` and `--insecure` are set.
    #[error("--expect founds a secure cluster; replace --insecure with --bootstrap-secret-file")]
    InsecureExpect,
    /// Other hosts can't connect to the listen address.
    #[error("--{advertise} is required: --{listen} is {addr}, which other hosts can't connect to")]
    Advertise {
        /// The required flag.
        advertise: &'static str,
        /// The flag with the listen address.
        listen: &'static str,
        /// The listen address.
        addr: SocketAddr,
    },
    /// TLS is enabled without a certificate or key.
    #[error("--zk-tls-addr requires --zk-tls-cert and --zk-tls-key (PEM files) with --insecure")]
    ZkTls,
    /// TLS for Marathon's, Mesos' or Chronos' API at a server without a certificate.
    #[error(
        "--{0} needs the server's certificate, and there is none with --insecure or in \
         orch dev; leave out one of them"
    )]
    TlsWithoutCertificate(&'static str),
    /// A receiver for an audit log that is not written.
    #[error("servers with --insecure have no audit log; remove --audit-syslog and --audit-webhook")]
    InsecureAudit,
    /// A file that a setting names can't be used.
    #[error("--{flag} {path}: {reason}")]
    File {
        /// The setting.
        flag: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The shortest session timeout is larger than the longest.
    #[error(
        "--zk-min-session-timeout ({min} ms) is larger than --zk-max-session-timeout ({max} \
         ms); the defaults are 2 and 20 times --zk-tick"
    )]
    ZkTimeouts {
        /// The minimum in milliseconds.
        min: i32,
        /// The maximum in milliseconds.
        max: i32,
    },
    /// Two listeners would need the same port.
    #[error("--{flag} {addr} overlaps with --{other}; use another port")]
    SamePort {
        /// The flag.
        flag: &'static str,
        /// Its value.
        addr: SocketAddr,
        /// The flag with the same port.
        other: &'static str,
    },
    /// The hash of the super user's password has the wrong length.
    #[error(
        "--zk-super-digest does not have a hash of --zk-digest-algorithm ({0}); create it with \
         that algorithm"
    )]
    ZkSuperDigest(String),
    /// A setting has no effect without another one.
    #[error("--{flag} requires --{needed}")]
    Needs {
        /// The flag.
        flag: &'static str,
        /// The missing one.
        needed: &'static str,
    },
    /// The file with the users for SASL can't be used.
    #[error("--zk-sasl-users {path}: {reason}")]
    ZkSaslUsers {
        /// Its path.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The host name is not a valid name for a node or server.
    #[error("--name is required: the host name {0:?} is not a valid name")]
    Name(String),
    /// `orch dev` with an address other than loopback.
    #[error(
        "--{flag} {addr} is not a loopback address, and orch dev listens on loopback only; use \
         `orch server --agent` instead"
    )]
    Loopback {
        /// The flag.
        flag: &'static str,
        /// Its value.
        addr: SocketAddr,
    },
}
