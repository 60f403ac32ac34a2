//! Opens a server's store of measurements, and records the server's own metrics in it.

use std::path::Path;

use futures::future::BoxFuture;

use crate::agent::measurements::next_point;
use crate::api;
use crate::clock::SharedClock;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::control;
use crate::series::{SampleBatch, SampleGroup, SeriesStore, job_label};

/// Measurements may take this part of their file system.
const SHARE: u64 = 10;
/// Keeps a batch far below its size limit.
const SAMPLES_PER_BATCH: usize = 5000;

/// None if this server is configured to store no measurements, or can't.
#[expect(clippy::disallowed_methods, reason = "a simulated server keeps no measurements")]
pub(super) async fn open(data_dir: &Path, size: u64, clock: &SharedClock) -> Option<SeriesStore> {
    if size == 0 {
        return None;
    }
    let dir = data_dir.join("history");
    let now = clock.now();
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

/// Exports the space of the data directory's file system, since a server's host may have no agent.
pub(super) fn export_disk(data_dir: &Path, gauges: &control::gauges::GaugeSources) {
    let dir = data_dir.to_owned();
    gauges.add(move |metrics, _| {
        let Ok(stat) = rustix::fs::statvfs(&dir) else { return };
        let bytes =
            |blocks: u64| i64::try_from(blocks.saturating_mul(stat.f_frsize)).unwrap_or(i64::MAX);
        metrics.disk_available.set(bytes(stat.f_bavail));
        metrics.disk_size.set(bytes(stat.f_blocks));
    });
}

/// Records what `/metrics` shows at each point of the grid. These series belong to no project, so
/// only callers who may read `/metrics` find them.
#[derive(Clone)]
pub(super) struct ServerSampler {
    pub(super) api: control::Context,
    pub(super) store: SeriesStore,
}

impl ServerSampler {
    fn record(&self, at: i64) -> Result<(), String> {
        let mut all = SampleGroup::new([(job_label::LABEL, job_label::SERVER.to_owned())]);
        api::with_current_gauges(&self.api, || {
            self.api.metrics.each_sample(|name, labels, value| {
                all.add_with(name, labels.iter().copied(), value);
            });
        });
        for samples in all.samples.chunks(SAMPLES_PER_BATCH) {
            let group = SampleGroup { labels: all.labels.clone(), samples: samples.to_vec() };
            let instance = self.api.consensus.me().name.to_string();
            let batch = SampleBatch { at, instance, groups: vec![group] };
            let packed = batch.pack().map_err(|error| error.to_string())?;
            self.store.append(&batch, &packed, at).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

impl Controller for ServerSampler {
    const NAME: &'static str = "server-metrics";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            loop {
                let at = next_point(&self.api.clock).await;
                let sampler = self.clone();
                match self.api.consensus.env().offload.run(move || sampler.record(at)).await {
                    Ok(Ok(())) => context.recovered(),
                    Ok(Err(error)) => context.failed(error),
                    Err(error) => context.failed(error),
                }
            }
        })
    }
}
