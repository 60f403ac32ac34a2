//! Moves of files that don't change: the speed beside rsync, and the memory of the agents.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_128;

use super::hosts::{MoveCluster, output_of};
use crate::cluster::{ClusterClient, POLL_INTERVAL};
use crate::config::VolumeBenchArgs;
use crate::error::BenchError;
use crate::figures::{FigureRow, distribution, figure};
use crate::subprocess::wait_until;

const COPY_FILES: u32 = 100;
const SMALL_FILE_BYTES: u64 = 100;
const FILES_PER_DIRECTORY: u32 = 1000;
const CHUNK_BYTES: u64 = 1 << 20;
const RSYNC_PORT: u16 = 873;

/// Runs an idle job, and fills its volume with files.
async fn fill(cluster: &mut MoveCluster<'_>, files: u32, size: u64) -> Result<PathBuf, BenchError> {
    let volume = cluster.run_job(json!({ "command": ["sleep", "86400"] })).await?;
    write_files(&volume, files, size).await?;
    Ok(volume)
}

/// Their bytes are pseudorandom, since zeros are not sent.
pub(crate) async fn write_files(volume: &Path, files: u32, size: u64) -> io::Result<()> {
    let mut chunk = Vec::new();
    let mut counter = 0_u64;
    for number in 0..files {
        let dir = volume.join((number / FILES_PER_DIRECTORY).to_string());
        if number.is_multiple_of(FILES_PER_DIRECTORY) {
            fs::create_dir(&dir)?;
        }
        let mut file = File::create(dir.join(number.to_string()))?;
        for offset in (0..size).step_by(CHUNK_BYTES as usize) {
            chunk.resize((size - offset).min(CHUNK_BYTES) as usize, 0);
            for part in chunk.chunks_mut(16) {
                counter += 1;
                part.copy_from_slice(&xxh3_128(&counter.to_le_bytes()).to_le_bytes()[..part.len()]);
            }
            file.write_all(&chunk)?;
            // Lets Ctrl-C end the benchmark.
            tokio::task::yield_now().await;
        }
    }
    sync(volume)
}

pub(crate) fn sync(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

pub(super) async fn first_copy(
    cluster: &mut MoveCluster<'_>,
    args: &VolumeBenchArgs,
) -> Result<Vec<FigureRow>, BenchError> {
    let volume = fill(cluster, COPY_FILES, args.copy_size.0.div_ceil(COPY_FILES.into())).await?;
    let api = &cluster.server.cluster;
    let begin = Instant::now();
    let idle = write_until(api, || begin.elapsed() >= args.warm_up.as_duration()).await?;
    let [copied, synced] = rsync(cluster, &volume).await?.map(|time| time.as_secs_f64());
    let is_done = Cell::new(false);
    let moving = async { cluster.move_volume().await.inspect(|_| is_done.set(true)) };
    let (moved, busy) = tokio::try_join!(moving, write_until(api, || is_done.get()))?;
    let speed = |what, seconds: f64| figure(what, "MB/s", args.copy_size.0 as f64 / 1e6 / seconds);
    Ok(vec![
        speed("copy: rsync -a", copied),
        speed("copy: rsync -a and sync", synced),
        speed("copy: first pass", moved.first_pass),
        speed("copy: whole move", moved.switch),
        figure("copy: first pass / rsync -a", "", copied / moved.first_pass),
        figure("copy: first pass / rsync -a and sync", "", synced / moved.first_pass),
        distribution("copy: API write, idle", "ms", idle),
        distribution("copy: API write, during the move", "ms", busy),
    ])
}

/// The milliseconds of small writes, one after another.
pub(crate) async fn write_until(
    api: &ClusterClient,
    is_done: impl Fn() -> bool,
) -> Result<Vec<f64>, BenchError> {
    let mut times = Vec::new();
    while times.is_empty() || !is_done() {
        let begin = Instant::now();
        api.put_variable("bench", times.len().to_string()).await?;
        times.push(crate::millis(begin));
        sleep(POLL_INTERVAL * 2).await;
    }
    Ok(times)
}

/// The time to copy to a daemon on the second host, without and with a sync.
async fn rsync(cluster: &MoveCluster<'_>, volume: &Path) -> Result<[Duration; 2], BenchError> {
    let dir = cluster.dir.path();
    let address = cluster.hosts[1].address;
    let target = dir.join("rsync");
    let config = dir.join("rsyncd.conf");
    fs::create_dir(&target)?;
    let settings = "log file = /dev/null\nreverse lookup = no\nuid = 0\ngid = 0\nread only = no";
    fs::write(&config, format!("{settings}\n[data]\npath = {}\n", target.display()))?;
    let mut command = Command::new("rsync");
    let _daemon =
        cluster.spawn(1, command.args(["--daemon", "--no-detach", "--config"]).arg(config))?;
    wait_until("rsync to listen", async || TcpStream::connect((address, RSYNC_PORT)).await.is_ok())
        .await?;
    let url = format!("rsync://{address}/data");
    let begin = Instant::now();
    output_of(Command::new("rsync").arg("-a").arg(volume).arg(url)).await?;
    let copied = begin.elapsed();
    sync(dir)?;
    let synced = begin.elapsed();
    fs::remove_dir_all(target)?;
    sync(dir)?;
    Ok([copied, synced])
}

pub(super) async fn small_files(
    cluster: &mut MoveCluster<'_>,
    files: u32,
) -> Result<Vec<FigureRow>, BenchError> {
    fill(cluster, files, SMALL_FILE_BYTES).await?;
    let [seconds, source, target] = memory_growth(cluster).await?;
    Ok(vec![
        figure("small files: whole move", "s", seconds),
        figure("small files: memory growth of the old node's agent", "MB", source),
        figure("small files: memory growth of the new node's agent", "MB", target),
    ])
}

pub(super) async fn large_file(
    cluster: &mut MoveCluster<'_>,
    size: u64,
) -> Result<Vec<FigureRow>, BenchError> {
    fill(cluster, 1, size).await?;
    let [seconds, source, target] = memory_growth(cluster).await?;
    Ok(vec![
        figure("large file: whole move", "s", seconds),
        figure("large file: memory growth of the old node's agent", "MB", source),
        figure("large file: memory growth of the new node's agent", "MB", target),
    ])
}

/// The seconds of a move, and the megabytes by which it raises each agent's resident memory.
async fn memory_growth(cluster: &MoveCluster<'_>) -> Result<[f64; 3], BenchError> {
    let source = &cluster.agents[0];
    let target = &cluster.agents[1];
    let before = [reset_peak(source)?, reset_peak(target)?];
    let seconds = cluster.move_volume().await?.switch;
    Ok([seconds, peak_mb(source)? - before[0], peak_mb(target)? - before[1]])
}

/// Sets the peak to what is resident now, and returns it.
pub(crate) fn reset_peak(child: &Child) -> io::Result<f64> {
    fs::write(format!("/proc/{}/clear_refs", child.id().unwrap_or_default()), "5")?;
    peak_mb(child)
}

pub(crate) fn peak_mb(child: &Child) -> io::Result<f64> {
    let process = procfs::process::Process::new(child.id().unwrap_or_default().cast_signed());
    let status = process.and_then(|process| process.status()).map_err(io::Error::other)?;
    Ok(status.vmhwm.ok_or_else(|| io::Error::other("a process has ended"))? as f64 * 1024e-6)
}
