//! `orch bench start`: time to start containers through a cluster with one agent, alternating with
//! `docker run -d` on the same engine.

use std::sync::LazyLock;
use std::time::Instant;

use serde::Serialize;
use serde_json::json;
use tokio::task::JoinSet;

use super::cluster::{ClusterClient, POLL_INTERVAL, WAIT_TIMEOUT};
use super::engine::docker;
use super::error::BenchError;
use super::{Spread, millis};
use crate::config::BenchApi;
use crate::view::allocation::{AllocationRow, AllocationState};

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// The cluster under test.
    pub api: BenchApi,
    /// An image on the engine that contains `sh`, `sleep` and `httpd`, such as busybox.
    pub image: String,
    /// Number of containers to start at once.
    pub containers: u32,
    /// Number of parallel `docker run` commands.
    pub parallel: usize,
    /// How often to repeat each measurement.
    pub runs: u32,
}

/// The result of a measurement.
#[derive(Debug, Clone, Serialize)]
pub struct StartRow {
    /// What was measured.
    pub what: String,
    /// Time with `docker run` in milliseconds.
    pub docker_ms: Spread,
    /// Time with orch in milliseconds.
    pub orch_ms: Spread,
    /// Median of orch divided by the median of docker.
    pub ratio: f64,
}

static JOB: LazyLock<String> = LazyLock::new(|| crate::own_name("start"));

/// Runs the benchmark and removes what it created.
///
/// # Errors
/// See [`BenchError`].
pub async fn run(options: &Options) -> Result<Vec<StartRow>, BenchError> {
    let bench = StartBench { options, cluster: ClusterClient::new(&options.api)? };
    let mut docker_many = Vec::new();
    let mut orch_many = Vec::new();
    let mut docker_one = Vec::new();
    let mut orch_one = Vec::new();
    for _ in 0..options.runs.max(1) {
        docker_many.push(bench.docker_many().await?);
        orch_many.push(bench.orch_many().await?);
        docker_one.push(bench.docker_one().await?);
        orch_one.push(bench.orch_one().await?);
    }
    let row = |what: String, docker: Vec<f64>, orch: Vec<f64>| {
        let docker_ms = Spread::of(docker);
        let orch_ms = Spread::of(orch);
        StartRow { what, docker_ms, orch_ms, ratio: orch_ms.median / docker_ms.median }
    };
    let many = format!(
        "{} containers running (docker run -d, {} at a time)",
        options.containers, options.parallel
    );
    Ok(vec![
        row(many, docker_many, orch_many),
        row("one container answering HTTP".to_owned(), docker_one, orch_one),
    ])
}

struct StartBench<'o> {
    options: &'o Options,
    cluster: ClusterClient,
}

impl StartBench<'_> {
    async fn docker_many(&self) -> Result<f64, BenchError> {
        let begin = Instant::now();
        let mut running = JoinSet::new();
        let mut ids = Vec::new();
        for _ in 0..self.options.containers {
            if running.len() >= self.options.parallel.max(1) {
                ids.extend(joined(running.join_next().await)?);
            }
            let image = self.options.image.clone();
            running.spawn(async move { docker(&["run", "-d", &image, "sleep", "600"]).await });
        }
        while let Some(done) = running.join_next().await {
            ids.extend(joined(Some(done))?);
        }
        let elapsed = millis(begin);
        remove(&ids).await?;
        Ok(elapsed)
    }

    async fn orch_many(&self) -> Result<f64, BenchError> {
        let file = json!({
            "job": *JOB,
            "replicas": self.options.containers,
            "image": self.options.image,
            "command": ["sleep", "600"],
            "stop_signal": "SIGKILL",
            "resources": { "cpu": 0.02, "memory": "32Mi" },
        });
        let begin = Instant::now();
        self.cluster.submit(&file).await?;
        let is_running = |row: &AllocationRow| row.state == AllocationState::Running;
        self.wait_for(self.options.containers as usize, is_running).await?;
        let elapsed = millis(begin);
        self.cluster.purge(&JOB).await?;
        Ok(elapsed)
    }

    async fn docker_one(&self) -> Result<f64, BenchError> {
        let begin = Instant::now();
        let serve = format!("mkdir /www; echo up > /www/index.html; exec {HTTPD}");
        let args = ["run", "-d", "-p", "127.0.0.1::8080", &self.options.image, "sh", "-c", &serve];
        let id = docker(&args).await?;
        let port = docker(&["port", &id, "8080"]).await?;
        let url = format!("http://{}/", port.lines().next().unwrap_or_default());
        while self.cluster.http().get(&url).send().await.is_err() {
            if begin.elapsed() > WAIT_TIMEOUT {
                return Err(BenchError::Timeout("docker run".to_owned(), WAIT_TIMEOUT.as_secs()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let elapsed = millis(begin);
        remove(&[id]).await?;
        Ok(elapsed)
    }

    async fn orch_one(&self) -> Result<f64, BenchError> {
        let file = json!({
            "job": *JOB,
            "replicas": 1,
            "image": self.options.image,
            "command": ["sh", "-c", format!("mkdir /www; echo up > /www/index.html; exec {HTTPD}")],
            "stop_signal": "SIGKILL",
            "ports": { "http": 8080 },
            "healthcheck": { "http": "/", "port": "http" },
        });
        let begin = Instant::now();
        self.cluster.submit(&file).await?;
        self.wait_for(1, |row| row.health == "healthy").await?;
        let elapsed = millis(begin);
        self.cluster.purge(&JOB).await?;
        Ok(elapsed)
    }

    /// Waits until `count` replicas meet the condition.
    async fn wait_for(
        &self,
        count: usize,
        condition: fn(&AllocationRow) -> bool,
    ) -> Result<(), BenchError> {
        let begin = Instant::now();
        loop {
            let rows = self.cluster.replicas(&JOB).await?;
            let there = rows.iter().filter(|&row| condition(row));
            if there.count() == count {
                return Ok(());
            }
            if begin.elapsed() > WAIT_TIMEOUT {
                return Err(BenchError::Timeout(format!("job {}", *JOB), WAIT_TIMEOUT.as_secs()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

const HTTPD: &str = "httpd -f -p 8080 -h /www";

fn joined(
    done: Option<Result<Result<String, BenchError>, tokio::task::JoinError>>,
) -> Result<Option<String>, BenchError> {
    match done {
        None => Ok(None),
        Some(Ok(result)) => result.map(Some),
        Some(Err(error)) => Err(BenchError::Api(error.to_string())),
    }
}

async fn remove(ids: &[String]) -> Result<(), BenchError> {
    let mut args = vec!["rm", "-f"];
    args.extend(ids.iter().map(String::as_str));
    docker(&args).await.map(drop)
}
