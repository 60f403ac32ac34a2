//! The usage of a past moment, and how it has changed.

use std::collections::BTreeMap;

use super::ask::{self, Unanswered, millis, report};
use super::map::{has_ended, latest, past};
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::guard::Listed;
use crate::api::view::Resources;
use crate::api::view::node::NodeUsage;
use crate::api::view::query::UsageQuery;
use crate::api::view::usage::{AllocationUse, NodeUse, UsageHistory, UsageReply};
use crate::limits::USAGE_ROWS_MAX;
use crate::model::name::JobName;
use crate::model::time::Timestamp;
use crate::series::names::{ALLOCATION, INSTANCE, JOB, NAME, NODE, PROJECT, REPLICA};
use crate::series::promql::{Answer, Steps};
use crate::series::{GRID_MS, Labels};

/// Stretches of time in a history.
const STRETCHES: i64 = 40;
/// CPU time that nobody used.
const IDLE: &str = "mode=~\"idle|iowait\"";

type Numbers = BTreeMap<String, f64>;

/// What is asked for.
struct Wanted {
    projects: Listed,
    job: Option<JobName>,
}

impl Wanted {
    fn matchers(&self) -> String {
        let job = self.job.iter().map(|job| format!("{JOB}=\"{job}\""));
        format!("{{{}}}", job.collect::<String>())
    }
}

struct Reader {
    questions: ask::Reader,
    at: i64,
}

impl Reader {
    async fn read(&mut self, text: &str) -> Result<Vec<(Labels, f64)>, Unanswered> {
        self.questions.at(text, self.at).await
    }

    /// Numbers by what they are of.
    async fn numbers(
        &mut self,
        text: &str,
        of: fn(&Labels) -> String,
    ) -> Result<Numbers, Unanswered> {
        Ok(self.read(text).await?.into_iter().map(|(labels, value)| (of(&labels), value)).collect())
    }

    /// The numbers of each stretch of time since then.
    async fn changes(
        &mut self,
        text: &str,
        (since, every): (i64, i64),
        of: fn(&Labels) -> String,
    ) -> Result<BTreeMap<String, Vec<Option<f64>>>, Unanswered> {
        let steps = Steps::new(since + every, self.at, every)?;
        let Answer::Matrix(lines) = self.questions.ask(text, (steps, None)).await? else {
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

/// The usage of a past moment, or up to now since another.
pub(crate) async fn read(
    context: &Context,
    query: &UsageQuery,
    (projects, job): (Listed, Option<JobName>),
    sees_nodes: bool,
) -> Result<UsageReply, Problem> {
    let now = context.clock.now();
    let moment = past(query.at.as_deref(), now, "at")?.unwrap_or(now);
    let since = past(query.since.as_deref(), moment, "since")?;
    let wanted = Wanted { projects, job };
    report(context, "the usage report", |questions| {
        usage(Reader { questions, at: millis(moment) }, wanted, (since, moment), sees_nodes)
    })
    .await
}

async fn usage(
    mut reader: Reader,
    wanted: Wanted,
    (since, moment): (Option<Timestamp>, Timestamp),
    sees_nodes: bool,
) -> Result<UsageReply, Problem> {
    // Whole points of the grid, so that each stretch has as many.
    let since = since.map(|since| {
        let length = reader.at - millis(since);
        let every = (length / STRETCHES / GRID_MS + 1).max(4) * GRID_MS;
        (reader.at - length / every * every, every)
    });
    reader.questions.projects = wanted.projects.clone();
    let mut allocations = allocations(&mut reader, &wanted, since).await?;
    // Nodes belong to no project.
    reader.questions.projects = Listed::All;
    allocations
        .sort_by(|left, right| right.cpu.total_cmp(&left.cpu).then(right.memory.cmp(&left.memory)));
    let more = allocations.len().saturating_sub(USAGE_ROWS_MAX) as u64;
    allocations.truncate(USAGE_ROWS_MAX);
    let nodes = if sees_nodes { nodes(&mut reader, since).await? } else { Vec::new() };
    Ok(UsageReply {
        nodes,
        allocations,
        more,
        at: Some(moment.into()),
        gaps: reader.questions.gaps,
    })
}

async fn allocations(
    reader: &mut Reader,
    wanted: &Wanted,
    since: Option<(i64, i64)>,
) -> Result<Vec<AllocationUse>, Unanswered> {
    let m = wanted.matchers();
    let by = format!("by ({NAME}, {INSTANCE})");
    let cpu = format!("sum {by} (rate(container_cpu_usage_seconds_total{m}[1m]))");
    let cpu = reader.numbers(&cpu, replica).await?;
    let memory = format!("sum {by} (container_memory_working_set_bytes{m})");
    let memory = reader.numbers(&memory, replica).await?;
    let limit = format!("sum {by} (container_spec_memory_limit_bytes{m})");
    let limit = reader.numbers(&limit, replica).await?;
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
        let number = |of: &Numbers| of.get(&key).copied().unwrap_or_default();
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

async fn nodes(reader: &mut Reader, since: Option<(i64, i64)>) -> Result<Vec<NodeUse>, Unanswered> {
    let cpu = |range: i64| {
        format!(
            "(1 - sum by ({INSTANCE}) (rate(node_cpu_seconds_total{{{IDLE}}}[{range}s]))) \
             * on ({INSTANCE}) machine_cpu_cores"
        )
    };
    let memory = "node_memory_MemTotal_bytes - node_memory_MemAvailable_bytes";
    let disk = format!(
        "max by ({INSTANCE}) (node_filesystem_size_bytes{{mountpoint=\"/\"}} \
         - node_filesystem_avail_bytes{{mountpoint=\"/\"}})"
    );
    let size = format!("max by ({INSTANCE}) (node_filesystem_size_bytes{{mountpoint=\"/\"}})");
    let running = format!("count by ({INSTANCE}) (container_start_time_seconds)");
    let used = reader.numbers(&cpu(60), node).await?;
    let cores = reader.numbers("machine_cpu_cores", node).await?;
    let memory_used = reader.numbers(memory, node).await?;
    let memory_all = reader.numbers("node_memory_MemTotal_bytes", node).await?;
    let (disk_used, disk_all) =
        (reader.numbers(&disk, node).await?, reader.numbers(&size, node).await?);
    let running = reader.numbers(&running, node).await?;
    let mut histories = BTreeMap::new();
    if let Some((from, every)) = since {
        let cpu = reader.changes(&cpu(every / 1000), (from, every), node).await?;
        let memory = reader.changes(memory, (from, every), node).await?;
        histories = joined(every, cpu, memory);
    }
    let seen = latest(reader.read(&format!("timestamp({NODE})")).await?, INSTANCE);
    let row = |labels: &Labels| {
        let name = node(labels);
        let number = |of: &Numbers| of.get(&name).copied().unwrap_or_default();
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
