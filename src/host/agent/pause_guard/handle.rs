//! The agent's side of a guard.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, Lines,
};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::{COMMAND, GuardReply, NEXT_STEP, PauseRequest};
use crate::agent::cgroup::systemd::{self, SystemdScope};
use crate::agent::cgroup::{ROOT, is_v2};
use crate::agent::runtime::RuntimeError;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for a reply; a busy engine is slow.
const REPLY_SECONDS: u32 = 60;
/// The weight of one core.
const CPU_SHARES: u64 = 1024;

type GuardInput = Pin<Box<dyn AsyncWrite + Send>>;
type GuardOutput = Pin<Box<dyn AsyncRead + Send>>;

/// A guard that has started. If this is dropped, the guard resumes its tasks.
pub(crate) struct PauseGuard {
    steps: mpsc::UnboundedSender<()>,
    replies: Lines<BufReader<GuardOutput>>,
    /// Whether the guard has said that the tasks run again.
    pub(crate) has_resumed: bool,
}

fn no_reply() -> RuntimeError {
    RuntimeError::Failed("the process that pauses its tasks has ended or hangs; try again".into())
}

impl PauseGuard {
    /// Starts a child process, where possible outside of the agent's control group: `systemctl kill`
    /// and the end of a pod kill all processes in that.
    pub(crate) async fn start(request: &PauseRequest) -> Result<Self, RuntimeError> {
        if systemd::is_used() {
            let scope = SystemdScope {
                unit: format!("orch-pause-{:016x}.scope", crate::clock::random()),
                description: "orch pause guard".to_owned(),
                cpu_shares: CPU_SHARES,
                memory_low: 0,
                stop_grace: Duration::ZERO,
            };
            let program = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
            if let Ok(guard) = Self::spawn(scope.command(program.as_os_str()), request).await {
                return Ok(guard);
            }
        }
        Self::spawn(Command::new("/proc/self/exe"), request).await
    }

    async fn spawn(mut command: Command, request: &PauseRequest) -> Result<Self, RuntimeError> {
        let failed = |error: io::Error| {
            RuntimeError::Failed(format!("can't start the process that pauses its tasks: {error}"))
        };
        let request = serde_json::to_string(request).map_err(|error| failed(error.into()))?;
        command.arg(COMMAND).arg(request);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().map_err(failed)?;
        if let Some(pid) = child.id()
            && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        {
            leave_pod(pid);
        }
        let input = child.stdin.take().ok_or_else(no_reply)?;
        let output = child.stdout.take().ok_or_else(no_reply)?;
        tokio::spawn(async move { child.wait().await });
        Self::connect(Box::pin(input), Box::pin(output)).await
    }

    /// Waits until the guard behind these streams is ready.
    pub(crate) async fn connect(
        mut input: GuardInput,
        output: GuardOutput,
    ) -> Result<Self, RuntimeError> {
        let (steps, mut requested) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            loop {
                let byte = match timeout(HEARTBEAT_INTERVAL, requested.recv()).await {
                    Ok(Some(())) => NEXT_STEP,
                    Ok(None) => break,
                    Err(_) => b'.',
                };
                if input.write_all(&[byte]).await.is_err() || input.flush().await.is_err() {
                    break;
                }
            }
        });
        let mut guard = Self { steps, replies: BufReader::new(output).lines(), has_resumed: false };
        match guard.reply().await {
            Some(GuardReply::Ready) => Ok(guard),
            _ => Err(no_reply()),
        }
    }

    /// Returns when all tasks are paused.
    pub(crate) async fn pause(&mut self) -> Result<(), RuntimeError> {
        self.step().await
    }

    /// Has to follow [`Self::pause`], also one that has failed. After one that has succeeded, it
    /// fails unless the tasks were paused until now.
    pub(crate) async fn resume(&mut self) -> Result<(), RuntimeError> {
        let resumed = if self.has_resumed { Ok(()) } else { self.step().await };
        if !self.has_resumed {
            return Err(no_reply());
        }
        // Its output ends when it has removed the record.
        self.reply().await;
        resumed
    }

    async fn step(&mut self) -> Result<(), RuntimeError> {
        let _ = self.steps.send(());
        match self.reply().await {
            Some(GuardReply::Paused) => Ok(()),
            Some(GuardReply::Resumed { failure }) => {
                self.has_resumed = true;
                failure.map(RuntimeError::Failed).map_or(Ok(()), Err)
            }
            Some(GuardReply::Ready) | None => Err(no_reply()),
        }
    }

    /// Counts seconds, so that an agent which was stopped still reads what has arrived meanwhile.
    async fn reply(&mut self) -> Option<GuardReply> {
        for _ in 0..REPLY_SECONDS {
            if let Ok(line) = timeout(Duration::from_secs(1), self.replies.next_line()).await {
                return serde_json::from_str(&line.ok()??).ok();
            }
        }
        None
    }
}

/// Moves a process to the top control groups. Only a privileged pod can, and the tasks of others
/// end with it.
fn leave_pod(pid: u32) {
    let mut hierarchies = vec![PathBuf::from(ROOT)];
    if !is_v2() {
        hierarchies.extend(fs::read_dir(ROOT).into_iter().flatten().flatten().map(|it| it.path()));
    }
    for file in hierarchies.iter().map(|top| top.join("cgroup.procs")).filter(|it| it.exists()) {
        let _ = fs::write(file, pid.to_string());
    }
}

/// Kills the guard whose request has this record or task directory, if it still runs. Blocks.
pub(crate) fn kill_guard(record: &Path) {
    let Ok(quoted) = serde_json::to_string(record) else { return };
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
        let Some(pid) = pid else { continue };
        let line = fs::read_to_string(entry.path().join("cmdline")).unwrap_or_default();
        if let [_, COMMAND, request, ""] = Vec::from_iter(line.split('\0'))[..]
            && request.contains(&quoted)
        {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}
