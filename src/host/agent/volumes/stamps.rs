//! When the stamps of volumes and host paths (`model/volumes/stamp`) are read and written;
//! `directory` has how.
//!
//! The rise after a writer comes before the report of its end, since an operator may copy the
//! directory at once. It continues only a stamp that this process has written on the leader's order.

mod directory;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use self::directory::DirectoryAction;
use super::check::{DirectoryRecords, has_files};
use super::locks::{self, LockKey};
use super::store::{VolumeLock, blocking};
use crate::model::backups::MountName;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::stamp::{
    DataStamp, FoundStamp, StampAction, StampOrder, StampRecord, StampRelation, is_whole, mount_in,
};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::rpc::v1::{EngineVolume, StagedCopy, VolumeRequest};
use crate::rpc::{pack, unpack};
use crate::tasks::host_paths::checked_path;
use crate::tasks::launch_spec::TaskOwner;
use crate::tasks::runtime::{Runtime, RuntimeError};

/// A file system or an engine that does not answer must not hold up a listing or a task's end.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two rises, where each takes a container.
const COSTLY_RISE_INTERVAL: Duration = Duration::from_secs(300);
const VOLUMES_IN_FLIGHT: usize = 4;

/// Like the locks, it belongs to the process, since it outlives a connection to the engine.
static HISTORY: Mutex<BTreeMap<VolumeId, StampHistory>> = Mutex::new(BTreeMap::new());

/// What this process has done with a copy.
#[derive(Clone, Default)]
struct StampHistory {
    /// The last stamp that it has written.
    written: Option<(DataStamp, Instant)>,
    since: StampEvent,
}

/// What has happened to a copy since the last order for it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum StampEvent {
    #[default]
    None,
    /// A writer has started, or a start was refused.
    Start,
    /// The stamp has risen after the end of a writer.
    End,
}

/// A request to a runtime for the stamp of a copy.
pub struct StampRequest {
    pub(crate) copy: VolumeId,
    listed: VolumeIdentity,
    action: StampAction,
    /// The sealed copy that gets the stamp in place of the volume.
    pub(crate) staged: Option<StagedCopy>,
    /// A runtime leaves it out if it takes a container.
    pub(crate) is_optional: bool,
    /// Work that outlives its caller has to hold it.
    pub(crate) lock: VolumeLock,
}

impl StampRequest {
    pub(crate) fn host_path(&self) -> Option<PathBuf> {
        mount_in(&self.copy.name).map(PathBuf::from)
    }

    pub(crate) async fn action(
        &self,
        records: &DirectoryRecords,
    ) -> Result<DirectoryAction, RuntimeError> {
        let known = match self.host_path() {
            Some(_) => Ok(None),
            None => records.old_version(&self.copy, &self.listed).await,
        };
        Ok(DirectoryAction {
            volume: VolumeId::of_copy(&self.copy.name, self.copy.is_process).0.name,
            action: self.action.clone(),
            known: known.map_err(|error| RuntimeError::Failed(error.to_string()))?,
        })
    }
}

fn id_of(listed: &EngineVolume) -> VolumeId {
    VolumeId { name: listed.name.clone(), is_process: listed.process }
}

fn history(copy: &VolumeId) -> StampHistory {
    HISTORY.lock().get(copy).cloned().unwrap_or_default()
}

fn record_event(copy: &VolumeId, event: StampEvent) {
    HISTORY.lock().entry(copy.clone()).or_default().since = event;
}

/// None if the runtime has no stamps, or has left the request out.
async fn run(
    runtime: &dyn Runtime,
    listed: &EngineVolume,
    action: StampAction,
    is_optional: bool,
) -> Result<Option<FoundStamp>, RuntimeError> {
    let Some(store) = runtime.volume_store().filter(|store| store.simulated().is_none()) else {
        return Ok(None);
    };
    let copy = id_of(listed);
    let request = StampRequest {
        lock: std::sync::Arc::new(locks::exclusive(LockKey::Stamp(copy.clone())).await),
        copy,
        listed: VolumeIdentity(listed.identity.clone()),
        action,
        staged: listed.staged.iter().find(|staged| staged.sealed).copied(),
        is_optional,
    };
    store.stamp(request).await
}

/// What a listed volume has in place of the data of its record.
///
/// # Errors
/// Its stamp can't be read.
pub(crate) async fn mismatch(
    runtime: &dyn Runtime,
    listed: &EngineVolume,
    record: Option<&StampRecord>,
) -> Result<Option<FoundStamp>, RuntimeError> {
    let found = run(runtime, listed, StampAction::Read, false).await?;
    let mismatch = found.filter(|found| !is_whole(record, found));
    if mismatch.is_some() {
        record_event(&id_of(listed), StampEvent::Start);
    }
    Ok(mismatch)
}

async fn anonymous(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    name: &str,
) -> Result<Option<EngineVolume>, RuntimeError> {
    let Some((store, name)) = runtime.volume_store().zip(MountName::parse(name)) else {
        return Ok(None);
    };
    store.anonymous(owner, &name).await
}

/// Like [`mismatch`], for a host path or an anonymous volume (`state/volumes/homes/stamps`).
pub(crate) async fn mount_mismatch(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    name: &str,
    record: &StampRecord,
) -> Result<Option<FoundStamp>, RuntimeError> {
    if name.starts_with('/') {
        let name = VolumeId::of_mount(&owner.node, name).name;
        return mismatch(runtime, &EngineVolume { name, ..Default::default() }, Some(record)).await;
    }
    let Some(listed) = anonymous(runtime, owner, name).await? else { return Ok(None) };
    let found = mismatch(runtime, &listed, Some(record)).await?;
    Ok(found.filter(|found| record.compare(found) == StampRelation::Older))
}

/// Notes that a task may write to a copy from now on.
pub(crate) fn record_start(copy: &VolumeId) {
    if let Some(known) = HISTORY.lock().get_mut(copy) {
        known.since = StampEvent::Start;
    }
}

/// Raises the stamp of a copy whose writer has ended.
pub(crate) async fn record_end(runtime: &dyn Runtime, copy: VolumeId) {
    let Some((last, at)) = history(&copy).written else { return };
    let rise = last.at + Millis(u64::try_from(at.elapsed().as_millis()).unwrap_or_default());
    let action = StampAction::Follow { record: StampRecord::written(last), rise: Some(rise) };
    let listed =
        EngineVolume { name: copy.name.clone(), process: copy.is_process, ..Default::default() };
    match tokio::time::timeout(TIMEOUT, follow(runtime, &listed, action, false)).await {
        Ok(Ok(Some(FoundStamp::Stamp(stamp)))) if stamp.at >= rise => {
            record_event(&copy, StampEvent::End);
        }
        _ => record_event(&copy, StampEvent::Start),
    }
}

/// Runs an action, and remembers a stamp that it has written.
async fn follow(
    runtime: &dyn Runtime,
    listed: &EngineVolume,
    action: StampAction,
    is_optional: bool,
) -> Result<Option<FoundStamp>, RuntimeError> {
    let found = run(runtime, listed, action.clone(), is_optional).await?;
    if let StampAction::Follow { record, rise } = action
        && let Some(found) = &found
        && (rise.is_some() || record.is_due())
    {
        let stamp = if record.compare(found).is_whole() { found.stamp().cloned() } else { None };
        let written = stamp.map(|stamp| (stamp, Instant::now()));
        HISTORY.lock().insert(id_of(listed), StampHistory { written, since: StampEvent::None });
    }
    Ok(found)
}

/// Carries out an order on a volume that was just listed, if that is the one which it means.
async fn obey(
    runtime: &dyn Runtime,
    listed: &EngineVolume,
    order: &StampOrder,
) -> Result<Option<FoundStamp>, RuntimeError> {
    // A move is about to exchange the directory of a volume with a sealed copy.
    if order.identity.differs_from(&VolumeIdentity(listed.identity.clone()))
        || listed.staged.iter().any(|staged| staged.sealed)
    {
        return Ok(None);
    }
    let marks = listed.marks.as_ref().zip(order.mark);
    let is_reverted = marks.is_some_and(|(marks, mark)| mark.is_missing_from(&marks.times));
    let action = if is_reverted { &StampAction::Read } else { &order.action };
    let StampAction::Follow { record, rise } = action else {
        return run(runtime, listed, StampAction::Read, false).await;
    };
    let StampHistory { written, since } = history(&id_of(listed));
    // A copy that was made after the end of its writer stays valid.
    let rise = if since == StampEvent::End && !listed.mounted { None } else { *rise };
    let is_recorded = written.as_ref().is_none_or(|(stamp, _)| stamp == record.stamp());
    let has_risen = written.is_some_and(|(_, at)| at.elapsed() < COSTLY_RISE_INTERVAL);
    let is_optional = !record.is_due()
        && record.mismatch().is_none()
        && since != StampEvent::Start
        && is_recorded
        && (rise.is_none() || has_risen);
    follow(runtime, listed, StampAction::Follow { record: record.clone(), rise }, is_optional).await
}

fn orders_in(request: &VolumeRequest) -> impl Iterator<Item = StampOrder> {
    request.stamp_orders.iter().filter_map(|one| unpack::<StampOrder>(one).ok())
}

/// Carries out the orders for host paths and anonymous volumes, which are listed like volumes.
#[expect(clippy::disallowed_methods, reason = "the simulation mounts no host path")]
pub(crate) async fn of_mounts(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
    roots: &[PathBuf],
    request: &VolumeRequest,
) -> Vec<EngineVolume> {
    let mut all = Vec::new();
    let mut others = Vec::new();
    let choose = async {
        for order in orders_in(request) {
            let Some(path) = mount_in(&order.id.name).map(str::to_owned) else { continue };
            if !path.starts_with('/') {
                if let Ok(Some(listed)) = anonymous(runtime, owner, &path).await
                    && let Ok(Some(found)) = obey(runtime, &listed, &order).await
                {
                    let stamp = pack(&found).unwrap_or_default().into();
                    others.push(EngineVolume { name: order.id.name, stamp, ..Default::default() });
                }
                continue;
            }
            let is_first =
                matches!(&order.action, StampAction::Follow { record, .. } if record.is_first());
            let roots = roots.to_vec();
            let is_meant = blocking(move || {
                Ok(match checked_path(&path, &roots, None) {
                    // Without a file it has nothing to lose, and may be a bare mount point.
                    Ok(top) => !is_first || (top.is_dir() && has_files(&top, &[]).unwrap_or(true)),
                    // A link that a task has made may lead out of the roots.
                    Err(_) => !is_first && !PathBuf::from(path).exists(),
                })
            });
            if is_meant.await.unwrap_or(false) {
                // The leader orders no rise after a writer that has had one.
                all.push(EngineVolume { name: order.id.name, mounted: true, ..Default::default() });
            }
        }
    };
    let _ = tokio::time::timeout(TIMEOUT, choose).await;
    add_to(runtime, &mut all, request).await;
    all.append(&mut others);
    all
}

/// Adds the stamps that a request asks for to the volumes of a runtime.
pub(crate) async fn add_to(
    runtime: &dyn Runtime,
    volumes: &mut [EngineVolume],
    request: &VolumeRequest,
) {
    let orders = orders_in(request).map(|order| (order.id.copy(order.number), order));
    let orders = &BTreeMap::from_iter(orders);
    let is_single = !request.name.is_empty();
    let mut each = Vec::new();
    for listed in volumes.iter_mut().filter(|one| one.job.is_empty() && !one.has_driver) {
        listed.unchecked = is_single;
        each.push(async move {
            let found = match orders.get(&id_of(listed)) {
                Some(order) => obey(runtime, listed, order).await,
                None if request.changed.contains(&listed.name) => {
                    run(runtime, listed, StampAction::Renew(first_stamp()), false).await
                }
                None if is_single => run(runtime, listed, StampAction::Read, false).await,
                None => Ok(None),
            };
            listed.unchecked &= found.is_err();
            match found {
                Ok(None) => {}
                Ok(Some(found)) => listed.stamp = pack(&found).unwrap_or_default().into(),
                Err(error) => tracing::warn!(volume = listed.name, %error, "can't read a stamp"),
            }
        });
    }
    let all = futures::stream::iter(each).buffer_unordered(VOLUMES_IN_FLIGHT).count();
    let _ = tokio::time::timeout(TIMEOUT, all).await;
}

fn first_stamp() -> DataStamp {
    DataStamp::begin(
        None,
        crate::clock::random(),
        Timestamp(crate::clock::wall_nanos() / 1_000_000),
    )
}
