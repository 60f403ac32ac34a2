//! `POST /v1/plan`: a dry run. Runs the planner on a copy of the state, with simulated agents that
//! carry out every order at once. `POST /v1/plan/volumes` only compares the volumes, and
//! `POST /v1/plan/start` only looks for what would keep the jobs from starting.

mod migrations;
mod node_images;
mod release;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse, Response};

use super::submit::migrations::old_image_warnings;
use super::submit::{JobFileBody, JobSubmission};
use crate::control::admission::{
    check_directories, check_exists, check_jobs, check_pushed_images, keep_directory_volumes,
};
use crate::control::{Caller, Context, Problem, blocking, project, work_queues};
use crate::env::work::Cancellation;
use crate::http::extract::Params;
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::images::{self, ImageChanges};
use crate::limits::PLAN_ROUNDS_MAX;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::configuration::secret::SecretId;
use crate::model::deployments::deployment::Deployment;
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Allocation, Health, TaskState};
use crate::model::jobs::dependency::topological_ranks;
use crate::model::jobs::job::{JobSpec, Promotion};
use crate::model::name::JobId;
use crate::model::projects::policy::ScanVerdict;
use crate::model::time::{Millis, Timestamp};
use crate::planner::{GROUP_PLACEMENT_DELAY, PlanInputs, PlanScope, plan};
use crate::query::access::{diff, values};
use crate::query::admission::{changed_networks, check_writers, lost_data};
use crate::query::jobs::job::{unplaced, warnings};
use crate::query::jobs::start_plan;
use crate::query::runs::warnings as workflow_warnings;
use crate::query::volumes::{losses, submission as volume_warnings};
use crate::query::{networks, proxies};
use crate::server::ProxyReach;
use crate::state::projects::policies::PolicyChange;
use crate::state::{Command, Job, Reply, Stamp, State as ClusterState};
use crate::view::deployments::release::ReleasePlan;
use crate::view::jobs::plan::{
    JobPlan, PlanReply, PlannedPlacement, PlannedStop, StartPlanReply, VolumePlanReply,
};
use crate::view::query::{ConsistencyChoice, PlanQuery, ProjectRead};
use crate::view::reason::Render;

pub(crate) const ROUTES: &[Route] = &[
    route!(plan_jobs, Read, Job, Body),
    route!(plan_volumes, Read, Job, Body),
    route!(plan_start, Read, Job, Body),
];

/// Plans a job file: returns what submitting it would change, and changes nothing.
#[utoipa::path(
    post, path = "/v1/plan", tag = "jobs", params(PlanQuery),
    request_body(content = String, content_type = "application/yaml", description = "A job file in YAML, JSON or TOML"),
    responses((status = 200, body = PlanReply)),
)]
pub(super) async fn plan_jobs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<PlanQuery>,
    file: JobFileBody,
) -> Result<Response, ProblemResponse> {
    let of_file =
        JobSubmission::of_file(&context, file, project(query.project.as_deref())?).await?;
    let submission = JobSubmission { pull: query.pull, ..of_file };
    let Indexed(index, plan) =
        plan_submission(&context, &caller, submission, query.consistency, query.show_passwords)
            .await?;
    let reply = Indexed(index, PlanReply { jobs: plan.jobs });
    Ok(blocking(&context, move || reply.into_response()).await?)
}

/// Plans the jobs of a request. Warnings that concern no single job are with the first.
pub(crate) async fn plan_submission(
    context: &Context,
    caller: &Caller,
    mut submission: JobSubmission,
    consistency: ConsistencyChoice,
    show_passwords: bool,
) -> Result<Indexed<ReleasePlan>, Problem> {
    let known = context.consensus.views().borrow().state.clone();
    check_jobs(caller, &known, Verb::Read, &submission.jobs)?;
    submission.check_removals(caller, Verb::Read)?;
    for spec in &submission.jobs {
        // Who can't submit it anyway is not concerned.
        if caller.may(Permission::new(Verb::Write, Kind::Job), Some(&spec.project)) {
            check_exists(context, caller, &spec.project).await?;
        }
    }
    let consistency =
        if submission.first.is_empty() { consistency } else { ConsistencyChoice::Linearizable };
    let mut view = context.view(consistency).await?;
    view.state = submission.first.applied_to(&view.state)?;
    if show_passwords {
        submission
            .jobs
            .iter()
            .try_for_each(|spec| values::require_permission(caller, &spec.id()))?;
    }
    for (spec, ignored) in submission.jobs.iter_mut().zip(&mut submission.ignored) {
        ignored.extend(values::keep_stored(caller, &view.state, spec)?);
    }
    crate::control::admission::fill_hidden(caller, &view.state, &mut submission.jobs)?;
    keep_directory_volumes(&view.state, &mut submission.jobs);
    check_directories(&view.state, &submission.jobs)?;
    crate::control::admission::add_defaults(&view.state, &mut submission.jobs)?;
    let submission = Arc::new(submission);
    let specs = &submission.jobs;
    let now = context.clock.now();
    let timeout = ("the plan", "plan fewer jobs or replicas at once");
    check_pushed_images(context, &view.state, specs).await?;
    let changes =
        images::changes(context, &view.state, specs, submission.pull, &submission.pushed, true)
            .await?;
    let state = (*view.state).clone();
    let reader = caller.clone();
    let reports = context.proxies.clone();
    let cluster_time = context.consensus.state_time();
    let request = submission.clone();
    let planned = work_queues::read(&context.work.dry_runs, timeout, move |cancellation| {
        let reach = ProxyReach::new(&reports, &state, cluster_time);
        let cancellation = cancellation.clone();
        let mut copy = DryRun {
            state: state.clone(),
            now,
            cancellation,
            caller: reader,
            with_values: show_passwords,
        };
        check_writers(&state, &request.jobs, &request.removes)?;
        let networks = changed_networks(&state, &request.jobs, request.is_conditional())?;
        let mut all = copy.plan_all(&request, &changes)?;
        for (plan, spec) in all.jobs.iter_mut().zip(&request.jobs) {
            plan.warnings.extend(reach.of_job(spec));
        }
        if let Some(first) = all.jobs.first_mut() {
            first.warnings.extend(request.removal_warnings(&state, cluster_time));
            let losses = lost_data(&state, &request.jobs, &request.removes).into_iter();
            first
                .warnings
                .extend(losses.map(|loss| format!("{loss}; a submission needs --accept-empty")));
            for network in networks {
                let names = Vec::from_iter(network.members.iter().map(|id| id.name.as_str()));
                let names = names.join(", ");
                first.warnings.push(format!("{network}: would stop {names} to make it again"));
                first.stops_first.extend(network.members.iter().map(JobId::to_string));
            }
        }
        let tasks = node_images::tasks(&copy.caller, &copy.state, &request.jobs, &all.jobs);
        Ok((all, tasks))
    });
    let (ReleasePlan { mut jobs, removals }, tasks) = planned.await?;
    for ((plan, spec), ignored) in jobs.iter_mut().zip(specs).zip(&submission.ignored) {
        plan.warnings.extend_from_slice(ignored);
        if caller.may(Permission::new(Verb::Use, Kind::Secret), Some(&spec.project)) {
            for name in BTreeSet::from_iter(spec.secrets()) {
                let id = SecretId { project: spec.project.clone(), name: name.clone() };
                if let Err(missing) = view.state.secrets().newest(&id) {
                    plan.warnings.push(format!("job {}: {}", spec.id(), missing.message));
                }
            }
        }
    }
    let nodes = jobs.iter().map(|plan| plan.placements.first()?.node.parse().ok());
    let placed: Vec<_> = specs.iter().zip(nodes).collect();
    for (plan, warnings) in
        jobs.iter_mut().zip(images::warnings(context, &view.state, &placed).await)
    {
        plan.warnings.extend(warnings);
    }
    node_images::add_to(context, tasks, &mut jobs).await;
    Ok(Indexed(view.applied_index, ReleasePlan { jobs, removals }))
}

/// Shows which data the jobs of a job file would no longer get, and changes nothing. Unlike a whole
/// plan, it places no replica and asks no node.
#[utoipa::path(
    post, path = "/v1/plan/volumes", tag = "jobs", params(ProjectRead),
    request_body(content = String, content_type = "application/yaml", description = "A job file in YAML, JSON or TOML"),
    responses((status = 200, body = VolumePlanReply)),
)]
pub(super) async fn plan_volumes(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectRead>,
    file: JobFileBody,
) -> Result<Indexed<VolumePlanReply>, ProblemResponse> {
    let mut specs = file.jobs(&context, project(query.project.as_deref())?).await?;
    let view = context.view(query.consistency).await?;
    let state = view.state;
    check_jobs(&caller, &state, Verb::Read, &specs)?;
    keep_directory_volumes(&state, &mut specs);
    check_directories(&state, &specs)?;
    let warnings = blocking(&context, move || lost_data(&state, &specs, &Default::default()));
    Ok(Indexed(view.applied_index, VolumePlanReply { warnings: warnings.await? }))
}

/// Shows what would keep the jobs of a job file from starting, and changes nothing. Unlike a whole
/// plan, it covers the steps of runs that start later, and asks no node.
#[utoipa::path(
    post, path = "/v1/plan/start", tag = "jobs", params(ProjectRead),
    request_body(content = String, content_type = "application/yaml", description = "A job file in YAML, JSON or TOML"),
    responses((status = 200, body = StartPlanReply)),
)]
pub(super) async fn plan_start(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectRead>,
    file: JobFileBody,
) -> Result<Indexed<StartPlanReply>, ProblemResponse> {
    let specs = file.jobs(&context, project(query.project.as_deref())?).await?;
    for spec in &specs {
        // For the whole project, since the reply names the jobs that trigger this one.
        caller.needs(Permission::new(Verb::Read, Kind::Job), Some(&spec.project))?;
    }
    let view = context.view(query.consistency).await?;
    let state = view.state;
    let timeout = ("the plan", "plan fewer jobs at once");
    let planned = work_queues::read(&context.work.dry_runs, timeout, move |cancellation| {
        let mut reply = StartPlanReply::default();
        for spec in &specs {
            cancellation.check()?;
            reply.placement.extend(start_plan::placement_problem(&state, spec));
            reply.triggers.extend(start_plan::trigger_problem(&state, spec));
        }
        Ok(reply)
    });
    Ok(Indexed(view.applied_index, planned.await?))
}

/// Plans a command that makes `spec` the next version of a stored job.
pub(crate) async fn plan_change(
    context: &Context,
    caller: &Caller,
    state: &ClusterState,
    spec: Arc<JobSpec>,
    command: Command,
) -> Result<JobPlan, Problem> {
    let reports = context.proxies.clone();
    let cluster_time = context.consensus.state_time();
    let state = state.clone();
    let caller = caller.clone();
    let now = context.clock.now();
    let timeout = ("the plan", "try again when the server is less busy");
    let planned = work_queues::read(&context.work.dry_runs, timeout, move |cancellation| {
        let before = state.job(&spec.id()).cloned();
        let of_proxies = ProxyReach::new(&reports, &state, cluster_time).of_job(&spec);
        let said = [warnings(&state, &spec), of_proxies].concat();
        let mut copy =
            DryRun { state, now, cancellation: cancellation.clone(), caller, with_values: false };
        copy.plan_command(command, spec, before.as_ref(), said)
    });
    planned.await
}

/// A copy of the state that the plan is applied to.
struct DryRun {
    state: ClusterState,
    now: Timestamp,
    cancellation: Cancellation,
    caller: Caller,
    with_values: bool,
}

impl DryRun {
    fn apply(&mut self, command: Command) -> Result<Reply, Problem> {
        self.cancellation.check()?;
        let stamp = Stamp { index: self.state.stamp().index + 1, at: self.now };
        Ok(self.state.apply_to_completion(stamp, &command.into()).reply?)
    }

    /// Plans the jobs in the order of their submission; returns them in that of the file.
    fn plan_file(
        &mut self,
        file: &[JobSpec],
        images: &[ImageChanges],
    ) -> Result<Vec<JobPlan>, Problem> {
        let original = self.state.clone();
        let order = topological_ranks(file);
        let mut jobs: Vec<_> = file.iter().zip(images).enumerate().collect();
        jobs.sort_by_key(|(_, (spec, _))| order.get(&spec.id()).copied());
        let mut plans = BTreeMap::new();
        for (index, (spec, images)) in jobs {
            let mut plan =
                self.plan_job(&images.applied_to(spec.clone()), file, original.job(&spec.id()))?;
            plan.changes.extend(images.changes.clone());
            plan.warnings.extend(images.warnings.clone());
            plans.insert(index, plan);
        }
        Ok(plans.into_values().collect())
    }

    /// `before` is the job before any of the file was planned, which may have restarted it.
    fn plan_job(
        &mut self,
        spec: &JobSpec,
        file: &[JobSpec],
        before: Option<&Arc<Job>>,
    ) -> Result<JobPlan, Problem> {
        let of_file = self.file_warnings(spec, file);
        let mut spec = spec.clone();
        self.state.translate_disk(&mut spec);
        let spec = Arc::new(spec);
        let said = [of_file, self.job_warnings(&spec), self.allow_scans(&spec)?].concat();
        let command = Command::SubmitJob { spec: spec.clone(), if_version: None };
        self.plan_command(command, spec, before, said)
    }

    /// The warnings that compare a job with its stored version and with the others of its file.
    fn file_warnings(&self, spec: &JobSpec, file: &[JobSpec]) -> Vec<String> {
        let mut said = workflow_warnings::warnings(&self.state, spec, file);
        said.extend(networks::warnings(&self.state, spec, file));
        said.extend(volume_warnings::warnings(&self.state, spec, file));
        said.extend(old_image_warnings(&self.caller, &self.state, spec, file));
        said
    }

    fn job_warnings(&self, spec: &JobSpec) -> Vec<String> {
        [warnings(&self.state, spec), proxies::warnings(&self.state, spec)].concat()
    }

    /// Lets all scanners allow a job's images; returns a warning for each.
    fn allow_scans(&mut self, spec: &Arc<JobSpec>) -> Result<Vec<String>, Problem> {
        let mut said = Vec::new();
        for scan in self.state.scans_for(spec) {
            let ((_, policy), image) = &scan;
            said.push(format!("the scanner of policy {policy} will be asked about {image}"));
            let allowed =
                ScanVerdict { allowed: true, digest: None, message: String::new(), at: self.now };
            for change in
                [PolicyChange::Ask(vec![scan.clone()]), PolicyChange::Judge(scan, allowed)]
            {
                self.apply(Command::ChangeRules(Box::new(change)))?;
            }
        }
        Ok(said)
    }

    /// Plans a command that makes `spec` the job's next version; `said` are the warnings so far.
    fn plan_command(
        &mut self,
        command: Command,
        spec: Arc<JobSpec>,
        before: Option<&Arc<Job>>,
        mut said: Vec<String>,
    ) -> Result<JobPlan, Problem> {
        let id = spec.id();
        let new_volumes = losses::new_volumes(&self.state, &spec);
        let reply = self.apply(command)?;
        let Reply::Job { version, .. } = reply else {
            return Err(Problem::internal("unexpected reply from the state machine (bug)"));
        };
        if before.is_some_and(|job| job.current().version != version) {
            said.extend(super::withdrawals::of_version(&self.caller, &self.state, &id, version));
        }
        Ok(JobPlan { new_volumes, ..self.plan_version(spec, before, version, said)? })
    }

    /// Plans the deployment of a job that is stored as `version`, without its new volumes.
    fn plan_version(
        &mut self,
        spec: Arc<JobSpec>,
        before: Option<&Arc<Job>>,
        version: u64,
        mut said: Vec<String>,
    ) -> Result<JobPlan, Problem> {
        let id = spec.id();
        let action = match &before {
            None => "create",
            Some(job) if job.current().version == version => "none",
            Some(job) if !job.active() => "start",
            Some(_) => "update",
        };
        // With what its project has filled in.
        let spec = self.state.job(&id).map_or(spec, |job| job.spec().clone());
        let in_place = self.state.job(&id).is_some_and(|job| {
            job.current().runs_as < version
                && before.is_some_and(|before| job.current().runs_as <= before.current().version)
        });
        if let (Some(old), Some(new)) = (before.filter(|job| job.active()), self.state.job(&id))
            && (old.scaling.is_some() || new.scaling.is_some())
            && old.replicas() != new.replicas()
        {
            let from = old.replicas();
            let to = new.replicas();
            said.push(format!("the number of replicas changes from {from} to {to} at once"));
        }
        self.complete_migrations(&spec)?;
        if spec.placement.together.is_some() {
            self.now = self.now + GROUP_PLACEMENT_DELAY;
        }
        if let Some(steps) = self.deployment(&id).and_then(Deployment::running_steps) {
            let left: Vec<_> =
                steps.spec.steps.iter().skip(steps.done).map(ToString::to_string).collect();
            said.push(format!("the plan assumes that the canaries pass: {}", left.join(", ")));
        }
        let outcome = self.run(&spec)?;
        if outcome.truncated {
            said.push(format!(
                "plan truncated after {PLAN_ROUNDS_MAX} rounds; more replicas would follow"
            ));
        }
        let stored = before.map(|job| &**job.spec());
        Ok(JobPlan {
            project: id.project.to_string(),
            job: id.name.to_string(),
            r#type: spec.kind.as_str().to_owned(),
            action: action.to_owned(),
            version_now: before.as_ref().map_or(0, |job| job.current().version),
            version_then: version,
            in_place,
            changes: diff::of_jobs(stored, &spec, self.with_values),
            placements: outcome.placements,
            stops: outcome.stops,
            unplaced: match outcome.unplaced {
                0 => None,
                replicas => unplaced(&self.state, &spec, replicas),
            },
            warnings: said,
            new_volumes: Vec::new(),
            images: Vec::new(),
            stops_first: Vec::new(),
        })
    }

    /// Alternates between the planner and the simulated agents until nothing is left to do.
    fn run(&mut self, spec: &JobSpec) -> Result<PlanOutcome, Problem> {
        let mut outcome = PlanOutcome::default();
        let id = spec.id();
        let scope = PlanScope { all: false, jobs: BTreeSet::from([id.clone()]) };
        for _ in 0..PLAN_ROUNDS_MAX {
            self.cancellation.check()?;
            let plan = plan(&self.state, &self.inputs(), &scope);
            outcome.unplaced = plan.unplaced.get(&id).map_or(0, |unplaced| unplaced.count);
            let next = if self.waits_for_promotion(&id) { plan.replan_at } else { None };
            let mut busy = false;
            for command in plan.commands {
                busy |= self.apply_placement(command, &id, &mut outcome)?;
            }
            busy |= self.simulate_agents()?;
            let in_steps = self.deployment(&id).filter(|one| one.running_steps().is_some());
            if let Some(deployment) = in_steps.map(|one| one.id) {
                // Refused until the canaries are ready.
                busy |= self.apply(Command::PromoteDeployment { deployment }).is_ok();
            }
            // The simulation skips the waiting time between the steps of an update.
            self.now = self.now + spec.update.min_healthy + Millis(1);
            if !busy {
                let Some(next) = next.filter(|next| *next > self.now) else { return Ok(outcome) };
                self.now = next;
            }
        }
        outcome.truncated = true;
        Ok(outcome)
    }

    fn deployment(&self, id: &JobId) -> Option<&Deployment> {
        self.state.latest_deployment(self.state.job(id)?).map(|latest| &**latest)
    }

    /// Whether a canary or second set is promoted automatically later, which stops old replicas.
    fn waits_for_promotion(&self, id: &JobId) -> bool {
        let Some(job) = self.state.job(id) else { return false };
        let promotion = job.spec().update.strategy.promotion();
        matches!(promotion, Some(Promotion::After(_)))
            && self.state.allocs_of(id).any(|a| a.is_active() && !job.runs_current(a.version))
    }

    fn inputs(&self) -> PlanInputs {
        PlanInputs { now: self.now, node_timeout: Millis(u64::MAX), ..PlanInputs::default() }
    }

    /// Applies a command that places or stops replicas, and ignores others; whether it was applied.
    /// Changes to other jobs (for example from a drain) are applied, but not reported.
    fn apply_placement(
        &mut self,
        command: Command,
        job: &JobId,
        outcome: &mut PlanOutcome,
    ) -> Result<bool, Problem> {
        match &command {
            Command::StopAllocs { stops } => {
                for (id, reason) in stops {
                    let Some(alloc) = self.state.alloc(*id) else { continue };
                    if alloc.job != *job {
                        continue;
                    }
                    outcome.stops.push(PlannedStop {
                        job: alloc.job.to_string(),
                        id: id.to_string(),
                        index: alloc.index,
                        node: alloc.node.to_string(),
                        reason: reason.sentence(),
                    });
                }
            }
            Command::PreemptAllocs { victims, by } if by == job => {
                let priority = self.state.job(by).map_or(0, |job| job.spec().priority);
                for alloc in victims.iter().filter_map(|id| self.state.alloc(*id)) {
                    outcome.stops.push(PlannedStop {
                        job: alloc.job.to_string(),
                        id: alloc.id.to_string(),
                        index: alloc.index,
                        node: alloc.node.to_string(),
                        reason: if self.state.priorities_decide(&by.project, &alloc.job.project) {
                            format!("preempted by {by}, whose priority is {priority}")
                        } else {
                            format!("preempted by {by}: it runs on borrowed capacity")
                        },
                    });
                }
            }
            Command::Place(placements) => {
                for row in placements.rows().filter(|row| row.job == *job) {
                    let known = self.state.job(job);
                    let ports = known.into_iter().flat_map(|job| job.spec().ports());
                    let ports = ports.zip(&row.ports).filter(|(port, _)| {
                        known.is_none_or(|job| !job.spec().is_cluster_port(port))
                    });
                    outcome.placements.push(PlannedPlacement {
                        job: row.job.to_string(),
                        index: row.index,
                        node: row.node.to_string(),
                        ports: ports.map(|(port, n)| (port.name.to_string(), *n)).collect(),
                        replaces: row.previous.map(|previous| previous.to_string()),
                    });
                }
            }
            Command::PromoteDeployment { .. } | Command::ChangeRelease(_) => {}
            _ => return Ok(false),
        }
        self.apply(command)?;
        Ok(true)
    }

    /// Simulates the agents: starts and stops what is assigned; whether there was anything to do.
    fn simulate_agents(&mut self) -> Result<bool, Problem> {
        let mut reports: BTreeMap<_, Vec<AllocReport>> = BTreeMap::new();
        let jobs = self.state.totals().filter(|(id, _)| self.state.unsteady_count(id) > 0);
        let mut live: Vec<_> = jobs.flat_map(|(id, _)| self.state.live_of(id)).collect();
        live.sort_unstable_by_key(|alloc| alloc.id);
        for alloc in live {
            let status = match (alloc.is_active(), alloc.status) {
                (true, AllocStatus::Running) => continue,
                (true, _) => AllocStatus::Running,
                (false, _) => AllocStatus::Stopped,
            };
            // The simulation does not assume that failing replicas recover.
            if alloc.is_active() && alloc.status != AllocStatus::Pending {
                continue;
            }
            reports.entry(alloc.node.clone()).or_default().push(self.report(alloc, status));
        }
        let busy = !reports.is_empty();
        for (node, reports) in reports {
            let Some(agent_id) = self.state.node(&node).map(|known| known.agent_id) else {
                continue;
            };
            self.apply(Command::ReportAllocs { node, agent_id, reports })?;
        }
        Ok(busy)
    }

    fn report(&self, alloc: &Allocation, status: AllocStatus) -> AllocReport {
        let started = TaskState { started_at: Some(self.now), ..TaskState::default() };
        let job = self.state.job(&alloc.job);
        let tasks = job.into_iter().flat_map(|job| &job.spec_of(alloc.version).tasks);
        AllocReport {
            id: alloc.id,
            generation: alloc.grant.generation,
            status,
            health: Health::Healthy,
            ready: true,
            tasks: tasks.map(|task| (task.name.clone(), started.clone())).collect(),
            message: String::new(),
            kind: None,
        }
    }
}

/// The result of a plan.
#[derive(Default)]
struct PlanOutcome {
    placements: Vec<PlannedPlacement>,
    stops: Vec<PlannedStop>,
    unplaced: u32,
    truncated: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};

    #[test]
    fn a_cancelled_plan_makes_no_further_round() {
        let spec = read("job: web\nimage: nginx:1\n", Format::Yaml).unwrap().remove(0);
        let state = ClusterState::newest();
        let cancellation = Cancellation::default();
        let caller = Caller::internal(None, Vec::new());
        let mut copy =
            DryRun { state, now: Timestamp(1), cancellation, caller, with_values: false };
        assert_eq!(copy.plan_job(&spec, &[], None).unwrap().action, "create");
        copy.cancellation.cancel();
        assert_eq!(copy.run(&spec).err().unwrap().code, "timeout");
        assert_eq!(copy.plan_job(&spec, &[], None).err().unwrap().code, "timeout");
    }
}
