//! Converts allocations to the API's JSON types, and lists unplaced replicas with the reason.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::jobs::allocation::{
    AllocStatus, Allocation, CheckResult, Desired, Health, TaskState,
};
use crate::model::jobs::job::JobKind;
use crate::model::name::{AllocId, JobId, NodeName, TaskName};
use crate::planner::dependencies::waits_for;
use crate::planner::scheduler::{
    PlacementExplanation, explain, explain_replica, refusal_when_empty,
};
use crate::query::access::values::ReportRedactor;
use crate::state::{Job, State};
use crate::view::jobs::allocation::{
    AllocationRow, AllocationState, AllocationStatus, CheckRow, CheckRowKind, NoteRow, TaskRow,
};
use crate::view::reason::Render;

/// The sort key of an entry; a cursor contains one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AllocationKey {
    pub job: JobId,
    pub index: u32,
    /// Unplaced replicas sort after placed ones.
    pub alloc: AllocId,
}

const NOT_PLACED: AllocId = AllocId(u64::MAX);

/// An entry of the list: an allocation or an unplaced replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllocationEntry {
    pub key: AllocationKey,
    /// For an unplaced replica of a system job: its node.
    node: Option<NodeName>,
}

impl AllocationEntry {
    pub fn placed(alloc: &Allocation) -> Self {
        let key = AllocationKey { job: alloc.job.clone(), index: alloc.index, alloc: alloc.id };
        Self { key, node: None }
    }

    fn unplaced(job: &JobId, index: u32, node: Option<NodeName>) -> Self {
        Self { key: AllocationKey { job: job.clone(), index, alloc: NOT_PLACED }, node }
    }
}

/// A job's entries in order: each desired replica, those still stopping, and the runs of a finished
/// batch job; with `all`, also every ended allocation that is kept.
pub fn entries(state: &State, id: &JobId, job: &Job, all: bool) -> Vec<AllocationEntry> {
    let mut entries: Vec<AllocationEntry> = match job.spec().kind {
        JobKind::System => of_system(state, id, job),
        JobKind::Framework => Vec::new(),
        _ => of_replicas(state, id, job),
    };
    let shown: BTreeSet<AllocId> = entries.iter().map(|entry| entry.key.alloc).collect();
    let others = state.allocs_of(id).filter(|alloc| all || !alloc.ended());
    entries.extend(
        others
            .filter(|alloc| !shown.contains(&alloc.id))
            .map(|alloc| AllocationEntry::placed(alloc)),
    );
    entries.sort_by(|left, right| left.key.cmp(&right.key));
    entries
}

/// The current allocation of each replica: the active one, otherwise the last one. For a batch job,
/// a completed run takes precedence over failed ones.
pub fn newest<'s>(state: &'s State, id: &JobId) -> BTreeMap<u32, &'s Allocation> {
    let mut newest: BTreeMap<u32, &Allocation> = BTreeMap::new();
    let job = state.job(id);
    let key = |alloc: &Allocation| {
        let done = job.is_some_and(|job| is_done(job, alloc));
        (!alloc.ended(), done, alloc.id)
    };
    for alloc in state.allocs_of(id) {
        let known = newest.entry(alloc.index).or_insert(alloc);
        if key(alloc) > key(known) {
            *known = alloc;
        }
    }
    newest
}

/// Whether it runs a version, or one with identical replicas.
pub fn runs_version(job: &Job, alloc: &Allocation, version: u64) -> bool {
    alloc.version == version
        || (job.version(version).is_some() && job.runs_alike(version, alloc.version))
}

fn of_replicas(state: &State, id: &JobId, job: &Job) -> Vec<AllocationEntry> {
    let newest = newest(state, id);
    if !job.active() {
        // A finished batch job shows its runs.
        let shown = newest.values().filter(|alloc| job.outcome.is_some() || !alloc.ended());
        return shown.map(|alloc| AllocationEntry::placed(alloc)).collect();
    }
    (0..job.replicas())
        .map(|index| match newest.get(&index) {
            Some(alloc) if !alloc.ended() || gave_up(job, alloc) || is_done(job, alloc) => {
                AllocationEntry::placed(alloc)
            }
            _ => AllocationEntry::unplaced(id, index, None),
        })
        .collect()
}

/// Whether it is a successful run of a batch job.
fn is_done(job: &Job, alloc: &Allocation) -> bool {
    alloc.status == AllocStatus::Complete && job.runs_current(alloc.version)
}

/// Whether it has run long enough that earlier exits no longer matter.
pub fn is_steady(state: &State, job: &Job, alloc: &Allocation) -> bool {
    let within = job.spec_of(alloc.version).restart.within;
    alloc.status == AllocStatus::Running
        && alloc.started_at().is_some_and(|at| state.stamp().at.since(at) >= within)
}

/// How many more replicas of a job may be placed now: batch jobs have a limit.
pub(crate) fn placeable_now(state: &State, id: &JobId, job: &Job) -> usize {
    match job.spec().kind {
        JobKind::Batch { parallelism, .. } => {
            let live = state.allocs_of(id).filter(|alloc| !alloc.ended()).count();
            (parallelism as usize).saturating_sub(live)
        }
        _ => usize::MAX,
    }
}

/// Whether its agent gave up, and it is waiting to be rescheduled.
pub fn gave_up(job: &Job, alloc: &Allocation) -> bool {
    alloc.status == AllocStatus::Failed
        && alloc.framework_task().is_none()
        && matches!(alloc.desired, Desired::Run)
        && job.runs_current(alloc.version)
}

fn of_system(state: &State, id: &JobId, job: &Job) -> Vec<AllocationEntry> {
    if !job.active() {
        return Vec::new();
    }
    let mut taken: BTreeSet<u32> = BTreeSet::new();
    let mut on: BTreeMap<&NodeName, &Allocation> = BTreeMap::new();
    for alloc in state.allocs_of(id) {
        let known = on.entry(&alloc.node).or_insert(alloc);
        if (!alloc.ended(), alloc.id) > (!known.ended(), known.id) {
            *known = alloc;
        }
        if !alloc.ended() {
            taken.insert(alloc.index);
        }
    }
    let mut free = (0..).filter(|index| !taken.contains(index));
    target_nodes(state, job)
        .filter_map(|node| match on.get(&node) {
            Some(alloc) if !alloc.ended() || gave_up(job, alloc) => {
                Some(AllocationEntry::placed(alloc))
            }
            _ => Some(AllocationEntry::unplaced(id, free.next()?, Some(node.clone()))),
        })
        .collect()
}

/// The nodes that a system job should run on.
pub(crate) fn target_nodes<'s>(
    state: &'s State,
    job: &'s Job,
) -> impl Iterator<Item = &'s NodeName> {
    let active = job.active();
    state
        .nodes()
        .filter(move |node| active && node.is_schedulable())
        .filter(|node| refusal_when_empty(state, job.spec(), node).is_none())
        .map(|node| &node.name)
}

/// Converts entries to rows; asks the scheduler at most once per job.
#[derive(Debug)]
pub struct RowBuilder<'s> {
    state: &'s State,
    /// Why nodes can't take replicas of a job, and how many may be placed now.
    explained: BTreeMap<JobId, (PlacementExplanation, usize)>,
    redactor: &'s ReportRedactor,
}

impl<'s> RowBuilder<'s> {
    pub fn new(state: &'s State, redactor: &'s ReportRedactor) -> Self {
        Self { state, explained: BTreeMap::new(), redactor }
    }

    /// The entry as a row; none if it no longer exists.
    pub fn row(&mut self, entry: &AllocationEntry) -> Option<AllocationRow> {
        if entry.key.alloc != NOT_PLACED {
            let alloc = self.state.alloc(entry.key.alloc)?;
            return Some(row(self.state, alloc, self.redactor));
        }
        let job = self.state.job(&entry.key.job)?;
        let index = entry.key.index;
        let explain_this = || explain_replica(self.state, job.spec(), index, None);
        let own_home = self.state.data_node(&entry.key.job, job.spec(), index) != Ok(None);
        let (shared, at_once) = self.explained.entry(entry.key.job.clone()).or_insert_with(|| {
            (explain(self.state, job.spec()), placeable_now(self.state, &entry.key.job, job))
        });
        let explanation = if own_home { &explain_this() } else { &*shared };
        Some(AllocationRow {
            project: entry.key.job.project.to_string(),
            job: entry.key.job.name.to_string(),
            index: entry.key.index,
            id: None,
            mesos_task_id: None,
            adopted_task_id: None,
            node: entry.node.as_ref().map(ToString::to_string),
            version: job.current().version,
            state: AllocationState::Pending,
            health: "unknown".to_owned(),
            ready: false,
            gave_up: false,
            moving: None,
            checks: Vec::new(),
            container_id: None,
            ports: BTreeMap::new(),
            address: None,
            network_address: None,
            port_addresses: BTreeMap::new(),
            restarts: 0,
            replica_restarts: None,
            started_at: None,
            created_at: None,
            reason_code: None,
            message: match (waits_for(self.state, job), at_once) {
                (Some(why), _) => why,
                (None, 0) => "queued: parallelism reached".to_owned(),
                (None, _) => unplaced_reason(explanation),
            },
        })
    }
}

/// Why a replica is not placed.
fn unplaced_reason(explanation: &PlacementExplanation) -> String {
    let refusals = &explanation.refusals;
    if refusals.most_frequent().is_some_and(|refusal| refusal.applies_to_all_nodes()) {
        refusals.to_string()
    } else if explanation.fits.is_empty() {
        format!("can't be placed ({refusals})")
    } else {
        "about to be placed".to_owned()
    }
}

/// Its state; `stopping` from the order to stop until it has ended.
pub fn state_of(alloc: &Allocation) -> AllocationState {
    match alloc.desired {
        Desired::Stop(_) if !alloc.ended() => AllocationState::Stopping,
        _ if alloc.has_exited() => AllocationState::Complete,
        _ => alloc.status.into(),
    }
}

/// An allocation as a row.
pub fn row(state: &State, alloc: &Allocation, redactor: &ReportRedactor) -> AllocationRow {
    let mut ports: BTreeMap<_, _> =
        alloc.grant.ports.iter().map(|(name, port)| (name.to_string(), *port)).collect();
    let mut port_addresses = port_addresses(state, alloc);
    if let Some(spec) = alloc.grant.address.and_then(|_| state.spec_of(alloc)) {
        for port in spec.ports() {
            let Some(endpoint) = spec.cluster_endpoint(port, &alloc.grant) else { continue };
            ports.insert(port.name.to_string(), endpoint.port());
            port_addresses.insert(port.name.to_string(), endpoint.ip().to_string());
        }
    }
    let mut checks: Vec<_> =
        ordered_tasks(state, alloc).flat_map(|(name, task)| checks(name, task)).collect();
    redactor.hide(&alloc.job, checks.iter_mut().map(|check| &mut check.message));
    AllocationRow {
        project: alloc.job.project.to_string(),
        job: alloc.job.name.to_string(),
        index: alloc.index,
        id: Some(alloc.id.to_string()),
        mesos_task_id: alloc.framework_task().map(str::to_owned),
        adopted_task_id: if alloc.grant.adopted.is_empty() {
            None
        } else {
            (*alloc.grant.mesos_task).clone()
        },
        node: Some(alloc.node.to_string()),
        version: alloc.version,
        state: state_of(alloc),
        health: if alloc.has_exited() { Health::Unknown } else { alloc.health }.as_str().to_owned(),
        ready: alloc.available() && !alloc.has_exited(),
        gave_up: alloc.gave_up,
        moving: alloc.moving.as_ref().map(|to| to.reason.sentence()),
        checks,
        container_id: ordered_tasks(state, alloc)
            .find_map(|(_, task)| task.container_id.as_deref().map(str::to_owned)),
        ports,
        address: state.node(&alloc.node).map(|node| node.address.clone()),
        network_address: alloc.grant.address.map(|address| address.to_string()),
        port_addresses,
        restarts: alloc.restarts(),
        replica_restarts: state
            .job(&alloc.job)
            .map(|job| job.replica_restarts(alloc))
            .filter(|total| *total > alloc.restarts() && !alloc.ended()),
        started_at: alloc.started_at().map(Into::into),
        created_at: Some(alloc.created_at.into()),
        message: shown_message(alloc, redactor),
        reason_code: match alloc.desired {
            Desired::Stop(reason) => reason.reason_code(),
            Desired::Run if alloc.disconnected_at.is_some() => Some("disconnected".to_owned()),
            Desired::Run => alloc.message.reason_code(),
        },
    }
}

/// The ports that the job publishes on an explicit address.
fn port_addresses(state: &State, alloc: &Allocation) -> BTreeMap<String, String> {
    let tasks = state.spec_of(alloc).map(|spec| &spec.tasks);
    let addresses = tasks.into_iter().flatten().flat_map(|task| &task.options.addresses);
    addresses.map(|(name, address)| (name.to_string(), address.to_string())).collect()
}

/// Its current activity or error; while it is stopping, the reason first.
pub fn message(alloc: &Allocation) -> String {
    match alloc.desired {
        Desired::Stop(reason) if alloc.message.is_empty() => reason.sentence(),
        Desired::Stop(reason) => format!("{}; {}", reason.sentence(), alloc.message.sentence()),
        Desired::Run if alloc.disconnected_at.is_some() => {
            "the node's agent is disconnected".to_owned()
        }
        Desired::Run => alloc.message.sentence(),
    }
}

/// Its [`message`] as a caller may see it.
pub(crate) fn shown_message(alloc: &Allocation, redactor: &ReportRedactor) -> String {
    let mut text = message(alloc);
    redactor.hide_quoted(&alloc.job, alloc.message.reports(), &mut text);
    text
}

/// Its tasks, in the order of the job file.
pub(crate) fn ordered_tasks<'s>(
    state: &'s State,
    alloc: &'s Allocation,
) -> impl Iterator<Item = (&'s TaskName, &'s TaskState)> {
    let place =
        |name: &TaskName| state.spec_of(alloc)?.tasks.iter().position(|task| task.name == *name);
    let mut tasks: Vec<_> = alloc.tasks.iter().collect();
    tasks.sort_by_key(|(name, _)| place(name).unwrap_or(usize::MAX));
    tasks.into_iter()
}

/// The details of an allocation.
pub fn status(state: &State, alloc: &Allocation, redactor: &ReportRedactor) -> AllocationStatus {
    let mut status = AllocationStatus {
        row: row(state, alloc, redactor),
        tasks: ordered_tasks(state, alloc)
            .map(|(name, task)| task_row(name.as_str(), task))
            .collect(),
        reserved: alloc.reserved.into(),
        gpus: alloc.grant.gpus.to_vec(),
        stop_reason: match alloc.desired {
            Desired::Run => None,
            Desired::Stop(reason) => Some(reason.sentence()),
        },
        previous: alloc.previous.map(|id| id.to_string()),
        failures: alloc.failures,
        changed_at: alloc.changed_at.into(),
        health_since: alloc.health_since.into(),
        notes: alloc
            .notes
            .iter()
            .map(|note| NoteRow {
                at: note.at.into(),
                text: note.text.sentence(),
                reason_code: note.text.reason_code(),
            })
            .collect(),
    };
    for (row, note) in status.notes.iter_mut().zip(&alloc.notes) {
        redactor.hide_quoted(&alloc.job, note.text.reports(), &mut row.text);
    }
    let tasks = status.tasks.iter_mut().flat_map(|task| [&mut task.error, &mut task.output_tail]);
    redactor.hide(&alloc.job, tasks);
    status
}

fn checks(name: &TaskName, task: &TaskState) -> Vec<CheckRow> {
    let row = |kind: CheckRowKind, result: &CheckResult| CheckRow {
        task: name.to_string(),
        kind,
        passing: result.passing,
        message: result.message.clone(),
        since: result.since.into(),
    };
    let health = task.liveness.as_ref().map(|result| row(CheckRowKind::Health, result));
    let readiness = task.readiness.as_ref().map(|result| row(CheckRowKind::Readiness, result));
    health.into_iter().chain(readiness).collect()
}

fn task_row(name: &str, task: &TaskState) -> TaskRow {
    TaskRow {
        task: name.to_owned(),
        state: task.phase.into(),
        container_id: task.container_id.as_deref().map(str::to_owned),
        started_at: task.started_at.map(Into::into),
        finished_at: task.finished_at.map(Into::into),
        exit_code: task.exit_code,
        oom_killed: task.oom_killed,
        restarts: task.restarts,
        error: task.error.clone(),
        output_tail: task.output_tail.to_string(),
    }
}
