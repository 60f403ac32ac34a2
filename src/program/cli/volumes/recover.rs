//! `orch volume recover`.

use clap::Args;
use reqwest::Method;

use super::operations::{check_done, commands, follow_operations};
use crate::common::client::ApiCall;
use crate::common::confirm::confirm;
use crate::common::context::Context;
use crate::common::failure::Failure;
use crate::common::follow::{Follower, as_failed};
use crate::common::output::format::{age_or_dash, count, or_dash, printable};
use crate::common::output::{Cell, note, warn};
use crate::common::target::{JobRef, ProjectFlag};
use crate::limits::PROJECT_OPERATION_VOLUMES_MAX;
use crate::model::name::NodeName;
use crate::view::volumes::moves::MoveProject;
use crate::view::volumes::recovery::{
    RecoverVolumes, RecoveredVolume, RecoveredVolumeState, VolumeRecovery,
};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch node remove n1                       first, if the host is gone for good
  orch volume recover --dry-run             show the plan for the whole cluster
  orch volume recover -p shop
  orch volume recover shop/db --node n2 --yes
Each volume gets its newest backup or outdated copy, and no copy is deleted. The exit code is 1 if a
volume stays missing, and 4 while its node is only lost.")]
pub(super) struct RecoverVolumesArgs {
    /// Only the volumes of this job, and those that have to be on one node with them
    #[arg(value_name = "JOB")]
    job: Option<JobRef>,
    /// The node for all volumes [default: for each, one that fits its jobs]
    #[arg(long, value_name = "NODE")]
    node: Option<NodeName>,
    /// Start jobs even without their anonymous volumes, which orch backup restore brings back
    #[arg(long)]
    allow_empty: bool,
    /// Restore what can be read of damaged snapshots, and list the rest
    #[arg(long)]
    allow_damaged: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Don't ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Don't wait for the volumes; with over 1,000, wait until the last ones have started
    #[arg(long, short, conflicts_with = "dry_run")]
    detach: bool,
    #[command(flatten)]
    project: ProjectFlag,
}

pub(super) async fn run(args: RecoverVolumesArgs, context: &Context) -> Result<(), Failure> {
    let job = args.job.as_ref().map(|job| job.id(&args.project)).transpose()?;
    let project = job.as_ref().map(|job| job.project.to_string()).or_else(|| args.project.name());
    let mut request = RecoverVolumes {
        job: job.map(|job| job.name.to_string()),
        all_projects: project.is_none(),
        node: args.node.as_ref().map(ToString::to_string),
        allow_empty: args.allow_empty,
        allow_damaged: args.allow_damaged,
        dry_run: true,
        shown: None,
        only_shown: false,
    };
    let query = MoveProject { project };
    let mut recovery = send(&query, &request, context).await?;
    let planned = recovery.volumes.iter().filter(|it| it.status == RecoveredVolumeState::Planned);
    let planned = planned.count() as u64;
    let table = describe(&recovery, context);
    // A closed pipe counts as a success, so it must not end the command before its outcome.
    let mut printed = Ok(());
    if context.output.is_text() {
        printed = context.output.text(&table);
    } else if planned > 0 && !args.yes && !args.dry_run {
        note(&table);
    }
    recovery.warnings.iter().for_each(|text| warn(&printable(text)));
    let mut followed = Ok(());
    if planned > 0 && !args.dry_run {
        let volumes = count(planned, "volume", "volumes");
        confirm(
            args.yes,
            &format!("This recovers {volumes}; jobs continue without later writes."),
        )?;
        request.dry_run = false;
        followed = start_batches(&query, request, &mut recovery, context).await;
    }
    let waits = !args.dry_run && !args.detach && !recovery.operations.is_empty();
    if recovery.operations.is_empty() && followed.is_err() {
        return followed;
    }
    if waits && followed.is_ok() {
        followed = follow_operations(&mut recovery.operations, |one| one.ended, context).await;
    }
    if !context.output.is_text() {
        printed = context.output.value(&recovery, String::new);
    } else if args.detach {
        let open = recovery.operations.iter().filter(|one| !one.ended);
        open.for_each(|one| note(&format!("follow it: {}", commands(one))));
    } else if waits {
        for one in recovery.operations.iter().filter(|one| one.ended) {
            printed = printed.and(context.output.text(&printable(&one.message)));
        }
    }
    followed?;
    if args.detach {
        recovery.operations.retain(|one| one.ended);
    }
    if !args.dry_run {
        check_done(&recovery.operations)?;
    }
    check_plan(&recovery).and(printed)
}

/// Starts the plan that was shown, batch by batch, and adds their operations to it.
async fn start_batches(
    query: &MoveProject,
    mut request: RecoverVolumes,
    recovery: &mut VolumeRecovery,
    context: &Context,
) -> Result<(), Failure> {
    let mut rest = recovery.volumes.clone();
    rest.retain(|one| one.status == RecoveredVolumeState::Planned);
    request.only_shown = recovery.batches.len() > 1;
    // A wait takes over Ctrl-C for good, so the requests have to listen for it too.
    let mut follower = Follower::new("what has started", "orch volume operations".to_owned())?;
    for (place, size) in recovery.batches.clone().into_iter().enumerate() {
        let left = count(rest.len() as u64, "volume", "volumes");
        request.shown = Some(rest.drain(..size.min(rest.len())).collect());
        let start = start_batch(query, &request, size, recovery, context);
        let started = follower.interruptible(start).await.unwrap_or_else(Err);
        if let Err(failure) = started {
            recovery.complete = false;
            if request.only_shown {
                warn(&format!("{left} may not have started; repeat the command to continue"));
            }
            return Err(if place == 0 { failure } else { as_failed(failure) });
        }
    }
    Ok(())
}

/// Waits for the earlier operations first, if a project may not have that many volumes in progress.
async fn start_batch(
    query: &MoveProject,
    request: &RecoverVolumes,
    size: usize,
    recovery: &mut VolumeRecovery,
    context: &Context,
) -> Result<(), Failure> {
    let open = recovery.operations.iter().filter(|one| !one.ended);
    let busy: usize = open.map(|one| one.volumes.len()).sum();
    if busy + size > PROJECT_OPERATION_VOLUMES_MAX {
        follow_operations(&mut recovery.operations, |one| one.ended, context).await?;
    }
    let mut started = send(query, request, context).await?;
    recovery.complete &= started.complete;
    started.operations.retain(|new| recovery.operations.iter().all(|known| known.id != new.id));
    recovery.operations.extend(started.operations);
    Ok(())
}

async fn send(
    query: &MoveProject,
    request: &RecoverVolumes,
    context: &Context,
) -> Result<VolumeRecovery, Failure> {
    let call = ApiCall::new(Method::POST, ["volume-recoveries"]).query(query).json(request)?;
    context.client.json(call.without_key().without_timeout()).await
}

fn is_left(volume: &RecoveredVolume) -> bool {
    volume.node.is_none()
}

fn describe(recovery: &VolumeRecovery, context: &Context) -> String {
    if recovery.volumes.is_empty() {
        return "no missing volumes found".to_owned();
    }
    let rows = recovery.volumes.iter().map(|one| {
        let source =
            if is_left(one) { one.status.as_str().replace('_', " ") } else { one.message.clone() };
        let cells = [
            one.name.clone(),
            one.project.clone(),
            one.from.clone(),
            source,
            age_or_dash(context.output.now, one.saved_at),
            or_dash(one.node.clone().unwrap_or_default()),
        ];
        Vec::from(cells.map(Cell::from))
    });
    let headers = ["VOLUME", "PROJECT", "WAS ON", "SOURCE", "AGE", "NODE"];
    let mut lines = vec![context.output.table(&headers, rows)];
    let left = recovery.volumes.iter().filter(|one| is_left(one));
    lines.extend(left.map(|one| printable(&format!("volume {}: {}", one.name, one.message))));
    lines.join("\n")
}

fn check_plan(recovery: &VolumeRecovery) -> Result<(), Failure> {
    if recovery.complete {
        return Ok(());
    }
    let left = recovery.volumes.iter().filter(|one| is_left(one));
    let names = Vec::from_iter(left.map(|one| one.name.as_str())).join(", ");
    if names.is_empty() {
        return Err(Failure::failed("further volumes may be missing").hint("orch backup ls"));
    }
    Err(Failure::failed(format!("the plan leaves out these volumes: {}", printable(&names))))
}
