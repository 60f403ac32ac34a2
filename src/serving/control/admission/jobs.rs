//! The one way in for a job: [`admit`] checks it, and only its result can be proposed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::control::admission::defaults::add_defaults;
use crate::control::admission::directories::{check_directories, keep_directory_volumes};
use crate::control::admission::images::check_pushed_images;
use crate::control::admission::permissions::{allow_existing, check_jobs};
use crate::control::{Caller, Context, Problem};
use crate::limits::SCAN_MS_MAX;
use crate::model::access::Kind::Project;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::configuration::secret::SecretId;
use crate::model::images::image::ImageUpdate;
use crate::model::jobs::job::JobSpec;
use crate::model::name::ProjectName;
use crate::model::proxies::htpasswd::PasswordFile;
use crate::state::mesos::frameworks::FrameworkChange;
use crate::state::mesos::marathon::{JobWrite, MarathonChange};
use crate::state::projects::policies::PolicyChange;
use crate::state::sources::{ItemContent, SourceAction, SyncStep, WriteAction};
use crate::state::{Command, JobChange, State};

/// A job that has passed admission, as the cluster stores it.
#[derive(Debug, Clone)]
pub struct AdmittedJob(Arc<JobSpec>);

impl Deref for AdmittedJob {
    type Target = Arc<JobSpec>;
    fn deref(&self) -> &Arc<JobSpec> {
        &self.0
    }
}

impl AdmittedJob {
    /// With new images for the names that it has, which needs no permission.
    #[must_use]
    pub fn with_image_update(mut self, update: Option<ImageUpdate>) -> Self {
        Arc::make_mut(&mut self.0).image_update = update.map(Into::into);
        self
    }

    /// Without the right to use volumes and networks that exist already, for a change that names no
    /// new ones.
    #[must_use]
    pub fn without_new_claims(mut self) -> Self {
        Arc::make_mut(&mut self.0).adopts_existing = false;
        self
    }
}

/// What happens to a job that takes a secret which does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingSecret {
    Refuse,
    /// Its tasks wait for it, as those of Marathon do.
    Wait,
}

/// Checks jobs against `state`: the caller's permissions, their secrets, password files, pushed
/// images and projects. Apply checks the rest: names, policies and quotas.
pub async fn admit(
    context: &Context,
    caller: &Caller,
    state: &State,
    mut jobs: Vec<JobSpec>,
    missing: MissingSecret,
) -> Result<Vec<AdmittedJob>, Problem> {
    fill_hidden(caller, state, &mut jobs)?;
    keep_directory_volumes(state, &mut jobs);
    check_jobs(caller, state, Verb::Write, &jobs)?;
    check_directories(state, &jobs)?;
    add_defaults(state, &mut jobs)?;
    if missing == MissingSecret::Refuse {
        jobs.iter().try_for_each(|job| state.secrets().check(job))?;
    }
    check_password_files(context, state, &jobs, missing).await?;
    check_pushed_images(context, state, &jobs).await?;
    let mut admitted = Vec::with_capacity(jobs.len());
    for mut job in jobs {
        check_exists(context, caller, &job.project).await?;
        allow_existing(caller, state, &mut job);
        admitted.push(AdmittedJob(Arc::new(with_disk_default(context, state, job).await?)));
    }
    Ok(admitted)
}

/// Replaces the placeholders of `orch inspect` by the stored values.
pub fn fill_hidden(caller: &Caller, state: &State, jobs: &mut [JobSpec]) -> Result<(), Problem> {
    for job in jobs {
        let may_read = caller.may_on(
            Permission::new(Verb::Read, Kind::Job),
            Some(&job.project),
            Some(job.name.as_str()),
        );
        let stored =
            if may_read { state.job(&job.id()).map(|known| &**known.spec()) } else { None };
        crate::jobfile::writer::fill_hidden(job, stored).map_err(Problem::invalid)?;
    }
    Ok(())
}

/// Like [`admit`], for one job.
pub async fn admit_one(
    context: &Context,
    caller: &Caller,
    state: &State,
    job: JobSpec,
    missing: MissingSecret,
) -> Result<AdmittedJob, Problem> {
    let admitted = admit(context, caller, state, vec![job], missing).await?.pop();
    admitted.ok_or_else(|| Problem::internal("admission has lost a job (bug)"))
}

/// The job with its project's default for disk. One that changes the job is read from the newest
/// state, since it may have been removed.
async fn with_disk_default(
    context: &Context,
    state: &State,
    mut job: JobSpec,
) -> Result<JobSpec, Problem> {
    let mut translated = job.clone();
    state.translate_disk(&mut translated);
    if translated != job {
        context.newest().await?.state.translate_disk(&mut job);
    }
    Ok(job)
}

/// Whether a write of Marathon's API gives its job a definition that it has not had.
pub fn is_new_definition(write: &JobWrite) -> bool {
    write.after.as_ref().is_some_and(|to| to.change == JobChange::Updated || write.before.is_none())
}

/// Refuses a command with a job that is not the very value of one of `admitted`.
pub(crate) fn require_admitted(command: &Command, admitted: &[AdmittedJob]) -> Result<(), Problem> {
    let known: BTreeSet<_> = admitted.iter().map(|job| Arc::as_ptr(job)).collect();
    match new_jobs(command).into_iter().find(|job| !known.contains(&Arc::as_ptr(job))) {
        Some(job) => Err(Problem::internal(format!("job {} was not admitted (bug)", job.id()))),
        None => Ok(()),
    }
}

/// The jobs that a command defines. No match has a wildcard, so that a new command with a job can't
/// pass unchecked.
#[deny(clippy::wildcard_enum_match_arm)]
fn new_jobs(command: &Command) -> Vec<&Arc<JobSpec>> {
    match command {
        Command::SubmitJob { spec, .. }
        | Command::AdoptJob { spec, .. }
        | Command::ResizeJob { spec, .. } => vec![spec],
        Command::ChangeMarathon(change) => match &**change {
            MarathonChange::Deploy(deploy) => {
                let writes = deploy.writes.iter().filter(|write| is_new_definition(write));
                writes.filter_map(|write| Some(&write.after.as_ref()?.spec)).collect()
            }
            MarathonChange::Declare(..)
            | MarathonChange::Cancel { .. }
            | MarathonChange::Kill { .. }
            | MarathonChange::ResetDelay { .. }
            | MarathonChange::Serve { .. }
            | MarathonChange::Anonymous { .. } => Vec::new(),
        },
        Command::ChangeRelease(change) => change.specs().iter().collect(),
        Command::ChangeFramework(change) => match &**change {
            FrameworkChange::Launch { tasks, .. } => tasks.iter().map(|task| &task.spec).collect(),
            FrameworkChange::Subscribe { .. }
            | FrameworkChange::Disconnect { .. }
            | FrameworkChange::Teardown { .. }
            | FrameworkChange::Kill { .. }
            | FrameworkChange::Acknowledge { .. }
            | FrameworkChange::Update { .. } => Vec::new(),
        },
        Command::ChangeSource(change) => match &change.action {
            SourceAction::Step(_, step) => synced_jobs(step),
            SourceAction::Put(..)
            | SourceAction::Remove
            | SourceAction::Suspend { .. }
            | SourceAction::Resume
            | SourceAction::Request(..)
            | SourceAction::Rollback { .. }
            | SourceAction::Hook(..)
            | SourceAction::Reseal(..)
            | SourceAction::Poll
            | SourceAction::Reported(..) => Vec::new(),
        },
        Command::FoundCluster { .. }
        | Command::StopJob { .. }
        | Command::ScaleJob { .. }
        | Command::RegisterNode { .. }
        | Command::SetNodeState { .. }
        | Command::SetEligibility { .. }
        | Command::DrainNode { .. }
        | Command::RemoveNode { .. }
        | Command::Place(..)
        | Command::StopAllocs { .. }
        | Command::ReportAllocs { .. }
        | Command::CollectGarbage { .. }
        | Command::PutVariable { .. }
        | Command::DeleteVariable { .. }
        | Command::RestoreChunk { .. }
        | Command::RestoreCommit { .. }
        | Command::RetireServer { .. }
        | Command::PromoteDeployment { .. }
        | Command::PauseDeployment { .. }
        | Command::CompleteDeployment { .. }
        | Command::FailDeployment { .. }
        | Command::RollbackJob { .. }
        | Command::RestartJob { .. }
        | Command::MoveAllocs { .. }
        | Command::PreemptAllocs { .. }
        | Command::LoseAllocs { .. }
        | Command::GiveUpAllocs { .. }
        | Command::EndProbation { .. }
        | Command::Zk(..)
        | Command::ExpireZkSessions { .. }
        | Command::ImportZk { .. }
        | Command::RaiseFormat { .. }
        | Command::RequestPart { .. }
        | Command::WholeRequest { .. }
        | Command::DropParts { .. }
        | Command::ChangeAccess(..)
        | Command::ChangeCertificates(..)
        | Command::ChangeRuns(..)
        | Command::ChangeProject { .. }
        | Command::ChangeRules(..)
        | Command::ChangeVariable(..)
        | Command::ChangeSecrets(..)
        | Command::ChangeRoles(..)
        | Command::Continue
        | Command::ReserveLayer { .. }
        | Command::ReleaseLayer { .. }
        | Command::SetTime { .. }
        | Command::ChangeAnomalies(..)
        | Command::RecordBackup
        | Command::ResumeRestore
        | Command::ResumeServices
        | Command::MarkTime { .. }
        | Command::ChangeNotifications(..)
        | Command::ChangeAlerts(..)
        | Command::ChangeScaling(..)
        | Command::ChangeStep(..)
        | Command::ChangePools(..)
        | Command::ChangeBudgets(..)
        | Command::ChangeNetworks(..)
        | Command::ChangeTopics(..)
        | Command::ChangeMesosMasters(..)
        | Command::ChangeVolumes(..)
        | Command::ChangeProxies(..)
        | Command::SetNodeFault { .. }
        | Command::Restore { .. }
        | Command::ChangeBackup(..)
        | Command::ChangeImages(..)
        | Command::SetNodeCapabilities { .. } => Vec::new(),
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn synced_jobs(step: &SyncStep) -> Vec<&Arc<JobSpec>> {
    match step {
        SyncStep::Write(_, writes) => {
            let jobs = writes.iter().filter_map(|write| match &write.action {
                WriteAction::Put(ItemContent::Job(spec)) => Some(spec),
                WriteAction::Put(
                    ItemContent::Policy(..) | ItemContent::Variable { .. } | ItemContent::Rules(..),
                )
                | WriteAction::Claim
                | WriteAction::Prune
                | WriteAction::Leave(_)
                | WriteAction::Orphan => None,
            });
            jobs.collect()
        }
        SyncStep::Observe { .. }
        | SyncStep::Decline(..)
        | SyncStep::Record(..)
        | SyncStep::Health(..)
        | SyncStep::Preview(..)
        | SyncStep::Wait(..)
        | SyncStep::Read(..)
        | SyncStep::Revoke(..) => Vec::new(),
    }
}

/// Refuses a caller who names a project that does not exist, and may not create it.
pub async fn check_exists(
    context: &Context,
    caller: &Caller,
    name: &ProjectName,
) -> Result<(), Problem> {
    let exists = |state: &State| state.projects().get(name).is_some();
    if exists(&context.consensus.views().borrow().state) {
        return Ok(());
    }
    let Err(problem) = caller.needs(Permission::new(Verb::Write, Project), None) else {
        return Ok(());
    };
    if exists(&context.newest().await?.state) {
        return Ok(());
    }
    let detail = format!(
        "there is no project {name}, and creating one needs write:project; check its name, or ask an \
         administrator for: orch project create {name}"
    );
    Err(Problem { detail, ..problem })
}

/// Refuses a value that a job can't use as its password file.
pub fn check_password_file(id: &SecretId, value: &[u8], job: &JobSpec) -> Result<(), Problem> {
    PasswordFile::parse(value).map(drop).map_err(|why| {
        Problem::invalid(format!("secret {id}, the password file of job {}: {why}", job.id()))
    })
}

async fn check_password_files(
    context: &Context,
    state: &State,
    jobs: &[JobSpec],
    missing: MissingSecret,
) -> Result<(), Problem> {
    let mut users = BTreeMap::new();
    for job in jobs {
        users.extend(
            job.password_secrets()
                .map(|name| (SecretId { project: job.project.clone(), name: name.clone() }, job)),
        );
    }
    for (id, job) in users {
        let newest = state.secrets().newest(&id);
        if newest.is_ok() || missing == MissingSecret::Refuse {
            check_password_file(&id, &context.vault.open(&id, newest?).await?, job)?;
        }
    }
    Ok(())
}

/// How long a submission waits for verdicts: the longest scan timeout plus a leader change.
const SCAN_TIMEOUT: Duration = Duration::from_millis(SCAN_MS_MAX + 5000);

/// Requests scans of a job's new images from the leader, and waits for the verdicts.
pub async fn scan(context: &Context, spec: &Arc<JobSpec>) -> Result<(), Problem> {
    let scans = context.consensus.views().borrow().state.scans_for(spec);
    if scans.is_empty() {
        return Ok(());
    }
    let ask = Command::ChangeRules(Box::new(PolicyChange::Ask(scans.clone())));
    let index = context.propose_internal(ask).await?.index;
    let mut views = context.consensus.views();
    let judged = views.wait_for(|view| {
        view.applied_index >= index
            && !scans.iter().any(|one| view.state.rules().pending_scans().contains(one))
    });
    // Without a verdict, the submission is refused, and says for which one it waits.
    let _ = tokio::time::timeout(SCAN_TIMEOUT, judged).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};

    #[test]
    fn only_the_admitted_value_can_be_proposed() {
        let job = AdmittedJob(read("job: a\nimage: a", Format::Yaml).unwrap().remove(0).into());
        let submit = |spec| Command::SubmitJob { spec, if_version: None };
        let admitted = std::slice::from_ref(&job);
        assert!(require_admitted(&submit(job.0.clone()), admitted).is_ok());
        assert!(require_admitted(&submit(job.0.clone()), &[]).is_err());
        assert!(require_admitted(&submit(Arc::new((*job.0).clone())), admitted).is_err());
    }
}
