//! The errors of requests to OpenID Connect providers.

use crate::auth::client::{AuthoritiesError, PrivateUrlError};
use crate::auth::credentials::CredentialsError;

/// Why a provider can't be asked, or its answer can't be used. The cache keeps the last one.
#[derive(Debug, Clone, thiserror::Error)]
pub enum IssuerError {
    /// One of its URLs is not valid, or has no TLS.
    #[error(transparent)]
    Url(#[from] PrivateUrlError),
    /// The authorities of its web server are not valid.
    #[error(transparent)]
    Authorities(#[from] AuthoritiesError),
    /// TLS can't be set up.
    #[error(transparent)]
    Tls(#[from] CredentialsError),
    /// A request has failed; `why` is the client's message, or the provider's status and error.
    #[error("{url}: {why}")]
    Request { url: String, why: String },
    /// The last fetch of its keys was dropped before it had ended.
    #[error("it is slow")]
    Slow,
    /// An answer is not the expected document.
    #[error("{url}: the answer is no {expected}")]
    InvalidDocument { url: String, expected: &'static str },
    /// An answer lacks a field.
    #[error("{url}: the answer has no valid {field}")]
    InvalidField { url: String, field: &'static str },
    /// The discovery document is that of another issuer.
    #[error("{url} names the issuer {named:?}; use exactly that URL")]
    OtherIssuer { url: String, named: String },
    /// The discovery document lacks this endpoint.
    #[error("the discovery document has no {0}")]
    NoEndpoint(&'static str),
    /// UserInfo can't be requested.
    #[error("the provider sent no access token")]
    NoAccessToken,
    /// The provider has refused UserInfo with this status and error.
    #[error("{0}")]
    UserInfoRefused(String),
    /// UserInfo has an unknown format.
    #[error("it is neither JSON nor a signed JWT")]
    UserInfoFormat,
    /// UserInfo is a JWT without a valid signature.
    #[error("no key of the issuer has signed it")]
    UserInfoSignature,
    /// UserInfo is a JWT of another issuer, or for another client.
    #[error("its claim iss or aud is not that of the ID token")]
    UserInfoMismatch,
}
