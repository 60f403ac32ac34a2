//! What a command changes, for its row in the audit log. No match has a wildcard, so that a new
//! command does not compile until it is described.
//!
//! Never a value of a secret, variable, input or znode, a digest of a token, a key, or the URL of a
//! webhook, a scanner or an import.

use serde_json::{Value, json};

use super::JobVersions;
use crate::model::configuration::variable::Layer;
use crate::model::name::JobId;
use crate::model::projects::project::SettingsPatch;
use crate::model::projects::quota::QuotaEdit;
use crate::state::configuration::variables::{VariableChange, VariableEdit};
use crate::state::mesos::marathon::{JobWrite, MarathonChange, MarathonDeploy};
use crate::state::projects::ProjectChange;
use crate::state::projects::ownership::{NameAction, SharedWith};
use crate::state::runs::{RunChange, RunVerb};
use crate::state::zk::ZkImportStep;
use crate::state::{Command, State, match_command};
use crate::view::access::audit::AuditedJob;
use crate::view::encoding::time::Time;
use crate::view::projects::project::ALL_PROJECTS;

/// Implemented by the contents of each command in [`match_command`], usually beside its handlers.
pub trait AuditDetails {
    /// An object with the details, never with a secret value; null if the request's path and query
    /// say everything. Match without a wildcard, so that a new variant has to be described.
    fn audit_details(&self) -> Value;
}

/// An object with the details; null if the request's path and query say everything.
pub fn of(command: &Command) -> Value {
    match_command!(command, |change| change.audit_details(), {
        Command::SubmitJob { spec, .. } => job(&spec.id()),
        Command::AdoptJob { spec, adoptions } => {
            with(job(&spec.id()), json!({ "adopted": adoptions.len() }))
        }
        Command::StopJob { job: id, purge } => with(job(id), json!({ "purge": flag(*purge) })),
        Command::ScaleJob { job: id, replicas } => with(job(id), json!({ "replicas": replicas })),
        Command::ResizeJob { spec, .. } => job(&spec.id()),
        Command::RollbackJob { job: id, to } => with(job(id), json!({ "to": to })),
        Command::RestartJob { job: id } => job(id),
        Command::FailDeployment { revert, .. } => json!({ "revert": revert }),
        Command::SetEligibility { node, eligible } => json!({ "node": node, "eligible": eligible }),
        Command::DrainNode { node, deadline } => {
            json!({ "node": node, "deadline": deadline.map(|after| after.to_string()) })
        }
        Command::MoveAllocs { moves } => {
            json!({ "allocations": texts(moves.iter().map(|one| one.alloc)) })
        }
        Command::PutVariable { project, path, .. } | Command::DeleteVariable { project, path, .. } => {
            json!({ "project": project, "variable": path.as_str() })
        }
        Command::RestoreCommit { length, checksum, keep_zk } => {
            with(snapshot(*length, *checksum), json!({ "keep_zk": flag(*keep_zk) }))
        }
        Command::Restore { length, checksum, options } => with(snapshot(*length, *checksum), json!({
            "project": options.project,
            "keep_zk": flag(options.keep_zk),
            "without_keyring": flag(options.without_keys),
            "replace_topics": flag(options.replace_topics),
            "rehearsal": flag(options.rehearsal),
        })),
        Command::SetTime { from, to } => json!({ "from": Time(*from), "to": Time(*to) }),
        Command::ImportZk { step, .. } => import(step),
        Command::ChangeProject { project: name, change } => {
            with(json!({ "project": name }), project(change))
        }
        Command::RemoveNode { .. }
        | Command::PromoteDeployment { .. }
        | Command::PauseDeployment { .. }
        | Command::RestoreChunk { .. }
        | Command::Zk(_)
        // No request proposes the others.
        | Command::FoundCluster { .. }
        | Command::RegisterNode { .. }
        | Command::SetNodeState { .. }
        | Command::Place(_)
        | Command::StopAllocs { .. }
        | Command::ReportAllocs { .. }
        | Command::CollectGarbage { .. }
        | Command::RetireServer { .. }
        | Command::CompleteDeployment { .. }
        | Command::PreemptAllocs { .. }
        | Command::LoseAllocs { .. }
        | Command::GiveUpAllocs { .. }
        | Command::EndProbation { .. }
        | Command::ExpireZkSessions { .. }
        | Command::RaiseFormat { .. }
        | Command::RequestPart { .. }
        | Command::WholeRequest { .. }
        | Command::DropParts { .. }
        | Command::Continue
        | Command::RecordBackup
        | Command::ResumeRestore
        | Command::ResumeServices
        | Command::MarkTime { .. }
        | Command::SetNodeFault { .. }
        | Command::SetNodeCapabilities { .. }
        | Command::ReserveLayer { .. }
        | Command::ReleaseLayer { .. } => Value::Null,
    })
}

/// The jobs that a command gives new versions.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn job_versions(command: &Command, state: &State) -> JobVersions {
    match command {
        Command::SubmitJob { spec, .. }
        | Command::AdoptJob { spec, .. }
        | Command::ResizeJob { spec, .. } => JobVersions::FromReply(spec.id()),
        Command::ScaleJob { job, .. }
        | Command::StopJob { job, .. }
        | Command::RollbackJob { job, .. }
        | Command::RestartJob { job } => JobVersions::FromReply(job.clone()),
        Command::ChangeScaling(change) => JobVersions::FromReply(change.job.clone()),
        Command::ChangeRelease(_) => JobVersions::FromRelease,
        Command::ChangeMarathon(change) => JobVersions::Known(match &**change {
            MarathonChange::Deploy(deploy) => versions(deploy, state),
            MarathonChange::Declare(..)
            | MarathonChange::Cancel { .. }
            | MarathonChange::Kill { .. }
            | MarathonChange::ResetDelay { .. }
            | MarathonChange::Serve { .. }
            | MarathonChange::Anonymous { .. } => Vec::new(),
        }),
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
        | Command::PutVariable { .. }
        | Command::DeleteVariable { .. }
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
        | Command::ChangeStep(..)
        | Command::ChangePools(..)
        | Command::ChangeBudgets(..)
        | Command::ChangeSource(..)
        | Command::ChangeNetworks(..)
        | Command::ChangeTopics(..)
        | Command::ChangeFramework(..)
        | Command::ChangeMesosMasters(..)
        | Command::ChangeVolumes(..)
        | Command::ChangeProxies(..)
        | Command::SetNodeFault { .. }
        | Command::Restore { .. }
        | Command::ChangeBackup(..)
        | Command::ChangeImages(..)
        | Command::SetNodeCapabilities { .. } => JobVersions::Known(Vec::new()),
    }
}

/// The versions that a request to Marathon's API gives its jobs, if it is accepted.
pub fn versions(deploy: &MarathonDeploy, state: &State) -> Vec<AuditedJob> {
    let version = |write: &JobWrite| {
        let known = state.job(&write.job);
        known.map_or(write.if_version + 1, |job| job.version_after(write.if_version))
    };
    let written = deploy.writes.iter().filter(|write| write.after.is_some());
    written.map(|write| super::audited_job(&write.job, version(write))).collect()
}

pub fn with(mut details: Value, more: Value) -> Value {
    if let (Some(details), Value::Object(more)) = (details.as_object_mut(), more) {
        details.extend(more);
    }
    details
}

/// Left out unless it is set.
pub fn flag(is_set: bool) -> Option<bool> {
    is_set.then_some(true)
}

pub fn texts(items: impl IntoIterator<Item: ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn job(id: &JobId) -> Value {
    json!({ "project": id.project, "job": id.name })
}

pub fn snapshot(length: u64, checksum: u64) -> Value {
    json!({ "bytes": length, "checksum": format!("{checksum:016x}") })
}

fn project(change: &ProjectChange) -> Value {
    match change {
        ProjectChange::Create { edit, inactive, .. } => {
            with(settings(edit), json!({ "inactive": flag(*inactive) }))
        }
        ProjectChange::CreateLike { like, edit, inactive, .. } => {
            with(settings(edit), json!({ "inactive": flag(*inactive), "like": like }))
        }
        ProjectChange::Set(edit) => settings(edit),
        ProjectChange::Pause { stop } => json!({ "stop": flag(*stop) }),
        ProjectChange::Delete { cascade } => json!({ "cascade": flag(*cascade) }),
        ProjectChange::Restore { length, checksum } => snapshot(*length, *checksum),
        ProjectChange::Name { name, action } => {
            let (action, sharing) = match action {
                NameAction::Claim => ("claim", None),
                NameAction::Release => ("release", None),
                NameAction::Share(sharing) => ("share", Some(sharing)),
                NameAction::Unshare(sharing) => ("unshare", Some(sharing)),
            };
            let other = sharing.map(|sharing| match sharing {
                SharedWith::Project(project) => project.as_str(),
                SharedWith::All => ALL_PROJECTS,
            });
            json!({ "action": action, name.kind.as_str(): name.text, "with": other })
        }
        ProjectChange::Start | ProjectChange::Complete => Value::Null,
    }
}

fn settings(edit: &SettingsPatch) -> Value {
    let amounts = |quota: &QuotaEdit| -> Value {
        let each = quota.iter();
        each.map(|(of, amount)| (of.as_str(), json!(amount.map(|amount| of.format_amount(amount)))))
            .collect()
    };
    let readable = json!({
        "defaults": amounts(&edit.defaults),
        "guaranteed": amounts(&edit.guaranteed),
        "max": amounts(&edit.max),
        // An empty list would be left out, but removes the constraints.
        "nodes": edit.nodes.as_ref().map(|all| if all.is_empty() { json!("any") } else { json!(all) }),
    });
    with(json!(edit), readable)
}

impl AuditDetails for VariableChange {
    fn audit_details(&self) -> Value {
        let Self { key: (layer, path), edit, .. } = self;
        let layer = match layer {
            Layer::Cluster => json!({ "cluster": true }),
            Layer::Project(project) => json!({ "project": project }),
            Layer::Job(id) => job(id),
        };
        let edit = match edit {
            VariableEdit::Put { lock, .. } => json!({ "lock": lock }),
            VariableEdit::Rollback { to } => json!({ "to": to }),
            VariableEdit::Delete => Value::Null,
        };
        with(with(layer, json!({ "variable": path.as_str() })), edit)
    }
}

impl AuditDetails for RunChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Start { job: id, inputs, .. } => {
                with(job(id), json!({ "inputs": texts(inputs.keys()) }))
            }
            Self::Answer { run, step, yes, answers, .. } => with(
                job(&run.job),
                json!({ "step": step, "approved": yes, "answers": texts(answers.keys()) }),
            ),
            Self::Control { of, verb, .. } => {
                let action = match verb {
                    RunVerb::Pause => "pause",
                    RunVerb::Resume => "resume",
                    RunVerb::Cancel => "cancel",
                    RunVerb::CancelNow => "cancel now",
                };
                json!({ "project": of.project, "job": of.job, "run": of.run, "action": action })
            }
            Self::Backfill { job: id, plan, .. } => {
                let [from, until] = [plan.times.first(), plan.times.last()]
                    .map(|one| one.map(|(time, _)| time.to_string()));
                let inputs = texts(plan.inputs.keys());
                with(job(id), json!({ "from": from, "until": until, "inputs": inputs }))
            }
            Self::StartAlone { job: id, .. } => with(job(id), json!({ "inputs": [] })),
            Self::MarkSucceeded { job: id, .. } => with(job(id), json!({ "action": "succeed" })),
            Self::DueInZone { .. } => Value::Null,
            Self::Retry { run, from, .. } => with(job(&run.job), json!({ "from": from })),
            Self::Hook { job: id, .. } => job(id),
            Self::Cache(_) => Value::Null,
            Self::Due { .. } | Self::Timers { .. } | Self::Told { .. } => Value::Null,
        }
    }
}

impl AuditDetails for MarathonChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Deploy(MarathonDeploy { writes, groups, .. }) => {
                let apps = |stay| {
                    texts(
                        writes.iter().filter(|one| one.after.is_some() == stay).map(|one| &one.id),
                    )
                };
                let groups = |stay| {
                    texts(groups.iter().filter(|one| one.1.is_some() == stay).map(|one| &one.0))
                };
                json!({
                    "apps": apps(true),
                    "removed_apps": apps(false),
                    "groups": groups(true),
                    "removed_groups": groups(false),
                })
            }
            Self::Declare(declare) => job(&declare.job),
            Self::Kill { allocs, wipe } => {
                json!({ "allocations": texts(allocs), "wipe": flag(*wipe) })
            }
            Self::ResetDelay { job: id } => job(id),
            Self::Cancel { .. } | Self::Serve { .. } | Self::Anonymous { .. } => Value::Null,
        }
    }
}

fn import(step: &ZkImportStep) -> Value {
    let (name, more) = match step {
        ZkImportStep::Start { live, again, .. } => {
            ("start", json!({ "live": flag(*live), "again": flag(*again) }))
        }
        ZkImportStep::Merge { at, only, existing, .. } => {
            ("merge", json!({ "at": at, "only": only, "existing": existing }))
        }
        ZkImportStep::Abort { open, .. } => ("abort", json!({ "open": flag(*open) })),
        ZkImportStep::Anew { .. } => ("anew", Value::Null),
        ZkImportStep::Copied { .. } => ("copied", Value::Null),
        ZkImportStep::Exact { .. } => ("exact", Value::Null),
        ZkImportStep::Compare => ("compare", Value::Null),
        ZkImportStep::CutOver { grace, .. } => {
            ("cut_over", json!({ "grace": grace.map(|grace| grace.to_string()) }))
        }
        ZkImportStep::SourceSettings { .. } => ("source_settings", Value::Null),
        ZkImportStep::CallOff => ("call_off", Value::Null),
        ZkImportStep::PortsOpen { .. } => ("ports_open", Value::Null),
        ZkImportStep::Finish => ("finish", Value::Null),
        ZkImportStep::RolledBack => ("rolled_back", Value::Null),
        ZkImportStep::Rows { .. }
        | ZkImportStep::Transactions { .. }
        | ZkImportStep::Compared { .. }
        | ZkImportStep::Heard { .. }
        | ZkImportStep::Stop { .. } => return Value::Null,
    };
    with(json!({ "step": name }), more)
}
