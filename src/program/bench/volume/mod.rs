//! `orch bench volume`: moves of a volume between two hosts in network namespaces.
//!
//! Each part has a new cluster, so that no agent reuses memory of an earlier one. Start at `hosts`.

pub(crate) mod files;
pub(crate) mod hosts;
mod postgres;

use std::io;

use orch_overlay::Backend;
use orch_overlay::testbed::TestHost;

use self::hosts::MoveCluster;
use crate::config::{BenchContext, VolumeBenchArgs, VolumePart};
use crate::error::BenchError;
use crate::figures::FigureRow;
use crate::interrupt::interrupted;
use crate::tables::{Outcome, failed, figures};

pub(crate) fn run(args: &VolumeBenchArgs, context: &BenchContext<'_>) -> Outcome {
    let parts = &args.only;
    if parts.contains(&VolumePart::Postgres) {
        postgres::programs().map_err(failed)?;
    }
    if parts.contains(&VolumePart::Copy) {
        let found = std::process::Command::new("rsync").arg("--version").output();
        found.map_err(|_| failed("rsync is missing; install Debian's package rsync"))?;
    }
    let mut rows = Vec::new();
    for part in parts {
        let hosts = TestHost::pair(Backend::Userspace).map_err(|error| {
            failed(format!("can't create network namespaces: {error}; run as root"))
        })?;
        let measured = hosts[0].namespace.enter(|| {
            let runtime = tokio::runtime::Runtime::new()?;
            runtime.block_on(measure(&hosts, *part, args)).map_err(io::Error::other)
        });
        rows.extend(measured.map_err(failed)?);
    }
    figures(&rows, context)
}

async fn measure(
    hosts: &[TestHost; 2],
    part: VolumePart,
    args: &VolumeBenchArgs,
) -> Result<Vec<FigureRow>, BenchError> {
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let mut started = None;
    let work = async {
        let cluster = started.insert(MoveCluster::start(hosts, &dir).await?);
        match part {
            VolumePart::Postgres => postgres::measure(cluster, args).await,
            VolumePart::Copy => files::first_copy(cluster, args).await,
            VolumePart::SmallFiles => files::small_files(cluster, args.files).await,
            VolumePart::LargeFile => files::large_file(cluster, args.file_size.0).await,
        }
    };
    let rows = tokio::select! {
        biased;
        () = interrupted() => Err(BenchError::Interrupted),
        rows = work => rows,
    };
    let Some(cluster) = started else { return rows };
    let stopped = cluster.stop().await;
    rows.and_then(|rows| stopped.map(|()| rows))
}
