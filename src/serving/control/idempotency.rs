//! The owner of an `Idempotency-Key`: its caller, and the project for which its reply counts. Also
//! the fingerprint by which the same request of another caller is recognized.

use std::sync::Arc;

use crate::control::Caller;
use crate::model::access::ANONYMOUS_TOKEN;
use crate::model::name::ProjectName;
use crate::state::alerts::AlertChange;
use crate::state::alerts::notifications::NotificationChange;
use crate::state::deployments::releases::ReleaseChange;
use crate::state::runs::RunChange;
use crate::state::runs::budgets::BudgetChange;
use crate::state::sources::SourceAction;
use crate::state::topics::TopicChange;
use crate::state::{Command, KeyOwner, Request};

pub(crate) fn key_owner(caller: &Caller, command: &Command) -> KeyOwner {
    let named = project_of(command);
    let token = if caller.name() == ANONYMOUS_TOKEN { None } else { caller.token().ok().flatten() };
    let Some(token) = token else {
        // Callers without a token, such as webhooks, only differ by the project that they change.
        let caller = format!("{ANONYMOUS_TOKEN} in {}", named.cloned().unwrap_or_default());
        return KeyOwner { caller, project: named.cloned() };
    };
    // Deleting or creating a project is not a part of it.
    let is_in_project = !matches!(command, Command::ChangeProject { .. });
    let own = token.project.as_ref().or_else(|| caller.projects().pop_first());
    let project = if is_in_project { named.or(own).cloned() } else { named.cloned() };
    KeyOwner { caller: caller.name().to_owned(), project }
}

/// The fingerprint of a command without the name of its caller; none if it has no such name.
///
/// Creating or replacing a source, role or project is left out: a repetition starts nothing twice.
pub(crate) fn callerless_fingerprint(command: &Command) -> Option<u64> {
    let may_name_caller = matches!(
        command,
        Command::ChangeRuns(_)
            | Command::ChangeSource(_)
            | Command::ChangeBudgets(_)
            | Command::ChangeRelease(_)
            | Command::ChangeNotifications(_)
    );
    let mut command = may_name_caller.then(|| command.clone())?;
    caller_name(&mut command)?.clear();
    Request::idempotent(String::new(), command).ok().map(|request| request.fingerprint)
}

fn caller_name(command: &mut Command) -> Option<&mut String> {
    match command {
        Command::ChangeRuns(change) => match &mut **change {
            RunChange::Start { by, .. }
            | RunChange::Answer { by, .. }
            | RunChange::Control { by, .. }
            | RunChange::Retry { by, .. }
            | RunChange::Backfill { by, .. } => Some(by),
            _ => None,
        },
        Command::ChangeSource(change) => match &mut change.action {
            SourceAction::Suspend { by, .. } | SourceAction::Rollback { by, .. } => Some(by),
            SourceAction::Request(request) => Some(&mut request.by),
            _ => None,
        },
        Command::ChangeRelease(change) => match &mut **change {
            ReleaseChange::Submit(submission) => Some(&mut submission.by),
            ReleaseChange::Undo { by, .. } | ReleaseChange::Return { by, .. } => Some(by),
            ReleaseChange::Remove { .. } | ReleaseChange::End(_) => None,
        },
        Command::ChangeBudgets(change) => match &mut **change {
            BudgetChange::Raise { by, .. } => Some(by),
            _ => None,
        },
        Command::ChangeNotifications(change) => match &mut **change {
            NotificationChange::PutSilence(silence, _) => Some(&mut Arc::make_mut(silence).by),
            _ => None,
        },
        _ => None,
    }
}

/// The project in which a command starts or changes something, if it names one.
#[deny(clippy::wildcard_enum_match_arm)]
fn project_of(command: &Command) -> Option<&ProjectName> {
    match command {
        Command::SubmitJob { spec, .. } | Command::ResizeJob { spec, .. } => Some(&spec.project),
        Command::StopJob { job, .. }
        | Command::ScaleJob { job, .. }
        | Command::RollbackJob { job, .. }
        | Command::RestartJob { job } => Some(&job.project),
        Command::PutVariable { project, .. } | Command::DeleteVariable { project, .. } => {
            Some(project)
        }
        Command::ChangeVariable(change) => change.key.0.project(),
        Command::ChangeScaling(change) => Some(&change.job.project),
        Command::ChangeSource(change) => Some(&change.id.project),
        Command::ChangeRuns(change) => change.project(),
        Command::ChangeRelease(change) => change.project(),
        Command::ChangeImages(change) => Some(change.project()),
        Command::ChangeAlerts(change) => match &**change {
            AlertChange::Put(file) => file.project.as_ref(),
            AlertChange::Remove((project, _)) | AlertChange::Switch(project, ..) => {
                project.as_ref()
            }
            AlertChange::Activate(..) | AlertChange::Resolve(..) | AlertChange::Health(..) => None,
        },
        Command::ChangeNotifications(change) => match &**change {
            NotificationChange::PutSilence(silence, _) => silence.project.as_ref(),
            NotificationChange::PutReceiver(..)
            | NotificationChange::RemoveReceiver(..)
            | NotificationChange::Reseal(..)
            | NotificationChange::Record(..)
            | NotificationChange::EndSilence(..)
            | NotificationChange::RecordPartial(..) => None,
        },
        Command::ChangeTopics(change) => match &**change {
            TopicChange::Put { topic, .. } | TopicChange::Grant { topic, .. } => {
                Some(&topic.project)
            }
            TopicChange::Subscribe { subscription, .. } => Some(&subscription.project),
            TopicChange::Remove { .. }
            | TopicChange::Revoke { .. }
            | TopicChange::Purge { .. }
            | TopicChange::Unsubscribe { .. }
            | TopicChange::Redrive { .. }
            | TopicChange::Batch { .. }
            | TopicChange::Maintain { .. }
            | TopicChange::Discard { .. }
            | TopicChange::SetLimit { .. } => None,
        },
        Command::FoundCluster { .. }
        | Command::RegisterNode { .. }
        | Command::SetNodeState { .. }
        | Command::SetEligibility { .. }
        | Command::DrainNode { .. }
        | Command::RemoveNode { .. }
        | Command::Place(..)
        | Command::StopAllocs { .. }
        | Command::ReportAllocs { .. }
        | Command::CollectGarbage { .. }
        | Command::RestoreChunk { .. }
        | Command::RestoreCommit { .. }
        | Command::RetireServer { .. }
        | Command::PromoteDeployment { .. }
        | Command::PauseDeployment { .. }
        | Command::CompleteDeployment { .. }
        | Command::FailDeployment { .. }
        | Command::MoveAllocs { .. }
        | Command::PreemptAllocs { .. }
        | Command::LoseAllocs { .. }
        | Command::GiveUpAllocs { .. }
        | Command::EndProbation { .. }
        | Command::Zk(..)
        | Command::ExpireZkSessions { .. }
        | Command::ImportZk { .. }
        | Command::AdoptJob { .. }
        | Command::RaiseFormat { .. }
        | Command::RequestPart { .. }
        | Command::WholeRequest { .. }
        | Command::DropParts { .. }
        | Command::ChangeAccess(..)
        | Command::ChangeCertificates(..)
        | Command::ChangeProject { .. }
        | Command::ChangeRules(..)
        | Command::ChangeMarathon(..)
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
        | Command::ChangeStep(..)
        | Command::ChangePools(..)
        | Command::ChangeBudgets(..)
        | Command::ChangeNetworks(..)
        | Command::ChangeFramework(..)
        | Command::ChangeMesosMasters(..)
        | Command::ChangeVolumes(..)
        | Command::ChangeProxies(..)
        | Command::SetNodeFault { .. }
        | Command::Restore { .. }
        | Command::ChangeBackup(..)
        | Command::SetNodeCapabilities { .. } => None,
    }
}
