//! Applies a route's rules to a request and its response, in a fixed order.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use http::header::{EXPECT, HOST, SET_COOKIE, UPGRADE};
use http::uri::Scheme;
use http::{HeaderMap, HeaderName, HeaderValue, Response, Uri, Version, request};
use hyper::body::{Body as _, Incoming};
use tokio::time::Instant;

use super::basic_auth::BasicAuth;
use super::forward_auth::ForwardAuth;
use super::log_entry::{AccessEntry, millis_since};
use super::{admit, compress, prefix};
use crate::model::proxies::route_rules::{RouteAuth, RouteRules, Upstream};
use crate::proxy::error::ForwardError;
use crate::proxy::forwarding::forward::Forwarding;
use crate::proxy::messages::bodies::ResponseBody;
use crate::proxy::messages::headers::remove_with_aliases;
use crate::proxy::replicas::backend::Backend;
use crate::proxy::routing::request::redirect;

/// The parts of a route's rules that are prepared once.
#[derive(Debug)]
pub(crate) struct HttpRules {
    request_headers: Vec<(HeaderName, HeaderValue)>,
    response_headers: Vec<(HeaderName, HeaderValue)>,
    auth: Option<Authenticator>,
}

#[derive(Debug)]
enum Authenticator {
    Basic(BasicAuth),
    Forward(ForwardAuth),
}

impl HttpRules {
    /// Tries the address of `auth.forward`, unless it is known to be allowed.
    pub(crate) async fn check_auth(&self, shared: &crate::proxy::Shared, backend: &Backend) {
        if let Some(Authenticator::Forward(forward)) = &self.auth {
            forward.check_address(shared, backend).await;
        }
    }

    pub(crate) fn refuses_auth(&self) -> bool {
        matches!(&self.auth, Some(Authenticator::Forward(it)) if *it.is_refused.lock() == Some(true))
    }

    /// The reader of job files has checked the headers.
    pub(crate) fn new(rules: &RouteRules, job: &str) -> Self {
        let parse = |all: &BTreeMap<String, String>| {
            all.iter()
                .filter_map(|(name, value)| name.parse().ok().zip(value.parse().ok()))
                .collect()
        };
        let auth = rules.auth.as_ref().map(|auth| match auth {
            RouteAuth::Basic { users, realm, .. } => {
                Authenticator::Basic(BasicAuth::new(users, realm.as_deref().unwrap_or(job)))
            }
            RouteAuth::Forward { url, headers } => {
                let headers = headers.iter().filter_map(|name| name.parse().ok()).collect();
                Authenticator::Forward(ForwardAuth {
                    url: url.clone(),
                    job: rules.auth_job(),
                    headers,
                    is_refused: Default::default(),
                })
            }
        });
        Self {
            request_headers: parse(&rules.request_headers),
            response_headers: parse(&rules.response_headers),
            auth,
        }
    }

    pub(crate) async fn apply(
        &self,
        mut of: Forwarding<'_>,
        mut request: request::Parts,
        body: Incoming,
    ) -> Response<ResponseBody> {
        let mut entry =
            of.backend.exposed.rules.access_log.then(|| AccessEntry::begin(&of, &mut request));
        let outcome = self.forward(&mut of, request, body, entry.as_mut()).await;
        if let (Some(entry), Err(error)) = (&mut entry, &outcome) {
            entry.error = Some(error.to_string());
        }
        let mut response = outcome
            .unwrap_or_else(|error| error.respond(&of.client.shared, Some(of.backend), of.from));
        set_headers(response.headers_mut(), &self.response_headers);
        match entry {
            Some(entry) => entry.attach(response),
            None => response,
        }
    }

    async fn forward(
        &self,
        of: &mut Forwarding<'_>,
        mut request: request::Parts,
        body: Incoming,
        entry: Option<&mut AccessEntry>,
    ) -> Result<Response<ResponseBody>, ForwardError> {
        let paths = &of.backend.exposed.paths;
        let rules = &of.backend.exposed.rules;
        admit(&of.client.shared, of.backend, of.from)?;
        // Before a password is asked for without TLS.
        if let Some(redirect) = redirect(of, &request) {
            return Ok(redirect);
        }
        if let Some(max) = rules.max_body.filter(|max| body.size_hint().lower() > *max) {
            return Err(ForwardError::TooLarge(max));
        }
        let stripped = if rules.strip_prefix { prefix::matching(&request, paths) } else { None };
        let restored = if rules.prefix_redirects { stripped } else { None };
        if let Some(redirect) = restored.and_then(|path| prefix::add_slash(&request, path)) {
            return Ok(redirect);
        }
        let mut cookies = Vec::new();
        match &self.auth {
            Some(Authenticator::Basic(basic)) => basic.check(of, &mut request).await?,
            Some(Authenticator::Forward(forward)) => match forward.check(of, &mut request).await? {
                ControlFlow::Break(refusal) => return Ok(refusal),
                ControlFlow::Continue(set) => cookies = set,
            },
            None => {}
        }
        let accepts_gzip = rules.compress && compress::accepts_gzip(&request.headers);
        if let Some(path) = stripped {
            prefix::strip(&mut request, path).ok_or(ForwardError::Invalid("a path with .."))?;
        }
        set_headers(&mut request.headers, &self.request_headers);
        if of.is_grpc || (rules.upstream == Upstream::H2c && !request.headers.contains_key(UPGRADE))
        {
            convert_to_http2(&mut request, of.host, rules.upstream)
                .ok_or(ForwardError::Invalid("this header Host"))?;
        }
        let sent = Instant::now();
        let response = of.send(request, body).await;
        if let Some(entry) = entry {
            (entry.replica, entry.upstream_ms) =
                (of.replica, of.replica.map(|_| millis_since(sent)));
        }
        let mut response = response?;
        if let Some(path) = restored {
            prefix::restore(response.headers_mut(), path, of.host);
        }
        for cookie in cookies {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        Ok(if rules.compress { compress::apply(response, accepts_gzip) } else { response })
    }
}

fn set_headers(headers: &mut HeaderMap, changes: &[(HeaderName, HeaderValue)]) {
    for (name, _) in changes {
        remove_with_aliases(headers, name);
    }
    headers.extend(changes.iter().filter(|(_, value)| !value.is_empty()).cloned());
}

fn convert_to_http2(request: &mut request::Parts, host: &str, upstream: Upstream) -> Option<()> {
    let header = request.headers.remove(HOST);
    let uri = Uri::builder()
        .scheme(if upstream == Upstream::Https { Scheme::HTTPS } else { Scheme::HTTP })
        .authority(header.as_ref().map_or(host.as_bytes(), HeaderValue::as_bytes))
        .path_and_query(request.uri.path_and_query()?.clone());
    (request.uri, request.version) = (uri.build().ok()?, Version::HTTP_2);
    request.headers.remove(EXPECT);
    Some(())
}
