//! `orch node drain`: drains a node and shows what is left on it and why.

use std::collections::BTreeSet;

use reqwest::Method;

use super::node::{HINT, fetch};
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, Outcome};
use crate::common::follow::Follower;
use crate::common::output::format::{printable, until};
use crate::common::output::{Output, warn};
use crate::model::name::NodeName;
use crate::model::time::Millis;
use crate::view::nodes::node::{DrainLeft, DrainRequest, DrainRow, NodeRow, NodeStatus};
use crate::view::volumes::moves::DrainVolume;
use crate::volumes::moves::describe_plan;

/// Maximum number of replicas listed. Internal.
const LINES_MAX: usize = 20;

pub(crate) async fn run(
    node: &NodeName,
    deadline: Option<Millis>,
    move_volumes: bool,
    wait: bool,
    context: &Context,
) -> Outcome {
    let request = DrainRequest {
        deadline: deadline.map(|deadline| format!("{}ms", deadline.0)),
        move_volumes: Some(move_volumes),
    };
    let call =
        ApiCall::new(Method::POST, ["nodes", node.as_str(), "drain"]).json(&request)?.hint(HINT);
    let row: NodeRow = context.client.json(call).await?;
    if wait {
        return wait_until_empty(node, context).await;
    }
    let status = fetch(node, context).await?;
    status.drain_warnings.iter().for_each(|text| warn(text));
    context.output.value(&row, || format_started(node, &status))?;
    Ok(Exit::DONE)
}

/// The text for a drain that has just begun, with the replicas that can't move.
fn format_started(node: &NodeName, status: &NodeStatus) -> String {
    let left = status.drain.as_ref().map_or(&[][..], |drain| &drain.left);
    let volumes = status.drain.as_ref().map_or(&[][..], |drain| &drain.volumes);
    if left.is_empty() && volumes.is_empty() {
        return format!("{node} is empty and not eligible for new work");
    }
    let stay: Vec<&DrainLeft> = left.iter().filter(|left| !left.moves).collect();
    let mut text = format!("draining {node}; see what is left with: orch node status {node}\n");
    text.push_str(&lines(&stay));
    text + &volume_lines(volumes)
}

pub(super) fn volume_lines(volumes: &[DrainVolume]) -> String {
    volumes.iter().map(|volume| format!("  {}\n", printable(&volume.message))).collect()
}

/// Fails if any of these can't move.
fn check_volumes(node: &NodeName, volumes: &[DrainVolume]) -> Result<(), Failure> {
    let stay = volumes.iter().filter(|volume| volume.to.is_none()).map(|volume| &*volume.name);
    match Vec::from_iter(stay).join(", ").as_str() {
        "" => Ok(()),
        names => {
            Err(Failure::failed(format!("the drain of {node} is incomplete for volume {names}"))
                .hint(format!("orch node status {node}")))
        }
    }
}

pub(crate) async fn dry_run(
    node: &NodeName,
    move_volumes: bool,
    context: &Context,
) -> Result<(), Failure> {
    let call = ApiCall::get(["nodes", node.as_str(), "drain"])
        .parameter("move_volumes", &move_volumes.to_string());
    let volumes: Vec<DrainVolume> = context.client.json(call.hint(HINT).without_timeout()).await?;
    volumes
        .iter()
        .flat_map(|one| &one.plan)
        .flat_map(|plan| &plan.warnings)
        .for_each(|it| warn(it));
    let describe =
        |one: &DrainVolume| one.plan.as_ref().map_or(printable(&one.message), describe_plan);
    context.output.value(&volumes, || match &volumes[..] {
        [] => format!("{node} has no volume with data to keep"),
        all => Vec::from_iter(all.iter().map(describe)).join("\n"),
    })?;
    check_volumes(node, &volumes)
}

fn lines(left: &[&DrainLeft]) -> String {
    let mut text: String = left
        .iter()
        .take(LINES_MAX)
        .map(|left| format!("  {}\n", printable(&left.message)))
        .collect();
    if left.len() > LINES_MAX {
        text.push_str(&format!("  and {} more\n", left.len() - LINES_MAX));
    }
    text
}

/// The deadline of a drain as text.
pub(super) fn format_deadline(drain: &DrainRow, output: &Output) -> String {
    match drain.deadline {
        None => "no deadline".to_owned(),
        Some(_) if drain.overdue => "deadline exceeded".to_owned(),
        Some(deadline) => format!("deadline {}", until(output.now, deadline)),
    }
}

async fn wait_until_empty(node: &NodeName, context: &Context) -> Outcome {
    let commands = format!("orch node status {node}; to cancel it: orch node eligible {node}");
    let mut follower = Follower::new("the drain", commands)?;
    // Replicas without a replacement at the last request, and those that the deadline stopped.
    let mut unmoved: Vec<String> = Vec::new();
    let mut stopped: Vec<String> = Vec::new();
    let mut warned = BTreeSet::new();
    let mut shown = BTreeSet::new();
    loop {
        let status = follower.poll(|| fetch(node, context)).await?;
        let Some(drain) = &status.drain else {
            return Err(Failure::failed(format!("the drain of {node} was cancelled")));
        };
        for text in &status.drain_warnings {
            if warned.insert(text.clone()) {
                warn(text);
            }
        }
        if drain.overdue && stopped.is_empty() {
            stopped.append(&mut unmoved);
        }
        let left: Vec<&DrainLeft> = drain.left.iter().collect();
        if left.is_empty() && drain.volumes.is_empty() {
            return report_result(node, &status, &stopped, context);
        }
        let all = lines(&left) + &volume_lines(&drain.volumes);
        let new = Vec::from_iter(all.lines().filter(|line| shown.insert((*line).to_owned())));
        if !new.is_empty() {
            follower.show(format!("{} left on {node}:\n{}", left.len(), new.join("\n")));
        }
        // The other replicas leave first, and those with data stop at the deadline.
        let goes_on =
            left.iter().any(|left| (left.moves && left.alone) || drain.deadline.is_some());
        if !goes_on && drain.volumes.iter().all(|volume| volume.to.is_none()) {
            let checked = check_volumes(node, &drain.volumes);
            if checked.is_err() && !stopped.is_empty() {
                warn(&stopped_text(&stopped));
            }
            checked?;
        }
        if !drain.overdue {
            let stay = left.iter().filter(|left| !left.moves || left.alone);
            unmoved = stay.map(|left| name(left)).collect();
        }
    }
}

/// The replica's name, for example `db.0`.
fn name(left: &DrainLeft) -> String {
    left.replica.as_ref().unwrap_or(&left.message).clone()
}

fn report_result(
    node: &NodeName,
    status: &NodeStatus,
    stopped: &[String],
    context: &Context,
) -> Outcome {
    context.output.value(&status.row, || format!("{node} is empty"))?;
    if stopped.is_empty() {
        return Ok(Exit::DONE);
    }
    Err(Failure::failed(stopped_text(stopped)).hint("orch status"))
}

fn stopped_text(stopped: &[String]) -> String {
    format!("drain deadline exceeded; stopped without a replacement: {}", stopped.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::output::Format;
    use crate::model::time::Timestamp;

    #[test]
    fn it_says_what_can_not_move_and_why() {
        let left = |replica: &str, message: &str, moves: bool| DrainLeft {
            allocation: "a1".into(),
            replica: Some(replica.into()),
            message: message.into(),
            moves,
            alone: false,
        };
        let all = [
            left("db.0", "db.0 stays: its data (volume pg) is on n1", false),
            left(
                "report.0",
                "batch job report.0 keeps running until it ends or the deadline passes",
                false,
            ),
            left("web.0", "web.0 waits for its turn: one moves at a time", true),
        ];
        assert_eq!(name(&all[0]), "db.0");
        assert_eq!(name(&all[1]), "report.0");
        assert_eq!(
            lines(&all.iter().collect::<Vec<_>>()).lines().next(),
            Some("  db.0 stays: its data (volume pg) is on n1")
        );
        let drain = |more: serde_json::Value| -> String {
            let mut row = json!({"since": "2026-11-20T08:59:00Z", "left": []});
            for (key, value) in more.as_object().unwrap() {
                row[key] = value.clone();
            }
            let now: crate::view::encoding::time::Time = "2026-11-20T09:00:00Z".parse().unwrap();
            let output = Output::new(Format::Table, Timestamp(now.0.0));
            format_deadline(&serde_json::from_value(row).unwrap(), &output)
        };
        assert_eq!(drain(json!({})), "no deadline");
        assert_eq!(drain(json!({"deadline": "2026-11-20T09:05:00Z"})), "deadline in 5m");
        assert_eq!(
            drain(json!({"deadline": "2026-11-20T08:59:30Z", "overdue": true})),
            "deadline exceeded"
        );
    }
}
