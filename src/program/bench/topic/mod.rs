//! `orch bench topic`: messages through three servers, beside three of nats-server.

mod client;
mod load;

use std::path::Path;
use std::process::Stdio;

use serde::Serialize;
use tokio::process::{Child, Command};

use crate::Spread;
use crate::config::{BenchContext, BenchFailure};
use crate::error::BenchError;
use crate::subprocess::{ServerProcess, free_address, wait_until};
use crate::tables::{Outcome, failed, list, spread};

#[derive(Serialize)]
struct TopicRateRow {
    server: &'static str,
    per_second: Spread,
    waits_for_disk: bool,
}

pub(crate) async fn run(
    dir: &Path,
    messages: u32,
    runs: u32,
    context: &BenchContext<'_>,
) -> Outcome {
    let dir = tempfile::tempdir_in(dir).map_err(failed)?;
    let mut rows = Vec::new();
    let mut measure = |server: &'static str, addresses: &[String]| {
        let rates =
            (0..runs).map(|run| load::measure(addresses, &format!("run{run}"), messages as usize));
        let rates: std::io::Result<Vec<f64>> = rates.collect();
        let per_second = Spread::of(rates.map_err(|error| failed(format!("{server}: {error}")))?);
        rows.push(TopicRateRow { server, per_second, waits_for_disk: server == "orch" });
        Ok::<(), BenchFailure>(())
    };
    let (addresses, peers) = start_nats(dir.path()).map_err(failed)?;
    measure("nats-server", &addresses)?;
    drop(peers);
    let (addresses, _servers) = start_orch(dir.path()).await.map_err(failed)?;
    measure("orch", &addresses)?;
    list(&rows, &["SERVER", "MESSAGES/s", "WAITS FOR DISK"], context, |row| {
        let waits = if row.waits_for_disk { "yes" } else { "no" };
        vec![row.server.into(), spread(&row.per_second), waits.into()]
    })
}

async fn start_orch(dir: &Path) -> Result<(Vec<String>, Vec<ServerProcess>), BenchError> {
    let mut addresses = Vec::new();
    let mut servers = Vec::<ServerProcess>::new();
    for name in ["s1", "s2", "s3"] {
        let address = free_address()?;
        let mut more = vec!["--nats-addr", address.as_str()];
        more.extend(servers.iter().take(1).flat_map(|first| ["--join", first.rpc.as_str()]));
        let server = ServerProcess::start(dir, name, &more).await?;
        servers.push(server);
        addresses.push(address);
    }
    wait_until("three voters", async || matches!(servers[0].cluster.voters().await, Ok(3))).await?;
    Ok((addresses, servers))
}

fn start_nats(dir: &Path) -> Result<(Vec<String>, Vec<Child>), BenchError> {
    let route = || free_address().map(|address| format!("nats://{address}"));
    let routes = [route()?, route()?, route()?];
    let mut addresses = Vec::new();
    let mut servers = Vec::new();
    for (name, route) in ["n1", "n2", "n3"].into_iter().zip(&routes) {
        let address = free_address()?;
        let (host, port) = address.split_once(':').unwrap_or_default();
        let start = |program: &str| {
            Command::new(program)
                .args(["-js", "-n", name, "-a", host, "-p", port, "--cluster_name", "bench"])
                .args(["--cluster", route.as_str(), "--routes", routes.join(",").as_str(), "-sd"])
                .arg(dir.join(name))
                .stderr(Stdio::null())
                .kill_on_drop(true)
                .spawn()
        };
        let started = start("nats-server").or_else(|_| start("/usr/sbin/nats-server"));
        servers.push(started.map_err(|error| {
            BenchError::Missing(format!("nats-server: {error}; install the package nats-server"))
        })?);
        addresses.push(address);
    }
    Ok((addresses, servers))
}
