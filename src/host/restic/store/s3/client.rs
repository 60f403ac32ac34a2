//! Signs one request and sends it, through the host's proxy or directly.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, Method};
use md5::{Digest as _, Md5};
use orch_env::egress::{
    EgressClient, EgressRequest, EgressRoute, EgressRules, Loopback, SharedEgress, may_use_proxy,
};
use parking_lot::Mutex;
use rusty_s3::{Bucket, Credentials, S3Action as _};
use sha2::Sha256;

use super::error::S3Error;
use super::xml::{self, ListCursor, S3Page};
use crate::store::{FILE_BYTES_MAX, StoreReply, StoreRequest};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For a request with its body: this time, and a second for each [`BYTES_PER_SECOND`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const BYTES_PER_SECOND: usize = 32 << 10;
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3600);
/// How long a worker's first request waits for the proxy before it is also sent directly.
const PROXY_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct S3Call<'c> {
    pub(super) request: &'c StoreRequest,
    /// The request's path in the bucket.
    pub(super) key: String,
    pub(super) cursor: ListCursor,
}

pub(super) struct S3Client {
    pub(super) credentials: Option<Credentials>,
    pub(super) loopback: Loopback,
    pub(super) direct: EgressClient,
    pub(super) proxy: EgressClient,
    /// By the URL of a bucket.
    pub(super) uses_proxy: Mutex<BTreeMap<String, bool>>,
}

/// The first and the last offset in a `Content-Range`.
fn content_range(headers: &HeaderMap) -> Option<(u64, u64)> {
    let text = headers.get("content-range")?.to_str().ok()?.strip_prefix("bytes ")?;
    let (first, last) = text.split_once('/')?.0.split_once('-')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

/// Whether a body is what was asked for. Another one would pass for damage of the repository.
pub(super) fn is_complete(request: &StoreRequest, headers: &HeaderMap, body: &[u8]) -> bool {
    // Without these, a connection that breaks looks like the end of the body.
    let is_framed =
        headers.contains_key("content-length") || headers.contains_key("transfer-encoding");
    let received = body.len() as u64;
    match request {
        StoreRequest::Read(_, Some((offset, length))) => match content_range(headers) {
            Some((first, last)) => {
                first == u64::from(*offset) && last.checked_add(1) == Some(first + received)
            }
            None => received == u64::from(*length),
        },
        StoreRequest::Read(path, None) => {
            is_framed || path == "config" || path.ends_with(&hex::encode(Sha256::digest(body)))
        }
        StoreRequest::List(_) | StoreRequest::Write(..) | StoreRequest::Remove(_) => true,
    }
}

impl S3Client {
    pub(super) fn new(
        egress: &SharedEgress,
        credentials: Option<Credentials>,
        loopback: Loopback,
    ) -> Self {
        let client = |route| {
            let mut rules = EgressRules::new(route);
            rules.connect_timeout = Some(CONNECT_TIMEOUT);
            EgressClient::new(egress, rules)
        };
        Self {
            credentials,
            loopback,
            direct: client(EgressRoute::Restricted(loopback)),
            proxy: client(EgressRoute::SystemProxy),
            uses_proxy: Mutex::default(),
        }
    }

    /// If the proxy fails or hangs, or S3 denies what comes from it, the bucket is called directly.
    /// Once that works, it stays so: the host's proxy may only be meant for other addresses.
    pub(super) async fn send(&self, bucket: &Bucket, call: &S3Call<'_>) -> Result<S3Page, S3Error> {
        let url = bucket.base_url();
        let known = self.uses_proxy.lock().get(url.as_str()).copied();
        let uses_proxy = match known {
            Some(known) => known,
            None => may_use_proxy(url, self.loopback).await,
        };
        self.uses_proxy.lock().entry(url.to_string()).or_insert(uses_proxy);
        if !uses_proxy {
            return self.exchange(&self.direct, bucket, call).await;
        }
        // No write is sent twice at once, since the slower one could arrive after a removal.
        let is_first = matches!(call.request, StoreRequest::Read(path, _) if path == "config");
        let delayed = async {
            tokio::time::sleep(PROXY_DELAY).await;
            self.exchange(&self.direct, bucket, call).await
        };
        let proxied = tokio::select! {
            biased;
            result = self.exchange(&self.proxy, bucket, call) => result,
            Ok(page) = delayed, if is_first => {
                self.uses_proxy.lock().insert(url.to_string(), false);
                return Ok(page);
            }
        };
        let first = match proxied {
            Err(error) if error.of_s3().is_none_or(|it| it.status == 403) => error,
            result => return result,
        };
        match self.exchange(&self.direct, bucket, call).await {
            Ok(page) => {
                self.uses_proxy.lock().insert(url.to_string(), false);
                Ok(page)
            }
            Err(second) if second.of_s3().is_some() => Err(second),
            Err(_) if first.of_s3().is_some() => Err(first),
            Err(second) => Err(S3Error::BothRoutes { proxy: first.into(), direct: second.into() }),
        }
    }

    fn sign(&self, bucket: &Bucket, call: &S3Call<'_>) -> EgressRequest {
        let credentials = self.credentials.as_ref();
        let key = call.key.as_str();
        let mut header = None;
        let mut body = None;
        let mut bytes = 0;
        let (method, url) = match call.request {
            StoreRequest::List(_) => {
                let mut action = bucket.list_objects_v2(credentials);
                action.with_prefix(format!("{key}/"));
                action.query_mut().remove("encoding-type");
                match &call.cursor {
                    ListCursor::Token(token) if token.is_empty() => {}
                    ListCursor::Token(token) => action.with_continuation_token(token.clone()),
                    ListCursor::Marker(marker) => {
                        action.query_mut().remove("list-type");
                        if !marker.is_empty() {
                            action.query_mut().insert("marker", marker.clone());
                        }
                    }
                }
                (Method::GET, action.sign(SIGNATURE_LIFETIME))
            }
            StoreRequest::Read(_, range) => {
                if let Some((offset, length)) = *range {
                    let last = offset.saturating_add(length).saturating_sub(1);
                    header = Some(("range", format!("bytes={offset}-{last}")));
                    bytes = length as usize;
                }
                (Method::GET, bucket.get_object(credentials, key).sign(SIGNATURE_LIFETIME))
            }
            StoreRequest::Write(_, contents) => {
                let checksum = STANDARD.encode(Md5::digest(contents));
                let mut action = bucket.put_object(credentials, key);
                action.headers_mut().insert("content-md5", checksum.clone());
                header = Some(("content-md5", checksum));
                (body, bytes) = (Some(contents.clone()), contents.len());
                (Method::PUT, action.sign(SIGNATURE_LIFETIME))
            }
            StoreRequest::Remove(_) => {
                (Method::DELETE, bucket.delete_object(credentials, key).sign(SIGNATURE_LIFETIME))
            }
        };
        let timeout = REQUEST_TIMEOUT + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64);
        let mut signed = EgressRequest::new(method, url).timeout(timeout);
        signed.body = body;
        if let Some((name, value)) = header {
            signed.headers.insert(name, HeaderValue::try_from(value).expect("the value is ASCII"));
        }
        signed
    }

    async fn exchange(
        &self,
        client: &EgressClient,
        bucket: &Bucket,
        call: &S3Call<'_>,
    ) -> Result<S3Page, S3Error> {
        let request = call.request;
        let mut response = client.send(self.sign(bucket, call)).await?;
        let body = response.body(FILE_BYTES_MAX as usize).await?;
        let status = response.status().as_u16();
        let contents = match (xml::refusal(status, response.headers(), &body), request) {
            // The object ends before the range.
            (_, StoreRequest::Read(_, Some(_))) if status == 416 => Some(Vec::new()),
            (Some(refusal), StoreRequest::Read(..) | StoreRequest::Remove(_))
                if refusal.code == "NoSuchKey" && matches!(status, 200 | 404) =>
            {
                None
            }
            (Some(refusal), _) => return Err(S3Error::Refused(refusal.into())),
            (None, StoreRequest::List(_)) => return xml::listing(&body),
            (None, _) if is_complete(request, response.headers(), &body) => Some(body),
            (None, _) => return Err(S3Error::Incomplete),
        };
        let reply = StoreReply { contents: contents.map(Into::into), ..StoreReply::default() };
        Ok(S3Page { reply, next: None })
    }
}
