//! Asks providers of OpenID Connect: their discovery documents and keys, which it remembers, and what a
//! login needs (`logins`).

mod http;
mod logins;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use reqwest::Url;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::http::document;
pub use self::http::private_url;
use self::logins::ClientAuth;
pub use self::logins::{Client, LoginError, Polled, Ticket, Tokens};
use crate::auth::jwt::{Jwt, KeySet};
use crate::ground::fault;
use crate::limits::{ISSUER_REQUESTS_MAX, ISSUERS_MAX};
use crate::model::issuer::Provider;

/// The discovery document, below the URL of a provider.
const DISCOVERY: &str = "/.well-known/openid-configuration";
/// Least milliseconds between two readings of the keys, whatever tokens arrive.
const READ_AGAIN_MS: u64 = 5000;
/// Keys are read again after this time, so that those which an issuer has withdrawn end.
const FRESH: Duration = Duration::from_secs(600);
/// So long they are used while the issuer does not answer.
const STALE: Duration = Duration::from_secs(24 * 3600);

/// What this server knows of providers. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Issuers(Arc<Mutex<BTreeMap<Address, Arc<Known>>>>);

/// The URL of a provider, and the authorities of its web server.
type Address = (String, Option<String>);

#[derive(Debug)]
struct Known {
    published: Mutex<Option<(Instant, Arc<Published>)>>,
    /// The last attempt to read it, and why that failed; held during the next one.
    asked: tokio::sync::Mutex<Option<(Instant, Option<String>)>>,
    /// Bounds the requests of logins, which callers without a token cause.
    in_flight: Arc<Semaphore>,
    /// How its token endpoint last accepted a secret.
    accepted: Mutex<Option<ClientAuth>>,
}

impl Default for Known {
    fn default() -> Self {
        let (published, asked, accepted) = Default::default();
        Self { published, asked, in_flight: Semaphore::new(ISSUER_REQUESTS_MAX).into(), accepted }
    }
}

#[derive(Debug)]
struct Published {
    discovery: Discovery,
    keys: KeySet,
}

#[derive(Debug, Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    #[serde(default)]
    code_challenge_methods_supported: serde_json::Value,
}

impl Discovery {
    /// Whether a client may send its secret in this way; none if the provider does not say.
    fn supports_auth(&self, method: &str) -> Option<bool> {
        Some(self.token_endpoint_auth_methods_supported.as_ref()?.iter().any(|one| one == method))
    }

    fn has_pkce(&self) -> bool {
        let methods = self.code_challenge_methods_supported.as_array();
        methods.is_some_and(|all| all.iter().any(|one| one == "S256"))
    }
}

/// The URL of a provider without a last slash, also if it is that of the discovery document.
fn base(url: &str) -> &str {
    url.strip_suffix(DISCOVERY).unwrap_or(url).trim_end_matches('/')
}

async fn read(provider: &Provider) -> Result<Published, String> {
    let url = private_url(&format!("{}{DISCOVERY}", base(&provider.url)))?;
    let discovery: Discovery =
        document(provider, &url, "discovery document of OpenID Connect").await?;
    if discovery.issuer.trim_end_matches('/') != base(&provider.url) {
        let named = &discovery.issuer[..discovery.issuer.floor_char_boundary(200)];
        return Err(format!("{url} names the issuer {named:?}; use exactly that URL"));
    }
    let url = private_url(&discovery.jwks_uri)?;
    let keys = document(provider, &url, "key set; give the provider a key to sign with").await?;
    Ok(Published { keys, discovery })
}

fn endpoint(text: Option<&String>, name: &str) -> Result<Url, String> {
    private_url(text.ok_or_else(|| format!("the discovery document has no {name}"))?)
}

impl Issuers {
    /// Checks that a provider answers, and has what its settings need. Returns its URL as its tokens
    /// have it: with or without a last slash.
    ///
    /// # Errors
    /// What is wrong.
    pub async fn check(provider: &Provider) -> Result<String, String> {
        let Published { discovery, .. } = read(provider).await?;
        if provider.client_id.is_some() {
            endpoint(discovery.authorization_endpoint.as_ref(), "authorization_endpoint")?;
            endpoint(discovery.token_endpoint.as_ref(), "token_endpoint")?;
        }
        Ok(discovery.issuer)
    }

    fn known(&self, provider: &Provider) -> Arc<Known> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Settings of issuers that were replaced.
        if all.len() > 2 * ISSUERS_MAX {
            all.clear();
        }
        all.entry((provider.url.clone(), provider.authorities.clone())).or_default().clone()
    }

    /// What a provider has published; read again if it is old, or does not `serve`.
    async fn published(
        &self,
        provider: &Provider,
        serves: impl Fn(&Published) -> bool,
    ) -> Result<(Arc<Published>, bool), String> {
        let known = self.known(provider);
        let kept = |age| {
            let published = known.published.lock().unwrap_or_else(PoisonError::into_inner).clone();
            published.filter(|(at, _)| at.elapsed() < age).map(|(_, one)| (serves(&one), one))
        };
        // Nobody waits for an issuer whose keys they don't need.
        let is_busy = known.asked.try_lock().is_err();
        if let Some((true, published)) = kept(if is_busy { STALE } else { FRESH }) {
            return Ok((published, true));
        }
        let mut asked = known.asked.lock().await;
        let pause = Duration::from_millis(fault::number("ISSUER_READ_AGAIN_MS", READ_AGAIN_MS));
        if asked.as_ref().is_none_or(|(at, _)| at.elapsed() >= pause) {
            // Noted first, since the caller may not wait for the end.
            *asked = Some((Instant::now(), Some("it is slow".to_owned())));
            let read = read(provider).await.map(|published| (Instant::now(), Arc::new(published)));
            *asked = Some((Instant::now(), read.as_ref().err().cloned()));
            match read {
                Ok(new) => {
                    *known.published.lock().unwrap_or_else(PoisonError::into_inner) = Some(new)
                }
                Err(why) => tracing::warn!("can't read the keys of an issuer: {why}"),
            }
        }
        match (kept(STALE), asked.as_ref().and_then(|(_, failure)| failure.clone())) {
            (Some((true, published)), _) => Ok((published, true)),
            (Some((false, published)), None) => Ok((published, false)),
            (_, failure) => Err(failure.unwrap_or_default()),
        }
    }

    /// Whether a provider has signed a token. A key that is not known may be a new one.
    ///
    /// # Errors
    /// Its keys can't be read.
    pub async fn has_signed(&self, provider: &Provider, jwt: &Jwt<'_>) -> Result<bool, String> {
        Ok(self.published(provider, |published| published.keys.has_signed(jwt)).await?.1)
    }
}
