//! Resource usage at a past time, and its history.

use std::collections::BTreeMap;

use super::map::{has_ended, latest, parse_past_time};
use super::reader::{self, MetricsQueryError, millis, report};
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::guard::ProjectScope;
use crate::api::view::Resources;
use crate::api::view::node::NodeUsage;
use crate::api::view::query::UsageQuery;
use crate::api::view::usage::{AllocationUse, NodeUse, UsageHistory, UsageReply};
use crate::limits::USAGE_ROWS_MAX;
use crate::model::name::JobName;
use crate::model::time::Timestamp;
use crate::series::names::{
    ALLOCATION, INSTANCE, JOB, NAME, NODE, NODE_CPU_USED, PROJECT, REPLICA,
};
use crate::series::promql::{QueryResult, QuerySteps};
use crate::series::{GRID_MS, Labels};

/// Number of intervals in a history.
const HISTORY_POINTS: i64 = 40;
/// Matches idle CPU time.
const IDLE: &str = "mode=~'idle|iowait',cpu=~'0|average',name=''";

type ValuesByKey = BTreeMap<String, f64>;

struct UsageFilter {
    projects: ProjectScope,
    job: Option<JobName>,
}

impl UsageFilter {
    fn matchers(&self) -> String {
        let job = self.job.iter().map(|job| format!("{JOB}=\"{job}\""));
        format!("{{{}}}", job.collect::<String>())
    }
}

struct UsageReader {
    metrics: reader::MetricsReader,
    at: i64,
}

impl UsageReader {
    async fn read(&mut self, text: &str) -> Result<Vec<(Labels, f64)>, MetricsQueryError> {
        self.metrics.at(text, self.at).await
    }

    /// The values of a query, by the key that `of` derives from the labels.
    async fn values_by_key(
        &mut self,
        text: &str,
        of: fn(&Labels) -> String,
    ) -> Result<ValuesByKey, MetricsQueryError> {
        Ok(self.read(text).await?.into_iter().map(|(labels, value)| (of(&labels), value)).collect())
    }

    /// The values of each interval since `since`.
    async fn changes(
        &mut self,
        text: &str,
        (since, every): (i64, i64),
        of: fn(&Labels) -> String,
    ) -> Result<BTreeMap<String, Vec<Option<f64>>>, MetricsQueryError> {
        let steps = QuerySteps::new(since + every, self.at, every)?;
        let QueryResult::Matrix(lines) = self.metrics.evaluate(text, (steps, None)).await? else {
            return Ok(BTreeMap::new());
        };
        let length = usize::try_from((self.at - since) / every).unwrap_or_default();
        let line = |(labels, values): (Labels, Vec<(i64, f64)>)| {
            let mut changes = vec![None; length];
            for (at, value) in values {
                let place = usize::try_from((at - since) / every - 1).unwrap_or_default();
                if let Some(change) = changes.get_mut(place) {
                    *change = Some(value);
                }
            }
            (of(&labels), changes)
        };
        Ok(lines.into_iter().map(line).collect())
    }
}

/// A replica on a node: a moved one has two rows.
fn replica(labels: &Labels) -> String {
    format!("{}\0{}", labels.get(NAME), labels.get(INSTANCE))
}

fn node(labels: &Labels) -> String {
    labels.get(INSTANCE).to_owned()
}

/// The usage at a past time, or from a past time until now.
pub(crate) async fn read(
    context: &Context,
    query: &UsageQuery,
    (projects, job): (ProjectScope, Option<JobName>),
    sees_nodes: bool,
) -> Result<UsageReply, Problem> {
    let now = context.clock.now();
    let moment = parse_past_time(query.at.as_deref(), now, "at")?.unwrap_or(now);
    let since = parse_past_time(query.since.as_deref(), moment, "since")?;
    let filter = UsageFilter { projects, job };
    report(context, "the usage report", |questions| {
        usage(
            UsageReader { metrics: questions, at: millis(moment) },
            filter,
            (since, moment),
            sees_nodes,
        )
    })
    .await
}

async fn usage(
    mut reader: UsageReader,
    filter: UsageFilter,
    (since, moment): (Option<Timestamp>, Timestamp),
    sees_nodes: bool,
) -> Result<UsageReply, Problem> {
    // Whole points of the grid, so that each stretch has as many.
    let since = since.map(|since| {
        let length = reader.at - millis(since);
        let every = (length / HISTORY_POINTS / GRID_MS + 1).max(4) * GRID_MS;
        (reader.at - length / every * every, every)
    });
    reader.metrics.projects = filter.projects.clone();
    let mut allocations = allocations(&mut reader, &filter, since).await?;
    // Nodes belong to no project.
    reader.metrics.projects = ProjectScope::All;
    allocations
        .sort_by(|left, right| right.cpu.total_cmp(&left.cpu).then(right.memory.cmp(&left.memory)));
    let more = allocations.len().saturating_sub(USAGE_ROWS_MAX) as u64;
    allocations.truncate(USAGE_ROWS_MAX);
    let nodes = if sees_nodes { nodes(&mut reader, since).await? } else { Vec::new() };
    Ok(UsageReply { nodes, allocations, more, at: Some(moment.into()), gaps: reader.metrics.gaps })
}

async fn allocations(
    reader: &mut UsageReader,
    filter: &UsageFilter,
    since: Option<(i64, i64)>,
) -> Result<Vec<AllocationUse>, MetricsQueryError> {
    let m = filter.matchers();
    let by = format!("by ({NAME}, {INSTANCE})");
    let cpu = format!("sum {by} (rate(container_cpu_usage_seconds_total{m}[1m]))");
    let cpu = reader.values_by_key(&cpu, replica).await?;
    let memory = format!("sum {by} (container_memory_working_set_bytes{m})");
    let memory = reader.values_by_key(&memory, replica).await?;
    let limit = format!("sum {by} (container_spec_memory_limit_bytes{m})");
    let limit = reader.values_by_key(&limit, replica).await?;
    let mut histories = BTreeMap::new();
    if let Some((from, every)) = since {
        let stretch = every / 1000;
        let cpu = format!("sum {by} (rate(container_cpu_usage_seconds_total{m}[{stretch}s]))");
        let memory =
            format!("sum {by} (max_over_time(container_memory_working_set_bytes{m}[{stretch}s]))");
        let cpu = reader.changes(&cpu, (from, every), replica).await?;
        let memory = reader.changes(&memory, (from, every), replica).await?;
        histories = joined(every, cpu, memory);
    }
    // With a history, also replicas that have ended since.
    let seen = match since {
        Some((from, _)) => {
            // Each number counts for a minute.
            let range = (reader.at - from) / 1000;
            let step = if range <= 3600 { 15 } else { 60 };
            format!("max_over_time(timestamp({ALLOCATION}{m})[{range}s:{step}s])")
        }
        None => format!("timestamp({ALLOCATION}{m})"),
    };
    let seen = reader.read(&seen).await?;
    let seen = match since {
        Some(_) => newest(seen),
        None => {
            let mut seen = latest(seen, "allocation");
            seen.retain(|labels| !has_ended(labels));
            seen
        }
    };
    let row = |labels: &Labels| {
        let key = replica(labels);
        let number = |of: &ValuesByKey| of.get(&key).copied().unwrap_or_default();
        AllocationUse {
            project: labels.get(PROJECT).to_owned(),
            job: labels.get(JOB).to_owned(),
            index: labels.get(REPLICA).parse().unwrap_or_default(),
            id: labels.get("allocation").to_owned(),
            node: labels.get(INSTANCE).to_owned(),
            state: labels.get("state").to_owned(),
            cpu: number(&cpu).max(0.0),
            cpu_reserved: 0.0,
            memory: number(&memory) as u64,
            memory_limit: number(&limit) as u64,
            cpu_limit: None,
            memory_reserved: 0,
            history: histories.get(&key).cloned(),
        }
    };
    Ok(seen.iter().map(row).collect())
}

/// The last state of each allocation.
fn newest(seen: Vec<(Labels, f64)>) -> Vec<Labels> {
    let mut last: BTreeMap<String, (f64, Labels)> = BTreeMap::new();
    for (labels, at) in seen {
        let id = labels.get("allocation").to_owned();
        if last.get(&id).is_none_or(|(known, _)| *known < at) {
            last.insert(id, (at, labels));
        }
    }
    last.into_values().map(|(_, labels)| labels).collect()
}

async fn nodes(
    reader: &mut UsageReader,
    since: Option<(i64, i64)>,
) -> Result<Vec<NodeUse>, MetricsQueryError> {
    // Agents of 0.2 only send the average of their CPUs.
    let cpu = |range: i64| {
        format!(
            "sum by ({INSTANCE}) (rate({NODE_CPU_USED}{{name=''}}[{range}s])) or \
             (1 - sum by ({INSTANCE}) (rate(node_cpu_seconds_total{{{IDLE}}}[{range}s]))) \
             * on ({INSTANCE}) machine_cpu_cores{{name=''}}"
        )
    };
    let memory = "node_memory_MemTotal_bytes - node_memory_MemAvailable_bytes";
    let disk = format!(
        "max by ({INSTANCE}) (node_filesystem_size_bytes{{mountpoint=\"/\"}} \
         - node_filesystem_avail_bytes{{mountpoint=\"/\"}})"
    );
    let size = format!("max by ({INSTANCE}) (node_filesystem_size_bytes{{mountpoint=\"/\"}})");
    let running = format!("count by ({INSTANCE}) (container_start_time_seconds)");
    let used = reader.values_by_key(&cpu(60), node).await?;
    let cores = reader.values_by_key("machine_cpu_cores", node).await?;
    let memory_used = reader.values_by_key(memory, node).await?;
    let memory_all = reader.values_by_key("node_memory_MemTotal_bytes", node).await?;
    let (disk_used, disk_all) =
        (reader.values_by_key(&disk, node).await?, reader.values_by_key(&size, node).await?);
    let running = reader.values_by_key(&running, node).await?;
    let mut histories = BTreeMap::new();
    if let Some((from, every)) = since {
        let cpu = reader.changes(&cpu(every / 1000), (from, every), node).await?;
        let memory = reader.changes(memory, (from, every), node).await?;
        histories = joined(every, cpu, memory);
    }
    let seen = latest(reader.read(&format!("timestamp({NODE})")).await?, INSTANCE);
    let row = |labels: &Labels| {
        let name = node(labels);
        let number = |of: &ValuesByKey| of.get(&name).copied().unwrap_or_default();
        let usage = used.contains_key(&name).then(|| NodeUsage {
            cpu_used: number(&used).max(0.0),
            memory_used: number(&memory_used) as u64,
            disk_used: number(&disk_used) as u64,
            containers_running: number(&running) as u32,
        });
        let resources = Resources {
            cpu_milli: (number(&cores) * 1000.0) as u64,
            memory: number(&memory_all) as u64,
            disk: number(&disk_all) as u64,
            gpu: 0,
        };
        let history = histories.get(&name).cloned();
        let state = labels.get("state").to_owned();
        let allocated = Resources::default();
        NodeUse { node: name, state, resources, allocated, usage, last_heard: None, history }
    };
    Ok(seen.iter().map(row).collect())
}

fn joined(
    every: i64,
    mut cpu: BTreeMap<String, Vec<Option<f64>>>,
    memory: BTreeMap<String, Vec<Option<f64>>>,
) -> BTreeMap<String, UsageHistory> {
    let every = (every / 1000).unsigned_abs();
    let join = |(key, memory): (String, Vec<Option<f64>>)| {
        let cpu = cpu.remove(&key).unwrap_or_else(|| vec![None; memory.len()]);
        (key, UsageHistory { every, cpu, memory })
    };
    memory.into_iter().map(join).collect()
}
