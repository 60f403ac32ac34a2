//! What restores have paused, as a list for people.

use crate::model::jobs::job::JobKind;
use crate::model::name::ProjectName;
use crate::query::servers::restore::first_names;
use crate::state::snapshots::restore_pause::PausedObject;
use crate::state::{Job, State};
use crate::view::servers::restore_pause::{PausedWork, PausedWorkKind, RestorePauseStatus};

/// Names only the objects of the projects that `may_see` accepts; none stands for the cluster.
pub fn status(state: &State, may_see: &dyn Fn(Option<&ProjectName>) -> bool) -> RestorePauseStatus {
    let rehearsal = state.is_rehearsal();
    let mut receivers = Vec::new();
    let mut backups = Vec::new();
    let mut pools = Vec::new();
    let mut sources = Vec::new();
    for object in state.paused_by_restore().iter().filter(|object| may_see(object.project())) {
        match object {
            PausedObject::Receiver(id) => receivers.push(id.to_string()),
            PausedObject::Backup(id) => backups.push(id.to_string()),
            PausedObject::Pool(name) => pools.push(name.to_string()),
            PausedObject::Source(id) => sources.push(id.to_string()),
        }
    }
    let has_receivers = !receivers.is_empty();
    let mut items = Vec::from_iter(
        [
            named(PausedWorkKind::Receivers, "receivers and heartbeats", receivers),
            named(PausedWorkKind::Backups, "backups", backups),
            named(PausedWorkKind::Pools, "pools", pools),
            named(PausedWorkKind::Sources, "sources", sources),
        ]
        .into_iter()
        .flatten(),
    );
    let message = if rehearsal {
        items.extend(paused_in_rehearsal(state, may_see).into_iter().flatten());
        "this cluster is a rehearsal, and has paused its work on the outside"
    } else if items.is_empty() {
        ""
    } else if has_receivers {
        "a restore has paused work on the outside (receivers only until a new agent joins)"
    } else {
        "a restore has paused work on the outside"
    };
    RestorePauseStatus { rehearsal, items, message: message.to_owned() }
}

fn paused_in_rehearsal(
    state: &State,
    may_see: &dyn Fn(Option<&ProjectName>) -> bool,
) -> [Option<PausedWork>; 6] {
    let jobs = |is_paused: &dyn Fn(&Job) -> bool| -> Vec<String> {
        let paused = state.jobs().filter(|(id, job)| is_paused(job) && may_see(Some(&id.project)));
        paused.map(|(id, _)| id.to_string()).collect()
    };
    let workflows = jobs(&|job| job.active() && job.spec().kind == JobKind::Workflow);
    let batch = jobs(&|job| state.is_batch_paused(job));
    let services = jobs(&|job| state.is_service_paused(job));
    let migrations = state.zk_imports().filter(|(_, import)| import.status.live && may_see(None));
    let migrations = migrations.map(|(name, _)| name.to_owned()).collect();
    let unnamed = |kind, message: &str| {
        Some(PausedWork { kind, names: Vec::new(), message: message.to_owned() })
    };
    [
        named(PausedWorkKind::Services, "services and system jobs", services),
        named(PausedWorkKind::Workflows, "workflows and scheduled jobs", workflows),
        named(PausedWorkKind::BatchJobs, "unfinished batch jobs", batch),
        named(PausedWorkKind::ZkMigrations, "ZooKeeper migrations", migrations),
        unnamed(PausedWorkKind::Certificates, "orders of certificates by ACME"),
        unnamed(PausedWorkKind::Exports, "exports of the audit log and of traces"),
    ]
}

fn named(kind: PausedWorkKind, what: &str, names: Vec<String>) -> Option<PausedWork> {
    let message = format!("{what}: {}", first_names(names.iter())?);
    Some(PausedWork { kind, names, message })
}
