//! Reads one job: a document of the file.

use std::collections::BTreeMap;

use crate::jobs::dependencies::DependencyReader;
use crate::jobs::{expose, lifecycle};
use crate::keys;
use crate::limits::{
    ATTEMPTS_MAX, JOB_DELAY_MS_MAX, JOB_FILE_PATTERNS_MAX, JOB_TIME_MS_MAX, PLACEMENT_RULES_MAX,
    PORTS_MAX, PRIORITY_MAX, REPLICAS_MAX, TASKS_MAX,
};
use crate::model::jobs::job::{
    JobKind, JobSpec, NetworkMode, Placement, Preference, Protocol, TaskRuntime, TaskSpec,
    UpdateOrder, UpdateStrategy, VolumeSource,
};
use crate::model::name::{GroupName, JobName, PortName, ProjectName, TaskName};
use crate::model::nodes::constraint::{Constraint, ConstraintError, NodeProperty};
use crate::model::time::Millis;
use crate::model::volumes::writers::WriterPolicy;
use crate::runs::workflow::{self, JobContext};
use crate::syntax::reader::{Diagnostics, Fields, Item, MisplacedKeys, report_unknown_value};
use crate::syntax::tree::{Node, Value};
use crate::tasks::task::{self, MapKind, text_map};

/// The longest time window or delay.
pub(crate) const LONGEST_WINDOW: Millis = Millis(JOB_TIME_MS_MAX);
/// The longest delay.
pub(crate) const LONGEST_DELAY: Millis = Millis(JOB_DELAY_MS_MAX);

/// Reads a job as far as possible. If the report has problems, the job must not be used.
pub(crate) fn read(
    document: &Node,
    default_project: &ProjectName,
    report: &mut Diagnostics,
) -> Option<JobSpec> {
    read_item(&Item { node: document, path: String::new() }, default_project, report)
}

/// Like [`read`], for a job somewhere in a file.
pub(crate) fn read_item(
    item: &Item<'_>,
    default_project: &ProjectName,
    report: &mut Diagnostics,
) -> Option<JobSpec> {
    let fields = item.fields(report, "a map that starts with job: NAME")?;
    let tasks = fields.get("tasks");
    check_keys(&fields, tasks.is_some(), report);

    let name = fields.get("job").map(|item| item.parsed::<JobName>(report, "a name"));
    if name.is_none() {
        fields.missing(report, "job", "every job needs a name, for example job: web");
    }
    let name = name.flatten();
    fields.lacks_value(report, "project");
    let project = fields
        .get("project")
        .map(|item| item.parsed::<ProjectName>(report, "a name"))
        .unwrap_or_else(|| Some(default_project.clone()));
    let is_workflow = is_workflow(&fields, report);
    let kind = if is_workflow { Some(JobKind::Workflow) } else { kind(&fields, report) };
    let labels = fields.get("labels").map(|item| text_map(&item, MapKind::Labels, report));
    let reader = DependencyReader { project: project.as_ref(), name: name.as_ref() };
    let placement = fields.get("placement").map(|item| placement(&item, kind, reader, report));
    let depends_on = fields.get("depends_on").map(|item| reader.dependencies(&item, report));
    let restart = fields.get("restart").map(|item| lifecycle::restart(&item, kind, report));
    let reschedule =
        fields.get("reschedule").map(|item| lifecycle::reschedule(&item, kind, report));
    let (update, says_min_healthy) =
        fields.get("update").map(|item| lifecycle::update(&item, kind, report)).unwrap_or_default();
    let disconnect = fields.get("disconnect").map(|item| lifecycle::disconnect(&item, report));
    let shutdown_delay = shutdown_delay(&fields, kind, report);
    let replicas_owner = replicas_owner(&fields, kind, report);
    let priority =
        fields.get("priority").and_then(|item| item.number_u32(report, 1..=PRIORITY_MAX.into()));
    if is_workflow {
        let name = name?;
        let project = project?;
        let priority = priority.and_then(|priority| u8::try_from(priority).ok());
        let priority = priority.unwrap_or(JobSpec::priority_default());
        let placement = placement.unwrap_or_default();
        let labels = labels.unwrap_or_default();
        let around = JobContext {
            project: &project,
            name: &name,
            priority,
            labels: &labels,
            placement: &placement,
        };
        let workflow = Some(workflow::read(&fields, &around, report).into());
        let job = JobSpec::new(name, JobKind::Workflow, Vec::new());
        let depends_on = depends_on.unwrap_or_default();
        return Some(JobSpec { project, priority, labels, placement, workflow, depends_on, ..job });
    }
    let tasks = match tasks {
        Some(item) => named_tasks(&item, report),
        None => {
            // Without a valid name, the rest is still checked.
            let task_name =
                name.as_ref().map_or("task", JobName::as_str).parse::<TaskName>().ok()?;
            let task = task::read(task_name, &fields, report);
            let tasks: Vec<TaskSpec> = task.into_iter().collect();
            check_ports(&tasks, item, report);
            check_sharing(&tasks, item, report);
            tasks
        }
    };
    let publish_not_ready = fields.get("publish_not_ready").and_then(|item| item.boolean(report));
    let expose = fields.get("expose").map(|item| expose::read(&item, kind, &tasks, report));
    let mut spec = JobSpec {
        project: project?,
        priority: priority
            .and_then(|priority| u8::try_from(priority).ok())
            .unwrap_or(JobSpec::priority_default()),
        labels: labels.unwrap_or_default(),
        placement: placement.unwrap_or_default(),
        restart: restart.or(kind.map(JobKind::restart_default)).unwrap_or_default(),
        reschedule: reschedule.or(kind.map(JobKind::reschedule_default)).unwrap_or_default(),
        update,
        disconnect: disconnect.unwrap_or_default(),
        shutdown_delay: shutdown_delay.unwrap_or(JobSpec::shutdown_delay_default()),
        publish_not_ready: publish_not_ready.unwrap_or_default(),
        replicas_owner,
        depends_on: depends_on.unwrap_or_default(),
        expose: expose.unwrap_or_default(),
        ..JobSpec::new(name?, kind?, tasks)
    };
    crate::tasks::networks::read_endpoint_mode(&fields, &mut spec, report);
    crate::jobs::autoscale::read(&fields, &mut spec, report);
    crate::jobs::scheduling::read_gang(&fields, &mut spec, report);
    label_container(&mut spec);
    if !says_min_healthy {
        // Half of the deadline, so that a replica can count before it.
        let max = Millis(spec.update.deadline.0 / 2);
        spec.update.min_healthy = spec.min_healthy_default().min(max);
    }
    if let Some(item) = fields.get("update")
        && shares_exclusive_copy(&spec)
    {
        let message = "a canary or blue-green deployment runs two versions on a volume that has \
                       writers: exclusive; use strategy: rolling";
        item.invalid(report, message);
    } else if let Some(item) = fields.get("update")
        && shares_data(&spec)
    {
        let message = "a canary or blue-green deployment runs two versions on the same volumes at \
                       the same time; use strategy: rolling, or order: start-first to allow it";
        item.invalid(report, message);
    }
    Some(spec)
}

/// Copies the job's labels to its only container, where other programs expect them. The container's
/// own take precedence.
fn label_container(spec: &mut JobSpec) {
    let [only] = spec.tasks.as_mut_slice() else { return };
    if only.runtime != TaskRuntime::Process {
        for (key, value) in &spec.labels {
            only.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Whether a new version would wait for the old one, which stays until the new one is promoted.
fn shares_exclusive_copy(spec: &JobSpec) -> bool {
    matches!(spec.kind, JobKind::Service { .. })
        && spec.update.strategy != UpdateStrategy::Rolling
        && spec.write_mounts(None).iter().any(|mount| mount.policy == WriterPolicy::Exclusive)
}

/// Whether a new version would run beside the old one on the same data without the job allowing it.
fn shares_data(spec: &JobSpec) -> bool {
    matches!(spec.kind, JobKind::Service { .. })
        && spec.update.strategy != UpdateStrategy::Rolling
        && spec.update.order != Some(UpdateOrder::StartFirst)
        && spec.update.limits.is_none_or(|limits| limits.max_surge.is_zero())
        && spec.has_local_data()
}

fn check_keys(fields: &Fields<'_>, several: bool, report: &mut Diagnostics) {
    if several {
        let remedy = "belongs to a task; move it to one of the tasks under tasks";
        fields.check_keys(report, keys::JOB, &[MisplacedKeys { keys: &keys::TASK, remedy }]);
    } else {
        let all: Vec<keys::Key> = keys::JOB.iter().chain(keys::TASK.iter()).copied().collect();
        fields.check_keys(report, &all, &[]);
    }
}

/// Keys that a workflow can't have.
const NOT_IN_WORKFLOWS: [&str; 11] = [
    "gang",
    "autoscale",
    "replicas",
    "per",
    "replicas_owner",
    "tasks",
    "restart",
    "reschedule",
    "update",
    "expose",
    "endpoint_mode",
];
/// Keys that have no effect on a workflow.
const IDLE_IN_WORKFLOWS: [&str; 3] = ["disconnect", "shutdown_delay", "publish_not_ready"];

/// Whether it has steps, or is a batch job with a trigger.
fn is_workflow(fields: &Fields<'_>, report: &mut Diagnostics) -> bool {
    let steps = fields.get("steps").is_some();
    if let Some(item) = fields.get("cleanup_timeout")
        && !steps
    {
        item.invalid(report, "applies to jobs with steps only; remove it");
    }
    if let Some(item) = fields.get("retry_delay")
        && (steps || fields.get("trigger").is_none())
    {
        item.invalid(report, "applies to jobs with a trigger and no steps only; remove it");
    }
    if !steps && fields.get("trigger").is_none() {
        for key in ["inputs", "outputs", "concurrency", "on_failure", "budget"] {
            if let Some(item) = fields.get(key) {
                item.invalid(report, "applies to jobs with steps or a trigger only; remove it");
            }
        }
        return false;
    }
    for item in NOT_IN_WORKFLOWS.iter().filter_map(|key| fields.get(key)) {
        item.invalid(report, "is not possible in a job with steps or a trigger; remove it");
    }
    if let (Some(item), None) = (fields.get("depends_on"), fields.get("trigger")) {
        item.invalid(report, "delays the starts of a schedule, and this job has none; remove it");
    }
    let idle = IDLE_IN_WORKFLOWS.into_iter().chain(steps.then_some("parallelism"));
    for item in idle.filter_map(|key| fields.get(key)) {
        item.without_effect(report, "in a job with steps or a trigger");
    }
    let of_steps = keys::names(&keys::TASK).chain(["retries", "completions"]);
    for item in of_steps.filter(|key| steps && *key != "labels").filter_map(|key| fields.get(key)) {
        item.invalid(report, "belongs to a step; move it to one of those under steps");
    }
    true
}

/// Keys for batch jobs only.
const BATCH_ONLY: [&str; 5] = ["timeout", "gang", "completions", "parallelism", "retries"];

fn kind(fields: &Fields<'_>, report: &mut Diagnostics) -> Option<JobKind> {
    if ["replicas", "per", "autoscale"].map(|key| fields.lacks_value(report, key)).contains(&true) {
        return None;
    }
    let replicas = fields.get("replicas");
    let per = fields.get("per");
    if let (Some(_), Some(per)) = (&replicas, &per) {
        per.invalid(
            report,
            "conflicts with replicas; keep per for one replica per node, replicas for a number",
        );
    }
    if replicas.is_some() || per.is_some() {
        for item in BATCH_ONLY.iter().filter_map(|key| fields.get(key)) {
            let message = "applies to batch jobs only; remove it, or remove replicas and per";
            item.invalid(report, message);
        }
    } else if fields.get("autoscale").is_some() {
        for item in BATCH_ONLY.iter().filter_map(|key| fields.get(key)) {
            item.invalid(report, "applies to batch jobs only; remove it, or remove autoscale");
        }
        return Some(JobKind::Service { replicas: 1 });
    }
    if let Some(item) = per {
        let text = item.text(report, "node")?;
        if text != "node" {
            report_unknown_value(&item, report, &text, &["node"]);
            return None;
        }
        return Some(JobKind::System);
    }
    if let Some(item) = replicas {
        return Some(JobKind::Service { replicas: item.number_u32(report, 0..=REPLICAS_MAX)? });
    }
    batch(fields, report)
}

fn batch(fields: &Fields<'_>, report: &mut Diagnostics) -> Option<JobKind> {
    let mut good = true;
    let mut number = |key: &str, min: u32, max: u32| {
        let item = fields.get(key)?;
        let number = item.number_u32(report, min..=max);
        good &= number.is_some();
        number
    };
    let completions = number("completions", 1, REPLICAS_MAX);
    let parallelism = number("parallelism", 1, REPLICAS_MAX);
    let retries = number("retries", 0, ATTEMPTS_MAX).unwrap_or(0);
    let timeout = match fields.get("timeout") {
        Some(item) => Some(item.duration(report, Millis(1)..=LONGEST_WINDOW)?),
        None => None,
    };
    if !good {
        return None;
    }
    if let (Some(item), Some(parallelism)) = (fields.get("parallelism"), parallelism) {
        match completions {
            Some(completions) if parallelism > completions => item.invalid(
                report,
                format!("{parallelism} is more than completions: {completions}; lower it"),
            ),
            None if parallelism > 1 => {
                item.invalid(report, "has no effect on a single run; set completions too");
            }
            _ => {}
        }
    }
    let completions = completions.unwrap_or(1);
    let parallelism = parallelism.unwrap_or(completions);
    Some(JobKind::Batch { timeout, completions, parallelism, retries })
}

fn shutdown_delay(
    fields: &Fields<'_>,
    kind: Option<JobKind>,
    report: &mut Diagnostics,
) -> Option<Millis> {
    let item = fields.get("shutdown_delay")?;
    if matches!(kind, Some(JobKind::Batch { .. })) {
        let message = "does not apply to batch jobs; remove it, or add replicas";
        item.invalid(report, message);
    }
    item.duration(report, Millis(0)..=LONGEST_DELAY)
}

fn replicas_owner(
    fields: &Fields<'_>,
    kind: Option<JobKind>,
    report: &mut Diagnostics,
) -> Option<String> {
    let item = fields.get("replicas_owner")?;
    if matches!(kind, Some(JobKind::Batch { .. } | JobKind::System)) {
        let message = "applies to services only; add replicas, or remove it";
        item.invalid(report, message);
    }
    item.parsed::<JobName>(report, "a name, for example autoscaler").map(|name| name.to_string())
}

fn named_tasks(item: &Item<'_>, report: &mut Diagnostics) -> Vec<TaskSpec> {
    let wanted = "a map from name to task, for example { app: { image: nginx:1.27 } }";
    let Some(fields) = item.fields(report, wanted) else { return Vec::new() };
    if fields.len() == 0 {
        item.invalid(report, "is empty; a job needs at least one task");
    }
    if fields.len() > TASKS_MAX {
        item.invalid(report, format!("{} tasks exceed the maximum of {TASKS_MAX}", fields.len()));
        return Vec::new();
    }
    let mut tasks = Vec::new();
    for (key, at, item) in fields.each() {
        let name = key.parse::<TaskName>().or_else(|error| {
            report.add(at, &item.path, error.to_string());
            // Its contents are still checked.
            "task".parse()
        });
        let Ok(name) = name else { continue };
        tasks.extend(task::read_named(name, &item, report));
    }
    check_ports(&tasks, item, report);
    check_sharing(&tasks, item, report);
    tasks
}

/// Refuses GPUs, networks and volumes that tasks can't have in common.
pub(crate) fn check_sharing(tasks: &[TaskSpec], item: &Item<'_>, report: &mut Diagnostics) {
    if let Some(problem) = crate::model::nodes::gpu::shares_problem(tasks) {
        item.invalid(report, problem);
    }
    let is_process = |task: &TaskSpec| task.runtime == TaskRuntime::Process;
    for task in tasks {
        let mut wrong = |key: &str, message: &str| {
            let path = if item.path == "tasks" {
                format!("tasks.{}.{key}", task.name)
            } else {
                key.to_owned()
            };
            report.add(port_position(item, &path), &path, message);
        };
        if task.has_cluster_network()
            && let Some(first) = tasks.iter().find(|other| other.has_cluster_network())
            && first.name != task.name
        {
            let message = format!(
                "a replica has one address on cluster networks; use network_mode: task:{}",
                first.name
            );
            wrong("networks", &message);
        }
        let has_network = |other: &TaskSpec| {
            let options = &other.options;
            !is_process(other)
                && options.network == NetworkMode::Bridge
                && options.network_of.is_none()
        };
        if let Some(name) = &task.options.network_of
            && !tasks.iter().any(|other| other.name == *name && has_network(other))
        {
            let names: Vec<_> = tasks
                .iter()
                .filter(|other| has_network(other))
                .map(|it| it.name.as_str())
                .collect();
            let names =
                if names.is_empty() { "there is none".to_owned() } else { names.join(", ") };
            wrong(
                "network_mode",
                &format!(
                    "must name another container of the job with a network of its own: {names}"
                ),
            );
        }
        let containers = tasks.iter().filter(|other| !is_process(other));
        let mut theirs = containers.flat_map(|other| &other.volumes).map(|mount| &mount.source);
        let is_own = |source: &VolumeSource| {
            matches!(source, VolumeSource::Named(_))
                && task.volumes.iter().any(|own| own.source == *source)
        };
        if is_process(task) && theirs.any(is_own) {
            let message = "a process can't share a named volume with a container; use scratch, or a \
                           path of the host";
            wrong("volumes", message);
        }
    }
}

/// Names and fixed host ports are unique in the job, since its tasks share a node.
pub(crate) fn check_ports(tasks: &[TaskSpec], item: &Item<'_>, report: &mut Diagnostics) {
    let count = tasks.iter().map(|task| task.ports.len()).sum();
    if count > PORTS_MAX {
        return crate::tasks::ports::too_many(item, count, report);
    }
    let mut names: BTreeMap<&PortName, String> = BTreeMap::new();
    let mut hosts: BTreeMap<(u16, Protocol), String> = BTreeMap::new();
    for task in tasks {
        let in_tasks = item.path == "tasks";
        for port in &task.ports {
            let path = if in_tasks {
                format!("tasks.{}.ports.{}", task.name, port.name)
            } else {
                format!("ports.{}", port.name)
            };
            if let Some(other) = names.insert(&port.name, path.clone()) {
                let message = format!("the name is already used by {other}; use another one");
                report.add(port_position(item, &path), &path, message);
            }
            if let Some(host) = port.host
                && let Some(other) = hosts.insert((host, port.protocol), path.clone())
            {
                let message = format!(
                    "host port {host}/{} is already used by {other}; use another one, or omit it",
                    port.protocol
                );
                report.add(port_position(item, &path), &path, message);
            }
        }
    }
}

/// The position of a port; in the list form, that of the list.
fn port_position(item: &Item<'_>, path: &str) -> crate::syntax::tree::Position {
    let mut node = item.node;
    let mut at = item.at();
    let rest = path.strip_prefix("tasks.").unwrap_or(path);
    for part in rest.split('.') {
        let Value::Map(entries) = &node.value else { break };
        let Some(entry) = entries.iter().find(|entry| entry.key == part) else { break };
        node = &entry.value;
        at = node.at;
    }
    at
}

pub(crate) fn placement(
    item: &Item<'_>,
    kind: Option<JobKind>,
    reader: DependencyReader<'_>,
    report: &mut Diagnostics,
) -> Placement {
    let wanted =
        "a map of require, prefer, spread, max_per_node, max_per, same, with, avoid, together";
    let Some(fields) = item.fields(report, wanted) else { return Placement::default() };
    fields.check_keys(report, keys::PLACEMENT, &[]);
    if kind == Some(JobKind::System) {
        for key in ["spread", "max_per_node", "max_per", "same", "with", "together"] {
            if let Some(item) = fields.get(key) {
                item.invalid(
                    report,
                    "has no effect with per: node, which runs one replica on every node; remove it",
                );
            }
        }
    }
    let rule = "a constraint, for example \"node.class == web\"";
    let mut list = |key: &str, wanted: &str| {
        let item = fields.get(key);
        let items = item.and_then(|item| item.list_or_one(report, PLACEMENT_RULES_MAX, wanted));
        items.unwrap_or_default()
    };
    let require = list("require", "a list of constraints, for example [ \"node.class == web\" ]");
    let prefer = list(
        "prefer",
        "a list of { constraint: weight }, for example [ { \"attr.disk == ssd\": 50 } ]",
    );
    let spread = list("spread", "a list, for example [ attr.zone ]");
    let same = list("same", "a list, for example [ attr.zone ]");
    let subjects = |items: Vec<Item<'_>>, report: &mut Diagnostics| {
        let wanted = "a subject, for example attr.zone";
        items.iter().filter_map(|item| item.parsed::<NodeProperty>(report, wanted)).collect()
    };
    let mut placement = Placement {
        require: require
            .iter()
            .filter_map(|item| {
                let text = item.text(report, rule)?;
                constraint(&text, report).map_err(|message| item.invalid(report, message)).ok()
            })
            .collect(),
        prefer: prefer.iter().filter_map(|item| preference(item, report)).collect(),
        spread: subjects(spread, report),
        same: subjects(same, report),
        max_per: fields.get("max_per").map(|item| max_per(&item, report)).unwrap_or_default(),
        max_per_node: fields
            .get("max_per_node")
            .and_then(|item| item.number_u32(report, 1..=REPLICAS_MAX)),
        with: fields.get("with").map(|item| reader.companions(&item, report)).unwrap_or_default(),
        together: fields
            .get("together")
            .and_then(|item| item.parsed::<GroupName>(report, "a name, for example shop")),
        ..Placement::default()
    };
    if let Some(item) = fields.get("avoid") {
        placement.avoid = crate::jobs::scheduling::read_avoid(&item, reader, report);
        if let Some(rule) = placement.avoid.iter().find(|rule| placement.with.contains(&rule.job)) {
            item.invalid(report, format!("{} is also under with; keep one of them", rule.job.name));
        }
    }
    placement
}

fn max_per(
    item: &Item<'_>,
    report: &mut Diagnostics,
) -> std::collections::BTreeMap<NodeProperty, u32> {
    let fields = item.fields(report, "a map, for example { attr.rack: 2 }");
    if fields.as_ref().is_some_and(|fields| fields.len() > PLACEMENT_RULES_MAX) {
        item.invalid(report, format!("has more than {PLACEMENT_RULES_MAX} subjects; remove some"));
    }
    let one = |(key, at, max): (&str, _, Item<'_>)| {
        let subject = key.parse::<NodeProperty>();
        let subject = subject.map_err(|error| report.add(at, &item.path, error.to_string())).ok();
        subject.zip(max.number_u32(report, 1..=REPLICAS_MAX))
    };
    fields.iter().flat_map(|fields| fields.each()).filter_map(one).collect()
}

/// Parses a constraint; an error quotes the constraint.
fn constraint(text: &str, report: &mut Diagnostics) -> Result<Constraint, String> {
    let described = |error: ConstraintError| match error {
        ConstraintError::Subject(_) => format!("in {text:?}: {error}"),
        _ => error.to_string(),
    };
    let rule = Constraint::parse_unchecked(text).map_err(described)?;
    if !rule.has_pattern() {
        return Ok(rule);
    }
    if report.patterns.len() >= JOB_FILE_PATTERNS_MAX && !report.patterns.contains_key(text) {
        return Err(format!(
            "the file has more than {JOB_FILE_PATTERNS_MAX} different regular expressions; use in \
             or == for some, or split the file"
        ));
    }
    let checked = report.patterns.entry(text.to_owned());
    checked.or_insert_with(|| text.parse().map_err(described)).clone()
}

fn preference(item: &Item<'_>, report: &mut Diagnostics) -> Option<Preference> {
    let wanted = "one constraint with its weight, for example { \"attr.disk == ssd\": 50 }";
    let fields = item.fields(report, wanted)?;
    let mut entries = fields.each();
    let (Some((key, at, weight)), None) = (entries.next(), entries.next()) else {
        item.invalid(report, format!("has {} constraints; use {wanted}", fields.len()));
        return None;
    };
    let rule = constraint(key, report);
    if let Err(message) = &rule {
        report.add(at, &item.path, message);
    }
    weight.text(report, "a weight from -100 to 100")?;
    let text = weight.scalar_text();
    let number = text.parse::<i8>().ok().filter(|number| (-100..=100).contains(number));
    if number.is_none() {
        let message = format!("{text:?} is not valid here; use a whole number from -100 to 100");
        weight.invalid(report, message);
    }
    Some(Preference { rule: rule.ok()?, weight: number? })
}
