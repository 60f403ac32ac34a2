//! Asks providers of OpenID Connect: their discovery documents and keys, which it remembers, and the
//! exchange of a login's code.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::outside::root_cause;
use crate::auth::client::{self, Authorities};
use crate::auth::jwt::{Jwt, KeySet};
use crate::auth::secret::digest;
use crate::ground::fault;
use crate::limits::{ISSUER_ANSWER_BYTES_MAX, ISSUERS_MAX};
use crate::model::issuer::Provider;

/// Timeout of a request.
const LIMIT: Duration = Duration::from_secs(10);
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

#[derive(Debug, Default)]
struct Known {
    published: Mutex<Option<(Instant, Arc<Published>)>>,
    /// The last attempt to read it, and why that failed; held during the next one.
    asked: tokio::sync::Mutex<Option<(Instant, Option<String>)>>,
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
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
}

/// A login that has begun. Its client keeps the ticket, from which everything else follows, so that
/// servers keep nothing and any of them can finish it.
#[derive(Clone, Copy)]
pub struct Login<'l> {
    /// A random text.
    pub ticket: &'l str,
    /// Where the provider sends the browser back.
    pub redirect_uri: &'l str,
}

impl std::fmt::Debug for Login<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").field("redirect_uri", &self.redirect_uri).finish_non_exhaustive()
    }
}

fn hashed(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(text.as_bytes()).0)
}

impl Login<'_> {
    /// What the provider's answer has to repeat.
    pub fn state(&self) -> String {
        hashed(&format!("state {}", self.ticket))
    }

    /// What its ID token has to repeat.
    pub fn nonce(&self) -> String {
        hashed(&format!("nonce {}", self.ticket))
    }

    /// The secret of PKCE.
    fn verifier(&self) -> String {
        hashed(&format!("verifier {}", self.ticket))
    }
}

/// Reads an address to which credentials may be sent: with TLS, or on this host.
///
/// # Errors
/// What is wrong with it.
pub fn private_url(text: &str) -> Result<Url, String> {
    let shown = &text[..text.floor_char_boundary(200)];
    let url = Url::parse(text).map_err(|error| format!("{shown:?} is not a valid URL: {error}"))?;
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_here = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
    match url.scheme() {
        "https" => Ok(url),
        "http" if is_here => Ok(url),
        _ => Err(format!("{shown} has no TLS; use https://, or a loopback address")),
    }
}

fn client(provider: &Provider) -> Result<reqwest::Client, String> {
    let own = provider.authorities.as_ref().map(|text| Authorities::parse(text.as_bytes()));
    let own = own.transpose().map_err(|error| error.to_string())?;
    let tls = client::config(own.as_ref()).map_err(|error| error.to_string())?;
    let mut builder = reqwest::Client::builder().redirect(Policy::none()).timeout(LIMIT);
    if !provider.url.starts_with("https:") {
        builder = builder.no_proxy();
    }
    builder.tls_backend_preconfigured(tls).build().map_err(|error| error.to_string())
}

async fn ask<T: DeserializeOwned>(url: &Url, request: RequestBuilder) -> Result<T, String> {
    let failed = |error: reqwest::Error| format!("{url}: {}", root_cause(&error));
    let mut response = request.header(ACCEPT, "application/json").send().await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > ISSUER_ANSWER_BYTES_MAX {
            return Err(format!("{url}: the answer has more than {ISSUER_ANSWER_BYTES_MAX} bytes"));
        }
    }
    if !response.status().is_success() {
        let said: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let code: String = said["error"].as_str().unwrap_or_default().chars().take(80).collect();
        return Err(format!("{url}: {} {code}", response.status()).trim_end().to_owned());
    }
    // The library's message could repeat a token.
    serde_json::from_slice(&body).map_err(|_| format!("{url}: not an answer of OpenID Connect"))
}

async fn read(provider: &Provider) -> Result<Published, String> {
    let http = client(provider)?;
    let base = provider.url.trim_end_matches('/');
    let url = private_url(&format!("{base}/.well-known/openid-configuration"))?;
    let discovery: Discovery = ask(&url, http.get(url.clone())).await?;
    if discovery.issuer != provider.url {
        let named = &discovery.issuer[..discovery.issuer.floor_char_boundary(200)];
        return Err(format!("{url} names the issuer {named:?}; use exactly that URL"));
    }
    let url = private_url(&discovery.jwks_uri)?;
    Ok(Published { keys: ask(&url, http.get(url.clone())).await?, discovery })
}

fn form(pairs: &[(&str, &str)], url: &Url) -> String {
    let mut url = url.clone();
    url.query_pairs_mut().clear().extend_pairs(pairs);
    url.query().unwrap_or_default().to_owned()
}

fn endpoint(text: Option<&String>, name: &str) -> Result<Url, String> {
    private_url(text.ok_or_else(|| format!("the discovery document has no {name}"))?)
}

impl Issuers {
    /// Checks that a provider answers, and has what its settings need.
    ///
    /// # Errors
    /// What is wrong.
    pub async fn check(provider: &Provider) -> Result<(), String> {
        let Published { discovery, .. } = read(provider).await?;
        if provider.client_id.is_some() {
            endpoint(discovery.authorization_endpoint.as_ref(), "authorization_endpoint")?;
            endpoint(discovery.token_endpoint.as_ref(), "token_endpoint")?;
        }
        Ok(())
    }

    /// What a provider has published; read again if it is old, or does not `serve`.
    async fn published(
        &self,
        provider: &Provider,
        serves: impl Fn(&Published) -> bool,
    ) -> Result<(Arc<Published>, bool), String> {
        let known = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            // Settings of issuers that were replaced.
            if all.len() > 2 * ISSUERS_MAX {
                all.clear();
            }
            all.entry((provider.url.clone(), provider.authorities.clone())).or_default().clone()
        };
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

    /// The page of a provider at which a login begins.
    ///
    /// # Errors
    /// The provider can't be asked.
    pub async fn page(&self, provider: &Provider, login: Login<'_>) -> Result<Url, String> {
        let (published, _) = self.published(provider, |_| true).await?;
        let page = published.discovery.authorization_endpoint.as_ref();
        let mut url = endpoint(page, "authorization_endpoint")?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", provider.client_id.as_deref().unwrap_or_default()),
            ("redirect_uri", login.redirect_uri),
            ("scope", &provider.scopes.join(" ")),
            ("state", &login.state()),
            ("nonce", &login.nonce()),
            ("code_challenge", &hashed(&login.verifier())),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    /// Exchanges the code of a login for its ID token, which is not checked yet.
    ///
    /// # Errors
    /// The provider can't be asked, or refuses.
    pub async fn redeem(
        &self,
        provider: &Provider,
        login: Login<'_>,
        code: &str,
        secret: Option<&str>,
    ) -> Result<String, String> {
        let (published, _) = self.published(provider, |_| true).await?;
        let url = endpoint(published.discovery.token_endpoint.as_ref(), "token_endpoint")?;
        let (id, verifier) = (provider.client_id.as_deref().unwrap_or_default(), login.verifier());
        let mut pairs = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", login.redirect_uri),
            ("code_verifier", &verifier),
        ];
        let methods = published.discovery.token_endpoint_auth_methods_supported.as_ref();
        let basic = methods.is_none_or(|all| all.iter().any(|one| one == "client_secret_basic"));
        let mut request = client(provider)?.post(url.clone());
        match secret {
            Some(secret) if basic => {
                let encoded = |text| form(&[("", text)], &url).split_off(1);
                request = request.basic_auth(encoded(id), Some(encoded(secret)));
            }
            Some(secret) => pairs.extend([("client_id", id), ("client_secret", secret)]),
            None => pairs.push(("client_id", id)),
        }
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        Ok(ask::<Tokens>(&url, request.body(form(&pairs, &url))).await?.id_token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_travel_with_tls_or_stay_on_this_host() {
        for good in
            ["https://id.example/realm", "http://127.0.0.1:1", "http://[::1]", "http://localhost"]
        {
            assert!(private_url(good).is_ok(), "{good}");
        }
        for bad in ["http://id.example", "http://localhost.example", "javascript:1", "id.example"] {
            assert!(private_url(bad).is_err(), "{bad}");
        }
    }
}
