//! `orch source put`: the settings of a source.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Args;
use reqwest::Method;

use super::previews::PreviewArgs;
use super::wait::{SyncWait, SyncWaitFlags};
use super::{SourceRef, duration_text, request};
use crate::context::Context;
use crate::failure::Failure;
use crate::limits::SOURCE_KEYS_BYTES_MAX;
use crate::model::time::Millis;
use crate::output::warn;
use crate::verbs::{check_new, is_found};
use crate::view::source::{PutSource, SourceRow, SourceStatus};

#[derive(Debug, Args)]
pub(super) struct PutSourceArgs {
    #[command(flatten)]
    source: SourceRef,
    /// The repository: an HTTPS, HTTP or SSH URL, without a password
    #[arg(long, value_name = "URL")]
    git: String,
    /// A branch or tag [default: HEAD, or that of --after]
    #[arg(long = "ref", value_name = "REF")]
    reference: Option<String>,
    /// The directory with the files [default: the whole repository]
    #[arg(long, value_name = "DIRECTORY")]
    path: Option<String>,
    /// The interval of polls [default: 1m]
    #[arg(long, value_name = "DURATION")]
    every: Option<Millis>,
    /// Stop jobs, and remove other things, that are no longer in the repository
    #[arg(long)]
    prune: bool,
    /// Change nothing until orch source sync
    #[arg(long)]
    manual: bool,
    /// The secret with USER:PASSWORD, a token, or an SSH key and known hosts
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    /// The CA certificates of the Git server, in PEM
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Accept only commits that are signed by one of these public SSH keys
    #[arg(long, value_name = "FILE")]
    signed_by: Option<PathBuf>,
    /// Take only commits that this source has run healthy: NAME or PROJECT/NAME
    #[arg(long, value_name = "SOURCE")]
    after: Option<String>,
    /// How long a commit must have been healthy there [default: 0s]
    #[arg(long, value_name = "DURATION", requires = "after")]
    soak: Option<Millis>,
    /// The secret with the URL that results are posted to
    #[arg(long, value_name = "SECRET")]
    notify: Option<String>,
    /// Allow calls to a server's loopback interface; implied if --git names it
    #[arg(long)]
    local: bool,
    /// How long a sync waits for the batch jobs and runs that it would stop [default: 1h]
    #[arg(long, value_name = "DURATION")]
    grace: Option<Millis>,
    /// Begin the names of each Compose application's jobs, volumes and networks with its own
    #[arg(long)]
    separate: bool,
    #[command(flatten)]
    previews: PreviewArgs,
    #[command(flatten)]
    wait: SyncWaitFlags,
}

pub(super) async fn run(args: PutSourceArgs, context: &Context) -> Result<(), Failure> {
    let id = args.source.id()?;
    let body = PutSource {
        git: args.git,
        r#ref: args.reference,
        path: args.path,
        every: args.every.map(duration_text),
        prune: args.prune,
        manual: args.manual,
        credentials: args.credentials,
        ca: args.ca.map(|path| read_public_keys("--ca", &path)).transpose()?,
        signed_by: args.signed_by.map(|path| read_public_keys("--signed-by", &path)).transpose()?,
        after: args.after,
        soak: args.soak.map(duration_text),
        notify: args.notify,
        local: args.local,
        grace: args.grace.map(duration_text),
        separate: args.separate,
        previews: args.previews.settings(),
    };
    let exists = is_found(request(Method::GET, &id, None), context);
    check_new(format!("source {id}"), exists, context).await?;
    let old = match context.client.json::<SourceStatus>(request(Method::GET, &id, None)).await {
        Err(failure) if failure.retryable => return Err(failure),
        old => context.optional_if_found(&format!("source {id}"), old),
    };
    let row: SourceRow = context
        .client
        .json(request(Method::PUT, &id, None).only_new(context.only_new).json(&body)?)
        .await?;
    let dropped = old.as_ref().map(|old| dropped_flags(&old.settings, &body)).unwrap_or_default();
    if !dropped.is_empty() {
        warn(&format!(
            "source {id} no longer has {}; put replaces all settings",
            dropped.join(", ")
        ));
    }
    let last_sync = old.map_or(0, |old| old.row.last_sync);
    args.wait.follow(&id, row, SyncWait::Settings { last_sync }, context).await
}

fn dropped_flags(old: &PutSource, new: &PutSource) -> Vec<&'static str> {
    let flags = |put: &PutSource| {
        [
            ("--ref", put.r#ref.as_ref().map_or(put.after.is_some(), |name| name != "HEAD")),
            ("--path", put.path.as_ref().is_some_and(|path| !path.is_empty())),
            ("--prune", put.prune),
            ("--manual", put.manual),
            ("--credentials", put.credentials.is_some()),
            ("--ca", put.ca.is_some()),
            ("--signed-by", put.signed_by.is_some()),
            ("--after", put.after.is_some()),
            ("--notify", put.notify.is_some()),
            ("--grace", put.grace.is_some()),
            ("--previews", put.previews.is_some()),
        ]
    };
    let pairs = flags(old).into_iter().zip(flags(new));
    pairs.filter_map(|((flag, had), (_, has))| (had && !has).then_some(flag)).collect()
}

/// Refuses a private key, since every reader of the source would see it.
fn read_public_keys(flag: &str, path: &Path) -> Result<String, Failure> {
    let invalid = |why: &str| Failure::usage(format!("{flag} {}: {why}", path.display()));
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(SOURCE_KEYS_BYTES_MAX as u64 + 1).read_to_string(&mut text))
        .map_err(|error| invalid(&error.to_string()))?;
    if text.len() > SOURCE_KEYS_BYTES_MAX {
        return Err(invalid(&format!("must be at most {SOURCE_KEYS_BYTES_MAX} bytes")));
    }
    if text.contains("PRIVATE KEY-----") {
        return Err(invalid("contains a private key; use only the public part"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_flag_is_named() {
        let plain = PutSource { manual: true, ..PutSource::default() };
        let signed = PutSource { signed_by: Some("key".to_owned()), ..plain.clone() };
        assert_eq!(dropped_flags(&signed, &plain), ["--signed-by"]);
        assert!(dropped_flags(&plain, &signed).is_empty());
    }

    #[test]
    fn a_private_key_or_a_cut_file_is_not_sent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            read_public_keys("--signed-by", file.path())
        };
        assert_eq!(read("ssh-ed25519 AAAA").unwrap(), "ssh-ed25519 AAAA");
        assert!(read("-----END OPENSSH PRIVATE KEY-----").is_err());
        assert!(read(&"a".repeat(SOURCE_KEYS_BYTES_MAX + 1)).is_err());
    }
}
