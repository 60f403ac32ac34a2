//! Locks by name, which keep containers from starting on a volume while it is saved, restored or
//! removed. They belong to the process, since they outlive a connection to the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

use crate::model::backups::MountName;
use crate::model::jobs::job::VolumeSource;
use crate::model::volumes::volume::VolumeId;
use crate::tasks::launch_spec::LaunchSpec;

/// What is locked. Several locks are taken in this order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LockKey {
    Volume(String),
    /// The anonymous volumes of a job.
    Job(String),
    /// The container through which the directories of a volume are prepared.
    Directories(String),
    /// The pause of a container.
    Container(String),
    /// The stamp of a copy.
    Stamp(VolumeId),
    /// The import of the image through which stamps are read.
    StampImage,
}

static LOCKS: Mutex<BTreeMap<LockKey, Weak<RwLock<()>>>> = Mutex::new(BTreeMap::new());

fn lock_of(key: LockKey) -> Arc<RwLock<()>> {
    let mut locks = LOCKS.lock();
    locks.retain(|_, lock| lock.strong_count() > 0);
    let lock = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
    locks.insert(key, Arc::downgrade(&lock));
    lock
}

pub(crate) async fn exclusive(key: LockKey) -> OwnedRwLockWriteGuard<()> {
    lock_of(key).write_owned().await
}

/// Shared locks on all volumes of a task, to be held until its container has started.
pub(crate) async fn for_start(order: &LaunchSpec) -> Vec<OwnedRwLockReadGuard<()>> {
    let mut keys = BTreeSet::from([LockKey::Job(order.job.to_string())]);
    for mount in &order.spec.volumes {
        if let VolumeSource::Named(name) = &mount.source {
            keys.insert(LockKey::Volume(name.clone()));
        }
    }
    let paths = order.spec.host_data_paths().map(|path| MountName::HostPath(path).to_string());
    keys.extend(paths.map(LockKey::Volume));
    let mut guards = Vec::new();
    for key in keys {
        guards.push(lock_of(key).read_owned().await);
    }
    guards
}
