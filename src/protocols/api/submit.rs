//! `POST /v1/jobs`: submits job files.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{FromRequest, Request, State};
use axum::{Extension, Json};

use super::images::{self, ImageChanges};
use super::plan::rename_warnings;
use super::view::job::{SubmitReply, SubmittedJob};
use super::view::query::{ConsistencyChoice, Submit, WriteHeaders};
use super::withdrawals;
use crate::control::admission::{MissingSecret, admit};
use crate::control::{Caller, Context, Problem, project};
use crate::http::extract::{IdempotencyKey, Params, WholeBody, media_type, unsupported_media_type};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::jobfile::{self, Format};
use crate::limits::IDEMPOTENCY_KEY_CHARS_MAX;
use crate::model::alert::{RuleFile, RuleFileId};
use crate::model::dependency::topological_ranks;
use crate::model::job::JobSpec;
use crate::model::name::ProjectName;
use crate::model::policy::Policy;
use crate::query::job::warnings;
use crate::query::volumes::{submission as volume_warnings, unused_data};
use crate::query::{expose, network_warnings, workflow_warnings};
use crate::server::ProxyReach;
use crate::server::alerts::read_rule_file;
use crate::state::dependencies::cycle_message;
use crate::state::{Command, Reply};

pub(crate) const ROUTES: &[Route] = &[route!(submit_jobs, Write, Job, Body)];

/// The format is detected from the text, for clients that don't know it.
const ANY_FORMAT: &str = "application/x-orch-job";
const FORMATS: &str =
    "application/yaml, application/json, application/toml or application/x-orch-job";

/// A received job file. Requires a content type that a cross-origin page can't send without a
/// preflight, unlike `text/plain`.
#[derive(Debug)]
pub(super) struct JobFileBody {
    body: Bytes,
    /// None: detected from the text.
    format: Option<Format>,
}

impl JobFileBody {
    /// Parses the jobs; `project` applies to those that name none.
    pub(super) async fn jobs(
        self,
        context: &Context,
        project: ProjectName,
    ) -> Result<jobfile::JobsWithWarnings, Problem> {
        self.parse(context, move |text, format| {
            jobfile::read_with_warnings(None, text, format, &project)
                .map_err(|all| invalid("job", all))
        })
        .await
    }

    /// Parses it as policies; `project` applies to those that name none.
    pub(super) async fn policies(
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
    pub(super) async fn rules(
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
            let text = jobfile::decode(body.into())
                .map_err(|why| Problem::invalid(format!("the job file {why}")))?;
            read(&text, format.unwrap_or_else(|| Format::of_text(&text)))
        });
        parsed.await?
    }
}

fn invalid(kind: &str, problems: Vec<crate::model::problem::Problem>) -> Problem {
    let count = problems.len();
    let detail = match problems.as_slice() {
        [only] => format!("invalid {kind} file: {only}"),
        _ => format!("the {kind} file has {count} problems; nothing was changed"),
    };
    Problem::invalid_input(detail, problems.into_iter().map(Into::into).collect())
}

impl<S: Send + Sync> FromRequest<S> for JobFileBody {
    type Rejection = ProblemResponse;
    async fn from_request(request: Request, state: &S) -> Result<Self, ProblemResponse> {
        let media_type = media_type(request.headers());
        let format = match media_type.as_deref() {
            Some(ANY_FORMAT) => None,
            Some(other) => match Format::of_content_type(other) {
                Some(format) => Some(format),
                None => return Err(unsupported_media_type(Some(other), FORMATS).into()),
            },
            None => return Err(unsupported_media_type(None, FORMATS).into()),
        };
        let WholeBody(body) = WholeBody::from_request(request, state).await?;
        Ok(Self { body, format })
    }
}

/// Submits a job file: creates jobs, or new versions of them. All documents are checked before the
/// first one is submitted. Those that others depend on come first.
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
    let bytes = file.body.len();
    let (jobs, ignored) = file.jobs(&context, project(query.project.as_deref())?).await?;
    // What they are checked against may have been written just now, at another server.
    let is_limited = !caller.may_all();
    let takes = |job: &JobSpec| {
        job.has_identity() || job.secrets().next().is_some() || job.workflow.is_some()
    };
    let state = if is_limited || jobs.iter().any(takes) {
        context.newest().await?.state
    } else {
        context.consensus.views().borrow().state.clone()
    };
    let admitted = admit(&context, &caller, &state, jobs.clone(), MissingSecret::Refuse).await?;
    if query.if_version.is_some() && jobs.len() > 1 {
        return Err(Problem::bad_request(
            "?if_version= requires a job file with one job; this one has several",
        )
        .into());
    }
    let reader = caller.clone();
    let checked = context.work.parse(bytes, move || {
        match state.find_cycle(&jobs.iter().collect::<Vec<_>>()) {
            Some(circle) => Err(Problem::invalid(cycle_message(&circle))),
            None => {
                let of_job = |job| {
                    [
                        workflow_warnings::warnings(&state, job, &jobs),
                        network_warnings::warnings(&state, job, &jobs),
                        volume_warnings::warnings(&state, job, &jobs),
                        rename_warnings(&reader, &state, job, &jobs),
                    ]
                    .concat()
                };
                let of_file: Vec<_> = jobs.iter().map(of_job).collect();
                let new_volumes: Vec<_> =
                    jobs.iter().map(|job| unused_data::new_volumes(&state, job)).collect();
                Ok((jobs, of_file, new_volumes))
            }
        }
    });
    let (mut jobs, of_file, new_volumes) = checked.await??;
    let several = jobs.len() > 1;
    if several {
        // What their projects refuse is found before the first is submitted.
        let state = context.newest().await?.state;
        let checked = context.work.parse(bytes, move || {
            jobs.iter().try_for_each(|job| state.check_job(&Arc::new(job.clone()))).map(|()| jobs)
        });
        jobs = checked.await??;
    }
    let images = if query.pull || jobs.iter().any(JobSpec::is_compose) {
        images::changes(&context, &context.newest().await?.state, &jobs, query.pull).await?
    } else {
        vec![ImageChanges::default(); jobs.len()]
    };
    let order = topological_ranks(&jobs);
    let mut jobs: Vec<_> = admitted.into_iter().enumerate().collect();
    jobs.sort_by_key(|(_, spec)| order.get(&spec.id()).copied());
    let mut submitted = Vec::with_capacity(jobs.len());
    for (i, job) in jobs {
        let admitted = [job.with_image_update(images[i].effective())];
        let spec = Arc::clone(&admitted[0]);
        let key = key.as_ref().map(|key| if several { key_of_part(key, i) } else { key.clone() });
        let command = Command::SubmitJob { spec: spec.clone(), if_version: query.if_version };
        let outcome = context.propose_jobs(&caller, key, command, &admitted).await.map_err(
            |mut problem| {
                let done: Vec<&str> =
                    submitted.iter().map(|(_, job): &(_, SubmittedJob)| job.job.as_str()).collect();
                if !done.is_empty() {
                    let done = done.join(", ");
                    problem.detail = format!("{}; already submitted: {done}", problem.detail);
                }
                problem
            },
        )?;
        let Reply::Job { version, changed } = outcome.reply else {
            return Err(Problem::internal("unexpected reply from the state machine (bug)").into());
        };
        let id = spec.id();
        let job = SubmittedJob {
            project: spec.project.to_string(),
            job: spec.name.to_string(),
            version,
            changed,
            warnings: [
                ignored[i].clone(),
                of_file[i].clone(),
                images[i].warnings.clone(),
                withdrawals::of_reply(&context, &id, &outcome.reply).await,
                warn(&context, spec, bytes).await?,
            ]
            .concat(),
            new_volumes: new_volumes[i].clone(),
        };
        submitted.push((i, job));
    }
    // As in the file.
    submitted.sort_by_key(|(i, _)| *i);
    Ok(Json(SubmitReply { jobs: submitted.into_iter().map(|(_, job)| job).collect() }))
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
                [warnings(&view.state, &spec), expose::warnings(&view.state, &spec)].concat();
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

/// The limit applies to the client's key only; the state accepts longer ones.
fn key_of_part(key: &str, part: usize) -> String {
    debug_assert!(key.len() <= IDEMPOTENCY_KEY_CHARS_MAX);
    format!("{key} {part}")
}
