//! `orch node`: lists, drains, removes and revokes nodes, and sets whether they are eligible for new
//! work.

use clap::{Args, Subcommand, ValueEnum};
use reqwest::Method;
use serde_json::json;

use super::drain::{self, format_deadline};
use crate::common::client::ApiCall;
use crate::common::confirm::{confirm_switched_off, is_interactive};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::output::format::{
    age, bytes, cores, gpus, or_dash, printable, resources, share,
};
use crate::common::output::{Cell, Output};
use crate::jobs::ps;
use crate::model::name::NodeName;
use crate::model::time::Millis;
use crate::view::nodes::node::{
    EligibilityRequest, HOST_MAY_RUN, NodeRow, NodeRowState, NodeStatus, RemoveNode,
};
use crate::view::query::{List, Read};

/// Verbs of `orch node`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  orch node ls                            list nodes with their free resources
  orch node status n1                     show a node and its replicas
  orch node drain n1 --deadline 10m       move its replicas away; stop the rest after 10 minutes
  orch node drain n1 --wait               wait until the node is empty; show what is left and why
  orch node eligible n1                   make it eligible for new work again
  orch node eligible n1 off               place no new work on it; its replicas keep running
  orch node revoke n1                     disconnect it for good, for example after a break-in")]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    verb: NodeVerb,
}

#[derive(Debug, Subcommand)]
enum NodeVerb {
    /// List nodes
    Ls,
    /// Show a node and its replicas
    Status {
        /// The node
        #[arg(value_name = "NODE")]
        node: NodeName,
    },
    /// Make a node eligible for new work, or not
    Eligible {
        /// The node
        #[arg(value_name = "NODE")]
        node: NodeName,
        /// Whether new work is placed on the node; on also ends a drain
        #[arg(value_name = "on|off", hide_possible_values = true, default_value = "on")]
        switch: Switch,
        /// Same as off
        #[arg(long, conflicts_with = "switch")]
        off: bool,
    },
    /// Move replicas away from a node and place no new work on it
    #[command(after_help = "Examples:
  orch node drain n1 --wait                   move what can move, with its volumes
  orch node drain n1 --deadline 10m --wait    stop the rest after 10 minutes
  orch node drain n1 --no-move-volumes        for a reboot: jobs with data stay
Replicas of services move as their update settings allow, by default one at a time. Batch jobs may
finish until the deadline. System jobs stop last. End a drain with orch node eligible n1. With
--wait, the exit code is 1 if the deadline passes before everything has moved, or data stays on the
node.")]
    Drain {
        /// The node
        #[arg(value_name = "NODE")]
        node: NodeName,
        /// Stop what is left after this time, for example 10m
        #[arg(long, value_name = "DURATION")]
        deadline: Option<Millis>,
        /// Wait until the node is empty
        #[arg(long)]
        wait: bool,
        /// Move the volumes that have data with their jobs, except with move: manual [default]
        #[arg(long, overrides_with = "no_move_volumes")]
        move_volumes: bool,
        /// Move only the volumes with move: auto
        #[arg(long)]
        no_move_volumes: bool,
        /// Only show the volumes that would move, with their sizes and pauses
        #[arg(long, conflicts_with = "wait")]
        dry_run: bool,
    },
    /// Remove nodes that will not come back
    Remove {
        /// The nodes
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<NodeName>,
        /// Confirm that the hosts are off, so that no job writes to their data any more; with
        /// names, only those
        #[arg(long, value_name = "NODE", num_args = 0..)]
        switched_off: Option<Vec<NodeName>>,
    },
    /// Refuse a node's certificate at once: its replicas count as lost and are replaced
    #[command(after_help = "Examples:
  orch node revoke n1    disconnect a host that is in wrong hands
  orch node remove n1    then remove it from the list
To let the host join again, give it a new token: orch token join --role agent")]
    Revoke {
        /// The node
        #[arg(value_name = "NODE")]
        node: NodeName,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

pub(crate) const HINT: &str = "orch node ls";

pub(crate) async fn run(args: NodeArgs, context: &Context) -> Outcome {
    match args.verb {
        NodeVerb::Ls => list(context).await?,
        NodeVerb::Status { node } => {
            let status = fetch(&node, context).await?;
            context.output.value(&status, || describe(&status, &context.output))?;
        }
        NodeVerb::Eligible { node, switch, off } => {
            let eligible = switch == Switch::On && !off;
            let call = ApiCall::new(Method::POST, ["nodes", node.as_str(), "eligibility"])
                .json(&EligibilityRequest { eligible })?
                .hint(HINT);
            let row: NodeRow = context.client.json(call).await?;
            context.output.value(&row, || {
                if row.eligible {
                    format!("{node} is eligible for new work")
                } else {
                    format!("{node} is not eligible for new work; its replicas keep running")
                }
            })?;
        }
        NodeVerb::Drain { node, no_move_volumes, dry_run: true, .. } => {
            drain::dry_run(&node, !no_move_volumes, context).await?;
        }
        NodeVerb::Drain { node, deadline, wait, no_move_volumes, .. } => {
            return drain::run(&node, deadline, !no_move_volumes, wait, context).await;
        }
        NodeVerb::Remove { nodes, switched_off } => remove(nodes, switched_off, context).await?,
        NodeVerb::Revoke { node } => {
            let call = ApiCall::new(Method::POST, ["nodes", node.as_str(), "revoke"])
                .json(&json!({}))?
                .hint(HINT);
            context.client.send(call).await?;
            let revoked = json!({ "revoked": node });
            context.output.value(&revoked, || {
                format!("certificate of {node} revoked; its replicas are replaced on other nodes")
            })?;
        }
    }
    Ok(Exit::DONE)
}

/// A terminal asks in place of `--switched-off`.
async fn remove_one(node: &NodeName, is_off: bool, context: &Context) -> Result<(), Failure> {
    let send = async |switched_off| {
        let call = ApiCall::new(Method::DELETE, ["nodes", node.as_str()]).hint(HINT);
        context.client.send(call.query(&RemoveNode { switched_off })).await.map(drop)
    };
    let refusal = match send(is_off).await {
        Err(failure) if failure.reason_code.as_deref() == Some(HOST_MAY_RUN) => failure,
        other => return other,
    };
    if !is_interactive(context) {
        return Err(refusal);
    }
    crate::common::output::warn(&refusal.message);
    confirm_switched_off(node.as_str())?;
    send(true).await
}

async fn remove(
    mut nodes: Vec<NodeName>,
    switched_off: Option<Vec<NodeName>>,
    context: &Context,
) -> Result<(), Failure> {
    nodes.sort();
    nodes.dedup();
    if nodes.len() > 1 {
        // A mistyped name changes nothing.
        for node in &nodes {
            context.client.send(ApiCall::get(["nodes", node.as_str()]).hint(HINT)).await?;
        }
    }
    for (done, node) in nodes.iter().enumerate() {
        let is_off = switched_off.as_ref().is_some_and(|off| off.is_empty() || off.contains(node));
        let sent = remove_one(node, is_off, context).await;
        sent.map_err(|failure| failure.after(nodes[..done].iter().map(ToString::to_string)))?;
        for volume in crate::volumes::left_on(node, context).await {
            let Some(record) = &volume.record else { continue };
            let which = if record.only_copy { "the only" } else { "a" };
            crate::common::output::warn(&format!(
                "{node} had {which} copy of volume {}, and jobs that need it wait; to continue: orch \
                 volume recover -p {}",
                volume.name, volume.project
            ));
        }
    }
    let removed = match &nodes[..] {
        [only] => json!({ "removed": only }),
        several => several.iter().map(|node| json!({ "removed": node })).collect(),
    };
    context.output.value(&removed, || {
        Vec::from_iter(nodes.iter().map(|node| format!("{node} removed"))).join("\n")
    })
}

async fn list(context: &Context) -> Result<(), Failure> {
    let output = &context.output;
    let query = List { consistency: context.consistency, ..List::default() };
    let rows: Vec<NodeRow> = context.client.list(ApiCall::get(["nodes"]).query(&query)).await?;
    let all = [
        "NODE",
        "STATE",
        "ELIGIBLE",
        "CLASS",
        "CPU",
        "MEMORY",
        "REPLICAS",
        "ADDRESS",
        "SINCE",
        "REASON",
        "DISK",
        "GPU",
        "RUNTIMES",
        "VERSION",
        "ID",
        "ATTRIBUTES",
    ];
    let mut headers = all[..if output.is_wide() { all.len() } else { 10 }].to_vec();
    let adds_gpus = !output.is_wide() && rows.iter().any(|row| row.resources.gpu > 0);
    headers.extend(adds_gpus.then_some("GPU"));
    output.rows(&rows, &headers, "no nodes; add this host with: orch agent", |row| {
        let used = &row.allocated;
        let has = &row.resources;
        let mut cells: Vec<Cell> = vec![
            row.name.clone().into(),
            Cell::state(row.state.as_str()),
            Cell::state(if row.eligible { "yes" } else { "no" }),
            or_dash(row.class.clone()).into(),
            share(cores(used.cpu_milli), cores(has.cpu_milli)).into(),
            share(bytes(used.memory), bytes(has.memory)).into(),
            Cell::number(row.allocations),
            row.address.clone().into(),
            age(output.now, row.state_since).into(),
            or_dash(row.reason.clone()).into(),
        ];
        if output.is_wide() {
            cells.extend([
                share(bytes(used.disk), bytes(has.disk)).into(),
                share(gpus(used), gpus(has)).into(),
                row.runtimes.join(",").into(),
                row.version.clone().into(),
                row.id.clone().into(),
                or_dash(attributes(row)).into(),
            ]);
        } else if adds_gpus {
            cells.push(share(gpus(used), gpus(has)).into());
        }
        cells
    })
}

fn attributes(row: &NodeRow) -> String {
    let each: Vec<_> = row.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    each.join(",")
}

pub(crate) async fn fetch(node: &NodeName, context: &Context) -> Result<NodeStatus, Failure> {
    let query = Read { consistency: context.consistency };
    let call = ApiCall::get(["nodes", node.as_str()]).query(&query).hint(HINT);
    context.client.json(call).await
}

fn describe(status: &NodeStatus, output: &Output) -> String {
    let row = &status.row;
    let mut text = format!("{} is {}", row.name, output.state(row.state.as_str()));
    if !row.reason.is_empty() {
        text.push_str(&format!(": {}", printable(&row.reason)));
    }
    let is_there = !matches!(row.state, NodeRowState::Lost | NodeRowState::Left);
    text.push_str(match row.eligible && is_there {
        true if row.state == NodeRowState::Degraded => {
            ", not eligible for new work until that is fixed (orch node eligible overrides this)\n"
        }
        true if row.probation_until.is_some() => {
            ", not eligible for new work until then (orch node eligible ends the probation)\n"
        }
        true => ", eligible for new work\n",
        false => ", not eligible for new work\n",
    });
    let mut line = |name: &str, value: String| {
        text.push_str(&format!("{name:<12}{}\n", printable(&or_dash(value))));
    };
    line("class", row.class.clone());
    line("address", row.address.clone());
    line("id", row.id.clone());
    line("version", row.version.clone());
    line("runtimes", row.runtimes.join(", "));
    line("resources", resources(&row.resources));
    line("allocated", resources(&row.allocated));
    if let Some(usage) = &status.usage {
        let cpu = cores((usage.cpu_used * 1000.0).max(0.0) as u64);
        let memory = bytes(usage.memory_used);
        let disk = bytes(usage.disk_used);
        line("in use", format!("cpu {cpu}, memory {memory}, disk {disk}"));
    }
    line("ports", format!("{} to {}", status.port_range.0, status.port_range.1));
    line("volumes", status.volume_roots.join(", "));
    line("attributes", attributes(row));
    line("registered", format!("{} ago", age(output.now, row.registered_at)));
    line("state since", format!("{} ago", age(output.now, row.state_since)));
    if let Some(drain) = &status.drain {
        line(
            "draining",
            format!("for {}, {}", age(output.now, drain.since), format_deadline(drain, output)),
        );
        for left in &drain.left {
            text.push_str(&format!("  {}\n", printable(&left.message)));
        }
        text.push_str(&drain::volume_lines(&drain.volumes));
        for warning in &status.drain_warnings {
            text.push_str(&format!("  warning: {}\n", printable(warning)));
        }
    }
    if !status.placed.is_empty() {
        text.push('\n');
        text.push_str(&ps::table(&status.placed, output));
        text.push('\n');
    }
    text
}
