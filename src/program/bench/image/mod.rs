//! `orch bench image`: pushes of images to three servers and three nodes in network namespaces,
//! beside a registry. The images have pseudorandom bytes, which can't be compressed.

mod hosts;
mod measure;

use std::io;

use orch_overlay::Backend;
use orch_overlay::testbed::TestHost;

use self::hosts::{HOSTS, ImageCluster};
use crate::config::{BenchContext, ImageBenchArgs};
use crate::error::BenchError;
use crate::figures::FigureRow;
use crate::interrupt::interrupted;
use crate::tables::{Outcome, failed, figures};

/// The programs that it needs, with their packages.
const PROGRAMS: [(&str, &str); 3] = [
    ("dockerd", "docker.io"),
    ("docker-registry", "docker-registry"),
    ("busybox", "busybox-static"),
];

pub(crate) fn run(args: &ImageBenchArgs, context: &BenchContext<'_>) -> Outcome {
    let hosts = TestHost::on_bridge(HOSTS, Backend::Userspace).map_err(|error| {
        failed(format!("can't create network namespaces: {error}; run as root"))
    })?;
    for (program, package) in PROGRAMS {
        let found = std::process::Command::new(program).arg("--help").output();
        found.map_err(|_| {
            failed(format!("{program} is missing; install Debian's package {package}"))
        })?;
    }
    let rows = hosts[0].namespace.enter(|| {
        let runtime = tokio::runtime::Runtime::new()?;
        runtime.block_on(with_cluster(&hosts, args)).map_err(io::Error::other)
    });
    figures(&rows.map_err(failed)?, context)
}

async fn with_cluster(
    hosts: &[TestHost],
    args: &ImageBenchArgs,
) -> Result<Vec<FigureRow>, BenchError> {
    let parent = std::path::absolute(args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let dir = tempfile::Builder::new().prefix("orch-bench-").tempdir_in(parent)?;
    let mut cluster = ImageCluster::new(hosts, dir.path());
    let work = async {
        cluster.start().await?;
        measure::all(&cluster, args).await
    };
    let rows = tokio::select! {
        biased;
        () = interrupted() => Err(BenchError::Interrupted),
        rows = work => rows,
    };
    let stopped = cluster.stop().await;
    rows.and_then(|rows| stopped.map(|()| rows))
}
