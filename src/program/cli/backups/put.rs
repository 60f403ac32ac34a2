//! `orch backup put`. It changes only the settings that are named: a forgotten `--keep` would
//! otherwise remove snapshots.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::volumes::{VolumeExceptionFlags, warn_of_changes};
use super::{BackupRef, finish};
use crate::common::client::connection::read_bounded_text;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::output::note;
use crate::common::verbs::{check_new, is_found};
use crate::view::backups::{BackupRow, BackupSettings, BackupWritten, PutBackup};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch backup put shop -p shop --to s3:https://HOST/BUCKET/shop --password-file pw
  orch backup put shop -p shop --cron '30 2 * * *' --keep 90d
  orch backup put shop -p shop --before 'db=pg_dumpall -U postgres -f /dumps/all.sql'
Settings that are not named stay as they are. With --to, S3's key is read from AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY and, if it needs that, AWS_SESSION_TOKEN. Keep the password outside the
cluster: nothing can replace it.")]
pub(super) struct PutBackupArgs {
    #[command(flatten)]
    backup: BackupRef,
    /// The repository: s3:https://HOST/BUCKET/PATH, or NODE:/DIRECTORY
    #[arg(long, value_name = "TARGET")]
    to: Option<String>,
    /// File with the repository's password; makes you the backup's author
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// S3's region [default: the one that S3 or Amazon's host name gives, or us-east-1]
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Save the cluster's state and keyring [default: the project's volumes]
    #[arg(long)]
    cluster: bool,
    /// Save the volumes of all projects
    #[arg(long)]
    all_projects: bool,
    /// Save only this volume or host path; repeatable, replaces the earlier list, and '' is for all
    #[arg(long, value_name = "NAME")]
    volume: Vec<String>,
    #[command(flatten)]
    exceptions: VolumeExceptionFlags,
    /// Time between runs [default: 1h for the cluster, 24h for volumes]
    #[arg(long, value_name = "DURATION")]
    every: Option<String>,
    /// Times of runs, for example '30 2 * * *'
    #[arg(long, value_name = "PATTERN")]
    cron: Option<String>,
    /// Time zone of the schedule [default: UTC]
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// How long snapshots are kept, for example 180d; m is minutes [default: 14d]
    #[arg(long, value_name = "DURATION")]
    keep: Option<String>,
    /// How many of the last snapshots are kept at any age [default: 3]
    #[arg(long, value_name = "N")]
    keep_last: Option<u32>,
    /// Also keep the last snapshot of each of the last N weeks that have one
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Also keep the last snapshot of each of the last N months that have one
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Also keep the last snapshot of each of the last N years that have one
    #[arg(long, value_name = "N")]
    keep_yearly: Option<u32>,
    /// First run a shell command in each replica of a job; repeatable, and JOB= removes it
    #[arg(long, value_name = "JOB=COMMAND")]
    before: Vec<String>,
    /// Longest duration of a job's command; '' removes it [default: --timeout]
    #[arg(long, value_name = "DURATION")]
    before_timeout: Option<String>,
    /// Read all volumes without a local copy or a pause; only safe for files that don't change
    #[arg(long)]
    live: bool,
    /// Longest pause of a job; ends --live [default: 30s]
    #[arg(long, value_name = "DURATION")]
    max_pause: Option<String>,
    /// Longest duration of a run [default: 24h]
    #[arg(long, value_name = "DURATION")]
    timeout: Option<String>,
    /// Don't wait for the first run
    #[arg(long, short)]
    detach: bool,
}

/// Reads it as restic does: without a byte order mark, and without white space at its ends.
pub(super) fn read_password(path: &Path) -> Result<String, Failure> {
    let text = File::open(path).and_then(read_bounded_text);
    let text =
        text.map_err(|error| Failure::failed(format!("can't read {}: {error}", path.display())))?;
    Ok(text.trim().to_owned())
}

pub(super) fn s3_key() -> [Option<String>; 2] {
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| std::env::var(name).ok())
}

/// Passes `AWS_SESSION_TOKEN` only after an attempt without it has failed, since a shell may have
/// a stale token beside a permanent key.
pub(super) async fn try_session_token<T, F: Future<Output = Result<T, Failure>>>(
    has_s3_key: bool,
    attempt: impl Fn(Option<String>) -> F,
) -> Result<T, Failure> {
    let token = std::env::var("AWS_SESSION_TOKEN").unwrap_or_default();
    let mut first = match attempt(None).await {
        Err(failure) if has_s3_key && !token.is_empty() => failure,
        result => return result,
    };
    attempt(Some(token)).await.map_err(|second| {
        if second.message != first.message {
            first.message = format!("{first}; with AWS_SESSION_TOKEN: {second}");
        }
        first
    })
}

/// The settings in a server's reply that this release does not know. They are sent back as they are.
fn newer_settings(reply: &Value, row: &BackupRow) -> Map<String, Value> {
    let known = json!(row.settings);
    let mut settings = reply["settings"].as_object().cloned().unwrap_or_default();
    settings.retain(|key, _| known.get(key).is_none());
    settings
}

pub(super) async fn run(args: PutBackupArgs, context: &Context) -> Result<(), Failure> {
    let exists = is_found(args.backup.call(Method::GET, &[]), context);
    check_new(format!("backup {}", args.backup.name), exists, context).await?;
    let reply: Option<Value> = match context.client.json(args.backup.call(Method::GET, &[])).await {
        Err(failure) if failure.exit != Exit::NOT_FOUND => return Err(failure),
        Err(_) if args.to.is_none() => {
            return Err(Failure::usage(format!(
                "backup {} is new; add --to TARGET",
                args.backup.name
            )));
        }
        reply => reply.ok(),
    };
    let known = reply.as_ref().map(BackupRow::deserialize).transpose();
    let known = known.map_err(|error| Failure::failed(format!("unexpected response: {error}")))?;
    let newer = reply.as_ref().zip(known.as_ref()).map(|(reply, row)| newer_settings(reply, row));
    let mut old = known.as_ref().map(|row| row.settings.clone()).unwrap_or_default();
    let project = args.backup.project.project().cloned().unwrap_or_default();
    for text in &args.before {
        let invalid = || {
            Failure::usage(
                "--before: use JOB=COMMAND, for example 'db=pg_dumpall -f /dumps/all.sql'",
            )
        };
        let (job, command) = text.split_once('=').ok_or_else(invalid)?;
        let job = if job.contains('/') { job.to_owned() } else { format!("{project}/{job}") };
        old.before.insert(job, command.to_owned());
    }
    old.before.retain(|_, command| !command.is_empty());
    if let Some(text) = args.before_timeout {
        old.before_timeout = (!text.is_empty()).then_some(text);
    }
    args.exceptions.apply(&mut old, project.as_str())?;
    let may_weaken = args.live || !args.volume.is_empty();
    if args.every.is_some() || args.cron.is_some() {
        (old.every, old.cron) = (args.every, args.cron);
    }
    if args.live || args.max_pause.is_some() {
        (old.live, old.max_pause) = (args.live, args.max_pause);
    }
    if !args.volume.is_empty() {
        old.volumes = args.volume.into_iter().filter(|name| !name.is_empty()).collect();
    }
    let is_s3 = args.to.as_ref().is_some_and(|to| to.starts_with("s3:"));
    let [access_key_id, secret_access_key] = if is_s3 { s3_key() } else { [None, None] };
    let is_same_target = args.to.as_ref().is_none_or(|to| *to == old.to);
    let settings = BackupSettings {
        region: if is_same_target { args.region.or(old.region) } else { args.region },
        to: args.to.unwrap_or(old.to),
        cluster: args.cluster || old.cluster,
        all_projects: args.all_projects || old.all_projects,
        zone: args.zone.or(old.zone),
        keep: args.keep.or(old.keep),
        keep_last: args.keep_last.or(old.keep_last),
        keep_weekly: args.keep_weekly.or(old.keep_weekly),
        keep_monthly: args.keep_monthly.or(old.keep_monthly),
        keep_yearly: args.keep_yearly.or(old.keep_yearly),
        timeout: args.timeout.or(old.timeout),
        ..old
    };
    let password = args.password_file.as_deref().map(read_password).transpose()?;
    let request =
        PutBackup { settings, password, access_key_id, secret_access_key, session_token: None };
    let attempt = |session_token: Option<String>| {
        let has_token = session_token.is_some();
        let mut body = json!(PutBackup { session_token, ..request.clone() });
        if let (Some(settings), Some(newer)) = (body["settings"].as_object_mut(), &newer) {
            for (key, value) in newer {
                settings.entry(key).or_insert_with(|| value.clone());
            }
        }
        let call = args.backup.call(Method::PUT, &[]).only_new(context.only_new).json(&body);
        async move {
            let call = call?.without_key().without_timeout();
            let written: BackupWritten = context.client.json(call).await?;
            if has_token {
                note(
                    "note: runs and restores fail once AWS_SESSION_TOKEN expires; repeat put with \
                     --to and a new or permanent key before then",
                );
            }
            Ok::<_, Failure>(written)
        }
    };
    let written = try_session_token(request.access_key_id.is_some(), attempt).await?;
    if request.password.is_some() {
        note(
            "note: keep the password outside the cluster; once that is lost, nothing else opens the backup",
        );
    }
    if may_weaken {
        warn_of_changes(known.as_ref(), &args.backup.fetch(context).await?);
    }
    finish(&args.backup, written, args.detach, context).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::routing::get;
    use axum::{Json, Router};
    use clap::{Command, FromArgMatches as _};
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_setting_of_a_newer_server_is_sent_back() {
        let settings = json!({"to": "n1:/b", "keep": "9d", "exclude_volumes": ["v"], "later": [1]});
        let row = json!({
            "name": "b", "project": "default", "settings": settings, "saves": "", "schedule": "",
            "status": "pending", "message": "", "runs": [], "volumes": [], "warnings": [],
        });
        let sent = Arc::new(Mutex::new(Value::Null));
        let seen = Arc::clone(&sent);
        let route = get(async move || Json(row)).put(async move |Json(body): Json<Value>| {
            *seen.lock() = body["settings"].clone();
            Json(BackupWritten::default())
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let context = Context::for_server(&format!("http://{}", listener.local_addr().unwrap()));
        tokio::spawn(axum::serve(listener, Router::new().fallback(route)).into_future());

        let flags = ["put", "b", "--include-volume", "v"];
        let matches = PutBackupArgs::augment_args(Command::new("put")).get_matches_from(flags);
        run(PutBackupArgs::from_arg_matches(&matches).unwrap(), &context).await.unwrap();
        let sent = sent.lock();
        assert_eq!((&sent["later"], &sent["keep"]), (&json!([1]), &json!("9d")));
        assert_eq!(sent["exclude_volumes"], Value::Null);
    }
}
