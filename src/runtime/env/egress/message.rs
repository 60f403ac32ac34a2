//! Requests to the outside, their responses and their errors.

use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, StatusCode};

use crate::tls::CertificateRefusal;
use crate::{root_cause, root_source};

/// Why an address is not called.
const FORBIDDEN: &str = "its address is one that only this host can reach; use another \
    one, or for a webhook at a loopback address set local: true";

/// Why a request has failed. It never has the URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EgressError {
    /// No request can be sent, for example because a mail address is invalid.
    #[error("{0}")]
    Setup(String),
    /// The URL has a literal address that the client must not reach.
    #[error("{FORBIDDEN}")]
    Forbidden,
    /// The URL's host resolves to such an address, or redirects to one.
    #[error("{FORBIDDEN}")]
    LeadsToForbidden,
    /// The client's filter has refused the address.
    #[error(
        "the address is a protected one of another project's job; use a host name that the job \
         exposes"
    )]
    OtherProject,
    /// The client's filter can't tell whether the address is one of the node with this host.
    #[error(
        "not all addresses of the node {0} are known, so orch can't rule out that this is a \
         protected port of that node; use another port, or see: orch help network-reference"
    )]
    UnresolvedNode(String),
    #[error("the answer has more than {0} bytes")]
    TooLarge(usize),
    #[error("the server's certificate {0}")]
    Certificate(CertificateRefusal),
    /// A retry may work.
    #[error("{0}")]
    Failed(String),
}

impl From<reqwest::Error> for EgressError {
    fn from(error: reqwest::Error) -> Self {
        // The resolver and the redirect policy return their errors through the library.
        if let Some(own) = root_source(&error).downcast_ref::<Self>() {
            return own.clone();
        }
        let refusal = CertificateRefusal::find(&error);
        refusal.map_or_else(|| Self::Failed(root_cause(&error.without_url())), Self::Certificate)
    }
}

impl From<io::Error> for EgressError {
    fn from(error: io::Error) -> Self {
        let refusal = CertificateRefusal::find(&error);
        refusal.map_or_else(|| Self::Failed(error.to_string()), Self::Certificate)
    }
}

pub(super) enum Authorization {
    Basic { user: String, password: String },
    Bearer(String),
}

#[must_use]
pub struct EgressRequest {
    pub method: Method,
    pub url: String,
    pub headers: HeaderMap,
    pub body: Option<Bytes>,
    /// Until the end of the response's body.
    pub timeout: Option<Duration>,
    pub(super) authorization: Option<Authorization>,
}

impl fmt::Debug for EgressRequest {
    /// All else may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EgressRequest").field("method", &self.method).finish_non_exhaustive()
    }
}

impl EgressRequest {
    pub fn new(method: Method, url: impl AsRef<str>) -> Self {
        let url = url.as_ref().to_owned();
        let headers = HeaderMap::new();
        Self { method, url, headers, body: None, timeout: None, authorization: None }
    }

    pub fn get(url: impl AsRef<str>) -> Self {
        Self::new(Method::GET, url)
    }

    pub fn post(url: impl AsRef<str>) -> Self {
        Self::new(Method::POST, url)
    }

    pub fn header(mut self, name: HeaderName, value: &'static str) -> Self {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }

    pub fn body(self, content_type: &'static str, body: String) -> Self {
        Self { body: Some(body.into()), ..self.header(CONTENT_TYPE, content_type) }
    }

    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    pub fn basic_auth(self, user: &str, password: &str) -> Self {
        let user = user.to_owned();
        let password = password.to_owned();
        Self { authorization: Some(Authorization::Basic { user, password }), ..self }
    }

    pub fn bearer_auth(self, token: &str) -> Self {
        Self { authorization: Some(Authorization::Bearer(token.to_owned())), ..self }
    }
}

/// A response whose body is yet to be read.
pub struct EgressResponse(reqwest::Response);

impl fmt::Debug for EgressResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EgressResponse").field(&self.status()).finish()
    }
}

impl EgressResponse {
    /// Also takes an `http::Response`.
    pub fn new(response: impl Into<reqwest::Response>) -> Self {
        Self(response.into())
    }

    pub fn status(&self) -> StatusCode {
        self.0.status()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.0.headers()
    }

    pub fn content_length(&self) -> Option<u64> {
        self.0.content_length()
    }

    /// The next part of the body; none at its end.
    ///
    /// # Errors
    /// The connection has failed or timed out.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, EgressError> {
        Ok(self.0.chunk().await?)
    }

    /// The whole body.
    ///
    /// # Errors
    /// It has more than `max` bytes, or can't be read.
    pub async fn body(&mut self, max: usize) -> Result<Vec<u8>, EgressError> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if body.len() + chunk.len() > max {
                return Err(EgressError::TooLarge(max));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}
