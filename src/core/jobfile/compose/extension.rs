//! `x-orch`. Of a service: keys of a job file, which are merged into the job that it has become. At
//! the top of a file: flags of `orch run`. Of a mount: `writers`.

use super::load::merge::merged;
use super::service::{ComposeService, MapBuilder};
use crate::keys;
use crate::model::values::problem::nearest;
use crate::syntax::reader::{Diagnostics, Fields, Item};
use crate::syntax::tree::{Entry, Node, Value};

/// Keys of a job file that a service takes. Most others have a key in Compose, from which names,
/// groups and the job's type follow.
const KEYS: [&str; 26] = [
    "expose",
    "autoscale",
    "update",
    "placement",
    "priority",
    "resources",
    "healthcheck",
    "readiness",
    "metrics",
    "logs",
    "environment",
    "identity",
    "registry",
    "fetch",
    "scratch",
    "reschedule",
    "disconnect",
    "shutdown_delay",
    "publish_not_ready",
    "endpoint_mode",
    "replicas_owner",
    "timeout",
    "retries",
    "trigger",
    "retry_delay",
    "on_failure",
];

/// The flags at the top of a file.
#[derive(Default)]
pub(super) struct TopFlags {
    pub(super) spread: Option<bool>,
    pub(super) atomic: Option<bool>,
    pub(super) send_files: bool,
}

pub(super) fn top_flags(top: &Fields<'_>, report: &mut Diagnostics) -> TopFlags {
    let Some(extension) = top.get("x-orch") else { return TopFlags::default() };
    let fields = extension.fields(report, "a map, for example { spread: true }");
    for (key, at, item) in fields.iter().flat_map(Fields::each) {
        if !["spread", "atomic", "files"].contains(&key) {
            let problem = "is not a key for the whole file; use spread, atomic or files, and keep \
                           YAML anchors under another key, such as x-shared";
            report.add(at, &item.path, problem);
        }
    }
    let files = extension.node.get("files");
    let send_files = files.and_then(Node::as_str) == Some("send");
    if let Some(node) = files.filter(|node| node.as_str().is_some_and(|text| text != "send")) {
        report.add(node.at, "x-orch.files", "is not a valid value; use send, or remove it");
    }
    let mut is_set = |key: &str| {
        let item = extension.node.get(key).map(|node| Item { node, path: format!("x-orch.{key}") });
        item.and_then(|item| item.boolean(report))
    };
    TopFlags { spread: is_set("spread"), atomic: is_set("atomic"), send_files }
}

pub(super) fn get<'s>(service: &ComposeService<'s>, key: &str) -> Option<&'s Node> {
    service.fields.get("x-orch")?.node.get(key)
}

pub(super) fn write(service: &ComposeService<'_>, job: &mut MapBuilder, report: &mut Diagnostics) {
    let Some(extension) = service.fields.get("x-orch") else { return };
    let fields = extension.fields(report, "a map, for example { priority: 80 }");
    for (key, at, item) in fields.iter().flat_map(Fields::each) {
        if !KEYS.contains(&key) {
            report.add(at, &item.path, format!("is not a key of x-orch; {}", remedy(key)));
            continue;
        }
        let mut value = item.node.clone();
        match key {
            "expose" => value.entries_mut().iter_mut().for_each(|port| name_port(port, job)),
            "environment" => value = super::load::merge::as_map(value),
            _ => {}
        }
        merge_into(job, key, value);
    }
}

/// Sets `writers` of a mount, which takes precedence over that of its volume, and `disposable` of
/// one without a volume of its own. `is_plain`: it mounts a named volume without a driver.
pub(super) fn write_mount(
    item: &Item<'_>,
    mount: &mut MapBuilder,
    is_plain: bool,
    report: &mut Diagnostics,
) {
    let node = mount.get("x-orch").filter(|node| !matches!(node.value, Value::Null));
    let Some(node) = node.cloned() else { return };
    let extension = Item { node: &node, path: format!("{}.x-orch", item.path) };
    let fields = extension.fields(report, "a map, for example { writers: many }");
    for (key, _, item) in fields.iter().flat_map(Fields::each) {
        let problem = match (key, item.node.as_str()) {
            ("writers", _) if !is_plain => {
                "applies to named volumes without a driver only; remove it"
            }
            ("writers", Some("one" | "many" | "exclusive")) => {
                mount.remove(key);
                mount.put(key, item.node.clone());
                continue;
            }
            ("disposable", _) if !is_plain => {
                mount.put(key, item.node.clone());
                continue;
            }
            ("writers", _) => "is not a valid value; use one, many or exclusive",
            ("disposable" | "per_replica" | "move", _) => {
                "has no effect on a mount; set it for the volume, next to services"
            }
            _ => "is not a key of a mount; use writers or disposable",
        };
        item.invalid(report, problem);
    }
}

/// Refuses each `x-orch` at or below `path` that nothing reads.
pub(super) fn refuse_misplaced<'n>(
    node: &'n Node,
    path: &mut Vec<&'n str>,
    report: &mut Diagnostics,
) {
    if let Value::List(items) = &node.value {
        return items.iter().for_each(|item| refuse_misplaced(item, path, report));
    }
    for Entry { key, value, at, .. } in node.entries() {
        let is_read = matches!(
            path.as_slice(),
            [] | ["services" | "volumes", _] | ["services", _, "volumes"]
        );
        let first = key.split('.').next().unwrap_or_default();
        let place = || [path.as_slice(), &[key.as_str()]].concat().join(".");
        if is_read && key != "x-orch" && first.eq_ignore_ascii_case("x-orch") {
            report.add(*at, &place(), "has no effect; write x-orch: { KEY: VALUE }");
        } else if !is_read && key == "x-orch" && matches!(value.value, Value::Map(_)) {
            // With a text as its value, it is the name of a variable, a label or an option.
            let problem = "has no effect here; move it to the top of the file, or into a service, \
                           a mount or a volume";
            report.add(*at, &place(), problem);
        } else if !key.starts_with("x-") {
            path.push(key);
            refuse_misplaced(value, path, report);
            path.pop();
        }
    }
}

fn remedy(key: &str) -> String {
    if key.starts_with("backup") {
        "save the project's volumes with: orch backup put".to_owned()
    } else if keys::names(keys::JOB).chain(keys::names(&keys::TASK)).any(|known| known == key) {
        "use Compose's own key, or a job file".to_owned()
    } else if let Some(near) = nearest(key, KEYS) {
        format!("did you mean {near:?}?")
    } else {
        format!("valid keys: {}", KEYS.join(", "))
    }
}

fn merge_into(job: &mut MapBuilder, key: &str, mut value: Node) {
    if let Some(earlier) = job.get(key).cloned() {
        job.remove(key);
        value = merged(key, earlier, value);
    }
    job.put(key, value);
}

/// Replaces the number of a container's port by its name, and adds the port if the job lacks it.
fn name_port(exposed: &mut Entry, job: &mut MapBuilder) {
    if exposed.key.parse::<u16>().is_err() {
        return;
    }
    let has = |port: &Entry, key, text| port.value.get(key).and_then(Node::as_str) == Some(text);
    let protocol = exposed.value.get("mode").and_then(Node::as_str).filter(|mode| *mode == "udp");
    let number = exposed.key.clone();
    let suffix = protocol.map_or("", |_| "-udp");
    let protocol = protocol.unwrap_or("tcp");
    let mut ports = job.get("ports").into_iter().flat_map(Node::entries);
    let known =
        ports.find(|port| has(port, "container", &number) && has(port, "protocol", protocol));
    if let Some(port) = known {
        return exposed.key.clone_from(&port.key);
    }
    exposed.key = format!("port-{number}{suffix}");
    let is_on_host = job.get("network_mode").and_then(Node::as_str) == Some("host");
    let host = if is_on_host { format!("{number}:") } else { String::new() };
    let mut added = MapBuilder::at(exposed.at);
    added.text(&exposed.key, exposed.at, format!("{host}{number}/{protocol}"));
    merge_into(job, "ports", added.node());
}
