//! Access control: API tokens with roles and permissions, join tokens, members with certificates,
//! and the certificate authority. Start at [`ApiToken::allows`].
//!
//! The folder also has `issuer` and `role`. May use only what the package shares.

pub mod issuer;
pub mod role;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use self::issuer::TokenHolder;
use super::name::{ProjectName, TokenName};
use super::time::Timestamp;

/// A SHA-256 digest: of a token, a public key or a certificate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default)]
pub struct Digest(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Digest {
    type Err = DigestError;
    fn from_str(text: &str) -> Result<Self, DigestError> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| DigestError)
    }
}

/// A text that is not a SHA-256 digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a SHA-256 digest; use 64 hexadecimal digits")]
pub struct DigestError;

/// A text that names none of the known values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid {what}; use {known}")]
pub struct UnknownValueError {
    pub(super) what: &'static str,
    pub(super) text: String,
    pub(super) known: String,
}

macro_rules! words {
    ($(#[$doc:meta])* $name:ident, $what:literal { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $word)] $variant,)*
        }

        impl $name {
            /// All values, in the order of documentation.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// All values with their words.
            pub const NAMES: &'static [(&'static str, Self)] = &[$(($word, Self::$variant),)*];

            /// The word in flags, JSON and messages.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = UnknownValueError;
            fn from_str(text: &str) -> Result<Self, UnknownValueError> {
                match text {
                    $($word => Ok(Self::$variant),)*
                    _ => {
                        let known: Vec<_> = Self::ALL.iter().map(|value| value.as_str()).collect();
                        let known = known.join(", ");
                        Err(UnknownValueError { what: $what, text: text.to_owned(), known })
                    }
                }
            }
        }
    };
}
pub(super) use words;

words! {
    /// The role of a member of the cluster, which its certificate contains.
    MemberRole, "role of a member" {
        /// Keeps the state and schedules.
        Server = "server",
        /// Runs the tasks of one host.
        Agent = "agent",
        /// Takes traffic for services.
        Proxy = "proxy",
    }
}

words! {
    /// A set of permissions that people know by name.
    Role, "role" {
        /// Reads jobs, nodes and servers.
        Viewer = "viewer",
        /// Keeps running what is there: restarts, scales, rolls back, drains nodes, reads logs.
        Operator = "operator",
        /// Submits and stops jobs, writes variables and secrets, reads logs.
        Developer = "developer",
        /// Has all permissions.
        Admin = "admin",
    }
}

words! {
    /// What a request does.
    Verb, "verb" {
        /// Reads something.
        Read = "read",
        /// Changes how something runs: its replicas, deployments, restarts.
        Control = "control",
        /// Creates, replaces or removes something.
        Write = "write",
        /// Reads the output of tasks.
        Logs = "logs",
        /// Runs commands in tasks, copies their files and connects to their ports.
        Exec = "exec",
        /// Mounts paths of the host.
        HostPath = "host-path",
        /// Runs privileged containers, or gives them devices of the host.
        Privileged = "privileged",
        /// Shares the host's network.
        HostNetwork = "host-network",
        /// Adds capabilities of the kernel.
        Capabilities = "capabilities",
        /// Gives a secret to a job.
        Use = "use",
        /// Reads the value of a secret.
        Reveal = "reveal",
        /// Has the engine do what affects the node: log drivers, runtimes, subnets, and volumes and
        /// networks that no project owns.
        Engine = "engine",
        /// Uses more than is reserved, in a project with a maximum.
        Overcommit = "overcommit",
        /// Publishes messages.
        Publish = "publish",
        /// Reads and consumes messages.
        Subscribe = "subscribe",
    }
}

words! {
    /// What a request is about.
    Kind, "kind" {
        /// Jobs with their deployments, allocations, endpoints and events.
        Job = "job",
        /// Variables.
        Variable = "variable",
        /// Nodes.
        Node = "node",
        /// Servers, and the authority.
        Server = "server",
        /// ZooKeeper's znodes and imports.
        Znode = "znode",
        /// Snapshots of the whole state.
        Snapshot = "snapshot",
        /// Tokens, issuers, and the certificates of members.
        Token = "token",
        /// The audit log.
        Audit = "audit",
        /// Metrics of servers, and measurements; within a project, only that project's
        /// measurements.
        Metrics = "metrics",
        /// Proxies, and the certificates of services.
        Proxy = "proxy",
        /// Projects with their quotas, and the variables of the whole cluster.
        Project = "project",
        /// Policies.
        Policy = "policy",
        /// Secrets.
        Secret = "secret",
        /// Custom roles and their bindings.
        Role = "role",
        /// Alerts with their rules, receivers and silences.
        Alert = "alert",
        /// Topics with their grants and subscriptions, and subjects of NATS.
        Topic = "topic",
        /// Pushed images.
        Images = "images",
    }
}

impl Kind {
    /// Whether it restricts what a project may do.
    fn restricts_project(self) -> bool {
        matches!(self, Self::Project | Self::Policy)
    }
}

/// One thing that a token may allow, written as `exec:job`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Permission {
    /// The action that is allowed.
    pub verb: Verb,
    /// The kind of object that the action applies to.
    pub kind: Kind,
}

impl Permission {
    /// Shows the values in jobs to a caller that may not change them; since format 6.
    pub const REVEAL_JOB: Self = Self::new(Verb::Reveal, Kind::Job);

    pub const fn new(verb: Verb, kind: Kind) -> Self {
        Self { verb, kind }
    }

    /// Whether it can be granted within one project. A project can read its restrictions, but not
    /// change them.
    pub fn is_in_project(self) -> bool {
        matches!(
            self.kind,
            Kind::Job
                | Kind::Variable
                | Kind::Secret
                | Kind::Role
                | Kind::Metrics
                | Kind::Alert
                | Kind::Topic
                | Kind::Images
        ) || (self.kind.restricts_project() && self.verb == Verb::Read)
    }

    /// Whether `privileged:job` includes this permission.
    pub fn is_part_of_privileged(self) -> bool {
        matches!(self.verb, Verb::Engine | Verb::Overcommit)
    }

    /// Whether it came with format 3.
    pub fn needs_third_format(self) -> bool {
        self.is_part_of_privileged() || matches!(self.kind, Kind::Alert | Kind::Topic)
    }

    /// Whether it came with format 5.
    pub fn needs_fifth_format(self) -> bool {
        self.kind == Kind::Images
    }

    /// The permissions that the custom roles and tokens of format 4 can have.
    pub fn all_of_format_4() -> impl Iterator<Item = Self> {
        Self::all().filter(|permission| !permission.needs_fifth_format())
    }

    /// All valid permissions but [`Self::REVEAL_JOB`], which `write:job` includes.
    pub fn all() -> impl Iterator<Item = Self> {
        let verbs = Verb::ALL.iter();
        let all = verbs.flat_map(|verb| Kind::ALL.iter().map(|kind| Self::new(*verb, *kind)));
        all.filter(|permission| permission.exists() && *permission != Self::REVEAL_JOB)
    }

    fn exists(self) -> bool {
        match self.verb {
            Verb::Read => true,
            Verb::Write => self.kind != Kind::Audit && self.kind != Kind::Metrics,
            Verb::Use => self.kind == Kind::Secret,
            Verb::Reveal => matches!(self.kind, Kind::Secret | Kind::Job),
            Verb::Publish | Verb::Subscribe => self.kind == Kind::Topic,
            _ => self.kind == Kind::Job,
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.verb, self.kind)
    }
}

impl FromStr for Permission {
    type Err = UnknownValueError;
    /// Parses `VERB:KIND`; `:job` may be left out.
    fn from_str(text: &str) -> Result<Self, UnknownValueError> {
        let (verb, kind) = text.split_once(':').unwrap_or((text, Kind::Job.as_str()));
        let permission = Self { verb: verb.parse()?, kind: kind.parse()? };
        if permission.exists() {
            return Ok(permission);
        }
        let kind = match permission.verb {
            Verb::Use | Verb::Reveal => Kind::Secret,
            Verb::Publish | Verb::Subscribe => Kind::Topic,
            _ => Kind::Job,
        };
        let known = format!("{}:{kind}, or read:{}", permission.verb, permission.kind);
        Err(UnknownValueError { what: "permission", text: text.to_owned(), known })
    }
}

impl TryFrom<String> for Permission {
    type Error = UnknownValueError;
    fn try_from(text: String) -> Result<Self, UnknownValueError> {
        text.parse()
    }
}

impl From<Permission> for String {
    fn from(permission: Permission) -> String {
        permission.to_string()
    }
}

impl Role {
    /// The permissions of format 3 that someone lacks to grant the built-in roles as in format 2.
    pub fn missing_since_format_2(has: impl Fn(Permission) -> bool) -> BTreeSet<Permission> {
        let grants = [Kind::Token, Kind::Role].map(|kind| Permission::new(Verb::Write, kind));
        let may_grant = grants.into_iter().any(&has);
        let of = |role: Self| Permission::all_of_format_4().filter(move |one| role.allows(*one));
        // Within a project, those of the whole cluster are not needed.
        let is_covered = |role: &Self| {
            of(*role).all(|one| {
                one.needs_third_format() || has(one) || (may_grant && !one.is_in_project())
            })
        };
        let all = Self::ALL.iter().copied().filter(is_covered).flat_map(of);
        all.filter(|one| one.needs_third_format() && !one.is_part_of_privileged() && !has(*one))
            .collect()
    }

    /// Whether the role includes a permission. Host access for tasks and running commands in tasks
    /// are in no role but `admin`: they are granted to tokens individually.
    pub fn allows(self, permission: Permission) -> bool {
        let verb = permission.verb;
        let kind = permission.kind;
        let views = verb == Verb::Read
            && (matches!(
                kind,
                Kind::Job
                    | Kind::Node
                    | Kind::Server
                    | Kind::Metrics
                    | Kind::Proxy
                    | Kind::Alert
                    | Kind::Topic
                    | Kind::Images
            ) || kind.restricts_project());
        match self {
            Self::Viewer => views,
            Self::Operator => {
                views
                    || matches!(verb, Verb::Control | Verb::Logs)
                    || (verb == Verb::Read
                        && matches!(kind, Kind::Variable | Kind::Znode | Kind::Secret))
                    || (verb == Verb::Write
                        && matches!(kind, Kind::Node | Kind::Proxy | Kind::Alert))
            }
            Self::Developer => {
                views
                    || matches!(verb, Verb::Control | Verb::Logs)
                    || (verb == Verb::Read
                        && matches!(kind, Kind::Variable | Kind::Znode | Kind::Secret))
                    || (verb == Verb::Write
                        && matches!(kind, Kind::Job | Kind::Variable | Kind::Secret | Kind::Alert))
                    || verb == Verb::Use
                    || matches!(kind, Kind::Topic | Kind::Images)
            }
            Self::Admin => true,
        }
    }
}

/// The name of the token that requests without a token use. It has no secret.
pub const ANONYMOUS_TOKEN: &str = "everybody";

/// The login of a browser with a token; ordered by age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BrowserSession {
    /// In cluster time.
    pub opened_at: Timestamp,
    /// A random number.
    pub id: u64,
}

impl BrowserSession {
    /// Whether its time is over.
    pub fn has_expired(self, now: Timestamp) -> bool {
        now.since(self.opened_at).0 >= crate::limits::BROWSER_SESSION_MS
    }
}

/// An API token, with the permissions of its holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// The token's name, which the audit log shows.
    pub name: TokenName,
    /// The digest of the token's secret.
    pub digest: Digest,
    /// The token's built-in role, if it has one.
    pub role: Option<Role>,
    /// The only project where the token is valid; none: the whole cluster.
    pub project: Option<ProjectName>,
    /// Permissions beside those of the role.
    pub allow: BTreeSet<Permission>,
    /// When the token was created.
    pub created_at: Timestamp,
    /// The name of the token that created this one.
    pub created_by: String,
    /// When the token expires; none: never.
    pub expires_at: Option<Timestamp>,
    /// The user or job that the token represents. With a holder, the token's name is not a subject
    /// of bindings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<TokenHolder>,
}

impl ApiToken {
    /// A token without a secret, expiry or permissions.
    pub fn named(name: TokenName) -> Self {
        Self {
            name,
            digest: Digest::default(),
            role: None,
            project: None,
            allow: BTreeSet::new(),
            created_at: Timestamp::default(),
            created_by: String::new(),
            expires_at: None,
            holder: None,
        }
    }

    /// Whether it is the `admin.token` of a server. No caller's name has that form.
    pub fn is_server_admin_token(&self) -> bool {
        self.created_by.starts_with("server ")
    }

    /// The caller's name in the audit log: that of the holder, or else of the token.
    pub fn audit_name(&self) -> String {
        self.holder.as_ref().map_or_else(|| self.name.to_string(), |one| one.subject().to_string())
    }

    /// Whether it grants a permission in a project, or in the whole cluster. Ignores its expiry.
    pub fn allows(&self, permission: Permission, project: Option<&ProjectName>) -> bool {
        let here = match (&self.project, project) {
            (None, _) => true,
            (Some(own), Some(project)) => own == project && permission.is_in_project(),
            (Some(_), None) => false,
        };
        here && (self.role.is_some_and(|role| role.allows(permission))
            || self.allow.contains(&permission))
    }

    /// Whether it has expired at `now`.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }
}

/// A token with which hosts join the cluster, optionally a limited number of times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The digest of the token's secret.
    pub digest: Digest,
    /// The role of members that join with it.
    pub role: MemberRole,
    /// When the token was created.
    pub created_at: Timestamp,
    /// When the token expires.
    pub expires_at: Timestamp,
    /// The remaining uses; none: unlimited.
    pub uses_left: Option<u32>,
    /// Whether a rotation has revoked it.
    pub ended: bool,
}

/// A member: its role and name, which its certificate contains.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId {
    /// The member's role.
    pub role: MemberRole,
    /// The name of the server or node.
    pub name: String,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role, self.name)
    }
}

/// The admission of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct Admission {
    /// The digest of the member's public key.
    pub key: Digest,
    /// The number of the admission, which the member's certificates contain. It grows with each
    /// admission under the same name.
    pub issue: u64,
    /// The lowest admission number that is accepted; certificates of earlier admissions are
    /// refused.
    pub valid_from: u64,
    /// The last certificate of an agent or proxy, from format 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<IssuedCertificate>,
}

/// A certificate that a member was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The digest of its public key.
    pub key: Digest,
    /// Its expiry, by the clock of the server that has signed it.
    pub expires_at: Timestamp,
}

/// The ID of a key of the keyring; it prefixes all data sealed with that key.
pub type KeyId = [u8; 8];

/// A certificate authority of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The authority's self-signed certificate (DER).
    #[serde(with = "serde_bytes")]
    pub certificate: Vec<u8>,
    /// The certificate cross-signed by the previous authority, for clients that only trust that
    /// one; may be empty.
    #[serde(with = "serde_bytes")]
    pub crossed: Vec<u8>,
    /// The authority's private key, sealed by the keyring.
    #[serde(with = "serde_bytes")]
    pub sealed_key: Vec<u8>,
    /// When the authority was created.
    pub created_at: Timestamp,
    /// Until when it is trusted alongside the next authority; none: it is the signing authority.
    pub trusted_until: Option<Timestamp>,
}

impl Authority {
    /// The ID of the key that has sealed its private key.
    pub fn sealed_by(&self) -> Option<KeyId> {
        self.sealed_key.first_chunk().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(role: Role) -> Vec<String> {
        let every = Permission::all().filter(|permission| role.allows(*permission));
        every.map(|permission| permission.to_string()).collect()
    }

    #[test]
    fn roles_allow_what_their_names_say() {
        let viewer = [
            "read:job",
            "read:node",
            "read:server",
            "read:metrics",
            "read:proxy",
            "read:project",
            "read:policy",
            "read:alert",
            "read:topic",
            "read:images",
        ];
        assert_eq!(allowed(Role::Viewer), viewer);
        let dangerous = ["exec", "host-path", "privileged", "host-network", "capabilities"];
        for role in [Role::Operator, Role::Developer] {
            let allowed = allowed(role);
            assert!(viewer.iter().all(|permission| allowed.contains(&(*permission).to_owned())));
            assert!(allowed.contains(&"logs:job".to_owned()));
            assert!(!allowed.iter().any(|one| dangerous.iter().any(|verb| one.starts_with(verb))));
            assert!(!allowed.iter().any(|one| one.ends_with(":token") || one.ends_with(":audit")));
        }
        assert!(!allowed(Role::Operator).contains(&"write:job".to_owned()));
        assert!(allowed(Role::Admin).contains(&"exec:job".to_owned()));
    }

    #[test]
    fn permissions_are_read_as_written() {
        assert_eq!("exec".parse(), Ok(Permission::new(Verb::Exec, Kind::Job)));
        assert_eq!("read:metrics".parse(), Ok(Permission::new(Verb::Read, Kind::Metrics)));
        for bad in ["", "exec:node", "write:audit", "run", "read:", "read:job:x"] {
            assert!(bad.parse::<Permission>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_token_of_a_project_is_worth_nothing_elsewhere() {
        let token = ApiToken {
            name: "ci".parse().unwrap(),
            digest: Digest::default(),
            role: Some(Role::Admin),
            project: Some("shop".parse().unwrap()),
            allow: BTreeSet::new(),
            created_at: Timestamp(0),
            created_by: String::new(),
            expires_at: Some(Timestamp(5)),
            holder: None,
        };
        let shop = "shop".parse().unwrap();
        let other = "other".parse().unwrap();
        let write = Permission::new(Verb::Write, Kind::Job);
        assert!(token.allows(write, Some(&shop)));
        assert!(!token.allows(write, Some(&other)) && !token.allows(write, None));
        let node = Permission::new(Verb::Read, Kind::Node);
        assert!(!token.allows(node, Some(&shop)) && !token.allows(node, None));
        assert!(token.has_expired(Timestamp(5)) && !token.has_expired(Timestamp(4)));
    }

    #[test]
    fn digests_are_read_as_written() {
        let digest = Digest(std::array::from_fn(|at| at as u8 * 7));
        assert_eq!(digest.to_string().parse(), Ok(digest));
        for bad in ["", "00", &"é".repeat(32), &"+1".repeat(32), &"0".repeat(65)] {
            assert!(bad.parse::<Digest>().is_err(), "{bad}");
        }
    }
}
