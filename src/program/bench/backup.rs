//! `orch bench backup`: two backups of a volume to a directory of its node and a restore, and the
//! same with restic. Each time includes a sync of the disk, which restic's restore leaves out.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use procfs::process::Process;
use serde_json::json;
use tokio::process::Command;

use crate::cluster::POLL_INTERVAL;
use crate::config::{BackupBenchArgs, BenchContext};
use crate::error::BenchError;
use crate::figures::{FigureRow, figure};
use crate::interrupt::interrupted;
use crate::rpc::backup::WORKER_COMMAND;
use crate::subprocess::{ServerProcess, free_address, wait_until};
use crate::tables::{Outcome, failed, figures};
use crate::volume::files::{sync, write_files};

const JOB: &str = "bench";

/// The arguments of orch and of restic, and the names of the time and the memory of each.
struct BackupStep {
    orch: &'static str,
    restic: &'static str,
    names: [&'static str; 4],
}

macro_rules! step {
    ($what:literal, $orch:literal, $restic:literal) => {
        BackupStep {
            orch: $orch,
            restic: $restic,
            names: [
                concat!($what, ": orch"),
                concat!($what, ": memory of agent and worker"),
                concat!($what, ": restic"),
                concat!($what, ": memory of restic"),
            ],
        }
    };
}

const STEPS: [BackupStep; 3] = [
    step!("first backup", "backup run b", "backup n1/volumes/data"),
    step!("second backup", "backup run b", "backup n1/volumes/data"),
    step!("restore", "backup restore b data --as restored", "restore latest --target restored"),
];

pub(crate) fn run(args: &BackupBenchArgs, context: &BenchContext<'_>) -> Outcome {
    let found = std::process::Command::new("restic").arg("version").output();
    found.map_err(|_| failed("restic is missing; install Debian's package restic"))?;
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    figures(&runtime.block_on(with_cluster(args)).map_err(failed)?, context)
}

/// The server and the agent have their own process groups, so that they can stop the job after
/// Ctrl-C.
async fn with_cluster(args: &BackupBenchArgs) -> Result<Vec<FigureRow>, BenchError> {
    let parent = std::path::absolute(args.dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let top = tempfile::Builder::new().prefix("orch-bench-").tempdir_in(parent)?;
    let dir = top.path();
    fs::set_permissions(dir, Permissions::from_mode(0o711))?;
    fs::create_dir(dir.join("targets"))?;
    let mut server =
        ServerProcess::start_with(dir, "s1", free_address()?, |it| it.process_group(0)).await?;
    let mut agent = Command::new(std::env::current_exe()?)
        .args(["agent", "--insecure", "--name=n1", "--join", &server.rpc])
        .args(["--runtime=process", "--dns-addr=none", "--network-port=0", "--log=error"])
        .arg("--data-dir")
        .arg(dir.join("n1"))
        .arg("--volume-root")
        .arg(dir.join("targets"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let rows = tokio::select! {
        biased;
        () = interrupted() => Err(BenchError::Interrupted),
        rows = measure(args, dir, &server, agent.id().unwrap_or_default()) => rows,
    };
    let purged = server.cluster.purge(JOB).await;
    agent.kill().await?;
    server.process.kill().await?;
    rows.and_then(|rows| purged.map(|()| rows))
}

async fn measure(
    args: &BackupBenchArgs,
    dir: &Path,
    server: &ServerProcess,
    agent: u32,
) -> Result<Vec<FigureRow>, BenchError> {
    let api = &server.cluster;
    let volumes = json!([{ "source": "data", "target": "db" }]);
    let job = json!({ "job": JOB, "replicas": 1, "command": "sleep 86400", "volumes": volumes });
    api.submit(&job).await?;
    wait_until("the job to be ready", async || {
        api.replicas(JOB).await.is_ok_and(|all| all.iter().any(|one| one.ready))
    })
    .await?;
    let program = std::env::current_exe()?;
    let orch = |line: &str| {
        let mut command = Command::new(&program);
        command.env_clear().args(line.split(' ')).arg(format!("--addr=http://{}", server.api));
        command
    };
    let restic = |line: &str| {
        let mut command = Command::new("restic");
        command.args(["--quiet", "--repo=restic", "--cache-dir=cache", "--password-file=password"]);
        command.args(line.split(' '));
        command
    };
    fs::write(dir.join("password"), JOB)?;
    let mut put = orch("backup put b --password-file=password --every=3650d");
    put.arg(format!("--to=n1:{}/targets/b", dir.display()));
    put.arg(if args.live { "--live" } else { "--max-pause=10m" });
    timed(put, dir, None).await?;
    timed(restic("init"), dir, None).await?;
    let size = args.size.0.div_ceil(args.files.into());
    write_files(&dir.join("n1/volumes/data"), args.files, size).await?;
    let mut rows = Vec::new();
    for step in STEPS {
        // This sets the agent's peak to what is resident now.
        fs::write(format!("/proc/{agent}/clear_refs"), "5")?;
        let own = timed(orch(step.orch), dir, Some(agent)).await?;
        let other = timed(restic(step.restic), dir, None).await?;
        let values = own.into_iter().chain(other).zip(["s", "MB", "s", "MB"]);
        rows.extend(values.zip(step.names).map(|((value, unit), what)| figure(what, unit, value)));
    }
    Ok(rows)
}

/// The seconds of a command, and the peak megabytes of the agent with its workers, or else its own.
async fn timed(
    mut command: Command,
    dir: &Path,
    agent: Option<u32>,
) -> Result<[f64; 2], BenchError> {
    let begin = Instant::now();
    command.current_dir(dir).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let child = command.kill_on_drop(true).spawn()?;
    let measured = agent.or(child.id()).unwrap_or_default();
    let mut ended = std::pin::pin!(child.wait_with_output());
    let mut peak = 0;
    let output = loop {
        peak = peak.max(peak_kib(measured).unwrap_or_default());
        if let Ok(output) = tokio::time::timeout(POLL_INTERVAL * 5, &mut ended).await {
            break output?;
        }
    };
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        let program = command.as_std().get_program().to_string_lossy();
        return Err(std::io::Error::other(format!("{program} failed: {}", why.trim())).into());
    }
    sync(dir)?;
    Ok([begin.elapsed().as_secs_f64(), peak as f64 * 1024e-6])
}

/// The sum of the peaks of a process and of its current workers; none if it has ended.
fn peak_kib(id: u32) -> Option<u64> {
    let process = Process::new(id.cast_signed()).ok()?;
    let mut peak = process.status().ok()?.vmhwm?;
    let threads = process.tasks().ok()?.flatten();
    for child in threads.flat_map(|thread| thread.children().unwrap_or_default()) {
        let words = Process::new(child.cast_signed()).and_then(|child| child.cmdline());
        if words.is_ok_and(|words| words.iter().any(|word| word == WORKER_COMMAND)) {
            peak += peak_kib(child).unwrap_or_default();
        }
    }
    Some(peak)
}
