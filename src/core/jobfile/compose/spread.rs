//! `--spread`: the networks of an application become cluster networks, so that only shared data and
//! external networks keep services on one node.

use std::collections::{BTreeMap, BTreeSet};

use super::application::ComposeModel;
use super::keys::ServiceNotes;
use super::network::is_external;
use crate::syntax::reader::{Diagnostics, Fields, Item};
use crate::syntax::tree::{Entry, Node, Value};

/// Paths that each host has for itself, and that hold no data of an application.
const SYSTEM_PATHS: [&str; 8] = [
    "/dev",
    "/proc",
    "/sys",
    "/lib/modules",
    "/etc/localtime",
    "/etc/timezone",
    "/run/docker.sock",
    "/var/run/docker.sock",
];
/// Keys of a network by which other containers of its node join it.
const JOINED_FROM_OUTSIDE: [&str; 2] = ["name", "attachable"];
/// Levels of a path in which a mounted parent is searched.
const PARENT_LEVELS: usize = 32;

/// Refuses a key that cluster networks can't honour.
pub(super) fn refuse(item: &Item<'_>, why: &str, report: &mut Diagnostics) {
    item.invalid(report, format!("is not possible with spread: {why}; remove one of them"));
}

/// The keys of a declared network that a cluster network can't honour, each with the reason.
fn refused_keys(network: &Node) -> Vec<(&'static str, &'static str)> {
    let is_true = |key| network.get(key).and_then(Node::compose_boolean) == Some(true);
    let entries = |key| network.get(key).map(Node::entries).unwrap_or_default().iter();
    let is_default = |one: &Entry| one.key == "driver" && one.value.as_str() == Some("default");
    let all = [
        ("internal", is_true("internal"), "members of a cluster network can reach the outside"),
        ("enable_ipv6", is_true("enable_ipv6"), "cluster networks have only IPv4"),
        ("ipam", !entries("ipam").all(is_default), "addresses come from the cluster's range"),
        // Cluster networks are always encrypted.
        (
            "driver_opts",
            entries("driver_opts").any(|one| one.key != "encrypted"),
            "the only option of cluster networks is encrypted",
        ),
    ];
    all.into_iter().filter(|(_, is_set, _)| *is_set).map(|(key, _, why)| (key, why)).collect()
}

/// Checks the settings of a network that becomes a cluster network.
pub(super) fn check_network(
    declared: &Node,
    fields: &Fields<'_>,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    for (key, why) in refused_keys(declared) {
        fields.get(key).iter().for_each(|item| refuse(item, why, report));
    }
    for key in JOINED_FROM_OUTSIDE.into_iter().filter(|key| fields.get(key).is_some()) {
        notes.add(
            "",
            format!("with spread, only the project's jobs can join a network, despite {key}"),
        );
    }
}

/// Whether an application works on cluster networks as it does on one node.
pub(super) fn is_possible(services: &[Entry], networks: &[Entry]) -> bool {
    let is_set = |node: &Node| match &node.value {
        Value::Null => false,
        Value::List(items) => items.iter().any(|item| item.as_str() != Some("")),
        _ => node.as_str() != Some(""),
    };
    let needs_node = |service: &Node| {
        let joined = service.get("networks").map(Node::entries).unwrap_or_default();
        ["ports", "hostname", "dns"].iter().any(|key| service.get(key).is_some_and(is_set))
            || service.get("network_mode").and_then(Node::as_str) == Some("host")
            || joined.iter().any(|one| one.value.get("ipv4_address").is_some_and(is_set))
    };
    let is_of_node = |network: &Node| {
        !is_external(network)
            && (!refused_keys(network).is_empty()
                || JOINED_FROM_OUTSIDE.iter().any(|key| network.get(key).is_some()))
    };
    !services.iter().any(|one| needs_node(&one.value))
        && !networks.iter().any(|one| is_of_node(&one.value))
}

/// A named volume or an absolute path, as a service mounts it.
struct DataMount {
    source: String,
    /// Whether its contents can differ between nodes because of this mount.
    has_state: bool,
}

fn data_mount(model: &ComposeModel<'_>, item: &Node) -> Option<DataMount> {
    let (source, read_only) = match item.as_str() {
        Some(text) => {
            let (source, rest) = text.split_once(':')?;
            (source, rest.split([':', ',']).skip(1).any(|option| option == "ro"))
        }
        None => (
            item.get("source")?.as_str().filter(|source| !source.is_empty())?,
            item.get("read_only").and_then(Node::compose_boolean) == Some(true),
        ),
    };
    let is_bind = item.get("type").and_then(Node::as_str) == Some("bind");
    if !is_bind && !source.starts_with(['/', '.', '~']) {
        return Some(DataMount { source: source.to_owned(), has_state: true });
    }
    if model.directory_volumes.is_some() && !source.starts_with('/') {
        return None;
    }
    let source = model.absolute(source);
    let is_system = source == "/" || prefixes(&source).any(|path| SYSTEM_PATHS.contains(&path));
    (!is_system).then_some(DataMount { source, has_state: !read_only })
}

/// The parents of a path, outermost first, and then the path.
pub(super) fn prefixes(path: &str) -> impl Iterator<Item = &str> {
    let ends = path.match_indices('/').skip(1).take(PARENT_LEVELS);
    ends.map(move |(end, _)| &path[..end]).chain([path])
}

/// The data of each service: named volumes, and the paths that some service writes to. A path
/// counts as the outermost mounted one that contains it.
pub(super) fn data_sources(
    model: &ComposeModel<'_>,
    services: &[&Entry],
) -> BTreeMap<String, Vec<String>> {
    let mut mounts = Vec::new();
    for service in services {
        if let Some(Value::List(items)) = service.value.get("volumes").map(|node| &node.value) {
            let own = items.iter().filter_map(|item| data_mount(model, item));
            mounts.extend(own.map(|mount| (service.key.as_str(), mount)));
        }
    }
    let mounted: BTreeSet<&str> = mounts.iter().map(|(_, mount)| mount.source.as_str()).collect();
    let outermost = |mount: &DataMount| {
        prefixes(&mount.source).find(|path| mounted.contains(*path)).unwrap_or_default().to_owned()
    };
    let written: BTreeSet<String> = mounts
        .iter()
        .filter(|(_, mount)| mount.has_state)
        .map(|(_, mount)| outermost(mount))
        .collect();
    let mut sources: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (service, mount) in &mounts {
        sources
            .entry((*service).to_owned())
            .or_default()
            .extend(written.get(&outermost(mount)).cloned());
    }
    sources
}
