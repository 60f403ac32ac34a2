//! Translates a pod to a job with one task per container.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::app::{labels, network, report_host_user, report_terminal, report_unsupported};
use super::app_parameters::Entrance;
use super::checks;
use super::cluster_networks::ClusterNetworks;
use super::container::{self, APPC_REASON, APPC_REMEDY};
use super::environment::{self, MarathonEnvValues};
use super::fields::{JsonFields, format_value};
use super::finding::{FindingCause, FindingCollector};
use super::job::{
    JobDraft, LABEL_ID, TaskLimits, TaskResources, duration, set_sandbox_variable, size,
};
use super::names::UniqueNames;
use super::placement::PlacementDraft;
use super::policy::{self, UpdateContext};
use super::ports::{self, AppNetwork};
use super::secrets::{AppSecrets, add_files, file};
use super::volumes::{PERSISTENT_VOLUME_REASON, SANDBOX, in_sandbox};

/// The memory of a container or an executor that names none, in MiB.
const MEM_DEFAULT: f64 = 32.0;

/// Settings that apply to all containers of a pod.
struct PodSettings {
    secrets: AppSecrets,
    environment: Map<String, Value>,
    user: Option<String>,
    network: AppNetwork,
    volumes: BTreeMap<String, PodVolume>,
    marathon_env: Map<String, Value>,
    /// The MiB that each container may use, if Mesos limited only their sum.
    shared_memory: Option<f64>,
}

/// Where the files of a pod's volume are stored.
enum PodVolume {
    /// A secret of the project.
    Secret(String),
    Host(String),
    /// Deleted with the pod.
    Scratch(String),
    Named(String),
    Gone,
}

/// Converts a pod; `name` is the name of its job.
pub(super) fn draft(
    id: &str,
    pod: Map<String, Value>,
    name: &str,
    mut cluster: ClusterNetworks,
    entrance: Entrance,
    notes: &mut FindingCollector,
) -> JobDraft {
    let mut fields = JsonFields::new("", pod);
    for report in ["id", "version", "versionInfo"] {
        fields.take(report);
    }
    let mut draft = JobDraft { replicas: 1, ..JobDraft::default() };
    if let Some(mut scaling) = fields.object("scaling", notes) {
        scaling.take("kind");
        draft.replicas = scaling.integer("instances", notes).unwrap_or(1);
        let why = "orch does not scale jobs by itself";
        scaling.report_lost("maxInstances", notes, why, "see replicas_owner in the job file");
        scaling.finish(notes);
    }
    draft.labels = labels(&mut fields, "labels", notes);
    let marathon_env = environment::marathon_variables(
        &MarathonEnvValues { id, ..MarathonEnvValues::default() },
        &draft.labels,
    );
    draft.labels.insert(LABEL_ID.into(), json!(id));
    let mut environment = Map::new();
    let secrets = AppSecrets::read(&mut fields, notes);
    environment::add_user_variables(
        fields.object("environment", notes),
        &secrets,
        &mut environment,
        notes,
    );
    let network =
        network(fields.objects("networks", notes), &mut cluster, notes).unwrap_or(AppNetwork::Host);
    let user = fields.text("user", notes);
    let (volumes, local) = sources(fields.objects("volumes", notes), name, &secrets, notes);
    let shared_memory = shared_memory(&mut fields, entrance);
    let common =
        PodSettings { secrets, environment, user, network, volumes, marathon_env, shared_memory };
    let containers = fields.objects("containers", notes);
    if containers.is_empty() {
        let why = "the pod has no containers";
        notes.blocked("containers", "", why, "add one in Marathon");
    }
    let mut task_names = UniqueNames::default();
    let mut port_names = UniqueNames::default();
    let mut fixed = false;
    let mut grace = 0.0_f64;
    let mut slots = 0;
    let mut first_container: Option<String> = None;
    for (i, fields) in containers.into_iter().enumerate() {
        let mut made = task(fields, &common, &mut cluster, &mut port_names, &mut draft, notes);
        let task_name = task_names.allocate(&made.name, &format!("task{i}"));
        if network != AppNetwork::Host && made.task.contains_key("image") {
            match &first_container {
                Some(first) => {
                    drop(made.task.insert("network_mode".into(), json!(format!("task:{first}"))))
                }
                None => first_container = Some(task_name.clone()),
            }
        }
        fixed |= made.fixed;
        grace = grace.max(made.grace);
        draft.port_order.extend(made.order.iter().map(|slot| slots + slot));
        slots += made.slots;
        draft.tasks.push((Some(task_name), made.task));
    }
    if let Some((_, first)) = draft.tasks.first_mut() {
        cluster.write(first);
    }
    if first_container.is_some() && draft.tasks.iter().any(|(_, task)| !task.contains_key("image"))
    {
        let why = "those without an image are on the host's network, and don't share localhost with the others";
        notes.essential("containers", "", why, "give each an image, or use the network mode host");
    }
    let here = UpdateContext {
        instances: draft.replicas,
        has_fixed_port: fixed,
        has_local_data: local,
        grace,
    };
    scheduling(&mut fields, here, &mut draft, notes);
    container::report_linux_info(&mut fields, notes);
    report_unsupported(&mut fields, notes);
    fields.finish(notes);
    draft
}

/// The memory of a pod whose containers may have shared one cgroup. Before Marathon 1.10 they always
/// did, and no field says so.
fn shared_memory(fields: &mut JsonFields, entrance: Entrance) -> Option<f64> {
    let said = fields.peek("legacySharedCgroups").and_then(Value::as_bool);
    // Another type stays, and is reported like an unknown field, which the API accepts.
    if said.is_some() {
        fields.take("legacySharedCgroups");
    }
    let containers = fields.peek("containers")?.as_array()?;
    let has_limits = containers.iter().any(|one| !one["resourceLimits"].is_null());
    let is_shared = said.unwrap_or(entrance == Entrance::Import && !has_limits);
    let executor = fields.peek("executorResources").unwrap_or(&Value::Null);
    let all = containers.iter().map(|one| &one["resources"]).chain([executor]);
    let sum = all.map(|own| own["mem"].as_f64().unwrap_or(MEM_DEFAULT)).sum();
    (is_shared && containers.len() > 1).then_some(sum)
}

fn sources(
    list: Vec<JsonFields>,
    owner: &str,
    secrets: &AppSecrets,
    notes: &mut FindingCollector,
) -> (BTreeMap<String, PodVolume>, bool) {
    let mut sources = BTreeMap::new();
    let mut names = UniqueNames::default();
    let mut local = false;
    for mut fields in list {
        let name = fields.text("name", notes).unwrap_or_default();
        let path = fields.at("");
        let path = path.trim_end_matches('.').to_owned();
        let source = if let Some(host) = fields.text("host", notes) {
            PodVolume::Host(host)
        } else if let Some(mut persistent) = fields.object("persistent", notes) {
            let size = persistent.take("size").map(|size| format_value(&size)).unwrap_or_default();
            for key in ["type", "constraints", "maxSize", "profileName"] {
                let why = "volumes are in the container engine's data directory";
                persistent.report_lost(key, notes, why, "put that directory on the right disk");
            }
            persistent.finish(notes);
            let volume = format!("{owner}.{}", names.allocate(&name, "data"));
            let remedy = format!("copy it to the volume {volume}");
            notes.essential(
                &path,
                format!("{name} ({size} MiB)"),
                PERSISTENT_VOLUME_REASON,
                &remedy,
            );
            notes.caused_by(FindingCause::PersistentVolume);
            local = true;
            PodVolume::Named(volume)
        } else if let Some(key) = fields.take("secret") {
            secrets
                .named(&fields.at("secret"), &key, notes)
                .map_or(PodVolume::Gone, PodVolume::Secret)
        } else {
            PodVolume::Scratch(names.allocate(&name, "scratch"))
        };
        fields.finish(notes);
        sources.insert(name, source);
    }
    (sources, local)
}

/// A task converted from a container.
struct ConvertedTask {
    name: String,
    task: Map<String, Value>,
    order: Vec<usize>,
    slots: usize,
    fixed: bool,
    grace: f64,
}

fn task(
    mut fields: JsonFields,
    common: &PodSettings,
    cluster: &mut ClusterNetworks,
    port_names: &mut UniqueNames,
    draft: &mut JobDraft,
    notes: &mut FindingCollector,
) -> ConvertedTask {
    let mut task = Map::new();
    let name = fields.text("name", notes).unwrap_or_default();
    let mut image = None;
    if let Some(mut inner) = fields.object("image", notes) {
        image = inner.text("id", notes);
        if inner.take("kind").is_some_and(|kind| kind == "APPC") {
            notes.essential_in_import(&inner.at("kind"), "APPC", APPC_REASON, APPC_REMEDY);
        }
        if inner.boolean("forcePull", notes) == Some(true) {
            task.insert("pull_policy".into(), json!("always"));
        }
        common.secrets.pull(&mut inner, &mut task, notes);
        inner.report_lost("labels", notes, "orch selects images by name only", "no action needed");
        inner.finish(notes);
    }
    if let Some(image) = &image {
        task.insert("image".into(), json!(image));
    }
    if image.is_some() && common.network == AppNetwork::Host {
        task.insert("network_mode".into(), json!("host"));
    }
    command(&mut fields, image.is_none(), &mut task, notes);
    let own_user = fields.text("user", notes);
    let user_field = if own_user.is_some() { fields.at("user") } else { "user".to_owned() };
    let user = own_user.or_else(|| common.user.clone());
    if let Some(user) = user.filter(|user| !user.is_empty()) {
        if image.is_some() {
            report_host_user(&user_field, &user, notes);
        }
        task.insert("user".into(), json!(user));
    }
    if image.is_none() {
        cluster.refuse_process(notes);
    }
    let ports = ports::mappings(
        fields.objects("endpoints", notes),
        common.network,
        cluster,
        port_names,
        notes,
    );
    let mut amounts =
        TaskResources { cpus: Some(0.1), mem: Some(MEM_DEFAULT), ..TaskResources::default() };
    let path = fields.at("resources");
    if let Some(mut inner) = fields.object("resources", notes) {
        amounts.cpus = inner.number("cpus", notes).or(amounts.cpus);
        amounts.mem = inner.number("mem", notes).or(amounts.mem);
        amounts.disk = inner.number("disk", notes);
        amounts.gpus = inner.integer("gpus", notes);
        inner.finish(notes);
    }
    let mut environment = common.marathon_env.clone();
    environment.extend(environment::container_variables(&name, &amounts));
    environment.extend(ports.environment.iter().map(|(key, value)| (key.clone(), json!(value))));
    environment.extend(common.environment.clone());
    environment::add_user_variables(
        fields.object("environment", notes),
        &common.secrets,
        &mut environment,
        notes,
    );
    task.insert("environment".into(), Value::Object(environment));
    task.insert("legacy_environment".into(), json!("marathon"));
    if !ports.entries.is_empty() {
        task.insert("ports".into(), Value::Object(ports.entries.clone()));
    }
    let at = |key: &str| format!("{path}.{key}");
    amounts.limits = TaskLimits::read(&mut fields, notes);
    task.insert("resources".into(), amounts.entry(at, notes));
    if image.is_some() && amounts.limits.memory.is_none() {
        amounts.limits.memory = common.shared_memory.map(size);
    }
    amounts.add_limits(&mut task);
    mounts(&mut fields, common, image.is_none(), &mut task, draft, notes);
    draft.roots.extend(container::fetch(fields.objects("artifacts", notes), &mut task, notes));
    if image.is_some() {
        task.insert("default_working_dir".into(), json!(SANDBOX));
    }
    set_sandbox_variable(&mut task, image.is_none());
    let mut grace = 0.0;
    if let Some(check) = fields.object("healthCheck", notes) {
        let (check, wait) = checks::of_pod(check, &ports, notes);
        grace = wait;
        if let Some(check) = check {
            task.insert("healthcheck".into(), check);
        }
    }
    let why = "the check was informational only: Marathon never acted on it";
    fields.report_lost("check", notes, why, "set it as readiness if it should affect traffic");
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
    report_terminal(&mut fields, notes);
    container::report_linux_info(&mut fields, notes);
    fields.finish(notes);
    let fixed = ports.fixed();
    ConvertedTask { name, task, order: ports.order, slots: ports.slots.len(), fixed, grace }
}

fn command(
    fields: &mut JsonFields,
    process: bool,
    task: &mut Map<String, Value>,
    notes: &mut FindingCollector,
) {
    let path = fields.at("exec");
    let mut words = Vec::new();
    let mut shell = None;
    let mut in_place = false;
    if let Some(mut exec) = fields.object("exec", notes) {
        in_place = exec.boolean("overrideEntrypoint", notes).unwrap_or(false);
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
    fields: &mut JsonFields,
    common: &PodSettings,
    process: bool,
    task: &mut Map<String, Value>,
    draft: &mut JobDraft,
    notes: &mut FindingCollector,
) {
    let mut entries = Vec::new();
    let mut scratch = Vec::new();
    let mut secrets = Vec::new();
    for mut mount in fields.objects("volumeMounts", notes) {
        let path = mount.at("name");
        let name = mount.text("name", notes).unwrap_or_default();
        let inside = mount.text("mountPath", notes).unwrap_or_default();
        let read_only = mount.boolean("readOnly", notes).unwrap_or(false);
        mount.finish(notes);
        let target = match in_sandbox(&inside) {
            _ if inside.starts_with('/') => inside.clone(),
            relative if process => relative.to_owned(),
            relative => format!("{SANDBOX}/{relative}"),
        };
        if let Some(PodVolume::Secret(secret)) = common.volumes.get(&name) {
            secrets.push(file(&path, secret, &target, process, notes));
            continue;
        }
        if process && (read_only || inside.starts_with('/')) {
            let why = "a process can have volumes only in its sandbox, and can write to them";
            let remedy = "use a relative mountPath without readOnly, or set an image";
            notes.unsafe_without(&path, format!("{name} as {target}"), why, remedy);
            continue;
        }
        let mut entry = match common.volumes.get(&name) {
            Some(PodVolume::Host(host)) => {
                draft.roots.push(host.clone());
                json!({ "type": "bind", "source": host, "target": target })
            }
            Some(PodVolume::Named(volume)) => {
                json!({ "type": "volume", "source": volume, "target": target, "per_replica": true })
            }
            Some(PodVolume::Scratch(name)) => {
                scratch
                    .push(json!(format!("{name}:{target}{}", if read_only { ":ro" } else { "" })));
                continue;
            }
            Some(PodVolume::Gone | PodVolume::Secret(_)) => continue,
            None => {
                let why = "the pod has no volume of that name";
                notes.unsafe_without(&path, name, why, "add it under volumes");
                continue;
            }
        };
        if read_only {
            entry["read_only"] = json!(true);
        }
        entries.push(entry);
    }
    add_files(secrets, task);
    for (key, list) in [("volumes", entries), ("scratch", scratch)] {
        if !list.is_empty() {
            task.insert(key.into(), Value::Array(list));
        }
    }
}

fn scheduling(
    fields: &mut JsonFields,
    here: UpdateContext,
    draft: &mut JobDraft,
    notes: &mut FindingCollector,
) {
    let mut placement = PlacementDraft::default();
    let mut strategy = None;
    let mut backoff = None;
    let mut factor = None;
    let mut longest = None;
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
        report_unsupported(&mut scheduling, notes);
        scheduling.finish(notes);
    }
    if let Some(placement) = placement.entry() {
        draft.rules.insert("placement".into(), placement);
    }
    policy::backoff(backoff, factor, longest, &mut draft.rules, notes);
    if let Some(update) = policy::update(strategy, here, notes) {
        draft.rules.insert("update".into(), update);
    }
}
