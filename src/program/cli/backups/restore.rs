//! `orch backup restore`: has the cluster restore a volume, or reads a repository without a cluster.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use orch_env::workers::OsWorkers;
use orch_rpc::backup::{
    CLUSTER_FILES, RepositoryCredentials, RepositoryLocation, WorkerJob, WorkerProgress,
    WorkerReply, WorkerTask, run_worker,
};
use reqwest::{Method, StatusCode};
use tokio::sync::{mpsc, watch};

use super::BackupRef;
use super::put::{read_password, s3_key, try_session_token};
use crate::common::client::read_json;
use crate::common::context::Context;
use crate::common::failure::Failure;
use crate::common::output::format::age;
use crate::common::output::warn;
use crate::common::target::ProjectFlag;
use crate::model::backups::{BackupItemKind, BackupSnapshot, BackupTarget, S3Location};
use crate::model::name::{BackupName, NodeName};
use crate::view::backups::{
    BackupRestoreStarted, BackupRestored, BackupSnapshotRow, BackupSnapshots, RestoreBackup,
};
use crate::view::volumes::volume::VolumeRestored;
use crate::volumes::operations::{can_follow, check_complete, commands, finish_operation};

/// A repository that the command reads itself.
#[derive(Debug, Args)]
pub(super) struct DirectAccess {
    /// Read this repository, without a cluster: s3:URL, or a directory of this machine
    #[arg(long, value_name = "TARGET", requires = "password_file")]
    pub(super) from: Option<String>,
    /// File with its password
    #[arg(long, value_name = "FILE", requires = "from")]
    password_file: Option<PathBuf>,
    /// Its region in S3
    #[arg(long, value_name = "REGION", requires = "from")]
    region: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch backup restore data shop_db --node n2      in place of a lost copy; its job starts
  orch backup restore data shop_db --as trial     as a new volume
  orch backup restore data shop_db --snapshot 4f9c01ab --replace
  orch backup restore --from s3:https://HOST/BUCKET/cluster --password-file pw --dir saved
Nothing changes until the volume is complete. Ctrl-C stops the output; the restore continues,
see orch volume operations.")]
pub(super) struct RestoreBackupArgs {
    /// The backup
    #[arg(value_name = "NAME", required_unless_present = "from", conflicts_with = "from")]
    name: Option<BackupName>,
    /// The volume, host path, or anonymous volume (JOB.REPLICA:/PATH)
    #[arg(value_name = "VOLUME", required_unless_present = "from")]
    volume: Option<String>,
    /// The snapshot [default: the last one]
    #[arg(long, value_name = "ID")]
    snapshot: Option<String>,
    /// The node [default: the one that has or had the volume]
    #[arg(long, value_name = "NODE", conflicts_with = "from")]
    node: Option<NodeName>,
    /// Restore it under another name
    #[arg(long = "as", value_name = "NAME", conflicts_with = "from")]
    new_name: Option<String>,
    /// Overwrite a volume that exists; its jobs must be stopped
    #[arg(long, conflicts_with = "from")]
    replace: bool,
    /// Restore what can be read of a damaged snapshot; list the rest, and then exit with 1
    #[arg(long, conflicts_with = "from")]
    allow_damaged: bool,
    /// Return once the restore has begun
    #[arg(long, short, conflicts_with = "from")]
    detach: bool,
    #[command(flatten)]
    project: ProjectFlag,
    #[command(flatten)]
    pub(super) direct: DirectAccess,
    /// With --from: a new directory for the cluster's snapshot and keyring
    #[arg(long, value_name = "DIR", conflicts_with = "name")]
    dir: Option<PathBuf>,
}

struct OpenedRepository {
    reply: WorkerReply,
    /// The session token, if S3's key needs one.
    session_token: Option<String>,
}

impl DirectAccess {
    async fn run(
        &self,
        key: String,
        session_token: Option<String>,
        task: WorkerTask,
    ) -> Result<WorkerReply, Failure> {
        let from = self.from.as_deref().unwrap_or_default();
        let location = match from.parse() {
            _ if !from.contains(':') => RepositoryLocation::Directory(from.into()),
            Ok(BackupTarget::Directory { path, .. }) => RepositoryLocation::Directory(path.into()),
            Ok(BackupTarget::S3(location)) => {
                let region = self.region.clone().unwrap_or(location.region);
                RepositoryLocation::S3(S3Location { region, is_local: true, ..location })
            }
            Err(why) => return Err(Failure::usage(format!("--from: {why}"))),
        };
        let [id, secret] = s3_key();
        let credentials = RepositoryCredentials { key, s3: id.zip(secret), session_token };
        if credentials.s3.is_none() && matches!(location, RepositoryLocation::S3(_)) {
            return Err(Failure::usage("--from: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
        }
        // It relays nothing.
        let (output, input) = mpsc::channel(1);
        let (progress, mut changes) = watch::channel(WorkerProgress::default());
        let warn_of_waits = async {
            let mut last = None::<String>;
            while changes.changed().await.is_ok() {
                let waiting = changes.borrow().waiting.clone();
                if let (None, Some(text)) = (&last, &waiting) {
                    warn(text);
                }
                last = waiting;
            }
        };
        let job = WorkerJob { location, credentials, task, cache: None };
        let (done, ()) =
            tokio::join!(run_worker(&OsWorkers, job, input, output, progress), warn_of_waits);
        done.map_err(|why| Failure::failed(format!("{from}: {why}")))
    }

    async fn open(&self) -> Result<OpenedRepository, Failure> {
        let password = read_password(self.password_file.as_deref().unwrap_or(Path::new("")))?;
        let attempt = |session_token: Option<String>| {
            let task = WorkerTask::Open { password: password.clone(), may_create: false };
            async move {
                let reply = self.run(String::new(), session_token.clone(), task).await?;
                Ok::<_, Failure>(OpenedRepository { reply, session_token })
            }
        };
        let is_s3 = self.from.as_ref().is_some_and(|from| from.starts_with("s3:"));
        try_session_token(is_s3, attempt).await
    }

    pub(super) async fn snapshots(&self) -> Result<BackupSnapshots, Failure> {
        let WorkerReply { snapshots, damaged, .. } = self.open().await?.reply;
        Ok(BackupSnapshots { items: snapshots.iter().map(Into::into).collect(), damaged })
    }
}

fn describe(snapshot: &BackupSnapshotRow, context: &Context) -> String {
    format!(
        "snapshot {} of {} ({} ago)",
        snapshot.id,
        snapshot.at,
        age(context.output.now, snapshot.at)
    )
}

pub(super) async fn run(args: RestoreBackupArgs, context: &Context) -> Result<(), Failure> {
    let Some((name, volume)) = args.name.clone().zip(args.volume.clone()) else {
        return fetch_cluster(&args, context).await;
    };
    let RestoreBackupArgs {
        snapshot, node, new_name, replace, allow_damaged, detach, project, ..
    } = args;
    let node = node.map(Into::into);
    let request = RestoreBackup { volume, snapshot, node, name: new_name, replace, allow_damaged };
    let backup = BackupRef { name, project };
    let mut call = backup.call(Method::POST, &["restore"]).json(&request)?;
    if detach || can_follow(backup.project.name(), context).await {
        call = call.parameter("detach", "true");
    }
    let response = context.client.send(call.without_key().without_timeout()).await?;
    if response.status() != StatusCode::ACCEPTED {
        return report(&read_json::<BackupRestored>(response).await?, context);
    }
    let started: BackupRestoreStarted = read_json(response).await?;
    if detach {
        print_warnings(&started.volume, &started.snapshot);
        return context.output.value(&started, || {
            let VolumeRestored { name, node, .. } = &started.volume;
            let from = describe(&started.snapshot, context);
            let commands = commands(&started.operation);
            format!("restoring volume {name} on {node} from {from}\nfollow it with: {commands}")
        });
    }
    let BackupRestoreStarted { operation, volume, snapshot } = started;
    let ended = finish_operation(&operation, context).await?;
    let total: u64 = ended.volumes.iter().map(|one| one.unread_count).sum();
    let unread = ended.volumes.into_iter().flat_map(|one| one.unread).collect();
    let unread_count = (total > 0).then_some(total);
    report(&BackupRestored { volume, snapshot, unread, unread_count }, context)
}

fn print_warnings(volume: &VolumeRestored, snapshot: &BackupSnapshotRow) {
    volume.warning.iter().for_each(|text| warn(text));
    if snapshot.may_be_torn {
        let id = &snapshot.id;
        warn(&format!(
            "snapshot {id} may be torn: files changed while it was read; check the data"
        ));
    }
    if snapshot.contents.len() > 1 {
        let all = snapshot.contents.join(", ");
        let id = &snapshot.id;
        warn(&format!("{all} were saved together; restore each with --snapshot {id}"));
    }
}

fn report(done: &BackupRestored, context: &Context) -> Result<(), Failure> {
    let BackupRestored { volume, snapshot, unread, unread_count } = done;
    print_warnings(volume, snapshot);
    let printed = context.output.value(done, || {
        format!(
            "restored volume {} on {} from {}",
            volume.name,
            volume.node,
            describe(snapshot, context)
        )
    });
    check_complete(&volume.name, unread, unread_count.unwrap_or_default()).and(printed)
}

async fn fetch_cluster(args: &RestoreBackupArgs, context: &Context) -> Result<(), Failure> {
    let into =
        args.dir.as_ref().ok_or_else(|| Failure::usage("--from: add --dir DIR for the files"))?;
    let OpenedRepository { reply: opened, session_token } = args.direct.open().await?;
    opened.check_last(args.snapshot.is_some(), context.output.now).map_err(Failure::failed)?;
    let all = &opened.snapshots[..];
    let named = args.snapshot.as_ref().map(|id| BackupSnapshot::find(all, id)).transpose();
    let all = named.map_err(Failure::failed)?.map_or(all, std::slice::from_ref);
    if !all.is_empty() && !all.iter().any(BackupSnapshot::is_of_cluster) {
        let why = "--from: the repository has volumes; put a backup with this target, and restore from that";
        return Err(Failure::usage(why).hint("orch help backup"));
    }
    let (all, earlier) = all.split_at(BackupSnapshot::earlier_cluster(all).unwrap_or(all.len()));
    if let Some(last) = earlier.first() {
        let at = last.at.to_rfc3339();
        let id = last.short_id();
        warn(&format!("an earlier cluster was last saved at {at}; for that, add --snapshot {id}"));
    }
    let (snapshot, item) =
        BackupSnapshot::newest(all, &|item| item.kind == BackupItemKind::Cluster)
            .map_err(|why| Failure::failed(format!("the cluster {why}")))?;
    let failed = |error| Failure::failed(format!("can't create {}: {error}", into.display()));
    std::fs::DirBuilder::new().mode(0o700).create(into).map_err(failed)?;
    let task = WorkerTask::Restore {
        snapshot: snapshot.id.clone(),
        item: item.clone(),
        into: into.clone(),
        allow_damaged: false,
    };
    let restored = args.direct.run(opened.key.clone(), session_token, task).await;
    restored.inspect_err(|_| drop(std::fs::remove_dir_all(into)))?;
    let top = into.join(&item.name);
    let moved =
        CLUSTER_FILES.iter().try_for_each(|name| std::fs::rename(top.join(name), into.join(name)));
    moved.and_then(|()| std::fs::remove_dir(top)).map_err(failed)?;
    let row = snapshot.into();
    let [file, keyring] = CLUSTER_FILES.map(|name| into.join(name).display().to_string());
    context.output.value(&row, || {
        format!(
            "fetched {}\nrestore it with: orch snapshot restore {file} --keyring {keyring}",
            describe(&row, context)
        )
    })
}
