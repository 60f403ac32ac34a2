//! `orch ps`: lists replicas with their node, state and health.

use clap::Args;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::format::{age_or_dash, first_line, or_dash, ports, replica_name};
use crate::common::output::{Cell, Output};
use crate::common::target::{JobRef, ProjectFlag};
use crate::model::name::NodeName;
use crate::view::jobs::allocation::{AllocationRow, AllocationState};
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
    let task_ids = has_task_ids(rows);
    output.rows(rows, &headers(task_ids, output), "no replicas", |row| cells(row, task_ids, output))
}

/// A table of replicas, as text.
pub(crate) fn table(rows: &[AllocationRow], output: &Output) -> String {
    let task_ids = has_task_ids(rows);
    output.table(&headers(task_ids, output), rows.iter().map(|row| cells(row, task_ids, output)))
}

/// The position of the Mesos task ID, in tables with tasks of a framework.
const TASK_ID_COLUMN: usize = 2;

fn has_task_ids(rows: &[AllocationRow]) -> bool {
    rows.iter().any(|row| row.mesos_task_id.is_some())
}

/// The columns of a table of replicas.
fn headers(task_ids: bool, output: &Output) -> Vec<&'static str> {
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
    let mut headers = if output.is_wide() { ALL.to_vec() } else { ALL[..11].to_vec() };
    if task_ids {
        headers.insert(TASK_ID_COLUMN, "TASK");
    }
    headers
}

/// The cells of a replica, in the order of [`headers`].
fn cells(row: &AllocationRow, task_ids: bool, output: &Output) -> Vec<Cell> {
    let up = match row.state {
        AllocationState::Running | AllocationState::Stopping => {
            age_or_dash(output.now, row.started_at)
        }
        _ => "-".to_owned(),
    };
    let mut cells = vec![
        replica_name(&row.project, &row.job, row.index).into(),
        or_dash(row.id.clone().unwrap_or_default()).into(),
        or_dash(row.node.clone().unwrap_or_default()).into(),
        Cell::number(row.version),
        Cell::state(row.state.as_str()),
        Cell::state(&row.health),
        Cell::state(if row.ready { "yes" } else { "no" }),
        match row.replica_restarts {
            Some(total) => format!("{} ({total} in all)", row.restarts).into(),
            None => Cell::number(row.restarts),
        },
        ports(&row.ports, |name| row.port_addresses.get(name).or(row.address.as_ref())).into(),
        up.into(),
        or_dash(message(row)).into(),
    ];
    if task_ids {
        cells.insert(TASK_ID_COLUMN, or_dash(row.mesos_task_id.clone().unwrap_or_default()).into());
    }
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
