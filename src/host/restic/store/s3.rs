//! A repository in a bucket of S3. No error has a URL, since that is signed.

use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use md5::{Digest as _, Md5};
use orch_env::Env;
use orch_env::egress::{
    EgressClient, EgressError, EgressRequest, EgressRoute, EgressRules, Loopback,
};
use orch_model::backup::S3Location;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use tokio::runtime::Runtime;

use super::{FILE_BYTES_MAX, FileStore, StoreReply, StoreRequest};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For a request with its body: this time, and a second for each [`BYTES_PER_SECOND`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const BYTES_PER_SECOND: usize = 32 << 10;
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3600);
/// Seconds before each retry.
const RETRY_DELAYS: [u64; 6] = [0, 1, 2, 4, 8, 16];

pub(super) struct S3Store {
    bucket: Bucket,
    prefix: String,
    credentials: Option<Credentials>,
    client: EgressClient,
    runtime: Runtime,
}

/// The code in an error's body. The rest is not shown: the server may be anything.
fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let code = text.split_once("<Code>").unwrap_or_default().1;
    code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}

impl S3Store {
    pub(super) fn new(location: S3Location, key: Option<(String, String)>) -> io::Result<Self> {
        let S3Location { endpoint, bucket, prefix, region, is_local } = location;
        let endpoint = endpoint.parse().map_err(io::Error::other)?;
        let loopback = if is_local { Loopback::Allowed } else { Loopback::Refused };
        let mut rules = EgressRules::new(EgressRoute::Restricted(loopback));
        rules.connect_timeout = Some(CONNECT_TIMEOUT);
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        Ok(Self {
            bucket: Bucket::new(endpoint, UrlStyle::Path, bucket, region)
                .map_err(io::Error::other)?,
            prefix,
            credentials: key.map(|(id, secret)| Credentials::new(id, secret)),
            client: EgressClient::new(&Env::machine().egress, rules),
            runtime: runtime.worker_threads(1).enable_all().build()?,
        })
    }

    fn sign(&self, request: &StoreRequest, page: Option<&str>) -> io::Result<EgressRequest> {
        let bucket = &self.bucket;
        let key = self.credentials.as_ref();
        let object = format!("{}{}", self.prefix, request.verb_and_path().1);
        let mut header = None;
        let mut body = None;
        let mut bytes = 0;
        let (method, url) = match request {
            StoreRequest::List(_) => {
                let mut action = bucket.list_objects_v2(key);
                action.with_prefix(format!("{object}/"));
                action.query_mut().remove("encoding-type");
                page.into_iter().for_each(|token| action.with_continuation_token(token));
                (Method::GET, action.sign(SIGNATURE_LIFETIME))
            }
            StoreRequest::Read(_, range) => {
                if let Some((offset, length)) = *range {
                    let last = offset.saturating_add(length).saturating_sub(1);
                    header = Some(("range", format!("bytes={offset}-{last}")));
                    bytes = length as usize;
                }
                (Method::GET, bucket.get_object(key, &object).sign(SIGNATURE_LIFETIME))
            }
            StoreRequest::Write(_, contents) => {
                let checksum = STANDARD.encode(Md5::digest(contents));
                let mut action = bucket.put_object(key, &object);
                action.headers_mut().insert("content-md5", checksum.clone());
                header = Some(("content-md5", checksum));
                (body, bytes) = (Some(contents.clone()), contents.len());
                (Method::PUT, action.sign(SIGNATURE_LIFETIME))
            }
            StoreRequest::Remove(_) => {
                (Method::DELETE, bucket.delete_object(key, &object).sign(SIGNATURE_LIFETIME))
            }
        };
        let timeout = REQUEST_TIMEOUT + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64);
        let mut signed = EgressRequest::new(method, url).timeout(timeout);
        signed.body = body;
        if let Some((name, value)) = header {
            signed.headers.insert(name, value.parse().map_err(io::Error::other)?);
        }
        Ok(signed)
    }

    /// The body; none if the object does not exist.
    fn send(&self, request: &StoreRequest, page: Option<&str>) -> io::Result<Option<Vec<u8>>> {
        // The first request of a job finds a wrong address.
        let retries = if request.verb_and_path().1 == "config" { 3 } else { usize::MAX };
        let mut delays = RETRY_DELAYS.into_iter().take(retries);
        let may_be_missing = matches!(request, StoreRequest::Read(..) | StoreRequest::Remove(_));
        loop {
            let signed = self.sign(request, page)?;
            let answer = self.runtime.block_on(async {
                let mut response = self.client.send(signed).await?;
                Ok((response.status().as_u16(), response.body(FILE_BYTES_MAX as usize).await?))
            });
            let (why, may_retry) = match answer {
                Ok((200..300, body)) => return Ok(Some(body)),
                Ok((status, body)) => {
                    let code = error_code(&body);
                    let remedy = match (status, &*code) {
                        (404, "NoSuchKey") if may_be_missing => return Ok(None),
                        (404, _) => "create the bucket, or check the URL",
                        (408 | 429 | 500.., _) | (_, "RequestTimeout" | "BadDigest") => "",
                        _ => "check the access key, its permissions, --region and the host's clock",
                    };
                    let why = format!("S3 answered {status} {code}; {remedy}");
                    (why.trim_end_matches([';', ' ']).to_owned(), remedy.is_empty())
                }
                Err(EgressError::Forbidden) => {
                    ("only this host can reach its address; use another one".to_owned(), false)
                }
                Err(error) => (
                    error.to_string(),
                    matches!(error, EgressError::Failed(_) | EgressError::LeadsToForbidden),
                ),
            };
            let delay = match delays.next() {
                Some(delay) if may_retry => delay,
                _ => return Err(io::Error::other(why)),
            };
            std::thread::sleep(Duration::from_secs(delay));
        }
    }

    fn answer(&self, request: &StoreRequest) -> io::Result<StoreReply> {
        let mut reply = StoreReply::default();
        let mut next = None;
        loop {
            let body = self.send(request, next.as_deref())?;
            if !matches!(request, StoreRequest::List(_)) {
                return Ok(StoreReply { contents: body.map(Into::into), ..reply });
            }
            let page =
                ListObjectsV2::parse_response(&String::from_utf8_lossy(&body.unwrap_or_default()));
            let page =
                page.map_err(|_| io::Error::other("the answer is not S3's; check the URL"))?;
            reply.files.extend(page.contents.iter().map(|object| {
                let name = object.key.rsplit('/').next().unwrap_or_default();
                (name.to_owned(), object.size.unwrap_or_default())
            }));
            next = page.next_continuation_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(reply);
            }
        }
    }
}

impl FileStore for S3Store {
    fn call(&self, request: &StoreRequest) -> io::Result<StoreReply> {
        let (verb, name) = request.verb_and_path();
        let bucket = self.bucket.name();
        self.answer(request).map_err(|error| {
            io::Error::other(format!("can't {verb} {name:.18} in bucket {bucket}: {error}"))
        })
    }
}
