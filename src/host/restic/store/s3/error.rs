//! Why a request to S3 has failed. No error has a URL, since that is signed.

use std::fmt;

use orch_env::egress::EgressError;

/// An answer with an error.
#[derive(Debug, Default)]
pub(super) struct S3Refusal {
    pub(super) status: u16,
    /// Empty if the body has none.
    pub(super) code: String,
    pub(super) message: String,
    /// The bucket's region.
    pub(super) region: Option<String>,
    /// The host that has the bucket.
    pub(super) endpoint: Option<String>,
    /// The URL of a redirect.
    pub(super) location: Option<String>,
}

impl S3Refusal {
    pub(super) fn is_redirect(&self) -> bool {
        matches!(self.status, 301 | 307 | 308)
    }

    fn is_temporary(&self) -> bool {
        matches!(self.status, 408 | 429 | 500 | 502..)
            || matches!(
                &*self.code,
                "BadDigest"
                    | "InternalError"
                    | "RequestTimeout"
                    | "ServiceUnavailable"
                    | "SlowDown"
            )
    }

    fn remedy(&self) -> Option<&'static str> {
        // Providers also use `AccessDenied` for quotas and caps, which their message names.
        let is_plain =
            self.message.is_empty() || self.message.eq_ignore_ascii_case("access denied");
        Some(match (self.status, &*self.code) {
            (_, "NoSuchBucket") => "create the bucket, or check the URL",
            // Only a listing fails with this code: the server has taken the bucket for a key.
            (_, "NoSuchKey") => "use s3:https://HOST/BUCKET/PATH, without the bucket in HOST",
            (_, "InvalidAccessKeyId") => "check the access key; a temporary one needs its token",
            (_, "SignatureDoesNotMatch" | "Unauthorized") => "check the access key and its secret",
            (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired") => {
                "renew the key and AWS_SESSION_TOKEN; a backup gets them from put with --to"
            }
            (_, "RequestTimeTooSkewed" | "ExpiredRequest") => "check the host's clock",
            (_, "AuthorizationHeaderMalformed" | "AuthorizationQueryParametersError")
            | (_, "InvalidRegion" | "InvalidRegionName") => "check --region",
            (401 | 403, "" | "AccessDenied") if is_plain => "check the access key's permissions",
            (407, _) => "check the user and password in HTTP_PROXY",
            (300..=399, _) | (200..=299 | 404, "") => "check the URL",
            _ => return None,
        })
    }
}

impl fmt::Display for S3Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "S3 answered {}", self.status)?;
        if !self.code.is_empty() {
            write!(f, " {}", self.code)?;
        } else if self.status < 300 {
            f.write_str(" with an error page")?;
        }
        if !self.message.is_empty() {
            write!(f, ": {}", self.message)?;
        }
        self.remedy().map_or(Ok(()), |remedy| write!(f, "; {remedy}"))
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum S3Error {
    #[error("{0}")]
    Refused(Box<S3Refusal>),
    #[error("{}", describe(.0))]
    Egress(#[from] EgressError),
    #[error("not a valid address: {0}")]
    Address(#[from] rusty_s3::BucketError),
    #[error("S3's answer is incomplete")]
    Incomplete,
    #[error("the answer is not S3's; check the URL")]
    NotS3,
    #[error("S3's listing is incomplete or malformed")]
    UnreadableListing,
    #[error("S3's listing is truncated, and has no further page")]
    EndlessListing,
    #[error("S3 has accepted the upload, but has not stored it; check the server and its gateway")]
    NotStored,
    #[error("S3 redirects to a URL without TLS, which is not followed; check the URL")]
    InsecureRedirect,
    #[error("S3 redirects to {host:.100}: {error}")]
    Redirected { host: String, error: Box<Self> },
    #[error("through the proxy: {proxy}; directly: {direct}")]
    BothRoutes { proxy: Box<Self>, direct: Box<Self> },
    #[error("{path}; with the bucket in the host name: {host}")]
    BothStyles { path: Box<Self>, host: Box<Self> },
}

fn describe(error: &EgressError) -> String {
    match error {
        EgressError::Forbidden | EgressError::LeadsToForbidden => {
            "only this host can reach its address; use another one".to_owned()
        }
        other => other.to_string(),
    }
}

impl S3Error {
    /// The refusal, if it is from S3 itself, and not from a proxy or a gateway.
    pub(super) fn of_s3(&self) -> Option<&S3Refusal> {
        match self {
            Self::Refused(it) if !it.code.is_empty() || it.is_redirect() => Some(it.as_ref()),
            _ => None,
        }
    }

    /// Whether a retry may work.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Refused(refusal) => refusal.is_temporary(),
            Self::Egress(EgressError::Failed(_) | EgressError::LeadsToForbidden)
            | Self::Incomplete
            | Self::UnreadableListing => true,
            Self::Redirected { error, .. } => error.is_temporary(),
            Self::BothRoutes { proxy, direct } => proxy.is_temporary() || direct.is_temporary(),
            Self::BothStyles { host, .. } => host.of_s3().is_some_and(S3Refusal::is_temporary),
            _ => false,
        }
    }
}
