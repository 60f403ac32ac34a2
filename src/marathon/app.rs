//! Translates an app to a job with one task.

use serde_json::{Map, Value, json};

use super::container::{self, Container};
use super::environment::{self, Told};
use super::fields::{Fields, misread, said, says_nothing};
use super::finding::Notes;
use super::job::{Amounts, Draft, LABEL_ID, Limits, give_sandbox};
use super::names::Names;
use super::placement::Placement;
use super::policy::{self, Circumstances};
use super::ports::{self, Network, Ports};
use super::secrets::{Secrets, add_files};
use super::{balancer, checks, normal, volumes};

/// Converts an app; `name` is the name of its job.
pub(super) fn draft(id: &str, app: Map<String, Value>, name: &str, notes: &mut Notes) -> Draft {
    let mut fields = Fields::new("", normal::app(app, notes));
    fields.take("id");
    let mut draft = Draft::default();
    let mut task = Map::new();
    let mut container = Container::default();
    let secrets = Secrets::read(&mut fields, notes);
    let mut inner = fields.object("container", notes);
    if let Some(inner) = &mut inner {
        container = container::read(inner, &secrets, &mut task, notes);
    }
    let process = container.image.is_none();
    let mapped = inner.as_ref().is_some_and(|inner| inner.peek("portMappings").is_some());
    let mappings = inner.as_mut().map(|inner| inner.objects("portMappings", notes));
    let mounts = inner.as_mut().map(|inner| inner.objects("volumes", notes)).unwrap_or_default();
    if let Some(inner) = inner {
        inner.finish(notes);
    }

    let instances = fields.whole("instances", notes).unwrap_or(1);
    draft.replicas = instances;
    let amounts = amounts(&mut fields, notes);
    let cmd = fields.text("cmd", notes).filter(|cmd| !cmd.is_empty());
    let args = fields.texts("args", notes);
    container::command(cmd, args, &container, &mut task, notes);
    container::fetch(fields.objects("fetch", notes), notes);
    user(&mut fields, &container, &mut task, notes);

    draft.labels = labels(&mut fields, "labels", notes);
    let told = Told {
        id,
        version: fields.text("version", notes),
        image: container.image.clone(),
        amounts: Some(&amounts),
    };
    let mut variables = environment::told(&told, &draft.labels);
    draft.labels.insert(LABEL_ID.into(), json!(id));

    let mappings = mappings.filter(|_| mapped);
    let (ports, on_host) = app_ports(&mut fields, mappings, process, notes);
    if on_host && !process {
        task.insert("network_mode".into(), json!("host"));
    }
    variables.extend(ports.environment.iter().map(|(key, value)| (key.clone(), json!(value))));
    if let Some(Value::Object(given)) = task.remove("environment") {
        variables.extend(given);
    }
    environment::own(fields.object("env", notes), &secrets, &mut variables, notes);
    task.insert("environment".into(), Value::Object(variables));
    task.insert("legacy_environment".into(), json!("marathon"));
    if !ports.entries.is_empty() {
        task.insert("ports".into(), Value::Object(ports.entries.clone()));
    }
    draft.port_order.clone_from(&ports.order);
    let exposed = balancer::expose(&draft.labels, &ports, notes);
    draft.keep_service_ports(&ports.service, exposed.is_some(), "servicePort", notes);
    if let Some(exposed) = exposed {
        draft.rules.insert("expose".into(), exposed);
    }
    task.insert("resources".into(), amounts.entry(str::to_owned, notes));
    task.extend(amounts.limits());

    let sandbox = container::mentions_sandbox(&task);
    let volumes = volumes::of_app(mounts, name, &secrets, process, sandbox, notes);
    add_files(volumes.secrets, &mut task);
    draft.roots.clone_from(&volumes.roots);
    draft.has_mesos_data = volumes.local;
    // Volumes from Docker parameters are already in the task.
    let passed = task.get("volumes").and_then(Value::as_array).into_iter().flatten();
    let hosts = passed.filter(|volume| volume["type"] == "bind");
    draft.roots.extend(hosts.filter_map(|volume| volume["source"].as_str()).map(str::to_owned));
    if !volumes.entries.is_empty() {
        let list = task.entry("volumes").or_insert_with(|| json!([]));
        if let Value::Array(list) = list {
            list.extend(volumes.entries.clone());
        }
    }
    give_sandbox(&mut task, process, notes);
    if let Some(grace) = fields.number("taskKillGracePeriodSeconds", notes) {
        task.insert("stop_grace_period".into(), super::job::duration(grace.min(86_400.0)));
    }
    if let Some(labels) = task.remove("container_labels") {
        task.insert("labels".into(), labels);
    }

    let (health, grace) = checks::health(fields.objects("healthChecks", notes), &ports, notes);
    if let Some(health) = health {
        task.insert("healthcheck".into(), health);
    }
    let readiness = fields.objects("readinessChecks", notes);
    if let Some(readiness) = checks::readiness(readiness, &ports, notes) {
        task.insert("readiness".into(), readiness);
    }
    fields.lose(
        "check",
        notes,
        "the check was informational only: Marathon never acted on it",
        "set it as readiness if a task that fails it should get no traffic",
    );

    let mut placement = Placement::default();
    placement.constraints(fields.list("constraints", notes), notes);
    placement.roles(&mut fields, notes);
    if volumes.local {
        // Two replicas on a node would share the volume.
        placement.at_most(1);
    }
    let alone = ports.fixed() || volumes.local;
    rules(&mut fields, placement, Circumstances { instances, alone, grace }, &mut draft, notes);
    rest(&mut fields, notes);
    fields.finish(notes);
    draft.tasks.push((None, task));
    draft
}

fn amounts(fields: &mut Fields, notes: &mut Notes) -> Amounts {
    let limits = Limits::read(fields, notes);
    Amounts {
        cpus: Some(fields.number("cpus", notes).unwrap_or(1.0)),
        mem: Some(fields.number("mem", notes).unwrap_or(128.0)),
        disk: fields.number("disk", notes),
        gpus: fields.whole("gpus", notes),
        limits,
    }
}

fn user(
    fields: &mut Fields,
    container: &Container,
    task: &mut Map<String, Value>,
    notes: &mut Notes,
) {
    let Some(user) = fields.text("user", notes).filter(|user| !user.is_empty()) else { return };
    if container.image.is_some() && !container.mesos {
        let why = "Marathon ignored it for Docker containers, which run as the image's user";
        notes.adapted("user", user, why, "no action needed");
    } else {
        task.entry("user").or_insert(json!(user));
    }
}

/// Labels must be strings; other values are reported.
pub(super) fn labels(fields: &mut Fields, key: &str, notes: &mut Notes) -> Map<String, Value> {
    let mut labels = Map::new();
    let Some(inner) = fields.object(key, notes) else { return labels };
    for (path, key, value) in inner.entries() {
        match value {
            Value::String(_) => {
                labels.insert(key, value);
            }
            Value::Null => {}
            other => misread(&path, &other, "a string", notes),
        }
    }
    labels
}

/// The network mode of an app's or pod's containers.
pub(super) fn network(list: Vec<Fields>, notes: &mut Notes) -> Option<Network> {
    let mut found = None;
    for mut fields in list {
        let mode = fields.text("mode", notes).unwrap_or_else(|| "container".to_owned());
        let kind = match mode.as_str() {
            "host" => Network::Host,
            "container/bridge" => Network::Bridge,
            "container" => Network::Container,
            other => {
                let why = "unknown network mode";
                notes.essential(&fields.at("mode"), other, why, "check how callers reach the task");
                Network::Bridge
            }
        };
        if let Some(name) = fields.text("name", notes) {
            let why = "orch uses only the container engine's own network";
            let remedy =
                "its ports are published on the node: callers find them with `orch endpoints`";
            notes.lost(&fields.at("name"), name, why, remedy);
        }
        fields.lose("labels", notes, "networks have no labels", "check whether anything uses them");
        fields.finish(notes);
        found.get_or_insert(kind);
    }
    found
}

/// The ports, and whether they are those of the host's network.
fn app_ports(
    fields: &mut Fields,
    mappings: Option<Vec<Fields>>,
    process: bool,
    notes: &mut Notes,
) -> (Ports, bool) {
    let network = network(fields.objects("networks", notes), notes);
    let maps = mappings.as_ref().is_some_and(|mappings| !mappings.is_empty());
    let network = network.unwrap_or(if maps { Network::Bridge } else { Network::Host });
    let defined = fields.peek("portDefinitions").and_then(Value::as_array).map_or(1, Vec::len);
    let mappings = mappings.unwrap_or_else(|| match network {
        Network::Host => Vec::new(),
        Network::Bridge | Network::Container => default_mappings(defined),
    });
    let require = fields.truth("requirePorts", notes).unwrap_or(false);
    let named = fields.has("portDefinitions");
    let given = fields.take("portDefinitions");
    let mut names = Names::default();
    if network != Network::Host {
        if let Some(given) = given.filter(|given| !maps && !says_nothing(given)) {
            let why = "the container has its own network, where only portMappings apply";
            notes.lost("portDefinitions", said(&given), why, "set the ports under ports");
        }
        if process && !mappings.is_empty() {
            if maps {
                let why = "a process listens on the host itself, on ports that orch chooses";
                let remedy = "let it listen on $PORT0, $PORT1, …";
                notes.adapted("container.portMappings", "", why, remedy);
            }
            let at = |mut fields: Fields| {
                fields.take("containerPort");
                fields
            };
            let mappings = mappings.into_iter().map(at).collect();
            return (ports::mappings(mappings, Network::Bridge, &mut names, notes), false);
        }
        return (ports::mappings(mappings, network, &mut names, notes), false);
    }
    for mapping in mappings {
        let why = "ports are not mapped on the host's network";
        notes.lost(mapping.at("").trim_end_matches('.'), "", why, "no action needed");
    }
    let list = match given {
        Some(Value::Array(items)) => items,
        // An app that does not mention ports gets one from Marathon.
        None if !named => vec![json!({ "port": 0 })],
        _ => Vec::new(),
    };
    let list = list.into_iter().enumerate();
    let list = list
        .filter_map(|(i, item)| Fields::of(&format!("portDefinitions[{i}]"), item, notes))
        .collect();
    (ports::definitions(list, require, &mut names, notes), true)
}

/// The port mappings that Marathon gives an app without any: as many as it has port definitions, by
/// default one. The first has a name. An app with an empty list of either has none.
fn default_mappings(defined: usize) -> Vec<Fields> {
    let default = Map::from_iter([("name".to_owned(), json!("default"))]);
    let mappings = std::iter::once(default).chain(std::iter::repeat(Map::new()));
    let mappings = mappings.take(defined).enumerate();
    mappings.map(|(i, map)| Fields::new(&format!("container.portMappings[{i}]"), map)).collect()
}

fn rules(
    fields: &mut Fields,
    placement: Placement,
    here: Circumstances,
    draft: &mut Draft,
    notes: &mut Notes,
) {
    if let Some(placement) = placement.entry() {
        draft.rules.insert("placement".into(), placement);
    }
    let backoff = fields.number("backoffSeconds", notes);
    let factor =
        fields.number("backoffFactor", notes).map(|factor| (factor, "backoffFactor".into()));
    let longest = fields.number("maxLaunchDelaySeconds", notes);
    policy::backoff(backoff, factor, longest, &mut draft.rules, notes);
    let strategy = fields.object("upgradeStrategy", notes);
    if let Some(update) = policy::update(strategy, here, notes) {
        draft.rules.insert("update".into(), update);
    }
    let unreachable = fields.take("unreachableStrategy");
    let unreachable = unreachable.map(|value| ("unreachableStrategy".to_owned(), value));
    if let Some(disconnect) = policy::disconnect(unreachable, notes) {
        draft.rules.insert("disconnect".into(), disconnect);
    }
    policy::residency(fields.object("residency", notes), notes);
}

/// Reports fields of apps and pods that have no equivalent.
pub(super) fn rest(fields: &mut Fields, notes: &mut Notes) {
    if let Some(executor) = fields.text("executor", notes)
        && !matches!(executor.as_str(), "" | "//cmd" | "/cmd")
    {
        let why = "orch has no executors, and this one did the work";
        notes.essential(
            "executor",
            executor,
            why,
            "start in the command what the executor started",
        );
    }
    if let Some(role) = fields.text("role", notes).filter(|role| role != "*") {
        notes.lost("role", role, "orch has no resource roles", "use a project with a quota");
    }
    if fields.text("killSelection", notes).is_some_and(|which| which != "YOUNGEST_FIRST") {
        let why = "it applies through Marathon's API; orch scale stops the highest numbers";
        let remedy = "no action needed if all replicas are equal";
        notes.adapted("killSelection", "OLDEST_FIRST", why, remedy);
    }
    fields.lose("tty", notes, "tasks have no terminal", "run a command with `orch exec -it`");
    fields.lose("description", notes, "jobs have no description", "keep it as a label");
}
