//! Opens a server's store of measurements.

use std::path::Path;

use crate::clock::SharedClock;
use crate::series::SeriesStore;

/// Measurements may take this part of their file system.
const SHARE: u64 = 10;

/// None if this server is configured to store no measurements, or can't.
pub(super) async fn open(data_dir: &Path, size: u64, clock: &SharedClock) -> Option<SeriesStore> {
    if size == 0 {
        return None;
    }
    let (dir, now) = (data_dir.join("history"), clock.now());
    let opened = tokio::task::spawn_blocking(move || {
        std::fs::create_dir_all(&dir)?;
        let disk = rustix::fs::statvfs(&dir).map_or(u64::MAX, |stat| stat.f_blocks * stat.f_frsize);
        SeriesStore::open(&dir, size.min(disk / SHARE), i64::try_from(now.0).unwrap_or_default())
    });
    match opened.await {
        Ok(Ok(store)) => Some(store),
        Ok(Err(error)) => {
            // A server has more important things to do.
            tracing::error!(%error, "measurements are not kept: their directory can't be used");
            None
        }
        Err(_) => None,
    }
}
