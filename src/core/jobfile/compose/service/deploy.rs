//! Translates `deploy`: the replicas, placement, updates and resources of a service.

use super::{ComposeService, MapBuilder, is_empty, ports, restart};
use crate::compose::extension;
use crate::compose::keys::{self, ServiceNotes, check};
use crate::keys as job_keys;
use crate::limits::{JOB_DELAY_MS_MAX, NODE_GPUS_MAX, TASK_OPTION_ITEMS_MAX};
use crate::model::jobs::job::SCALE_OWNER;
use crate::model::time::Millis;
use crate::syntax::reader::{Diagnostics, Item, report_unknown_value};
use crate::syntax::tree::{Node, Value};

const UPDATE_CONFIG: &[job_keys::Key] = &[
    job_keys::key("parallelism", "replicas that are replaced at the same time"),
    job_keys::key("delay", "between them"),
    job_keys::key("failure_action", "continue, pause or rollback"),
    job_keys::key("monitor", "how long a new replica is watched"),
    job_keys::key("max_failure_ratio", "no effect"),
    job_keys::key("order", "stop-first or start-first"),
];
const PLACEMENT: &[job_keys::Key] = &[
    job_keys::key("constraints", "a list"),
    job_keys::key("preferences", "a list of { spread }"),
    job_keys::key("max_replicas_per_node", "a number"),
];
const RESERVATIONS: &[job_keys::Key] = &[
    job_keys::key("cpus", "cores"),
    job_keys::key("memory", "bytes"),
    job_keys::key("devices", "GPUs"),
    job_keys::key("generic_resources", "GPUs"),
];
const DEVICE: &[job_keys::Key] = &[
    job_keys::key("driver", "nvidia"),
    job_keys::key("count", "a number"),
    job_keys::key("device_ids", "a list"),
    job_keys::key("capabilities", "gpu"),
    job_keys::key("options", "no effect"),
];

/// The placement of a service, while it is being written.
struct PlacementBuilder {
    map: MapBuilder,
    require: Vec<Node>,
}

/// The job type that the service becomes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeployMode {
    Service,
    /// One replica on every node.
    Global,
    /// It runs to completion.
    Batch,
    /// It has `x-orch.trigger`.
    Scheduled,
}

pub(crate) fn write(
    service: &ComposeService<'_>,
    job: &mut MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let ComposeService { model: whole, name, fields } = service;
    let item = fields.get("deploy");
    let deploy = item.as_ref().and_then(|item| item.fields(report, "a map"));
    if let Some(deploy) = &deploy {
        check(deploy, keys::DEPLOY, name, notes, report);
    }
    let part = |key: &str| deploy.as_ref().and_then(|deploy| deploy.get(key));
    let mode = part("mode");
    let mode_word = mode.as_ref().map(|item| item.scalar_text().into_owned()).unwrap_or_default();
    let kind = match mode_word.as_str() {
        "" | "replicated" | "replicated-job" if extension::get(service, "trigger").is_some() => {
            DeployMode::Scheduled
        }
        "" | "replicated" if whole.completed.contains(*name) => DeployMode::Batch,
        "" | "replicated" => DeployMode::Service,
        "replicated-job" => DeployMode::Batch,
        "global" | "global-job" => DeployMode::Global,
        other => {
            if let Some(item) = &mode {
                let known = ["replicated", "global", "replicated-job", "global-job"];
                report_unknown_value(item, report, other, &known);
            }
            DeployMode::Service
        }
    };
    let mut builder = PlacementBuilder { map: MapBuilder::at(job.position()), require: Vec::new() };
    let group = if kind == DeployMode::Global { None } else { whole.groups.get(*name) };
    let replicas = part("replicas").or_else(|| fields.get("scale"));
    let count = if kind == DeployMode::Service { replicas.as_ref() } else { None };
    let count = count.and_then(|item| item.scalar_text().parse().ok()).unwrap_or(1);
    let autoscale = extension::get(service, "autoscale");
    let max = |policy: &Node| policy.get("max")?.as_str()?.parse().ok();
    let count = autoscale.map_or(count, |policy| max(policy).unwrap_or(2));
    let has_port = ports::write(service, count, job, notes, report);
    let one = |at| Node::new(at, Value::Number("1".to_owned()));
    match (kind, replicas) {
        (DeployMode::Global, _) => job.text("per", job.position(), "node"),
        (DeployMode::Service, Some(item)) => job.copy("replicas", Some(item)),
        (DeployMode::Service, None) if autoscale.is_some() => {}
        (DeployMode::Service, None) => {
            job.put("replicas", one(job.position()));
            job.text("replicas_owner", job.position(), SCALE_OWNER);
        }
        (DeployMode::Scheduled, Some(item)) if item.scalar_text() != "1" => {
            item.invalid(report, "is not possible with a trigger; remove it");
        }
        (DeployMode::Batch, Some(item)) if item.scalar_text() != "1" => {
            job.copy("completions", Some(item))
        }
        (DeployMode::Batch | DeployMode::Scheduled, _) => {}
    }
    if let Some(group) = group {
        builder.map.text("together", job.position(), group);
    }
    let policy = restart::read(service, part("restart_policy"), report);
    match kind {
        DeployMode::Batch => restart::write_for_batch(name, policy, job, notes),
        DeployMode::Scheduled => restart::note_for_scheduled(name, &policy, notes),
        _ => restart::write(policy, mode_word == "global-job", job),
    }
    let is_long_running = matches!(kind, DeployMode::Service | DeployMode::Global);
    let mut how = MapBuilder::at(job.position());
    if let Some(item) = part("update_config")
        && is_long_running
    {
        update(name, &item, has_port, &mut how, notes, report);
    }
    let has_strategy = extension::get(service, "update").is_some_and(|update| {
        ["strategy", "order", "max_surge"].iter().any(|key| update.get(key).is_some())
    });
    // As Compose does: two of a worker may do everything twice.
    if kind == DeployMode::Service && !how.has("order") && !has_strategy {
        how.text("order", job.position(), "stop-first");
    }
    let how = how.node();
    // The delay lets clients move to another replica; without one, it only prolongs the gap.
    if is_long_running
        && count <= 1
        && !has_strategy
        && how.get("order").and_then(Node::as_str) != Some("start-first")
    {
        job.text("shutdown_delay", job.position(), "0s");
    }
    if !how.entries().is_empty() {
        job.put("update", how);
    }
    if let Some(item) = part("placement") {
        placement(name, &item, &mut builder, notes, report);
    }
    if let Some(item) = fields.get("platform").filter(|item| !is_empty(item)) {
        platform(&item, &mut builder, report);
    }
    let gpus = resources(part("resources"), job, report) + gpus(fields.get("gpus"), report);
    if gpus > 0 {
        let mut own = MapBuilder::at(job.position());
        own.put("gpu", Node::new(job.position(), Value::Number(gpus.to_string())));
        job.put("resources", own.node());
    }
    if !builder.require.is_empty() {
        builder.map.put("require", Node::new(job.position(), Value::List(builder.require)));
    }
    if !builder.map.is_empty() {
        job.put("placement", builder.map.node());
    }
}

fn update(
    name: &str,
    item: &Item<'_>,
    has_port: bool,
    update: &mut MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let Some(config) = item.fields(report, "a map, for example { parallelism: 2 }") else { return };
    config.check_keys(report, UPDATE_CONFIG, &[]);
    // 0 is all at once.
    let all = Node::new(item.at(), Value::Number(crate::limits::REPLICAS_MAX.to_string()));
    match config.get("parallelism") {
        Some(item) if item.scalar_text() == "0" => update.put("max_parallel", all),
        parallelism => update.copy("max_parallel", parallelism),
    }
    let mut wait = Millis(0);
    for item in ["delay", "monitor"].into_iter().filter_map(|key| config.get(key)) {
        let day = Millis(JOB_DELAY_MS_MAX);
        wait.0 += item.duration(report, Millis(0)..=day).unwrap_or_default().0;
    }
    if wait > Millis(0) {
        update.text("min_healthy", item.at(), format!("{}ms", wait.0));
    }
    match config.get("order") {
        Some(order) if has_port && order.scalar_text() == "start-first" => {
            notes.add(name, "order: start-first has no effect: both replicas need the host's port");
        }
        order => update.copy("order", order),
    }
    if let Some(item) = config.get("failure_action") {
        let text = item.scalar_text();
        match &*text {
            "rollback" => update.put("auto_revert", Node::new(item.at(), Value::Bool(true))),
            "continue" | "pause" => {
                update.put("auto_revert", Node::new(item.at(), Value::Bool(false)));
            }
            _ => report_unknown_value(&item, report, &text, &["continue", "pause", "rollback"]),
        }
    }
    if config.get("max_failure_ratio").is_some() {
        notes.add(name, "max_failure_ratio has no effect: an update ends at its first failure");
    }
}

fn placement(
    name: &str,
    item: &Item<'_>,
    builder: &mut PlacementBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let Some(fields) = item.fields(report, "a map, for example { constraints: [] }") else {
        return;
    };
    fields.check_keys(report, PLACEMENT, &[]);
    let max = crate::limits::PLACEMENT_RULES_MAX;
    let wanted = "a list, for example [ \"node.labels.disk == ssd\" ]";
    let rules = fields.get("constraints").and_then(|item| item.list_or_one(report, max, wanted));
    for item in rules.unwrap_or_default() {
        let Some(text) = item.text(report, "a constraint") else { continue };
        let operator = if text.contains("!=") { "!=" } else { "==" };
        let parts = text.split_once(operator).map(|(left, right)| (left.trim(), right.trim()));
        let subject = parts.and_then(|(left, _)| subject(left));
        match (subject, parts) {
            (Some(subject), Some((_, value))) => {
                let value = match (subject.as_str(), value) {
                    ("attr.arch", "amd64") => "x86_64",
                    ("attr.arch", "arm64") => "aarch64",
                    _ => value,
                };
                builder
                    .require
                    .push(Node::text(item.at(), format!("{subject} {operator} {value}")));
            }
            (None, Some(("node.role", role))) => {
                let excluded = match (operator, role.to_ascii_lowercase().as_str()) {
                    ("==", "worker") => {
                        notes
                            .add(name, "node.role == worker has no effect: every node is a worker");
                        continue;
                    }
                    ("==", "manager") | ("!=", "worker") => "worker",
                    (_, "manager") => "manager",
                    _ => {
                        report_unknown_value(&item, report, role, &["manager", "worker"]);
                        continue;
                    }
                };
                builder.require.push(Node::text(item.at(), format!("attr.role != {excluded}")));
                notes.add(name, format!("node.role {operator} {role} allows all nodes but those with --attr role={excluded}"));
            }
            _ => {
                let message = format!(
                    "{text:?} is not a constraint; use node.hostname, node.role, node.labels.KEY, \
                     node.platform.os or node.platform.arch, with == or !="
                );
                item.invalid(report, message);
            }
        }
    }
    let wanted = "a list, for example [ { spread: node.labels.zone } ]";
    let spread = fields.get("preferences").and_then(|item| item.list(report, max, wanted));
    let mut subjects = Vec::new();
    for item in spread.unwrap_or_default() {
        let Some(map) = item.fields(report, "{ spread: node.labels.KEY }") else { continue };
        map.check_keys(report, &[job_keys::key("spread", "a subject")], &[]);
        let Some(item) = map.get("spread") else { continue };
        match subject(&item.scalar_text()) {
            Some(subject) => subjects.push(Node::text(item.at(), subject)),
            None => item.invalid(report, "is not a subject; use node.labels.KEY"),
        }
    }
    if !subjects.is_empty() {
        builder.map.put("spread", Node::new(item.at(), Value::List(subjects)));
    }
    builder.map.copy("max_per_node", fields.get("max_replicas_per_node"));
}

/// orch's name for a property of a node.
fn subject(text: &str) -> Option<String> {
    let label = text.strip_prefix("node.labels.").or_else(|| text.strip_prefix("engine.labels."));
    match (label, text) {
        (Some(key), _) => Some(format!("attr.{key}")),
        (_, "node.hostname" | "node.id") => Some("node.name".to_owned()),
        (_, "node.platform.os") => Some("attr.os".to_owned()),
        (_, "node.platform.arch") => Some("attr.arch".to_owned()),
        _ => None,
    }
}

/// `linux/amd64` as a constraint on nodes.
fn platform(item: &Item<'_>, builder: &mut PlacementBuilder, report: &mut Diagnostics) {
    const KNOWN: [(&str, &str); 7] = [
        ("amd64", "x86_64"),
        ("x86_64", "x86_64"),
        ("arm64", "aarch64"),
        ("aarch64", "aarch64"),
        ("arm", "arm"),
        ("ppc64le", "powerpc64"),
        ("s390x", "s390x"),
    ];
    let text = item.scalar_text();
    if text == "linux" {
        return;
    }
    let (os, rest) = text.split_once('/').unwrap_or(("linux", &text));
    let machine = rest.split('/').next().unwrap_or_default();
    let known = KNOWN.iter().find(|(name, _)| *name == machine);
    match known {
        Some((_, arch)) if os == "linux" => {
            builder.require.push(Node::text(item.at(), format!("attr.arch == {arch}")))
        }
        _ => {
            let names: Vec<String> =
                KNOWN.iter().map(|(name, _)| format!("linux/{name}")).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            report_unknown_value(item, report, &text, &names);
        }
    }
}

/// Writes limits and reservations; returns the number of GPUs.
fn resources(item: Option<Item<'_>>, job: &mut MapBuilder, report: &mut Diagnostics) -> u32 {
    let Some(item) = item else { return 0 };
    let Some(fields) = item.fields(report, "a map of limits and reservations") else { return 0 };
    fields.check_keys(report, job_keys::DEPLOY_RESOURCES, &[]);
    let mut written = MapBuilder::at(item.at());
    written.copy("limits", fields.get("limits"));
    let mut count = 0;
    if let Some(item) = fields.get("reservations")
        && let Some(map) = item.fields(report, "a map, for example { memory: 64m }")
    {
        map.check_keys(report, RESERVATIONS, &[]);
        let mut kept = MapBuilder::at(item.at());
        kept.copy("cpus", map.get("cpus"));
        kept.copy("memory", map.get("memory"));
        if !kept.is_empty() {
            written.put("reservations", kept.node());
        }
        count += gpus(map.get("devices"), report);
        let generic = map.get("generic_resources");
        let generic = generic.and_then(|item| item.list(report, TASK_OPTION_ITEMS_MAX, "a list"));
        for item in generic.unwrap_or_default() {
            let spec = item.node.get("discrete_resource_spec").unwrap_or(item.node);
            let spec = Item { node: spec, path: item.path.clone() };
            let Some(map) = spec.fields(report, "{ kind: gpu, value: 1 }") else { continue };
            let is_gpu =
                map.get("kind").is_some_and(|kind| kind.scalar_text().to_lowercase() == "gpu");
            match map.get("value") {
                Some(value) if is_gpu => {
                    count += value.number_u32(report, 0..=NODE_GPUS_MAX).unwrap_or(0)
                }
                _ => spec.invalid(report, "is not supported; of such resources, orch knows gpu"),
            }
        }
    }
    if !written.is_empty() {
        let mut deploy = MapBuilder::at(item.at());
        deploy.put("resources", written.node());
        job.put("deploy", deploy.node());
    }
    count
}

/// The number of GPUs in a list of devices.
fn gpus(item: Option<Item<'_>>, report: &mut Diagnostics) -> u32 {
    const MISSING_GPU_COUNT: &str = "does not say how many GPUs; use count: 1";
    let Some(item) = item.filter(|item| !is_empty(item)) else { return 0 };
    if !matches!(item.node.value, Value::List(_)) {
        item.invalid(report, "does not say how many GPUs; use [ { count: 1 } ]");
        return 0;
    }
    let mut sum = 0;
    for item in item
        .list(report, TASK_OPTION_ITEMS_MAX, "a list, for example [ { count: 1 } ]")
        .unwrap_or_default()
    {
        let Some(map) = item.fields(report, "a map, for example { count: 1 }") else { continue };
        map.check_keys(report, DEVICE, &[]);
        let kinds = map.get("capabilities");
        let kinds = kinds.map(|kinds| crate::compose::load::texts(kinds.node)).unwrap_or_default();
        if !kinds.is_empty() && !kinds.iter().any(|kind| kind == "gpu") {
            item.invalid(report, "asks for a device that is no GPU; list it under devices");
            continue;
        }
        match (map.get("count"), map.get("device_ids")) {
            (Some(count), _) if count.scalar_text() == "all" => {
                count.invalid(report, MISSING_GPU_COUNT)
            }
            (Some(count), _) => sum += count.number_u32(report, 1..=NODE_GPUS_MAX).unwrap_or(0),
            (None, Some(ids)) => {
                sum += u32::try_from(crate::compose::load::texts(ids.node).len()).unwrap_or(0);
            }
            (None, None) => item.invalid(report, MISSING_GPU_COUNT),
        }
    }
    sum
}
