//! Turns the flags of `orch bench` into the options of a benchmark, and runs it.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::config::{
    BenchApi, BenchArgs, BenchContext, BenchFailure, BenchVerb, PartArg, WorkloadArg,
};
use crate::model::limits::{MATRIX_CELLS_MAX, STEPS_MAX};
use crate::tables::{
    FIGURES, GAPS, Outcome, SERVICES, entries, failed, figure_row, figures, gap_row, list, object,
    of_workflow, passes, services_row, spread, zk_text,
};
use crate::zookeeper::client::Ensemble;
use crate::{
    alerts, console, limits, marathon, migrate, names, nodes, projects, proxy, schedule, series,
    services, start, store, tree, warm_steps, workflow, writes, zk,
};

/// Runs a benchmark. Synchronous, since each one has a runtime of its own, or none.
///
/// # Errors
/// See [`BenchFailure`].
pub fn run(args: BenchArgs, context: &BenchContext<'_>) -> Outcome {
    match args.verb {
        BenchVerb::Store { outstanding, bytes, run, runs, api: true, .. } => {
            let value_bytes = bytes;
            let run = run.as_duration();
            let options = writes::Options { outstanding, value_bytes, run, runs };
            let rows =
                runtime()?.block_on(writes::run(&context.servers, &options)).map_err(failed)?;
            let headers = ["SERVER", "OUTSTANDING", "WRITES/s", "P50 us", "P99 us", "RATIO"];
            list(&rows, &headers, context, |row| {
                vec![
                    row.addr.clone(),
                    row.outstanding.to_string(),
                    spread(&row.per_second),
                    spread(&row.p50_us),
                    spread(&row.p99_us),
                    format!("{:.2}x", row.ratio),
                ]
            })
        }
        BenchVerb::Store { servers, outstanding, bytes, run, runs, dir, .. } => {
            let own = own_directory(dir)?;
            let dir = own.path().to_owned();
            let value_bytes = bytes;
            let run = run.as_duration();
            let options = store::Options { dir, servers, outstanding, value_bytes, run, runs };
            let runtime = runtime()?;
            let report = runtime.block_on(store::run(options)).map_err(failed)?;
            let headers =
                ["SERVERS", "OUTSTANDING", "COMMANDS/s", "P50 us", "P99 us", "FDATASYNC us"];
            list(&report.rows, &headers, context, |row| {
                vec![
                    row.servers.to_string(),
                    row.outstanding.to_string(),
                    spread(&row.per_second),
                    spread(&row.p50_us),
                    spread(&row.p99_us),
                    format!("{:.0}", row.fdatasync_us),
                ]
            })
        }
        BenchVerb::Schedule(args) => schedule::run(&args, context),
        BenchVerb::Autoscale { dir } => crate::autoscale::run(dir.as_deref(), context),
        BenchVerb::Forecast { dir } => crate::forecast::run(&dir, context),
        BenchVerb::Projects { projects, replicas, runs } => {
            let options = projects::Options { projects, replicas, runs };
            passes(projects::run(options, &context.clock), context)
        }
        BenchVerb::Limits { only, divide, runs } => {
            let options =
                limits::Options { only: only.unwrap_or_default(), divisor: divide.into(), runs };
            let rows = limits::run(&options).map_err(failed)?;
            if rows.is_empty() {
                return Err(usage(format!(
                    "--only: no input contains {:?}; run without it to see them all",
                    options.only
                )));
            }
            entries(&rows, context)
        }
        BenchVerb::Nodes { nodes, silent, calm, heartbeat, node_timeout, dir } => {
            if 2 * silent > nodes || silent == 0 {
                return Err(usage("--silent must be at least 1 and at most half of --nodes"));
            }
            if heartbeat >= node_timeout {
                return Err(usage("--heartbeat must be shorter than --node-timeout"));
            }
            let own = own_directory(dir)?;
            let dir = own.path().to_owned();
            let calm = calm.as_duration();
            let options = nodes::Options { dir, nodes, silent, calm, heartbeat, node_timeout };
            let rows = nodes::run(&options).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Workflow { image: Some(image), steps, length, .. } => {
            if usize::from(steps) >= STEPS_MAX {
                return Err(usage(format!("--steps must be less than {STEPS_MAX} with --image")));
            }
            let api = first_server(context)?;
            let length = length.as_duration();
            let options = warm_steps::Options { api, image, steps, length };
            let rows = runtime()?.block_on(warm_steps::run(&options)).map_err(failed)?;
            warm_steps::table(&rows, context)
        }
        BenchVerb::Workflow { image: None, workers, steps, length, waiting, servers, dir } => {
            let max_workers = MATRIX_CELLS_MAX / usize::from(steps);
            if workers.iter().any(|workers| usize::from(*workers) > max_workers) {
                return Err(usage(format!(
                    "--workers times --steps must be at most {MATRIX_CELLS_MAX}"
                )));
            }
            let own = own_directory(dir)?;
            let options = workflow::Options {
                dir: own.path().to_owned(),
                workers: workers.into_iter().map(usize::from).collect(),
                steps: steps.into(),
                length: length.as_duration(),
                waiting: waiting as usize,
                servers,
            };
            let report = workflow::run(&options).map_err(failed)?;
            object(&report, of_workflow(&report, context))
        }
        BenchVerb::Names { services, replicas, agents, changes, dir } => {
            let own = own_directory(dir)?;
            let dir = own.path().to_owned();
            let options = names::Options { dir, services, replicas, agents, changes };
            let rows = runtime()?.block_on(names::run(&options)).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Proxy { connections, run, runs } => {
            let options = proxy::Options { connections, run: run.as_duration(), runs };
            let rows = runtime()?.block_on(proxy::run(&options)).map_err(failed)?;
            let headers = [
                "PROTOCOL",
                "HAPROXY 1/s",
                "ORCH 1/s",
                "RATIO",
                "HAPROXY P99 ms",
                "ORCH P99 ms",
                "HAPROXY CPU µs",
                "ORCH CPU µs",
            ];
            list(&rows, &headers, context, |row| {
                vec![
                    row.what.into(),
                    spread(&row.haproxy),
                    spread(&row.orch),
                    format!("{:.2}", row.ratio),
                    spread(&row.haproxy_p99),
                    spread(&row.orch_p99),
                    spread(&row.haproxy_cpu_us),
                    spread(&row.orch_cpu_us),
                ]
            })
        }
        BenchVerb::Network { run, runs } => {
            crate::topology::append(crate::tunnel::run(run.as_duration(), runs, context)?, context)
        }
        BenchVerb::Volume(args) => crate::volume::run(&args, context),
        BenchVerb::Image(args) => crate::image::run(&args, context),
        BenchVerb::Backup(args) => crate::backup::run(&args, context),
        BenchVerb::Anomalies { dir } => crate::anomalies::run(&dir, context),
        BenchVerb::Alerts { rules, dir } => {
            let dir = dir.unwrap_or_else(std::env::temp_dir);
            let rows = alerts::run(&alerts::Options { dir, rules }).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Series { series, dir } => {
            let own = own_directory(dir)?;
            let dir = own.path().to_owned();
            let rows = series::run(&series::Options { dir, series }).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Console { replicas, viewers, dir } => {
            let dir = dir.unwrap_or_else(std::env::temp_dir);
            let options = console::Options { dir, replicas, viewers: viewers.into() };
            let rows = runtime()?.block_on(console::run(&options)).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Marathon { apps, instances, runs, dir } => {
            let dir = dir.unwrap_or_else(std::env::temp_dir);
            let options = marathon::Options { dir, apps, instances, runs };
            let rows = runtime()?.block_on(marathon::run(&options)).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Mesos(args) => {
            let rows = runtime()?.block_on(crate::mesos::run(&args)).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Source { jobs, runs, dir } => {
            let dir = dir.unwrap_or_else(std::env::temp_dir);
            let rows = runtime()?.block_on(crate::source::run(&dir, jobs, runs)).map_err(failed)?;
            figures(&rows, context)
        }
        BenchVerb::Topic { messages, runs, dir } => {
            let dir = dir.unwrap_or_else(std::env::temp_dir);
            runtime()?.block_on(crate::topic::run(&dir, messages, runs, context))
        }
        BenchVerb::Start { image, containers, parallel, runs } => {
            let api = first_server(context)?;
            let options = start::Options { api, image, containers, parallel, runs };
            let rows = runtime()?.block_on(start::run(&options)).map_err(failed)?;
            let headers = ["WHAT", "DOCKER ms", "ORCH ms", "RATIO"];
            list(&rows, &headers, context, |row| {
                vec![
                    row.what.clone(),
                    spread(&row.docker_ms),
                    spread(&row.orch_ms),
                    format!("{:.2}", row.ratio),
                ]
            })
        }
        BenchVerb::Services { image, replicas, runs, only } => {
            let only = only.into_iter().map(services::ServiceScenario::from).collect();
            let api = first_server(context)?;
            let options = services::Options { api, image, replicas, runs, only };
            let runtime = runtime()?;
            let report =
                runtime.block_on(services::run(&options, &context.note)).map_err(failed)?;
            let table = context.table(&SERVICES, report.rows.iter().map(services_row));
            object(&report, format!("{}\n{table}", report.facts.line()))
        }
        BenchVerb::Zk {
            targets,
            label,
            connections,
            outstanding,
            value_bytes,
            run,
            runs,
            only,
            gap,
        } => {
            let workloads = if only.is_empty() {
                zk::Workload::ALL.to_vec()
            } else {
                only.into_iter().map(zk::Workload::from).collect()
            };
            let options = zk::Options {
                targets: labelled(targets, label)?,
                connections: connections.into(),
                outstanding: outstanding.into(),
                value_bytes: value_bytes as usize,
                run: run.as_duration(),
                runs,
                workloads,
            };
            let runtime = runtime()?;
            if gap {
                let report = runtime.block_on(zk::gap(&options, &context.note)).map_err(failed)?;
                let rows = report.rows.iter().map(gap_row);
                let table = context.table(&GAPS, rows);
                object(&report, format!("{}\n{table}", report.facts.line()))
            } else {
                let report = runtime.block_on(zk::run(&options, &context.note)).map_err(failed)?;
                object(&report, zk_text(&report, context))
            }
        }
        BenchVerb::Migrate { source, as_is, nodes, value_bytes, rate, run, runs, dir } => {
            let options = migrate::Options {
                source,
                as_is,
                nodes: nodes as usize,
                value_bytes: value_bytes as usize,
                rate,
                run: run.as_duration(),
                runs,
                dir: dir.unwrap_or_else(std::env::temp_dir),
            };
            let runtime = runtime()?;
            let report = runtime.block_on(migrate::run(&options, &context.note)).map_err(failed)?;
            let table = context.table(&FIGURES, report.rows.iter().map(figure_row));
            object(&report, format!("{}\nsource: {}\n{table}", report.facts.line(), report.source))
        }
        BenchVerb::Tree { nodes, value_bytes } => {
            let nodes = nodes as usize;
            let value_bytes = value_bytes as usize;
            let rows =
                tree::run(tree::Options { nodes, value_bytes }, &context.clock).map_err(failed)?;
            figures(&rows, context)
        }
    }
}

/// The targets with their labels; the default label is the address.
fn labelled(
    targets: Vec<Ensemble>,
    labels: Vec<String>,
) -> Result<Vec<zk::BenchTarget>, BenchFailure> {
    if labels.len() > targets.len() {
        return Err(usage(format!(
            "--label has {} names for {} targets",
            labels.len(),
            targets.len()
        )));
    }
    let labels = labels.into_iter().map(Some).chain(std::iter::repeat(None));
    let targets = targets.into_iter().zip(labels).map(|(ensemble, label)| {
        let label = label.unwrap_or_else(|| ensemble.servers.join(","));
        zk::BenchTarget { label, ensemble }
    });
    Ok(targets.collect())
}

/// A new directory below `--dir`, so that a benchmark removes no files of a user or of another run.
fn own_directory(parent: Option<PathBuf>) -> Result<TempDir, BenchFailure> {
    let parent = parent.unwrap_or_else(std::env::temp_dir);
    std::fs::create_dir_all(&parent)
        .and_then(|()| tempfile::Builder::new().prefix("orch-bench-").tempdir_in(&parent))
        .map_err(|error| failed(format!("--dir: can't write to {}: {error}", parent.display())))
}

fn runtime() -> Result<tokio::runtime::Runtime, BenchFailure> {
    tokio::runtime::Runtime::new()
        .map_err(|error| failed(format!("can't start the runtime: {error}")))
}

fn first_server(context: &BenchContext<'_>) -> Result<BenchApi, BenchFailure> {
    context.servers.first().cloned().ok_or_else(|| usage("no server address"))
}

fn usage(message: impl Into<String>) -> BenchFailure {
    BenchFailure::Usage(message.into())
}

impl From<WorkloadArg> for zk::Workload {
    fn from(from: WorkloadArg) -> Self {
        match from {
            WorkloadArg::Create => Self::Create,
            WorkloadArg::Set => Self::Set,
            WorkloadArg::Get => Self::Get,
            WorkloadArg::Mixed => Self::Mixed,
            WorkloadArg::CreateAlone => Self::CreateAlone,
            WorkloadArg::SetAlone => Self::SetAlone,
            WorkloadArg::GetAlone => Self::GetAlone,
        }
    }
}

impl From<PartArg> for services::ServiceScenario {
    fn from(from: PartArg) -> Self {
        match from {
            PartArg::Kill => Self::Kill,
            PartArg::KillChecked => Self::KillChecked,
            PartArg::Start => Self::Start,
            PartArg::StartChecked => Self::StartChecked,
            PartArg::Update => Self::Update,
            PartArg::UpdateStopFirst => Self::UpdateStopFirst,
            PartArg::UpdateUnderLoad => Self::UpdateUnderLoad,
            PartArg::Drain => Self::Drain,
            PartArg::Rollback => Self::Rollback,
        }
    }
}
