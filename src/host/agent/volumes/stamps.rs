//! Reads and writes the stamps of named volumes (`model/volumes/stamp`).
//!
//! A stamp is an extended attribute of the volume's directory: a file in it would keep `initdb` from
//! running, and one beside it would stay when the disk changes. The name of the attribute depends on
//! that of the volume, so that `cp -a` from another volume does not overwrite it.

#![expect(clippy::disallowed_methods, reason = "simulated volumes have no directories")]

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::store::blocking;
use crate::model::volumes::stamp::{DataStamp, StampAction, StampOrder, StampReading};
use crate::model::volumes::volume::VolumeId;
use crate::rpc::v1::EngineVolume;
use crate::tasks::runtime::Runtime;

/// More than any stamp has.
const STAMP_BYTES: usize = 1024;
/// A file system that does not answer must not hold up the listing of other volumes.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the stamp that the directory has afterwards. One descriptor serves all steps, so that a
/// disk which is mounted meanwhile gets none of them. Blocks.
fn apply(directory: &Path, volume: &str, action: &StampAction) -> io::Result<Option<DataStamp>> {
    let attribute = format!("user.orch.{:016x}", xxh3_64(volume.as_bytes()));
    let directory = File::open(directory)?;
    let mut value = [0; STAMP_BYTES];
    let found = match fgetxattr(&directory, &attribute, &mut value[..]) {
        Ok(length) => serde_json::from_slice(&value[..length]).ok(),
        Err(Errno::NODATA) => None,
        Err(error) => return Err(error.into()),
    };
    let Some(next) = action.next(found.as_ref()) else { return Ok(found) };
    fsetxattr(&directory, &attribute, &serde_json::to_vec(&next)?, XattrFlags::empty())?;
    directory.sync_all()?;
    Ok(Some(next))
}

/// The outer `None`: the agent can't reach the directory, or that has no attributes.
async fn run(runtime: &dyn Runtime, name: &str, action: StampAction) -> Option<Option<DataStamp>> {
    let store = runtime.volume_store().filter(|store| store.simulated().is_none())?;
    let (volume, _) = VolumeId::of_copy(name, false);
    let path = store.directory(Some(name)).await.ok()?.path;
    let applied = blocking(move || apply(&path, &volume.name, &action)).await;
    applied.inspect_err(|error| tracing::debug!(name, %error, "can't stamp a volume")).ok()
}

/// The stamp of a volume, if it has one that the agent can read.
pub(crate) async fn read(runtime: &dyn Runtime, name: &str) -> Option<DataStamp> {
    run(runtime, name, StampAction::Read).await.flatten()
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
    let found = tokio::time::timeout(TIMEOUT, run(runtime, &listed.name, action)).await.ok()??;
    Some(StampReading { branch: order.branch, found })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::time::Timestamp;

    #[test]
    fn only_the_stamp_of_the_record_rises() {
        let dir = tempfile::tempdir().unwrap();
        let run = |volume, action| apply(dir.path(), volume, &action).unwrap();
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
}
