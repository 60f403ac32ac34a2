//! Git's smart HTTP transport.

use std::net::IpAddr;

use parking_lot::Mutex;

use crate::auth::client::{Authorities, outside_config};
use crate::env::egress::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderName, LOCATION, USER_AGENT,
};
use crate::env::egress::{
    EgressClient, EgressRequest, EgressResponse, EgressRoute, EgressRules, Loopback, SharedEgress,
    Url,
};
use crate::error::short_text;
use crate::limits::{GIT_PACK_BYTES_MAX, GIT_REDIRECTS_MAX, GIT_REFS_BYTES_MAX};
use crate::protocol::{
    ADVERTISEMENT_TYPE, CommitFetch, References, ServerCapabilities, list_request, parse_references,
};
use crate::reservation::Download;
use crate::{Credentials, GitError};

const DISCOVERY: &str = "/info/refs?service=git-upload-pack";
/// Some forges serve the protocol only to agents that begin with `git/`.
const AGENT: &str = concat!("git/2.0 (orch/", env!("CARGO_PKG_VERSION"), ")");

#[derive(Debug)]
pub(crate) struct HttpTransport {
    egress: SharedEgress,
    route: EgressRoute,
    client: EgressClient,
    url: Url,
    user: String,
    credentials: Option<Credentials>,
    /// Saves the first request. Dropped when listing fails, since the server may have changed.
    endpoint: Mutex<Option<GitEndpoint>>,
}

#[derive(Debug, Clone)]
struct GitEndpoint {
    /// The repository's URL after redirects.
    base: String,
    capabilities: ServerCapabilities,
}

impl HttpTransport {
    pub(crate) fn new(
        egress: &SharedEgress,
        url: Url,
        user: String,
        credentials: Option<Credentials>,
        loopback: Loopback,
    ) -> Result<Self, GitError> {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_local =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if credentials.is_some() && url.scheme() == "http" && !is_local {
            let why = "credentials are not sent without encryption; use an https:// URL";
            return Err(GitError::Settings(why.to_owned()));
        }
        let route = EgressRoute::Restricted(loopback);
        let client = EgressClient::new(egress, EgressRules::new(route));
        let egress = egress.clone();
        let endpoint = Mutex::default();
        Ok(Self { egress, route, client, url, user, credentials, endpoint })
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// None if `pem` has no certificates, or an invalid one.
    pub(crate) fn trust(&mut self, pem: &[u8]) -> Option<()> {
        let tls = Some(outside_config(Some(&Authorities::parse(pem).ok()?)).ok()?);
        self.client =
            EgressClient::new(&self.egress, EgressRules { tls, ..EgressRules::new(self.route) });
        Some(())
    }

    pub(crate) async fn list(&self, prefixes: &[String]) -> Result<References, GitError> {
        let cached = self.endpoint.lock().take();
        let (endpoint, mut references) = match cached {
            Some(known) if known.capabilities.is_version_2 => (known, References::new()),
            Some(known) => self.discover(&known.base, prefixes).await?,
            None => self.discover(self.url.as_str(), prefixes).await?,
        };
        if endpoint.capabilities.is_version_2 {
            let body = self.post(&endpoint, list_request(prefixes), GIT_REFS_BYTES_MAX).await?;
            references = parse_references(&body, prefixes)?;
        }
        *self.endpoint.lock() = Some(endpoint);
        Ok(references)
    }

    pub(crate) async fn fetch(&self, wanted: &mut CommitFetch) -> Result<Download, GitError> {
        let cached = self.endpoint.lock().clone();
        let endpoint = match cached {
            Some(known) => known,
            None => self.discover(self.url.as_str(), &[]).await?.0,
        };
        let request = endpoint.capabilities.fetch_request(wanted)?;
        self.post(&endpoint, request, GIT_PACK_BYTES_MAX).await
    }

    async fn discover(
        &self,
        base: &str,
        prefixes: &[String],
    ) -> Result<(GitEndpoint, References), GitError> {
        let mut base = base.trim_end_matches('/').to_owned();
        for _ in 0..=GIT_REDIRECTS_MAX {
            let url = format!("{base}{DISCOVERY}");
            let mut response = self.send(EgressRequest::get(&url), true).await?;
            if response.status().is_redirection() {
                base = self.redirected(&url, header(&response, LOCATION))?;
                continue;
            }
            self.check_status(&response)?;
            if !header(&response, CONTENT_TYPE).starts_with(ADVERTISEMENT_TYPE) {
                let why = "the URL does not serve Git's smart HTTP protocol; check the URL and the \
                           credentials, or serve the repository with git http-backend";
                return Err(GitError::Settings(why.to_owned()));
            }
            let body = download(&mut response, GIT_REFS_BYTES_MAX).await?;
            let (capabilities, references) = ServerCapabilities::parse(&body, prefixes)?;
            return Ok((GitEndpoint { base, capabilities }, references));
        }
        Err(GitError::Invalid("too many redirects"))
    }

    /// The repository's new URL. Another origin gets neither the credentials nor the trust.
    fn redirected(&self, from: &str, location: &str) -> Result<String, GitError> {
        let target = Url::parse(from).and_then(|from| from.join(location));
        let target = target.map_err(|_| GitError::Invalid("malformed redirect"))?;
        match target.as_str().strip_suffix(DISCOVERY) {
            Some(base) if target.origin() == self.url.origin() => Ok(base.to_owned()),
            _ => {
                let place = target.origin().ascii_serialization() + target.path();
                let place = short_text(place.trim_end_matches("/info/refs").as_bytes());
                Err(GitError::Settings(format!(
                    "the Git server redirects to {place}; use that URL, or check the credentials"
                )))
            }
        }
    }

    async fn post(
        &self,
        endpoint: &GitEndpoint,
        body: String,
        max: usize,
    ) -> Result<Download, GitError> {
        let request = EgressRequest::post(format!("{}/git-upload-pack", endpoint.base))
            .header(ACCEPT, "application/x-git-upload-pack-result")
            .body("application/x-git-upload-pack-request", body);
        let mut response = self.send(request, endpoint.capabilities.is_version_2).await?;
        self.check_status(&response)?;
        download(&mut response, max).await
    }

    async fn send(
        &self,
        request: EgressRequest,
        is_version_2: bool,
    ) -> Result<EgressResponse, GitError> {
        let mut request = request.header(USER_AGENT, AGENT).header(CACHE_CONTROL, "no-cache");
        if is_version_2 {
            request = request.header(HeaderName::from_static("git-protocol"), "version=2");
        }
        if let Some(Credentials::Password { user, password }) = &self.credentials {
            request = request.basic_auth(user.as_deref().unwrap_or(&self.user), password);
        }
        Ok(self.client.send(request).await?)
    }

    /// The body is left out: it could be that of a service which the user can't reach otherwise.
    fn check_status(&self, response: &EgressResponse) -> Result<(), GitError> {
        let status = response.status();
        let remedy = match status.as_u16() {
            200..=299 => return Ok(()),
            401 | 403 if self.credentials.is_none() => "; set a secret with credentials",
            401 | 403 => "; check that the credentials are valid and may read the repository",
            404 => "; check the URL, and for a private repository the credentials",
            _ => "",
        };
        Err(GitError::Status(status.as_u16(), format!("{status}{remedy}")))
    }
}

async fn download(response: &mut EgressResponse, max: usize) -> Result<Download, GitError> {
    let mut body = Download::new(max);
    while let Some(chunk) = response.chunk().await? {
        body.grow(chunk.len())?.copy_from_slice(&chunk);
    }
    Ok(body)
}

fn header(response: &EgressResponse, name: HeaderName) -> &str {
    response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
