//! The measurements: a first push beside the registry, a small change, and a large image.

use std::cell::Cell;
use std::fs;
use std::time::Instant;

use futures::future::try_join_all;
use serde_json::json;

use super::hosts::{CLIENT, ImageCluster, NODES};
use crate::config::ImageBenchArgs;
use crate::error::BenchError;
use crate::figures::{FigureRow, distribution, figure};
use crate::subprocess::wait_until;
use crate::volume::files::{peak_mb, reset_peak, sync, write_files, write_until};

const BUSYBOX: &str = "/bin/busybox";
/// Of the idle servers.
const IDLE_WRITES: u32 = 100;

pub(super) async fn all(
    cluster: &ImageCluster<'_>,
    args: &ImageBenchArgs,
) -> Result<Vec<FigureRow>, BenchError> {
    let mut rows = first_push(cluster, args.base_size.0).await?;
    rows.extend(change(cluster, args.change_size.0).await?);
    rows.extend(large_push(cluster, args.large_size.0).await?);
    Ok(rows)
}

/// Builds an image on the client: on an earlier one, or else with busybox. Its new layer has the
/// directory `/NAME`, and so differs from all others.
async fn build(
    cluster: &ImageCluster<'_>,
    name: &str,
    base: Option<&str>,
    size: u64,
) -> Result<(), BenchError> {
    let context = cluster.dir.join("context");
    fs::create_dir(&context)?;
    if base.is_none() {
        fs::copy(BUSYBOX, context.join("busybox"))?;
    }
    let base = base.unwrap_or("scratch");
    fs::write(context.join("Dockerfile"), format!("FROM {base}\nCOPY . /{name}/\n"))?;
    write_files(&context, 1, size).await?;
    cluster.docker(CLIENT, &format!("build --quiet --tag {name} context")).await?;
    fs::remove_dir_all(context)?;
    Ok(sync(cluster.dir)?)
}

/// Pushes the image `first`, or one that is built on it, and waits until it runs on each node.
async fn push_and_start(cluster: &ImageCluster<'_>, name: &str) -> Result<(), BenchError> {
    cluster.push(name).await?;
    let api = cluster.api();
    let job = json!({
        "job": name,
        "replicas": NODES.len(),
        "image": name,
        "command": ["/first/busybox", "sleep", "86400"],
        "network_mode": "none",
        "stop_signal": "SIGKILL",
        "stop_grace_period": "1s",
        "resources": { "cpu": 0.1, "memory": "16Mi" },
        "placement": { "max_per_node": 1 },
    });
    api.submit(&job).await?;
    wait_until("the job to be ready", async || {
        let all = api.replicas(name).await.unwrap_or_default();
        all.iter().filter(|one| one.ready).count() == NODES.len()
    })
    .await
}

async fn first_push(cluster: &ImageCluster<'_>, size: u64) -> Result<Vec<FigureRow>, BenchError> {
    build(cluster, "other", None, size).await?;
    let image = format!("{}/other", cluster.registry());
    cluster.docker(CLIENT, &format!("tag other {image}")).await?;
    let options = "--detach --network=none --stop-signal=KILL";
    let run = format!("run {options} {image} /other/busybox sleep 86400");
    let begin = Instant::now();
    cluster.docker(CLIENT, &format!("push {image}")).await?;
    try_join_all(NODES.map(|node| cluster.docker(node, &run))).await?;
    let registry = begin.elapsed().as_secs_f64();
    build(cluster, "first", None, size).await?;
    let begin = Instant::now();
    push_and_start(cluster, "first").await?;
    let own = begin.elapsed().as_secs_f64();
    Ok(vec![
        figure("first push and start: registry", "s", registry),
        figure("first push and start: orch", "s", own),
        figure("first push and start: orch / registry", "", own / registry),
    ])
}

async fn change(cluster: &ImageCluster<'_>, size: u64) -> Result<Vec<FigureRow>, BenchError> {
    build(cluster, "changed", Some("first"), size).await?;
    let mut before = Vec::new();
    for node in NODES {
        before.push(cluster.traffic(node)?.recv_bytes);
    }
    let sent = cluster.traffic(CLIENT)?.sent_bytes;
    push_and_start(cluster, "changed").await?;
    let sent = cluster.traffic(CLIENT)?.sent_bytes - sent;
    let mut received = 0;
    for (node, before) in NODES.into_iter().zip(before) {
        received = received.max(cluster.traffic(node)?.recv_bytes - before);
    }
    Ok(vec![
        figure("change: sent by the client", "MB", sent as f64 / 1e6),
        figure("change: received by a node, at most", "MB", received as f64 / 1e6),
    ])
}

async fn large_push(cluster: &ImageCluster<'_>, size: u64) -> Result<Vec<FigureRow>, BenchError> {
    build(cluster, "large", Some("first"), size).await?;
    let api = cluster.api();
    let writes = Cell::new(0);
    let idle = write_until(api, || writes.replace(writes.get() + 1) >= IDLE_WRITES).await?;
    let mut before = Vec::new();
    for server in &cluster.servers {
        before.push(reset_peak(&server.process)?);
    }
    let sent = cluster.traffic(CLIENT)?.sent_bytes;
    let is_done = Cell::new(false);
    let pushing = async { cluster.push("large").await.inspect(|()| is_done.set(true)) };
    let writing = async {
        // Until then, the client only reads and compresses the image.
        wait_until("the upload to begin", async || {
            let now = cluster.traffic(CLIENT);
            is_done.get() || now.is_ok_and(|link| link.sent_bytes > sent + size / 100)
        })
        .await?;
        write_until(api, || is_done.get()).await
    };
    let ((), busy) = tokio::try_join!(pushing, writing)?;
    let mut growth = 0.0_f64;
    for (server, before) in cluster.servers.iter().zip(before) {
        growth = growth.max(peak_mb(&server.process)? - before);
    }
    Ok(vec![
        figure("large push: memory growth of a server, at most", "MB", growth),
        distribution("large push: API write, idle", "ms", idle),
        distribution("large push: API write, during the upload", "ms", busy),
    ])
}
