//! `orch volume use`.

use clap::Args;
use reqwest::Method;

use super::lookup::{VolumeRuntime, VolumeScope};
use super::volume_name;
use crate::common::client::ApiCall;
use crate::common::confirm::{confirm, confirm_switched_off, is_interactive};
use crate::common::context::Context;
use crate::common::failure::Failure;
use crate::common::output::format::printable;
use crate::common::output::{note, warn};
use crate::common::target::ProjectFlag;
use crate::model::name::NodeName;
use crate::view::volumes::choice::{LostMoveEnd, UseVolume, VolumeChoice};
use crate::view::volumes::moves::MoveProject;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch volume status db-data                    compare the copies
  orch volume use db-data --node n1 --dry-run   show what would restart, and what is left
  orch volume use db-data --node n1
Nothing is deleted: the other copies stay until you remove them, and can be chosen again. The other
volumes of the same jobs are chosen on that node too.")]
pub(super) struct UseArgs {
    /// The volume
    #[arg(value_name = "NAME", value_parser = volume_name)]
    name: String,
    /// The node of the copy
    #[arg(long, value_name = "NODE")]
    node: NodeName,
    /// The runtime of the volume, if containers and processes have one of the same name
    #[arg(long, value_enum, value_name = "RUNTIME")]
    runtime: Option<VolumeRuntime>,
    /// Start the jobs even without the anonymous volumes and host directories of their old node
    #[arg(long)]
    allow_empty: bool,
    /// If the cluster has lost a move back to the node: replace the outdated copy with its data
    #[arg(long, conflicts_with = "cancel_move")]
    finish_move: bool,
    /// If the cluster has lost a move back to the node: delete its data, and use the outdated copy
    #[arg(long)]
    cancel_move: bool,
    /// Confirm that the host of a lost node is off, so that the jobs no longer run there
    #[arg(long, value_name = "NODE")]
    switched_off: Vec<NodeName>,
    /// Only check it, and show what would change
    #[arg(long)]
    dry_run: bool,
    /// Agree that newer writes are left behind
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    project: ProjectFlag,
}

pub(super) async fn run(args: UseArgs, context: &Context) -> Result<(), Failure> {
    let scope = VolumeScope { project: args.project, node: Some(args.node), runtime: args.runtime };
    let volume = scope.existing(&args.name, context).await?;
    scope.check_explicit(&args.name, &volume)?;
    let query = MoveProject { project: Some(volume.project.clone()) };
    let allow_empty = args.allow_empty;
    let lost_move = if args.finish_move {
        Some(LostMoveEnd::Finish)
    } else {
        args.cancel_move.then_some(LostMoveEnd::Cancel)
    };
    let mut switched_off = Vec::from_iter(args.switched_off.iter().map(NodeName::to_string));
    let call = |dry_run: bool, switched_off: Vec<String>| {
        let node = volume.node.clone();
        let request = UseVolume {
            node,
            process: volume.process,
            allow_empty,
            lost_move,
            switched_off,
            dry_run,
        };
        ApiCall::new(Method::POST, ["volumes", &volume.name, "use"]).query(&query).json(&request)
    };
    let mut shown = Vec::new();
    if !args.dry_run && (!args.yes || is_interactive(context)) {
        let plan: VolumeChoice =
            context.client.json(call(true, Vec::new())?.without_timeout()).await?;
        if plan.leaves_newer_writes && !args.yes {
            note(&describe(&plan, true));
            plan.warnings.iter().for_each(|text| warn(text));
            confirm(false, "The jobs continue without those writes.")?;
            shown = plan.warnings;
        }
        for node in plan.cut_off {
            if is_interactive(context) && !switched_off.contains(&node) {
                confirm_switched_off(&node)?;
                switched_off.push(node);
            }
        }
    }
    let request = call(args.dry_run, switched_off)?.without_timeout();
    let choice: VolumeChoice = context.client.json(request).await?;
    choice.warnings.iter().filter(|text| !shown.contains(*text)).for_each(|text| warn(text));
    context.output.value(&choice, || describe(&choice, args.dry_run))
}

fn describe(choice: &VolumeChoice, is_plan: bool) -> String {
    let node = &choice.node;
    let mut lines = vec![format!("{} on {node}:", if is_plan { "would use" } else { "using" })];
    lines.extend(choice.chosen.iter().map(|one| format!("  volume {}: {}", one.name, one.data)));
    lines.push(match &choice.jobs[..] {
        [] => "no job restarts".to_owned(),
        jobs if is_plan => format!("would restart on {node}: {}", jobs.join(", ")),
        jobs => format!("restarting on {node}: {}", jobs.join(", ")),
    });
    if !choice.left.is_empty() {
        lines.push("kept until you remove them:".to_owned());
    }
    for one in &choice.left {
        lines.push(format!("  volume {} on {}: {}", one.name, one.node, one.data));
    }
    if choice.leaves_newer_writes {
        lines.push(format!("the data on {node} may lack newer writes to another copy"));
    }
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
