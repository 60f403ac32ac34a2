//! Restores a volume into an empty directory on its file system, and then exchanges the two. So a
//! failure at any time leaves the old contents.

use std::path::PathBuf;

use super::{PendingWorker, failed, local_copy};
use crate::agent::sessions::permit::ContainerPermit;
use crate::agent::sessions::session::{AgentSession, SessionFailure};
use crate::agent::volumes::locks::{self, LockKey};
use crate::agent::volumes::store::blocking;
use crate::model::backups::{BackupItemKind, MountName, is_mount_name, saved_directory};
use crate::model::values::validate::is_volume_name;
use crate::model::volumes::volume::VolumeId;
use crate::rpc::backup::{WorkerReply, WorkerTask};

#[expect(clippy::disallowed_methods, reason = "the simulation restores no volume of a process")]
pub(super) async fn run(
    session: &AgentSession,
    mut worker: PendingWorker,
    (mut name, project): (String, String),
    may_replace: bool,
) -> Result<WorkerReply, SessionFailure> {
    let item = match &worker.job.task {
        WorkerTask::Restore { item, .. } if is_volume_name(&name) || is_mount_name(&name) => {
            item.clone()
        }
        _ => return Err(failed("invalid request for a restore")),
    };
    if let Some(mount @ MountName::Anonymous { .. }) = MountName::parse(&name) {
        let found = session.anonymous_volume(&mount).await?;
        name = found.ok_or_else(|| failed("it was removed meanwhile"))?.name;
    }
    let _permit = ContainerPermit::acquire(&project).map_err(|it| session.fence.retried(it))?;
    let _lock = locks::exclusive(LockKey::Volume(name.clone())).await;
    let mut reply = WorkerReply::default();
    let download = |directory: PathBuf| async {
        let restored = directory.join(saved_directory(&item.name));
        if let WorkerTask::Restore { into, .. } = &mut worker.job.task {
            *into = directory;
        }
        let unchanged =
            |SessionFailure(code, why)| SessionFailure(code, format!("{why}; nothing was changed"));
        reply = worker.run().await.map_err(unchanged)?;
        session.fence.begin_change().await?;
        Ok::<_, SessionFailure>(restored)
    };
    if is_mount_name(&name) {
        session.replace_host_path(&name, may_replace, download).await?;
        session.fence.end_change();
        return Ok(reply);
    }
    let created = failed(format!("volume {name} was created meanwhile; nothing was changed"));
    let handovers = session.handovers().await?;
    let records = session.directory_records().await?;
    let volume = VolumeId { name: name.clone(), is_process: item.kind != BackupItemKind::Volume };
    if let Some(simulated) = session.simulated_volumes().await? {
        if !may_replace && simulated.exists(&name) {
            return Err(created);
        }
        let new = download(simulated.new_directory()).await?;
        simulated.replace(&name, &new)?;
    } else if item.kind == BackupItemKind::Volume {
        let operation = session.volume_operation(name, project).await?;
        if !may_replace && operation.inspect().await?.is_some() {
            return Err(created);
        }
        operation.check_unused().await?;
        operation.check_unmounted().await?;
        operation.replace_directory(download).await?;
    } else {
        let access = session.volume_access().await?;
        let volumes = access.process_runtime()?.volumes.clone();
        if !may_replace && volumes.path(&name).exists() {
            return Err(created);
        }
        access.check_unused(&name)?;
        let all = volumes.clone();
        let own = name.clone();
        let spare = blocking(move || all.begin_restore(&own)).await?;
        let restore = async {
            let new = download(spare.clone()).await?;
            Ok::<_, SessionFailure>(blocking(move || volumes.replace(&name, &project, &new)).await?)
        };
        let restored = restore.await;
        local_copy::remove(spare).await;
        restored?;
    }
    records.accept_replacement(&volume).await;
    handovers.remove(&volume).await;
    session.fence.end_change();
    Ok(reply)
}
