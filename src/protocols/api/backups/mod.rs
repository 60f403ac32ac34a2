//! `/v1/backups`: `settings` writes a backup, `runs` shows and starts it, and `snapshots` reads its
//! repository. One of the cluster or of all projects is in project `default`; seeing it needs
//! `read:job` everywhere, and anything else all permissions.
//!
//! May use `volumes`.

mod mounts;
mod retention;
mod runs;
mod settings;
mod snapshots;

use std::sync::Arc;

use crate::control::{Caller, Context, Problem};
use crate::model::backups::{BackupId, BackupPlan};
use crate::model::name::BackupName;
use crate::state::Reply;
use crate::view::backups::{BackupProject, BackupWritten};
use crate::volumes::backup_access::may_see;

pub(crate) const RESOURCES: crate::http::routes::Resources =
    &[runs::ROUTES, settings::ROUTES, snapshots::ROUTES];

fn id_of(name: BackupName, query: &BackupProject) -> Result<BackupId, Problem> {
    Ok(BackupId { project: crate::control::project(query.project.as_deref())?, name })
}

async fn find(
    context: &Context,
    caller: &Caller,
    id: &BackupId,
) -> Result<Arc<BackupPlan>, Problem> {
    let plan = context.newest().await?.state.backup_plans().get(id).cloned();
    plan.filter(|plan| may_see(caller, plan)).ok_or_else(|| Problem::not_found("backup", id))
}

fn written(reply: &Reply) -> BackupWritten {
    let run = if let Reply::Backup { run } = reply { *run } else { None };
    BackupWritten { run, ..BackupWritten::default() }
}
