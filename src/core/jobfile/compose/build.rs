//! The image of a service, and its `build` as arguments of `docker build`.

use std::collections::BTreeMap;

use super::SecretValue;
use super::application::ComposeModel;
use super::keys::{self, ServiceNotes, check};
use super::service::{ComposeService, MapBuilder, is_empty};
use crate::limits::TASK_OPTION_ITEMS_MAX;
use crate::model::images::image::normalized;
use crate::model::time::Millis;
use crate::model::values::validate::image_problem;
use crate::syntax::reader::{Diagnostics, Fields, Item};
use crate::syntax::tree::{Entry, Node, Value};

const SERVICE_CONTEXT: &str = "service:";

/// How the image of a service is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    /// The service, as the file names it.
    pub service: String,
    /// The names that the image gets; the first is the one that the service runs.
    pub tags: Vec<String>,
    /// Other options of `docker build`.
    pub options: Vec<String>,
    /// An absolute path, or a URL.
    pub context: String,
    /// The text of the Dockerfile, if it is in the Compose file.
    pub dockerfile_inline: Option<String>,
    /// The additional contexts that are the images of other services, each with that service.
    pub service_contexts: BTreeMap<String, String>,
    /// The variables from which its secrets come.
    pub variables: BTreeMap<String, SecretValue>,
}

impl Build {
    /// Whether both give the same image.
    pub fn is_like(&self, other: &Self) -> bool {
        *self == Self { service: self.service.clone(), tags: self.tags.clone(), ..other.clone() }
    }
}

/// The image of a service with `build` that is not built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnbuiltImage {
    /// The name of its job.
    pub job: String,
    pub name: String,
    /// Whether the file has named it; otherwise no registry has it.
    pub is_named: bool,
}

/// Whether an additional context or a key for SSH is on this machine.
pub(super) fn is_path(value: &str) -> bool {
    !value.is_empty() && !is_remote(value) && !value.starts_with(SERVICE_CONTEXT)
}

/// Whether a context is a URL or a Git repository.
pub(super) fn is_remote(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@") || context.starts_with("github.com/")
}

/// States that the context is the file's directory, before the paths of the file are moved.
pub(super) fn add_default_context(build: &mut Node) {
    if build.get("context").is_none()
        && let Value::Map(entries) = &mut build.value
    {
        entries.push(Entry {
            key: "context".to_owned(),
            at: build.at,
            value: Node::text(build.at, "."),
        });
    }
}

/// Writes `image` and `pull_policy`, and records the build if images are to be built.
pub(super) fn write(
    service: &ComposeService<'_>,
    job: &mut MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let ComposeService { model: whole, name, fields } = service;
    let image = fields.get("image");
    let build = fields.get("build");
    let tag = image_name(service);
    if build.is_some() && is_built(whole, name, &tag) {
        add(service, &[], notes, report);
    } else if build.is_some() {
        let is_named = image.is_some();
        whole.unbuilt.borrow_mut().push(UnbuiltImage {
            job: whole.name_of(name),
            name: tag.clone(),
            is_named,
        });
    }
    if image.is_none() {
        job.text("image", job.position(), tag);
        // An image of that name in a public registry is not this one.
        return job.text("pull_policy", job.position(), "never");
    }
    job.copy("image", image);
    let Some(item) = fields.get("pull_policy").filter(|item| !is_empty(item)) else { return };
    let policy = item.scalar_text();
    let is_period = |text: &str| text.replace('w', "d").parse::<Millis>().is_ok();
    let is_periodic = matches!(&*policy, "daily" | "weekly" | "refresh")
        || policy.strip_prefix("every_").is_some_and(is_period);
    if policy == "build" {
        notes.add(name, "pull_policy: build has no effect: use orch run --build");
    } else if (is_periodic || policy == "always") && build.is_some() && whole.choice.build {
        notes.add(name, "pull_policy has no effect with --build: it would replace the built image");
    } else if is_periodic {
        notes.add(
            name,
            format!(
                "pull_policy: {policy} is taken as always: the registry is asked at each orch run"
            ),
        );
        job.text("pull_policy", item.at(), "always");
    } else {
        job.copy("pull_policy", Some(item));
    }
}

fn image_name(service: &ComposeService<'_>) -> String {
    match service.fields.get("image") {
        Some(image) => image.scalar_text().into_owned(),
        None => format!("{}-{}", service.model.compose_project, service.name).to_lowercase(),
    }
}

/// As Compose builds the images that its engine lacks. A name with a slash belongs to a registry.
fn is_built(model: &ComposeModel<'_>, service: &str, image: &str) -> bool {
    model.choice.build
        || model.choice.cluster.as_ref().is_some_and(|cluster| {
            let in_use = cluster.images_in_use.get(&model.name_of(service));
            cluster.can_push
                && !image.contains('/')
                && !cluster.pushed.contains(&normalized(image))
                && in_use.is_none_or(|names| names.iter().all(|name| name != image))
        })
}

/// Records the build of a service, after those of its contexts. `waiting` are the services whose
/// builds need this one.
fn add(
    service: &ComposeService<'_>,
    waiting: &[&str],
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let ComposeService { model, name, fields } = service;
    let is_known = model.builds.borrow().iter().any(|known| known.service == *name);
    let (Some(item), false) = (fields.get("build"), is_known) else { return };
    let Some(build) = read(service, &item, notes, report) else { return };
    let waiting = [waiting, &[*name]].concat();
    for other in build.service_contexts.values() {
        let node = model.service(other).filter(|node| node.get("build").is_some());
        let problem = match node {
            None => "which has no build; add one, or use docker-image://",
            Some(_) if waiting.contains(&other.as_str()) => "whose build needs this one; remove it",
            Some(node) => {
                let needed = Item { node, path: format!("services.{other}") };
                if let Some(fields) = needed.fields(report, "a map") {
                    add(&ComposeService { model, name: other, fields }, &waiting, notes, report);
                }
                continue;
            }
        };
        item.invalid(report, format!("additional_contexts names the service {other}, {problem}"));
    }
    model.builds.borrow_mut().push(build);
}

fn read(
    service: &ComposeService<'_>,
    item: &Item<'_>,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) -> Option<Build> {
    let fields = item.fields(report, "a directory, or a map")?;
    check(&fields, keys::BUILD, service.name, notes, report);
    let context = text(&fields, "context", report).unwrap_or_default();
    let context = if is_remote(&context) { context } else { service.model.absolute(&context) };
    let mut options = options(&fields, report);
    let dockerfile_inline = text(&fields, "dockerfile_inline", report);
    match text(&fields, "dockerfile", report) {
        Some(_) if dockerfile_inline.is_some() => {
            item.invalid(report, "has dockerfile and dockerfile_inline; keep one")
        }
        Some(file) if is_remote(&context) || file.starts_with('/') => {
            options.push(format!("--file={file}"))
        }
        Some(file) => options.push(format!("--file={context}/{file}")),
        None => {}
    }
    let platforms = list(&fields, "platforms", report);
    match (text(&service.fields, "platform", report).as_ref(), platforms.as_slice()) {
        (Some(platform), _) | (None, [platform]) => options.push(format!("--platform={platform}")),
        (None, []) => {}
        (None, _) => {
            item.invalid(report, "has several platforms; choose one with platform beside build")
        }
    }
    let tags = [vec![image_name(service)], list(&fields, "tags", report)].concat();
    if let Some(problem) = tags.iter().find_map(|tag| image_problem(tag)) {
        item.invalid(report, problem);
    }
    let mut build = Build {
        service: service.name.to_owned(),
        tags,
        options,
        context,
        dockerfile_inline,
        service_contexts: BTreeMap::new(),
        variables: BTreeMap::new(),
    };
    add_paths(service.model, &fields, &mut build, report);
    let secrets =
        fields.get("secrets").and_then(|item| item.list(report, TASK_OPTION_ITEMS_MAX, "a list"));
    for item in secrets.iter().flatten() {
        if let Err(why) = add_secret(service.model, item, &mut build, report) {
            item.invalid(report, why.to_string());
        }
    }
    Some(build)
}

/// Adds `additional_contexts` and `ssh`.
fn add_paths(
    model: &ComposeModel<'_>,
    fields: &Fields<'_>,
    build: &mut Build,
    report: &mut Diagnostics,
) {
    for (key, flag) in [("additional_contexts", "build-context"), ("ssh", "ssh")] {
        let map = fields.get(key).and_then(|item| item.fields(report, "a list of NAME=VALUE"));
        for (name, _, item) in map.iter().flat_map(Fields::each) {
            let value = item.node.as_str().unwrap_or_default();
            if let Some(service) = value.strip_prefix(SERVICE_CONTEXT) {
                build.service_contexts.insert(name.to_owned(), service.to_owned());
            } else if value.is_empty() {
                build.options.push(format!("--{flag}={name}"));
            } else {
                let value = if is_path(value) { model.absolute(value) } else { value.to_owned() };
                build.options.push(format!("--{flag}={name}={value}"));
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum SecretError {
    #[error("names no secret; use a name, or {{ source: NAME }}")]
    NoName,
    #[error("{0} is not defined; add it under secrets, next to services")]
    Undefined(String),
    #[error("variable {0} is not set; set it for the build")]
    Unset(String),
    #[error("{0} is not on this machine; give it file or environment")]
    Elsewhere(String),
}

/// Adds a secret of the build. Only the builder gets its value.
fn add_secret(
    model: &ComposeModel<'_>,
    item: &Item<'_>,
    build: &mut Build,
    report: &Diagnostics,
) -> Result<(), SecretError> {
    let source = item.node.get("source").unwrap_or(item.node).as_str();
    let source = source.ok_or(SecretError::NoName)?;
    let id = item.node.get("target").and_then(Node::as_str).unwrap_or(source);
    let declared = model.declared("secrets", source, report);
    let declared = declared.ok_or_else(|| SecretError::Undefined(source.to_owned()))?;
    let text = |key| declared.get(key).and_then(Node::as_str);
    let from = match (text("file"), text("environment")) {
        (Some(path), _) => format!("src={}", model.absolute(path)),
        (None, Some(name)) => {
            let value = report.loader.as_ref().and_then(|loader| loader.variable(name));
            let value = value.ok_or_else(|| SecretError::Unset(name.to_owned()))?;
            build.variables.insert(name.to_owned(), SecretValue(value.into_bytes()));
            format!("env={name}")
        }
        (None, None) => return Err(SecretError::Elsewhere(source.to_owned())),
    };
    build.options.push(format!("--secret={},{}", csv_field(format!("id={id}")), csv_field(from)));
    Ok(())
}

fn csv_field(text: String) -> String {
    if text.contains([',', '"']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

/// The keys that are an option each.
fn options(fields: &Fields<'_>, report: &mut Diagnostics) -> Vec<String> {
    let mut options = Vec::new();
    for (key, flag) in [("target", "target"), ("network", "network"), ("shm_size", "shm-size")] {
        options.extend(text(fields, key, report).map(|value| format!("--{flag}={value}")));
    }
    for (key, flag) in [("no_cache", "no-cache"), ("pull", "pull")] {
        if fields.get(key).and_then(|item| item.boolean(report)) == Some(true) {
            options.push(format!("--{flag}"));
        }
    }
    for (key, flag) in [("cache_from", "cache-from"), ("cache_to", "cache-to")] {
        options.extend(list(fields, key, report).iter().map(|cache| format!("--{flag}={cache}")));
    }
    for host in list(fields, "extra_hosts", report) {
        options.push(format!("--add-host={}", host.replacen('=', ":", 1)));
    }
    for (key, flag) in [("args", "build-arg"), ("labels", "label"), ("ulimits", "ulimit")] {
        let map = fields.get(key).and_then(|item| item.fields(report, "a map"));
        for (name, _, item) in map.iter().flat_map(Fields::each) {
            let limits = ["soft", "hard"].map(|key| item.node.get(key).and_then(Node::as_str));
            let value = match (key, &item.node.value, limits) {
                // The default of the Dockerfile applies.
                ("args", Value::Null, _) => None,
                ("labels", Value::Null, _) => Some(String::new()),
                ("ulimits", _, [Some(soft), Some(hard)]) => Some(format!("{soft}:{hard}")),
                _ => item.text(report, "a string"),
            };
            options.extend(value.map(|value| format!("--{flag}={name}={value}")));
        }
    }
    options
}

fn text(fields: &Fields<'_>, key: &str, report: &mut Diagnostics) -> Option<String> {
    fields.get(key)?.text(report, "a string").filter(|text| !text.is_empty())
}

fn list(fields: &Fields<'_>, key: &str, report: &mut Diagnostics) -> Vec<String> {
    let items = fields.get(key).and_then(|item| item.list(report, TASK_OPTION_ITEMS_MAX, "a list"));
    items.iter().flatten().filter_map(|item| item.text(report, "a string")).collect()
}
