//! Translates a pod to a job with one task per container.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::app::{labels, network, rest};
use super::checks;
use super::container;
use super::environment::{self, Told};
use super::fields::{Fields, said};
use super::finding::Notes;
use super::job::{Amounts, Draft, LABEL_ID, Limits, duration, give_sandbox};
use super::names::Names;
use super::placement::Placement;
use super::policy::{self, Circumstances};
use super::ports::{self, Network};
use super::secrets::{Secrets, add_files, file};
use super::volumes::SANDBOX;

/// What applies to all containers of a pod.
struct Common {
    secrets: Secrets,
    environment: Map<String, Value>,
    user: Option<String>,
    network: Network,
    volumes: BTreeMap<String, Source>,
    told: Map<String, Value>,
}

/// Where the files of a pod's volume are stored.
enum Source {
    /// A secret of the project.
    Secret(String),
    Host(String),
    /// Deleted with the pod. Whether several containers share it is checked later.
    Ephemeral,
    Named(String),
    Gone,
}

/// Converts a pod; `name` is the name of its job.
pub(super) fn draft(id: &str, pod: Map<String, Value>, name: &str, notes: &mut Notes) -> Draft {
    let mut fields = Fields::new("", pod);
    for report in ["id", "version", "versionInfo"] {
        fields.take(report);
    }
    let mut draft = Draft { replicas: 1, ..Draft::default() };
    if let Some(mut scaling) = fields.object("scaling", notes) {
        scaling.take("kind");
        draft.replicas = scaling.whole("instances", notes).unwrap_or(1);
        let why = "orch does not scale jobs by itself";
        scaling.lose("maxInstances", notes, why, "see replicas_owner in the job file");
        scaling.finish(notes);
    }
    draft.labels = labels(&mut fields, "labels", notes);
    let told = environment::told(&Told { id, ..Told::default() }, &draft.labels);
    draft.labels.insert(LABEL_ID.into(), json!(id));
    let mut environment = Map::new();
    let secrets = Secrets::read(&mut fields, notes);
    environment::own(fields.object("environment", notes), &secrets, &mut environment, notes);
    let network = network(fields.objects("networks", notes), notes).unwrap_or(Network::Host);
    let user = fields.text("user", notes);
    let (volumes, local) = sources(fields.objects("volumes", notes), name, &secrets, notes);
    let common = Common { secrets, environment, user, network, volumes, told };
    let containers = fields.objects("containers", notes);
    if containers.is_empty() {
        let why = "the pod has no containers";
        notes.blocked("containers", "", why, "add one in Marathon");
    }
    if containers.len() > 1 && network != Network::Host {
        notes.essential(
            "containers",
            format!("{} containers", containers.len()),
            "they run together on one node, but each has its own network: they can't reach each \
             other at 127.0.0.1",
            "use $HOST and $HOST_PORT_<NAME> instead",
        );
    }
    shared(&containers, &common, notes);
    let (mut task_names, mut port_names) = (Names::default(), Names::default());
    let (mut fixed, mut grace, mut slots) = (false, 0.0_f64, 0);
    for (i, fields) in containers.into_iter().enumerate() {
        let made = task(fields, &common, &mut port_names, &mut draft, notes);
        let task_name = task_names.fresh(&made.name, &format!("task{i}"));
        fixed |= made.fixed;
        grace = grace.max(made.grace);
        draft.port_order.extend(made.order.iter().map(|slot| slots + slot));
        slots += made.slots;
        draft.tasks.push((Some(task_name), made.task));
    }
    let here = Circumstances { instances: draft.replicas, alone: fixed || local, grace };
    scheduling(&mut fields, here, local, &mut draft, notes);
    fields.lose("executorResources", notes, "orch has no executors", "no action needed");
    fields.lose(
        "linuxInfo",
        notes,
        "seccomp, IPC and shared memory are settings of the container engine",
        "set them there",
    );
    rest(&mut fields, notes);
    fields.finish(notes);
    draft
}

fn sources(
    list: Vec<Fields>,
    owner: &str,
    secrets: &Secrets,
    notes: &mut Notes,
) -> (BTreeMap<String, Source>, bool) {
    let (mut sources, mut names) = (BTreeMap::new(), Names::default());
    let mut local = false;
    for mut fields in list {
        let name = fields.text("name", notes).unwrap_or_default();
        let path = fields.at("");
        let path = path.trim_end_matches('.').to_owned();
        let source = if let Some(host) = fields.text("host", notes) {
            Source::Host(host)
        } else if let Some(mut persistent) = fields.object("persistent", notes) {
            let size = persistent.take("size").map(|size| said(&size)).unwrap_or_default();
            for key in ["type", "constraints", "maxSize", "profileName"] {
                let why = "volumes are in the container engine's data directory";
                persistent.lose(key, notes, why, "put that directory on the right disk");
            }
            persistent.finish(notes);
            let volume = format!("{owner}.{}", names.fresh(&name, "data"));
            let why = "the job gets an empty volume; the data is still with the Mesos agent";
            let remedy = format!("copy it to the volume {volume}");
            notes.essential(&path, format!("{name} ({size} MiB)"), why, &remedy);
            local = true;
            Source::Named(volume)
        } else if let Some(key) = fields.take("secret") {
            secrets.named(&fields.at("secret"), &key, notes).map_or(Source::Gone, Source::Secret)
        } else {
            Source::Ephemeral
        };
        fields.finish(notes);
        sources.insert(name, source);
    }
    (sources, local)
}

/// Reports ephemeral volumes shared by several containers, which have no equivalent.
fn shared(containers: &[Fields], common: &Common, notes: &mut Notes) {
    for (name, source) in &common.volumes {
        let users = containers.iter().filter(|fields| fields.mounts(name)).count();
        if matches!(source, Source::Ephemeral) && users > 1 {
            notes.essential(
                &format!("volumes.{name}"),
                "shared by several containers",
                "each container gets its own tmpfs: tasks can share only directories of the host",
                "use a path of the host under volumes in each",
            );
        }
    }
}

/// A task converted from a container.
struct Made {
    name: String,
    task: Map<String, Value>,
    order: Vec<usize>,
    slots: usize,
    fixed: bool,
    grace: f64,
}

fn task(
    mut fields: Fields,
    common: &Common,
    port_names: &mut Names,
    draft: &mut Draft,
    notes: &mut Notes,
) -> Made {
    let mut task = Map::new();
    let name = fields.text("name", notes).unwrap_or_default();
    let mut image = None;
    if let Some(mut inner) = fields.object("image", notes) {
        image = inner.text("id", notes);
        inner.take("kind");
        if inner.truth("forcePull", notes) == Some(true) {
            task.insert("pull_policy".into(), json!("always"));
        }
        common.secrets.pull(&mut inner, &mut task, notes);
        inner.lose("labels", notes, "orch selects images by name only", "no action needed");
        inner.finish(notes);
    }
    if let Some(image) = &image {
        task.insert("image".into(), json!(image));
    }
    if image.is_some() && common.network == Network::Host {
        task.insert("network_mode".into(), json!("host"));
    }
    command(&mut fields, image.is_none(), &mut task, notes);
    let user = fields.text("user", notes).or_else(|| common.user.clone());
    if let Some(user) = user.filter(|user| !user.is_empty()) {
        task.insert("user".into(), json!(user));
    }
    let ports =
        ports::mappings(fields.objects("endpoints", notes), common.network, port_names, notes);
    let mut environment = common.told.clone();
    environment.extend(ports.environment.iter().map(|(key, value)| (key.clone(), json!(value))));
    environment.extend(common.environment.clone());
    environment::own(fields.object("environment", notes), &common.secrets, &mut environment, notes);
    task.insert("environment".into(), Value::Object(environment));
    task.insert("legacy_environment".into(), json!("marathon"));
    if !ports.entries.is_empty() {
        task.insert("ports".into(), Value::Object(ports.entries.clone()));
    }
    let mut amounts = Amounts { cpus: Some(0.1), mem: Some(32.0), ..Amounts::default() };
    let path = fields.at("resources");
    if let Some(mut inner) = fields.object("resources", notes) {
        amounts.cpus = inner.number("cpus", notes).or(amounts.cpus);
        amounts.mem = inner.number("mem", notes).or(amounts.mem);
        amounts.disk = inner.number("disk", notes);
        amounts.gpus = inner.whole("gpus", notes);
        inner.finish(notes);
    }
    let at = |key: &str| format!("{path}.{key}");
    amounts.limits = Limits::read(&mut fields, notes);
    task.insert("resources".into(), amounts.entry(at, notes));
    task.extend(amounts.limits());
    mounts(&mut fields, common, image.is_none(), &mut task, draft, notes);
    give_sandbox(&mut task, image.is_none(), notes);
    let mut grace = 0.0;
    if let Some(check) = fields.object("healthCheck", notes) {
        let (check, wait) = checks::of_pod(check, &ports, notes);
        grace = wait;
        if let Some(check) = check {
            task.insert("healthcheck".into(), check);
        }
    }
    let why = "the check was informational only: Marathon never acted on it";
    fields.lose("check", notes, why, "set it as readiness if it should affect traffic");
    container::fetch(fields.objects("artifacts", notes), notes);
    if let Some(mut lifecycle) = fields.object("lifecycle", notes) {
        if let Some(grace) = lifecycle.number("killGracePeriodSeconds", notes) {
            task.insert("stop_grace_period".into(), duration(grace.min(86_400.0)));
        }
        lifecycle.finish(notes);
    }
    let own = labels(&mut fields, "labels", notes);
    if !own.is_empty() {
        task.insert("labels".into(), Value::Object(own));
    }
    fields.lose("tty", notes, "tasks have no terminal", "run a command with `orch exec -it`");
    fields.lose(
        "linuxInfo",
        notes,
        "seccomp, IPC and shared memory are settings of the container engine",
        "set them there",
    );
    fields.finish(notes);
    let fixed = ports.fixed();
    Made { name, task, order: ports.order, slots: ports.slots.len(), fixed, grace }
}

fn command(fields: &mut Fields, process: bool, task: &mut Map<String, Value>, notes: &mut Notes) {
    let path = fields.at("exec");
    let mut words = Vec::new();
    let mut shell = None;
    let mut in_place = false;
    if let Some(mut exec) = fields.object("exec", notes) {
        in_place = exec.truth("overrideEntrypoint", notes).unwrap_or(false);
        if let Some(mut command) = exec.object("command", notes) {
            shell = command.text("shell", notes);
            words = command.texts("argv", notes);
            command.finish(notes);
        }
        exec.finish(notes);
    }
    match (shell, process) {
        (Some(text), true) => {
            task.insert("command".into(), json!(["/bin/sh", "-c", text]));
        }
        (Some(text), false) => {
            task.insert("entrypoint".into(), json!(["/bin/sh"]));
            task.insert("command".into(), json!(["-c", text]));
        }
        (None, false) if in_place && !words.is_empty() => {
            task.insert("entrypoint".into(), json!([words.remove(0)]));
            task.insert("command".into(), json!(words));
        }
        (None, _) if !words.is_empty() => {
            task.insert("command".into(), json!(words));
        }
        (None, true) => {
            let why = "the container has neither an image nor a command";
            notes.blocked(&path, "", why, "set one of them in Marathon");
        }
        (None, false) => {}
    }
}

fn mounts(
    fields: &mut Fields,
    common: &Common,
    process: bool,
    task: &mut Map<String, Value>,
    draft: &mut Draft,
    notes: &mut Notes,
) {
    let (mut entries, mut secrets) = (Vec::new(), Vec::new());
    for mut mount in fields.objects("volumeMounts", notes) {
        let path = mount.at("name");
        let name = mount.text("name", notes).unwrap_or_default();
        let inside = mount.text("mountPath", notes).unwrap_or_default();
        let read_only = mount.truth("readOnly", notes).unwrap_or(false);
        mount.finish(notes);
        let target = if inside.starts_with('/') { inside } else { format!("{SANDBOX}/{inside}") };
        if let Some(Source::Secret(secret)) = common.volumes.get(&name) {
            secrets.push(file(&path, secret, &target, process, notes));
            continue;
        }
        if process {
            let why = "a process uses the host's files directly and has no volumes";
            notes.essential(&path, format!("{name} as {target}"), why, "set an image");
            continue;
        }
        let mut entry = match common.volumes.get(&name) {
            Some(Source::Host(host)) => {
                draft.roots.push(host.clone());
                json!({ "type": "bind", "source": host, "target": target })
            }
            Some(Source::Named(volume)) => {
                json!({ "type": "volume", "source": volume, "target": target })
            }
            Some(Source::Ephemeral) => {
                let why = "it becomes a tmpfs, which counts as the task's memory";
                notes.adapted(&path, name, why, "use a path of the host if it holds much data");
                json!({ "type": "tmpfs", "target": target })
            }
            Some(Source::Gone | Source::Secret(_)) => continue,
            None => {
                let why = "the pod has no volume of that name";
                notes.essential(&path, name, why, "add it under volumes");
                continue;
            }
        };
        if read_only {
            entry["read_only"] = json!(true);
        }
        entries.push(entry);
    }
    add_files(secrets, task);
    if !entries.is_empty() {
        task.insert("volumes".into(), Value::Array(entries));
    }
}

fn scheduling(
    fields: &mut Fields,
    here: Circumstances,
    local: bool,
    draft: &mut Draft,
    notes: &mut Notes,
) {
    let mut placement = Placement::default();
    let mut strategy = None;
    let (mut backoff, mut factor, mut longest) = (None, None, None);
    if let Some(mut scheduling) = fields.object("scheduling", notes) {
        if let Some(mut inner) = scheduling.object("backoff", notes) {
            backoff = inner.number("backoff", notes);
            let path = inner.at("backoffFactor");
            factor = inner.number("backoffFactor", notes).map(|factor| (factor, path));
            longest = inner.number("maxLaunchDelay", notes);
            inner.finish(notes);
        }
        strategy = scheduling.object("upgrade", notes);
        if let Some(mut inner) = scheduling.object("placement", notes) {
            placement.constraints(inner.list("constraints", notes), notes);
            placement.roles(&mut inner, notes);
            inner.finish(notes);
        }
        let unreachable = scheduling.take("unreachableStrategy");
        let path = scheduling.at("unreachableStrategy");
        let disconnect = policy::disconnect(unreachable.map(|value| (path, value)), notes);
        if let Some(disconnect) = disconnect {
            draft.rules.insert("disconnect".into(), disconnect);
        }
        rest(&mut scheduling, notes);
        scheduling.finish(notes);
    }
    if local {
        placement.at_most(1);
    }
    if let Some(placement) = placement.entry() {
        draft.rules.insert("placement".into(), placement);
    }
    policy::backoff(backoff, factor, longest, &mut draft.rules, notes);
    if let Some(update) = policy::update(strategy, here, notes) {
        draft.rules.insert("update".into(), update);
    }
}

impl Fields {
    /// Whether the container mounts a volume.
    fn mounts(&self, volume: &str) -> bool {
        let mounts = self.peek("volumeMounts").and_then(Value::as_array);
        mounts.into_iter().flatten().any(|mount| mount["name"] == volume)
    }
}
