//! Downloads one file by HTTP, at an address that jobs may reach.

use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, Url};
use ring::digest::{Context, SHA256};
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;

use super::Progress;
use crate::env::egress::{self, FORBIDDEN, Loopback, is_forbidden};
use crate::env::root_cause;
use crate::limits::FETCH_BYTES_MAX;
use crate::model::fetch::Fetch;
use crate::model::resources::ByteSize;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// A server that sends nothing for this long has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest download, so that a server that sends a byte now and then does not hold a start.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(3600);
const REDIRECTS: usize = 10;
/// Each report of progress is a log entry.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Writes the file to `to`. `credentials`: `USER:PASSWORD`, or a bearer token.
///
/// # Errors
/// The reason, without the URL.
pub(super) async fn download(
    fetch: &Fetch,
    credentials: Option<&str>,
    loopback: Loopback,
    to: &mut tokio::fs::File,
    progress: Progress<'_>,
) -> Result<(), String> {
    let url = Url::parse(&fetch.url).map_err(|error| error.to_string())?;
    if is_forbidden(url.as_str(), loopback) {
        return Err(refusal(loopback));
    }
    let reason = |error| reason(error, loopback);
    // The header is not sent to another host after a redirect.
    let request = client(loopback).map_err(reason)?.get(url);
    let request = match credentials.map(|text| (text, text.split_once(':'))) {
        Some((_, Some((user, password)))) => request.basic_auth(user, Some(password)),
        Some((token, None)) => request.bearer_auth(token),
        None => request,
    };
    progress(format!("fetching {}", fetch.redacted_url()));
    let mut response = request.send().await.map_err(reason)?;
    if response.status() != reqwest::StatusCode::OK {
        let remedy = match (response.status().as_u16(), &fetch.secret) {
            (401, Some(secret)) => format!("; check the secret {secret}"),
            (401, None) => "; set secret".to_owned(),
            _ => String::new(),
        };
        return Err(format!("the server answered {}{remedy}", response.status()));
    }
    let total = response.content_length();
    let (mut digest, mut size, mut reported) = (Context::new(&SHA256), 0, Instant::now());
    while let Some(chunk) = response.chunk().await.map_err(reason)? {
        size += chunk.len() as u64;
        if total.unwrap_or(size) > FETCH_BYTES_MAX {
            return Err(format!("it exceeds the maximum of {}", ByteSize(FETCH_BYTES_MAX)));
        }
        digest.update(&chunk);
        to.write_all(&chunk).await.map_err(|error| error.to_string())?;
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            let of = total.map(|total| format!(" of {}", ByteSize(total))).unwrap_or_default();
            progress(format!("fetching {}: {}{of}", fetch.redacted_url(), ByteSize(size)));
        }
    }
    to.flush().await.map_err(|error| error.to_string())?;
    check_digest(fetch, digest)
}

fn client(loopback: Loopback) -> reqwest::Result<Client> {
    let redirects = Policy::custom(move |attempt| {
        let was_encrypted = attempt.previous().iter().any(|url| url.scheme() == "https");
        if attempt.previous().len() > REDIRECTS {
            attempt.error("too many redirects")
        } else if is_forbidden(attempt.url().as_str(), loopback) {
            attempt.error(FORBIDDEN)
        } else if was_encrypted && attempt.url().scheme() != "https" {
            attempt.error("it redirects from https to http")
        } else {
            attempt.follow()
        }
    });
    egress::client(loopback)
        .redirect(redirects)
        .referer(false)
        .user_agent(concat!("orch/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .timeout(TOTAL_TIMEOUT)
        .build()
}

fn reason(error: reqwest::Error, loopback: Loopback) -> String {
    match root_cause(&error.without_url()) {
        cause if cause == FORBIDDEN => refusal(loopback),
        cause if cause.contains("InvalidContentType") => {
            "the server does not speak TLS on this port; try http://".to_owned()
        }
        cause => cause,
    }
}

fn refusal(loopback: Loopback) -> String {
    match loopback {
        Loopback::Allowed => "link-local addresses are refused; use another address",
        Loopback::Refused => {
            "it has a link-local or loopback address, which the container could not reach; use an \
             address of the network"
        }
    }
    .to_owned()
}

pub(super) fn hex(digest: Context) -> String {
    hex::encode(digest.finish())
}

/// Refuses a file whose digest is not the one in the job.
pub(super) fn check_digest(fetch: &Fetch, digest: Context) -> Result<(), String> {
    match (&fetch.sha256, hex(digest)) {
        (Some(wanted), found) if *wanted != found => {
            Err(format!("checksum mismatch: its sha256 is {found}, and the job says {wanted}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_addresses_are_refused_in_every_spelling() {
        for host in ["169.254.0.9", "2851995657", "0xa9fe0009", "[::ffff:a9fe:9]", "[fe80::9]"] {
            assert!(is_forbidden(&format!("http://{host}/a"), Loopback::Allowed), "{host}");
        }
        let local = |loopback| is_forbidden("http://127.1/a", loopback);
        assert!(local(Loopback::Refused) && !local(Loopback::Allowed));
    }
}
