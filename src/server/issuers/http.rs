//! Requests to providers: the allowed addresses, and the messages for their failures.

use std::time::Duration;

use reqwest::header::{ACCEPT, WWW_AUTHENTICATE};
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Client, RequestBuilder, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::auth::client::{self, Authorities, private_url};
use crate::auth::oauth::OauthError;
use crate::env::root_cause;
use crate::limits::{ISSUER_ANSWER_BYTES_MAX, ISSUER_REDIRECTS_MAX};
use crate::model::issuer::OidcProvider;

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Follows a redirect unless it leaves TLS.
fn redirect_policy(attempt: Attempt<'_>) -> reqwest::redirect::Action {
    let had_tls = attempt.previous().iter().any(|url| url.scheme() == "https");
    match private_url(attempt.url().as_str()) {
        Err(why) => attempt.error(format!("redirect refused: {why}")),
        Ok(url) if had_tls && url.scheme() != "https" => {
            attempt.error("redirect refused: it leads from https:// to http://")
        }
        Ok(_) if attempt.previous().len() > ISSUER_REDIRECTS_MAX => {
            attempt.error(format!("more than {ISSUER_REDIRECTS_MAX} redirects"))
        }
        Ok(_) => attempt.follow(),
    }
}

fn client(provider: &OidcProvider, redirects: Policy) -> Result<Client, String> {
    let own = provider.authorities.as_ref().map(|text| Authorities::parse(text.as_bytes()));
    let own = own.transpose().map_err(|error| error.to_string())?;
    let tls = client::config(own.as_ref()).map_err(|error| error.to_string())?;
    let mut builder = Client::builder().redirect(redirects).timeout(TIMEOUT);
    if !provider.url.starts_with("https:") {
        builder = builder.no_proxy();
    }
    // Firewalls before some providers refuse requests without it.
    let builder = builder.user_agent(concat!("orch/", env!("CARGO_PKG_VERSION")));
    builder.tls_backend_preconfigured(tls).build().map_err(|error| error.to_string())
}

/// A GET, which follows redirects. Its header `Authorization` does not follow to another origin.
pub(super) fn get(provider: &OidcProvider, url: &Url) -> Result<RequestBuilder, String> {
    Ok(client(provider, Policy::custom(redirect_policy))?.get(url.clone()))
}

/// A POST, which follows no redirect: its body has secrets.
pub(super) fn post(provider: &OidcProvider, url: &Url) -> Result<RequestBuilder, String> {
    Ok(client(provider, Policy::none())?.post(url.clone()).header(ACCEPT, "application/json"))
}

/// The cause of a failed request, with the remedy for a certificate that is refused.
fn cause(error: &reqwest::Error) -> String {
    let cause = root_cause(error);
    let has = |words: &[&str]| words.iter().any(|word| cause.contains(word));
    if has(&["UnknownIssuer", "CaUsedAsEndEntity", "BadSignature"]) {
        "its certificate is not trusted; set --ca to a file with the certificate of its authority, \
         or with its own if that is self-signed"
            .to_owned()
    } else if has(&["not valid for name", "NotValidForName"]) {
        format!("{cause}; use a name of the certificate, or add this one to its subjectAltName")
    } else {
        cause
    }
}

/// The answer of a provider.
pub(super) struct ProviderResponse {
    pub(super) status: StatusCode,
    pub(super) body: Vec<u8>,
    /// Null if the body is no JSON.
    pub(super) json: Value,
    pub(super) error: Option<OauthError>,
}

impl ProviderResponse {
    /// Sends a request, and reads at most `max` bytes.
    pub(super) async fn fetch(
        url: &Url,
        request: RequestBuilder,
        max: usize,
    ) -> Result<Self, String> {
        let failed = |error: reqwest::Error| format!("{url}: {}", cause(&error));
        let mut response = request.send().await.map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > max {
                return Err(format!("{url}: the answer has more than {max} bytes"));
            }
        }
        let json = serde_json::from_slice(&body).unwrap_or_default();
        let challenge = response.headers().get(WWW_AUTHENTICATE).and_then(|one| one.to_str().ok());
        let error = OauthError::read(&json).or_else(|| OauthError::from_challenge(challenge?));
        Ok(Self { status: response.status(), body, json, error })
    }

    /// Its status and error; none if it is a success.
    pub(super) fn failure(&self) -> Option<String> {
        match &self.error {
            Some(error) => Some(format!("{} {error}", self.status)),
            None => (!self.status.is_success()).then(|| self.status.to_string()),
        }
    }
}

/// Reads a public document; `what` names it.
pub(super) async fn document<T: DeserializeOwned>(
    provider: &OidcProvider,
    url: &Url,
    what: &str,
) -> Result<T, String> {
    let request = get(provider, url)?.header(ACCEPT, "application/json, application/jwk-set+json");
    let answer = ProviderResponse::fetch(url, request, ISSUER_ANSWER_BYTES_MAX).await?;
    if let Some(failure) = answer.failure() {
        return Err(format!("{url}: {failure}"));
    }
    serde_json::from_value(answer.json).map_err(|_| format!("{url}: the answer is no {what}"))
}
