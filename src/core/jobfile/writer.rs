//! Converts a job back to a job file, which `orch inspect` prints and `orch run` reads.
//!
//! Defaults are left out. Amounts and durations are exact.

mod check_headers;
mod expose;
mod schedule;
mod step_options;
mod workflow;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value, json};

pub use self::check_headers::hide_check_headers;
use self::expose::expose;
use crate::model::configuration::secret::{SecretFile, SecretUse, TaskSecrets};
use crate::model::configuration::{OnChange, Template, TemplateSource};
use crate::model::jobs::dependency::{Dependency, DependencyCondition};
use crate::model::jobs::health::ImageCheck;
use crate::model::jobs::job::{
    CheckPort, ConfigFile, CountOrPercent, DisconnectPolicy, HealthCheck, JobKind, JobSpec,
    NetworkMode, PortSpec, Probe, Promotion, Protocol, PullPolicy, RestartPolicy, SharedNetwork,
    Subnet, TaskOptions, TaskRuntime, TaskSpec, UpdatePolicy, UpdateStrategy, VolumeMount,
    VolumeSource,
};
use crate::model::name::{JobId, NetworkName};
use crate::model::runs::workflow::WebhookTarget;
use crate::model::time::Millis;
use crate::model::values::resources::ResourceRequest;
use crate::tasks::options::{AFTER_FILES, BEFORE_FILES, TaskOption};
use crate::values::placeholder_field;

/// Keys with secret values, which are never returned.
pub const HIDDEN_FIELDS: [&str; 2] = ["password", "secret"];

/// The complete job file including passwords: only for comparing, never return it.
pub fn with_secrets(spec: &JobSpec) -> Value {
    let mut file = Map::new();
    file.insert("job".into(), json!(spec.name.as_str()));
    file.insert("project".into(), json!(spec.project.as_str()));
    match spec.kind {
        JobKind::Service { replicas } => put(&mut file, "replicas", json!(replicas)),
        JobKind::System => put(&mut file, "per", json!("node")),
        JobKind::Batch { timeout, completions, parallelism, retries } => {
            put_unless_empty(&mut file, "timeout", timeout.map_or(Value::Null, duration));
            if completions != 1 {
                put(&mut file, "completions", json!(completions));
            }
            if parallelism != completions {
                put(&mut file, "parallelism", json!(parallelism));
            }
            if spec.placement.gang {
                put(&mut file, "gang", json!(true));
            }
            if retries != 0 {
                put(&mut file, "retries", json!(retries));
            }
        }
        JobKind::Workflow | JobKind::Framework => {}
    }
    put_unless_empty(&mut file, "replicas_owner", json!(spec.replicas_owner));
    if let Some(policy) = &spec.autoscale {
        put(&mut file, "autoscale", crate::jobs::autoscale::write(policy));
    }
    if spec.priority != JobSpec::priority_default() {
        put(&mut file, "priority", json!(spec.priority));
    }
    put_unless_empty(&mut file, "labels", json!(spec.labels));
    if let Some(workflow) = &spec.workflow {
        workflow::add(&mut file, spec, workflow);
        put_unless_empty(&mut file, "depends_on", depends_on(spec));
        put_unless_empty(&mut file, "placement", placement(spec));
        return Value::Object(file);
    }
    match spec.tasks.as_slice() {
        [only] if only.name.as_str() == spec.name.as_str() && own_labels(spec, only).is_empty() => {
            file.extend(task(only, BTreeMap::new()));
        }
        tasks => {
            let labelled = |one: &TaskSpec| task(one, own_labels(spec, one)).into();
            let tasks = tasks.iter().map(|one| (one.name.to_string(), labelled(one)));
            put(&mut file, "tasks", Value::Object(tasks.collect()));
        }
    }
    put_unless_empty(&mut file, "depends_on", depends_on(spec));
    put_unless_empty(&mut file, "placement", placement(spec));
    put_unless_empty(&mut file, "restart", restart(&spec.restart, spec.kind));
    put_unless_empty(&mut file, "reschedule", reschedule(spec));
    put_unless_empty(&mut file, "update", update(spec));
    put_unless_empty(&mut file, "disconnect", disconnect(&spec.disconnect));
    if let Some(mode) = spec.endpoint_mode {
        put(&mut file, "endpoint_mode", json!(mode.as_str()));
    }
    if spec.publish_not_ready {
        put(&mut file, "publish_not_ready", json!(true));
    }
    if spec.shutdown_delay != JobSpec::shutdown_delay_default() {
        put(&mut file, "shutdown_delay", duration(spec.shutdown_delay));
    }
    let exposed = spec.expose.iter().map(|(port, exposed)| (port.to_string(), expose(exposed)));
    put_unless_empty(&mut file, "expose", Value::Object(exposed.collect()));
    Value::Object(file)
}

/// The labels of a task without those of the job, which a job's only container has too.
fn own_labels<'s>(spec: &'s JobSpec, task: &'s TaskSpec) -> BTreeMap<&'s str, &'s str> {
    let is_own = |key: &String, value: &String| {
        spec.tasks.len() > 1
            || task.runtime == TaskRuntime::Process
            || spec.labels.get(key) != Some(value)
    };
    let own = task.labels.iter().filter(|(key, value)| is_own(key, value));
    own.map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

/// The job file without the values that no caller gets. `values` hides more.
pub fn redacted(spec: &JobSpec) -> Value {
    let mut file = with_secrets(spec);
    redact(&mut file);
    file
}

/// Replaces what [`redacted`] has hidden by the values of the `stored` job. The address of a webhook
/// is always kept; other values only in an unchanged job, since a change could reveal them.
///
/// # Errors
/// A hidden value can't be kept; the message has the remedy.
pub fn fill_hidden(job: &mut JobSpec, stored: Option<&JobSpec>) -> Result<(), String> {
    let id = job.id();
    if job.on_failure().is_some_and(|target| target.webhook == WebhookTarget::HIDDEN) {
        let known = stored.and_then(JobSpec::on_failure).filter(|known| known.secret.is_none());
        let known = known.ok_or_else(|| {
            format!(
                "job {id}: on_failure.webhook is (hidden), but no address is stored; set it again"
            )
        })?;
        if let Some(target) =
            job.workflow.as_mut().and_then(|own| Arc::make_mut(own).on_failure.as_mut())
        {
            target.webhook.clone_from(&known.webhook);
        }
    }
    let is_hidden = |task: &TaskSpec| {
        let password = match &task.runtime {
            TaskRuntime::Docker { registry: Some(registry), .. } => Some(&registry.password),
            _ => None,
        };
        let files = task.options.config.values().filter(|file| file.secret);
        let headers = task.checks().flat_map(|check| check.headers.values());
        let mut texts = files.map(|file| &file.content).chain(password).chain(headers);
        texts.any(|text| text == WebhookTarget::HIDDEN)
    };
    if job.parts().flat_map(|part| &part.tasks).any(is_hidden) {
        let same = stored.filter(|stored| {
            redacted(stored) == redacted(job)
                && is_same_or_hidden(&with_secrets(job), &with_secrets(stored))
        });
        let same = same.ok_or_else(|| {
            format!(
                "job {id}: a password under registry, a secret under config or a header of a check \
                 is (hidden), which is only kept if nothing changes; set it again, or for the first \
                 two use orch secret put"
            )
        })?;
        job.clone_from(same);
    }
    match placeholder_field(&with_secrets(job), || stored.map_or(Value::Null, with_secrets)) {
        Some(field) => Err(format!(
            "job {id}: {field} has (hidden) in place of a value; set it again, or get the file \
             from orch inspect with a token that has write:job"
        )),
        None => Ok(()),
    }
}

fn is_same_or_hidden(given: &Value, stored: &Value) -> bool {
    match given {
        Value::Object(map) => map.iter().all(|(key, one)| is_same_or_hidden(one, &stored[key])),
        Value::Array(items) => {
            items.iter().enumerate().all(|(index, one)| is_same_or_hidden(one, &stored[index]))
        }
        other => other == stored || other == WebhookTarget::HIDDEN,
    }
}

/// Only hides passwords under `registry`, secrets under `config`, headers of checks, and the address
/// of a webhook: environment variables with such a name are kept.
fn redact(value: &mut Value) {
    let Value::Object(map) = value else { return };
    for (key, value) in map.iter_mut() {
        match (key.as_str(), value) {
            ("registry", Value::Object(registry)) => {
                // Names of secrets are shown.
                registry.get_mut("password").into_iter().for_each(hide);
            }
            ("config", Value::Object(files)) => {
                for file in files.values_mut().filter_map(Value::as_object_mut) {
                    let secrets =
                        file.iter_mut().filter(|(key, _)| HIDDEN_FIELDS.contains(&key.as_str()));
                    secrets.for_each(|(_, value)| hide(value));
                }
            }
            ("healthcheck" | "readiness", checks) => hide_check_headers(key, checks),
            ("on_failure", Value::Object(notice)) => {
                notice.get_mut("webhook").into_iter().for_each(hide);
            }
            ("tasks" | "steps" | "services", Value::Object(tasks)) => {
                tasks.values_mut().for_each(redact)
            }
            _ => {}
        }
    }
}

fn hide(value: &mut Value) {
    if let Value::String(text) = value {
        WebhookTarget::HIDDEN.clone_into(text);
    }
}

pub(crate) fn put(map: &mut Map<String, Value>, key: &str, value: Value) {
    map.insert(key.to_owned(), value);
}

pub(crate) fn put_unless_empty(map: &mut Map<String, Value>, key: &str, value: Value) {
    let empty = match &value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Object(map) => map.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Number(_) | Value::String(_) => false,
    };
    if !empty {
        put(map, key, value);
    }
}

/// In the largest unit that is exact.
pub fn duration(millis: Millis) -> Value {
    const UNITS: [(&str, u64); 4] =
        [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let unit = UNITS.iter().find(|(_, factor)| millis.0 > 0 && millis.0.is_multiple_of(*factor));
    match unit {
        Some((unit, factor)) => json!(format!("{}{unit}", millis.0 / factor)),
        None => json!(format!("{}ms", millis.0)),
    }
}

/// In the largest unit that is exact.
pub(crate) fn bytes(bytes: u64) -> Value {
    const UNITS: [(&str, u64); 4] =
        [("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    match UNITS.iter().find(|(_, factor)| bytes > 0 && bytes.is_multiple_of(*factor)) {
        Some((unit, factor)) => json!(format!("{}{unit}", bytes / factor)),
        None => json!(bytes),
    }
}

pub(crate) fn task(task: &TaskSpec, labels: BTreeMap<&str, &str>) -> Map<String, Value> {
    let mut map = Map::new();
    if let TaskRuntime::Docker { image, pull, registry } = &task.runtime {
        put(&mut map, "image", json!(image));
        let pull = match pull {
            PullPolicy::Missing => Value::Null,
            PullPolicy::Always => json!("always"),
            PullPolicy::Never => json!("never"),
        };
        put_unless_empty(&mut map, "pull_policy", pull);
        let registry = registry.as_ref().map(
            |registry| json!({ "username": registry.username, "password": registry.password }),
        );
        let secret = task.options.secrets.registry.as_ref().map(|secret| match &secret.username {
            Some(user) => json!({ "username": user, "password": { "secret": secret.name } }),
            None => json!({ "secret": secret.name }),
        });
        put_unless_empty(&mut map, "registry", json!(registry.or(secret)));
    }
    if let Some(entrypoint) = &task.entrypoint {
        put(&mut map, "entrypoint", json!(entrypoint));
    }
    put_unless_empty(&mut map, "command", json!(task.command));
    put_unless_empty(&mut map, "environment", environment(task));
    put_unless_empty(&mut map, "ports", ports(task));
    put_unless_empty(&mut map, "resources", resources(&task.resources));
    put_unless_empty(&mut map, "limits", limits(&task.resources));
    let volumes = task.volumes.iter().map(|mount| volume(mount, &task.options));
    put_unless_empty(&mut map, "volumes", volumes.collect());
    put_unless_empty(&mut map, "user", json!(task.user));
    put_unless_empty(&mut map, "working_dir", json!(task.working_dir));
    put_unless_empty(&mut map, "stop_signal", json!(task.stop_signal));
    if task.stop_grace != TaskSpec::stop_grace_default() {
        put(&mut map, "stop_grace_period", duration(task.stop_grace));
    }
    put_unless_empty(&mut map, "cap_add", json!(task.cap_add));
    put_unless_empty(&mut map, "cap_drop", json!(task.cap_drop));
    put_unless_empty(&mut map, "read_only", json!(task.read_only));
    options(&mut map, &task.options);
    put_unless_empty(&mut map, "healthcheck", liveness(task));
    let further = &task.options.readiness;
    put_unless_empty(&mut map, "readiness", checks(task.readiness.as_ref(), further));
    put_unless_empty(&mut map, "labels", json!(labels));
    put_unless_empty(&mut map, "legacy_environment", json!(task.legacy_environment));
    map
}

fn ports(task: &TaskSpec) -> Value {
    let on_host = task.is_on_host_network();
    let ports = task.ports.iter().map(|port| {
        let addresses: Vec<_> = task.options.addresses_of(&port.name).collect();
        let value = if addresses.is_empty() {
            port_alone(port, on_host)
        } else {
            port_at(port, one_or_list(&addresses))
        };
        (port.name.to_string(), value)
    });
    Value::Object(ports.collect())
}

fn port_alone(port: &PortSpec, on_host: bool) -> Value {
    let numbers = match (port.host, port.container) {
        (None, None) => "auto".to_owned(),
        (None, Some(container)) => container.to_string(),
        // It listens on the host's port itself.
        (Some(host), None) if on_host => format!("{host}:{host}"),
        (Some(host), container) => format!("{host}:{}", container.unwrap_or(0)),
    };
    let text = match port.protocol {
        Protocol::Tcp => numbers,
        Protocol::Udp => format!("{numbers}/udp"),
    };
    text.parse::<u16>().map_or_else(|_| json!(text), |number| json!(number))
}

/// A port that is published on certain addresses.
fn port_at(port: &PortSpec, addresses: Value) -> Value {
    let mut map = Map::new();
    put_unless_empty(&mut map, "container", json!(port.container));
    put_unless_empty(&mut map, "host", json!(port.host));
    if port.protocol != Protocol::default() {
        put(&mut map, "protocol", json!(port.protocol));
    }
    put(&mut map, "address", addresses);
    Value::Object(map)
}

/// What is reserved.
fn resources(wanted: &ResourceRequest) -> Value {
    let mut map = Map::new();
    let cpu = wanted.cpu_reserved.or(wanted.cpu_milli).filter(|milli| *milli > 0);
    // Only the default can be above the limit.
    let cpu = cpu.filter(|milli| wanted.cpu_milli.is_none_or(|limit| *milli <= limit));
    put_unless_empty(&mut map, "cpu", cpu.map_or(Value::Null, cores));
    let memory = wanted.memory_reserved.or(wanted.memory).filter(|bytes| *bytes > 0);
    put_unless_empty(&mut map, "memory", memory.map_or(Value::Null, bytes));
    let disk = wanted.disk_reserved.or(wanted.disk);
    put_unless_empty(&mut map, "disk", disk.map_or(Value::Null, bytes));
    if wanted.has_gpu() || !wanted.gpu_model.is_empty() {
        put(&mut map, "gpu", cores(wanted.reserved().gpu_total_milli()));
        put_unless_empty(&mut map, "gpu_model", json!(wanted.gpu_model));
    }
    Value::Object(map)
}

/// The limits that differ from the default: none for CPU, what is reserved for memory and disk.
fn limits(wanted: &ResourceRequest) -> Value {
    let mut map = Map::new();
    put_unless_empty(&mut map, "cpu", wanted.cpu_milli.map_or(Value::Null, cores));
    if wanted.memory_reserved.is_some_and(|reserved| reserved > 0 || wanted.memory.is_some()) {
        put(&mut map, "memory", wanted.memory.map_or(json!("unlimited"), bytes));
    }
    if wanted.disk_reserved.is_some() {
        put(&mut map, "disk", json!("unlimited"));
    }
    Value::Object(map)
}

fn cores(milli: u64) -> Value {
    match milli % 1000 {
        0 => json!(milli / 1000),
        _ => json!(milli as f64 / 1000.0),
    }
}

fn volume(mount: &VolumeMount, options: &TaskOptions) -> Value {
    let mut map = Map::new();
    let (kind, source) = match &mount.source {
        VolumeSource::Path(path) => ("bind", Some(path)),
        VolumeSource::Named(name) => ("volume", Some(name)),
        VolumeSource::Tmpfs => ("tmpfs", None),
        VolumeSource::Own => ("volume", None),
    };
    put(&mut map, "type", json!(kind));
    put_unless_empty(&mut map, "source", json!(source));
    put(&mut map, "target", json!(mount.target));
    put_unless_empty(&mut map, "read_only", json!(mount.read_only));
    if let Some(options) = options.tmpfs.get(&mount.target) {
        put(&mut map, "tmpfs", json!({ "options": options }));
    }
    if let Some(how) = options.mounts.get(&mount.target) {
        put_unless_empty(&mut map, "disposable", json!(how.disposable));
        put_unless_empty(&mut map, "per_replica", json!(how.per_replica));
        let writers = how.exclusive_writer.then_some("exclusive");
        put_unless_empty(
            &mut map,
            "writers",
            json!(writers.or(how.many_writers.then_some("many"))),
        );
        let moves = how.auto_move.then_some("auto").or(how.manual_move.then_some("manual"));
        put_unless_empty(&mut map, "move", json!(moves));
        let mut bind = Map::new();
        let create = how.create.as_ref();
        let create = create.map(|below| if below == "/" { json!(true) } else { json!(below) });
        put_unless_empty(&mut bind, "create_host_path", create.unwrap_or_default());
        put_unless_empty(&mut bind, "file", json!(how.is_file));
        put_unless_empty(&mut bind, "propagation", json!(how.propagation));
        put_unless_empty(&mut map, "bind", Value::Object(bind));
        let mut volume = Map::new();
        put_unless_empty(&mut volume, "nocopy", json!(how.no_copy));
        put_unless_empty(&mut volume, "subpath", json!(how.subpath));
        put_unless_empty(&mut volume, "external", json!(how.external));
        put_unless_empty(&mut volume, "driver", json!(how.driver));
        put_unless_empty(&mut volume, "driver_opts", json!(how.driver_opts));
        put_unless_empty(&mut map, "volume", Value::Object(volume));
    }
    Value::Object(map)
}

/// The options that have a key of their own.
fn options(map: &mut Map<String, Value>, options: &TaskOptions) {
    let network = Some(options.network).filter(|network| *network != NetworkMode::default());
    let network = network.map(|mode| mode.as_str().to_owned());
    let network = network.or(options.network_of.as_ref().map(|task| format!("task:{task}")));
    let scratch = options.scratch.iter().map(|(target, scratch)| {
        format!("{}:{target}{}", scratch.name, if scratch.read_only { ":ro" } else { "" })
    });
    let metrics = options.metrics.as_ref();
    let metrics = metrics.map(|from| match &from.job {
        Some(job) => json!({ "port": from.port, "path": from.path, "job": job }),
        None => json!({ "port": from.port, "path": from.path }),
    });
    let mut logs = Map::new();
    let keep = options.logs.keep.map(|keep| keep.to_string());
    put_unless_empty(&mut logs, "keep", json!(keep));
    put_unless_empty(&mut logs, "size", options.logs.size.map_or(Value::Null, bytes));
    let first = [
        ("metrics", json!(metrics)),
        ("logs", Value::Object(logs)),
        ("network_mode", json!(network)),
        ("networks", networks(&options.networks)),
    ];
    let files = [
        ("config", config(options)),
        ("fetch", json!(options.fetch)),
        ("scratch", scratch.collect()),
        ("secrets", secrets(&options.secrets)),
        ("identity", json!(options.secrets.identity)),
    ];
    let entry = |option: &TaskOption| (option.key.name, (option.write)(options));
    let before = BEFORE_FILES.iter().map(entry);
    let after = AFTER_FILES.iter().map(entry);
    for (key, value) in first.into_iter().chain(before).chain(files).chain(after) {
        put_unless_empty(map, key, value);
    }
}

fn networks(networks: &BTreeMap<NetworkName, SharedNetwork>) -> Value {
    if networks.values().all(|network| *network == SharedNetwork::default()) {
        return json!(networks.keys().collect::<Vec<_>>());
    }
    let entry = |(name, network): (&NetworkName, &SharedNetwork)| {
        let subnets = network.subnets.iter().map(|subnet| match subnet {
            Subnet { subnet, gateway: None, ip_range: None } => json!(subnet),
            subnet => json!(subnet),
        });
        let mut map = Map::new();
        put_unless_empty(&mut map, "aliases", json!(network.aliases));
        put_unless_empty(&mut map, "scope", json!(network.cluster.then_some("cluster")));
        let allow = network.allow.iter().map(|job| format!("{}/{}", job.project, job.name));
        put_unless_empty(&mut map, "allow", allow.collect());
        put_unless_empty(&mut map, "name", json!(network.name));
        put_unless_empty(&mut map, "external", json!(network.external));
        put_unless_empty(&mut map, "address", json!(network.address));
        put_unless_empty(&mut map, "internal", json!(network.internal));
        put_unless_empty(&mut map, "ipv6", json!(network.ipv6));
        put_unless_empty(&mut map, "driver_opts", json!(network.driver_opts));
        put_unless_empty(&mut map, "subnets", subnets.collect());
        (name.to_string(), Value::Object(map))
    };
    Value::Object(networks.iter().map(entry).collect())
}

/// Templates instead of their output, which only callers that may read variables may see.
fn environment(task: &TaskSpec) -> Value {
    let plain = task.environment.iter().map(|(name, value)| (name.clone(), json!(value)));
    let made = task.options.templates.environment.iter();
    let made = made.map(|(name, one)| (name.clone(), Value::Object(template(one))));
    let secrets = task.options.secrets.environment.iter();
    let secrets = secrets.map(|(name, one)| (name.clone(), Value::Object(secret("secret", one))));
    json!(plain.chain(made).chain(secrets).collect::<BTreeMap<_, _>>())
}

fn template(template: &Template) -> Map<String, Value> {
    let mut map = Map::new();
    match &template.source {
        TemplateSource::Var(path) => put(&mut map, "var", json!(path)),
        TemplateSource::Template(text) => put(&mut map, "template", json!(text)),
    }
    on_change(&mut map, &template.on_change);
    map
}

fn on_change(map: &mut Map<String, Value>, on_change: &OnChange) {
    match on_change {
        OnChange::Restart => {}
        OnChange::Signal(signal) => put(map, "on_change", json!(signal)),
        OnChange::None => put(map, "on_change", json!("none")),
    }
}

fn secret(key: &str, secret: &SecretUse) -> Map<String, Value> {
    let mut map = Map::from_iter([(key.to_owned(), json!(secret.name))]);
    on_change(&mut map, &secret.on_change);
    map
}

fn secrets(secrets: &TaskSecrets) -> Value {
    let entry = |(target, file): (&String, &SecretFile)| {
        let mut map = secret("source", &file.secret);
        let target = Some(target).filter(|target| *target != file.secret.name.as_str());
        put_unless_empty(&mut map, "target", json!(target));
        permissions(&mut map, file.mode, file.uid, file.gid);
        if map.len() == 1 { json!(file.secret.name) } else { Value::Object(map) }
    };
    secrets.files.iter().map(entry).collect()
}

fn permissions(map: &mut Map<String, Value>, mode: u32, uid: u32, gid: u32) {
    if mode != ConfigFile::mode_default() {
        put(map, "mode", json!(format!("{mode:04o}")));
    }
    for (key, number) in [("uid", uid), ("gid", gid)] {
        put_unless_empty(map, key, json!((number != 0).then_some(number)));
    }
}

fn config(options: &TaskOptions) -> Value {
    let entry = |(path, file): (&String, &ConfigFile)| {
        let key = if file.secret { "secret" } else { "content" };
        let plain = || Map::from_iter([(key.to_owned(), json!(file.content))]);
        let mut map = options.templates.files.get(path).map_or_else(plain, template);
        put_unless_empty(&mut map, "encoding", json!(file.base64.then_some("base64")));
        permissions(&mut map, file.mode, file.uid, file.gid);
        (path.clone(), Value::Object(map))
    };
    Value::Object(options.config.iter().map(entry).collect())
}

/// One check as a map, several as a list.
fn checks(first: Option<&HealthCheck>, further: &[HealthCheck]) -> Value {
    match (first, further) {
        (None, _) => Value::Null,
        (Some(only), []) => healthcheck(only),
        (Some(first), _) => std::iter::once(first).chain(further).map(healthcheck).collect(),
    }
}

/// A Compose service has the check of its image, unless it overrides that.
fn liveness(task: &TaskSpec) -> Value {
    let Some(check) = &task.options.image_check else {
        return match &task.healthcheck {
            None if task.is_compose() => json!({ "disable": true }),
            first => checks(first.as_ref(), &task.options.healthchecks),
        };
    };
    if task.is_compose() && *check == ImageCheck::default() {
        return Value::Null;
    }
    let mut map = Map::new();
    put(&mut map, "image", json!(true));
    for (key, time) in [
        ("interval", check.interval),
        ("timeout", check.timeout),
        ("start_period", check.start_period),
        ("start_interval", check.start_interval),
    ] {
        put_unless_empty(&mut map, key, time.map_or(Value::Null, duration));
    }
    put_unless_empty(&mut map, "retries", json!(check.retries));
    put_unless_empty(&mut map, "successes", json!(check.successes));
    Value::Object(map)
}

fn checked_port(port: &CheckPort) -> Value {
    match port {
        CheckPort::Named(name) => json!(name),
        CheckPort::Number(number) => json!({ "number": number }),
    }
}

fn healthcheck(check: &HealthCheck) -> Value {
    let mut map = Map::new();
    match &check.probe {
        Probe::Http { path, port } => {
            put(&mut map, "http", json!(path));
            put(&mut map, "port", checked_port(port));
        }
        Probe::Tcp { port } => put(&mut map, "tcp", checked_port(port)),
        Probe::Command { command } => put(&mut map, "command", json!(command)),
        Probe::Grpc { service, port } => {
            put(&mut map, "grpc", json!(service));
            put(&mut map, "port", checked_port(port));
        }
    }
    let mut headers = check.headers.clone();
    put_unless_empty(&mut map, "host", json!(headers.remove(HealthCheck::HOST)));
    put_unless_empty(&mut map, "headers", json!(headers));
    put(&mut map, "interval", duration(check.interval));
    put(&mut map, "timeout", duration(check.timeout));
    let is_unlimited = check.retries == HealthCheck::UNLIMITED;
    put(&mut map, "retries", if is_unlimited { json!("unlimited") } else { json!(check.retries) });
    put_unless_empty(&mut map, "unhealthy_after", json!(check.unhealthy_after));
    if check.successes != HealthCheck::successes_default() {
        put(&mut map, "successes", json!(check.successes));
    }
    if check.start_period.0 > 0 {
        put(&mut map, "start_period", duration(check.start_period));
    }
    put_unless_empty(
        &mut map,
        "start_interval",
        check.start_interval.map_or(Value::Null, duration),
    );
    Value::Object(map)
}

/// Compose's short form, if it is equivalent.
fn depends_on(spec: &JobSpec) -> Value {
    let plain = |needed: &Dependency| {
        needed.until == DependencyCondition::default() && !needed.optional && !needed.restart
    };
    let name = |job: &JobId| job.relative_to(&spec.project);
    if spec.depends_on.iter().all(plain) {
        return spec.depends_on.iter().map(|needed| name(&needed.job)).collect();
    }
    let entry = |needed: &Dependency| {
        let mut long = Map::new();
        put(&mut long, "condition", json!(needed.until.as_str()));
        if needed.optional {
            put(&mut long, "required", json!(false));
        }
        if needed.restart {
            put(&mut long, "restart", json!(true));
        }
        let how = if long.len() > 1 { Value::Object(long) } else { json!(needed.until.as_str()) };
        (name(&needed.job), how)
    };
    Value::Object(spec.depends_on.iter().map(entry).collect())
}

pub(crate) fn placement(spec: &JobSpec) -> Value {
    let placement = &spec.placement;
    let mut map = Map::new();
    let texts = |items: Vec<String>| json!(items);
    let require = placement.require.iter().map(ToString::to_string).collect();
    put_unless_empty(&mut map, "require", texts(require));
    let prefer: Vec<Value> = placement
        .prefer
        .iter()
        .map(|preference| json!({ preference.rule.to_string(): preference.weight }))
        .collect();
    put_unless_empty(&mut map, "prefer", json!(prefer));
    let spread = placement.spread.iter().map(ToString::to_string).collect();
    put_unless_empty(&mut map, "spread", texts(spread));
    put_unless_empty(&mut map, "max_per_node", json!(placement.max_per_node));
    put_unless_empty(&mut map, "max_per", json!(placement.max_per));
    put_unless_empty(&mut map, "same", json!(placement.same));
    let with = placement.with.iter().map(|job| job.relative_to(&spec.project)).collect();
    put_unless_empty(&mut map, "with", texts(with));
    put_unless_empty(&mut map, "avoid", crate::jobs::scheduling::write_avoid(&placement.avoid));
    put_unless_empty(&mut map, "together", json!(placement.together));
    Value::Object(map)
}

fn restart(policy: &RestartPolicy, kind: JobKind) -> Value {
    if *policy == kind.restart_default() {
        return Value::Null;
    }
    let delay = range(policy.delay_min, policy.delay_max);
    let mut map = Map::new();
    put(&mut map, "attempts", json!(policy.attempts));
    put(&mut map, "within", duration(policy.within));
    put(&mut map, "delay", json!(delay));
    put_unless_empty(&mut map, "condition", json!(policy.until_success.then_some("on-failure")));
    Value::Object(map)
}

fn reschedule(spec: &JobSpec) -> Value {
    let policy = &spec.reschedule;
    if *policy == spec.kind.reschedule_default() {
        return Value::Null;
    }
    let attempts = policy.attempts.map_or(json!("unlimited"), |attempts| json!(attempts));
    let delay = range(policy.delay_min, policy.delay_max);
    let mut map =
        json!({ "attempts": attempts, "within": duration(policy.within), "delay": delay });
    if let Some(factor) = policy.factor {
        map["factor"] = json!(f64::from(factor) / 1000.0);
    }
    map
}

pub(crate) fn range(min: Millis, max: Millis) -> String {
    let exact = |millis| duration(millis).as_str().unwrap_or_default().to_owned();
    format!("{}..{}", exact(min), exact(max))
}

fn disconnect(policy: &DisconnectPolicy) -> Value {
    let mut map = Map::new();
    if policy.replace_after.0 > 0 {
        put(&mut map, "replace_after", duration(policy.replace_after));
    }
    put_unless_empty(&mut map, "stop_after", policy.stop_after.map_or(Value::Null, duration));
    Value::Object(map)
}

fn update(spec: &JobSpec) -> Value {
    let policy = &spec.update;
    let usual = UpdatePolicy { min_healthy: spec.min_healthy_default(), ..UpdatePolicy::default() };
    if *policy == usual {
        return Value::Null;
    }
    let mut map = Map::new();
    match policy.strategy {
        UpdateStrategy::Rolling => {}
        UpdateStrategy::Canary { count, promote } => {
            put(&mut map, "canary", json!(count));
            match &policy.steps {
                Some(steps) => crate::jobs::checks::write(&mut map, steps),
                None => put(&mut map, "promote", promotion(promote)),
            }
            let share = |share: u16| json!(format!("{}%", f64::from(share) / 10.0));
            put_unless_empty(&mut map, "traffic", policy.traffic.map_or(Value::Null, share));
        }
        UpdateStrategy::BlueGreen { promote, keep_old } => {
            put(&mut map, "strategy", json!(policy.strategy.as_str()));
            put(&mut map, "promote", promotion(promote));
            put(&mut map, "keep_old", duration(keep_old));
        }
    }
    let portion = |portion| match portion {
        CountOrPercent::Count(count) => json!(count),
        CountOrPercent::Percent(percent) => json!(format!("{percent}%")),
    };
    match policy.limits {
        Some(limits) => {
            put(&mut map, "max_unavailable", portion(limits.max_unavailable));
            put(&mut map, "max_surge", portion(limits.max_surge));
        }
        None => put(&mut map, "max_parallel", json!(policy.max_parallel)),
    }
    put(&mut map, "min_healthy", duration(policy.min_healthy));
    if let Some(order) = policy.order {
        put(&mut map, "order", json!(order.as_str()));
    }
    if policy.deadline != usual.deadline {
        put(&mut map, "deadline", duration(policy.deadline));
    }
    if policy.auto_revert != usual.auto_revert {
        put(&mut map, "auto_revert", json!(policy.auto_revert));
    }
    Value::Object(map)
}

fn one_or_list<T: ToString>(texts: &[T]) -> Value {
    match texts {
        [only] => json!(only.to_string()),
        all => all.iter().map(|text| json!(text.to_string())).collect(),
    }
}

fn promotion(promote: Promotion) -> Value {
    match promote {
        Promotion::Manual => json!("manual"),
        Promotion::After(Millis(0)) => json!("auto"),
        Promotion::After(wait) => duration(wait),
    }
}
