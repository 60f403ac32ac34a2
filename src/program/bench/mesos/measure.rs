//! The phases of the benchmark. The framework holds every offer that it doesn't accept.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::sleep;

use super::client::{FrameworkClient, TASK_CPU_MILLI};
use crate::cluster::ClusterClient;
use crate::config::MesosBenchArgs;
use crate::error::BenchError;
use crate::figures::{FigureRow, distribution, figure};
use crate::millis;

/// Tasks in `ACCEPT` calls that are not answered yet, and the most of such calls.
const LAUNCHES_IN_FLIGHT: u32 = 1000;
const ACCEPTS_IN_FLIGHT: u32 = 128;
const KILLS: u32 = 300;
const ORDINARY_JOBS: u32 = 20;
const PLACEMENT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Returns the figures, and the framework, which is still subscribed.
pub(super) async fn run(
    args: &MesosBenchArgs,
    master: &str,
    api: &ClusterClient,
) -> Result<(Vec<FigureRow>, FrameworkClient), BenchError> {
    let begin = Instant::now();
    let mut framework = FrameworkClient::subscribe(master).await?;
    framework.until("offers of all nodes", |now| now.nodes().len() == args.nodes as usize).await?;
    let mut rows = vec![
        figure("nodes", "", args.nodes.into()),
        figure("tasks", "", args.tasks.into()),
        figure("from SUBSCRIBE until all nodes are offered", "ms", millis(begin)),
    ];
    rows.extend(launch(args, &mut framework).await?);
    rows.push(kill(args, &mut framework).await?);
    tokio::select! {
        row = place_jobs(api) => rows.push(row?),
        failed = framework.until("ordinary jobs to be placed", |_| false) => failed?,
    }
    Ok((rows, framework))
}

/// Launches all tasks, on one node after the other.
async fn launch(
    args: &MesosBenchArgs,
    framework: &mut FrameworkClient,
) -> Result<[FigureRow; 2], BenchError> {
    let nodes: Vec<String> = framework.nodes().cloned().collect();
    let left = framework.offered_total.saturating_sub(u64::from(args.tasks) * TASK_CPU_MILLI);
    let window = (LAUNCHES_IN_FLIGHT / args.tasks_per_accept).clamp(2, ACCEPTS_IN_FLIGHT) as usize;
    let begin = Instant::now();
    let rate = |what| figure(what, "1/s", f64::from(args.tasks) / begin.elapsed().as_secs_f64());
    let firsts = (0..args.tasks).step_by(args.tasks_per_accept as usize);
    for (first, node) in firsts.zip(nodes.iter().cycle()) {
        let tasks = first..args.tasks.min(first + args.tasks_per_accept);
        let needed = tasks.len() as u64 * TASK_CPU_MILLI;
        let can_accept =
            |now: &FrameworkClient| now.calls.len() < window && now.offered(node) >= needed;
        framework.until("the next offer", can_accept).await?;
        framework.accept(node, tasks);
    }
    framework.until("the answers to ACCEPT", |now| now.calls.is_empty()).await?;
    let accepted = rate("launches, until accepted");
    framework.until("all tasks to run", |now| now.started.len() == args.tasks as usize).await?;
    let running = rate("launches, until TASK_RUNNING");
    let is_settled = |now: &FrameworkClient| now.is_idle() && now.offered_total == left;
    framework.until("offers of the remaining capacity", is_settled).await?;
    Ok([accepted, running])
}

/// Kills up to half of the tasks, one at a time.
async fn kill(
    args: &MesosBenchArgs,
    framework: &mut FrameworkClient,
) -> Result<FigureRow, BenchError> {
    let mut times = Vec::new();
    for task in (0..args.tasks).step_by(args.tasks.div_ceil(KILLS).max(2) as usize) {
        let begin = Instant::now();
        let wanted = framework.offered_total + TASK_CPU_MILLI;
        framework.kill(task);
        framework.until("an offer of freed capacity", |now| now.offered_total >= wanted).await?;
        times.push(millis(begin));
        framework.until("TASK_KILLED", |now| now.killed[&task] && now.is_idle()).await?;
    }
    Ok(distribution("from KILL to the offer of the freed capacity", "ms", times))
}

/// Submits services with one replica, one at a time. The caller limits the time.
async fn place_jobs(api: &ClusterClient) -> Result<FigureRow, BenchError> {
    let mut times = Vec::new();
    for number in 0..ORDINARY_JOBS {
        let begin = Instant::now();
        let job = format!("ordinary-{number}");
        let resources = json!({ "cpu": 0.1, "memory": "32Mi" });
        api.submit(&json!({ "job": job, "command": ["serve"], "resources": resources })).await?;
        while api.replicas(&job).await?.is_empty() {
            sleep(PLACEMENT_POLL_INTERVAL).await;
        }
        times.push(millis(begin));
    }
    Ok(distribution("placement of a job while all offers are held", "ms", times))
}
