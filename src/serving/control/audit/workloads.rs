//! The audit details of changes of scaling, deployments, budgets, sources, frameworks, pools,
//! networks and images.

use serde_json::{Value, json};

use crate::control::audit::details::{AuditDetails, flag, texts, with};
use crate::model::name::JobId;
use crate::model::nodes::pool::PoolProvider;
use crate::state::ImageChange;
use crate::state::backups::{BackupAction, BackupChange};
use crate::state::deployments::checks::StepChange;
use crate::state::deployments::releases::ReleaseChange;
use crate::state::jobs::autoscale::{ScalingAction, ScalingChange};
use crate::state::mesos::frameworks::FrameworkChange;
use crate::state::mesos::masters::MesosMasterChange;
use crate::state::networks::NetworkChange;
use crate::state::nodes::pools::PoolChange;
use crate::state::proxies::ProxyChange;
use crate::state::runs::budgets::{BudgetChange, BudgetPatch};
use crate::state::sources::{SourceAction, SourceChange};
use crate::state::volumes::{MoveChange, OperationChange, VolumeChange};
use crate::view::sources::preview::PreviewSettings;

impl AuditDetails for StepChange {
    /// No request proposes it.
    fn audit_details(&self) -> serde_json::Value {
        serde_json::Value::Null
    }
}

impl AuditDetails for ReleaseChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Submit(submission) => json!({
                "submits": texts(submission.specs.iter().map(|spec| spec.id())),
                "removes": texts(&submission.removes),
                "atomic": flag(submission.atomic),
            }),
            Self::Undo { release, except, .. } => {
                json!({ "project": release.project, "undoes": release.number, "except": except })
            }
            Self::Return { release, except, .. } => {
                json!({ "project": release.project, "returns_to": release.number, "except": except })
            }
            // No request proposes the others.
            Self::Remove { .. } | Self::End(_) => Value::Null,
        }
    }
}

impl AuditDetails for ScalingChange {
    fn audit_details(&self) -> serde_json::Value {
        match &self.action {
            ScalingAction::Pin { replicas, duration } => {
                json!({ "replicas": replicas, "for": duration.to_string() })
            }
            ScalingAction::Decide { .. } | ScalingAction::Unpin => serde_json::Value::Null,
        }
    }
}

impl AuditDetails for VolumeChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Reset { id, copies } => {
                json!({ "volume": id.name, "nodes": Vec::from_iter(copies.iter().map(|copy| &copy.node)) })
            }
            Self::Chosen(choice) => {
                let volumes = Vec::from_iter(choice.copies.iter().map(|copy| &copy.name));
                let jobs = Vec::from_iter(choice.jobs.iter().map(ToString::to_string));
                json!({ "node": choice.node, "volumes": volumes, "jobs": jobs })
            }
            Self::Move(MoveChange::Drain { node, deadline }) => {
                json!({ "node": node, "deadline": deadline.map(|it| it.to_string()), "move_volumes": true })
            }
            Self::Operation(OperationChange::Start(orders)) => {
                let each = orders.iter().map(|order| {
                    let volumes = Vec::from_iter(order.volumes.iter().map(|it| &it.volume.name));
                    json!({ "kind": order.kind.to_string(), "node": order.node, "volumes": volumes })
                });
                json!({ "operations": Vec::from_iter(each) })
            }
            // Path and query say all, or no request proposes it.
            Self::Listed(_)
            | Self::Operation(_)
            | Self::Restored { .. }
            | Self::RestoredFrom { .. }
            | Self::Removed { .. }
            | Self::AnonymousRemoved { .. }
            | Self::HostPathReset { .. }
            | Self::AnonymousReset { .. }
            | Self::NodesConfirmed
            | Self::Move(_) => Value::Null,
        }
    }
}

impl AuditDetails for BackupChange {
    fn audit_details(&self) -> Value {
        if let BackupAction::AcceptLoss(volume) = &self.action {
            return json!({ "accept_loss": volume });
        }
        if self.action == BackupAction::AcceptExpiry {
            return json!({ "accept_expiry": true });
        }
        // Otherwise the path says all, or no request proposes it.
        let BackupAction::Put { spec, .. } = &self.action else { return Value::Null };
        json!({
            "to": spec.target.to_string(),
            "scope": spec.scope,
            "volumes": spec.volumes,
            "exceptions": spec.exceptions,
            "schedule": spec.schedule.describe(),
            "keep": spec.retention.keep.to_string(),
            "keep_last": spec.retention.keep_last,
            "keep_periods": spec.retention.periods,
            "before": Vec::from_iter(spec.before.keys().map(ToString::to_string)),
        })
    }
}

impl AuditDetails for ProxyChange {
    /// The path says all, or no request proposes it.
    fn audit_details(&self) -> Value {
        Value::Null
    }
}

impl AuditDetails for MesosMasterChange {
    fn audit_details(&self) -> Value {
        match self {
            // No request proposes them.
            Self::SetAddress(..) | Self::SetZnode(_) => Value::Null,
        }
    }
}

impl AuditDetails for FrameworkChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Subscribe { id, project, info } => {
                json!({ "call": "SUBSCRIBE", "framework": info.name, "id": id, "project": project })
            }
            Self::Update { job, .. } => {
                json!({ "call": "UPDATE_FRAMEWORK", "job": job.to_string() })
            }
            Self::Teardown { job, .. } => json!({ "call": "TEARDOWN", "job": job.to_string() }),
            Self::Launch { job, .. } => json!({ "call": "ACCEPT", "job": job.to_string() }),
            Self::Kill { job, task, .. } => {
                json!({ "call": "KILL", "job": job.to_string(), "task": task })
            }
            Self::Disconnect { .. } | Self::Acknowledge { .. } => Value::Null,
        }
    }
}

impl AuditDetails for NetworkChange {
    /// Only servers propose it. For the address of a command, the request to run that is audited.
    fn audit_details(&self) -> Value {
        Value::Null
    }
}

impl AuditDetails for PoolChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Put(spec) => json!({
                "pool": spec.name,
                "class": spec.class,
                "min": spec.min,
                "max": spec.max,
                "provider": if let PoolProvider::Job(id) = &spec.provider { id.to_string() } else { "webhook".to_owned() },
            }),
            Self::Remove(name) => json!({ "pool": name }),
            Self::Decide(..) | Self::Record(..) | Self::Reseal(..) => Value::Null,
        }
    }
}

impl AuditDetails for BudgetChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Set(project, BudgetPatch { limits, period, warn, waits }) => {
                let limits = limits.iter().map(|(name, limit)| match limit {
                    Some(limit) => format!("{name}={limit}"),
                    None => format!("{name}=none"),
                });
                let limits = limits.collect::<Vec<_>>().join(",");
                json!({ "project": project, "budget": limits, "period": period, "warn": warn, "waits": waits })
            }
            Self::Raise { run, step, limits, .. } => {
                let JobId { project, name } = &run.job;
                let limits = limits.to_string();
                json!({ "project": project, "job": name, "run": run.number, "step": step, "budget": limits })
            }
            Self::Check => Value::Null,
        }
    }
}

impl AuditDetails for SourceChange {
    fn audit_details(&self) -> Value {
        let more = match &self.action {
            SourceAction::Put(spec) => json!({
                "git": spec.url, "ref": spec.reference, "path": spec.path,
                "prune": flag(spec.prune), "manual": flag(spec.manual), "local": flag(spec.local),
                "credentials": spec.credentials, "notify": spec.notify,
                "previews": spec.previews.as_ref().map(|one| PreviewSettings::new(one, &self.id.project)),
                "signed": spec.signed_by.is_some(),
                "after": spec.after.as_ref().map(ToString::to_string),
            }),
            SourceAction::Suspend { duration, .. } => {
                json!({ "for": duration.map(|time| time.to_string()) })
            }
            SourceAction::Request(request) => json!({
                "commit": request.commit, "prune": flag(request.prune),
                "accept_empty": flag(request.accept_empty),
            }),
            SourceAction::Rollback { to, prune, accept_empty, .. } => {
                json!({ "to": to, "prune": flag(*prune), "accept_empty": flag(*accept_empty) })
            }
            SourceAction::Remove
            | SourceAction::Resume
            | SourceAction::Hook(_)
            | SourceAction::Reseal(..)
            | SourceAction::Poll
            | SourceAction::Reported(..)
            | SourceAction::Step(..) => Value::Null,
        };
        with(json!({ "project": self.id.project, "source": self.id.name }), more)
    }
}

impl AuditDetails for ImageChange {
    fn audit_details(&self) -> Value {
        match self {
            Self::Put { project, name, images, .. } => {
                let configs = Vec::from_iter(images.iter().map(|(config, _)| config));
                json!({ "project": project, "image": name, "digests": configs })
            }
            Self::Remove { project, name, force } => {
                json!({ "project": project, "image": name, "force": flag(*force) })
            }
            // Servers propose these by themselves.
            Self::Reserve { .. }
            | Self::Stored { .. }
            | Self::Release { .. }
            | Self::Touch { .. }
            | Self::Expire { .. } => Value::Null,
        }
    }
}
