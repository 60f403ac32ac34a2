//! Issuers: systems outside the cluster that vouch for people and programs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::name::{AllocId, IssuerName, JobId};
use super::role::Subject;
use super::time::{Millis, Timestamp};

/// An issuer that the cluster trusts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// Its name in subjects.
    pub name: IssuerName,
    /// How it vouches.
    pub proof: Proof,
    /// When it was last written.
    pub changed_at: Timestamp,
    /// The caller that wrote it.
    pub changed_by: String,
}

/// How an issuer vouches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// With JWTs, as a provider of OpenID Connect.
    Oidc(Box<Provider>),
    /// With client certificates of these authorities (PEM).
    Certificates(String),
}

/// A provider of OpenID Connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// The claim `iss` of its tokens, below which its discovery document is.
    pub url: String,
    /// The authorities of its web server (PEM); none: those that a server's host trusts.
    pub authorities: Option<String>,
    /// orch's ID there; none: people can't log in.
    pub client_id: Option<String>,
    /// orch's secret there, sealed by the keyring; empty for a public client.
    #[serde(with = "serde_bytes")]
    pub client_secret: Vec<u8>,
    /// The scopes that a login asks for.
    pub scopes: Vec<String>,
    /// The claim `aud` of JWTs that programs send; none: they are not accepted.
    pub audience: Option<String>,
    /// The claim with the user's name.
    pub user_claim: String,
    /// The claim with the user's groups.
    pub groups_claim: String,
    /// What separates groups in one text; none: a text is one group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_separator: Option<String>,
    /// Claims that each token must have, each with a pattern.
    pub require: BTreeMap<String, String>,
    /// How long a login is valid.
    pub ttl: Millis,
}

impl Provider {
    /// Whether the names of its users are email addresses, in which case makes no difference.
    pub fn names_by_email(&self) -> bool {
        let key = self.user_claim.rsplit(['/', '.']).next().unwrap_or_default();
        ["email", "emails", "emailaddress", "mail", "upn"].contains(&key)
    }
}

impl Issuer {
    /// Its settings, if it is a provider of OpenID Connect.
    pub fn provider(&self) -> Option<&Provider> {
        match &self.proof {
            Proof::Oidc(provider) => Some(provider),
            Proof::Certificates(_) => None,
        }
    }
}

/// A person or program for which an issuer has vouched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The issuer.
    pub issuer: IssuerName,
    /// The name there.
    pub name: String,
    /// The groups there.
    pub groups: BTreeSet<String>,
}

/// The holder of a token that has no permissions of its own, only those of its bindings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// One that an issuer has named.
    User(User),
    /// A replica of a job.
    Job(JobId, AllocId),
}

impl Holder {
    /// The subject that is this holder alone.
    pub fn subject(&self) -> Subject {
        match self {
            Self::User(user) => Subject::User(user.issuer.clone(), user.name.clone()),
            Self::Job(job, _) => Subject::Job(job.clone()),
        }
    }

    /// The user, if it is one.
    pub fn user(&self) -> Option<&User> {
        match self {
            Self::User(user) => Some(user),
            Self::Job(..) => None,
        }
    }
}
