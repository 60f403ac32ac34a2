//! `orch bench console`: a server of its own with thousands of simulated replicas. Measures how soon a
//! browser shows them all on the map and reacts, and what many viewers cost the server.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use serde_json::json;
use tokio::process::Child;
use tokio::task::JoinSet;
use tokio_tungstenite::connect_async;

use super::browser::Browser;
use super::error::BenchError;
use super::figures::{FigureRow, distribution, figure};
use super::subprocess::{ServerProcess, cpu_seconds, wait_until};

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// Directory for the server's temporary data.
    pub dir: PathBuf,
    /// Number of replicas.
    pub replicas: u32,
    /// Number of viewers of the map.
    pub viewers: usize,
}

const REPLICAS_PER_JOB: u32 = 100;
/// How long viewers stay connected: measurements change every 15 seconds.
const VIEW_DURATION: Duration = Duration::from_secs(45);

/// Runs the benchmark. Takes about two minutes.
///
/// # Errors
/// See [`BenchError`].
pub async fn run(options: &Options) -> Result<Vec<FigureRow>, BenchError> {
    let dir = tempfile::Builder::new().prefix("bench-console-").tempdir_in(&options.dir);
    let dir = dir.map_err(BenchError::api)?;
    let mut server = ServerProcess::start(dir.path(), "s1", &[]).await?;
    let rows = measure(options, &server).await;
    let _ = server.process.kill().await;
    rows
}

async fn measure(options: &Options, server: &ServerProcess) -> Result<Vec<FigureRow>, BenchError> {
    let url = format!("http://{}", server.api);
    let cluster = &server.cluster;
    server.add_nodes(&options.dir, options.replicas).await?;
    for number in 0..options.replicas.div_ceil(REPLICAS_PER_JOB) {
        let replicas = REPLICAS_PER_JOB.min(options.replicas - number * REPLICAS_PER_JOB);
        let resources = json!({ "cpu": 0.05, "memory": "64Mi" });
        let name = format!("job-{number}");
        let file = json!({
            "job": name, "replicas": replicas, "command": ["serve"], "resources": resources,
        });
        cluster.submit(&file).await?;
    }
    wait_until("all replicas to run", async || {
        let jobs = cluster.jobs().await.unwrap_or_default();
        jobs.iter().map(|job| job.healthy).sum::<u32>() == options.replicas
    })
    .await?;

    let mut rows = vec![figure("replicas on the map", "", f64::from(options.replicas))];
    rows.extend(in_browser(&url).await?);
    rows.extend(viewers(options.viewers, &server.api, &server.process).await?);
    Ok(rows)
}

/// Measures load and reaction times in a browser. Without a graphics card, as in many virtual
/// desktops.
async fn in_browser(url: &str) -> Result<Vec<FigureRow>, BenchError> {
    let mut browser = Browser::open().await?;
    let mut paints = Vec::new();
    // The first time, the browser itself still starts.
    for _ in 0..6 {
        browser.visit(&format!("{url}/ui/map")).await?;
        let drawn = "performance.getEntriesByName('orch:map')[0]?.startTime ?? null";
        paints.push(browser.wait_for(drawn).await?);
    }
    paints.remove(0);
    let bytes = "performance.getEntriesByType('resource').reduce((sum, file) => sum + \
                 file.encodedBodySize, 0)";
    let bytes = browser.number(bytes).await?;
    let choose = "(async () => {
        const select = document.querySelector('select[aria-label=\"Colour by\"]');
        const times = [];
        for (let turn = 0; turn < 20; turn += 1) {
            const begin = performance.now();
            select.value = ['cpu', 'memory', 'health'][turn % 3];
            select.dispatchEvent(new Event('change', { bubbles: true }));
            await new Promise(requestAnimationFrame);
            await new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
            times.push(performance.now() - begin);
        }
        return times;
    })()";
    let choices = browser.numbers(choose).await?;
    let frames = browser.frames_while_moving().await?;
    Ok(vec![
        distribution("from opening the page to the whole map, without a GPU", "ms", paints),
        distribution("from a choice to the new picture", "ms", choices),
        distribution("between two frames while the map is moved", "ms", frames),
        figure("files of the page, compressed", "KiB", bytes / 1024.0),
    ])
}

async fn viewers(count: usize, api: &str, server: &Child) -> Result<Vec<FigureRow>, BenchError> {
    let process = server.id().ok_or_else(|| BenchError::api("the server has ended"))?;
    let begin = Instant::now();
    let before = cpu_seconds(process)?;
    tokio::time::sleep(VIEW_DURATION).await;
    let alone = (cpu_seconds(process)? - before) / begin.elapsed().as_secs_f64();

    let mut viewers = JoinSet::new();
    for _ in 0..count {
        let url = format!("ws://{api}/v1/live?view=map");
        let (mut stream, _) = connect_async(url).await.map_err(BenchError::api)?;
        viewers.spawn(async move {
            // The whole map, then its changes.
            let mut bytes = stream.next().await.map(|_| 0).unwrap_or_default();
            while let Ok(Some(Ok(message))) =
                tokio::time::timeout(VIEW_DURATION, stream.next()).await
            {
                bytes += message.len();
            }
            bytes
        });
    }
    let begin = Instant::now();
    let before = cpu_seconds(process)?;
    tokio::time::sleep(VIEW_DURATION).await;
    let together = (cpu_seconds(process)? - before) / begin.elapsed().as_secs_f64();
    viewers.abort_all();
    Ok(vec![
        figure("viewers", "", count as f64),
        figure("CPU of the server without viewers", "cores", alone),
        figure("CPU of the server for all viewers", "cores", (together - alone).max(0.0)),
    ])
}
