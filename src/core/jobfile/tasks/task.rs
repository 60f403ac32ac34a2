//! Reads one task: a container or a process.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use crate::keys;
use crate::limits::{
    COMMAND_WORDS_MAX, JOB_DELAY_MS_MAX, MAP_ENTRIES_MAX, MAP_KEY_BYTES_MAX, MAP_VALUE_BYTES_MAX,
};
use crate::model::jobs::job::{
    LegacyEnvironment, NetworkMode, PullPolicy, RegistryAuth, TaskOptions, TaskRuntime, TaskSpec,
};
use crate::model::name::TaskName;
use crate::model::time::Millis;
use crate::model::values::expression::text::{TextPart, has_expression, pieces};
use crate::syntax::reader::{Diagnostics, Fields, Item, MisplacedKeys, report_unknown_value};
use crate::syntax::tree::Value;
use crate::tasks::validate::{
    self, CAPABILITIES, image_problem, is_user, is_variable_name, path_problem,
};
use crate::tasks::{
    container, fetch, health, networks, observability, options, ports, resources, secrets,
    templates, volumes,
};
use crate::values::without_value;
use crate::variables::loader;

/// Keys for containers only, besides options.
const IMAGE_ONLY: [&str; 9] = [
    "entrypoint",
    "cap_add",
    "cap_drop",
    "read_only",
    "pull_policy",
    "registry",
    "tmpfs",
    "network_mode",
    "networks",
];

/// Reads a task under `tasks:`, and checks its keys.
pub(crate) fn read_named(
    name: TaskName,
    item: &Item<'_>,
    report: &mut Diagnostics,
) -> Option<TaskSpec> {
    let fields = item.fields(report, "a map, for example { image: nginx:1.27 }")?;
    let remedy = "belongs to the job; move it to the top level, next to job";
    fields.check_keys(report, &keys::TASK, &[MisplacedKeys { keys: keys::JOB, remedy }]);
    let labels = fields.get("labels").map(|item| text_map(&item, MapKind::Labels, report));
    let mut task = read(name, &fields, report)?;
    task.labels = labels.unwrap_or_default();
    Some(task)
}

/// Reads a task from its own keys, or from those of a job with a single task, except for labels.
/// None if it has neither an image nor a command.
pub(crate) fn read(
    name: TaskName,
    fields: &Fields<'_>,
    report: &mut Diagnostics,
) -> Option<TaskSpec> {
    let unknown = fields.lacks_value(report, "image");
    let image = fields.get("image");
    let process = image.is_none() && !unknown;
    let mut command: Vec<String> =
        fields.get("command").and_then(|item| words(&item, report)).unwrap_or_default();
    if let Some(item) = fields.get("args") {
        match &item.node.value {
            Value::List(_) => command.extend(words(&item, report).unwrap_or_default()),
            other => item.invalid(report, format!("is {}; use a list of strings", other.kind())),
        }
    }
    if process {
        if fields.get("command").is_none() {
            let message = "neither image nor command is set; set image for a container, \
                           or command for a process on the host";
            report.add(fields.at, &fields.path_of("image"), message);
        } else {
            image_keys(fields, report);
            if command.is_empty()
                && let Some(item) = fields.get("command")
            {
                item.invalid(report, "is empty; set the program to run");
            }
        }
    }
    let runtime = match image {
        Some(item) => docker(&item, fields, report),
        None => process.then_some(TaskRuntime::Process),
    };
    let networks = networks::read(fields, report);
    let listener = match (process, networks.mode) {
        (true, _) => Some("a process"),
        (false, NetworkMode::Host) => Some("a container on the host's network"),
        (false, NetworkMode::Bridge | NetworkMode::None) => None,
    };
    let ports = fields.get("ports").map(|item| ports::read(&item, listener, report));
    let ports::ParsedPorts { list: ports, addresses, further_addresses } =
        ports.unwrap_or_default();
    let image_check = health::read_image_check(fields, process, report);
    let mut checks = |key: &str| {
        let checks = fields.get(key).map(|item| health::read(&item, &ports, report));
        let mut checks = checks.unwrap_or_default().into_iter();
        (checks.next(), checks.collect::<Vec<_>>())
    };
    let (healthcheck, healthchecks) =
        if image_check.is_some() { (None, Vec::new()) } else { checks("healthcheck") };
    let (readiness, further_readiness) = checks("readiness");
    let metrics =
        fields.get("metrics").and_then(|item| observability::metrics(&item, &ports, report));
    let (cap_add, cap_drop) = capabilities(fields, report);
    let (resources, pids) = resources::read(fields, report);
    let volumes = volumes::read(
        fields.get("volumes").as_ref(),
        fields.get("tmpfs").as_ref(),
        process,
        report,
    );
    let fetch = fetch::read(fields, report);
    let options = container::read(fields, options::read(fields, pids, report), process, report);
    let templated = fields.get("environment").map(|item| templates::environment(&item, report));
    let templated = templated.unwrap_or_default();
    let mut options = TaskOptions {
        addresses,
        further_addresses,
        healthchecks,
        image_check,
        readiness: further_readiness,
        tmpfs: volumes.tmpfs,
        mounts: volumes.options,
        metrics,
        logs: observability::logs(fields, report),
        network: networks.mode,
        networks: networks.shared,
        network_of: networks.of_task,
        secrets: secrets::read(fields, &fetch, &templated, process, report),
        scratch: fetch::scratch(fields, process, report),
        fetch,
        ..options
    };
    let mut environment = fields
        .get("env_file")
        .map(|item| loader::env_files(&item, &BTreeMap::new(), report))
        .unwrap_or_default();
    if let Some(item) = fields.get("environment") {
        environment.extend(text_map(&item, MapKind::Environment, report));
        options.templates.environment = templated;
        environment.retain(|name, _| {
            !options.templates.environment.contains_key(name)
                && !options.secrets.environment.contains_key(name)
        });
        templates::warn_of_secrets(&item, &environment, &options.templates.environment, report);
    }
    let grace = fields.one_of(report, &["stop_grace_period", "stop_grace"]);
    let task = TaskSpec {
        name,
        runtime: runtime?,
        entrypoint: fields.get("entrypoint").and_then(|item| words(&item, report)),
        command,
        environment,
        healthcheck,
        readiness,
        ports,
        resources,
        volumes: volumes.list,
        user: fields.get("user").and_then(|item| {
            item.text(report, "a user, for example www-data or 1000:1000")?;
            let user = item.scalar_text().into_owned();
            if !is_user(&user) {
                let message = format!("{user:?} is not a valid user; use name, uid or uid:gid");
                item.invalid(report, message);
            }
            Some(user)
        }),
        working_dir: fields.get("working_dir").and_then(|item| {
            let path = item.text(report, "an absolute path")?;
            // With an expression at its beginning, it is checked when that is filled in.
            let is_filled = path.starts_with("${{") && fields.is_step();
            if let Some(problem) = path_problem(&path)
                && !is_filled
            {
                item.invalid(report, problem);
            }
            Some(path)
        }),
        stop_signal: fields.get("stop_signal").and_then(|item| {
            let text = item.text(report, "a signal, for example SIGTERM")?;
            let signal = validate::signal(&text);
            if signal.is_none() {
                let names = validate::signals();
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                report_unknown_value(&item, report, &text, &names);
            }
            signal
        }),
        stop_grace: grace
            .and_then(|item| item.duration(report, Millis(0)..=Millis(JOB_DELAY_MS_MAX)))
            .unwrap_or(TaskSpec::stop_grace_default()),
        cap_add,
        cap_drop,
        read_only: fields.get("read_only").and_then(|item| item.boolean(report)).unwrap_or(false),
        labels: BTreeMap::new(),
        legacy_environment: fields.get("legacy_environment").and_then(|item| {
            let text = item.text(report, "marathon or compose")?;
            match text.as_str() {
                "marathon" => Some(LegacyEnvironment::Marathon),
                "compose" => Some(LegacyEnvironment::Compose),
                _ => {
                    report_unknown_value(&item, report, &text, &["marathon", "compose"]);
                    None
                }
            }
        }),
        options,
    };
    if let Some(item) = fields.get("fetch")
        && task.hides_sandbox()
    {
        let path = task.sandbox_path();
        item.invalid_as_written(
            report,
            format!("a volume at {path} would hide the files; move it"),
        );
    }
    let twice = task.volumes.iter().find(|mount| task.options.scratch.contains_key(&mount.target));
    if let (Some(item), Some(mount)) = (fields.get("scratch"), twice) {
        item.invalid(
            report,
            format!("{} is also the target of a volume; use another", mount.target),
        );
    }
    Some(task)
}

fn image_keys(fields: &Fields<'_>, report: &mut Diagnostics) {
    let options = options::all().filter(|option| option.containers_only);
    for key in IMAGE_ONLY.into_iter().chain(options.map(|option| option.key.name)) {
        if let Some(item) = fields.get(key) {
            let message = "applies to containers only; remove it, or set image";
            item.invalid(report, message);
        }
    }
}

fn docker(item: &Item<'_>, fields: &Fields<'_>, report: &mut Diagnostics) -> Option<TaskRuntime> {
    let image = item.text(report, "an image, for example nginx:1.27")?;
    // With an expression, it is checked when that is filled in.
    if let Some(problem) = image_problem(&image)
        && !has_expression(&image)
    {
        item.invalid(report, problem);
    }
    let mut pull = PullPolicy::Missing;
    if let Some(item) = fields.get("pull_policy") {
        let text = item.text(report, "missing, always or never")?;
        match text.as_str() {
            "missing" | "if_not_present" => {}
            "always" => pull = PullPolicy::Always,
            "never" => pull = PullPolicy::Never,
            _ => report_unknown_value(&item, report, &text, &["missing", "always", "never"]),
        }
    }
    let plain = fields.get("registry").filter(|item| !secrets::has_credentials(item.node));
    let registry = plain.and_then(|item| registry(&item, report));
    Some(TaskRuntime::Docker { image, pull, registry })
}

fn registry(item: &Item<'_>, report: &mut Diagnostics) -> Option<RegistryAuth> {
    let fields = item.fields(report, "a map of username and password")?;
    fields.check_keys(report, keys::REGISTRY, &[]);
    let mut part = |key: &str| {
        let Some(item) = fields.get(key) else {
            fields.missing(report, key, "set both username and password");
            return None;
        };
        let text = item.text(report, "a string")?;
        if text.is_empty() || text.len() > MAP_VALUE_BYTES_MAX {
            item.invalid(report, format!("must have 1 to {MAP_VALUE_BYTES_MAX} bytes"));
        }
        Some(text)
    };
    let username = part("username");
    let password = part("password");
    Some(RegistryAuth { username: username?, password: password? })
}

fn capabilities(fields: &Fields<'_>, report: &mut Diagnostics) -> (Vec<String>, Vec<String>) {
    let mut read = |key: &str| {
        let mut found: Vec<(String, Item<'_>)> = Vec::new();
        let wanted = "a list of capabilities, for example [ NET_ADMIN ]";
        let items =
            fields.get(key).and_then(|item| item.list_or_one(report, CAPABILITIES.len(), wanted));
        for item in items.unwrap_or_default() {
            let Some(text) = item.text(report, "a capability, for example NET_ADMIN") else {
                continue;
            };
            let upper = text.to_ascii_uppercase();
            let name = upper.strip_prefix("CAP_").unwrap_or(&upper);
            if !CAPABILITIES.contains(&name) {
                report_unknown_value(&item, report, name, &CAPABILITIES);
            } else if !found.iter().any(|(known, _)| known == name) {
                found.push((name.to_owned(), item));
            }
        }
        found
    };
    let add = read("cap_add");
    let drop = read("cap_drop");
    for (name, item) in &drop {
        if add.iter().any(|(added, _)| added == name) {
            item.invalid(report, format!("{name} is also in cap_add; keep it in one of them"));
        }
    }
    let names = |found: Vec<(String, Item<'_>)>| found.into_iter().map(|(name, _)| name).collect();
    (names(add), names(drop))
}

/// Reads a command: a list of strings, or one string that is split like in a shell.
pub(crate) fn words(item: &Item<'_>, report: &mut Diagnostics) -> Option<Vec<String>> {
    let wanted = "a list of strings, or one string that is split like in a shell";
    if !matches!(item.node.value, Value::List(_)) {
        let text = item.text(report, wanted)?;
        let split = split(&text);
        match &split {
            None => {
                item.invalid_as_written(report, "has an unclosed quote or a trailing backslash");
            }
            Some(words) if words.len() > COMMAND_WORDS_MAX => {
                let count = words.len();
                item.invalid(
                    report,
                    format!("{count} words exceed the maximum of {COMMAND_WORDS_MAX}"),
                );
                return None;
            }
            Some(_) => {}
        }
        return split;
    }
    let items = item.list(report, COMMAND_WORDS_MAX, wanted)?;
    let count = items.len();
    let words: Vec<_> = items.iter().filter_map(|item| item.text(report, "a string")).collect();
    (words.len() == count).then_some(words)
}

/// Splits a text like a shell, but not within expressions.
fn split(text: &str) -> Option<Vec<String>> {
    const HIDDEN: [(char, char); 5] = [
        (' ', '\u{e000}'),
        ('"', '\u{e001}'),
        ('\'', '\u{e002}'),
        ('\\', '\u{e003}'),
        ('\t', '\u{e004}'),
    ];
    if !has_expression(text) {
        return shlex::split(text);
    }
    let Ok(pieces) = pieces(text) else { return shlex::split(text) };
    let hide = |text: &str| -> String {
        let hidden =
            |c| HIDDEN.iter().find(|(shown, _)| *shown == c).map_or(c, |(_, hidden)| *hidden);
        text.chars().map(hidden).collect()
    };
    let show = |text: &String| -> String {
        let shown =
            |c| HIDDEN.iter().find(|(_, hidden)| *hidden == c).map_or(c, |(shown, _)| *shown);
        text.chars().map(shown).collect()
    };
    let hidden = pieces.iter().map(|piece| match piece {
        TextPart::Text(text) => (*text).to_owned(),
        TextPart::Expression(inside) => hide(&format!("${{{{ {inside} }}}}")),
    });
    let words = shlex::split(&hidden.collect::<String>())?;
    Some(words.iter().map(show).collect())
}

/// The kind of keys in a map of strings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MapKind {
    Environment,
    Labels,
    Sysctls,
}

/// Reads a map of strings, or a list of `KEY=VALUE`.
pub(crate) fn text_map(
    item: &Item<'_>,
    what: MapKind,
    report: &mut Diagnostics,
) -> BTreeMap<String, String> {
    let mut map = BTreeMap::new();
    let no_value = "has no value; use \"\" for an empty one";
    match &item.node.value {
        Value::List(_) => {
            let wanted = "a list of KEY=VALUE";
            let items = item.list(report, MAP_ENTRIES_MAX, wanted).unwrap_or_default();
            let mut seen = BTreeSet::new();
            for item in items {
                let Some(text) = item.text(report, "KEY=VALUE") else { continue };
                let (key, value) = match (text.split_once('='), what) {
                    (Some((key, value)), _) => (key, value),
                    (None, MapKind::Labels) => (text.as_str(), ""),
                    (None, MapKind::Environment | MapKind::Sysctls) => {
                        let name = without_value(&text);
                        let message = if name == text {
                            format!("{name:?} has no value; use {name}= for an empty one")
                        } else {
                            format!("{name:?} has no =; use KEY=VALUE")
                        };
                        item.invalid(report, message);
                        continue;
                    }
                };
                if !seen.insert(key.to_owned()) {
                    item.invalid(report, format!("{key} is given twice; remove one"));
                } else if entry(&item, key, value, what, report) {
                    map.insert(key.to_owned(), value.to_owned());
                }
            }
        }
        _ => {
            let Some(fields) = item.fields(report, "a map, or a list of KEY=VALUE") else {
                return map;
            };
            if fields.len() > MAP_ENTRIES_MAX {
                let count = fields.len();
                item.invalid(
                    report,
                    format!("{count} entries exceed the maximum of {MAP_ENTRIES_MAX}"),
                );
                return map;
            }
            for (key, at, item) in fields.each() {
                let text = match (&item.node.value, what) {
                    (Value::Null, MapKind::Labels) => Some(String::new()),
                    (Value::Null, MapKind::Environment | MapKind::Sysctls) => {
                        report.add(at, &item.path, no_value);
                        None
                    }
                    // See `templates` and `secrets`.
                    (Value::Map(_), MapKind::Environment) => None,
                    _ => item.text(report, "a string"),
                };
                let Some(text) = text else { continue };
                let place = Item { node: item.node, path: item.path.clone() };
                if entry(&place, key, &text, what, report) {
                    map.insert(key.to_owned(), text);
                }
            }
        }
    }
    map
}

pub(crate) fn entry(
    item: &Item<'_>,
    key: &str,
    value: &str,
    what: MapKind,
    report: &mut Diagnostics,
) -> bool {
    let problem = if what == MapKind::Environment && !is_variable_name(key) {
        let key = without_value(key);
        Some(format!("{key:?} is not a valid variable name; use letters, digits and _"))
    } else if key.is_empty() || key.chars().any(char::is_control) {
        Some(format!("{key:?} is not a valid key; use letters, digits, _, . and -"))
    } else if key.len() > MAP_KEY_BYTES_MAX {
        Some(format!("has a key of {} bytes; the maximum is {MAP_KEY_BYTES_MAX}", key.len()))
    } else if value.len() > MAP_VALUE_BYTES_MAX {
        Some(format!("has a value of {} bytes; the maximum is {MAP_VALUE_BYTES_MAX}", value.len()))
    } else if key.contains('\0') || value.contains('\0') {
        Some("contains a NUL byte; remove it".to_owned())
    } else {
        None
    };
    let good = problem.is_none();
    if let Some(problem) = problem {
        item.invalid_as_written(report, problem);
    }
    good
}
