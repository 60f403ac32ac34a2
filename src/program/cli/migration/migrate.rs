//! `orch migrate`: creates jobs from those of another scheduler.

mod cron;
mod marathon;
mod report;
mod survey;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::failure::Outcome;
use orch_migrate::zookeeper::tree_builder::TreeBuilder;

/// Verbs of `orch migrate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch migrate survey http://master:5050                  what a Mesos site has, and what is left to do
  orch migrate marathon http://marathon:8080 --dry-run    print the job files; change nothing
  orch migrate marathon backup.tar --adopt                keep the containers that run already
  orch migrate cron /etc/crontab --dry-run                the same for a crontab, or for Chronos' jobs")]
pub(crate) struct MigrateArgs {
    #[command(subcommand)]
    from: MigrateSource,
}

#[derive(Debug, Subcommand)]
enum MigrateSource {
    /// Create jobs from a crontab, or from Chronos' jobs
    Cron(cron::CronArgs),
    /// Create jobs from Marathon's apps and pods
    Marathon(marathon::MarathonArgs),
    /// Show what a Mesos site has, and the steps that are left to move it
    Survey(survey::SurveyArgs),
}

pub(crate) async fn run(
    args: MigrateArgs,
    context: &Context,
    trees: &'static dyn TreeBuilder,
) -> Outcome {
    match args.from {
        MigrateSource::Cron(args) => cron::run(args, context).await,
        MigrateSource::Marathon(args) => marathon::run(args, context, trees).await,
        MigrateSource::Survey(args) => survey::run(args, context, trees).await,
    }
}
