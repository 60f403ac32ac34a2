//! `orch ps`: lists replicas with their node, state and health.

use clap::Args;

use crate::client::ApiCall;
use crate::context::Context;
use crate::failure::{Exit, Failure, Outcome};
use crate::model::name::NodeName;
use crate::output::format::{age_or_dash, first_line, or_dash, ports, replica_name};
use crate::output::{Cell, Output};
use crate::target::{JobRef, ProjectFlag};
use crate::view::allocation::AllocationRow;
use crate::view::query::ListAllocations;

/// Flags of `orch ps`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch ps                   all replicas of all jobs
  orch ps web -o wide       replicas of one job, with container IDs
  orch ps --node n1         replicas on one node")]
pub(crate) struct PsArgs {
    /// Only this job
    #[arg(value_name = "JOB")]
    job: Option<JobRef>,
    #[command(flatten)]
    project: ProjectFlag,
    /// Only this node
    #[arg(long, value_name = "NODE")]
    node: Option<NodeName>,
    /// Include stopped and failed allocations that were replaced
    #[arg(long, short)]
    all: bool,
}

pub(crate) async fn run(args: PsArgs, context: &Context) -> Outcome {
    let id = args.job.as_ref().map(|job| job.id(&args.project)).transpose()?;
    let query = ListAllocations {
        project: id.as_ref().map_or_else(|| args.project.name(), |id| Some(id.project.to_string())),
        job: id.as_ref().map(|id| id.name.to_string()),
        node: args.node.as_ref().map(ToString::to_string),
        all: args.all,
        consistency: context.consistency,
        ..ListAllocations::default()
    };
    let call = ApiCall::get(["allocations"]).query(&query).hint("orch status");
    let rows: Vec<AllocationRow> = context.client.list(call).await?;
    print(&rows, &context.output)?;
    Ok(Exit::DONE)
}

fn print(rows: &[AllocationRow], output: &Output) -> Result<(), Failure> {
    output.rows(rows, headers(output), "no replicas", |row| cells(row, output))
}

/// The columns of a table of replicas.
pub(crate) fn headers(output: &Output) -> &'static [&'static str] {
    const ALL: [&str; 13] = [
        "REPLICA",
        "ID",
        "NODE",
        "VERSION",
        "STATE",
        "HEALTH",
        "READY",
        "RESTARTS",
        "PORTS",
        "UP",
        "MESSAGE",
        "CONTAINER",
        "PLACED",
    ];
    if output.is_wide() { &ALL } else { ALL.split_at(11).0 }
}

/// The cells of a replica, in the order of [`headers`].
pub(crate) fn cells(row: &AllocationRow, output: &Output) -> Vec<Cell> {
    let up = match row.state.as_str() {
        "running" | "stopping" => age_or_dash(output.now, row.started_at),
        _ => "-".to_owned(),
    };
    let mut cells = vec![
        replica_name(&row.project, &row.job, row.index).into(),
        or_dash(row.id.clone().unwrap_or_default()).into(),
        or_dash(row.node.clone().unwrap_or_default()).into(),
        Cell::number(row.version),
        Cell::state(&row.state),
        Cell::state(&row.health),
        Cell::state(if row.ready { "yes" } else { "no" }),
        Cell::number(row.replica_restarts.unwrap_or(row.restarts)),
        ports(&row.ports, |name| row.port_addresses.get(name).or(row.address.as_ref())).into(),
        up.into(),
        or_dash(message(row)).into(),
    ];
    if output.is_wide() {
        cells.push(or_dash(row.container_id.clone().unwrap_or_default()).into());
        cells.push(age_or_dash(output.now, row.created_at).into());
    }
    cells
}

/// The allocation's message, else the result of a failing check, else the reason for a move.
fn message(row: &AllocationRow) -> String {
    let failing = || {
        let check = row.checks.iter().find(|check| !check.passing)?;
        let answer = first_line(&check.message);
        Some(format!("{} check fails: {answer}", check.kind))
    };
    let moving = || Some(format!("moving: {}", row.moving.as_ref()?));
    let said = Some(first_line(&row.message)).filter(|message| !message.is_empty());
    said.or_else(failing).or_else(moving).unwrap_or_default()
}
