//! Records a disk that is mounted in the volume of a running task, so that it is missed at the next
//! start. The kernel's table is read once for all tasks, and only affected volumes are scanned.

use std::path::Path;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::sync::watch;

use super::EventLoop;
use super::hooks::{RunningTask, TaskHook};
use crate::agent::converge::Alloc;
use crate::agent::tasks::launch_spec::{TaskKey, TaskOwner};
use crate::agent::tasks::runtime::{Runtime, RuntimeError};
use crate::agent::volumes::check::{MountEntry, mounts_in};
use crate::agent::volumes::stamps;
use crate::agent::volumes::store::blocking;
use crate::model::jobs::job::TaskSpec;

const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a disk or an engine that does not answer delays the report of a task's end.
const END_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct MountWatch;

impl TaskHook for MountWatch {
    fn name(&self) -> &'static str {
        "mounts"
    }

    fn applies_to(&self, _: &Alloc, spec: &TaskSpec) -> bool {
        spec.volumes.iter().any(|mount| spec.volume_of(mount, None).is_some())
    }

    fn start(&self, agent: &EventLoop, task: RunningTask<'_>) -> Option<BoxFuture<'static, ()>> {
        let volumes = agent.task_volumes(&task.key)?;
        let table = agent.mount_table.subscribe();
        let runtime = task.runtime;
        Some(Box::pin(async move {
            let names = volumes.names.iter();
            join_all(names.map(|name| follow(&*runtime, &volumes.owner, name, table.clone())))
                .await;
        }))
    }
}

/// The named volumes of a task.
pub(super) struct TaskVolumes {
    owner: TaskOwner,
    names: Vec<String>,
    /// Those that it writes to.
    written: Vec<String>,
}

impl TaskVolumes {
    /// Records their disks and raises their stamps, before the task's end is reported and an operator
    /// may unmount or copy them.
    pub(super) async fn record_end(&self, runtime: &dyn Runtime) {
        let all = join_all(self.names.iter().map(|name| record(runtime, &self.owner, name)));
        let stamped = join_all(self.written.iter().map(|name| stamps::record_end(runtime, name)));
        if tokio::time::timeout(END_TIMEOUT, futures::future::join(all, stamped)).await.is_err() {
            tracing::warn!(volumes = ?self.names, "can't record the disks of volumes in time");
        }
    }
}

impl EventLoop {
    /// None if tasks don't run on this machine.
    pub(super) fn task_volumes(&self, key: &TaskKey) -> Option<TaskVolumes> {
        self.sandboxes.as_ref()?;
        let tasks = &self.converge.allocs().get(&key.alloc)?.assignment.spec.tasks;
        let spec = tasks.iter().find(|spec| spec.name == key.task)?;
        let volumes = spec.volumes.iter().filter_map(|mount| spec.volume_of(mount, None));
        let owner = self.owner.borrow().clone()?;
        let writable = spec.volumes.iter().filter(|mount| !mount.read_only);
        let written =
            writable.filter_map(|mount| Some(spec.volume_of(mount, None)?.name)).collect();
        Some(TaskVolumes { owner, names: volumes.map(|volume| volume.name).collect(), written })
    }

    /// Reads the mounts, if a task's volumes are watched.
    pub(super) fn read_mount_table(&self) {
        if self.mount_table.is_closed() {
            return;
        }
        let table = self.mount_table.clone();
        self.spawn(async move {
            let mounts = blocking(|| mounts_in(Path::new("/"))).await.ok()?;
            if *table.borrow() != mounts {
                table.send_replace(mounts);
            }
            None
        });
    }
}

/// Lists a volume, which records its disks. Returns whether that has worked.
async fn record(runtime: &dyn Runtime, owner: &TaskOwner, name: &str) -> bool {
    let listed = runtime.volumes(owner, name, false).await;
    if let Err(error) = &listed {
        tracing::warn!(volume = name, %error, "can't record the disks of a volume");
    }
    listed.is_ok()
}

/// Records a volume whenever it has a new mount. Ends if the agent can't reach its directory.
#[expect(clippy::disallowed_methods, reason = "only a real host has mounts")]
async fn follow(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    name: &str,
    mut table: watch::Receiver<Vec<MountEntry>>,
) {
    let Some(store) = runtime.volume_store() else { return };
    let path = loop {
        match store.directory(Some(name)).await {
            Ok(directory) => break directory.path,
            Err(RuntimeError::Unavailable(_)) => tokio::time::sleep(RETRY_DELAY).await,
            Err(_) => return,
        }
    };
    let Ok(top) = blocking(move || path.canonicalize()).await else { return };
    let mut recorded: Vec<MountEntry> = Vec::new();
    loop {
        let mounts = mounts_below(&table.borrow_and_update(), &top);
        let has_new = mounts.iter().any(|mount| !recorded.contains(mount));
        if has_new && !record(runtime, owner, name).await {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        recorded = mounts;
        if table.changed().await.is_err() {
            return;
        }
    }
}

fn mounts_below(table: &[MountEntry], top: &Path) -> Vec<MountEntry> {
    table.iter().filter(|mount| mount.point.starts_with(top)).cloned().collect()
}
