//! The cluster at a glance, with what needs attention first.

use std::collections::BTreeMap;

use super::contents::{ViewInputs, ViewKey, rounded};
use super::runs::gates;
use crate::api::zk;
use crate::control::Context;
use crate::limits::API_PAGE_ROWS_MAX;
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::name::ProjectName;
use crate::model::nodes::node::NodeState;
use crate::model::time::{Millis, Timestamp};
use crate::query::allocations::incident;
use crate::query::deployments::deployment;
use crate::query::jobs::job;
use crate::query::nodes::node;
use crate::servers::time;
use crate::state::State;
use crate::view::Resources;
use crate::view::console::live::{Attention, AttentionKind, Capacity, Overview, Used};
use crate::view::deployments::deployment::DeploymentState;
use crate::view::jobs::incident::IncidentRow;
use crate::view::jobs::job::{JobState, JobStatus};
use crate::view::next_step::{NextStep, next_steps};
use crate::view::nodes::node::{NodeRow, NodeRowState};
use crate::view::servers::server::{ServerRow, TimeWarning};

/// Maximum number of jobs whose state is explained: with more, the cause is elsewhere. Internal.
const EXPLAINED_MAX: usize = 50;
/// How long a reverted deployment or an incident is shown.
const NOTICE_PERIOD: Millis = Millis(24 * 3600 * 1000);

/// What needs attention, by key: the list is in the order of the keys.
type AttentionList = BTreeMap<String, Attention>;

pub(super) fn overview(
    context: &Context,
    state: &State,
    now: Timestamp,
    key: &ViewKey,
    sources: &ViewInputs,
) -> Overview {
    let redactor = &key.redactor();
    let mut attention = AttentionList::new();
    let jobs = jobs(state, now, key, &mut attention);
    runs(state, now, key, &mut attention);
    let (nodes, capacity) = if key.sees_nodes {
        nodes(state, now, sources, &mut attention)
    } else {
        Default::default()
    };
    for server in &sources.servers {
        let sentence = match &server.fault_message {
            Some(fault) => format!("server {} is failing: {fault}", server.name),
            None if server.reachable => continue,
            None => format!("server {} does not respond", server.name),
        };
        let why = "list the servers; the cluster needs a majority of them";
        note(
            &mut attention,
            AttentionKind::Server,
            &server.name,
            "failing",
            sentence,
            ("orch server ls", why),
        );
    }
    let warnings = time::warnings(context, state, &sources.servers);
    for TimeWarning { subject, sentence, next_step } in warnings {
        let step = (next_step.command.as_str(), next_step.why.as_str());
        note(&mut attention, AttentionKind::Server, &subject, "failing", sentence, step);
    }
    for one in key.sees_znodes.then(|| zk::warnings::warnings(state, now)).into_iter().flatten() {
        let step = (one.next_step.command.as_str(), one.next_step.why.as_str());
        note(&mut attention, AttentionKind::Zookeeper, &one.subject, "failing", one.sentence, step);
    }
    let active =
        state.deployments().filter(|known| key.shows(&known.job) && is_active(known.status));
    let deployments = active.take(API_PAGE_ROWS_MAX).map(|known| {
        let row = deployment::row(state, now, known, redactor);
        (row.id.clone(), row)
    });
    let imports = state.zk_imports().filter(|(_, import)| zk::imports::is_active(import)).count();
    Overview {
        server: context.consensus.me().name.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        led: context.consensus.is_leader_reachable(),
        alerts: crate::alerts::read::overview(state, &key.alert_scope, now, redactor),
        attention,
        incidents: incidents(state, now, key),
        jobs,
        nodes,
        capacity,
        deployments: deployments.collect(),
        servers: sources
            .servers
            .iter()
            .map(|row| (row.name.clone(), without_position(row)))
            .collect(),
        imports: u32::try_from(imports).unwrap_or(u32::MAX),
    }
}

fn is_active(status: DeploymentStatus) -> bool {
    matches!(status, DeploymentStatus::Running | DeploymentStatus::Paused)
}

/// A server without its log position and clock, which change constantly.
fn without_position(row: &ServerRow) -> ServerRow {
    ServerRow { last_log_index: None, applied_index: None, clock_ahead_ms: None, ..row.clone() }
}

/// The number of jobs in each state.
fn jobs(
    state: &State,
    now: Timestamp,
    key: &ViewKey,
    attention: &mut AttentionList,
) -> BTreeMap<String, u32> {
    let redactor = &key.redactor();
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    let mut explained = 0;
    for (id, known) in state.jobs().filter(|(id, _)| key.shows(id)) {
        let row = job::row(state, now, id, known, redactor);
        *counts.entry(row.state.to_string()).or_default() += 1;
        let newest = state.deployments_of(known).next_back();
        let is_recent = newest.is_some_and(|newest| {
            let has_failed = newest.status == DeploymentStatus::Failed || newest.reverts.is_some();
            is_active(newest.status) || has_failed && now.since(newest.changed_at) < NOTICE_PERIOD
        });
        let ails = row.failing > 0
            || row.incident.is_some()
            || matches!(row.state, JobState::Failed | JobState::Degraded | JobState::Pending);
        if !(ails || is_recent) || explained == EXPLAINED_MAX {
            continue;
        }
        explained += 1;
        let status = job::status(state, now, id, known, redactor);
        // Failures of a version that was replaced since are only worth a notice.
        let is_current =
            known.ongoing_incident(now).map(|one| known.runs_current(one.last.version));
        let urgency = match is_current {
            Some(true) => Some("failing"),
            Some(false) => urgency(&status).or(Some("notice")),
            None => urgency(&status),
        };
        if let Some(urgency) = urgency {
            let name = id.to_string();
            let one = Attention {
                kind: AttentionKind::Job,
                project: Some(id.project.to_string()),
                name: id.name.to_string(),
                urgency: urgency.to_owned(),
                next_step: next_steps(&status, &name).into_iter().next(),
                sentence: status.sentence,
            };
            attention.insert(format!("{}.job.{name}", rank(urgency)), one);
        }
    }
    counts
}

/// The newest incidents of all jobs.
fn incidents(state: &State, now: Timestamp, key: &ViewKey) -> BTreeMap<String, IncidentRow> {
    let redactor = &key.redactor();
    let jobs = state.jobs().filter(|(id, _)| key.shows(id));
    let all = jobs.flat_map(|(id, job)| job.incidents().map(move |one| (id, job, one)));
    let mut recent: Vec<_> =
        all.filter(|(.., one)| now.since(one.reported_at) < NOTICE_PERIOD).collect();
    recent.sort_by_key(|(.., one)| std::cmp::Reverse(one.reported_at));
    let rows = recent.into_iter().take(EXPLAINED_MAX).map(|(id, job, one)| {
        let row = IncidentRow {
            output_tail: String::new(),
            ..incident::row(now, id, job, one, redactor)
        };
        (format!("{id}.{}", one.first_at.0), row)
    });
    rows.collect()
}

/// Steps that wait for approval.
fn runs(state: &State, now: Timestamp, key: &ViewKey, attention: &mut AttentionList) {
    for gate in gates(state, now, key).take(EXPLAINED_MAX) {
        let waits = gate.step.summary.unwrap_or(gate.step.message);
        let command = gate.step.command.unwrap_or_else(|| "orch runs".to_owned());
        let name = if gate.project == ProjectName::default().as_str() {
            gate.id.clone()
        } else {
            format!("{}/{}", gate.project, gate.id)
        };
        let one = Attention {
            kind: AttentionKind::Run,
            sentence: format!("{name}: {} {waits}", gate.step.step),
            next_step: Some(NextStep { command, why: "let the run go on".to_owned() }),
            urgency: "waiting".to_owned(),
            project: Some(gate.project),
            name: gate.id,
        };
        let step = &gate.step.step;
        let project = one.project.as_deref().unwrap_or_default();
        attention.insert(format!("2.run.{project}/{}.{step}", one.name), one);
    }
}

/// How urgent the state of a job is; none if it needs no attention.
fn urgency(status: &JobStatus) -> Option<&'static str> {
    let newest = status.deployments.first();
    match status.row.state {
        JobState::Failed | JobState::Degraded => Some("failing"),
        _ if status.row.failing > 0 || status.unplaced.is_some() => Some("failing"),
        _ if newest.is_some_and(|newest| {
            newest.needs_promotion || newest.status == DeploymentState::Paused
        }) =>
        {
            Some("waiting")
        }
        _ => newest
            .is_some_and(|newest| {
                newest.status == DeploymentState::Failed || newest.reverts.is_some()
            })
            .then_some("notice"),
    }
}

fn rank(urgency: &str) -> u8 {
    match urgency {
        "failing" => 1,
        "waiting" => 2,
        _ => 3,
    }
}

/// The number of nodes in each state, and their capacity.
fn nodes(
    state: &State,
    now: Timestamp,
    sources: &ViewInputs,
    attention: &mut AttentionList,
) -> (BTreeMap<String, u32>, Option<Capacity>) {
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    let mut total = Resources::default();
    let mut reserved = Resources::default();
    let mut used = Used::default();
    for known in state.nodes() {
        let row = node::row_with_heartbeat(state, known, &sources.usage, now);
        *counts.entry(row.state.to_string()).or_default() += 1;
        if known.state == NodeState::Ready {
            add(&mut total, &row.resources);
            add(&mut reserved, &row.allocated);
            let more = sources.used_by(&known.name).unwrap_or_default();
            used = rounded(used.cpu + more.cpu, used.memory + more.memory);
        }
        let urgency = match row.state {
            NodeRowState::Lost => "failing",
            NodeRowState::Suspect | NodeRowState::Probation | NodeRowState::Degraded => "notice",
            _ => continue,
        };
        let NodeRow { name, state, reason, .. } = &row;
        let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        let command = format!("orch node status {name}");
        let step = (command.as_str(), "show the node and what is placed there");
        note(
            attention,
            AttentionKind::Node,
            name,
            urgency,
            format!("node {name} is {state}{why}"),
            step,
        );
    }
    (counts, Some(Capacity { total, reserved, used }))
}

fn add(sum: &mut Resources, more: &Resources) {
    sum.cpu_milli += more.cpu_milli;
    sum.memory += more.memory;
    sum.disk += more.disk;
    sum.gpu += more.gpu;
    sum.gpu_milli += more.gpu_milli;
}

fn note(
    attention: &mut AttentionList,
    kind: AttentionKind,
    name: &str,
    urgency: &str,
    sentence: String,
    (command, why): (&str, &str),
) {
    let next_step = Some(NextStep { command: command.to_owned(), why: why.to_owned() });
    let urgency = urgency.to_owned();
    let key = format!("{}.{kind}.{name}", rank(&urgency));
    let name = name.to_owned();
    attention.insert(key, Attention { kind, project: None, name, urgency, sentence, next_step });
}
