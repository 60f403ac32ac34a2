//! Child processes of this program, for work that can't be cancelled or that may crash.

use std::fmt::Debug;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::process::{Child, Command};

/// Starts workers: processes of the machine, or simulated ones.
pub trait Workers: Send + Sync + Debug {
    /// Starts this program with one argument.
    ///
    /// # Errors
    /// Those of the operating system.
    fn start(&self, command: &str) -> io::Result<WorkerProcess>;
}

/// The workers of a process.
pub type SharedWorkers = Arc<dyn Workers>;

/// A worker that has started. Dropping it only closes its pipes.
pub struct WorkerProcess {
    /// Its standard input.
    pub stdin: Box<dyn AsyncWrite + Send + Unpin>,
    /// Its standard output.
    pub stdout: Box<dyn AsyncRead + Send + Unpin>,
    /// Its standard error.
    pub stderr: Box<dyn AsyncRead + Send + Unpin>,
    /// The process itself.
    pub child: Box<dyn WorkerChild>,
}

/// The end of a worker.
pub trait WorkerChild: Send {
    /// Waits for its exit.
    fn exit(&mut self) -> BoxFuture<'_, io::Result<ExitStatus>>;

    /// Kills it, without waiting for its exit.
    ///
    /// # Errors
    /// Those of the operating system.
    fn abort(&mut self) -> io::Result<()>;
}

impl WorkerChild for Child {
    fn exit(&mut self) -> BoxFuture<'_, io::Result<ExitStatus>> {
        Box::pin(self.wait())
    }

    fn abort(&mut self) -> io::Result<()> {
        self.start_kill()
    }
}

/// Processes of the machine.
#[derive(Debug)]
pub struct OsWorkers;

impl Workers for OsWorkers {
    fn start(&self, argument: &str) -> io::Result<WorkerProcess> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("orch").arg(argument).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        let missing = || io::Error::other("it has no pipes");
        Ok(WorkerProcess {
            stdin: Box::new(child.stdin.take().ok_or_else(missing)?),
            stdout: Box::new(child.stdout.take().ok_or_else(missing)?),
            stderr: Box::new(child.stderr.take().ok_or_else(missing)?),
            child: Box::new(child),
        })
    }
}
