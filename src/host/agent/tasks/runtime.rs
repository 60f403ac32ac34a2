//! The interface of a runtime: what the agent needs to run tasks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::launch_spec::{LaunchSpec, TaskKey, TaskOwner};
use super::usage::UsageSample;
use crate::archive::pattern::PathPattern;
pub use crate::images::ImageLoad;
use crate::limits::OUTPUT_TAIL_BYTES_MAX;
use crate::logs::files::LogFiles;
use crate::logs::filter::LogContext;
use crate::logs::scan::LogSearch;
use crate::model::images::image::Image;
use crate::model::jobs::allocation::ReportKind;
use crate::model::jobs::job::{HealthCheck, TaskSpec};
use crate::model::logs::matching::FieldCondition;
use crate::model::runs::workflow::budget::Amounts;
use crate::model::time::Timestamp;
use crate::model::values::pattern::Pattern;
use crate::rpc::v1::{EngineVolume, FileInfo, FoundContainer, RemovableReply, RemovableRequest};

/// Why an operation of a runtime failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuntimeError {
    /// The runtime does not answer: the task's state is unknown, and this is not the task's fault.
    #[error("{0}")]
    Unavailable(String),
    /// The image is missing; pulling it may help.
    #[error("{0}")]
    ImageMissing(String),
    /// The container or process does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The operation failed, with the runtime's reason.
    #[error("{0}")]
    Failed(String),
    /// A host port that the scheduler chose is in use; another one may work.
    #[error("port {0} is already in use on this host")]
    PortInUse(u16),
    /// The task can't start yet because of a volume, which is not its fault.
    #[error("{1}")]
    VolumeNotReady(ReportKind, String),
    /// The request is not allowed or not valid.
    #[error("{0}")]
    Refused(String),
    /// The operation was cancelled.
    #[error("cancelled")]
    Cancelled,
}

/// A task in a runtime's listing, running or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTask {
    pub key: TaskKey,
    /// The container ID, or `pid:N`.
    pub handle: String,
    /// Whether it runs.
    pub running: bool,
}

/// A change that a runtime reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuntimeNotice {
    /// One of the owner's tasks has changed.
    Task(TaskKey),
    /// The process of one of them has exited, which the runtime may not show yet.
    Exited(TaskKey),
    /// A container without orch's labels has changed, which may be an adopted one.
    Container(String),
}

/// The result of an inspection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskCondition {
    /// It is running.
    Running {
        /// Its start time, if the runtime knows it.
        started_at: Option<Timestamp>,
    },
    /// It has exited.
    Ended(TaskExit),
    /// It does not exist, or has never run.
    Absent,
}

/// How a task exited.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskExit {
    /// The exit code; 128 + N for signal N.
    pub code: i32,
    /// Killed because it ran out of memory.
    pub oom_killed: bool,
    /// The time of its exit, if the runtime knows it.
    pub finished_at: Option<Timestamp>,
    /// The runtime's own error message; may be empty.
    pub error: String,
    /// The last lines of output.
    pub tail: String,
    /// Steps of runs: what it has written to `$ORCH_OUTPUT`.
    #[serde(default)]
    pub outputs: BTreeMap<String, String>,
    /// Steps of runs: why its files could not be stored; empty if they were.
    #[serde(default)]
    pub unkept: String,
    /// Steps of runs: the totals of `$ORCH_USAGE`.
    #[serde(default)]
    pub usage: Amounts,
}

/// One line of a task's output.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OutputLine {
    /// Nanoseconds since 1970.
    pub at: u64,
    /// Whether it is from standard error.
    pub stderr: bool,
    /// The text without its line ending.
    pub text: Bytes,
    /// Whether the task's line is longer, and continues in the next one of its stream.
    pub more: bool,
    /// Whether lines are missing here; the text says why.
    pub gap: bool,
    /// Whether it was selected only for being near a match.
    pub context: bool,
    /// In a read with context: whether the line before it was not selected.
    pub skipped: bool,
}

/// Which lines to read.
#[derive(Debug, Clone, Default)]
pub struct LogQuery {
    /// Continue with new lines until the task ends.
    pub follow: bool,
    /// Only the last matching lines, this many; absent: all.
    pub tail: Option<u32>,
    /// Only later lines.
    pub after: OutputPosition,
    /// Only lines up to this time, in nanoseconds since 1970.
    pub until: Option<u64>,
    /// Only lines that match.
    pub grep: Option<Pattern>,
    /// Only lines whose fields meet these conditions.
    pub fields: Vec<FieldCondition>,
    /// Also the lines around each match. Readers never get it together with `tail`.
    pub context: Option<LogContext>,
    /// Set if it shares time slices with other searches, and has a timeout.
    pub search: Option<LogSearch>,
}

impl LogQuery {
    /// Whether it selects lines by their text.
    pub(crate) fn has_filter(&self) -> bool {
        self.grep.is_some() || !self.fields.is_empty()
    }
}

/// A position in a task's output, in nanoseconds since 1970. Only lines of the same stream are in
/// order: two threads take the timestamps, and write the lines later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OutputPosition {
    /// The position in standard output.
    pub stdout: u64,
    /// The position in standard error.
    pub stderr: u64,
}

impl OutputPosition {
    /// The same position for both streams.
    pub fn both(at: u64) -> Self {
        Self { stdout: at, stderr: at }
    }

    /// The position in one stream.
    pub fn of(self, stderr: bool) -> u64 {
        if stderr { self.stderr } else { self.stdout }
    }

    /// The later position for each stream.
    pub fn max(self, other: Self) -> Self {
        Self { stdout: self.stdout.max(other.stdout), stderr: self.stderr.max(other.stderr) }
    }

    /// Moves the position after this line.
    pub fn advance(&mut self, line: &OutputLine) {
        let place = if line.stderr { &mut self.stderr } else { &mut self.stdout };
        *place = line.at.max(*place);
    }
}

/// A command to run inside a task.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExecSpec {
    /// The command and its arguments.
    pub command: Vec<String>,
    /// Whether it reads standard input.
    pub stdin: bool,
    /// Whether it gets a terminal.
    pub tty: bool,
    /// Width of the terminal in characters.
    pub columns: u16,
    /// Height of the terminal in lines.
    pub rows: u16,
    /// Whether it is a health check, of which only one may run at a time.
    pub check: bool,
    /// Environment variables that are added to the task's, or replace them.
    pub environment: BTreeMap<String, String>,
    /// Its user, if not the task's.
    pub user: Option<String>,
    /// Its directory, if not the task's.
    pub working_dir: Option<String>,
}

/// Input for a command that runs in a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecInput {
    /// Bytes for its standard input.
    Stdin(Bytes),
    /// The end of its standard input.
    StdinEnd,
    /// The new size of the terminal.
    Resize { columns: u16, rows: u16 },
    /// The number of a signal to send.
    Signal(i32),
}

/// Output of a command that runs in a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecOutput {
    /// Standard output, or the output of the terminal.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
}

/// The result of an operation.
pub type RuntimeFuture<'a, T> = BoxFuture<'a, Result<T, RuntimeError>>;

/// A runtime: runs tasks as containers or processes.
pub trait Runtime: std::any::Any + Send + Sync + std::fmt::Debug {
    /// Its name in the list of nodes: `docker` or `process`.
    fn name(&self) -> &'static str;

    /// Lists the owner's tasks, running or not.
    fn list<'a>(&'a self, owner: &'a TaskOwner) -> RuntimeFuture<'a, Vec<ListedTask>>;

    /// Reports changes on `sink`, including those since `since`. Ends when the runtime is
    /// disconnected; then everything has to be listed again.
    fn watch<'a>(
        &'a self,
        owner: &'a TaskOwner,
        since: Timestamp,
        sink: mpsc::Sender<RuntimeNotice>,
    ) -> RuntimeFuture<'a, ()>;

    /// Finds the running containers of these Mesos tasks.
    fn find<'a>(&'a self, mesos_tasks: &'a [String]) -> RuntimeFuture<'a, Vec<FoundContainer>>;

    /// The image that the node has under a name, digest or ID. Its digest is that in the repository
    /// of the task's image.
    fn image<'a>(
        &'a self,
        _task: &'a TaskSpec,
        _reference: &'a str,
    ) -> RuntimeFuture<'a, Option<Image>> {
        Box::pin(async { Ok(None) })
    }

    /// Pulls a name or digest with the task's credentials.
    fn pull<'a>(&'a self, _: &'a TaskSpec, _reference: &'a str) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Returns a pushed image, after loading it if the node lacks it.
    fn load_image<'a>(&'a self, load: &'a ImageLoad<'a>) -> RuntimeFuture<'a, Image> {
        Box::pin(load.simulate())
    }

    /// Whether the node has the image with this ID only from [`load_image`](Self::load_image), or
    /// the reference is one that such a load has created.
    fn is_image_hidden<'a>(&'a self, _reference: &'a str, _id: &'a str) -> RuntimeFuture<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    /// The digest that the registry has for the task's image. If this fails, a pull may work.
    fn registry_digest<'a>(&'a self, _: &'a TaskSpec) -> RuntimeFuture<'a, String> {
        Box::pin(async { Err(RuntimeError::Failed("the runtime can't ask a registry".into())) })
    }

    /// The health check that the image of a container declares.
    fn image_check<'a>(&'a self, _handle: &'a str) -> RuntimeFuture<'a, Option<HealthCheck>> {
        Box::pin(async { Ok(None) })
    }

    /// What the operator should know of a task that has just started; it is returned once.
    fn take_start_warning(&self, _: &LaunchSpec) -> Option<String> {
        None
    }

    /// The volume with this name, if it exists; all if that is empty. Sizes can take seconds.
    fn volumes<'a>(
        &'a self,
        _: &'a TaskOwner,
        _name: &'a str,
        _sizes: bool,
    ) -> RuntimeFuture<'a, Vec<EngineVolume>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Its volumes, if they can be moved.
    fn volume_store(&self) -> Option<&dyn crate::volumes::store::VolumeStore> {
        None
    }

    /// The directories of a container's volumes. The caller leaves out those of named ones. Those
    /// that an earlier agent would have removed with the container are kept, if `spec` has data there.
    fn anonymous_directories<'a>(
        &'a self,
        _handle: &'a str,
        _spec: &'a crate::model::jobs::job::TaskSpec,
    ) -> RuntimeFuture<'a, Vec<crate::volumes::data::AnonymousDirectory>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// What it can find out about the writers of its volumes; none if it is simulated.
    fn writer_probe(&self) -> Option<&dyn crate::volumes::writer_probe::WriterProbe> {
        None
    }

    /// The owner's anonymous volumes, and if the disk is too full, the images that it has fetched.
    fn cleanup_candidates<'a>(&'a self, _: &'a TaskOwner) -> RuntimeFuture<'a, RemovableRequest> {
        Box::pin(async { Ok(RemovableRequest::default()) })
    }

    /// Removes those of them that no container uses; images only until the disk has enough space.
    fn clean_up(&self, _: RemovableReply) -> RuntimeFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Creates and starts the task, replacing its previous container or process; returns the new
    /// handle. With `reuse`, starts the existing container with that handle, or a new one if it no
    /// longer exists.
    fn start<'a>(
        &'a self,
        order: &'a LaunchSpec,
        reuse: Option<&'a str>,
    ) -> RuntimeFuture<'a, String>;

    /// Sends the stop signal, and kills the task after `grace`; returns when it has exited.
    fn stop<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        grace: Duration,
    ) -> RuntimeFuture<'a, ()>;

    /// Rewrites the files of a running task that its launch spec has changed, and sends their
    /// signals.
    fn refresh<'a>(&'a self, _: &'a LaunchSpec, _: &'a str) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Sends a signal, for example `SIGHUP`, to the first process of a running task.
    fn signal<'a>(&'a self, _: &'a TaskKey, _: &'a str, _: &'a str) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Lets the next step use a warm container, once the results of its step are collected.
    fn release_step<'a>(
        &'a self,
        _: &'a TaskKey,
        _: &'a str,
        _: &'a TaskExit,
    ) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Those results, which can't be collected again after a restart of the agent.
    fn released_step(&self, _: &TaskKey, _: &str) -> Option<TaskExit> {
        None
    }

    /// Removes the task's container or directory.
    fn remove<'a>(&'a self, key: &'a TaskKey, handle: &'a str) -> RuntimeFuture<'a, ()>;

    /// Inspects the task.
    fn inspect<'a>(&'a self, key: &'a TaskKey, handle: &'a str)
    -> RuntimeFuture<'a, TaskCondition>;

    /// Sends the requested lines on `sink`, oldest first; ends after the last one, or when the
    /// receiver is gone.
    fn logs<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        query: LogQuery,
        sink: mpsc::Sender<OutputLine>,
    ) -> RuntimeFuture<'a, ()>;

    /// The files with the task's output, if they can be read; otherwise, [`logs`](Self::logs) has it.
    fn output<'a>(&'a self, _: &'a TaskKey, _: &'a str) -> RuntimeFuture<'a, Option<LogFiles>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Where the task's control group may be, below the root or below each controller.
    fn groups(&self, _: &TaskKey, _: &str) -> Vec<String> {
        Vec::new()
    }

    /// Runs a command in the task and returns its exit code. The command is killed if the sender of
    /// the input or the receiver of the output is dropped.
    fn exec<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        order: ExecSpec,
        input: mpsc::Receiver<ExecInput>,
        output: mpsc::Sender<ExecOutput>,
    ) -> RuntimeFuture<'a, i32>;

    /// The directory in which the task begins, from where it can be read.
    fn working_dir<'a>(&'a self, key: &'a TaskKey, handle: &'a str) -> RuntimeFuture<'a, String>;

    /// The metadata of a file of the task, running or not.
    fn stat<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        path: &'a str,
    ) -> RuntimeFuture<'a, FileInfo>;

    /// Sends a file or directory to `output` as a tar stream, whose entries start with the last
    /// part of the path.
    fn read_files<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        path: &'a str,
        output: mpsc::Sender<ExecOutput>,
    ) -> RuntimeFuture<'a, ()>;

    /// Files and directories that contain all matches of a pattern, relative to `dir`.
    fn find_files<'a>(
        &'a self,
        _key: &'a TaskKey,
        _handle: &'a str,
        _dir: &'a str,
        pattern: &'a PathPattern,
    ) -> RuntimeFuture<'a, Vec<PathBuf>> {
        Box::pin(std::future::ready(Ok(vec![pattern.base()])))
    }

    /// Unpacks a tar stream into a directory. If the sender is dropped before the end, the files
    /// unpacked so far stay.
    fn write_files<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        path: &'a str,
        input: mpsc::Receiver<ExecInput>,
    ) -> RuntimeFuture<'a, ()>;

    /// The address of the task's unpublished ports; none if it uses the host's network.
    fn container_address<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
    ) -> RuntimeFuture<'a, Option<IpAddr>>;

    /// Measures these tasks; those that can't be measured are left out.
    fn usage<'a>(
        &'a self,
        tasks: &'a [(TaskKey, String)],
    ) -> RuntimeFuture<'a, Vec<(TaskKey, UsageSample)>>;

    /// Disk usage of the owner's tasks, in bytes written outside volumes.
    fn disk_used<'a>(&'a self, owner: &'a TaskOwner) -> RuntimeFuture<'a, BTreeMap<TaskKey, u64>>;
}

/// The end of an output as text, within the size limit.
pub(crate) fn tail_text(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let text = text.trim_end();
    text[text.ceil_char_boundary(text.len().saturating_sub(OUTPUT_TAIL_BYTES_MAX))..].to_owned()
}
