//! `orch bench marathon`: three servers of its own with thousands of apps. Measures the list that
//! marathon-lb asks for after each event, and what that costs other clients.

use std::path::PathBuf;
use std::time::Instant;

use bytes::Bytes;
use reqwest::RequestBuilder;
use serde_json::{Value, json};

use super::error::BenchError;
use super::figures::{FigureRow, distribution, figure};
use super::millis;
use super::subprocess::{ServerProcess, free_address, wait_until};

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// Directory for the servers' temporary data.
    pub dir: PathBuf,
    /// Number of apps.
    pub apps: u32,
    /// Number of tasks of each.
    pub instances: u32,
    /// How often to repeat each measurement.
    pub runs: u32,
}

const APPS_PER_REQUEST: usize = 100;

/// Runs the benchmark.
///
/// # Errors
/// See [`BenchError`].
pub async fn run(options: &Options) -> Result<Vec<FigureRow>, BenchError> {
    let dir = tempfile::Builder::new().prefix("bench-marathon-").tempdir_in(&options.dir);
    let dir = dir.map_err(BenchError::api)?;
    let mut servers = Vec::<ServerProcess>::new();
    let mut urls = Vec::new();
    for name in ["s1", "s2", "s3"] {
        let address = free_address()?;
        let mut more = vec!["--marathon-addr", &address];
        more.extend(servers.iter().take(1).flat_map(|first| ["--join", &first.rpc]));
        servers.push(ServerProcess::start(dir.path(), name, &more).await?);
        urls.push(format!("http://{address}"));
    }
    let rows = measure(options, &servers[0], &urls[0], &urls[1]).await;
    for server in &mut servers {
        let _ = server.process.kill().await;
    }
    rows
}

fn app(number: u32, instances: u32) -> Value {
    json!({
        "id": format!("/team-{}/app-{number}", number / 20), "cmd": "serve --port $PORT0",
        "instances": instances, "cpus": 0.05, "mem": 64,
        "env": { "MODE": "production", "LOG": "info" }, "labels": { "tier": "web" },
        "healthChecks": [{ "protocol": "MESOS_HTTP", "path": "/health" }],
    })
}

pub(super) async fn body(request: RequestBuilder) -> Result<Bytes, BenchError> {
    let response = request.send().await.map_err(BenchError::api)?;
    let status = response.status();
    let body = response.bytes().await.map_err(BenchError::api)?;
    if status.is_success() {
        Ok(body)
    } else {
        Err(BenchError::Api(format!("{status}: {}", String::from_utf8_lossy(&body))))
    }
}

async fn measure(
    options: &Options,
    first: &ServerProcess,
    leader: &str,
    follower: &str,
) -> Result<Vec<FigureRow>, BenchError> {
    let http = first.cluster.http();
    let tasks = options.apps * options.instances;
    first.add_nodes(&options.dir, tasks).await?;
    let apps: Vec<Value> = (0..options.apps).map(|i| app(i, options.instances)).collect();
    for some in apps.chunks(APPS_PER_REQUEST) {
        body(http.put(format!("{leader}/v2/apps")).json(some)).await?;
    }
    wait_until("all deployments to end", async || {
        body(http.get(format!("{leader}/v2/deployments"))).await.is_ok_and(|list| list == "[]")
    })
    .await?;

    let list = |server: &str| body(http.get(format!("{server}/v2/apps?embed=apps.tasks")));
    let listed = list(follower).await?;
    let parsed: Value = serde_json::from_slice(&listed).map_err(BenchError::api)?;
    let all = parsed["apps"].as_array().map_or(&[][..], Vec::as_slice);
    let found = all.iter().filter_map(|app| app["tasks"].as_array()).flatten().count();
    let mut rows = vec![
        figure("apps", "", all.len() as f64),
        figure("tasks", "", found as f64),
        figure("size of the list", "MiB", listed.len() as f64 / f64::from(1 << 20)),
    ];
    for (what, server) in [("list, from the leader", leader), ("list, from a follower", follower)] {
        rows.push(distribution(what, "ms", times(options.runs, || list(server)).await?));
    }
    let one = || body(http.get(format!("{leader}/v2/apps/team-0/app-0")));
    let write = || body(http.delete(format!("{leader}/v2/queue/team-0/app-0/delay")));
    let often = options.runs * 5;
    rows.push(distribution("read one app", "ms", times(often, one).await?));
    rows.push(distribution("write", "ms", times(often, write).await?));
    let beside = async {
        let reads = distribution("read one app, during lists", "ms", times(often, one).await?);
        Ok::<_, BenchError>([
            reads,
            distribution("write, during lists", "ms", times(often, write).await?),
        ])
    };
    tokio::select! {
        both = beside => rows.extend(both?),
        lists = times(u32::MAX, || list(leader)) => drop(lists?),
    }
    Ok(rows)
}

async fn times<F: Future<Output = Result<Bytes, BenchError>>>(
    runs: u32,
    request: impl Fn() -> F,
) -> Result<Vec<f64>, BenchError> {
    let mut times = Vec::new();
    for _ in 0..runs {
        let begin = Instant::now();
        request().await?;
        times.push(millis(begin));
    }
    Ok(times)
}
