//! Roles with their bindings, issuers, and logins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::TokenCreated;
use super::time::Time;
use crate::model::issuer::{AuthMethod, Issuer};

/// A role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoleRow {
    /// The role's name.
    pub name: String,
    /// Whether the role is one of the four that every cluster has.
    pub built_in: bool,
    /// The permissions of the role, for example `write:job:web-*`.
    pub rules: Vec<String>,
    /// The role's bindings that the caller may see.
    pub bindings: Vec<BindingRow>,
}

/// A request to create or replace a custom role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleRequest {
    /// The permissions of the role: `VERB:KIND`, or `VERB:KIND:PATTERN`.
    pub rules: Vec<String>,
}

/// The holder of a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BindingRow {
    /// The holder: `user:ISSUER/NAME`, `group:ISSUER/NAME`, `source:NAME`, `token:NAME` or
    /// `job:NAME`.
    pub subject: String,
    /// The only project where the binding counts; absent: the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
}

/// The settings of an issuer: `url` for OpenID Connect, or `client_ca` for client certificates.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct IssuerSettings {
    /// The claim `iss` of the issuer's tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The authorities of the issuer's web server (PEM) [default: those that a server's host
    /// trusts].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// orch's client ID at the issuer, for logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// orch's client secret at the issuer; never returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The scopes that a login asks for beside `openid` [default: email, profile].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// The claim `aud` of JWTs that programs send; absent: they are not accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// The claim with the user's name [default: sub].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_claim: Option<String>,
    /// The claim with the user's groups [default: groups].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// The separator of groups in a string claim [default: the string is one group].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups_separator: Option<String>,
    /// Claims that each token must have, each with a pattern.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub require: BTreeMap<String, String>,
    /// How long a login is valid [default: 12h].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// The authorities that sign client certificates (PEM).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<String>,
}

/// An issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuerRow {
    /// The issuer's name in subjects.
    pub name: String,
    /// The issuer's settings.
    pub settings: IssuerSettings,
    /// The time when the issuer was last written.
    pub changed_at: Time,
    /// The caller that last wrote the issuer.
    pub changed_by: String,
}

/// The issuers that users can log in with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginChoices {
    /// The names of the issuers.
    pub issuers: Vec<String>,
    /// Whether this server has `/v1/login/device`.
    #[serde(default)]
    pub device_flow: bool,
}

/// A request to begin a login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    /// The issuer.
    pub issuer: String,
    /// The URL to which the issuer redirects the browser.
    pub redirect_uri: String,
}

/// A login that has begun.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginBegun {
    /// The issuer's page, for a browser.
    pub url: String,
    /// A secret that the client keeps until it finishes the login.
    pub ticket: String,
}

/// A request to finish a login.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginAnswer {
    /// The issuer, as in the request that began the login.
    pub issuer: String,
    /// The redirect URL, as in the request that began the login.
    pub redirect_uri: String,
    /// The ticket that was returned when the login began.
    pub ticket: String,
    /// The query with which the browser came back, without `?`.
    pub answer: String,
}

/// A login that has succeeded.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct LoginFinished {
    /// The login's token.
    #[serde(flatten)]
    pub created: TokenCreated,
    /// The reason why the login may lack groups that the user has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A request to begin a login by the device flow (RFC 8628).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeviceRequest {
    /// The issuer.
    pub issuer: String,
}

/// A login that the user has to confirm with a browser on any machine.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceBegun {
    /// The issuer's page.
    pub url: String,
    /// The code that the user enters on the issuer's page.
    pub user_code: String,
    /// The issuer's page with the code filled in, if the issuer has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url_with_code: Option<String>,
    /// A secret with which the client polls.
    pub ticket: String,
    /// Seconds to wait before each poll.
    pub interval: u64,
    /// Seconds until the code expires.
    pub expires_in: u64,
}

/// A poll for whether a login by the device flow is confirmed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DevicePoll {
    /// The issuer, as in the request that began the login.
    pub issuer: String,
    /// The ticket that was returned when the login began.
    pub ticket: String,
}

/// A login by the device flow that is not confirmed yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DevicePending {
    /// Whether the client has to add 5 seconds to its interval.
    pub slow_down: bool,
    /// The least interval in seconds from now on, if the issuer names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<u64>,
}

macro_rules! without_fields {
    ($($name:ident),*) => {$(
        impl std::fmt::Debug for $name {
            /// Omits the fields, since some are secret.
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}
without_fields!(IssuerSettings, LoginBegun, LoginAnswer, LoginFinished, DeviceBegun, DevicePoll);

impl From<&Issuer> for IssuerRow {
    fn from(issuer: &Issuer) -> Self {
        let settings = match issuer.proof.clone() {
            AuthMethod::Certificates(text) => {
                IssuerSettings { client_ca: Some(text), ..Default::default() }
            }
            AuthMethod::Oidc(provider) => IssuerSettings {
                url: Some(provider.url),
                ca: provider.authorities,
                client_id: provider.client_id,
                scopes: provider.scopes,
                audience: provider.audience,
                user_claim: Some(provider.user_claim),
                groups_claim: Some(provider.groups_claim),
                groups_separator: provider.groups_separator,
                require: provider.require,
                ttl: Some(provider.ttl.to_string()),
                ..Default::default()
            },
        };
        let changed_at = issuer.changed_at.into();
        let changed_by = issuer.changed_by.clone();
        Self { name: issuer.name.to_string(), settings, changed_at, changed_by }
    }
}
