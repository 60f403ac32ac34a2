//! A repository in a bucket of S3. No error has a URL, since that is signed.

use std::io;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Method};
use md5::{Digest as _, Md5};
use orch_env::Env;
use orch_env::egress::{
    EgressClient, EgressError, EgressRequest, EgressRoute, EgressRules, Loopback,
};
use orch_model::backup::S3Location;
use orch_rpc::backup::WorkerTask;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use sha2::Sha256;
use tokio::runtime::Runtime;

use super::{FILE_BYTES_MAX, FileStore, StoreReply, StoreRequest};
use crate::progress::WaitGuard;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// For a request with its body: this time, and a second for each [`BYTES_PER_SECOND`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const BYTES_PER_SECOND: usize = 32 << 10;
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3600);
/// Seconds before each retry. The last one repeats during [`OUTAGE_SECONDS`].
const RETRY_DELAYS: [u32; 6] = [0, 1, 2, 4, 8, 16];
const OUTAGE_SECONDS: u32 = 15 * 60;

/// The requests of a task that are retried for [`OUTAGE_SECONDS`].
#[derive(Clone, Copy)]
enum LongRetries {
    /// A client waits for the answer, or no work has begun.
    Never,
    Always,
    /// The task can do without a lock.
    ExceptLocks,
}

impl LongRetries {
    fn of(task: &WorkerTask) -> Self {
        match task {
            WorkerTask::Serve
            | WorkerTask::Open { .. }
            | WorkerTask::List
            | WorkerTask::Forget(_)
            | WorkerTask::Check { read_data: false } => Self::Never,
            WorkerTask::Check { read_data: true }
            | WorkerTask::SaveVolumes(..)
            | WorkerTask::SaveCluster(..)
            | WorkerTask::Expire { .. }
            | WorkerTask::FindLosses(_) => Self::Always,
            WorkerTask::Restore { .. } => Self::ExceptLocks,
        }
    }

    /// Whether a request is sent again after so many retries, the last of them after `seconds`.
    fn allows(self, path: &str, retries: usize, seconds: u32) -> bool {
        let is_long = match self {
            Self::Never => false,
            Self::Always => true,
            Self::ExceptLocks => !path.starts_with("locks"),
        };
        if is_long {
            return seconds < OUTAGE_SECONDS;
        }
        // The first request of a job finds a wrong address.
        retries < if path == "config" { 3 } else { RETRY_DELAYS.len() }
    }
}

pub(super) struct S3Store {
    bucket: Bucket,
    prefix: String,
    credentials: Option<Credentials>,
    client: EgressClient,
    runtime: Runtime,
    long_retries: LongRetries,
}

/// The code in an error's body. The rest is not shown: the server may be anything.
fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let code = text.split_once("<Code>").unwrap_or_default().1;
    code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}

/// The first and the last offset in a `Content-Range`.
fn content_range(headers: &HeaderMap) -> Option<(u64, u64)> {
    let text = headers.get("content-range")?.to_str().ok()?.strip_prefix("bytes ")?;
    let (first, last) = text.split_once('/')?.0.split_once('-')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

/// Whether a body is what was asked for. Another one would pass for damage of the repository.
fn is_complete(request: &StoreRequest, headers: &HeaderMap, body: &[u8]) -> bool {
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
        StoreRequest::List(_) => is_framed || body.trim_ascii_end().ends_with(b"ListBucketResult>"),
        StoreRequest::Write(..) | StoreRequest::Remove(_) => true,
    }
}

impl S3Store {
    pub(super) fn new(
        location: S3Location,
        key: Option<(String, String)>,
        task: &WorkerTask,
    ) -> io::Result<Self> {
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
            long_retries: LongRetries::of(task),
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
        let second = Duration::from_millis(orch_env::fault::number("S3_SECOND_MS", 1000));
        let wait = WaitGuard::begin();
        let mut failing_since = None::<Instant>;
        let mut retries = 0;
        let has_range = matches!(request, StoreRequest::Read(_, Some(_)));
        let may_be_missing = matches!(request, StoreRequest::Read(..) | StoreRequest::Remove(_));
        loop {
            let failing_for = failing_since.map_or(Duration::ZERO, |since| since.elapsed());
            let signed = self.sign(request, page)?;
            let answer = self.runtime.block_on(async {
                let mut response = self.client.send(signed).await?;
                let body = response.body(FILE_BYTES_MAX as usize).await?;
                if response.status().is_success()
                    && !is_complete(request, response.headers(), &body)
                {
                    return Err(EgressError::Failed("S3's answer is incomplete".to_owned()));
                }
                Ok((response.status().as_u16(), body))
            });
            let (why, may_retry) = match answer {
                Ok((200..300, body)) => return Ok(Some(body)),
                // The object ends before the range.
                Ok((416, _)) if has_range => return Ok(Some(Vec::new())),
                Ok((status, body)) => {
                    let code = error_code(&body);
                    let remedy = match (status, &*code) {
                        (404, "NoSuchKey") if may_be_missing => return Ok(None),
                        (404, _) => "create the bucket, or check the URL",
                        (408 | 429 | 500.., _)
                        | (_, "RequestTimeout" | "BadDigest" | "SlowDown") => "",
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
            let seconds = failing_for.div_duration_f64(second) as u32;
            if !may_retry || !self.long_retries.allows(request.verb_and_path().1, retries, seconds)
            {
                return Err(io::Error::other(why));
            }
            failing_since.get_or_insert_with(Instant::now);
            wait.explain(format!("waiting for S3: {why:.200}"));
            std::thread::sleep(second * RETRY_DELAYS[retries.min(RETRY_DELAYS.len() - 1)]);
            retries += 1;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_bears_an_outage_but_does_not_wait_for_its_lock() {
        let restore = LongRetries::ExceptLocks;
        assert!(restore.allows("config", 60, 899) && !restore.allows("data/00", 60, 900));
        assert!(restore.allows("locks", 5, 15) && !restore.allows("locks/00", 6, 31));
        assert!(!LongRetries::of(&WorkerTask::List).allows("config", 3, 3));
    }

    #[test]
    fn a_short_body_counts_only_if_the_object_ends_there() {
        let accepts = |range: Option<(u32, u32)>, name: &'static str, value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            is_complete(&StoreRequest::Read("data/00".to_owned(), range), &headers, b"1234")
        };
        assert!(accepts(Some((10, 8)), "content-range", "bytes 10-13/14"));
        assert!(!accepts(Some((10, 8)), "content-range", "bytes 10-17/99"));
        assert!(!accepts(Some((10, 2)), "content-length", "4"));
        assert!(accepts(None, "content-length", "4") && !accepts(None, "connection", "close"));
    }
}
