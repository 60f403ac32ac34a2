//! The task of a job, as Chronos' `MesosTaskBuilder` makes it. It is described as an app of Marathon,
//! which `task` translates.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::command;
use super::reader::{VARIABLES, is_unset};
use crate::definition::ChronosDefinition;
use crate::marathon::{Entrance, FindingCollector, Weight};
use crate::task::{PeerScheduler, translate_app};

const CHRONOS: PeerScheduler = PeerScheduler {
    name: "Chronos",
    field_names: &[
        ("container.docker.", "container."),
        ("networks", "container.network"),
        ("env.", "environmentVariables."),
        ("cmd", "command"),
        ("args", "arguments"),
        ("user", "runAsUser"),
    ],
};
/// Resources, each with the variable that has its amount.
pub(super) const RESOURCE_FIELDS: [(&str, &str); 3] = [
    ("cpus", "CHRONOS_RESOURCE_CPU"),
    ("mem", "CHRONOS_RESOURCE_MEM"),
    ("disk", "CHRONOS_RESOURCE_DISK"),
];
const TEXT_FIELDS: [(&str, &str); 2] =
    [("name", "CHRONOS_JOB_NAME"), ("owner", "CHRONOS_JOB_OWNER")];
/// The variable with the time for which a run is due, in milliseconds.
pub(super) const RUN_TIME: &str = "CHRONOS_JOB_RUN_TIME";
/// The variables that a job's script sets.
const RUN_VARIABLES: [&str; 3] = [RUN_TIME, "CHRONOS_JOB_RUN_ATTEMPT", "mesos_task_id"];

/// The keys of the job's task.
pub(super) fn task(
    job: &ChronosDefinition,
    entrance: Entrance,
    notes: &mut FindingCollector,
) -> Map<String, Value> {
    let mut app = json!({ "id": "/job", "instances": 1, "portDefinitions": [] });
    app["env"] = Value::Object(own_variables(job));
    for (key, name) in TEXT_FIELDS {
        app["env"][name] = json!(job.text(key));
    }
    for (key, name) in RESOURCE_FIELDS {
        app[key] = json!(job.amount(key));
        // Always with a fraction, as Chronos wrote it.
        app["env"][name] = json!(format!("{:?}", job.amount(key)));
    }
    app["user"] = json!(job.text("runAsUser"));
    app["executor"] = json!(job.text("executor"));
    app["fetch"] = fetch(job, notes);
    app["constraints"] = constraints(job, notes);
    if let Some(given) = container_fields(job) {
        app["container"] = container(given, notes);
    }
    let program = Some(job.text("command")).filter(|command| !command.is_empty());
    let arguments = job.items("arguments");
    if let Some(script) = command::script(job) {
        if arguments.iter().any(|word| word.as_str().is_none_or(|word| word.contains(';'))) {
            let why = "semicolons, and items that are not strings, are left out as in Chronos 3";
            notes.add(Weight::Adapted, "arguments", "", why, "put them into the command");
        }
        app["cmd"] = json!(script);
        return task_keys(&app, entrance, notes);
    }
    app["args"] = program.map(Value::from).iter().chain(arguments).cloned().collect();
    report_unset_variables(job, &app["args"].to_string(), notes);
    let mut file = task_keys(&app, entrance, notes);
    // Mesos ran the command in place of the image's entrypoint.
    if let Some(program) = program
        && file.contains_key("image")
    {
        file.entry("entrypoint").or_insert_with(|| json!([program]));
        file.shift_remove("command");
        if !arguments.is_empty() {
            file.insert("command".into(), json!(arguments));
        }
    }
    file
}

/// Translates the app, without the variables that only Marathon set.
fn task_keys(app: &Value, entrance: Entrance, notes: &mut FindingCollector) -> Map<String, Value> {
    let mut file = translate_app(app.clone(), &CHRONOS, entrance, notes);
    if let Some(Value::Object(environment)) = file.get_mut("environment") {
        environment
            .retain(|name, _| !name.starts_with("MARATHON_APP_") || app["env"].get(name).is_some());
    }
    file
}

/// The job's variables that have an effect: the first of each name that Chronos does not set itself.
pub(super) fn own_variables(job: &ChronosDefinition) -> Map<String, Value> {
    let mut variables = Map::new();
    for variable in job.items(VARIABLES) {
        if let Some(name) = variable["name"].as_str()
            && name != "HOST"
            && !RUN_VARIABLES.contains(&name)
            && !TEXT_FIELDS.iter().chain(&RESOURCE_FIELDS).any(|(_, known)| *known == name)
        {
            variables.entry(name).or_insert_with(|| variable["value"].clone());
        }
    }
    variables
}

pub(super) fn fetch(job: &ChronosDefinition, notes: &mut FindingCollector) -> Value {
    // Chronos then fetches nothing else.
    if let Some(program) = command::download(job) {
        return json!([{ "uri": program.url, "executable": true }]);
    }
    if let Some(("http" | "https" | "ftp" | "ftps", _)) = job.text("command").split_once("://") {
        let why =
            "Chronos downloaded this program; orch does so by http and https, with a file name";
        notes.essential_in_import("command", "", why, "serve the file in one of these ways");
    }
    let mut files = job.items("fetch").to_vec();
    // Chronos' list of jobs has each file in both fields.
    let known: BTreeSet<_> = files.iter().map(|one| one["uri"].to_string()).collect();
    let uris = job.items("uris").iter().filter(|uri| !known.contains(&uri.to_string()));
    files.extend(uris.map(|uri| json!({ "uri": uri })));
    for (index, file) in files.iter_mut().enumerate() {
        let Value::Object(file) = file else { continue };
        file.retain(|key, value| if key == "extract" { *value != true } else { !is_unset(value) });
        let Some(to) = file.shift_remove("output_file") else { continue };
        let path = to.as_str().map(|path| path.trim_start_matches("./"));
        if path.is_some_and(|path| path.split('/').all(|part| !matches!(part, "" | "." | ".."))) {
            file.insert("destPath".into(), json!(path));
        } else {
            let field = format!("fetch[{index}].output_file");
            let why = "not a file in the sandbox";
            notes.essential_in_import(&field, to.to_string(), why, "use a path such as bin/run");
        }
    }
    Value::Array(files)
}

fn constraints(job: &ChronosDefinition, notes: &mut FindingCollector) -> Value {
    let mut rules = job.items("constraints").to_vec();
    let mut attributes = Vec::new();
    for (index, rule) in rules.iter_mut().enumerate() {
        match rule[1].as_str() {
            Some("EQUALS") => rule[1] = json!("IS"),
            // Unlike Marathon, Chronos avoids agents that lack the attribute.
            Some("UNLIKE") if rule[0] != "hostname" => {
                attributes.push(json!([rule[0], "LIKE", ".*"]))
            }
            Some("LIKE" | "UNLIKE") => {}
            _ => {
                let field = format!("constraints[{index}]");
                let why = "Chronos ignored this operator";
                let remedy = "remove it, or use EQUALS, LIKE or UNLIKE";
                notes.essential_in_import(&field, rule.to_string(), why, remedy);
            }
        }
    }
    rules.into_iter().chain(attributes).collect()
}

/// The fields of `container` that are set. Its type and the modes of volumes are in upper case.
pub(super) fn container_fields(job: &ChronosDefinition) -> Option<Map<String, Value>> {
    let mut fields = job.0.get("container")?.as_object()?.clone();
    fields.retain(|_, value| !is_unset(value));
    make_uppercase(fields.get_mut("type"));
    if let Some(Value::Array(volumes)) = fields.get_mut("volumes") {
        volumes.retain(|volume| !is_scratch(volume));
        volumes.iter_mut().for_each(|volume| make_uppercase(volume.get_mut("mode")));
    }
    Some(fields)
}

/// Chronos allows a volume without a source. It ends with the task, as the container's own files do.
fn is_scratch(volume: &Value) -> bool {
    volume.as_object().is_some_and(|fields| {
        fields.iter().all(|(key, value)| key == "containerPath" || key == "mode" || is_unset(value))
    })
}

fn make_uppercase(value: Option<&mut Value>) {
    if let Some(Value::String(text)) = value {
        text.make_ascii_uppercase();
    }
}

fn container(mut docker: Map<String, Value>, notes: &mut FindingCollector) -> Value {
    let is_mesos = docker.shift_remove("type").is_some_and(|kind| kind == "MESOS");
    let volumes = docker.shift_remove("volumes").unwrap_or_else(|| json!([]));
    docker.entry("network").or_insert_with(|| json!("HOST"));
    for (key, value) in &docker {
        let field = format!("container.{key}");
        if is_named_network(key) || (key == "network" && value == "USER") {
            let why = "the job does not join the networks of Mesos' agents";
            let remedy = "set networks in the job file, or use the network HOST or BRIDGE";
            notes.essential_in_import(&field, value.to_string(), why, remedy);
        } else if is_mesos && (key == "parameters" || (key == "network" && value != "HOST")) {
            let why = "Chronos ignored it for the type MESOS, and orch applies it";
            notes.essential_in_import(&field, "", why, "remove it, or use the type DOCKER");
        }
    }
    docker.retain(|key, _| !is_named_network(key));
    let kind = if is_mesos { "MESOS" } else { "DOCKER" };
    json!({ "type": kind, "docker": docker, "volumes": volumes })
}

fn is_named_network(key: &str) -> bool {
    matches!(key, "networkName" | "networkInfos")
}

/// Names the variables that a job lacks without a shell to set them.
fn report_unset_variables(job: &ChronosDefinition, words: &str, notes: &mut FindingCollector) {
    let is_scheduled = !job.text("schedule").is_empty();
    let unset = RUN_VARIABLES.into_iter().filter(|name| !is_scheduled || *name != RUN_TIME);
    let unset: Vec<&str> = unset.collect();
    let mut names = words.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_used = names.any(|name| unset.contains(&name));
    let weight = if is_used { Weight::Essential } else { Weight::Lost };
    let why = format!("without a shell command, {} are not set", unset.join(", "));
    let remedy = "if the program reads them, use ORCH_RUN and ORCH_ATTEMPT (from 1)";
    notes.add(weight, "shell", "", why, remedy);
}
