//! The client for HTTP calls to programs outside the cluster. Each use states its [`EgressRules`].
//! No error has the URL, which may be a credential.
//!
//! Start at [`EgressClient`].

mod addresses;
pub mod causes;
mod filter;
mod mail;
mod message;
mod os;
mod proxy;
mod smtp_connection;

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
pub use reqwest::{StatusCode, Url, header};

pub use self::addresses::{Loopback, is_forbidden};
pub use self::filter::AddressFilter;
pub use self::mail::{Mail, MailEncryption, is_mail_address};
pub use self::message::{EgressError, EgressRequest, EgressResponse};
pub(crate) use self::os::OsEgress;
pub use self::proxy::may_use_proxy;

/// Carries requests to the outside: the machine's network, or a simulated one.
pub trait Egress: Send + Sync + Debug {
    /// Returns once the response has begun.
    fn send<'a>(
        &'a self,
        client: &'a EgressClient,
        request: EgressRequest,
    ) -> BoxFuture<'a, Result<EgressResponse, EgressError>>;

    /// Returns once the mail server has accepted it for a recipient, with the refusals of the
    /// others. The caller sets the timeout.
    fn send_mail(
        &self,
        mail: Mail,
        loopback: Loopback,
    ) -> BoxFuture<'_, Result<Vec<String>, EgressError>>;
}

pub type SharedEgress = Arc<dyn Egress>;

/// Which addresses a client reaches, and how.
#[derive(Debug, Clone, Copy)]
pub enum EgressRoute {
    /// For addresses from jobs and policies: none at which hosts serve credentials, also after a
    /// lookup or a redirect. It uses no proxy, which would resolve names itself.
    Restricted(Loopback),
    /// Any address, without a proxy.
    Direct,
    /// Any address, through the proxy that the environment variables name.
    SystemProxy,
}

/// Allows a redirect to a URL after the earlier ones, or returns why not.
pub type RedirectCheck = fn(&Url, &[Url]) -> Result<(), String>;

/// What applies to all requests of a client.
#[derive(Debug)]
pub struct EgressRules {
    pub route: EgressRoute,
    /// Refuses more addresses on a restricted route.
    pub filter: Option<Arc<AddressFilter>>,
    /// None: a redirect is returned like any response. Credentials never follow to another origin.
    pub redirects: Option<RedirectCheck>,
    /// None: it trusts the authorities of the host.
    pub tls: Option<rustls::ClientConfig>,
    pub sends_user_agent: bool,
    pub reuses_connections: bool,
    pub connect_timeout: Option<Duration>,
    /// How long a server may send nothing.
    pub read_timeout: Option<Duration>,
}

impl EgressRules {
    /// Without redirects and timeouts.
    pub fn new(route: EgressRoute) -> Self {
        Self {
            route,
            filter: None,
            redirects: None,
            tls: None,
            sends_user_agent: false,
            reuses_connections: true,
            connect_timeout: None,
            read_timeout: None,
        }
    }
}

impl EgressRoute {
    fn check(self, url: &str) -> Result<(), EgressError> {
        match self {
            Self::Restricted(loopback) if is_forbidden(url, loopback) => {
                Err(EgressError::Forbidden)
            }
            _ => Ok(()),
        }
    }
}

/// Sends requests under one set of rules.
#[derive(Debug)]
pub struct EgressClient {
    egress: SharedEgress,
    rules: EgressRules,
    /// Created for the first request: most clusters never send one.
    pool: OnceLock<Result<reqwest::Client, EgressError>>,
}

impl EgressClient {
    /// `egress` is [`Env::egress`](crate::Env::egress).
    pub fn new(egress: &SharedEgress, rules: EgressRules) -> Self {
        Self { egress: egress.clone(), rules, pool: OnceLock::new() }
    }

    /// Returns once the response has begun, whatever its status.
    ///
    /// # Errors
    /// See [`EgressError`].
    pub async fn send(&self, request: EgressRequest) -> Result<EgressResponse, EgressError> {
        self.rules.route.check(&request.url)?;
        if let Some(filter) = &self.rules.filter {
            filter.check_url(&request.url)?;
        }
        self.egress.send(self, request).await
    }
}
