//! Explains why a replica is unplaced, with the amounts and attribute values involved.

use std::collections::BTreeSet;

use crate::model::jobs::job::{JobKind, JobSpec, VolumeSource};
use crate::model::name::JobId;
use crate::model::nodes::constraint::{Constraint, NodeProperty};
use crate::model::nodes::gpu::{DEVICE_MILLI, MODEL_ATTRIBUTE};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::time::{Millis, Timestamp};
use crate::model::values::resources::{ByteSize, ResourceKind, Resources};
use crate::planner::dependencies::waits_for;
use crate::planner::node_reservation;
use crate::planner::scheduler::{NodeRefusal, NodeRefusals, explain, refusal_when_empty};
use crate::state::{Job, State};

/// Maximum number of nodes or values in a message.
const LISTED_ITEMS: usize = 3;

/// A replica that fits and is not placed after this time is held back.
const PLACED_WITHIN: Millis = Millis::from_secs(5);

/// Names a replica of a service that runs on a node without a job of its `placement.with`.
pub(crate) fn companion_warning(state: &State, id: &JobId, job: &Job) -> Option<String> {
    if !job.active() || !matches!(job.spec().kind, JobKind::Service { .. }) {
        return None;
    }
    let active = |id| state.live_of(id).filter(|alloc| alloc.is_active());
    let spec = state.running_spec(job);
    spec.placement.with.iter().find_map(|other| {
        let nodes: BTreeSet<_> = active(other).map(|alloc| &alloc.node).collect();
        let alloc = active(id).find(|alloc| !nodes.contains(&alloc.node))?;
        let node = &alloc.node;
        let remedy =
            if state.replica_stays(id, spec, alloc.index) || state.stays_with_anonymous(alloc) {
                format!("it stays with its data; move that, or pin {other} to {node}")
            } else {
                format!("it moves when a node of {other} can take it; see: orch status {other}")
            };
        let replica = format!("{}.{}", id.name, alloc.index);
        Some(format!("{replica} runs on {node} without {other} (placement.with): {remedy}"))
    })
}

/// Why a replica that fits is not placed: its node is reserved for a job that has waited longer.
pub(crate) fn held_back(state: &State, now: Timestamp, job: &Job) -> Option<String> {
    if let Some(loss) = crate::planner::MassLoss::of(state, 0)
        && state.allocs_of(&job.spec().id()).any(|alloc| loss.due_at(alloc) > Some(now))
    {
        return Some(
            "over half of the nodes were lost at once, so their replicas are replaced slowly"
                .to_owned(),
        );
    }
    let (other, node) =
        (now.since(job.current().at) > PLACED_WITHIN).then(|| node_reservation(state, now))??;
    (other != job.spec().id()).then(|| {
        format!("free capacity on {node} is kept for {other}, which has waited for longer")
    })
}

/// Why a job's replicas are not placed.
pub(crate) fn why_waiting(state: &State, now: Timestamp, job: &Job) -> String {
    let fits = || !explain(state, job.spec()).fits.is_empty();
    if let Some(wait) = state.volume_waits(&job.spec().id(), job).first() {
        return waits_for(state, job).unwrap_or_else(|| wait.to_string());
    }
    let placing = || held_back(state, now, job).unwrap_or_else(|| "about to be placed".to_owned());
    waits_for(state, job)
        .or_else(|| fits().then(placing))
        .unwrap_or_else(|| no_node_reason(state, job.spec()))
}

/// Why no node can take another replica: `no node has 6Gi of memory free; the most is 2Gi, on n1`.
pub(crate) fn no_node_reason(state: &State, spec: &JobSpec) -> String {
    let nodes = state.node_count();
    if nodes == 0 {
        return "the cluster has no nodes yet; start an agent on each host".to_owned();
    }
    let refusals = explain(state, spec).refusals;
    let counts = refusals.counts();
    if counts.is_empty() {
        return "about to be placed".to_owned();
    }
    // A reason that all nodes share is given in detail.
    let reasons: BTreeSet<_> = counts.iter().map(|(refusal, _)| refusal.label()).collect();
    // Except for amounts: where nodes lack different resources, no single one is the reason.
    let by_amount = |refusal: &NodeRefusal| {
        matches!(refusal, NodeRefusal::NoCapacity { .. } | NodeRefusal::TooSmall { .. })
            && counts.len() > 1
    };
    if reasons.len() == 1
        && let Some((refusal, _)) = counts.first().filter(|(refusal, _)| !by_amount(refusal))
        && let Some(text) = describe_refusal(state, spec, refusal)
    {
        return text;
    }
    let each: Vec<_> = counts
        .iter()
        .map(|(refusal, count)| match *count {
            1 => format!("1 node: {refusal}"),
            count => format!("{count} nodes: {refusal}"),
        })
        .collect();
    format!("no node can take it ({}){}", each.join(", "), port_owner(state, &refusals))
}

/// The job that holds a fixed host port for which nodes were refused, as the end of a sentence.
pub(crate) fn port_owner(state: &State, refusals: &NodeRefusals) -> String {
    let owner = refusals.counts().into_iter().find_map(|(refusal, _)| {
        let NodeRefusal::PortTaken { port } = refusal else { return None };
        let nodes = state.nodes().filter(|node| {
            state.node_use(&node.name).ports.iter().any(|(taken, _)| *taken == *port)
        });
        let mut allocs = nodes.flat_map(|node| state.allocs_on(&node.name));
        let has_port = |ports: &[(u16, _)]| ports.iter().any(|(taken, _)| *taken == *port);
        let alloc = allocs.find(|alloc| !alloc.ended() && has_port(&alloc.reserved_ports))?;
        Some(format!("; job {} has port {port} on {}", alloc.job, alloc.node))
    });
    owner.unwrap_or_default()
}

fn describe_refusal(state: &State, spec: &JobSpec, refusal: &NodeRefusal) -> Option<String> {
    let needs = spec.reserved();
    match refusal {
        NodeRefusal::Volume(wait) => Some(wait.to_string()),
        NodeRefusal::Constraint { .. } => {
            // If a node meets all of `require`, another rule is the reason.
            let meets = |node: &Node| spec.placement.require.iter().all(|rule| rule.holds(node));
            (!state.nodes().any(|node| meets(node)))
                .then(|| unmatched_constraints(state, spec))
                .or_else(|| unmatched_model(state, spec))
        }
        NodeRefusal::TooSmall { resource } => {
            let total_of = |node: &Node| part(node.resources, *resource);
            let node = state.nodes().max_by_key(|node| total_of(node))?;
            let needs = amount(*resource, part(needs, *resource));
            let has = total_of(node);
            let has = format_quantity(*resource, has);
            Some(format!("the job needs {needs}, and the largest node, {}, has {has}", node.name))
        }
        NodeRefusal::NoCapacity { resource } => {
            let left = |node: &Node| {
                let used = state.node_use(&node.name);
                let free = (0..node.resources.gpu).map(|device| u64::from(used.gpus.free(device)));
                match resource {
                    // The free shares of several devices don't add up.
                    ResourceKind::Gpu if needs.gpu <= 1 => free.max().unwrap_or(0),
                    ResourceKind::Gpu => free.filter(|free| *free == u64::from(DEVICE_MILLI)).sum(),
                    _ => part(node.resources.minus(used.resources), *resource),
                }
            };
            let node = state.nodes().max_by_key(|node| left(node))?;
            let needs = amount(*resource, part(needs, *resource));
            let has = format_quantity(*resource, left(node));
            Some(format!("no node has {needs} free; the most is {has}, on {}", node.name))
        }
        NodeRefusal::NotReady { .. }
        | NodeRefusal::Draining
        | NodeRefusal::NotEligible
        | NodeRefusal::Probation { .. } => {
            let each = state.nodes().filter_map(|node| Some((node, unavailable_reason(node)?)));
            let each: Vec<_> =
                each.map(|(node, how)| format!("{} {how}", node.name)).take(LISTED_ITEMS).collect();
            Some(format!("no node accepts new work ({})", each.join(", ")))
        }
        _ if refusal.applies_to_all_nodes() => Some(refusal.to_string()),
        NodeRefusal::MissingCompanion { job } => {
            Some(format!("it has to run with {job}, which has no replica (placement.with)"))
        }
        _ => None,
    }
}

/// Why a node accepts no new work at all.
fn unavailable_reason(node: &Node) -> Option<String> {
    let how = match (node.state, node.probation_until) {
        (NodeState::Lost, _) => "is lost",
        (NodeState::Left, _) => "has left",
        (NodeState::Ready, _) if node.drain.is_some() => "is being drained",
        (NodeState::Ready, _) if !node.eligible => "is not eligible",
        (NodeState::Ready, Some(until)) => {
            return Some(format!("is on probation until {}", until.time_of_day()));
        }
        (NodeState::Ready, None) => return None,
    };
    Some(how.to_owned())
}

/// The constraints that no node matches, each with the values that the nodes have.
fn unmatched_constraints(state: &State, spec: &JobSpec) -> String {
    let broken = |rule: &&Constraint| !state.nodes().any(|node| rule.holds(node));
    let rules: Vec<_> = spec.placement.require.iter().filter(broken).collect();
    if rules.is_empty() {
        let all: Vec<_> = spec.placement.require.iter().map(|rule| format!("\"{rule}\"")).collect();
        return format!("no node matches all constraints: {}", all.join(", "));
    }
    let each: Vec<_> =
        rules.iter().map(|rule| format!("\"{rule}\" ({})", values(state, &rule.subject))).collect();
    match each.as_slice() {
        [only] => format!("no node matches the constraint {only}"),
        _ => format!("no node matches the constraints {}", each.join(" and ")),
    }
}

/// If no node matches `gpu_model`: the models that the nodes have.
fn unmatched_model(state: &State, spec: &JobSpec) -> Option<String> {
    let rules: Option<BTreeSet<String>> =
        state.nodes().map(|node| spec.unmatched_gpu_model(node)).collect();
    let rules: Vec<String> = rules?.into_iter().collect();
    let models = values(state, &NodeProperty::Attribute(MODEL_ATTRIBUTE.to_owned()));
    Some(format!("no node matches {} ({models})", rules.join(" and ")))
}

/// Warnings for `avoid` by an attribute that no node has, and for a gang that is too large.
pub(crate) fn placement_warnings(state: &State, spec: &JobSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    for rule in &spec.placement.avoid {
        let by = &rule.by;
        if state.node_count() > 0 && state.nodes().all(|node| by.of(node).is_none()) {
            warnings
                .push(format!("{rule}: no node has {by}, so the jobs only get different nodes"));
        }
    }
    warnings.extend(oversized_gang(state, spec));
    warnings
}

fn oversized_gang(state: &State, spec: &JobSpec) -> Option<String> {
    let needs = match spec.kind {
        JobKind::Batch { completions, .. } if spec.placement.gang => {
            spec.reserved().times(completions)
        }
        _ => return None,
    };
    let suitable = state.nodes().filter(|node| refusal_when_empty(state, spec, node).is_none());
    let all = suitable.map(|node| node.resources).reduce(Resources::plus)?;
    let kind = all.lacks(needs)?;
    let needs = amount(kind, part(needs, kind));
    let has = format_quantity(kind, part(all, kind));
    Some(format!(
        "the gang needs {needs}, and the suitable nodes have {has}; it waits for more nodes"
    ))
}

fn values(state: &State, subject: &NodeProperty) -> String {
    let values: BTreeSet<&str> = state.nodes().filter_map(|node| subject.of(node)).collect();
    let shown: Vec<&str> = values.iter().copied().take(LISTED_ITEMS).collect();
    let more = if values.len() > LISTED_ITEMS { ", …" } else { "" };
    if shown.is_empty() {
        format!("no node has {subject}")
    } else {
        format!("the nodes have {}{more}", shown.join(", "))
    }
}

fn part(all: Resources, kind: ResourceKind) -> u64 {
    match kind {
        ResourceKind::Cpu => all.cpu_milli,
        ResourceKind::Memory => all.memory,
        ResourceKind::Disk => all.disk,
        ResourceKind::Gpu => all.gpu_total_milli(),
    }
}

/// Formats an amount of a resource: `256Mi of memory`, `0.5 cpu`.
fn amount(kind: ResourceKind, of: u64) -> String {
    let of = format_quantity(kind, of);
    match kind {
        ResourceKind::Cpu | ResourceKind::Gpu => format!("{of} {kind}"),
        ResourceKind::Memory | ResourceKind::Disk => format!("{of} of {kind}"),
    }
}

fn format_quantity(kind: ResourceKind, of: u64) -> String {
    match kind {
        ResourceKind::Cpu | ResourceKind::Gpu => {
            let cores = format!("{:.3}", of as f64 / 1000.0);
            cores.trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        ResourceKind::Memory | ResourceKind::Disk => ByteSize(of).to_string(),
    }
}

/// Names the volumes of a job: `volume pg`, `volumes a, b`.
pub(crate) fn volumes(spec: &JobSpec) -> String {
    let mounts = spec.tasks.iter().flat_map(|task| &task.volumes);
    let names: BTreeSet<&str> = mounts
        .filter_map(|mount| match &mount.source {
            VolumeSource::Named(name) => Some(name.as_str()),
            _ => None,
        })
        .collect();
    let names: Vec<_> = names.into_iter().collect();
    match names.as_slice() {
        [only] => format!("volume {only}"),
        _ => format!("volumes {}", names.join(", ")),
    }
}
