//! What a command changes, for its row in the audit log. No match has a wildcard, so that a new
//! command does not compile until it is described.
//!
//! Never a value of a secret, variable, input or znode, a digest of a token, a key, or the URL of a
//! webhook, a scanner or an import.

use serde_json::{Value, json};

use crate::api::access::issuers::issuer_row;
use crate::api::view::audit::AuditedJob;
use crate::api::view::policy::PolicyRow;
use crate::api::view::project::ALL_PROJECTS;
use crate::api::view::time::Time;
use crate::auth::secret::digest;
use crate::model::access::ApiToken;
use crate::model::issuer::Issuer;
use crate::model::name::JobId;
use crate::model::project::SettingsPatch;
use crate::model::quota::QuotaEdit;
use crate::model::role::RoleBinding;
use crate::model::variable::Layer;
use crate::state::Command;
use crate::state::access::AccessChange;
use crate::state::certificates::CertificateChange;
use crate::state::marathon::{MarathonChange, MarathonDeploy};
use crate::state::ownership::{NameAction, SharedWith};
use crate::state::policies::PolicyChange;
use crate::state::projects::ProjectChange;
use crate::state::roles::RoleChange;
use crate::state::runs::{RunChange, RunVerb};
use crate::state::secrets::SecretChange;
use crate::state::variables::{VariableChange, VariableEdit};
use crate::state::znodes::ZkImportStep;

/// An object with the details; null if the request's path and query say everything.
pub(super) fn of(command: &Command) -> Value {
    match command {
        Command::SubmitJob { spec, .. } => job(&spec.id()),
        Command::AdoptJob { spec, adoptions } => {
            with(job(&spec.id()), json!({ "adopted": adoptions.len() }))
        }
        Command::StopJob { job: id, purge } => with(job(id), json!({ "purge": flag(*purge) })),
        Command::ScaleJob { job: id, replicas } => with(job(id), json!({ "replicas": replicas })),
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
        Command::SetTime { from, to } => json!({ "from": Time(*from), "to": Time(*to) }),
        Command::ImportZk { step, .. } => import(step),
        Command::ChangeAccess(change) => access(change),
        Command::ChangeCertificates(change) => certificate(change),
        Command::ChangeRuns(change) => run(change),
        Command::ChangeProject { project: name, change } => {
            with(json!({ "project": name }), project(change))
        }
        Command::ChangeRules(change) => policy(change),
        Command::ChangeVariable(change) => variable(change),
        Command::ChangeMarathon(change) => marathon(change),
        Command::ChangeSecrets(change) => secret(change),
        Command::ChangeRoles(change) => role(change),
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
        | Command::ReserveLayer { .. }
        | Command::ReleaseLayer { .. } => Value::Null,
    }
}

/// The versions that a request to Marathon's API gives its jobs, if it is accepted.
pub(super) fn versions(deploy: &MarathonDeploy) -> Vec<AuditedJob> {
    let written = deploy.writes.iter().filter(|write| write.after.is_some());
    written.map(|write| super::audited_job(&write.job, write.if_version + 1)).collect()
}

fn with(mut details: Value, more: Value) -> Value {
    if let (Some(details), Value::Object(more)) = (details.as_object_mut(), more) {
        details.extend(more);
    }
    details
}

/// Left out unless it is set.
fn flag(is_set: bool) -> Option<bool> {
    is_set.then_some(true)
}

fn texts(items: impl IntoIterator<Item: ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn job(id: &JobId) -> Value {
    json!({ "project": id.project, "job": id.name })
}

fn snapshot(length: u64, checksum: u64) -> Value {
    json!({ "bytes": length, "checksum": format!("{checksum:016x}") })
}

fn access(change: &AccessChange) -> Value {
    match change {
        AccessChange::CreateToken { token: new, .. } => token(new),
        AccessChange::RevokeToken { name } => json!({ "token": name }),
        AccessChange::CreateJoinToken { token, rotate } => json!({
            "role": token.role,
            "uses": token.uses_left,
            "expires_at": Time(token.expires_at),
            "rotate": flag(*rotate),
        }),
        AccessChange::RotateAuthority { authority, until, .. } => json!({
            "authority": digest(&authority.certificate).to_string(),
            "old_trusted_until": Time(*until),
        }),
        AccessChange::Revoke { member } => json!({ "member": member.to_string() }),
        AccessChange::FoundAuthority { .. }
        | AccessChange::Admit { .. }
        | AccessChange::AdmitOwn { .. } => Value::Null,
    }
}

fn token(token: &ApiToken) -> Value {
    json!({
        "token": token.name,
        "role": token.role,
        "project": token.project,
        "allow": token.allow,
        "expires_at": token.expires_at.map(Time),
        "groups": token.holder.as_ref().and_then(|holder| Some(&holder.user()?.groups)),
    })
}

fn role(change: &RoleChange) -> Value {
    match change {
        RoleChange::Put(role) => json!({ "role": role.name, "rules": role.rules }),
        RoleChange::Remove(name) => json!({ "role": name }),
        RoleChange::Bind(binding) | RoleChange::Unbind(binding) => {
            let RoleBinding { subject, role, project } = binding;
            json!({ "subject": subject, "role": role, "project": project })
        }
        RoleChange::PutIssuer(new) => issuer(new),
        RoleChange::RemoveIssuer(name) => json!({ "issuer": name }),
    }
}

/// Its settings as the API shows them, with digests for the texts of certificates.
fn issuer(issuer: &Issuer) -> Value {
    let mut settings = issuer_row(issuer).settings;
    for text in [&mut settings.ca, &mut settings.client_ca].into_iter().flatten() {
        *text = format!("sha256:{}", digest(text.as_bytes()));
    }
    with(json!({ "issuer": issuer.name }), json!(settings))
}

fn project(change: &ProjectChange) -> Value {
    match change {
        ProjectChange::Create { edit, inactive, .. } => {
            with(settings(edit), json!({ "inactive": flag(*inactive) }))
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

fn policy(change: &PolicyChange) -> Value {
    match change {
        PolicyChange::Put(policies) => {
            let each = policies.iter().map(|policy| {
                let PolicyRow { policy, project, rules, scanner } = PolicyRow::from(&**policy);
                let name = project.map_or(policy.clone(), |project| format!("{project}/{policy}"));
                (name, json!({ "rules": rules, "scanner": scanner.is_some() }))
            });
            json!({ "policies": each.collect::<Value>() })
        }
        PolicyChange::Remove((project, name)) => json!({ "project": project, "policy": name }),
        PolicyChange::Ask(_) | PolicyChange::Judge(..) => Value::Null,
    }
}

fn variable(VariableChange { key: (layer, path), edit, .. }: &VariableChange) -> Value {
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

fn secret(change: &SecretChange) -> Value {
    match change {
        SecretChange::Put { id, .. } | SecretChange::Remove { id } => {
            json!({ "project": id.project, "secret": id.name.as_str() })
        }
        SecretChange::RestoreWithoutKeys { length, checksum, keep_zk } => with(
            snapshot(*length, *checksum),
            json!({ "without_keyring": true, "keep_zk": flag(*keep_zk) }),
        ),
        SecretChange::Keys { .. } | SecretChange::Reseal { .. } => Value::Null,
    }
}

fn certificate(change: &CertificateChange) -> Value {
    match change {
        CertificateChange::Put(new) => {
            json!({ "hosts": texts(&new.hosts), "expires_at": Time(new.valid_until) })
        }
        CertificateChange::Remove(_)
        | CertificateChange::SetAccount(_)
        | CertificateChange::SetAnswers(_)
        | CertificateChange::Failed(_) => Value::Null,
    }
}

fn run(change: &RunChange) -> Value {
    match change {
        RunChange::Start { job: id, inputs, .. } => {
            with(job(id), json!({ "inputs": texts(inputs.keys()) }))
        }
        RunChange::Answer { run, step, yes, answers, .. } => with(
            job(&run.job),
            json!({ "step": step, "approved": yes, "answers": texts(answers.keys()) }),
        ),
        RunChange::Control { of, verb, .. } => {
            let action = match verb {
                RunVerb::Pause => "pause",
                RunVerb::Resume => "resume",
                RunVerb::Cancel => "cancel",
                RunVerb::CancelNow => "cancel now",
            };
            json!({ "project": of.project, "job": of.job, "run": of.run, "action": action })
        }
        RunChange::Retry { run, from, .. } => with(job(&run.job), json!({ "from": from })),
        RunChange::Hook { job: id, .. } => job(id),
        RunChange::Due { .. } | RunChange::Timers { .. } | RunChange::Told { .. } => Value::Null,
    }
}

fn marathon(change: &MarathonChange) -> Value {
    match change {
        MarathonChange::Deploy(MarathonDeploy { writes, groups, .. }) => {
            let apps = |stay| {
                texts(writes.iter().filter(|one| one.after.is_some() == stay).map(|one| &one.id))
            };
            let groups =
                |stay| texts(groups.iter().filter(|one| one.1.is_some() == stay).map(|one| &one.0));
            json!({
                "apps": apps(true),
                "removed_apps": apps(false),
                "groups": groups(true),
                "removed_groups": groups(false),
            })
        }
        MarathonChange::Declare(declare) => job(&declare.job),
        MarathonChange::Kill { allocs, wipe } => {
            json!({ "allocations": texts(allocs), "wipe": flag(*wipe) })
        }
        MarathonChange::ResetDelay { job: id } => job(id),
        MarathonChange::Cancel { .. }
        | MarathonChange::Serve { .. }
        | MarathonChange::Anonymous { .. } => Value::Null,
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
