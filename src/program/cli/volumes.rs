//! `orch volume`: lists, moves, chooses, saves, restores, resets and removes the volumes on nodes.
//!
//! The folder also has `in_progress`. May use `common`.

mod choice;
pub(crate) mod in_progress;
mod lookup;
pub(crate) mod moves;
pub(crate) mod operations;
mod recover;
mod restore;
mod save;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use reqwest::{Method, StatusCode};

use self::lookup::{VolumeScope, not_found};
use crate::common::client::{ApiCall, read_json};
use crate::common::confirm::confirm;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::follow::Follower;
use crate::common::output::format::{bytes, last_backup, or_dash, printable};
use crate::common::output::warn;
use crate::common::target::ProjectFlag;
use crate::model::backups::is_mount_name;
use crate::model::name::NodeName;
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::view::encoding::time::age;
use crate::view::volumes::operation::OperationRow;
use crate::view::volumes::volume::{
    ListVolumes, RemoveVolume, ResetVolume, VolumeCopyState, VolumePage, VolumeReset, VolumeRow,
};

/// Verbs of `orch volume`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch volume ls
  orch volume move shop_data --to n2           with its jobs, which run during the copy
  orch volume use shop_data --node n1          choose among its copies; deletes nothing
  orch volume save data data.tar.gz -p shop    shop_data, by its name in the Compose file
  orch volume save --all /srv/backup -p shop
  orch volume restore shop_data data.tar.gz --node n2
  orch volume recover -p shop                  bring back its missing volumes
  orch volume reset shop_data                  after its disk was lost: start empty
  orch volume rm shop_data --node n1
More: orch help volumes")]
pub(crate) struct VolumeArgs {
    #[command(subcommand)]
    verb: VolumeVerb,
}

#[derive(Debug, Subcommand)]
enum VolumeVerb {
    /// List volumes with their nodes, sizes and jobs
    Ls {
        #[command(flatten)]
        scope: VolumeScope,
    },
    /// Show the copies of a volume, with their replicas and last use
    Status {
        /// The volume
        #[arg(value_name = "NAME", value_parser = volume_name)]
        name: String,
        #[command(flatten)]
        scope: VolumeScope,
    },
    /// Move a volume to another node, with its jobs
    Move(moves::MoveArgs),
    /// List the moves that are in progress, and the last ones
    Moves {
        #[command(flatten)]
        project: ProjectFlag,
    },
    /// List restores, removals and recoveries; follow or cancel one
    Operations(operations::OperationsArgs),
    /// Choose the copy that the jobs of a volume get; the others stay
    Use(choice::UseArgs),
    /// Save a volume to a file; its tasks are paused briefly
    Save {
        /// The volume
        #[arg(value_name = "NAME", value_parser = volume_name, required_unless_present = "all")]
        name: Option<String>,
        /// File to write, or - for standard output; an existing one is replaced at the end
        #[arg(value_name = "FILE", required_unless_present = "all")]
        file: Option<PathBuf>,
        /// Save each volume to DIR/NAME@NODE.tar.gz
        #[arg(long, value_name = "DIR", conflicts_with = "name")]
        all: Option<PathBuf>,
        /// Don't pause tasks; files that change meanwhile may be inconsistent
        #[arg(long)]
        live: bool,
        #[command(flatten)]
        scope: VolumeScope,
    },
    /// Create a volume from a saved file, or replace one that is not in use
    Restore {
        /// The volume
        #[arg(value_name = "NAME", value_parser = volume_name)]
        name: String,
        /// A file of orch volume save, or a directory with the files of a new volume
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        scope: VolumeScope,
    },
    /// Bring back the missing volumes of a job, a project or the cluster
    Recover(recover::RecoverVolumesArgs),
    /// Give up the data of a volume that is gone, so that its jobs start without it
    Reset {
        /// The volume; with --node, also a host path, or JOB.INDEX:/PATH for an anonymous volume
        #[arg(value_name = "NAME", value_parser = |text: &str| {
            if is_mount_name(text) { Ok(text.to_owned()) } else { volume_name(text) }
        })]
        name: String,
        #[command(flatten)]
        scope: VolumeScope,
    },
    /// After a recovery, confirm that all nodes with data are connected, so that their jobs start
    Confirm,
    /// Remove volumes that are not in use, with their data
    Rm {
        /// The volumes
        #[arg(value_name = "NAME", value_parser = volume_name, required = true)]
        names: Vec<String>,
        /// Agree to remove the last copy of data, or one that a job would miss
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        scope: VolumeScope,
    },
}

fn volume_name(text: &str) -> Result<String, String> {
    match text.split_once('/') {
        Some((project, name)) if !project.is_empty() => {
            Err(format!("use {name} --project {project}"))
        }
        _ => ClusterName::parse(NameKind::Volume, text).map(|name| name.text),
    }
}

pub(crate) async fn run(args: VolumeArgs, context: &Context) -> Outcome {
    match args.verb {
        VolumeVerb::Ls { scope } => list(&scope, context).await?,
        VolumeVerb::Move(args) => moves::run(args, context).await?,
        VolumeVerb::Use(args) => choice::run(args, context).await?,
        VolumeVerb::Moves { project } => moves::list(project.name(), context).await?,
        VolumeVerb::Operations(args) => return operations::run(args, context).await,
        VolumeVerb::Save { all: Some(directory), live, scope, .. } => {
            save::all(&directory, live, &scope, context).await?;
        }
        VolumeVerb::Save { name, file, live, scope, .. } => {
            let volume = scope.existing(&name.unwrap_or_default(), context).await?;
            save::one(&volume, &file.unwrap_or_default(), live, context).await?;
        }
        VolumeVerb::Restore { name, file, scope } => {
            restore::run(name, file, &scope, context).await?
        }
        VolumeVerb::Status { name, scope } => status(&name, &scope, context).await?,
        VolumeVerb::Reset { name, scope } => reset(&name, &scope, context).await?,
        VolumeVerb::Recover(args) => recover::run(args, context).await?,
        VolumeVerb::Confirm => confirm_nodes(context).await?,
        VolumeVerb::Rm { names, yes, scope } => remove(&names, yes, &scope, context).await?,
    }
    Ok(Exit::DONE)
}

fn used_by(volume: &VolumeRow) -> String {
    let mut text = volume.used_by.join(", ");
    if text.is_empty() {
        return or_dash(if volume.in_use { "a container" } else { "" });
    }
    if let (Some(replica), Some(target)) = (volume.replica, &volume.target) {
        text = format!("{text}.{replica} at {target}");
    }
    if volume.in_use { text } else { format!("{text} (not running)") }
}

async fn list(scope: &VolumeScope, context: &Context) -> Result<(), Failure> {
    let found = scope.list(None, true, context).await?;
    let headers = ["NAME", "PROJECT", "NODE", "SIZE", "USED BY", "STATUS"];
    context.output.rows(&found.items, &headers, "no volumes found", |row| {
        let size = or_dash(row.size.map(bytes).unwrap_or_default());
        let cells = [
            row.name.clone(),
            row.project.clone(),
            row.node.clone(),
            size,
            used_by(row),
            status_of(row),
        ];
        cells.map(Into::into).into()
    })?;
    scope.check_complete(&found)
}

fn status_of(volume: &VolumeRow) -> String {
    match &volume.record {
        Some(record) if record.disposable => "disposable".to_owned(),
        Some(record) if record.returned => "returned".to_owned(),
        Some(record) => record.status.as_str().replace('_', " "),
        None => or_dash(""),
    }
}

async fn status(name: &str, scope: &VolumeScope, context: &Context) -> Result<(), Failure> {
    let found = scope.list(Some(name), true, context).await?;
    if found.items.is_empty() {
        scope.check_complete(&found)?;
        return Err(not_found(name));
    }
    let describe = |row: &VolumeRow| {
        let mut lines = vec![format!("{} on {}: {}", row.name, row.node, status_of(row))];
        lines.push(format!("  project: {}", row.project));
        lines.push(format!("  size: {}", or_dash(row.size.map(bytes).unwrap_or_default())));
        lines.push(format!("  used by: {}", used_by(row)));
        if let Some(record) = &row.record {
            lines.push(format!("  copy of: {}", or_dash(record.replicas.join(", "))));
            lines.push(format!("  {}", last_backup(context.output.now, record.last_backup_at)));
            lines
                .extend(record.origin.iter().map(|origin| format!("  origin: {}", origin.message)));
            if let Some((writer, at)) = record.last_writer.as_ref().zip(record.last_mounted_at) {
                lines.push(format!(
                    "  last mounted for writing: by {writer}, {} ago",
                    age(context.output.now, at)
                ));
            }
            lines.extend(
                record.warning.iter().map(|text| format!("  warning: {}", printable(text))),
            );
        }
        lines.join("\n")
    };
    let records = found.items.iter().filter_map(|row| row.record.as_ref());
    let former = records.flat_map(|record| &record.former_copies);
    let former = former.map(|copy| format!("former copy {}", copy.message));
    let text = Vec::from_iter(found.items.iter().map(describe).chain(former)).join("\n");
    context.output.value(&found.items, || text)
}

async fn reset(name: &str, scope: &VolumeScope, context: &Context) -> Result<(), Failure> {
    let mut rows = Vec::new();
    if !is_mount_name(name) {
        rows = scope.list(Some(name), false, context).await?.items;
    }
    let is_there = |row: &VolumeRow| {
        row.record
            .as_ref()
            .is_none_or(|one| !row.is_lost() && one.status != VolumeCopyState::Replaced)
    };
    rows.sort_by_key(|row| (is_there(row), row.name != name));
    let volume = rows.first();
    if let Some(volume) = volume {
        scope.check_explicit(name, volume)?;
    }
    let query = ResetVolume {
        project: volume.map(|row| row.project.clone()).or_else(|| scope.project.name()),
        node: scope.node.as_ref().map(ToString::to_string),
    };
    let full_name = volume.map_or(name, |row| row.name.as_str());
    let call = ApiCall::new(Method::POST, ["volumes", full_name, "reset"]).query(&query);
    let reset = context.client.json::<VolumeReset>(call).await.map_err(|failure| {
        if failure.exit == Exit::NOT_FOUND && !is_mount_name(name) {
            not_found(name)
        } else {
            failure
        }
    })?;
    reset.warning.iter().for_each(|text| warn(text));
    context.output.value(&reset, || {
        let nodes = reset.nodes.join(", ");
        format!("reset volume {} on {nodes}; its jobs no longer wait for it", reset.name)
    })
}

async fn confirm_nodes(context: &Context) -> Result<(), Failure> {
    context.client.send(ApiCall::new(Method::POST, ["volume-nodes", "confirm"])).await?;
    context.output.value(&serde_json::json!({ "confirmed": true }), || {
        "no job waits for nodes that the cluster has forgotten".to_owned()
    })
}

/// The volumes that a removed node had.
pub(crate) async fn left_on(node: &NodeName, context: &Context) -> Vec<VolumeRow> {
    let query = ListVolumes { node: Some(node.to_string()), ..ListVolumes::default() };
    let page = context.client.json::<VolumePage>(ApiCall::get(["volumes"]).query(&query)).await;
    let page = context.optional(&format!("the volumes that were on {node}"), page);
    page.map(|page| page.items).unwrap_or_default()
}

async fn remove(
    names: &[String],
    yes: bool,
    scope: &VolumeScope,
    context: &Context,
) -> Result<(), Failure> {
    let mut volumes = Vec::new();
    for name in names {
        // After a move, the name alone must not stand for the copy with the data.
        let volume = scope.find_among(name, true, context).await?.ok_or_else(|| not_found(name))?;
        scope.check_explicit(name, &volume)?;
        if !volumes.contains(&volume) {
            volumes.push(volume);
        }
    }
    let warnings: Vec<_> = volumes.iter().filter_map(|one| one.removal_warning.as_ref()).collect();
    warnings.iter().for_each(|text| warn(text));
    if !warnings.is_empty() {
        confirm(yes, "This removes the data for good.")?;
    }
    let mut follower = Follower::new("the removal", "orch volume ls".to_owned())?;
    "the removal may continue".clone_into(&mut follower.notice);
    for (done, volume) in volumes.iter().enumerate() {
        let removed = remove_one(volume, &mut follower, context).await;
        removed
            .map_err(|failure| failure.after(volumes[..done].iter().map(|one| one.name.clone())))?;
    }
    context.output.value(&volumes, || {
        let line = |one: &VolumeRow| format!("removed volume {} on {}", one.name, one.node);
        volumes.iter().map(line).collect::<Vec<_>>().join("\n")
    })
}

async fn remove_one(
    volume: &VolumeRow,
    follower: &mut Follower,
    context: &Context,
) -> Result<(), Failure> {
    let project = Some(volume.project.clone());
    let detach = follower.interruptible(operations::can_follow(project.clone(), context)).await?;
    let query =
        RemoveVolume { project, node: volume.node.clone(), process: volume.process, detach };
    let call = ApiCall::new(Method::DELETE, ["volumes", &volume.name]).query(&query);
    let sent = context.client.send(call.without_key().without_timeout());
    let response = follower.interruptible(sent).await??;
    if response.status() == StatusCode::ACCEPTED {
        let started: OperationRow = read_json(response).await?;
        operations::finish_operation(&started, context).await?;
    }
    Ok(())
}
