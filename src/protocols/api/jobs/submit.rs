//! `POST /v1/jobs`, and what it shares with `POST /v1/releases`: the checks and warnings of submitted
//! job files.

pub(crate) mod first_writes;
pub(super) mod migrations;
mod propose;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{FromRequest, Request, State};
use axum::{Extension, Json};

use self::first_writes::FirstWrites;
use self::propose::JobProposal;
use crate::api::volumes::sizes::with_sizes;
use crate::configuration::value_changes::may_read;
use crate::control::admission::{MissingSecret, admit, keep_directory_volumes};
use crate::control::{Caller, Context, Problem, project};
use crate::http::extract::{IdempotencyKey, Params, WholeBody, media_type, unsupported_media_type};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::images;
use crate::jobfile::{self, Format};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::alerts::alert::{RuleFile, RuleFileId};
use crate::model::images::pushed::PushedImage;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, ProjectName};
use crate::model::projects::policy::{self, Policy};
use crate::model::time::Timestamp;
use crate::model::values::checkout::Checkout;
use crate::model::values::text::decode;
use crate::query::access::diff;
use crate::query::admission::{check_data, check_networks, check_writers};
use crate::query::deployments::release;
use crate::query::images::pushed;
use crate::query::jobs::job::warnings;
use crate::query::runs::warnings as workflow_warnings;
use crate::query::sources::source;
use crate::query::volumes::{losses, submission as volume_warnings};
use crate::query::{networks, proxies};
use crate::server::ProxyReach;
use crate::server::alerts::read_rule_file;
use crate::state::State as ClusterState;
use crate::state::format::Rule;
use crate::state::jobs::dependencies::cycle_message;
use crate::view::jobs::follow::{Follow, FollowedRelease, FollowedVersion, VersionGoal};
use crate::view::jobs::job::{SubmitReply, SubmittedJob};
use crate::view::query::{ConsistencyChoice, Submit, WriteHeaders};

pub(crate) const ROUTES: &[Route] = &[route!(submit_jobs, Write, Job, Body)];

/// The format is detected from the text, for clients that don't know it.
const ANY_FORMAT: &str = "application/x-orch-job";
const FORMATS: &str =
    "application/yaml, application/json, application/toml or application/x-orch-job";

/// A received job file. Requires a content type that a cross-origin page can't send without a
/// preflight, unlike `text/plain`.
#[derive(Debug)]
pub(crate) struct JobFileBody {
    body: Bytes,
    /// None: detected from the text.
    format: Option<Format>,
}

impl JobFileBody {
    /// A file that is part of another body.
    pub(crate) fn of_text(text: String, content_type: Option<&str>) -> Result<Self, Problem> {
        Ok(Self { body: text.into(), format: format_of(content_type.unwrap_or(ANY_FORMAT))? })
    }

    /// Parses the jobs; `project` applies to those that name none.
    pub(crate) async fn jobs(
        self,
        context: &Context,
        project: ProjectName,
    ) -> Result<Vec<JobSpec>, Problem> {
        self.parse(context, move |text, format| {
            jobfile::read_with_loader(None, text, format, &project)
                .map_err(|all| invalid("job", all))
        })
        .await
    }

    /// The same for a file of a release, where a client may have put the contents of other files
    /// into JSON.
    pub(crate) async fn translated_jobs(
        self,
        context: &Context,
        project: ProjectName,
    ) -> Result<Vec<JobSpec>, Problem> {
        if self.format != Some(Format::Json) {
            return self.jobs(context, project).await;
        }
        let read = move |text: &str, _| {
            jobfile::read_translated(text, &project).map_err(|all| invalid("job", all))
        };
        self.parse(context, read).await
    }

    /// Parses it as policies; `project` applies to those that name none.
    pub(crate) async fn policies(
        self,
        context: &Context,
        project: Option<ProjectName>,
    ) -> Result<Vec<Policy>, Problem> {
        self.parse(context, move |text, format| {
            jobfile::read_policies(text, format, project.as_ref())
                .map_err(|all| invalid("policy", all))
        })
        .await
    }

    /// Parses it as a Prometheus rule file.
    pub(crate) async fn rules(
        self,
        context: &Context,
        id: RuleFileId,
    ) -> Result<RuleFile, Problem> {
        self.parse(context, move |text, format| {
            read_rule_file(text, format, id).map_err(|all| invalid("rule", all))
        })
        .await
    }

    async fn parse<T: Send + 'static>(
        self,
        context: &Context,
        read: impl FnOnce(&str, Format) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let Self { body, format } = self;
        let parsed = context.work.parse(body.len(), move || {
            let text =
                decode(&body).map_err(|why| Problem::invalid(format!("the job file {why}")))?;
            read(&text, format.unwrap_or_else(|| Format::of_text(&text)))
        });
        parsed.await?
    }
}

pub(crate) fn invalid(
    kind: &str,
    problems: Vec<crate::model::values::problem::Problem>,
) -> Problem {
    let count = problems.len();
    let detail = match problems.as_slice() {
        [only] => format!("invalid {kind} file: {only}"),
        _ => format!("the {kind} file has {count} problems; nothing was changed"),
    };
    Problem::invalid_input(detail, problems.into_iter().map(Into::into).collect())
}

/// None if the format is to be detected.
fn format_of(media_type: &str) -> Result<Option<Format>, Problem> {
    match Format::of_content_type(media_type) {
        None if media_type != ANY_FORMAT => Err(unsupported_media_type(Some(media_type), FORMATS)),
        format => Ok(format),
    }
}

impl<S: Send + Sync> FromRequest<S> for JobFileBody {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, state: &S) -> Result<Self, ProblemResponse> {
        let media_type = media_type(request.headers());
        let format = format_of(&media_type.ok_or_else(|| unsupported_media_type(None, FORMATS))?)?;
        let WholeBody(body) = WholeBody::from_request(request, state).await?;
        Ok(Self { body, format })
    }
}

/// The jobs of one request.
#[derive(Debug, Default)]
pub(crate) struct JobSubmission {
    pub(crate) jobs: Vec<JobSpec>,
    /// For each job, the warnings about keys without effect.
    pub(crate) ignored: Vec<Vec<String>>,
    pub(crate) removes: BTreeSet<JobId>,
    /// None leaves it to the cluster.
    pub(crate) atomic: Option<bool>,
    pub(crate) checkout: Option<Checkout>,
    /// Whether all servers know the fields of releases that came with format 6.
    pub(crate) is_whole: bool,
    pub(crate) pull: bool,
    /// The exact images of pushed names, by their normalized form.
    pub(crate) pushed: BTreeMap<String, PushedImage>,
    pub(crate) if_version: Option<u64>,
    pub(crate) accept_empty: bool,
    /// What the jobs of pasted files lack.
    pub(crate) missing: BTreeMap<JobId, jobfile::MissingValues>,
    pub(crate) first: FirstWrites,
    /// The size of the request.
    pub(crate) bytes: usize,
}

impl JobSubmission {
    /// A submission without jobs.
    pub(crate) fn new(context: &Context) -> Self {
        let is_whole = context.consensus.views().borrow().state.has(Rule::WholeReleases);
        Self { is_whole, ..Self::default() }
    }

    /// The jobs of one file; `project` applies to those that name none.
    pub(crate) async fn of_file(
        context: &Context,
        file: JobFileBody,
        project: ProjectName,
    ) -> Result<Self, Problem> {
        let bytes = file.body.len();
        let jobs = file.jobs(context, project).await?;
        let ignored = vec![Vec::new(); jobs.len()];
        Ok(Self { jobs, ignored, bytes, ..Self::new(context) })
    }

    pub(crate) fn is_release(&self) -> bool {
        let is_compose = |job: &JobSpec| job.all_tasks().any(|task| task.is_compose());
        self.jobs.len() > 1
            || !self.removes.is_empty()
            || self.atomic == Some(true)
            || (self.if_version.is_none() && self.jobs.iter().any(is_compose))
    }

    /// Whether the cluster may refuse or undo it after its services were stopped for it.
    pub(super) fn is_conditional(&self) -> bool {
        self.atomic == Some(true) || self.if_version.is_some()
    }

    /// Refuses a caller that lacks `verb` for a job that leaves.
    pub(super) fn check_removals(&self, caller: &Caller, verb: Verb) -> Result<(), Problem> {
        self.removes.iter().try_for_each(|id| {
            let permission = Permission::new(verb, Kind::Job);
            caller.needs_on(permission, Some(&id.project), Some(id.name.as_str())).map_err(
                |problem| Problem {
                    detail: format!("the removal of job {id}: {}", problem.detail),
                    ..problem
                },
            )
        })
    }

    /// The warnings for the jobs that leave, and that a source would start again.
    pub(super) fn removal_warnings(&self, state: &ClusterState, now: Timestamp) -> Vec<String> {
        self.removes.iter().filter_map(|id| Some(source::of_job(state, now, id)?.warning)).collect()
    }
}

/// Submits a job file: creates jobs, or new versions of them. Several jobs are accepted together or
/// not at all, as one release in each of their projects.
#[utoipa::path(
    post, path = "/v1/jobs", tag = "jobs", params(Submit, WriteHeaders),
    request_body(content = String, content_type = "application/yaml", description = "A job file in YAML, JSON or TOML"),
    responses((status = 200, body = SubmitReply)),
)]
pub(super) async fn submit_jobs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<Submit>,
    IdempotencyKey(key): IdempotencyKey,
    file: JobFileBody,
) -> Result<Json<SubmitReply>, ProblemResponse> {
    let of_file =
        JobSubmission::of_file(&context, file, project(query.project.as_deref())?).await?;
    let Submit { pull, if_version, accept_empty, .. } = query;
    let submission = JobSubmission { pull, if_version, accept_empty, ..of_file };
    Ok(Json(submit(&context, &caller, key, submission).await?))
}

/// What is known of a job before its submission.
struct JobPreview {
    warnings: Vec<String>,
    new_volumes: Vec<String>,
}

fn preview(
    caller: &Caller,
    state: &ClusterState,
    submission: &JobSubmission,
) -> Result<Vec<JobPreview>, Problem> {
    let mut jobs = submission.jobs.clone();
    keep_directory_volumes(state, &mut jobs);
    let jobs = &jobs;
    if let Some(circle) = state.find_cycle(&Vec::from_iter(jobs)) {
        return Err(Problem::invalid(cycle_message(&circle)));
    }
    let mut accepted =
        check_data(state, jobs, &submission.removes, &submission.missing, submission.accept_empty)?;
    check_writers(state, jobs, &submission.removes)?;
    check_networks(state, jobs, submission.is_conditional())?;
    let of_job = |job: &JobSpec| JobPreview {
        warnings: [
            workflow_warnings::warnings(state, job, jobs),
            networks::warnings(state, job, jobs),
            volume_warnings::warnings(state, job, jobs),
            std::mem::take(&mut accepted),
            migrations::old_image_warnings(caller, state, job, jobs),
        ]
        .concat(),
        new_volumes: losses::new_volumes(state, job),
    };
    Ok(jobs.iter().map(of_job).collect())
}

/// Checks and submits the jobs of a request. Warnings that concern no single job are with the first.
pub(crate) async fn submit(
    context: &Context,
    caller: &Caller,
    key: Option<String>,
    submission: JobSubmission,
) -> Result<SubmitReply, Problem> {
    let bytes = submission.bytes;
    let mut state = context.consensus.views().borrow().state.clone();
    // What they are checked against may have been written just now, at another server.
    let takes = |job: &JobSpec| {
        job.has_identity()
            || job.secrets().next().is_some()
            || job.workflow.is_some()
            || job.is_compose()
            || job.all_tasks().any(|task| !task.volumes.is_empty())
            || state.job(&job.id()).is_some_and(|stored| stored.spec().has_local_data())
            || migrations::is_needed_batch(&state, job)
            || images::depends_on_pushes(&state, job)
    };
    let needs_newest = submission.is_release()
        || submission.pull
        || !submission.pushed.is_empty()
        || !submission.first.is_empty()
        || !caller.may_all()
        || submission.jobs.iter().any(takes);
    if needs_newest {
        state = context.newest().await?.state;
    }
    let before = state;
    let state = submission.first.applied_to(&before)?;
    let submission = Arc::new(submission);
    let jobs = &submission.jobs;
    let admitted = admit(context, caller, &state, jobs.clone(), MissingSecret::Refuse).await?;
    submission.check_removals(caller, Verb::Write)?;
    if submission.if_version.is_some() && jobs.len() > 1 {
        return Err(Problem::bad_request(
            "?if_version= requires a job file with one job; this one has several",
        ));
    }
    let previews = {
        let caller = caller.clone();
        let state = state.clone();
        let submission = submission.clone();
        context.work.parse(bytes, move || preview(&caller, &state, &submission)).await?
    };
    let previews = match previews {
        Ok(previews) => previews,
        Err(refusal) => return Err(with_sizes(context, &state, refusal).await),
    };
    let of_removals = submission.removal_warnings(&state, context.consensus.state_time());
    let images =
        images::changes(context, &state, jobs, submission.pull, &submission.pushed, false).await?;
    let updated = admitted.into_iter().zip(&images);
    let admitted: Vec<_> =
        updated.map(|(job, images)| job.with_image_update(images.effective())).collect();
    let proposal =
        JobProposal { context, caller, key, submission: submission.clone(), admitted: &admitted };
    let mut reply = SubmitReply::default();
    let written = async {
        if !submission.first.is_empty() {
            proposal.rehearse(true).await?;
            submission.first.write(context, caller, &mut reply).await?;
        }
        proposal.run(state.clone()).await
    };
    let written = written.await;
    let mut proposed = FirstWrites::record(caller, &reply, written)?;
    let is_update = proposed.jobs.iter().any(|(id, job)| job.changed && before.job(id).is_some());
    // The write is applied, so that the request must not look refused.
    let newest = if is_update { context.newest().await.ok() } else { None };
    let after = newest.map_or_else(|| state.clone(), |view| view.state);
    let named = Vec::from_iter(proposed.jobs.keys().chain(&submission.removes).cloned());
    let left = removals_left(context, caller, &state, &named).await;
    let mut of_all = [proposed.warnings, of_removals].concat();
    of_all.extend(left.iter().map(|(id, number)| release::left_undone_warning(id, *number)));
    let now = context.consensus.state_time();
    let mut submitted = Vec::with_capacity(admitted.len());
    let mut follow = Vec::new();
    for (i, known) in previews.into_iter().enumerate() {
        let spec = Arc::clone(&admitted[i]);
        let Some(mut job) = proposed.jobs.remove(&spec.id()) else {
            return Err(Problem::internal("the state machine has lost a job (bug)"));
        };
        // This server has missed the job's last version, and so perhaps a push.
        if !needs_newest && !job.changed && !policy::images(&spec).is_empty() {
            let newest = context.newest().await?.state;
            let stored = newest.job(&spec.id());
            job.warnings.extend(stored.and_then(|it| pushed::outdated_warning(&newest, it)));
        }
        let id = spec.id();
        let versions = before.job(&id).zip(after.job(&id).and_then(|it| it.version(job.version)));
        let changes = match versions {
            Some((old, new)) if job.changed && may_read(caller, &id) => {
                diff::of_jobs(Some(old.spec()), &new.spec, false)
            }
            _ => Vec::new(),
        };
        let has_new_version =
            before.job(&id).is_some_and(|old| old.current().version < job.version);
        let awaited = FollowedVersion {
            job: id.to_string(),
            version: job.version,
            goal: VersionGoal::Submitted,
        };
        // Workflows are never up: they have runs.
        follow.extend(spec.workflow.is_none().then_some(awaited));
        submitted.push(SubmittedJob {
            project: spec.project.to_string(),
            job: spec.name.to_string(),
            version: job.version,
            changed: job.changed,
            restarted: has_new_version && !job.changed,
            warnings: [
                std::mem::take(&mut of_all),
                submission.ignored[i].clone(),
                known.warnings,
                images[i].warnings.clone(),
                job.warnings,
                migrations::late_warnings(caller, &state, now, &spec, jobs),
                warn(context, spec, bytes).await?,
            ]
            .concat(),
            new_volumes: known.new_volumes,
            changes,
            image_changes: if job.changed { images[i].changes.clone() } else { Vec::new() },
        });
    }
    let mut named = BTreeSet::from_iter(named);
    let others = std::mem::take(&mut reply.follow.jobs).into_iter();
    follow.extend(others.filter(|one| one.job.parse().is_ok_and(|id| named.insert(id))));
    let releases = proposed.releases.iter().map(|release| FollowedRelease {
        project: release.project.clone(),
        number: release.number,
    });
    Ok(SubmitReply {
        jobs: submitted,
        follow: Follow { jobs: follow, releases: releases.collect(), ..Follow::default() },
        releases: proposed.releases,
        stopped: proposed.stopped,
        left_undone: left.iter().map(|(id, _)| id.to_string()).collect(),
        ..reply
    })
}

/// The removals that the releases of `jobs` leave undone, after a write that has followed `before`.
pub(crate) async fn removals_left(
    context: &Context,
    caller: &Caller,
    before: &Arc<ClusterState>,
    jobs: &[JobId],
) -> Vec<(JobId, u64)> {
    let has_removals = |id: &JobId| {
        before.releases().of_job(id).any(|one| one.pending_removals().next().is_some())
    };
    if !jobs.iter().any(has_removals) {
        return Vec::new();
    }
    // The write is applied, so that the request must not look refused.
    let state = context.newest().await.map_or_else(|_| before.clone(), |view| view.state);
    let mut left = state.removals_left_beside(jobs);
    left.retain(|(id, _)| may_read(caller, id));
    left
}

/// Warnings need no linearizable read: nodes change at any time.
async fn warn(context: &Context, spec: Arc<JobSpec>, bytes: usize) -> Result<Vec<String>, Problem> {
    let view = context.view(ConsistencyChoice::Stale).await?;
    let reports = context.proxies.clone();
    let now = context.consensus.state_time();
    match context
        .work
        .parse(bytes, move || {
            let mut found =
                [warnings(&view.state, &spec), proxies::warnings(&view.state, &spec)].concat();
            if !spec.expose.is_empty() {
                found.extend(ProxyReach::new(&reports, &view.state, now).of_job(&spec));
            }
            found
        })
        .await
    {
        // The job is submitted, so that the request must not look refused.
        Err(problem) if problem.code == "throttled" => {
            Ok(vec!["the server is busy and has not checked the job for warnings".to_owned()])
        }
        warnings => warnings,
    }
}
