//! `/v2/events`: the state's events in Marathon's names and order.
//!
//! A stream has no queue: it reads the state's events at the pace of its client, so that a stalled
//! client blocks no other. One that falls behind the oldest event is closed; Marathon's clients
//! then reconnect, and read all apps.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use axum::response::IntoResponse;
use axum::response::sse::{self, KeepAlive, Sse};
use orch_marathon::api::task::{KILLING, MarathonTaskView, check_count, state_names};
use orch_marathon::api::{id, service_ports};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::call::MarathonCall;
use super::catalog::{AppCatalog, declared_as, instances_of, kind_of, task};
use super::render::JsonWriter;
use super::reply::MarathonResult;
use super::scope::IdScope;
use super::{plans, values};
use crate::consensus::View;
use crate::control::StreamSlot;
use crate::http::sse::KEEP_ALIVE_INTERVAL;
use crate::model::jobs::allocation::{AllocStatus, Health, ReportKind};
use crate::model::mesos::marathon::{
    self, DefinitionKind, DeploymentPlan, FormerVersion, PlanAction,
};
use crate::model::name::{AllocId, JobId};
use crate::model::reason::Reason;
use crate::model::time::Timestamp;
use crate::query::access::values::redactor_for;
use crate::state::mesos::marathon::PlanRecord;
use crate::state::{
    AllocChange, DeploymentChange, Event, EventRecord, Job, JobChange, PlanEvent, State,
};
use crate::view::encoding::time::Time;
use crate::view::reason::Render;

pub(super) async fn stream(call: MarathonCall) -> MarathonResult {
    let _slot = call.context().stream_slot(&call.caller)?;
    // The stream starts after this client's earlier changes.
    let state = call.context().newest().await?.state;
    let mut reader = MarathonEventReader {
        views: call.context().consensus.event_views(),
        scope: IdScope::of(&call.caller, &state),
        before: state.clone(),
        state,
        records: VecDeque::new(),
        ready: VecDeque::new(),
        ids: BTreeMap::new(),
        ended: BTreeSet::new(),
        tasks: BTreeMap::new(),
        at: call.context().consensus.state_time(),
        call,
        _slot,
    };
    reader.find_ids();
    let from = reader.call.caller.from.ip().to_canonical();
    reader.emit("event_stream_attached", || json!({ "remoteAddress": from }));
    let events = futures::stream::unfold(reader, |mut reader| async {
        Some((Ok::<_, Infallible>(reader.next().await?), reader))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL)).into_response())
}

/// What a client has been sent of a task that has not ended.
#[derive(Debug, Clone, Copy, Default)]
struct SentTaskState {
    restarts: u32,
    alive: Option<bool>,
    failures: u32,
    is_killed: bool,
}

/// The position of one client.
struct MarathonEventReader {
    call: MarathonCall,
    scope: IdScope,
    views: watch::Receiver<View>,
    /// The state that has `records`, and the one before: a job may be gone by the time that its last
    /// events are read.
    state: Arc<State>,
    before: Arc<State>,
    records: VecDeque<Arc<EventRecord>>,
    ready: VecDeque<sse::Event>,
    /// The ids of the jobs that the client sees, until they are gone.
    ids: BTreeMap<JobId, String>,
    /// The jobs in `ids` whose termination was sent.
    ended: BTreeSet<JobId>,
    tasks: BTreeMap<AllocId, SentTaskState>,
    /// The time of the event that is being translated.
    at: Timestamp,
    _slot: StreamSlot,
}

impl MarathonEventReader {
    /// The next event; none at the end of the stream.
    async fn next(&mut self) -> Option<sse::Event> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            if let Some(record) = self.records.pop_front() {
                self.at = record.at;
                self.handle_event(&record)?;
                tokio::task::consume_budget().await;
                continue;
            }
            let seen = self.state.last_event();
            let stop = self.call.context().stop.clone();
            let state = tokio::select! {
                () = stop.cancelled() => return None,
                view = self.views.wait_for(|view| view.state.last_event() > seen) => view.ok()?.state.clone(),
            };
            self.records = state.events_after(seen).ok()?.into();
            self.before = std::mem::replace(&mut self.state, state);
            if self.records.iter().any(|record| self.changes_own_ids(&record.event)) {
                return None;
            }
            if self.records.iter().any(|record| matches!(record.event, Event::JobChanged { .. })) {
                self.find_ids();
            }
        }
    }

    fn find_ids(&mut self) {
        self.ids.retain(|job, _| self.state.job(job).or(self.before.job(job)).is_some());
        let catalog = AppCatalog::new(&self.state, &self.call.caller, self.at);
        self.ids
            .extend(catalog.within(id::ROOT).map(|one| (one.job_id.clone(), one.id.to_owned())));
    }

    /// Whether apps may have got other ids, so that the client has to read them again.
    fn changes_own_ids(&self, event: &Event) -> bool {
        let Event::ProjectChanged { project, .. } = event else { return false };
        let [had, has] =
            [&self.before, &self.state].map(|state| state.projects().has_own_ids(project));
        had != has && self.scope.project().is_none_or(|own| own == project)
    }

    /// Sends an event, if the client wants its type.
    fn emit(&mut self, kind: &str, fields: impl FnOnce() -> Value) {
        let wanted = || self.call.all("event_type");
        if wanted().next().is_none() || wanted().any(|one| one == kind) {
            let mut fields = fields();
            (fields["eventType"], fields["timestamp"]) = (json!(kind), json!(Time(self.at)));
            self.ready.push_back(sse::Event::default().event(kind).data(fields.to_string()));
        }
    }

    /// A job that the client sees, with its id.
    fn job(&self, job: &JobId) -> Option<(String, Arc<Job>)> {
        Some((self.ids.get(job)?.clone(), self.state.job(job).or(self.before.job(job))?.clone()))
    }

    /// The message of an event as the client may see it.
    fn sentence(&self, record: &EventRecord, reason: &Reason) -> String {
        let mut text = reason.sentence();
        redactor_for(&self.call.caller).hide_of_event(&record.event, &mut text);
        text
    }

    /// Translates an event. None if the stream ends: after a restore, the client's state is
    /// outdated.
    fn handle_event(&mut self, event_record: &EventRecord) -> Option<()> {
        let event = &event_record.event;
        match event {
            Event::Restored => return None,
            Event::PlanChanged { plan, change, step, message } => {
                let record =
                    self.state.marathon().record(*plan).or(self.before.marathon().record(*plan));
                if let Some(record) = record
                    .and_then(|one| self.scope.shown_plan(&self.state, &self.call.caller, one))
                {
                    let id = plans::id(self.state.cluster_id(), *plan);
                    let message = self.sentence(event_record, message);
                    self.emit_plan_event(&id, &record, *change, *step, &message);
                }
            }
            Event::DeploymentChanged { message, .. } => {
                let message = self.sentence(event_record, message);
                self.emit_native_deployment(event, &message);
            }
            Event::AllocChanged { change: AllocChange::Exited | AllocChange::OomKill, .. } => {}
            Event::AllocChanged { message, .. } => {
                let message = self.sentence(event_record, message);
                self.emit_alloc_events(event, &message);
            }
            Event::JobChanged { job, change: JobChange::Purged, .. } => {
                self.terminated(job);
                self.ended.remove(job);
            }
            Event::JobChanged { job, .. } => drop(self.ended.remove(job)),
            _ => {}
        }
        Some(())
    }

    fn terminated(&mut self, job: &JobId) {
        if let Some(id) = self.ids.get(job).cloned()
            && self.ended.insert(job.clone())
        {
            self.emit("app_terminated_event", || json!({ "appId": id }));
        }
    }

    /// An app or pod as the client may see it.
    fn definition(&self, id: &str, former: &FormerVersion) -> Value {
        let id_of = |job: &JobId| self.ids.get(job).cloned();
        let declared = declared_as(id, &former.spec, &former.declaration, &id_of);
        let declared = values::shown(&self.call.caller, &former.spec, &declared);
        let mut out = JsonWriter::default();
        out.definition(id, &declared, instances_of(former.spec.kind));
        serde_json::from_slice(&out.0).unwrap_or_default()
    }

    /// The app or pod after an action; none if the action removed it.
    fn target(&self, plan: &DeploymentPlan, action: &PlanAction) -> Option<Value> {
        if action.verb == marathon::ActionKind::Stop {
            return None;
        }
        let job = self.state.job(&action.job)?;
        let known =
            job.versions.iter().rev().find(|known| super::catalog::name_of(known) == plan.version);
        let known = known.unwrap_or(job.current());
        let declaration = match &known.marathon {
            Some(declared) => declared.clone(),
            None => {
                AppCatalog::new(&self.state, &self.call.caller, self.at)
                    .any(&action.id)?
                    .current()
                    .declaration
            }
        };
        Some(self.definition(&action.id, &FormerVersion { spec: known.spec.clone(), declaration }))
    }

    /// A plan as JSON. Unless it is light, it includes the root group before and after, reduced to
    /// what it changes.
    fn plan(&self, id: &str, record: &PlanRecord) -> Value {
        let plan = &record.plan;
        let mut shown =
            json!({ "id": id, "version": Time(plan.version), "steps": plans::all_steps(plan) });
        if self.call.one("plan-format") == Some("light") {
            return shown;
        }
        let root = |all: Vec<Value>| {
            let (pods, apps): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|one| one.get("containers").is_some());
            json!({ "id": id::ROOT, "apps": apps, "pods": pods, "groups": [], "dependencies": [], "version": Time(plan.version) })
        };
        let before = record
            .before
            .iter()
            .filter_map(|(id, former)| Some(self.definition(id, former.as_ref()?)));
        shown["original"] = root(before.collect());
        shown["target"] =
            root(changes(plan).filter_map(|action| self.target(plan, action)).collect());
        shown
    }

    fn emit_plan_event(
        &mut self,
        id: &str,
        record: &PlanRecord,
        change: PlanEvent,
        step: usize,
        why: &str,
    ) {
        let plan = &record.plan;
        let kinds: &[&str] = match change {
            PlanEvent::Started => return self.emit_request_events(record),
            PlanEvent::StepStarted => &["deployment_info"],
            PlanEvent::StepDone => &["deployment_step_success"],
            PlanEvent::Successful => &["deployment_success"],
            PlanEvent::Failed => &["deployment_step_failure", "deployment_failed"],
        };
        if change == PlanEvent::StepDone
            && let Some(done) = plan.steps.get(step)
        {
            for gone in done.iter().filter(|one| one.verb == marathon::ActionKind::Stop) {
                self.terminated(&gone.job);
            }
        }
        let shown = self.plan(id, record);
        for kind in kinds {
            self.emit(kind, || match *kind {
                "deployment_success" => json!({ "id": id, "plan": shown }),
                "deployment_failed" => json!({ "id": id, "plan": shown, "reason": why }),
                _ => {
                    let current = plans::step(plan.steps.get(step).map_or(&[], Vec::as_slice));
                    json!({ "plan": shown, "currentStep": current })
                }
            });
        }
    }

    /// Sends the events for an accepted request, before its deployment begins.
    fn emit_request_events(&mut self, record: &PlanRecord) {
        let plan = &record.plan;
        let mut checks = Vec::new();
        let client = &plan.client;
        let uri = &plan.uri;
        let version = Time(plan.version);
        for action in changes(plan) {
            let before = record
                .before
                .iter()
                .find(|(id, _)| *id == action.id)
                .and_then(|(_, former)| former.as_ref());
            let before = before.map(|former| self.definition(&action.id, former));
            let after = self.target(plan, action);
            if action.kind == DefinitionKind::Pod {
                let kind = match (&before, action.verb) {
                    (_, marathon::ActionKind::Stop) => "pod_deleted_event",
                    (None, _) if !record.before.is_empty() => "pod_created_event",
                    _ => "pod_updated_event",
                };
                self.emit(kind, || json!({ "clientIp": client, "uri": uri }));
                continue;
            }
            let app = after.as_ref().or(before.as_ref());
            self.emit(
                "api_post_event",
                || json!({ "clientIp": client, "uri": uri, "appDefinition": app }),
            );
            let [had, has] = [&before, &after].map(|app| {
                app.as_ref()
                    .and_then(|app| app["healthChecks"].as_array())
                    .cloned()
                    .unwrap_or_default()
            });
            let gone = had
                .iter()
                .filter(|check| !has.contains(check))
                .map(|check| ("remove_health_check_event", check));
            let new = has
                .iter()
                .filter(|check| !had.contains(check))
                .map(|check| ("add_health_check_event", check));
            checks.extend(gone.chain(new).map(|(kind, check)| (kind, &action.id, check.clone())));
        }
        self.emit("group_change_success", || json!({ "groupId": plan.group, "version": version }));
        for (kind, app, check) in checks {
            self.emit(kind, || json!({ "appId": app, "version": version, "healthCheck": check }));
        }
    }

    /// A deployment that was started in orch is a plan with one step.
    fn emit_native_deployment(&mut self, event: &Event, message: &str) -> Option<()> {
        let Event::DeploymentChanged { deployment, job, version, change, .. } = event else {
            return None;
        };
        let (app, job) = self.job(job)?;
        if job.version(*version)?.marathon.as_ref().is_some_and(|known| known.plan.is_some()) {
            return None;
        }
        let known = self.state.deployment(*deployment).or(self.before.deployment(*deployment))?;
        let plan = Arc::new(plans::from_native(&app, &job, known));
        let record = PlanRecord { plan, before: Vec::new(), groups: Vec::new() };
        let changes: &[PlanEvent] = match change {
            DeploymentChange::Started => &[PlanEvent::Started, PlanEvent::StepStarted],
            DeploymentChange::Successful => &[PlanEvent::StepDone, PlanEvent::Successful],
            DeploymentChange::Failed | DeploymentChange::Superseded => &[PlanEvent::Failed],
            _ => &[],
        };
        let id = plans::native_id(self.state.cluster_id(), *deployment);
        changes.iter().for_each(|change| self.emit_plan_event(&id, &record, *change, 0, message));
        Some(())
    }

    fn emit_alloc_events(&mut self, event: &Event, sentence: &str) -> Option<()> {
        let Event::AllocChanged { alloc, job, change, status, health, message, .. } = event else {
            return None;
        };
        let sent = self.tasks.remove(alloc).unwrap_or_else(|| SentTaskState {
            restarts: self.before.alloc(*alloc).map_or(0, |known| known.restarts()),
            ..SentTaskState::default()
        });
        let (app, job) = self.job(job)?;
        let state =
            if self.state.alloc(*alloc).is_some() { &self.state } else { &self.before }.clone();
        let ports = service_ports(job.spec());
        let latest = task((&state, self.at), (&app, &job), state.alloc(*alloc)?, &ports);
        let mut task = MarathonTaskView { restarts: sent.restarts, ..latest };
        let mut sent = sent;
        let is_app = kind_of(&job, task.app) == DefinitionKind::App && check_count(task.spec) > 0;
        let is_killed = match message.report_kind() {
            Some(ReportKind::RestartsExhausted) => {
                task.alloc.tasks.values().any(|task| task.has_error(ReportKind::KilledByCheck))
            }
            kind => kind == Some(ReportKind::KilledByCheck),
        };
        if is_app && !sent.is_killed && is_killed {
            self.health(&task, &job, false, &mut sent);
            let more =
                json!({ "reason": sentence, "host": task.host(), "slaveId": task.alloc.node });
            self.emit("unhealthy_instance_kill_event", || with_task_fields(&task, more));
            sent.is_killed = true;
        }
        // The state may be ahead of the event, so that a restart counts from its own event on.
        let may_restart = match change {
            AllocChange::Restarted => true,
            AllocChange::Status => {
                *status != AllocStatus::Running || task.alloc.began_at < Some(self.at)
            }
            _ => false,
        };
        let is_restarted = may_restart && task.alloc.restarts() > sent.restarts;
        let exit =
            if sent.is_killed { state_names(AllocStatus::Stopped) } else { task.exit_state() };
        if is_restarted {
            self.status(&task, exit.0, exit.1, sentence);
            sent = SentTaskState { restarts: task.alloc.restarts(), ..SentTaskState::default() };
            task = latest;
        }
        let now = match (change, status) {
            (AllocChange::Stopping, _) => Some(KILLING),
            (AllocChange::Status, AllocStatus::Failed) => Some(exit),
            (AllocChange::Status, AllocStatus::Starting) if !is_restarted => None,
            (AllocChange::Placed | AllocChange::Status, _) => Some(state_names(*status)),
            _ => is_restarted.then(|| state_names(*status)),
        };
        if let Some((state, condition)) = now {
            self.status(&task, state, condition, sentence);
        }
        if status.ended() || *change == AllocChange::Removed {
            return None;
        }
        let is_checked = task.spec.tasks.iter().any(|task| task.healthcheck.is_some());
        if is_checked && *health != Health::Unknown {
            self.health(&task, &job, *health == Health::Healthy, &mut sent);
        }
        self.tasks.insert(*alloc, sent);
        Some(())
    }

    fn status(&mut self, task: &MarathonTaskView<'_>, state: &str, condition: &str, message: &str) {
        let version = Time(task.version);
        let node = &task.alloc.node;
        for (id, ports) in task.containers() {
            self.emit("status_update_event", || {
                json!({
                    "slaveId": node, "taskId": id, "taskStatus": state, "message": message, "appId": task.app,
                    "host": task.host(), "ipAddresses": task.addresses(), "ports": ports, "version": version,
                })
            });
        }
        self.emit("instance_changed_event", || {
            json!({
                "instanceId": task.instance(), "condition": condition, "runSpecId": task.app,
                "agentId": node, "host": task.host(), "runSpecVersion": version,
            })
        });
    }

    /// Sends changes of a task's health: a failed check, and a new result.
    fn health(
        &mut self,
        task: &MarathonTaskView<'_>,
        job: &Job,
        alive: bool,
        sent: &mut SentTaskState,
    ) {
        let is_app = kind_of(job, task.app) == DefinitionKind::App && check_count(task.spec) > 0;
        let failures = if alive { 0 } else { task.failures().unwrap_or(1).max(sent.failures) };
        if is_app && failures > sent.failures {
            let declared = job.version(task.alloc.version).and_then(|known| {
                let declared = known.marathon.as_ref()?;
                Some(values::shown(&self.call.caller, &known.spec, declared))
            });
            let declared =
                declared.and_then(|known| serde_json::from_str::<Value>(&known.json).ok());
            let check = declared.map_or(json!({}), |app| app["healthChecks"][0].clone());
            self.emit("failed_health_check_event", || {
                with_task_fields(task, json!({ "healthCheck": check }))
            });
        }
        sent.failures = failures;
        if sent.alive.replace(alive) == Some(alive) {
            return;
        }
        if is_app {
            self.emit("health_status_changed_event", || {
                with_task_fields(task, json!({ "alive": alive }))
            });
        }
        let instance = task.instance();
        let version = Time(task.version);
        self.emit("instance_health_changed_event", || {
            json!({ "instanceId": instance, "runSpecId": task.app, "runSpecVersion": version, "healthy": alive })
        });
    }
}

/// Adds the fields that identify a task.
fn with_task_fields(task: &MarathonTaskView<'_>, mut fields: Value) -> Value {
    (fields["appId"], fields["version"]) = (json!(task.app), json!(Time(task.version)));
    (fields["instanceId"], fields["taskId"]) = (json!(task.instance()), json!(task.id()));
    fields
}

/// One action for each app or pod of a plan.
fn changes(plan: &DeploymentPlan) -> impl Iterator<Item = &PlanAction> {
    plan.actions().filter(|action| action.verb != marathon::ActionKind::Start)
}
