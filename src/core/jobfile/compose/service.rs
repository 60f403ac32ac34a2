//! Writes a service as a job of a job file, in the tree that the job-file reader takes: each value
//! keeps its position in the user's own file.
//!
//! The folder also has `command`, `deploy`, `environment`, `links`, `ports` and `restart`.

pub(crate) mod command;
mod deploy;
mod environment;
pub(crate) mod links;
mod ports;
mod restart;

use super::application::ComposeModel;
use super::keys::{self, ServiceNotes, check};
use super::load::merge::as_map;
use super::{build, extension, network, send, storage};
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::volumes::directory::SEND_FILES_LABEL;
use crate::syntax::reader::{Diagnostics, Fields, Item};
use crate::syntax::tree::{Entry, Node, Position, Value};
use crate::tasks::options;

/// Keys that mean the same in a job file, in the same forms, besides options.
const PASSTHROUGH_KEYS: [&str; 12] = [
    "tmpfs",
    "network_mode",
    "user",
    "working_dir",
    "stop_grace_period",
    "stop_signal",
    "read_only",
    "cap_add",
    "cap_drop",
    "cpus",
    "mem_limit",
    "mem_reservation",
];

/// A service, with the files that it refers to.
pub(super) struct ComposeService<'s> {
    pub(super) model: &'s ComposeModel<'s>,
    pub(super) name: &'s str,
    pub(super) fields: Fields<'s>,
}

/// A map that is being written.
#[derive(Debug)]
pub(super) struct MapBuilder {
    at: Position,
    entries: Vec<Entry>,
}

impl MapBuilder {
    pub(super) fn at(at: Position) -> Self {
        Self { at, entries: Vec::new() }
    }

    pub(super) fn put(&mut self, key: &str, value: Node) {
        self.entries.push(Entry { key: key.to_owned(), at: value.at, value });
    }

    pub(super) fn text(&mut self, key: &str, at: Position, text: impl Into<String>) {
        self.put(key, Node::text(at, text));
    }

    /// Puts what another map has under this key.
    pub(super) fn copy(&mut self, key: &str, from: Option<Item<'_>>) {
        if let Some(item) = from {
            self.put(key, item.node.clone());
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.entries.retain(|entry| entry.key != key);
    }

    pub(super) fn position(&self) -> Position {
        self.at
    }

    pub(super) fn get(&self, key: &str) -> Option<&Node> {
        self.entries.iter().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.entries.iter().any(|entry| entry.key == key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn node(self) -> Node {
        Node::new(self.at, Value::Map(self.entries))
    }
}

/// The job of a service; none if there is nothing to run.
pub(super) fn job(
    model: &ComposeModel<'_>,
    entry: &Entry,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) -> Option<Node> {
    let name = entry.key.as_str();
    let item = Item { node: &entry.value, path: format!("services.{name}") };
    let fields = item.fields(report, "a map, for example { image: nginx:1.27 }")?;
    check(&fields, &keys::SERVICE, name, notes, report);
    if fields.get("image").or(fields.get("build")).is_none() {
        fields.missing(report, "image", "set the image to run, or build");
        return None;
    }
    let mut job = MapBuilder::at(entry.at);
    job.text("job", entry.at, model.name_of(name));
    let service = ComposeService { model, name, fields };
    let fields = &service.fields;
    for key in PASSTHROUGH_KEYS.into_iter().chain(options::in_compose().map(|(name, _)| name)) {
        job.copy(key, fields.get(key).filter(|item| !is_empty(item)));
    }
    build::write(&service, &mut job, notes, report);
    command::write(&service, &mut job, report);
    environment::write(&service, &mut job, report);
    environment::note_numbers(&service, notes);
    job.text("legacy_environment", entry.at, "compose");
    healthcheck(&service, &mut job);
    labels(&service, &mut job);
    depends_on(&service, &mut job, report);
    deploy::write(&service, &mut job, notes, report);
    network::write(&service, &mut job, notes, report);
    let mut config = MapBuilder::at(job.position());
    storage::volumes(&service, &mut job, &mut config, notes, report);
    storage::files(&service, &mut job, config, notes, report);
    extension::write(&service, &mut job, report);
    Some(job.node())
}

fn is_true(node: &Node) -> bool {
    node.compose_boolean() == Some(true)
}

/// Whether a value is an empty text, mostly from a variable that is not set.
pub(super) fn is_empty(item: &Item<'_>) -> bool {
    matches!(&item.node.value, Value::Text(text) if text.is_empty())
}

/// Without a test, Compose has the engine run the image's own check with other times.
fn healthcheck(service: &ComposeService<'_>, job: &mut MapBuilder) {
    let Some(item) = service.fields.get("healthcheck") else { return };
    let is_off = item.node.get("disable").is_some_and(is_true);
    if item.node.get("test").is_some() || is_off || !matches!(item.node.value, Value::Map(_)) {
        return job.copy("healthcheck", Some(item));
    }
    let mut check = MapBuilder::at(item.at());
    check
        .entries
        .extend(item.node.entries().iter().filter(|entry| entry.key != "disable").cloned());
    check.put("image", Node::new(item.at(), Value::Bool(true)));
    job.put("healthcheck", check.node());
}

/// Writes those of the service and of `deploy`: a job has both.
fn labels(service: &ComposeService<'_>, job: &mut MapBuilder) {
    let ComposeService { name, fields, .. } = service;
    let at = job.position();
    let mut labels = MapBuilder::at(at);
    let own = fields.get("labels").map(|item| as_map(item.node.clone()));
    let of_deploy = fields.get("deploy").and_then(|deploy| deploy.node.get("labels").cloned());
    let of_deploy = of_deploy.map(as_map);
    let is_map = |node: &Node| matches!(node.value, Value::Map(_));
    if let Some(strange) = own.iter().chain(&of_deploy).find(|node| !is_map(node)) {
        // The reader says what is wrong.
        return job.put("labels", strange.clone());
    }
    for entry in of_deploy.iter().chain(&own).flat_map(Node::entries) {
        labels.entries.retain(|known| known.key != entry.key);
        labels.entries.push(entry.clone());
    }
    labels.text(COMPOSE_SERVICE_LABEL, at, *name);
    let volumes = fields.get("volumes").map(|item| item.node);
    if service.model.directory_volumes.is_some() && send::has_paths(volumes) {
        labels.text(SEND_FILES_LABEL, at, "send");
    }
    job.put("labels", labels.node());
}

fn depends_on(service: &ComposeService<'_>, job: &mut MapBuilder, report: &mut Diagnostics) {
    let ComposeService { model, name, fields } = service;
    let mut needed = MapBuilder::at(job.position());
    if let Some((links, targets)) = fields.get("links").zip(model.links.needs.get(*name)) {
        for target in targets {
            let mut how = MapBuilder::at(links.at());
            how.text("condition", links.at(), "service_started");
            how.put("restart", Node::new(links.at(), Value::Bool(true)));
            needed.put(&model.name_of(target), how.node());
        }
    }
    let Some(item) = fields.get("depends_on") else {
        if !needed.is_empty() {
            job.put("depends_on", needed.node());
        }
        return;
    };
    let list = as_map(item.node.clone());
    needed.at = item.at();
    for entry in list.entries() {
        let optional = entry.value.get("required").is_some_and(|required| !is_true(required));
        if !model.is_active(&entry.key) {
            if !optional {
                let message = if model.has(&entry.key) {
                    "is in a profile that is not active; add --profile, or required: false"
                } else {
                    "is not a service of this file"
                };
                let field = format!("{}.{}", item.path, entry.key);
                report.add(entry.at, &field, message);
            }
            continue;
        }
        if model.service(&entry.key).and_then(|it| it.get("x-orch")?.get("trigger")).is_some() {
            let message = "has a trigger, and so is never up; remove it here";
            report.add(entry.at, &format!("{}.{}", item.path, entry.key), message);
        }
        let value = entry.value.clone();
        needed.entries.push(Entry { key: model.name_of(&entry.key), at: entry.at, value });
    }
    if matches!(list.value, Value::Map(_)) {
        job.put("depends_on", needed.node());
    } else {
        job.put("depends_on", list);
    }
}
