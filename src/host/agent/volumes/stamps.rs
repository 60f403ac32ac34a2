//! Reads and writes the stamps of named volumes (`model/volumes/stamp`).
//!
//! A stamp is an extended attribute of the volume's directory: a file in it would keep `initdb` from
//! running, and one beside it would stay when the disk changes. The name of the attribute depends on
//! that of the volume, so that `cp -a` from another volume does not overwrite it.
//!
//! The rise after a writer comes before the report of its end, since an operator may copy the
//! directory at once. It continues only a stamp that this process has written on the leader's order.

#![expect(clippy::disallowed_methods, reason = "simulated volumes have no directories")]

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::store::blocking;
use crate::model::time::Millis;
use crate::model::volumes::stamp::{DataStamp, StampAction, StampOrder, StampReading};
use crate::model::volumes::volume::VolumeId;
use crate::rpc::v1::EngineVolume;
use crate::tasks::runtime::Runtime;

/// More than any stamp has.
const STAMP_BYTES: usize = 1024;
/// A file system that does not answer must not hold up the listing of other volumes.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The last stamp that this process has written to each directory. Each is locked during a write.
static WRITTEN: Mutex<BTreeMap<PathBuf, Arc<Mutex<Option<WrittenStamp>>>>> =
    Mutex::new(BTreeMap::new());

struct WrittenStamp {
    stamp: DataStamp,
    at: Instant,
    /// It has followed the end of a writer, and no other has started since.
    is_final: bool,
}

/// Why the stamp of a volume is read or written.
enum Occasion {
    /// The leader's order, and whether a task has the volume.
    Order(StampAction, bool),
    WriterStarts,
    WriterHasEnded,
}

/// Returns the stamp that the directory has afterwards, if the occasion has read that. Blocks.
fn handle(directory: &Path, volume: &str, occasion: Occasion) -> io::Result<Option<DataStamp>> {
    let known = WRITTEN.lock().entry(directory.to_owned()).or_default().clone();
    let mut known = known.lock();
    let was_final = known.as_ref().is_some_and(|it| it.is_final);
    let is_final = matches!(occasion, Occasion::WriterHasEnded);
    let action = match (occasion, &mut *known) {
        (Occasion::Order(StampAction::Raise { .. }, false), _) if was_final => StampAction::Read,
        (Occasion::Order(action, _), _) => action,
        (Occasion::WriterHasEnded, Some(last)) => {
            let elapsed = u64::try_from(last.at.elapsed().as_millis()).unwrap_or_default();
            StampAction::Raise { record: last.stamp.clone(), at: last.stamp.at + Millis(elapsed) }
        }
        (Occasion::WriterStarts, Some(last)) => {
            last.is_final = false;
            return Ok(None);
        }
        (Occasion::WriterHasEnded | Occasion::WriterStarts, None) => return Ok(None),
    };
    let (found, is_new) = apply(directory, volume, &action)?;
    if is_new {
        *known = found.clone().map(|stamp| WrittenStamp { stamp, at: Instant::now(), is_final });
    }
    Ok(found)
}

/// Returns the stamp that the directory has afterwards, and whether that is new. One descriptor serves all steps, so that a
/// disk which is mounted meanwhile gets none of them. Blocks.
fn apply(
    directory: &Path,
    volume: &str,
    action: &StampAction,
) -> io::Result<(Option<DataStamp>, bool)> {
    let attribute = format!("user.orch.{:016x}", xxh3_64(volume.as_bytes()));
    let directory = File::open(directory)?;
    let mut value = [0; STAMP_BYTES];
    let found = match fgetxattr(&directory, &attribute, &mut value[..]) {
        Ok(length) => serde_json::from_slice(&value[..length]).ok(),
        Err(Errno::NODATA) => None,
        Err(error) => return Err(error.into()),
    };
    let Some(next) = action.next(found.as_ref()) else { return Ok((found, false)) };
    fsetxattr(&directory, &attribute, &serde_json::to_vec(&next)?, XattrFlags::empty())?;
    directory.sync_all()?;
    Ok((Some(next), true))
}

/// The outer `None`: the agent can't reach the directory, or that has no attributes.
async fn run(runtime: &dyn Runtime, name: &str, occasion: Occasion) -> Option<Option<DataStamp>> {
    let store = runtime.volume_store().filter(|store| store.simulated().is_none())?;
    let (volume, _) = VolumeId::of_copy(name, false);
    let path = store.directory(Some(name)).await.ok()?.path;
    let applied = blocking(move || handle(&path, &volume.name, occasion)).await;
    applied.inspect_err(|error| tracing::debug!(name, %error, "can't stamp a volume")).ok()
}

/// The stamp of a volume, if it has one that the agent can read.
pub(crate) async fn read(runtime: &dyn Runtime, name: &str) -> Option<DataStamp> {
    run(runtime, name, Occasion::Order(StampAction::Read, false)).await.flatten()
}

/// Notes that a task may write to a volume from now on.
pub(crate) async fn record_start(runtime: &dyn Runtime, name: &str) {
    run(runtime, name, Occasion::WriterStarts).await;
}

/// Raises the stamp of a volume whose writer has ended.
pub(crate) async fn record_end(runtime: &dyn Runtime, name: &str) {
    run(runtime, name, Occasion::WriterHasEnded).await;
}

/// Carries out an order on a volume that was just listed, if that is the one which it means.
pub(crate) async fn follow(
    runtime: &dyn Runtime,
    listed: &EngineVolume,
    order: StampOrder,
) -> Option<StampReading> {
    let marks = listed.marks.as_ref().zip(order.mark);
    let is_rolled_back = marks.is_some_and(|(marks, mark)| mark.is_missing_from(&marks.times));
    // A move may be about to exchange its directory.
    if listed.identity != order.identity.0 || !listed.staged.is_empty() || listed.unchecked {
        return None;
    }
    let action = if is_rolled_back { StampAction::Read } else { order.action };
    let found = tokio::time::timeout(
        TIMEOUT,
        run(runtime, &listed.name, Occasion::Order(action, listed.mounted)),
    )
    .await
    .ok()??;
    Some(StampReading { branch: order.branch, found })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::time::Timestamp;

    #[test]
    fn only_the_stamp_of_the_record_rises() {
        let dir = tempfile::tempdir().unwrap();
        let run = |volume, action| apply(dir.path(), volume, &action).unwrap().0;
        let raise =
            |record: &DataStamp| StampAction::Raise { record: record.clone(), at: Timestamp(9) };
        let first = DataStamp::begin(None, 7, Timestamp(1));
        assert_eq!(run("db", raise(&first)), None);
        run("db", StampAction::Write(first.clone()));
        let second = run("db", raise(&first)).unwrap();
        assert_eq!((second.at, run("other", StampAction::Read)), (Timestamp(9), None));
        run("db", StampAction::Write(first.clone()));
        assert_eq!(run("db", raise(&second)), Some(first));
    }

    #[test]
    fn the_rise_after_a_writer_is_not_repeated_and_never_helps_an_older_disk() {
        let dir = tempfile::tempdir().unwrap();
        let run = |occasion| handle(dir.path(), "db", occasion).unwrap();
        let first = DataStamp::begin(None, 7, Timestamp(1));
        let raise = || {
            Occasion::Order(StampAction::Raise { record: first.clone(), at: Timestamp(9) }, false)
        };
        run(Occasion::Order(StampAction::Write(first.clone()), true));
        let last = run(Occasion::WriterHasEnded);
        assert!(last.as_ref() != Some(&first) && run(raise()) == last);
        run(Occasion::WriterStarts);
        assert_ne!(run(raise()), last);
        apply(dir.path(), "db", &StampAction::Write(first.clone())).unwrap();
        assert_eq!(run(Occasion::WriterHasEnded), Some(first));
    }
}
