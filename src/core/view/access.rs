//! Access: API tokens, join tokens, certificate authorities, and what a caller may do.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::time::Time;

/// An API token in a list, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenRow {
    /// The token's name. Requests without a token use the one named `everybody`, if there is one.
    pub name: String,
    /// The token's role: `viewer`, `operator`, `developer` or `admin`; absent: only `allow` counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The only project where the token is valid; absent: the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Permissions beside those of the role, for example `exec:job`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// The projects of which the token's name is a member, with its role there.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub member_of: std::collections::BTreeMap<String, String>,
    /// The roles that the token has by bindings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bindings: Vec<TokenBinding>,
    /// The time when the token was created.
    pub created_at: Time,
    /// The token that created this one.
    pub created_by: String,
    /// The time when the token expires; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Whether the token has expired.
    pub expired: bool,
    /// The user of a login's token, for example `user:sso/ann`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

/// A role that a token has by a binding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenBinding {
    /// The role.
    pub role: String,
    /// The only project where the binding counts; absent: the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
}

/// A request to create an API token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// The token's name; `everybody`: for requests without a token.
    pub name: String,
    /// The token's role: `viewer`, `operator`, `developer` or `admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The only project where the token is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Permissions beside those of the role, for example `exec:job`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// How long the token is valid, for example `90d`; absent: it never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
}

/// A new API token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenCreated {
    /// The token.
    pub token: TokenRow,
    /// The token's secret, for `Authorization: Bearer`. Only this reply has it; absent for
    /// `everybody`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// A request to create a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// The role of the hosts that join with the token: `server`, `agent` or `proxy`.
    pub role: String,
    /// How long the token is valid; absent: 24 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// The number of hosts that can join with the token; absent: any number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// Whether to revoke all earlier join tokens of this role.
    #[serde(default)]
    pub rotate: bool,
}

/// A new join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JoinTokenCreated {
    /// The token, which only this reply has.
    pub token: String,
    /// The role of the hosts that join with the token.
    pub role: String,
    /// The time when the token expires.
    pub expires_at: Time,
    /// The number of hosts that can join with the token; absent: any number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// gRPC addresses of the servers, for `--join`.
    pub servers: Vec<String>,
}

/// A certificate authority of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorityRow {
    /// The SHA-256 digest of the authority's certificate.
    pub fingerprint: String,
    /// Whether the authority signs new certificates.
    pub signs: bool,
    /// The time when the authority was created.
    pub created_at: Time,
    /// The time until which a replaced authority is still trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted_until: Option<Time>,
    /// The authority's certificate in PEM format.
    pub certificate: String,
}

/// A request to replace the certificate authority.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateRequest {
    /// How long the current authority is still trusted; absent: 24 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
}

/// The caller's identity and permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Whoami {
    /// The name of the token, `everybody` without one, or a subject such as `user:sso/ann`.
    pub name: String,
    /// The caller's role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The only project where the caller's token is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The project for commands that name none; only for a caller without access to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_project: Option<String>,
    /// All permissions of the caller, for example `read:job`.
    pub permissions: Vec<String>,
    /// The projects of which the caller is a member, with its role there.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub member_of: std::collections::BTreeMap<String, String>,
    /// All permissions of the caller in each project of `member_of`.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub permissions_in: std::collections::BTreeMap<String, Vec<String>>,
    /// The user's groups, as subjects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The bindings that apply, for example `deployer to group:sso/ops in project shop`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bindings: Vec<String>,
    /// When the token expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Whether the cluster checks tokens: not with `--insecure` and in `orch dev`.
    pub secure: bool,
}

/// Parameters of the question whether the caller may do something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CanQuery {
    /// The action, for example `exec`.
    pub verb: String,
    /// The kind of object, for example `job`.
    pub kind: String,
    /// The project of the object [default: the default project].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The object's name [default: all of them].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Whether the caller may do something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CanReply {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The required permission, for example `exec:job`.
    pub permission: String,
    /// The reason for the answer, in a sentence.
    pub reason: String,
}

/// A session of a browser.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionOpened {
    /// One half of the session, for the header `Orch-Session` of later requests. The cookie has the other;
    /// neither is of use alone.
    pub session: String,
}
