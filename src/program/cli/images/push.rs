//! Pushes an image: uploads the layers that the project lacks, and then points a name at it.

use std::fs::File;
use std::io::{self, Read as _};
use std::process::Stdio;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};
use reqwest::Method;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::timeout;

use super::archive::{self, CHUNK_BYTES, FileRange, SavedImage};
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::output::format::{bytes, count, printable};
use crate::common::output::{note, warn};
use crate::env::retry::Backoff;
use crate::model::images::pushed::BlobDigest;
use crate::view::images::{BlobList, ImagePush, PushedImageView};
use crate::view::query::ProjectWrite;

const TEMPORARY_FILE: &str = "temporary file";
/// Layers that are compressed or sent at the same time.
const PARALLEL_LAYERS: usize = 4;
/// How often a layer is sent before the push fails.
const ATTEMPTS: u32 = 10;
/// Timeout of the requests during which servers may copy layers to each other.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an upload may make no progress, beside the time for the copy on a second server.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The lowest rate that is expected between servers.
const COPY_BYTES_PER_SECOND: u64 = 2 << 20;

/// Saves an image of the local engine to a temporary file. Without a tag or ID in `reference`, the
/// engine would save all tags.
pub(crate) async fn save(reference: &str, name: &str) -> Result<SavedImage, Failure> {
    let source = format!("docker save {reference}");
    let file = archive::temporary_file().map_err(|error| file_failure(TEMPORARY_FILE, &error))?;
    let output = file.try_clone().map_err(|error| file_failure(TEMPORARY_FILE, &error))?;
    let mut command = Command::new("docker");
    command.args(["save", "--", reference]).stdin(Stdio::null()).stdout(output).kill_on_drop(true);
    let status = command.status().await.map_err(|error| {
        Failure::failed(format!("can't start docker: {error}; install it, or use --file"))
    })?;
    if !status.success() {
        let directory = archive::temporary_directory();
        let hint = format!("if {} has no room for the image, set TMPDIR", directory.display());
        return Err(Failure::failed(format!("{source} failed ({status})")).hint(printable(&hint)));
    }
    read(file, &source, name).await
}

/// Reads an archive; `source` is for messages.
pub(super) async fn read(file: File, source: &str, name: &str) -> Result<SavedImage, Failure> {
    let name = name.to_owned();
    blocking(source, move || archive::read(file, &name)).await
}

async fn blocking<T: Send + 'static>(
    subject: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let result = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into()));
    result.map_err(|error| file_failure(subject, &error))
}

pub(super) fn file_failure(subject: &str, error: &io::Error) -> Failure {
    let failure = Failure::failed(printable(&format!("{subject}: {error}")));
    if error.kind() == io::ErrorKind::StorageFull || subject == TEMPORARY_FILE {
        return failure.hint("set TMPDIR to a directory with free space for the image");
    }
    failure
}

pub(super) async fn missing_digests(
    digests: Vec<String>,
    project: &ProjectWrite,
    context: &Context,
) -> Result<Vec<String>, Failure> {
    let call = ApiCall::new(Method::POST, ["images", "missing"])
        .query(project)
        .with_timeout(COPY_TIMEOUT)
        .repeatable()
        .json(&BlobList { digests })?;
    Ok(context.client.json::<BlobList>(call).await?.digests)
}

/// The push of an image under a name.
pub(crate) struct Push<'p> {
    pub(crate) name: &'p str,
    pub(crate) image: SavedImage,
    pub(crate) project: &'p ProjectWrite,
    pub(crate) context: &'p Context,
}

impl Push<'_> {
    /// Uploads the layers that the project lacks, which changes nothing that runs.
    pub(crate) async fn upload(&self) -> Result<(), Failure> {
        let (sent, size) = self.upload_missing().await?;
        let layers = count(self.image.layers.len() as u64, "layer", "layers");
        let size = if sent == 0 { String::new() } else { format!(" ({})", bytes(size)) };
        note(&format!("{}: sent {sent} of {layers}{size}", self.name));
        Ok(())
    }

    /// The same without a message; returns their number and their bytes.
    pub(crate) async fn upload_missing(&self) -> Result<(usize, u64), Failure> {
        let missing = self.missing(self.image.layers.keys()).await?;
        let bars = MultiProgress::new();
        let sizes: Vec<u64> = stream::iter(missing)
            .map(|(digest, layer)| self.upload_layer(digest, layer, &bars))
            .buffer_unordered(PARALLEL_LAYERS)
            .try_collect()
            .await?;
        Ok((sizes.len(), sizes.iter().sum()))
    }

    /// The request that points the name at the image.
    pub(crate) fn request(&self) -> ImagePush {
        let configs = self.image.configs.values().cloned().collect();
        ImagePush { name: self.name.to_owned(), configs }
    }

    /// Points the name at the image.
    pub(crate) async fn commit(&self) -> Result<PushedImageView, Failure> {
        let call = ApiCall::new(Method::POST, ["images"])
            .query(self.project)
            .with_timeout(COPY_TIMEOUT)
            .json(&self.request())?;
        let client = &self.context.client;
        let mut reply = client.json::<PushedImageView>(call.clone()).await;
        // A layer may have been removed or lost since the upload.
        if reply.as_ref().is_err_and(|failure| failure.exit == Exit::REFUSED)
            && self.missing(self.image.layers.keys()).await.is_ok_and(|layers| !layers.is_empty())
        {
            self.upload().await?;
            reply = client.json(call).await;
        }
        let pushed = reply?;
        pushed.warnings.iter().for_each(|text| warn(text));
        Ok(pushed)
    }

    /// Those of these layers that the project lacks, the largest first.
    async fn missing<'d>(
        &self,
        digests: impl IntoIterator<Item = &'d BlobDigest>,
    ) -> Result<Vec<(BlobDigest, FileRange)>, Failure> {
        let digests = digests.into_iter().map(ToString::to_string).collect();
        let missing = missing_digests(digests, self.project, self.context).await?;
        let mut layers = Vec::from_iter(self.image.layers.clone());
        layers.retain(|(digest, _)| missing.contains(&digest.to_string()));
        layers.sort_by_key(|(_, layer)| std::cmp::Reverse(layer.size()));
        Ok(layers)
    }

    /// Returns the compressed size.
    async fn upload_layer(
        &self,
        digest: BlobDigest,
        layer: FileRange,
        bars: &MultiProgress,
    ) -> Result<u64, Failure> {
        let subject = format!("layer {} of {}", digest.short(), self.name);
        let bar = bars.add(progress_bar(layer.size(), &digest));
        let observer = bar.clone();
        let compress = move || layer.to_gzip(|range| observer.wrap_read(range));
        let gzip = blocking(&subject, compress).await?;
        bar.set_length(gzip.size());
        bar.set_message("sending");
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(20));
        let mut attempts = 1;
        while let Err(mut failure) = self.send(digest, &gzip, &bar).await {
            failure.message = format!("{subject}: {}", failure.message);
            let is_refused = !failure.retryable && failure.exit != Exit::FAILED;
            if is_refused || attempts == ATTEMPTS {
                return Err(failure);
            }
            attempts += 1;
            bars.suspend(|| note(&format!("retrying: {}", failure.message)));
            backoff.wait().await;
            // This also selects a server that responds. Only the reply may have been lost.
            if self.missing([&digest]).await.is_ok_and(|layers| layers.is_empty()) {
                break;
            }
        }
        Ok(gzip.size())
    }

    /// One attempt to upload a layer.
    async fn send(
        &self,
        digest: BlobDigest,
        gzip: &FileRange,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        let size = gzip.size();
        let call = ApiCall::new(Method::PUT, ["images", "blobs", digest.to_string().as_str()])
            .query(self.project)
            .header("content-length", size.to_string())
            .repeatable();
        // The sender outlives the body, so that the wait for the reply has a timeout too.
        let (sender, mut position) = watch::channel(0);
        let progress = sender.clone();
        let mut rest = gzip.clone();
        let chunks = std::iter::from_fn(move || {
            if rest.size() == 0 {
                return None;
            }
            let mut chunk = vec![0; rest.size().min(CHUNK_BYTES as u64) as usize];
            let result = rest.read_exact(&mut chunk);
            progress.send_replace(size - rest.size());
            Some(result.map(|()| chunk))
        });
        let body = reqwest::Body::wrap_stream(stream::iter(chunks));
        let limit = STALL_TIMEOUT + Duration::from_secs(size / COPY_BYTES_PER_SECOND);
        let stall = async {
            while let Ok(Ok(())) = timeout(limit, position.changed()).await {
                bar.set_position(*position.borrow());
            }
        };
        tokio::select! {
            reply = self.context.client.upload(call, "application/gzip", body) => reply.map(drop),
            () = stall => Err(Failure::failed("timed out waiting for the server")),
        }
    }
}

/// A bar that is shown on a terminal until it is dropped.
fn progress_bar(size: u64, digest: &BlobDigest) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} {msg:11} {bar:30} {bytes}/{total_bytes}");
    ProgressBar::new(size)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_finish(ProgressFinish::AndClear)
        .with_prefix(digest.short())
        .with_message("compressing")
}
