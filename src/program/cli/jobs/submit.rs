//! Sends the files of `orch run` and `orch plan`: as one release, or one by one where there can be
//! none.

use std::collections::{BTreeMap, BTreeSet};

use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::output::format::job_name;
use crate::common::output::{note, warn};
use crate::common::target::ProjectFlag;
use crate::deployments::progress::{self, WaitEnd};
use crate::deployments::release::explain_lost_reply;
use crate::jobfile::{Format, writer};
use crate::jobs::job_file::JobFile;
use crate::jobs::stop::stop;
use crate::limits::{RELEASE_BODY_BYTES_MAX, RELEASE_JOBS_MAX};
use crate::model::jobs::job::JobSpec;
use crate::model::name::JobId;
use crate::model::time::Millis;
use crate::view::deployments::release::{
    NETWORK_IN_USE, PlannedRemoval, ReleaseFile, ReleasePlan, ReleaseRequest,
};
use crate::view::encoding::checkout::CheckoutCommit;
use crate::view::images::ImagePush;
use crate::view::jobs::job::{SubmitReply, SubmittedJob};
use crate::view::jobs::plan::PlanReply;
use crate::view::query::{PlanQuery, PlanReleaseQuery, ProjectWrite, Submit};

/// What the server writes before the jobs, unless it refuses them; as in [`ReleaseRequest`].
#[derive(Default)]
pub(crate) struct Attachments {
    pub(crate) secrets: BTreeMap<String, String>,
    pub(crate) images: BTreeMap<String, Vec<ImagePush>>,
}

impl Attachments {
    fn is_empty(&self) -> bool {
        self.secrets.is_empty() && self.images.is_empty()
    }
}

/// The files of one command, and how they are submitted.
#[derive(Clone, Copy)]
pub(crate) struct Submission<'s> {
    pub(crate) files: &'s [JobFile],
    pub(crate) project: &'s ProjectFlag,
    /// The jobs that leave.
    pub(crate) removes: &'s [JobId],
    /// None leaves it to the cluster.
    pub(crate) atomic: Option<bool>,
    pub(crate) commit: Option<&'s CheckoutCommit>,
    pub(crate) pull: bool,
    pub(crate) if_version: Option<u64>,
    pub(crate) accept_empty: bool,
    pub(crate) attachments: &'s Attachments,
}

impl Submission<'_> {
    /// Submits the jobs. If only a changed network is in the way, its services are stopped first, as
    /// Compose does.
    pub(crate) async fn send_stopping(
        self,
        timeout: Option<Millis>,
        context: &Context,
    ) -> Result<SubmitReply, Failure> {
        let refusal = match self.send(context).await {
            Err(failure) if failure.reason_code.as_deref() == Some(NETWORK_IN_USE) => failure,
            other => return other,
        };
        let plans = Self { pull: false, ..self }.plan(context).await?.jobs;
        let names = plans.iter().flat_map(|plan| &plan.stops_first);
        let ids = Vec::from_iter(names.filter_map(|name| name.parse::<JobId>().ok()));
        let names = Vec::from_iter(ids.iter().map(|id| id.name.as_str())).join(", ");
        let change = refusal.message.split(',').next().unwrap_or_default();
        note(&format!("{change}: stopping {names} to make it again"));
        let waited =
            progress::wait(&stop(&ids, false, context).await?.follow, timeout, context).await?;
        if waited.end != WaitEnd::Decided {
            let notice = "the services continue to stop; run the file again to start them";
            return Err(Failure::new(waited.exit(), format!("{}; {notice}", waited.end.as_str())));
        }
        self.send(context).await
    }

    /// Submits the jobs, and has those stopped that leave.
    pub(crate) async fn send(self, context: &Context) -> Result<SubmitReply, Failure> {
        let mut call = ApiCall::new(Method::POST, ["releases"])
            .only_new(context.only_new)
            .query(&ProjectWrite { project: self.project.name() });
        if !self.attachments.images.is_empty() {
            call = call.with_timeout(crate::images::push::COPY_TIMEOUT);
        }
        let reply = self.as_release(call.clone(), context).await.map_err(explain_lost_reply)?;
        if let Some(reply) = reply {
            return Ok(reply);
        }
        let mut all = SubmitReply::default();
        let Self { pull, if_version, accept_empty, .. } = self;
        let query = Submit { pull, if_version, accept_empty, project: self.project.name() };
        for file in in_dependency_order(self.files) {
            let call = if self.attachments.is_empty() && !file.is_compose() {
                ApiCall::new(Method::POST, ["jobs"])
                    .only_new(context.only_new)
                    .query(&query)
                    .body(file.text, file.format.content_type())
            } else {
                call.clone().json(&self.request_for(&file))?
            };
            let reply: SubmitReply = context.client.json(call).await.map_err(|mut failure| {
                failure.message = format!("{}: {}", file.name, failure.message);
                failure.after(names(&all.jobs))
            })?;
            all.jobs.extend(reply.jobs);
            all.releases.extend(reply.releases);
            all.left_undone.extend(reply.left_undone);
            all.images.extend(reply.images);
            all.secrets.extend(reply.secrets);
            all.follow.extend(reply.follow);
        }
        if !self.removes.is_empty() {
            let stopped = stop(self.removes, false, context).await;
            stopped.map_err(|failure| failure.after(names(&all.jobs)))?;
            all.stopped.extend(self.removes.iter().map(JobId::to_string));
        }
        all.left_undone.retain(|id| !all.stopped.contains(id));
        Ok(all)
    }

    /// What [`Self::send`] would change. It is refused where that would be.
    pub(crate) async fn plan(self, context: &Context) -> Result<ReleasePlan, Failure> {
        self.plan_showing(false, context).await
    }

    /// Like [`Self::plan`], with or without values.
    pub(super) async fn plan_showing(
        self,
        show_passwords: bool,
        context: &Context,
    ) -> Result<ReleasePlan, Failure> {
        let consistency = context.consistency;
        let call = ApiCall::new(Method::POST, ["plan", "release"]).query(&PlanReleaseQuery {
            project: self.project.name(),
            consistency,
            show_passwords,
        });
        if let Some(plan) = self.as_release(call.clone(), context).await? {
            return Ok(plan);
        }
        let query = PlanQuery {
            pull: self.pull,
            project: self.project.name(),
            consistency,
            show_passwords,
        };
        let mut jobs = Vec::new();
        for file in self.files {
            let call = if self.attachments.is_empty() && !file.is_compose() {
                ApiCall::new(Method::POST, ["plan"])
                    .query(&query)
                    .body(file.text.clone(), file.format.content_type())
            } else {
                call.clone().json(&self.request_for(file))?
            };
            jobs.extend(context.client.json::<PlanReply>(call).await?.jobs);
        }
        let removal = |id: &JobId| PlannedRemoval {
            project: id.project.to_string(),
            job: id.name.to_string(),
            early: true,
            message: "would stop at once".to_owned(),
        };
        Ok(ReleasePlan { jobs, removals: self.removes.iter().map(removal).collect() })
    }

    /// Sends everything in one request; none if the files have to be sent one by one.
    async fn as_release<T: DeserializeOwned>(
        self,
        call: ApiCall,
        context: &Context,
    ) -> Result<Option<T>, Failure> {
        let jobs: usize = self.files.iter().map(|file| file.jobs.len()).sum();
        let is_atomic = self.atomic == Some(true);
        let is_compose = self.if_version.is_none() && self.files.iter().any(JobFile::is_compose);
        if jobs <= 1 && self.removes.is_empty() && !is_atomic && !is_compose {
            return Ok(None);
        }
        let body = serde_json::to_vec(&self.request())
            .map_err(|error| Failure::failed(format!("can't write JSON: {error}")))?;
        let obstacle = if self.if_version.is_some() {
            "--if-version is checked for each job by itself"
        } else if body.len() > RELEASE_BODY_BYTES_MAX
            || jobs + self.removes.len() > RELEASE_JOBS_MAX
        {
            "the files are too large for one request"
        } else {
            return context.client.json(call.body(body, "application/json")).await.map(Some);
        };
        if is_atomic {
            return Err(refuse_atomic(obstacle));
        }
        warn(&format!("{obstacle}; the files are submitted one by one, not as one release"));
        Ok(None)
    }

    fn request(self) -> ReleaseRequest {
        let file = |file: &JobFile| ReleaseFile {
            name: file.name.clone(),
            text: file.text.clone(),
            content_type: Some(file.format.content_type().to_owned()),
            variables: None,
        };
        ReleaseRequest {
            files: self.files.iter().map(file).collect(),
            removes: self.removes.iter().map(ToString::to_string).collect(),
            atomic: self.atomic,
            commit: self.commit.cloned(),
            pull: self.pull,
            accept_empty: self.accept_empty,
            secrets: self.attachments.secrets.clone(),
            images: self.attachments.images.clone(),
            ..ReleaseRequest::default()
        }
    }

    /// One file by itself, for the routes of releases: only they take attachments and sent files.
    fn request_for(self, file: &JobFile) -> ReleaseRequest {
        let alone = Submission { files: std::slice::from_ref(file), removes: &[], ..self };
        ReleaseRequest { if_version: self.if_version, ..alone.request() }
    }
}

/// The refusal of a release that can't be atomic.
fn refuse_atomic(why: &str) -> Failure {
    Failure::new(Exit::REFUSED, format!("the release can't be atomic: {why}; nothing was changed"))
        .hint("the same without --atomic, and without atomic under x-orch")
}

fn names(jobs: &[SubmittedJob]) -> impl Iterator<Item = String> {
    jobs.iter().map(|job| job_name(&job.project, &job.job))
}

/// Each file after those that it depends on, since a version that is sent before its migration does
/// not wait for it. Files that depend on each other become one, whose jobs the server orders.
pub(crate) fn in_dependency_order(files: &[JobFile]) -> Vec<JobFile> {
    let mut left = files.to_vec();
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let unsent: BTreeSet<JobId> =
            left.iter().flat_map(|file| &file.jobs).map(JobSpec::id).collect();
        let is_ready = |file: &JobFile| {
            let own: BTreeSet<JobId> = file.jobs.iter().map(JobSpec::id).collect();
            let mut needed = file.jobs.iter().flat_map(JobSpec::needs);
            needed.all(|id| own.contains(id) || !unsent.contains(id))
        };
        match left.iter().position(is_ready) {
            Some(next) => ordered.push(left.remove(next)),
            None => ordered.push(merged(std::mem::take(&mut left))),
        }
    }
    ordered
}

/// One file with the jobs of all.
fn merged(files: Vec<JobFile>) -> JobFile {
    let name = Vec::from_iter(files.iter().map(|file| file.name.as_str())).join(", ");
    let jobs: Vec<JobSpec> = files.into_iter().flat_map(|file| file.jobs).collect();
    let documents: Vec<_> = jobs.iter().map(writer::with_secrets).collect();
    let text = serde_json::Value::from(documents).to_string();
    JobFile { name, text, format: Format::Json, jobs }
}
