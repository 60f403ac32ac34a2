//! `orch snapshot`: saves, inspects and restores the cluster's whole state as a file.

use std::fs::File;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use futures::StreamExt;
use reqwest::Method;

use super::restore_pause;
use crate::auth::keys;
use crate::common::backends::Backends;
use crate::common::client::connection::read_bounded;
use crate::common::client::{ApiCall, byte_stream};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::local_file::{interruptible, is_special};
use crate::common::output::format::{age, bytes, count, or_dash};
use crate::common::output::{note, warn};
use crate::configuration::secret::warn_of_lost;
use crate::env::disk::sync_directory;
use crate::fault::{self, Point};
use crate::model::name::ProjectName;
use crate::model::values::text::decode_lossy;
use crate::view::query::{RestoreSnapshot, ResumeRestore, SaveSnapshot};
use crate::view::servers::server::{KEYRING_HEADER, RestoreReply};
use crate::view::servers::snapshot::{RestorePlan, SnapshotSummary, VerifiedSnapshot};
use zeroize::Zeroizing;

/// Verbs of `orch snapshot`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch snapshot save cluster.snap
  orch snapshot save --project shop shop.snap
  orch snapshot inspect cluster.snap          works without a server
  orch snapshot restore cluster.snap --yes    replace the cluster's state, except for live data
  orch snapshot restore cluster.snap --keep-zk
                                              the same, except for ZooKeeper's tree and sessions
  orch snapshot restore shop.snap --yes       replace that project, and nothing else
  orch snapshot restore cluster.snap --rehearsal
                                              in a new cluster: pause all that acts on the outside
  orch snapshot resume                        resume all that a restore has paused")]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    verb: SnapshotVerb,
}

/// The keyring of a snapshot.
#[derive(Debug, Args)]
struct KeyringFlags {
    /// Keyring of the cluster that the snapshot comes from, if that is another one
    #[arg(long, value_name = "FILE")]
    keyring: Option<PathBuf>,
    /// File with the passphrase that seals that keyring
    #[arg(long, value_name = "FILE", requires = "keyring")]
    passphrase_file: Option<PathBuf>,
    /// That keyring is lost: restore everything but the secrets and certificates that it has sealed
    #[arg(long)]
    without_keyring: bool,
}

impl KeyringFlags {
    /// The keyring in clear text.
    fn text(&self) -> Result<Option<Zeroizing<String>>, Failure> {
        let read = |path: &PathBuf| {
            let read = File::open(path).and_then(read_bounded).map(Zeroizing::new);
            read.map_err(|error| Failure::failed(format!("can't read {}: {error}", path.display())))
        };
        let Some(path) = &self.keyring else { return Ok(None) };
        let passphrase = self.passphrase_file.as_ref().map(read).transpose()?;
        let passphrase = passphrase.as_ref().map(|bytes| bytes.as_slice());
        let keyring = keys::parse(&decode_lossy(&read(path)?), passphrase);
        let wrong = |error| Failure::new(Exit::REFUSED, format!("{}: {error}", path.display()));
        Ok(Some(keyring.map_err(wrong)?.to_text()))
    }
}

#[derive(Debug, Subcommand)]
enum SnapshotVerb {
    /// Save the cluster's state to a file
    Save {
        /// File to write; an existing one is replaced when the snapshot is complete
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Only this project: its settings, jobs, variables, policies and topics
        #[arg(long, short, value_name = "PROJECT")]
        project: Option<ProjectName>,
    },
    /// Replace the cluster's whole state, or one project, with a snapshot
    Restore {
        /// The snapshot
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Don't ask for confirmation
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        keyring: KeyringFlags,
        /// Only this project of the snapshot; others stay as they are
        #[arg(long, short, value_name = "PROJECT")]
        project: Option<ProjectName>,
        /// Leave ZooKeeper's tree, its sessions and migrations as they are [default: if the tree
        /// changes, all sessions end]
        #[arg(long)]
        keep_zk: bool,
        /// Also return existing topics to the snapshot: later messages are lost, and acknowledged
        /// ones are delivered again [default: only missing topics are restored]
        #[arg(long)]
        replace_topics: bool,
        /// Try another cluster's snapshot: its services, notifications, backups, pools, sources,
        /// workflows and all other work on the outside stay paused, also when agents join
        #[arg(long)]
        rehearsal: bool,
        /// Only show what the restore would lose, repeat or pause
        #[arg(long)]
        dry_run: bool,
    },
    /// Resume all that a restore has paused, and end a rehearsal
    Resume {
        /// Only start the services and system jobs of a rehearsal, which continues
        #[arg(long)]
        services: bool,
        /// Don't ask for confirmation in a rehearsal
        #[arg(long, short)]
        yes: bool,
    },
    /// Verify a snapshot and show a summary of it
    Inspect {
        /// The snapshot
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

pub(crate) async fn run(args: SnapshotArgs, context: &Context, backends: &Backends) -> Outcome {
    match args.verb {
        SnapshotVerb::Save { file, project } => {
            let verified = interruptible(save(&file, project, context, backends)).await?;
            let (size, checksum) = match &verified {
                VerifiedSnapshot::Known(summary) => (summary.bytes, &summary.checksum),
                VerifiedSnapshot::Newer { bytes, checksum } => {
                    warn(
                        "the snapshot's format is newer than this program, which has verified only \
                         its checksum and can't inspect it; install the servers' release on this host",
                    );
                    (*bytes, checksum)
                }
            };
            context.output.value(&verified, || {
                format!("saved {} ({}, checksum {checksum})", file.display(), bytes(size))
            })?;
        }
        SnapshotVerb::Restore {
            file,
            yes,
            keyring,
            project,
            keep_zk,
            replace_topics,
            rehearsal,
            dry_run,
        } => {
            let project = project.map(String::from);
            let without_keyring = keyring.without_keyring;
            let query =
                RestoreSnapshot { project, without_keyring, keep_zk, replace_topics, rehearsal };
            restore(file, yes, dry_run, keyring, query, context, backends).await?;
        }
        SnapshotVerb::Resume { services, yes } => {
            restore_pause::resume(ResumeRestore { services }, yes, context).await?;
        }
        SnapshotVerb::Inspect { file } => {
            let summary = read(&file, backends.inspect_snapshot)?;
            context.output.value(&summary, || describe(&summary, context))?;
        }
    }
    Ok(Exit::DONE)
}

fn describe(summary: &SnapshotSummary, context: &Context) -> String {
    let only = summary.project.as_ref().map(|project| format!("{:<13}{project}\n", "project"));
    let mut text = only.unwrap_or_default();
    for (name, value) in [
        ("cluster", summary.cluster_id.clone()),
        ("index", summary.index.to_string()),
        ("saved at", format!("{} ({} ago)", summary.at, age(context.output.now, summary.at))),
        ("jobs", summary.jobs.to_string()),
        ("nodes", summary.nodes.to_string()),
        ("allocations", summary.allocations.to_string()),
        ("variables", summary.variables.to_string()),
        (
            "topics",
            format!("{} ({})", summary.topics, count(summary.messages, "message", "messages")),
        ),
        ("znodes", or_dash(summary.zookeeper.znodes.map(|n| n.to_string()).unwrap_or_default())),
        ("last event", summary.last_event.to_string()),
        ("size", bytes(summary.bytes)),
        ("checksum", format!("{} (verified)", summary.checksum)),
    ] {
        text.push_str(&format!("{name:<13}{value}\n"));
    }
    text
}

fn read<T>(file: &Path, check: fn(File) -> Result<T, String>) -> Result<T, Failure> {
    let input = File::open(file)
        .map_err(|error| Failure::failed(format!("can't read {}: {error}", file.display())))?;
    check(input).map_err(|error| Failure::failed(format!("{}: {error}", file.display())))
}

/// Saves under a temporary name until the snapshot is complete and verified.
async fn save(
    file: &Path,
    project: Option<ProjectName>,
    context: &Context,
    backends: &Backends,
) -> Result<VerifiedSnapshot, Failure> {
    if file == Path::new("-") || is_special(file) {
        let what = format!("{} is not a regular file", file.display());
        return Err(Failure::usage(what).hint("name a file: a snapshot is read again to verify it"));
    }
    let query =
        SaveSnapshot { project: project.map(String::from), consistency: context.consistency };
    let call = ApiCall::get(["snapshot"]).query(&query).streaming("application/octet-stream");
    let mut stream = byte_stream(context.client.send(call).await?);
    let failed = |error| Failure::failed(format!("can't write {}: {error}", file.display()));
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    // Only its owner can read such a file, and a snapshot contains passwords.
    let partial =
        tempfile::Builder::new().prefix("snapshot-").suffix(".partial").tempfile_in(directory);
    let mut partial = partial.map_err(failed)?;
    fault::point(Point::SaveCreated);
    while let Some(chunk) = stream.next().await {
        partial.write_all(&chunk?).map_err(failed)?;
    }
    fault::point(Point::SaveWritten);
    partial.as_file().sync_all().map_err(failed)?;
    fault::point(Point::SaveSynced);
    let summary = read(partial.path(), backends.verify_snapshot)?;
    partial.persist(file).map_err(|persist| failed(persist.error))?;
    fault::point(Point::SaveRenamed);
    sync_directory(directory).map_err(failed)?;
    Ok(summary)
}

async fn restore(
    file: PathBuf,
    yes: bool,
    dry_run: bool,
    keyring: KeyringFlags,
    query: RestoreSnapshot,
    context: &Context,
    backends: &Backends,
) -> Result<(), Failure> {
    // Of a newer format only the servers know the contents.
    let summary = match read(&file, backends.verify_snapshot)? {
        VerifiedSnapshot::Known(summary) => Some(*summary),
        VerifiedSnapshot::Newer { .. } => None,
    };
    let keyring = keyring.text()?;
    let project = query.project.as_ref().or(summary.as_ref().and_then(|all| all.project.as_ref()));
    let only = project.map(|name| format!("project {name}"));
    if only.is_none() && !query.keep_zk {
        crate::zk::warn_of_restore(summary.as_ref().map(|all| &all.zookeeper), context).await;
    }
    let call = ApiCall::new(Method::POST, ["snapshot", "plan"]).query(&query).file(file.clone());
    let plan: RestorePlan = context.client.json(call.without_key()).await?;
    plan.warnings.iter().for_each(|warning| warn(warning));
    if plan.topics_kept > 0 {
        let topics = count(plan.topics_kept, "topic", "topics");
        note(&format!(
            "note: the restore leaves {topics} with messages and subscriptions unchanged; \
             --replace-topics returns them to the snapshot"
        ));
    }
    if (dry_run || !yes) && !plan.paused.is_empty() {
        note(&format!("note: paused after the restore:{}", restore_pause::lines(&plan.paused)));
    }
    if dry_run {
        return context.output.value(&plan, || "dry run: nothing was changed".to_owned());
    }
    if !yes {
        let whole = if query.keep_zk {
            "the cluster's state, except for ZooKeeper's part"
        } else {
            "the cluster's whole state"
        };
        confirm(summary.as_ref(), only.as_deref().unwrap_or(whole), context)?;
    }
    let mut call =
        ApiCall::new(Method::PUT, ["snapshot"]).query(&query).file(file.clone()).without_key();
    if let Some(keyring) = keyring {
        call = call.header(KEYRING_HEADER, STANDARD.encode(keyring));
    }
    let reply: RestoreReply = context.client.json(call).await?;
    context.output.value(&reply, || {
        let what = only.as_deref().unwrap_or("the cluster");
        let ended = reply.zk_sessions_ended.filter(|ended| *ended > 0).map(|ended| {
            format!("\nended {}", count(ended, "ZooKeeper session", "ZooKeeper sessions"))
        });
        let kept =
            reply.zk_sessions_kept.map(|_| "\nZooKeeper's znodes and sessions are unchanged");
        let ended = ended.as_deref().or(kept).unwrap_or_default();
        format!("restored {what} from {} (index {}){ended}", file.display(), reply.index)
    })?;
    if reply.zk_sessions_revoked.is_some_and(|revoked| revoked > 0) {
        note(
            "note: a lock can be taken again when its last holder has reconnected or timed out; until \
             then orch zk sessions shows that session as revoked",
        );
    }
    warn_of_lost(&reply.lost_secrets);
    if !reply.images_to_push.is_empty() {
        let number = count(reply.images_to_push.len() as u64, "image is", "images are");
        note(&format!(
            "warning: {number} not in the snapshot and on no server; push exactly these builds \
             again (orch image push NAME --file ARCHIVE), or deploy new ones:"
        ));
        reply.images_to_push.iter().for_each(|image| note(&format!("  {image}")));
    }
    restore_pause::warn_of(&reply.paused);
    Ok(())
}

fn confirm(
    summary: Option<&SnapshotSummary>,
    what: &str,
    context: &Context,
) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(format!("restoring replaces {what}"))
            .hint("add --yes when there is no terminal to ask on"));
    }
    let which = summary.map_or("of a newer release".to_owned(), |summary| {
        format!("from {} ago ({} jobs)", age(context.output.now, summary.at), summary.jobs)
    });
    note(&format!("This replaces {what} with a snapshot {which}.\nType yes to continue:"));
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(|error| Failure::failed(format!("can't read the answer: {error}")))?;
    match answer.trim() {
        "yes" => Ok(()),
        _ => Err(Failure::new(Exit::REFUSED, "nothing was changed")),
    }
}
