//! The agent's side of process tasks: starts shims, and reads the files that they leave.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustix::process::{Pid, PidfdFlags, Signal};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::Command;
use tokio::sync::{broadcast, mpsc};

use super::bounds::ProcessBounds;
use super::cgroup::{CgroupLimits, TaskGroups};
use super::copy::Copier;
use super::files::{
    self, ExecEnv, ExitRecord, RunningRecord, ShimInstruction, ShimStatus, TaskDir, TaskJob,
};
use super::launcher::LaunchRequest;
use super::pid::kill_shim;
use super::{ProcessVolumes, exec, inherited, log, pid, signal, user};
use crate::agent::host::cgroup::systemd::{self, SystemdScope};
use crate::agent::logs::files::LogFiles;
use crate::agent::sandbox::{self, SandboxPaths};
use crate::agent::tasks::launch_spec::{LaunchSpec, StepInputs, TaskKey, TaskOwner};
use crate::agent::tasks::runtime::{
    ExecInput, ExecOutput, ExecSpec, ListedTask, LogQuery, OutputLine, Runtime, RuntimeError,
    RuntimeFuture, RuntimeNotice, TaskCondition, TaskExit, tail_text,
};
use crate::agent::tasks::usage::UsageSample;
use crate::agent::tasks::{config_files, host_ports};
use crate::archive::pattern::PathPattern;
use crate::host::directories::size_of;
use crate::limits::{AGENT_QUEUE_MAX, COMMAND_WORDS_MAX, FILE_CHUNK_BYTES, SESSION_QUEUE_MAX};
use crate::model::jobs::fetch::MESOS_SANDBOX_VARIABLE;
use crate::model::jobs::job::TaskSpec;
use crate::model::time::Timestamp;
use crate::rpc::v1::{EngineVolume, FileInfo, FoundContainer};

/// Timeout for a shim to report that the task runs.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for a killed process to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a shim's message. Internal.
const STATUS_BYTES_MAX: u64 = 64 << 10;
/// This binary, even if the file was replaced since it started.
pub(super) const OWN_PROGRAM: &str = "/proc/self/exe";
/// The hidden subcommand that runs a shim.
pub(super) const SHIM_COMMAND: &str = "process-shim";
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The runtime for processes of the host.
#[derive(Debug)]
pub(crate) struct ProcessRuntime {
    pub(super) dir: PathBuf,
    pub(crate) volumes: ProcessVolumes,
    program: PathBuf,
    /// Started tasks, for [`Runtime::watch`].
    started: broadcast::Sender<(TaskKey, RunningRecord)>,
}

impl ProcessRuntime {
    /// Keeps the tasks' directories in `dir`; `program` is this binary.
    ///
    /// # Errors
    /// If the directory can't be created.
    pub(crate) fn new(dir: PathBuf, program: Option<PathBuf>) -> io::Result<Self> {
        inherited::allow_search();
        fs::create_dir_all(&dir)?;
        let dir = fs::canonicalize(dir)?;
        super::pause::resume_all(&dir)?;
        let program = program.unwrap_or_else(|| OWN_PROGRAM.into());
        let volumes = ProcessVolumes::new(dir.parent().unwrap_or(&dir));
        volumes.remove_spares();
        Ok(Self { dir, volumes, program, started: broadcast::channel(AGENT_QUEUE_MAX).0 })
    }

    pub(super) fn task_dir(&self, key: &TaskKey) -> TaskDir {
        TaskDir(self.dir.join(key.to_string()))
    }

    fn job(
        &self,
        order: &LaunchSpec,
        ids: Option<user::UserIds>,
        dir: &TaskDir,
    ) -> Result<TaskJob, String> {
        let spec = &order.spec;
        if !spec.volumes.is_empty() && order.sandbox.dir.is_none() {
            return Err("volumes need an image; a process uses the host's paths directly".into());
        }
        if spec.read_only || !spec.cap_add.is_empty() || !spec.cap_drop.is_empty() {
            return Err("read_only, cap_add and cap_drop need an image".into());
        }
        let words: Vec<_> =
            spec.entrypoint.iter().flatten().chain(&spec.command).cloned().collect();
        if words.is_empty() || words.len() > COMMAND_WORDS_MAX {
            return Err(format!("a process needs a command of 1 to {COMMAND_WORDS_MAX} words"));
        }
        let stop_signal = match &spec.stop_signal {
            Some(name) => signal::by_name(name).ok_or(format!("{name:?} is not a known signal"))?,
            None => Signal::TERM,
        };
        let mut environment = BTreeMap::from([
            ("PATH".to_owned(), PATH.to_owned()),
            ("HOME".to_owned(), dir.sandbox().display().to_string()),
        ]);
        if !spec.options.config.is_empty() {
            environment.insert("ORCH_CONFIG".to_owned(), dir.config().display().to_string());
        }
        let sandbox = dir.sandbox().display().to_string();
        environment.insert("ORCH_SANDBOX".to_owned(), sandbox.clone());
        environment.extend(order.environment.clone());
        // A job can't know the absolute path, and says `.` for it.
        if environment.get(MESOS_SANDBOX_VARIABLE).map_or(spec.expects_mesos(), |path| path == ".")
        {
            environment.insert(MESOS_SANDBOX_VARIABLE.to_owned(), sandbox);
        }
        let last_run = read_job(dir).map_or(0, |job| job.run);
        let groups = self.task_groups(&order.key);
        let limits = CgroupLimits::of(spec);
        let (cgroups, scope) = if systemd::is_used() {
            (Vec::new(), Some((groups, limits)))
        } else {
            // Without control groups, the task runs without limits; the node's attributes show that.
            let cgroups = groups.create(limits).unwrap_or_else(|error| {
                let why = error.to_string();
                tracing::debug!(task = %order.key, why, "running without CPU and memory limits");
                Vec::new()
            });
            (cgroups, None)
        };
        let volumes = spec.volumes.iter().filter_map(|mount| spec.volume_of(mount, None));
        Ok(TaskJob {
            key: order.key.clone(),
            owner: order.owner.clone(),
            run: last_run + 1,
            command: ExecEnv {
                words,
                environment,
                secrets: order.secrets.environment.clone(),
                overrides: BTreeMap::new(),
                working_dir: spec.working_dir.clone().map_or_else(|| dir.sandbox(), PathBuf::from),
                ids: ids.as_ref().map(|ids| (ids.uid, ids.gid)),
                groups: ids.map(|ids| ids.groups).unwrap_or_default(),
            },
            stop_signal: stop_signal.as_raw(),
            stop_grace: Duration::from_millis(spec.stop_grace.0),
            cgroups,
            scope,
            bounds: ProcessBounds::of(&spec.options),
            volumes: Some(volumes.map(|volume| volume.name).collect()),
        })
    }

    /// Several agents on one host have separate groups.
    fn task_groups(&self, key: &TaskKey) -> TaskGroups {
        let own = xxhash_rust::xxh3::xxh3_64(self.dir.as_os_str().as_encoded_bytes());
        TaskGroups(format!("{own:016x}-{key}"))
    }

    /// The command that starts the shim of a task, without its arguments.
    fn shim_command(&self, order: &LaunchSpec, job: &TaskJob) -> Command {
        let Some((groups, limits)) = &job.scope else {
            let mut command = Command::new(&self.program);
            command.env_clear();
            return command;
        };
        let scope = SystemdScope {
            unit: groups.unit(),
            description: format!("orch task {} of {}.{}", order.key.task, order.job, order.index),
            cpu_shares: limits.cpu_shares,
            memory_low: limits.memory_low,
            stop_grace: job.stop_grace,
        };
        // `self` would be systemd's program.
        let own = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
        let program = if self.program == Path::new(OWN_PROGRAM) { &own } else { &self.program };
        scope.command(program.as_os_str())
    }

    async fn start_task(&self, order: &LaunchSpec) -> Result<String, RuntimeError> {
        let dir = self.task_dir(&order.key);
        // Leftovers of an earlier start whose shim was killed.
        self.kill_leftovers(&dir).await;
        if systemd::is_used() {
            self.task_groups(&order.key).remove().await;
        }
        // Checked first, since the task's own error would not name the cause.
        if let Some(held) = host_ports::check_in_use(order) {
            return Err(held);
        }
        let ids = user::ids_of(order.spec.user.as_deref(), &order.spec.options.group_add).await;
        let ids = ids.map_err(|error| RuntimeError::Failed(error.to_string()))?;
        let job = self.job(order, ids, &dir).map_err(RuntimeError::Failed)?;
        make_dirs(&dir, &job).and_then(|()| write_config(&dir, &job, &order.spec)).map_err(
            |error| RuntimeError::Failed(format!("{} can't be created: {error}", dir.0.display())),
        )?;
        let command = job.command.clone();
        let shim = self.shim_command(order, &job);
        if order.sandbox.dir.is_some() {
            let prepared = order.sandbox.clone();
            let dir = dir.clone();
            let moved =
                tokio::task::spawn_blocking(move || take_sandbox(&prepared, &dir, command.ids));
            moved.await.map_err(io::Error::from).flatten().map_err(failed)?;
        }
        if let Some((uid, gid)) = command.ids {
            let own = |path| std::os::unix::fs::chown(path, Some(uid), Some(gid));
            order.secrets.files.values().try_for_each(own).map_err(failed)?;
        }
        files::write(&dir.job(), &ShimInstruction::Task(Box::new(job))).map_err(failed)?;
        if let Some(step) = &order.step {
            self.add_files(step, &dir, command).await?;
        }
        let running = match Self::run_shim(shim, &dir).await {
            Ok(running) => running,
            Err(error) => {
                if !dir.running().exists() {
                    // It never ran, so there are no logs to keep.
                    self.task_groups(&order.key).remove().await;
                    let _ = crate::host::directories::remove_tree(&dir.0);
                }
                return Err(error);
            }
        };
        let handle = format!("pid:{}", running.child.pid);
        let _ = self.started.send((order.key.clone(), running));
        Ok(handle)
    }

    /// Gives a step its shared directory, and the artifacts of earlier steps.
    #[expect(clippy::disallowed_types, reason = "the simulation has its own runtimes")]
    async fn add_files(
        &self,
        step: &StepInputs,
        dir: &TaskDir,
        command: ExecEnv,
    ) -> Result<(), RuntimeError> {
        if let Some((uid, gid)) = command.ids {
            chown_shared(&step.shared, uid, gid).map_err(failed)?;
        }
        let Some(path) = &step.files else { return Ok(()) };
        let into = command.working_dir.display().to_string();
        let (pieces, input) = mpsc::channel(SESSION_QUEUE_MAX);
        let opened = tokio::fs::File::open(path).await.map_err(failed)?;
        let read = async move {
            let mut read = tokio_util::io::ReaderStream::with_capacity(opened, FILE_CHUNK_BYTES);
            while let Some(Ok(bytes)) = read.next().await {
                if pieces.send(ExecInput::Stdin(bytes)).await.is_err() {
                    break;
                }
            }
            let _ = pieces.send(ExecInput::StdinEnd).await;
            // To close it earlier is to give up.
            pieces
        };
        let copier = Copier { program: &self.program, dir: TaskDir(dir.0.clone()), command };
        let (written, _open) = tokio::join!(copier.write(&into, input), read);
        written.map_err(|error| {
            RuntimeError::Failed(format!("the files of earlier steps can't be copied: {error}"))
        })
    }

    async fn run_shim(mut command: Command, dir: &TaskDir) -> Result<RunningRecord, RuntimeError> {
        let mut shim = command
            .arg(SHIM_COMMAND)
            .arg(&dir.0)
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let out = shim.stdout.take();
        let errors = shim.stderr.take();
        let word = async {
            let mut line = Vec::new();
            if let Some(out) = out {
                let mut out = BufReader::new(out.take(STATUS_BYTES_MAX));
                out.read_until(b'\n', &mut line).await?;
            }
            // systemd may have refused the scope.
            let has_no_status = line.is_empty();
            if has_no_status && let Some(errors) = errors {
                let mut error = String::new();
                errors.take(STATUS_BYTES_MAX).read_to_string(&mut error).await?;
                let error = Some(error.trim()).filter(|error| !error.is_empty());
                return Err(io::Error::other(error.unwrap_or("it has ended")));
            }
            serde_json::from_slice::<ShimStatus>(&line).map_err(io::Error::other)
        };
        let word = tokio::time::timeout(START_TIMEOUT, word).await;
        if word.is_err() {
            // The shim may have started the task without being able to record it, and nothing would
            // find it later.
            kill_shim(&mut shim);
        }
        // Awaited to avoid a zombie; a shim outlives the agent.
        tokio::spawn(async move { shim.wait().await });
        match word {
            Ok(Ok(ShimStatus::Running(running))) => Ok(running),
            Ok(Ok(ShimStatus::Failed(text))) => Err(RuntimeError::Failed(text)),
            Ok(Err(error)) => Err(RuntimeError::Failed(format!(
                "its supervisor process (shim) did not start: {error}"
            ))),
            Err(_) => Err(RuntimeError::Failed(format!(
                "its supervisor process (shim) did not start within {}s",
                START_TIMEOUT.as_secs()
            ))),
        }
    }

    async fn kill_leftovers(&self, dir: &TaskDir) {
        let Ok(Some(running)) = files::read::<RunningRecord>(&dir.running()) else { return };
        kill(&running, Signal::KILL);
        let _ = tokio::time::timeout(KILL_TIMEOUT, wait_for_task_exit(&running)).await;
    }

    fn list_tasks(
        &self,
        owner: &TaskOwner,
    ) -> io::Result<Vec<(ListedTask, Option<RunningRecord>)>> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let dir = TaskDir(entry?.path());
            let Some(job) = read_job(&dir).filter(|job| job.owner == *owner) else { continue };
            let Ok(Some(running)) = files::read::<RunningRecord>(&dir.running()) else { continue };
            let runs = running.shim.alive().is_some();
            let handle = format!("pid:{}", running.child.pid);
            all.push((ListedTask { key: job.key, handle, running: runs }, runs.then_some(running)));
        }
        Ok(all)
    }

    async fn condition(&self, key: &TaskKey) -> Result<TaskCondition, RuntimeError> {
        let dir = self.task_dir(key);
        let Some(running) = files::read::<RunningRecord>(&dir.running()).map_err(failed)? else {
            return Ok(TaskCondition::Absent);
        };
        if running.shim.alive().is_some() {
            let started_at = Some(Timestamp(running.started_at));
            return Ok(TaskCondition::Running { started_at });
        }
        let ended = files::read::<ExitRecord>(&dir.ended()).map_err(failed)?;
        let exit = match ended.filter(|ended| ended.run == running.run) {
            Some(ended) => ended.exit,
            None => {
                // Its shim is gone, or the host has rebooted.
                kill(&running, Signal::KILL);
                let error = "its supervisor process (shim) was killed".to_owned();
                TaskExit { code: 137, error, ..TaskExit::default() }
            }
        };
        let tail = tail(dir.log()).await;
        Ok(TaskCondition::Ended(TaskExit { tail, ..exit }))
    }

    /// Copies files of the task, with its own user and permissions.
    fn copier(&self, key: &TaskKey) -> Result<Copier<'_>, RuntimeError> {
        let dir = self.task_dir(key);
        let job = read_job(&dir)
            .ok_or_else(|| RuntimeError::NotFound(format!("task {key} not found")))?;
        Ok(Copier { program: &self.program, dir, command: job.command })
    }

    async fn stop_task(&self, key: &TaskKey, grace: Duration) -> Result<(), RuntimeError> {
        let dir = self.task_dir(key);
        let running = files::read::<RunningRecord>(&dir.running()).map_err(failed)?;
        let running =
            running.ok_or_else(|| RuntimeError::NotFound(format!("task {key} has no process")))?;
        let stop = read_job(&dir).and_then(|job| Signal::from_named_raw(job.stop_signal));
        kill(&running, stop.unwrap_or(Signal::TERM));
        if tokio::time::timeout(grace, wait_for_task_exit(&running)).await.is_ok() {
            return Ok(());
        }
        kill(&running, Signal::KILL);
        match tokio::time::timeout(KILL_TIMEOUT, wait_for_task_exit(&running)).await {
            Ok(()) => Ok(()),
            Err(_) => Err(RuntimeError::Failed(format!(
                "process {} is still running after SIGKILL",
                running.child.pid
            ))),
        }
    }
}

/// Makes a step's user the owner of its shared directory. Other users of the host can't reach it.
fn chown_shared(shared: &Path, uid: u32, gid: u32) -> io::Result<()> {
    use std::os::unix::fs::{PermissionsExt as _, chown};
    let outer = shared.parent().unwrap_or(shared);
    fs::set_permissions(outer, fs::Permissions::from_mode(0o711))?;
    let mut pending = vec![shared.to_owned()];
    while let Some(path) = pending.pop() {
        let data = fs::symlink_metadata(&path)?;
        if data.is_dir() {
            pending.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
            fs::set_permissions(&path, fs::Permissions::from_mode(0o700))?;
        }
        if !data.is_symlink() {
            chown(&path, Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

fn failed(error: io::Error) -> RuntimeError {
    RuntimeError::Failed(error.to_string())
}

pub(super) fn read_job(dir: &TaskDir) -> Option<TaskJob> {
    match files::read::<ShimInstruction>(&dir.job()) {
        Ok(Some(ShimInstruction::Task(job))) => Some(*job),
        _ => None,
    }
}

fn make_dirs(dir: &TaskDir, job: &TaskJob) -> io::Result<()> {
    // The task's own user needs access, other users don't.
    fs::DirBuilder::new().recursive(true).mode(0o711).create(&dir.0)?;
    // A task's output may contain secrets.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir.log())?;
    if !dir.sandbox().exists() {
        fs::DirBuilder::new().mode(0o700).create(dir.sandbox())?;
        if let Some((uid, gid)) = job.command.ids {
            std::os::unix::fs::chown(dir.sandbox(), Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

/// Replaces the working directory of an earlier start by the sandbox that was prepared.
fn take_sandbox(prepared: &SandboxPaths, dir: &TaskDir, ids: Option<(u32, u32)>) -> io::Result<()> {
    let Some(new) = &prepared.dir else { return Ok(()) };
    if let Some((uid, gid)) = ids {
        sandbox::chown_tree(new, (uid, gid))?;
        prepared
            .volumes
            .iter()
            .try_for_each(|dir| std::os::unix::fs::chown(dir, Some(uid), Some(gid)))?;
    }
    // It is removed where the task's user has no access.
    let old = tempfile::Builder::new().tempdir_in(new.parent().unwrap_or(new))?.keep();
    fs::rename(dir.sandbox(), old.join("sandbox"))?;
    fs::rename(new, dir.sandbox())?;
    crate::host::directories::remove_tree(&old)
}

/// Writes a task's files. They are its user's alone, in a directory that it can't change.
fn write_config(dir: &TaskDir, job: &TaskJob, spec: &TaskSpec) -> io::Result<()> {
    for (name, file) in &spec.options.config {
        fs::DirBuilder::new().recursive(true).mode(0o711).create(dir.config())?;
        let owner = job.command.ids.unwrap_or_default();
        let mode = file.mode & 0o700;
        config_files::write(&dir.config().join(name), file, owner, mode)?;
    }
    Ok(())
}

/// Sends a signal to the task's process group.
fn kill(running: &RunningRecord, signal: Signal) {
    if let Some(pid) = running.child.alive() {
        let _ = rustix::process::kill_process_group(pid, signal);
    }
}

/// Returns when the task and its shim have exited.
async fn wait_for_task_exit(running: &RunningRecord) {
    for ident in [&running.shim, &running.child] {
        if let Some(pid) = ident.alive() {
            wait_for_exit(pid).await;
        }
    }
}

/// Returns when the process has exited.
async fn wait_for_exit(pid: Pid) {
    let opened = rustix::process::pidfd_open(pid, PidfdFlags::NONBLOCK);
    match opened.map_err(io::Error::from).and_then(pid::register_fd) {
        Ok(fd) => {
            let _ = fd.readable().await;
        }
        // It has exited already, or the kernel is older than 5.3.
        Err(_) => {
            while rustix::process::test_kill_process(pid).is_ok() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn tail(dir: PathBuf) -> String {
    let (sink, mut lines) = mpsc::channel(64);
    let query = LogQuery { tail: Some(50), ..LogQuery::default() };
    let read = tokio::task::spawn_blocking(move || log::files(&dir).read(&query, &sink, || true));
    let mut tail = Vec::new();
    while let Some(line) = lines.recv().await {
        tail.extend_from_slice(&line.text);
        tail.push(b'\n');
    }
    let _ = read.await;
    tail_text(&tail)
}

impl Runtime for ProcessRuntime {
    fn name(&self) -> &'static str {
        "process"
    }

    fn list<'a>(&'a self, owner: &'a TaskOwner) -> RuntimeFuture<'a, Vec<ListedTask>> {
        async {
            let found = self.list_tasks(owner).map_err(failed)?;
            Ok(found.into_iter().map(|(found, _)| found).collect())
        }
        .boxed()
    }

    fn watch<'a>(
        &'a self,
        owner: &'a TaskOwner,
        _: Timestamp,
        sink: mpsc::Sender<RuntimeNotice>,
    ) -> RuntimeFuture<'a, ()> {
        async move {
            let mut started = self.started.subscribe();
            let mut watched = FuturesUnordered::new();
            // When the shim exits, its task has ended, or has to be stopped.
            let wait = |key: TaskKey, running: RunningRecord| async move {
                if let Some(shim) = running.shim.alive() {
                    wait_for_exit(shim).await;
                }
                key
            };
            for (found, running) in self.list_tasks(owner).map_err(failed)? {
                match running {
                    Some(running) => watched.push(wait(found.key, running)),
                    None => {
                        let _ = sink.send(RuntimeNotice::Task(found.key)).await;
                    }
                }
            }
            loop {
                tokio::select! {
                    new = started.recv() => match new {
                        Ok((key, running)) => watched.push(wait(key, running)),
                        // Notices were missed: the caller lists all tasks again.
                        Err(_) => return Ok(()),
                    },
                    Some(key) = watched.next() => {
                        if sink.send(RuntimeNotice::Task(key)).await.is_err() {
                            return Ok(());
                        }
                    }
                }
            }
        }
        .boxed()
    }

    fn find<'a>(&'a self, _: &'a [String]) -> RuntimeFuture<'a, Vec<FoundContainer>> {
        // Processes that run under Mesos are children of its executor and can't be adopted.
        async { Ok(Vec::new()) }.boxed()
    }

    fn volume_store(&self) -> Option<&dyn crate::agent::volumes::store::VolumeStore> {
        Some(&self.volumes)
    }

    fn writer_probe(&self) -> Option<&dyn crate::agent::volumes::writer_probe::WriterProbe> {
        Some(self)
    }

    fn volumes<'a>(
        &'a self,
        _: &'a TaskOwner,
        name: &'a str,
        sizes: bool,
    ) -> RuntimeFuture<'a, Vec<EngineVolume>> {
        async move { self.volumes.list(name, sizes).await.map_err(failed) }.boxed()
    }

    fn start<'a>(&'a self, order: &'a LaunchSpec, _: Option<&'a str>) -> RuntimeFuture<'a, String> {
        self.start_task(order).boxed()
    }

    fn stop<'a>(&'a self, key: &'a TaskKey, _: &'a str, grace: Duration) -> RuntimeFuture<'a, ()> {
        self.stop_task(key, grace).boxed()
    }

    fn refresh<'a>(&'a self, order: &'a LaunchSpec, handle: &'a str) -> RuntimeFuture<'a, ()> {
        let send = move |name: String| async move { self.signal(&order.key, handle, &name).await };
        let dir = self.task_dir(&order.key).config();
        config_files::refresh(&order.spec, dir, |_, name| name.to_owned(), send).boxed()
    }

    fn signal<'a>(&'a self, key: &'a TaskKey, _: &'a str, name: &'a str) -> RuntimeFuture<'a, ()> {
        let running = files::read::<RunningRecord>(&self.task_dir(key).running()).map_err(failed);
        let sent = running.map(|running| {
            // To the process itself: its children may not expect it.
            let both = running.and_then(|running| running.child.alive()).zip(signal::by_name(name));
            both.map(|(pid, signal)| rustix::process::kill_process(pid, signal));
        });
        std::future::ready(sent).boxed()
    }

    fn remove<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> RuntimeFuture<'a, ()> {
        async move {
            let dir = self.task_dir(key);
            self.kill_leftovers(&dir).await;
            self.task_groups(key).remove().await;
            let path = dir.0.clone();
            let removed =
                tokio::task::spawn_blocking(move || crate::host::directories::remove_tree(&path))
                    .await;
            match removed.unwrap_or_else(|error| Err(error.into())) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
                _ => Ok(()),
            }
        }
        .boxed()
    }

    fn inspect<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> RuntimeFuture<'a, TaskCondition> {
        self.condition(key).boxed()
    }

    fn logs<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        query: LogQuery,
        sink: mpsc::Sender<OutputLine>,
    ) -> RuntimeFuture<'a, ()> {
        async move {
            let dir = self.task_dir(key);
            if !dir.log().exists() {
                return Err(RuntimeError::NotFound(format!("task {key} not found")));
            }
            let running = files::read::<RunningRecord>(&dir.running()).map_err(failed)?;
            let ended = move || running.as_ref().is_none_or(|r| r.shim.alive().is_none());
            let read = move || log::files(&dir.log()).read(&query, &sink, ended);
            tokio::task::spawn_blocking(read).await.map_err(|error| failed(error.into()))
        }
        .boxed()
    }

    fn output<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> RuntimeFuture<'a, Option<LogFiles>> {
        let dir = self.task_dir(key).log();
        std::future::ready(Ok(dir.exists().then(|| log::files(&dir)))).boxed()
    }

    fn groups(&self, key: &TaskKey, _: &str) -> Vec<String> {
        self.task_groups(key).possible_paths()
    }

    fn exec<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        order: ExecSpec,
        input: mpsc::Receiver<ExecInput>,
        output: mpsc::Sender<ExecOutput>,
    ) -> RuntimeFuture<'a, i32> {
        async move {
            let dir = self.task_dir(key);
            let job = read_job(&dir)
                .ok_or_else(|| RuntimeError::NotFound(format!("task {key} not found")))?;
            let words = order.command.clone();
            let overrides = order.environment.clone();
            let mut command = ExecEnv { words, overrides, ..job.command };
            if let Some(user) = &order.user
                && let Some(ids) = user::ids_of(Some(user), &[])
                    .await
                    .map_err(|error| RuntimeError::Refused(error.to_string()))?
            {
                (command.ids, command.groups) = (Some((ids.uid, ids.gid)), ids.groups);
            }
            if let Some(path) = &order.working_dir {
                command.working_dir.push(path);
                // The error of the start would name the program instead.
                if !tokio::fs::metadata(&command.working_dir).await.is_ok_and(|at| at.is_dir()) {
                    return Err(RuntimeError::Refused(format!("{path} is not a directory")));
                }
            }
            let cgroups = job.scope.map(|(groups, _)| groups.shim_dirs()).unwrap_or_default();
            let launch = LaunchRequest { command, on_terminal: order.tty, cgroups };
            exec::run(&self.program, launch, &order, input, output).await
        }
        .boxed()
    }

    fn working_dir<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> RuntimeFuture<'a, String> {
        async move { Ok(self.copier(key)?.command.working_dir.display().to_string()) }.boxed()
    }

    fn stat<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        path: &'a str,
    ) -> RuntimeFuture<'a, FileInfo> {
        async move { self.copier(key)?.stat(path).await }.boxed()
    }

    fn read_files<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        path: &'a str,
        output: mpsc::Sender<ExecOutput>,
    ) -> RuntimeFuture<'a, ()> {
        async move { self.copier(key)?.read(path, output).await }.boxed()
    }

    fn find_files<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        dir: &'a str,
        pattern: &'a PathPattern,
    ) -> RuntimeFuture<'a, Vec<PathBuf>> {
        async move { self.copier(key)?.find(dir, pattern).await }.boxed()
    }

    fn write_files<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        path: &'a str,
        input: mpsc::Receiver<ExecInput>,
    ) -> RuntimeFuture<'a, ()> {
        async move { self.copier(key)?.write(path, input).await }.boxed()
    }

    fn container_address<'a>(
        &'a self,
        _: &'a TaskKey,
        _: &'a str,
    ) -> RuntimeFuture<'a, Option<IpAddr>> {
        async { Ok(None) }.boxed()
    }

    fn usage<'a>(
        &'a self,
        tasks: &'a [(TaskKey, String)],
    ) -> RuntimeFuture<'a, Vec<(TaskKey, UsageSample)>> {
        async {
            let groups: Vec<_> =
                tasks.iter().map(|(key, _)| (key.clone(), self.task_groups(key))).collect();
            let read = move || {
                let sample = |(key, groups): (TaskKey, TaskGroups)| {
                    Some((
                        key,
                        groups.possible_paths().iter().find_map(|group| UsageSample::of(group))?,
                    ))
                };
                groups.into_iter().filter_map(sample).collect()
            };
            tokio::task::spawn_blocking(read).await.map_err(|error| failed(error.into()))
        }
        .boxed()
    }

    fn disk_used<'a>(&'a self, owner: &'a TaskOwner) -> RuntimeFuture<'a, BTreeMap<TaskKey, u64>> {
        async {
            let found = self.list_tasks(owner).map_err(failed)?;
            let dirs: Vec<_> = found
                .into_iter()
                .map(|(found, _)| (self.task_dir(&found.key).sandbox(), found.key))
                .collect();
            let measure = move || dirs.into_iter().map(|(dir, key)| (key, size_of(&dir))).collect();
            tokio::task::spawn_blocking(measure).await.map_err(|error| failed(error.into()))
        }
        .boxed()
    }
}
