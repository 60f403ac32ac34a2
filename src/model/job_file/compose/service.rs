//! Writes a service as a job of a job file, in the tree that the job-file reader takes: each value
//! keeps its place in the user's own file.

use super::application::Whole;
use super::keys::{self, Notes, check};
use super::merge::as_map;
use super::{build, command, deploy, environment, network, storage};
use crate::model::job_file::reader::{Fields, Item, Report};
use crate::model::job_file::tree::{Entry, Node, Place, Value};

/// The label that says which service a job was.
pub const LABEL: &str = "compose.service";

/// Keys that mean the same in a job file, in the same forms.
const SAME: [&str; 32] = [
    "tmpfs",
    "shm_size",
    "network_mode",
    "user",
    "group_add",
    "working_dir",
    "hostname",
    "extra_hosts",
    "dns",
    "dns_search",
    "dns_opt",
    "logging",
    "stop_grace_period",
    "stop_signal",
    "init",
    "read_only",
    "cap_add",
    "cap_drop",
    "privileged",
    "devices",
    "pid",
    "ipc",
    "sysctls",
    "ulimits",
    "runtime",
    "cpus",
    "cpu_shares",
    "cpuset",
    "mem_limit",
    "mem_reservation",
    "pids_limit",
    "security_opt",
];

/// A service, with the files that it refers to.
pub(super) struct Service<'s> {
    pub(super) whole: &'s Whole<'s>,
    pub(super) name: &'s str,
    pub(super) fields: Fields<'s>,
}

/// A map that is being written.
#[derive(Debug)]
pub(super) struct Writer {
    at: Place,
    entries: Vec<Entry>,
}

impl Writer {
    pub(super) fn at(at: Place) -> Self {
        Self { at, entries: Vec::new() }
    }

    pub(super) fn put(&mut self, key: &str, value: Node) {
        self.entries.push(Entry { key: key.to_owned(), at: value.at, value });
    }

    pub(super) fn text(&mut self, key: &str, at: Place, text: impl Into<String>) {
        self.put(key, Node::text(at, text));
    }

    /// Puts what another map has under this key.
    pub(super) fn copy(&mut self, key: &str, from: Option<Item<'_>>) {
        if let Some(item) = from {
            self.put(key, item.node.clone());
        }
    }

    pub(super) fn place(&self) -> Place {
        self.at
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
    whole: &Whole<'_>,
    entry: &Entry,
    notes: &mut Notes,
    report: &mut Report,
) -> Option<Node> {
    let name = entry.key.as_str();
    let item = Item { node: &entry.value, path: format!("services.{name}") };
    let fields = item.fields(report, "a map, for example { image: nginx:1.27 }")?;
    check(&fields, keys::SERVICE, name, notes, report);
    if fields.get("image").or(fields.get("build")).is_none() {
        fields.missing(report, "image", "set the image to run, or build");
        return None;
    }
    let mut job = Writer::at(entry.at);
    job.text("job", entry.at, whole.name_of(name));
    let service = Service { whole, name, fields };
    let fields = &service.fields;
    for key in SAME {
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
    storage::volumes(&service, &mut job, notes, report);
    storage::files(&service, &mut job, notes, report);
    Some(job.node())
}

fn is_yes(node: &Node) -> bool {
    node.compose_boolean() == Some(true)
}

/// Whether a value is an empty text, mostly from a variable that is not set.
pub(super) fn is_empty(item: &Item<'_>) -> bool {
    matches!(&item.node.value, Value::Text(text) if text.is_empty())
}

/// Without a test, Compose has the engine run the image's own check with other times.
fn healthcheck(service: &Service<'_>, job: &mut Writer) {
    let Some(item) = service.fields.get("healthcheck") else { return };
    let is_off = item.node.get("disable").is_some_and(is_yes);
    if item.node.get("test").is_some() || is_off || !matches!(item.node.value, Value::Map(_)) {
        return job.copy("healthcheck", Some(item));
    }
    let mut check = Writer::at(item.at());
    check
        .entries
        .extend(item.node.entries().iter().filter(|entry| entry.key != "disable").cloned());
    check.put("image", Node::new(item.at(), Value::Bool(true)));
    job.put("healthcheck", check.node());
}

/// Writes those of the service and of `deploy`: a job has both.
fn labels(service: &Service<'_>, job: &mut Writer) {
    let Service { name, fields, .. } = service;
    let at = job.place();
    let mut labels = Writer::at(at);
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
    labels.text(LABEL, at, *name);
    job.put("labels", labels.node());
}

fn depends_on(service: &Service<'_>, job: &mut Writer, report: &mut Report) {
    let Service { whole, fields, .. } = service;
    let Some(item) = fields.get("depends_on") else { return };
    let list = as_map(item.node.clone());
    let mut needed = Writer::at(item.at());
    for entry in list.entries() {
        let optional = entry.value.get("required").is_some_and(|required| !is_yes(required));
        if !whole.is_active(&entry.key) {
            if !optional {
                let message = match whole.has(&entry.key) {
                    true => "is in a profile that is not active; add --profile, or required: false",
                    false => "is not a service of this file",
                };
                let field = format!("{}.{}", item.path, entry.key);
                report.add(entry.at, &field, message);
            }
            continue;
        }
        let value = entry.value.clone();
        needed.entries.push(Entry { key: whole.name_of(&entry.key), at: entry.at, value });
    }
    if matches!(list.value, Value::Map(_)) {
        job.put("depends_on", needed.node());
    } else {
        job.put("depends_on", list);
    }
}
