//! The contents of each view, computed from the state and the latest measurements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};

use super::overview::overview;
use super::runs::{one_run, runs};
use crate::api::monitoring::measurements;
use crate::api::proxies::add_port_problems;
use crate::api::{servers, zk};
use crate::consensus::View;
use crate::control::{Caller, Context, Problem, ProjectScope};
use crate::limits::MAP_REPLICAS_MAX;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired};
use crate::model::jobs::job::{JobKind, VolumeMount, VolumeSource};
use crate::model::name::{AllocId, JobId, NodeName, ProjectName};
use crate::model::nodes::agent::DOMAIN;
use crate::model::runs::run::{RunId, RunStatus};
use crate::model::time::Timestamp;
use crate::query::access::values::{ReportRedactor, Visibility, permissions_for, visibility};
use crate::query::allocations::{allocation, endpoint};
use crate::query::deployments::deployment;
use crate::query::jobs::job;
use crate::query::nodes::node;
use crate::query::projects::project;
use crate::server::{AgentUsage, ProxyReach, ProxyReports};
use crate::state::State;
use crate::view::console::live::{
    ImportLine, ImportsView, JobLine, JobView, JobsView, LiveQuery, MapDot, MapHost, MapView,
    NodeLine, NodeView, NodesView, ProjectView, ProjectsView, Used, ViewName,
};
use crate::view::monitoring::map::MapConnection;
use crate::view::next_step::next_steps;
use crate::view::nodes::node::NodeRow;
use crate::view::servers::server::ServerRow;
use crate::view::zk::migration::next;

/// Measurements are rounded, so that viewers only receive significant changes.
const MEMORY_STEP: u64 = 1 << 20;

/// A view, and what its viewers may see of it. Viewers with the same key receive the same data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ViewKey {
    kind: ViewKind,
    projects: ProjectScope,
    pub(super) sees_nodes: bool,
    sees_servers: bool,
    pub(super) sees_znodes: bool,
    /// The jobs whose values it shows, and those whose output it quotes.
    sees_values: JobScope,
    sees_output: JobScope,
    /// The projects whose alerts it shows.
    pub(super) alert_scope: ProjectScope,
}

/// The jobs of some projects, and further jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct JobScope {
    projects: Vec<ProjectScope>,
    jobs: BTreeSet<JobId>,
}

impl JobScope {
    fn includes(&self, id: &JobId) -> bool {
        self.projects.iter().any(|scope| scope.includes(&id.project)) || self.jobs.contains(id)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ViewKind {
    Overview,
    Jobs,
    Job(JobId),
    Nodes,
    Node(NodeName),
    Map,
    Imports,
    Runs,
    Run(RunId),
    Projects,
    Project(ProjectName),
}

impl ViewKey {
    pub(super) fn new(
        caller: &Caller,
        query: &LiveQuery,
        projects: ProjectScope,
        state: &State,
    ) -> Result<Self, Problem> {
        let read = |kind| Permission::new(Verb::Read, kind);
        let name = || {
            let missing = || Problem::bad_request("?name= is missing; this view needs it");
            query.name.as_deref().ok_or_else(missing)
        };
        let wrong = |error: &dyn std::fmt::Display| Problem::invalid(format!("?name=: {error}"));
        let what = match query.view {
            ViewName::Overview => ViewKind::Overview,
            ViewName::Jobs => ViewKind::Jobs,
            ViewName::Job => {
                let name = name()?.parse().map_err(|error| wrong(&error))?;
                ViewKind::Job(JobId { project: projects.single()?, name })
            }
            ViewName::Nodes => ViewKind::Nodes,
            ViewName::Node => ViewKind::Node(name()?.parse().map_err(|error| wrong(&error))?),
            ViewName::Map => ViewKind::Map,
            ViewName::Imports => ViewKind::Imports,
            ViewName::Projects => ViewKind::Projects,
            ViewName::Project => ViewKind::Project(projects.single()?),
            ViewName::Runs => ViewKind::Runs,
            ViewName::Run => {
                let mut id: RunId = name()?.parse().map_err(|error| wrong(&error))?;
                id.job.project = projects.single()?;
                ViewKind::Run(id)
            }
        };
        match what {
            ViewKind::Nodes | ViewKind::Node(_) => caller.needs(read(Kind::Node), None)?,
            ViewKind::Projects | ViewKind::Project(_) => match &projects {
                ProjectScope::All => caller.needs(read(Kind::Project), None)?,
                ProjectScope::Only(all) => {
                    all.iter().try_for_each(|one| caller.needs(read(Kind::Project), Some(one)))?;
                }
            },
            ViewKind::Imports => caller.needs(read(Kind::Znode), None)?,
            _ => {}
        }
        let sees = |kind| caller.may(read(kind), None);
        let scope_of = |permission: Permission, within: &ProjectScope| {
            if caller.may(permission, None) {
                return within.clone();
            }
            let mut own = caller.own_projects(permission);
            own.retain(|one| within.includes(one) && caller.may(permission, Some(one)));
            ProjectScope::Only(own.into_iter().collect())
        };
        let alert_scope = scope_of(read(Kind::Alert), &projects);
        let jobs_with = |wanted: Visibility| {
            let scopes = permissions_for(wanted).map(|one| scope_of(one, &ProjectScope::All));
            let mut scope = JobScope { projects: scopes.collect(), jobs: BTreeSet::new() };
            // A role can be limited to names.
            let others = state.jobs().map(|(id, _)| id).filter(|id| !scope.includes(id));
            scope.jobs = others.filter(|id| visibility(caller, id) >= wanted).cloned().collect();
            scope
        };
        Ok(Self {
            kind: what,
            projects,
            sees_nodes: sees(Kind::Node),
            sees_servers: sees(Kind::Server),
            sees_znodes: sees(Kind::Znode),
            sees_values: jobs_with(Visibility::Values),
            sees_output: jobs_with(Visibility::Output),
            alert_scope,
        })
    }

    /// How often measurements are read again.
    pub(super) fn refresh_interval(&self) -> Duration {
        Duration::from_secs(match self.kind {
            ViewKind::Imports => 1,
            ViewKind::Map => 15,
            _ => 5,
        })
    }

    /// Withholds what the viewers may not see of reported texts.
    pub(super) fn redactor(&self) -> ReportRedactor {
        let values = self.sees_values.clone();
        let output = self.sees_output.clone();
        ReportRedactor::new(move |id| match id {
            _ if values.includes(id) => Visibility::Values,
            _ if output.includes(id) => Visibility::Output,
            _ => Visibility::Causes,
        })
    }

    pub(super) fn shows(&self, id: &JobId) -> bool {
        self.projects.includes(&id.project)
    }
}

/// The inputs of a view that are not in the state.
#[derive(Debug, Clone, Default)]
pub(super) struct ViewInputs {
    pub(super) usage: AgentUsage,
    pub(super) servers: Vec<ServerRow>,
    connections: Vec<MapConnection>,
    proxies: ProxyReports,
    cluster_time: Timestamp,
}

impl ViewInputs {
    /// Reads what a view needs.
    pub(super) async fn read(&mut self, context: &Context, key: &ViewKey) {
        self.proxies = context.proxies.clone();
        self.cluster_time = context.consensus.state_time();
        if !matches!(key.kind, ViewKind::Imports | ViewKind::Runs | ViewKind::Run(_)) {
            self.usage = context.agents.usage(None).await.unwrap_or_default();
        }
        if key.kind == ViewKind::Overview && key.sees_servers {
            self.servers = servers::rows(context).await;
        }
        if key.kind == ViewKind::Map {
            // Without history, the map has no lines.
            let lines = measurements::map::connections_now(context, key.projects.clone()).await;
            self.connections = lines.unwrap_or_default();
        }
    }

    /// By allocation.
    fn used(&self) -> impl Iterator<Item = (u64, Used)> {
        let measured = self.usage.nodes.values().filter_map(|info| info.stats.as_ref());
        let each = measured.flat_map(|stats| &stats.allocs);
        each.map(|used| (used.alloc, rounded(used.cpu, used.memory)))
    }

    /// The same, only for some allocations, by the ID that users see.
    fn used_of<'s>(
        &self,
        allocs: impl Iterator<Item = &'s Arc<Allocation>>,
    ) -> BTreeMap<String, Used> {
        let (ids, nodes): (BTreeSet<u64>, BTreeSet<&NodeName>) =
            allocs.map(|alloc| (alloc.id.0, &alloc.node)).unzip();
        let measured =
            nodes.into_iter().filter_map(|node| self.usage.nodes.get(node)?.stats.as_ref());
        let each =
            measured.flat_map(|stats| &stats.allocs).filter(|used| ids.contains(&used.alloc));
        each.map(|used| (AllocId(used.alloc).to_string(), rounded(used.cpu, used.memory))).collect()
    }

    pub(super) fn used_by(&self, node: &NodeName) -> Option<Used> {
        let stats = self.usage.nodes.get(node)?.stats.as_ref()?;
        let used = node::measured_usage(stats);
        Some(rounded(used.cpu_used, used.memory_used))
    }
}

pub(super) fn rounded(cpu: f64, memory: u64) -> Used {
    // Millicores only where they matter: each change is sent to the console.
    let scale = if cpu < 0.02 { 1000.0 } else { 100.0 };
    let cpu = if cpu.is_finite() { (cpu.max(0.0) * scale).round() / scale } else { 0.0 };
    Used { cpu, memory: memory.next_multiple_of(MEMORY_STEP) }
}

fn json(view: impl Serialize) -> Value {
    serde_json::to_value(view).unwrap_or_default()
}

/// A view as JSON.
pub(super) fn contents(
    context: &Context,
    view: &View,
    now: Timestamp,
    key: &ViewKey,
    sources: &ViewInputs,
) -> Value {
    let state = &*view.state;
    match &key.kind {
        ViewKind::Overview => json(overview(context, state, now, key, sources)),
        ViewKind::Jobs => json(jobs(state, now, key, sources)),
        ViewKind::Job(id) => match one_job(view, now, id, sources, &key.redactor()) {
            Some(view) => json(view),
            None => missing(context, "job", id),
        },
        ViewKind::Nodes => json(nodes(state, now, sources)),
        ViewKind::Node(name) => match one_node(state, now, name, sources, &key.redactor()) {
            Some(view) => json(view),
            None => missing(context, "node", name),
        },
        ViewKind::Map => json(map(state, now, key, sources, MAP_REPLICAS_MAX)),
        ViewKind::Projects => json(projects(state, key, sources)),
        ViewKind::Project(name) => match project::status(state, now, name, &key.redactor()) {
            Some(status) => {
                let used = by_project(state, sources).remove(name.as_str()).unwrap_or_default();
                json(ProjectView { status, used })
            }
            None => missing(context, "project", name),
        },
        ViewKind::Runs => json(runs(state, now, key)),
        ViewKind::Run(id) => match one_run(state, now, key, id) {
            Some(view) => json(view),
            None => missing(context, "run", id),
        },
        ViewKind::Imports => {
            let imports = state.zk_imports().map(|(name, import)| {
                let row = zk::imports::import_row(context, name, import, view);
                (name.to_owned(), ImportLine { next_step: next(&row), row })
            });
            json(ImportsView { imports: imports.collect() })
        }
    }
}

/// A view shows this server's own state, which gets a new object only while a leader is reachable.
fn missing(context: &Context, kind: &str, name: &dyn std::fmt::Display) -> Value {
    let problem = if context.consensus.is_leader_reachable() {
        Problem::not_found(kind, name)
    } else {
        let detail =
            format!("no leader: this server can't check whether {kind} {name} exists; ask another");
        Problem::unavailable("no_leader", detail)
    };
    json!({ "problem": { "code": problem.code, "detail": problem.detail } })
}

fn jobs(state: &State, now: Timestamp, key: &ViewKey, sources: &ViewInputs) -> JobsView {
    let mut used: BTreeMap<&JobId, Used> = BTreeMap::new();
    for (id, one) in sources.used() {
        if let Some(alloc) = state.alloc(AllocId(id)) {
            let sum = used.entry(&alloc.job).or_default();
            *sum = rounded(sum.cpu + one.cpu, sum.memory + one.memory);
        }
    }
    let redactor = &key.redactor();
    let lines = state.jobs().filter(|(id, _)| key.shows(id)).map(|(id, known)| {
        let newest = state.deployments_of(known).next_back();
        let line = JobLine {
            row: job::row(state, now, id, known, redactor),
            used: used.get(id).copied().unwrap_or_default(),
            deployment: newest.map(|newest| deployment::row(state, now, newest, redactor)),
        };
        (format!("{}/{}", id.project, id.name), line)
    });
    JobsView { jobs: lines.collect() }
}

/// What the replicas of each project use.
fn by_project(state: &State, sources: &ViewInputs) -> BTreeMap<String, Used> {
    let mut used: BTreeMap<&ProjectName, Used> = BTreeMap::new();
    for (id, one) in sources.used() {
        if let Some(alloc) = state.alloc(AllocId(id)) {
            let sum = used.entry(&alloc.job.project).or_default();
            *sum = rounded(sum.cpu + one.cpu, sum.memory + one.memory);
        }
    }
    used.into_iter().map(|(name, sum)| (name.to_string(), sum)).collect()
}

fn projects(state: &State, key: &ViewKey, sources: &ViewInputs) -> ProjectsView {
    let capacity = state.capacity();
    let shown = state.projects().all().filter(|one| key.projects.includes(&one.name));
    let projects: BTreeMap<_, _> =
        shown.map(|one| (one.name.to_string(), project::row(state, one, capacity))).collect();
    let mut used = by_project(state, sources);
    used.retain(|name, _| projects.contains_key(name));
    ProjectsView { projects, used, capacity: key.sees_nodes.then(|| capacity.into()) }
}

fn one_job(
    view: &View,
    now: Timestamp,
    id: &JobId,
    sources: &ViewInputs,
    redactor: &ReportRedactor,
) -> Option<JobView> {
    let known = view.state.job(id)?;
    let mut status = job::status(&view.state, now, id, known, redactor);
    if !status.exposed.is_empty() {
        let reach = ProxyReach::new(&sources.proxies, &view.state, sources.cluster_time);
        add_port_problems(&mut status.exposed, known.spec(), &reach);
    }
    let next_steps = next_steps(&status, &id.to_string());
    let replicas = std::mem::take(&mut status.allocations).into_iter().map(|row| {
        let key = row.id.clone().unwrap_or_else(|| format!("unplaced.{}", row.index));
        (key, row)
    });
    let spec = known.spec();
    let images: BTreeSet<_> = spec.all_tasks().filter_map(|task| Some(task.image()?.0)).collect();
    let mounts: BTreeSet<_> =
        spec.all_tasks().flat_map(|task| &task.volumes).filter_map(mount_text).collect();
    let has_name = matches!(spec.kind, JobKind::Service { .. } | JobKind::System);
    Some(JobView {
        images: images.into_iter().map(str::to_owned).collect(),
        mounts: mounts.into_iter().collect(),
        dns_name: has_name.then(|| format!("{}.{}.{DOMAIN}", id.name, id.project)),
        replicas: replicas.collect(),
        used: sources.used_of(view.state.live_of(id)),
        endpoints: endpoint::list(&view.state, view.applied_index, id, known, None).endpoints,
        next_steps,
        status,
    })
}

fn mount_text(mount: &VolumeMount) -> Option<String> {
    let (VolumeSource::Named(source) | VolumeSource::Path(source)) = &mount.source else {
        return None;
    };
    Some(format!("{source}:{}{}", mount.target, if mount.read_only { ":ro" } else { "" }))
}

fn nodes(state: &State, now: Timestamp, sources: &ViewInputs) -> NodesView {
    let lines = state.nodes().map(|known| {
        let row = node::row_with_heartbeat(state, known, &sources.usage, now);
        // A heartbeat alone does not change the view.
        let row = NodeRow { last_heard: None, ..row };
        (row.name.clone(), NodeLine { used: sources.used_by(&known.name), row })
    });
    NodesView { nodes: lines.collect() }
}

fn one_node(
    state: &State,
    now: Timestamp,
    name: &NodeName,
    sources: &ViewInputs,
    redactor: &ReportRedactor,
) -> Option<NodeView> {
    let known = state.node(name)?;
    let mut status = node::status(state, known, &sources.usage, now, redactor);
    let placed = std::mem::take(&mut status.placed).into_iter();
    let replicas = placed.filter_map(|row| Some((row.id.clone()?, row)));
    Some(NodeView {
        replicas: replicas.collect(),
        used: sources.used_of(state.allocs_on(name)),
        status,
    })
}

fn map(state: &State, now: Timestamp, key: &ViewKey, sources: &ViewInputs, max: usize) -> MapView {
    let used = |alloc: &Allocation| {
        let stats = sources.usage.nodes.get(&alloc.node)?.stats.as_ref()?;
        let used = stats.allocs.iter().find(|used| used.alloc == alloc.id.0)?;
        Some(rounded(used.cpu, used.memory))
    };
    let nodes = state.nodes().map(|known| {
        let row = node::row(state, known);
        let host = MapHost {
            state: row.state,
            cpu_milli: row.resources.cpu_milli,
            memory: row.resources.memory,
            used: sources.used_by(&known.name),
        };
        (row.name, host)
    });
    // Each run has an index of its own, so that a later one replaces no allocation.
    let is_of_failed_last_run = |alloc: &Allocation| {
        let last = state.runs().of(&alloc.job).next_back();
        last.is_some_and(|run| run.id.number == alloc.index && run.status == RunStatus::Failed)
    };
    // Those that have failed are what people look for, until they are replaced.
    let has_failed = |alloc: &Allocation| {
        alloc.status == AllocStatus::Failed
            && matches!(alloc.desired, Desired::Run)
            && (alloc.grant.attempt.is_none() || is_of_failed_last_run(alloc))
            && state.replica(&alloc.job, alloc.index).is_some_and(|newest| newest.id == alloc.id)
    };
    let shown = |alloc: &&Arc<Allocation>| !alloc.ended() || has_failed(alloc);
    let mut jobs: BTreeMap<String, BTreeMap<String, MapDot>> = BTreeMap::new();
    let ids = state.smallest_jobs_first().into_iter().filter(|id| key.shows(id));
    let mut allocs = ids.flat_map(|id| state.allocs_of(id)).filter(shown);
    for alloc in allocs.by_ref().take(max) {
        let dot = MapDot {
            index: alloc.index,
            node: alloc.node.to_string(),
            version: alloc.version,
            state: allocation::state_of(alloc),
            ready: alloc.available() && !alloc.has_exited(),
            used: used(alloc),
        };
        let job = format!("{}/{}", alloc.job.project, alloc.job.name);
        jobs.entry(job).or_default().insert(alloc.id.to_string(), dot);
    }
    let unstable =
        state.jobs().filter(|(id, job)| key.shows(id) && job.ongoing_incident(now).is_some());
    let unstable = unstable.map(|(id, _)| format!("{}/{}", id.project, id.name)).collect();
    MapView {
        nodes: if key.sees_nodes { nodes.collect() } else { BTreeMap::new() },
        jobs,
        truncated: allocs.next().is_some(),
        unstable,
        connections: sources.connections.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};
    use crate::model::nodes::node::Node;
    use crate::model::time::Millis;
    use crate::planner::{PlanInputs, PlanScope, plan};
    use crate::state::{Command, Stamp};

    fn placed(files: &[&str]) -> State {
        let mut state = State::newest();
        let now = Timestamp(1_000_000);
        let apply = |state: &mut State, command: Command| {
            let stamp = Stamp { index: state.stamp().index + 1, at: now };
            state.apply(stamp, &command.into()).reply.unwrap();
        };
        apply(&mut state, Command::RegisterNode { spec: Node::example("n1").spec });
        for spec in files.iter().flat_map(|file| read(file, Format::Yaml).unwrap()) {
            apply(&mut state, Command::SubmitJob { spec: spec.into(), if_version: None });
        }
        let inputs = PlanInputs { now, node_timeout: Millis(10_000), ..PlanInputs::default() };
        let scope = PlanScope { all: true, ..PlanScope::default() };
        for command in plan(&state, &inputs, &scope).commands {
            apply(&mut state, command);
        }
        state
    }

    #[test]
    fn a_truncated_map_keeps_small_jobs_and_says_so() {
        let state =
            placed(&["{ job: a, image: a, replicas: 3 }", "{ job: b, image: b, replicas: 1 }"]);
        let key = ViewKey {
            kind: ViewKind::Map,
            projects: ProjectScope::All,
            sees_nodes: true,
            sees_servers: false,
            sees_znodes: false,
            sees_values: JobScope::default(),
            sees_output: JobScope::default(),
            alert_scope: ProjectScope::All,
        };
        for (max, dots, truncated) in [(3, [2, 1], true), (4, [3, 1], false)] {
            let view = map(&state, state.stamp().at, &key, &ViewInputs::default(), max);
            assert_eq!(view.jobs.values().map(BTreeMap::len).collect::<Vec<_>>(), dots);
            assert_eq!(view.truncated, truncated);
        }
    }
}
