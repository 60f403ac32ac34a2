//! The JSON of agents, frameworks and tasks in Mesos' read endpoints. Lists are written item by item,
//! since a tree of values for all tasks would take many times the size of the response.

use std::collections::{BTreeMap, BTreeSet};

use orch_marathon::api::task::MarathonTaskView;
use serde_json::{Value, json};

use super::catalog::{FrameworkCatalog, FrameworkEntry};
use crate::control::audit::details::with;
use crate::model::jobs::allocation::Allocation;
use crate::model::mesos::framework::{FrameworkInfo, LABEL_TASK_NAME, Offer};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::time::Timestamp;
use crate::model::values::resources::Resources;

/// The usual port of a Mesos agent. Tools need one, although orch's agents don't listen there.
const AGENT_PORT: u16 = 5051;

/// Writes a JSON object with `fields`, and the lists that `lists` adds.
pub(super) fn write_object(out: &mut Vec<u8>, fields: &Value, lists: impl FnOnce(&mut Vec<u8>)) {
    write_value(out, fields);
    out.pop();
    lists(out);
    out.push(b'}');
}

fn write_value(out: &mut Vec<u8>, value: &Value) {
    // A value always encodes, and memory takes every byte.
    let _ = serde_json::to_writer(out, value);
}

fn write_list<T>(
    out: &mut Vec<u8>,
    name: &str,
    items: impl Iterator<Item = T>,
    write: impl Fn(&mut Vec<u8>, T),
) {
    let comma = if out.last() == Some(&b'{') { "" } else { "," };
    out.extend_from_slice(format!("{comma}\"{name}\":[").as_bytes());
    for (place, item) in items.enumerate() {
        if place > 0 {
            out.push(b',');
        }
        write(out, item);
    }
    out.push(b']');
}

fn write_values(out: &mut Vec<u8>, name: &str, values: impl Iterator<Item = Value>) {
    write_list(out, name, values, |out, value| write_value(out, &value));
}

pub(super) fn seconds(time: Timestamp) -> f64 {
    time.0 as f64 / 1000.0
}

/// Resources with Mesos' names and units.
pub(super) fn scalars(resources: Resources) -> [(&'static str, f64); 4] {
    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    [
        ("cpus", resources.cpu_milli as f64 / 1000.0),
        ("mem", mebibytes(resources.memory)),
        ("disk", mebibytes(resources.disk)),
        ("gpus", f64::from(resources.gpu) + f64::from(resources.gpu_milli) / 1000.0),
    ]
}

pub(super) fn sum(all: impl Iterator<Item = Resources>) -> Resources {
    all.fold(Resources::default(), Resources::plus)
}

fn resources(amount: Resources, ports: impl IntoIterator<Item = (u16, u16)>) -> Value {
    let mut value: Value = scalars(amount).into_iter().collect();
    let ranges: BTreeSet<_> = ports.into_iter().collect();
    if !ranges.is_empty() {
        let ranges: Vec<_> = ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
        value["ports"] = format!("[{}]", ranges.join(", ")).into();
    }
    value
}

fn task(framework: &str, state: &str, view: &MarathonTaskView<'_>) -> Value {
    let alloc = view.alloc;
    let spec = view.spec;
    let name = match alloc.framework_task() {
        Some(id) => spec.labels.get(LABEL_TASK_NAME).map_or(id, String::as_str).to_owned(),
        None => view.app.trim_start_matches('/').rsplit('/').collect::<Vec<_>>().join("."),
    };
    let all = std::iter::once(&spec.labels).chain(spec.tasks.iter().map(|task| &task.labels));
    let shown: Vec<_> = all.map(crate::query::access::values::hidden_labels).collect();
    let labels = shown.iter().flat_map(|labels| labels.iter());
    let labels: BTreeMap<_, _> = labels.filter(|(key, _)| *key != LABEL_TASK_NAME).collect();
    let labels = labels.iter().map(|(key, value)| json!({ "key": key, "value": value }));
    let ports = spec.ports().filter_map(|port| {
        let number = alloc.grant.ports.get(&port.name)?;
        Some(json!({ "name": port.name, "number": number, "protocol": port.protocol }))
    });
    let at = match alloc.started_at() {
        Some(started_at) if state == "TASK_RUNNING" => started_at,
        _ => alloc.changed_at,
    };
    let mut status = json!({ "state": state, "timestamp": seconds(at) });
    if let Some(healthy) = view.alive() {
        status["healthy"] = healthy.into();
    }
    let of_node = || view.node?.advertised_address().parse::<std::net::IpAddr>().ok();
    if let Some(ip) = alloc.grant.address.map(Into::into).or_else(of_node) {
        status["container_status"] =
            json!({ "network_infos": [{ "ip_addresses": [{ "ip_address": ip }] }] });
    }
    json!({
        "id": view.id(),
        "name": name,
        "framework_id": framework,
        "executor_id": "",
        "slave_id": alloc.node,
        "state": state,
        "role": alloc.job.project,
        "resources": resources(alloc.reserved, alloc.grant.ports.values().map(|&port| (port, port))),
        "statuses": [status],
        "labels": labels.collect::<Value>(),
        "discovery": {
            "visibility": "FRAMEWORK",
            "name": name,
            "ports": { "ports": ports.collect::<Value>() },
        },
    })
}

fn agent_address(node: &Node) -> Value {
    let host = node.advertised_address();
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    json!({
        "id": node.name,
        "hostname": node.address,
        "port": AGENT_PORT,
        "pid": format!("slave(1)@{host}:{AGENT_PORT}"),
        "active": node.is_schedulable(),
    })
}

fn offer(framework: &str, offer: &Offer) -> Value {
    json!({
        "id": offer.id.to_string(),
        "framework_id": framework,
        "slave_id": offer.node,
        "resources": resources(offer.resources, offer.ports.0.iter().copied()),
    })
}

fn framework(entry: &FrameworkEntry<'_>) -> Value {
    let own = FrameworkInfo { name: "marathon".into(), role: "*".into(), ..Default::default() };
    let info = entry.stored.map_or(&own, |stored| &stored.info);
    let capabilities = [
        info.gpus.then_some("GPU_RESOURCES"),
        info.multi_role.then_some("MULTI_ROLE"),
        info.partition_aware.then_some("PARTITION_AWARE"),
    ];
    let used = sum(entry.live.iter().map(|alloc| alloc.reserved));
    let offered = sum(entry.offers.iter().map(|offer| offer.resources));
    json!({
        "id": entry.id,
        "name": info.name,
        "user": info.user,
        "role": info.role,
        "roles": [info.role],
        "principal": info.principal,
        "hostname": info.hostname,
        "webui_url": info.webui_url,
        "checkpoint": info.checkpoint,
        "failover_timeout": info.failover_timeout.as_duration().as_secs_f64(),
        "capabilities": capabilities.into_iter().flatten().collect::<Value>(),
        "active": entry.is_connected(),
        "connected": entry.is_connected(),
        "recovered": false,
        "registered_time": entry.stored.map_or(0.0, |stored| seconds(stored.registered_at)),
        "reregistered_time": entry.stored.map_or(0.0, |stored| seconds(stored.subscribed_at)),
        "unregistered_time": entry.removed_at.map_or(0.0, seconds),
        "resources": resources(used.plus(offered), []),
        "used_resources": resources(used, []),
        "offered_resources": resources(offered, []),
    })
}

impl FrameworkCatalog<'_> {
    /// Writes a list of tasks, each given with the ID of its framework.
    pub(super) fn write_tasks<'a>(
        &self,
        out: &mut Vec<u8>,
        name: &str,
        tasks: impl Iterator<Item = (&'a str, &'a Allocation)>,
    ) {
        let tasks = tasks
            .filter_map(|(id, alloc)| Some(task(id, self.state_of(alloc), &self.view(alloc)?)));
        write_values(out, name, tasks);
    }

    /// Writes `frameworks` and `completed_frameworks`, with their tasks.
    pub(super) fn write_roles(&self, out: &mut Vec<u8>) {
        let mut roles = BTreeMap::<&str, (Vec<&str>, Resources)>::new();
        for one in self.frameworks.iter().filter(|one| one.removed_at.is_none()) {
            let (ids, used) =
                roles.entry(one.stored.map_or("*", |one| &one.info.role)).or_default();
            ids.push(&one.id);
            *used = used.plus(sum(one.live.iter().map(|alloc| alloc.reserved)));
        }
        let roles = roles.into_iter().map(|(name, (ids, used))| {
            json!({ "name": name, "weight": 1.0, "frameworks": ids, "resources": resources(used, []) })
        });
        write_values(out, "roles", roles);
    }

    pub(super) fn write_frameworks(&self, out: &mut Vec<u8>) {
        for (name, is_removed) in [("frameworks", false), ("completed_frameworks", true)] {
            let all = self.frameworks.iter().filter(|one| one.removed_at.is_some() == is_removed);
            write_list(out, name, all, |out, entry| {
                let empty = json!({ "executors": [], "unreachable_tasks": [] });
                write_object(out, &with(framework(entry), empty), |out| {
                    let id = entry.id.as_str();
                    for (name, allocs) in
                        [("tasks", &entry.live), ("completed_tasks", &entry.ended)]
                    {
                        self.write_tasks(out, name, allocs.iter().map(|alloc| (id, *alloc)));
                    }
                    write_values(out, "offers", entry.offers.iter().map(|one| offer(id, one)));
                });
            });
        }
    }

    /// Writes `frameworks`, with the numbers of their tasks.
    pub(super) fn write_framework_summaries(&self, out: &mut Vec<u8>) {
        let all = self.frameworks.iter().filter(|one| one.removed_at.is_none()).map(|entry| {
            let mut value = with(framework(entry), json!(self.count_states(entry.tasks())));
            let nodes: BTreeSet<_> = entry.live.iter().map(|alloc| &alloc.node).collect();
            value["slave_ids"] = json!(nodes);
            value
        });
        write_values(out, "frameworks", all);
    }

    /// Writes `slaves`: all or `only` one; in a summary, with the numbers of their tasks.
    pub(super) fn write_agents(&self, out: &mut Vec<u8>, only: Option<&str>, is_summary: bool) {
        let mut tasks_on = BTreeMap::<_, Vec<_>>::new();
        for (framework, alloc) in self.tasks() {
            tasks_on.entry(&alloc.node).or_default().push((framework, alloc));
        }
        let mut offered_on = BTreeMap::<_, Resources>::new();
        for offer in self.frameworks.iter().flat_map(|entry| &entry.offers) {
            let offered = offered_on.entry(&offer.node).or_default();
            *offered = offered.plus(offer.resources);
        }
        let nodes = self.state.nodes().filter(|node| {
            node.state == NodeState::Ready
                && only.is_none_or(|only| only == node.name.as_str())
                && (self.sees_nodes || tasks_on.contains_key(&node.name))
        });
        let agents = nodes.map(|node| {
            let mut value = agent_address(node);
            if self.sees_nodes {
                let offered = offered_on.get(&node.name).copied().unwrap_or_default();
                value = with(value, self.agent_details(node, offered));
            }
            if is_summary {
                let tasks = tasks_on.get(&node.name).map_or(&[][..], Vec::as_slice);
                let live = tasks.iter().filter(|(_, alloc)| !alloc.ended());
                value["framework_ids"] = json!(live.map(|(id, _)| id).collect::<BTreeSet<_>>());
                value = with(value, json!(self.count_states(tasks.iter().map(|task| task.1))));
            }
            value
        });
        write_values(out, "slaves", agents);
    }

    fn agent_details(&self, node: &Node, offered: Resources) -> Value {
        let total = resources(node.resources, [node.port_range]);
        let used = self.state.node_use(&node.name);
        let ports = used.ports.iter().map(|&(port, _)| (port, port));
        json!({
            "attributes": node.attributes,
            "registered_time": seconds(node.registered_at),
            "version": orch_mesos::VERSION,
            "resources": total,
            "unreserved_resources": total,
            "reserved_resources": {},
            "used_resources": resources(used.resources, ports),
            "offered_resources": resources(offered, []),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_added_to_an_object_with_or_without_fields() {
        for fields in [json!({}), json!({ "a": {} })] {
            let mut out = Vec::new();
            write_object(&mut out, &fields, |out| {
                write_values(out, "b", [json!(1), json!(2)].into_iter());
                write_values(out, "c", std::iter::empty());
            });
            let read: Value = serde_json::from_slice(&out).unwrap();
            assert_eq!(read, with(fields, json!({ "b": [1, 2], "c": [] })));
        }
    }

    #[test]
    fn resources_have_the_units_and_port_ranges_of_mesos() {
        let amount = Resources { cpu_milli: 500, memory: 64 << 20, ..Resources::default() };
        assert_eq!(
            resources(amount, [(90, 99), (53, 53), (53, 53)]),
            json!({ "cpus": 0.5, "mem": 64.0, "disk": 0.0, "gpus": 0.0, "ports": "[53-53, 90-99]" })
        );
    }
}
