//! Networks, the names in them, and which services have to run on one node.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::application::ComposeModel;
use super::keys::{self, ServiceNotes, check};
use super::load::merge::as_map;
use super::load::texts;
use super::service::{ComposeService, MapBuilder, is_empty};
use super::{normalize_name, spread};
use crate::keys as job_keys;
use crate::limits::{NAME_CHARS_MAX, TASK_OPTION_ITEMS_MAX};
use crate::syntax::reader::{Diagnostics, Item};
use crate::syntax::tree::{Entry, Node, Value};

/// The network of services that name none.
const DEFAULT: &str = "default";

/// The networks of a service, with its settings for each; none if it has a mode instead.
fn networks_of(service: &Node) -> Vec<Entry> {
    if service.get("network_mode").is_some_and(|mode| !matches!(mode.value, Value::Null)) {
        return Vec::new();
    }
    let own = service.get("networks").map(|node| as_map(node.clone()));
    let own: Vec<Entry> = own.map(|own| own.entries().to_vec()).unwrap_or_default();
    if !own.is_empty() {
        return own;
    }
    let at = service.at;
    vec![Entry { key: DEFAULT.to_owned(), at, value: Node::new(at, Value::Null) }]
}

/// The sources of a service's data: named volumes and relative paths.
fn volumes_of(service: &Node) -> Vec<String> {
    let Some(Value::List(items)) = service.get("volumes").map(|node| &node.value) else {
        return Vec::new();
    };
    let source = |item: &Node| match &item.value {
        Value::Text(text) => text.split_once(':').map(|(source, _)| source.to_owned()),
        _ => item.get("source").and_then(|source| texts(source).pop()),
    };
    // Relative paths are data of the application too, others mostly parts of the host.
    let is_named = |name: &String| !name.is_empty() && !name.starts_with(['/', '~']);
    items.iter().filter_map(source).filter(is_named).collect()
}

/// The group of each service that shares a network or a volume with another one. Replicas of one
/// service alone only share a volume. Cluster networks don't count.
pub(super) fn groups(
    model: &ComposeModel<'_>,
    services: &[&Entry],
    notes: &mut ServiceNotes,
) -> BTreeMap<String, String> {
    let external = model.external_networks();
    let mut data = model.spread.then(|| spread::data_sources(model, services));
    // Each group with what its services share.
    let mut groups: Vec<(BTreeSet<String>, BTreeSet<String>)> = Vec::new();
    for service in services {
        let is_global = service.value.get("deploy").and_then(|deploy| deploy.get("mode"));
        if is_global.is_some_and(|mode| texts(mode).iter().any(|mode| mode.starts_with("global"))) {
            continue;
        }
        let networks = networks_of(&service.value).into_iter().map(|network| network.key);
        let networks = networks.filter(|key| !model.spread || external.contains(key.as_str()));
        let mut volumes = match &mut data {
            Some(data) => data.remove(&service.key).unwrap_or_default(),
            None => volumes_of(&service.value),
        };
        if let Some(directories) = &model.directory_volumes {
            volumes.retain(|source| !source.starts_with('.'));
            volumes.extend(directories.of_service(model, &service.value));
        }
        let volumes = volumes.into_iter().map(|volume| format!("volume {volume}"));
        let mut shared: BTreeSet<String> = networks.chain(volumes).collect();
        let mut members = BTreeSet::from([service.key.clone()]);
        let (same, others) = groups.into_iter().partition(|(_, known)| !known.is_disjoint(&shared));
        groups = others;
        for (known, also) in same {
            members.extend(known);
            shared.extend(also);
        }
        groups.push((members, shared));
    }
    let mut of = BTreeMap::new();
    for (members, shared) in groups {
        let has_volume = shared.iter().any(|what| what.starts_with("volume "));
        if members.len() <= 1 && !has_volume {
            continue;
        }
        // A network says more than a volume.
        let first =
            shared.into_iter().min_by_key(|what| (what.starts_with("volume "), what.clone()));
        let Some(first) = first else { continue };
        if members.len() > 1 {
            let names: Vec<&str> = members.iter().map(String::as_str).collect();
            let what = if first.starts_with("volume ") {
                first.clone()
            } else {
                format!("network {first}")
            };
            notes.add("", format!("{} run on one node: they share {what}", names.join(", ")));
        }
        // Long paths differ at their ends.
        let name = model.name_of(&first);
        let name = name[name.len().saturating_sub(NAME_CHARS_MAX)..].trim_start_matches('-');
        of.extend(members.into_iter().map(|member| (member, name.to_owned())));
    }
    of
}

/// The names of the networks that would otherwise have the same as another: `a_b` beside `a-b`. The
/// first in the file keeps it, so that a network that is appended takes none that is deployed.
pub(super) fn distinct_names(
    declared: &[Entry],
    services: &[Entry],
    notes: &mut ServiceNotes,
) -> BTreeMap<String, String> {
    let joined = services.iter().flat_map(|service| networks_of(&service.value));
    let joined: BTreeSet<String> = joined.map(|network| network.key).collect();
    let mut declared: Vec<&Entry> = declared.iter().filter(|one| one.key != DEFAULT).collect();
    // The engine knows these by another name than their key.
    declared.sort_by_key(|one| given_name(&one.value).is_some() || is_external(&one.value));
    let keys = std::iter::once(DEFAULT).chain(declared.iter().map(|one| one.key.as_str()));
    let mut taken = BTreeMap::new();
    let mut names = BTreeMap::new();
    for key in keys.filter(|key| joined.contains(*key)) {
        let first = *taken.entry(normalize_name(key)).or_insert(key);
        if first != key {
            let name = suffixed_name(key);
            notes.add("", format!("network {key} is named {name}, to differ from {first}"));
            names.insert(key.to_owned(), name);
        }
    }
    names
}

fn suffixed_name(key: &str) -> String {
    let name = normalize_name(key);
    let suffix = format!("-{:08x}", xxh3_64(key.as_bytes()) as u32);
    name[..name.len().min(NAME_CHARS_MAX - suffix.len())].to_owned() + &suffix
}

/// The names that a service's networks have with another order of the file, each with its name in
/// this one. Names that the service has anyway are left out.
pub(super) fn reordered_names(
    model: &ComposeModel<'_>,
    service: &Node,
) -> BTreeMap<String, String> {
    let names_of = |Entry { key, .. }: Entry| match model.network_names.get(&key) {
        Some(suffixed) => (model.name_of(&key), model.name_of(suffixed)),
        None => (model.name_of(&suffixed_name(&key)), model.name_of(&key)),
    };
    let names: Vec<_> = networks_of(service).into_iter().map(names_of).collect();
    let own: BTreeSet<String> = names.iter().map(|(_, name)| name.clone()).collect();
    names.into_iter().filter(|(other, _)| !own.contains(other)).collect()
}

/// Whether a network or secret exists outside the files.
pub(super) fn is_external(declared: &Node) -> bool {
    declared.get("external").is_some_and(|node| {
        matches!(node.value, Value::Map(_)) || node.compose_boolean() == Some(true)
    })
}

pub(super) fn write(
    service: &ComposeService<'_>,
    job: &mut MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    let ComposeService { model: whole, name, fields } = service;
    let given = fields.get("networks");
    let is_wrong = |item: &Item<'_>| {
        let strange = !matches!(as_map(item.node.clone()).value, Value::Map(_));
        let mode = fields.get("network_mode").is_some();
        strange || mode
    };
    if let Some(item) = given.filter(is_wrong) {
        // The reader says what is wrong.
        return job.copy("networks", Some(item));
    }
    let Some(service) = whole.service(name) else { return };
    let joined = networks_of(service);
    // Before each is searched among all that are declared.
    if joined.len() > TASK_OPTION_ITEMS_MAX {
        let count = joined.len();
        let message = format!("{count} networks exceed the maximum of {TASK_OPTION_ITEMS_MAX}");
        return report.add(service.at, &format!("services.{name}.networks"), message);
    }
    let mut also: BTreeSet<String> = whole.links.aliases.get(*name).cloned().unwrap_or_default();
    also.extend(service.get("container_name").map(texts).unwrap_or_default());
    if whole.name_of(name) != *name {
        also.insert((*name).to_owned());
    }
    let mut networks = MapBuilder::at(service.at);
    let mut has_cluster = false;
    let repeated = also.iter().map(|alias| Node::text(service.at, alias).cost()).sum();
    for Entry { key, at, value } in joined {
        if report.spend(at, &format!("services.{name}.networks"), repeated).is_none() {
            return;
        }
        let declared = whole.declared("networks", &key, report);
        if declared.is_none() && key != DEFAULT {
            let message =
                format!("network {key} is not defined; add it under networks, next to services");
            report.add(at, &format!("services.{name}.networks"), message);
            continue;
        }
        let mut network = MapBuilder::at(at);
        if let Some(declared) = declared {
            settings(&key, declared, whole.spread, &mut network, notes, report);
        }
        let is_cluster = whole.spread && !network.has("external");
        if is_cluster {
            has_cluster = true;
            network.text("scope", at, "cluster");
            // An alias alone would not do: some programs name their data after the host.
            if let Some(item) = fields.get("hostname")
                && job.has("hostname")
            {
                item.invalid(report, "is not possible with spread; use the network's aliases");
                job.remove("hostname");
            }
            let has_servers = |item: &Item<'_>| texts(item.node).iter().any(|one| !one.is_empty());
            if let Some(dns) = fields.get("dns").filter(has_servers) {
                spread::refuse(
                    &dns,
                    "only the agent's DNS server has the names of services",
                    report,
                );
            }
        }
        let own = Item { node: &value, path: format!("services.{name}.networks.{key}") };
        let mut aliases = also.clone();
        if !matches!(value.value, Value::Null)
            && let Some(map) = own.fields(report, "a map, for example { aliases: [ db ] }")
        {
            check(&map, keys::MEMBER, name, notes, report);
            if let Some(address) = map.get("ipv4_address").filter(|item| !is_empty(item)) {
                if is_cluster {
                    spread::refuse(&address, "the cluster chooses the addresses", report);
                } else {
                    network.copy("address", Some(address));
                }
            }
            aliases.extend(map.get("aliases").map(|item| texts(item.node)).unwrap_or_default());
        }
        if !aliases.is_empty() {
            let aliases = aliases.into_iter().map(|alias| Node::text(at, alias)).collect();
            network.put("aliases", Node::new(at, Value::List(aliases)));
        }
        networks.put(&whole.name_of(whole.network_names.get(&key).unwrap_or(&key)), network.node());
    }
    if let Some(node) = service.get("deploy").and_then(|deploy| deploy.get("endpoint_mode")) {
        if !matches!(node.as_str(), Some("vip" | "dnsrr")) {
            let field = format!("services.{name}.deploy.endpoint_mode");
            report.add(node.at, &field, "is not a valid value; use vip or dnsrr");
        } else if has_cluster {
            job.put("endpoint_mode", node.clone());
        } else {
            notes.add(name, "endpoint_mode has an effect only with spread");
        }
    }
    if !networks.is_empty() {
        job.put("networks", networks.node());
    }
}

/// The name that something has outside the file, if it is external.
pub(super) fn external(key: &str, declared: &Item<'_>, report: &mut Diagnostics) -> Option<String> {
    let node = declared.node.get("external")?;
    let is_external = match &node.value {
        Value::Null => false,
        // The older form, with the name in it.
        Value::Map(_) => true,
        _ => Item { node, path: format!("{}.external", declared.path) }.boolean(report)?,
    };
    is_external.then(|| given_name(node).or(given_name(declared.node)).unwrap_or(key).to_owned())
}

/// The `name` of a network, volume or secret.
pub(super) fn given_name(declared: &Node) -> Option<&str> {
    declared.get("name")?.as_str().filter(|name| !name.is_empty())
}

/// Writes the settings for creating a network.
fn settings(
    key: &str,
    declared: &Node,
    is_spread: bool,
    network: &mut MapBuilder,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    if matches!(declared.value, Value::Null) {
        return;
    }
    let item = Item { node: declared, path: format!("networks.{key}") };
    let Some(fields) = item.fields(report, "a map, for example { internal: true }") else { return };
    check(&fields, keys::NETWORK, "", notes, report);
    if let Some(name) = external(key, &item, report) {
        return network.text("external", declared.at, name);
    }
    if let Some(driver) = fields.get("driver").filter(|driver| !is_empty(driver)) {
        let text = driver.scalar_text();
        if text == "overlay" && !is_spread {
            let what = format!("network {key} has driver: overlay, but stays within a node");
            notes.add("", format!("{what}; add --spread to span hosts"));
        }
        if !matches!(&*text, "bridge" | "overlay" | "default") {
            let message = format!(
                "{text:?} is not possible; make the network on the node with docker network create, \
                 and set external: true"
            );
            driver.invalid(report, message);
        }
    }
    if is_spread {
        return spread::check_network(declared, &fields, notes, report);
    }
    network.copy("name", fields.get("name").filter(|name| !is_empty(name)));
    network.copy("internal", fields.get("internal"));
    network.copy("ipv6", fields.get("enable_ipv6"));
    network.copy("driver_opts", fields.get("driver_opts"));
    let Some(ipam) = fields.get("ipam").and_then(|item| item.fields(report, "a map")) else {
        return;
    };
    ipam.check_keys(
        report,
        &[job_keys::key("driver", "default"), job_keys::key("config", "subnets")],
        &[],
    );
    network.copy("subnets", ipam.get("config"));
}
