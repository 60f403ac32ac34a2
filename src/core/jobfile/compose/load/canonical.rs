//! Normalizes the keys of a service that have several forms, so that files can be merged.

use super::merge::{as_map, without_duplicates};
use crate::compose::service::MapBuilder;
use crate::syntax::tree::{Node, Value};
use crate::tasks::options::is_host_name;

/// Lists that can be written as their only item.
const LISTS: [&str; 5] = ["env_file", "dns", "dns_search", "dns_opt", "tmpfs"];

pub(crate) fn service(service: &mut Node) {
    for entry in service.entries_mut() {
        let key = entry.key.as_str();
        let node = &mut entry.value;
        match key {
            "environment" | "labels" | "sysctls" | "networks" => make_map(node),
            "deploy" => node.get_mut("labels").into_iter().for_each(make_map),
            "depends_on" => depends_on(node),
            "extra_hosts" => extra_hosts(node),
            "build" => build(node),
            _ if LISTS.contains(&key) && node.as_str().is_some_and(|text| !text.is_empty()) => {
                node.value = Value::List(vec![Node::new(node.at, node.value.clone())]);
            }
            _ => {}
        }
        if let Value::List(items) = &mut node.value
            && !matches!(key, "command" | "entrypoint")
        {
            *items = without_duplicates(key, std::mem::take(items));
        }
    }
}

fn make_map(node: &mut Node) {
    let empty = Node::new(node.at, Value::Null);
    *node = as_map(std::mem::replace(node, empty));
}

/// The list form states a condition too, which replaces that of an earlier file.
fn depends_on(node: &mut Node) {
    if !matches!(node.value, Value::List(_)) {
        return;
    }
    make_map(node);
    for entry in node.entries_mut() {
        let mut how = MapBuilder::at(entry.at);
        how.text("condition", entry.at, "service_started");
        how.put("required", Node::new(entry.at, Value::Bool(true)));
        entry.value = how.node();
    }
}

/// A list of `NAME=ADDRESS`: a later file adds addresses to a name.
fn extra_hosts(node: &mut Node) {
    let Value::Map(entries) = &node.value else { return };
    if !entries.iter().all(|entry| is_host_name(&entry.key)) {
        // The reader says what is wrong.
        return;
    }
    let mut lines = Vec::new();
    for entry in entries {
        let addresses = match &entry.value.value {
            Value::List(addresses) => addresses.as_slice(),
            _ => std::slice::from_ref(&entry.value),
        };
        for address in addresses {
            let line = format!("{}={}", entry.key, address.as_str().unwrap_or_default());
            lines.push(Node { merge: address.merge, ..Node::text(address.at, line) });
        }
    }
    node.value = Value::List(lines);
}

fn build(node: &mut Node) {
    if let Some(context) = node.as_str() {
        let mut map = MapBuilder::at(node.at);
        map.text("context", node.at, context);
        node.value = map.node().value;
    }
    for key in ["args", "labels", "additional_contexts", "ssh"] {
        node.get_mut(key).into_iter().for_each(make_map);
    }
    node.get_mut("extra_hosts").into_iter().for_each(extra_hosts);
}
