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
use tokio::sync::{broadcast, mpsc};

use super::bounds::Bounds;
use super::cgroup::{self, Limits};
use super::copy::Copier;
use super::files::{self, Ended, Job, Running, Surroundings, TaskDir, TaskJob, Word};
use super::{exec, log, pid, signal, user};
use crate::agent::config_files;
use crate::agent::host_ports;
use crate::agent::log_files::LogFiles;
use crate::agent::meter::Sample;
use crate::agent::order::{Owner, StepOrder, TaskKey, TaskOrder};
use crate::agent::runtime::{
    Answer, Condition, ExecInput, ExecOrder, ExecOutput, Exit, Found, Line, LogQuery, Notice,
    Runtime, RuntimeError, tail_text,
};
use crate::archive::pattern::PathPattern;
use crate::limits::{AGENT_QUEUE_MAX, COMMAND_WORDS_MAX, FILE_PIECE_BYTES, SESSION_QUEUE_MAX};
use crate::model::job::TaskSpec;
use crate::model::time::Timestamp;
use crate::rpc::v1::{FileInfo, FoundContainer};

/// Timeout for looking up a user.
const USER_LIMIT: Duration = Duration::from_secs(10);
/// Timeout for a shim to report that the task runs.
const START_LIMIT: Duration = Duration::from_secs(20);
/// Timeout for a killed process to exit.
const KILL_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of a shim's message. Internal.
const WORD_BYTES_MAX: u64 = 64 << 10;
/// This binary, even if the file was replaced since it started.
pub(super) const OWN_PROGRAM: &str = "/proc/self/exe";
/// The hidden subcommand that runs a shim.
pub(super) const SHIM_COMMAND: &str = "process-shim";
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The runtime for processes of the host.
#[derive(Debug)]
pub(crate) struct Process {
    dir: PathBuf,
    program: PathBuf,
    /// Started tasks, for [`Runtime::watch`].
    started: broadcast::Sender<(TaskKey, Running)>,
}

/// Looks up the IDs of a task's `user` and `group_add`, possibly at a directory service; none if it
/// has neither.
async fn ids_of(name: Option<&str>, groups: &[String]) -> Result<Option<user::Ids>, String> {
    let (user, groups) = (name.map(str::to_owned), groups.to_vec());
    let found = tokio::task::spawn_blocking(move || user::ids(user.as_deref(), &groups));
    match tokio::time::timeout(USER_LIMIT, found).await {
        Ok(found) => found.map_err(|error| error.to_string())?,
        Err(_) => Err(format!(
            "the lookup of user {:?} timed out after {}s; check /etc/nsswitch.conf",
            name.unwrap_or_default(),
            USER_LIMIT.as_secs()
        )),
    }
}

impl Process {
    /// Keeps the tasks' directories in `dir`; `program` is this binary.
    ///
    /// # Errors
    /// If the directory can't be created.
    pub(crate) fn new(dir: PathBuf, program: Option<PathBuf>) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let dir = fs::canonicalize(dir)?;
        let program = program.unwrap_or_else(|| OWN_PROGRAM.into());
        Ok(Self { dir, program, started: broadcast::channel(AGENT_QUEUE_MAX).0 })
    }

    fn task_dir(&self, key: &TaskKey) -> TaskDir {
        TaskDir(self.dir.join(key.to_string()))
    }

    fn job(
        &self,
        order: &TaskOrder,
        ids: Option<user::Ids>,
        dir: &TaskDir,
    ) -> Result<TaskJob, String> {
        let spec = &order.spec;
        if !spec.volumes.is_empty() {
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
        environment.extend(order.environment.clone());
        let last_run = read_job(dir).map_or(0, |job| job.run);
        let limits = Limits::of(spec);
        // Without control groups, the task runs without limits; the node's attributes show that.
        let cgroups = cgroup::prepare(&self.group(&order.key), limits).unwrap_or_else(|why| {
            tracing::debug!(task = %order.key, why, "running without CPU and memory limits");
            Vec::new()
        });
        Ok(TaskJob {
            key: order.key.clone(),
            owner: order.owner.clone(),
            run: last_run + 1,
            command: Surroundings {
                words,
                environment,
                secrets: order.secrets.environment.clone(),
                overrides: BTreeMap::new(),
                working_dir: spec.working_dir.clone().map_or_else(|| dir.sandbox(), PathBuf::from),
                ids: ids.as_ref().map(|ids| (ids.uid, ids.gid)),
                groups: ids.map(|ids| ids.groups).unwrap_or_default(),
            },
            stop_signal: stop_signal.as_raw(),
            cgroups,
            bounds: Bounds::of(&spec.options),
        })
    }

    /// Several agents on one host have separate groups.
    fn group(&self, key: &TaskKey) -> String {
        let own = xxhash_rust::xxh3::xxh3_64(self.dir.as_os_str().as_encoded_bytes());
        format!("{own:016x}-{key}")
    }

    async fn start_task(&self, order: &TaskOrder) -> Result<String, RuntimeError> {
        let dir = self.task_dir(&order.key);
        // Leftovers of an earlier start whose shim was killed.
        self.end_leftovers(&dir).await;
        // Checked first, since the task's own error would not name the cause.
        if let Some(held) = host_ports::held(order) {
            return Err(held);
        }
        let ids = ids_of(order.spec.user.as_deref(), &order.spec.options.group_add).await;
        let ids = ids.map_err(RuntimeError::Failed)?;
        let job = self.job(order, ids, &dir).map_err(RuntimeError::Failed)?;
        make_dirs(&dir, &job).and_then(|()| write_config(&dir, &job, &order.spec)).map_err(
            |error| RuntimeError::Failed(format!("{} can't be created: {error}", dir.0.display())),
        )?;
        let command = job.command.clone();
        if let Some((uid, gid)) = command.ids {
            let own = |path| std::os::unix::fs::chown(path, Some(uid), Some(gid));
            order.secrets.files.values().try_for_each(own).map_err(failed)?;
        }
        files::write(&dir.job(), &Job::Task(Box::new(job))).map_err(failed)?;
        if let Some(step) = &order.step {
            self.add_files(step, &dir, command).await?;
        }
        let running = match self.run_shim(&dir).await {
            Ok(running) => running,
            Err(error) => {
                if !dir.running().exists() {
                    // It never ran, so there are no logs to keep.
                    cgroup::remove(&self.group(&order.key));
                    let _ = files::remove_tree(&dir.0);
                }
                return Err(error);
            }
        };
        let handle = format!("pid:{}", running.child.pid);
        let _ = self.started.send((order.key.clone(), running));
        Ok(handle)
    }

    /// Gives a step its shared directory, and what earlier steps have kept.
    async fn add_files(
        &self,
        step: &StepOrder,
        dir: &TaskDir,
        command: Surroundings,
    ) -> Result<(), RuntimeError> {
        if let Some((uid, gid)) = command.ids {
            own(&step.shared, uid, gid).map_err(failed)?;
        }
        let Some(path) = &step.files else { return Ok(()) };
        let into = command.working_dir.display().to_string();
        let (pieces, input) = mpsc::channel(SESSION_QUEUE_MAX);
        let opened = tokio::fs::File::open(path).await.map_err(failed)?;
        let read = async move {
            let mut read = tokio_util::io::ReaderStream::with_capacity(opened, FILE_PIECE_BYTES);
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

    async fn run_shim(&self, dir: &TaskDir) -> Result<Running, RuntimeError> {
        let mut shim = tokio::process::Command::new(&self.program)
            .arg(SHIM_COMMAND)
            .arg(&dir.0)
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(failed)?;
        let out = shim.stdout.take();
        let word = async {
            let mut line = Vec::new();
            if let Some(out) = out {
                let mut out = BufReader::new(out.take(WORD_BYTES_MAX));
                out.read_until(b'\n', &mut line).await?;
            }
            serde_json::from_slice::<Word>(&line).map_err(io::Error::other)
        };
        let word = tokio::time::timeout(START_LIMIT, word).await;
        if word.is_err() {
            // The shim may have started the task without being able to record it, and nothing would
            // find it later.
            give_up(&mut shim);
        }
        // Awaited to avoid a zombie; a shim outlives the agent.
        tokio::spawn(async move { shim.wait().await });
        match word {
            Ok(Ok(Word::Running(running))) => Ok(running),
            Ok(Ok(Word::Failed(text))) => Err(RuntimeError::Failed(text)),
            Ok(Err(error)) => Err(RuntimeError::Failed(format!(
                "its supervisor process (shim) did not start: {error}"
            ))),
            Err(_) => Err(RuntimeError::Failed(format!(
                "its supervisor process (shim) did not start within {}s",
                START_LIMIT.as_secs()
            ))),
        }
    }

    async fn end_leftovers(&self, dir: &TaskDir) {
        let Ok(Some(running)) = files::read::<Running>(&dir.running()) else { return };
        kill(&running, Signal::KILL);
        let _ = tokio::time::timeout(KILL_LIMIT, gone(&running)).await;
    }

    fn found(&self, owner: &Owner) -> io::Result<Vec<(Found, Option<Running>)>> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let dir = TaskDir(entry?.path());
            let Some(job) = read_job(&dir).filter(|job| job.owner == *owner) else { continue };
            let Ok(Some(running)) = files::read::<Running>(&dir.running()) else { continue };
            let runs = running.shim.alive().is_some();
            let handle = format!("pid:{}", running.child.pid);
            all.push((Found { key: job.key, handle, running: runs }, runs.then_some(running)));
        }
        Ok(all)
    }

    async fn condition(&self, key: &TaskKey) -> Result<Condition, RuntimeError> {
        let dir = self.task_dir(key);
        let Some(running) = files::read::<Running>(&dir.running()).map_err(failed)? else {
            return Ok(Condition::Absent);
        };
        if running.shim.alive().is_some() {
            let started_at = Some(Timestamp(running.started_at));
            return Ok(Condition::Running { started_at });
        }
        let ended = files::read::<Ended>(&dir.ended()).map_err(failed)?;
        let exit = match ended.filter(|ended| ended.run == running.run) {
            Some(ended) => ended.exit,
            None => {
                // Its shim is gone, or the host has rebooted.
                kill(&running, Signal::KILL);
                let error = "its supervisor process (shim) was killed".to_owned();
                Exit { code: 137, error, ..Exit::default() }
            }
        };
        let tail = tail(dir.log()).await;
        Ok(Condition::Ended(Exit { tail, ..exit }))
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
        let running = files::read::<Running>(&dir.running()).map_err(failed)?;
        let running =
            running.ok_or_else(|| RuntimeError::NotFound(format!("task {key} has no process")))?;
        let stop = read_job(&dir).and_then(|job| Signal::from_named_raw(job.stop_signal));
        kill(&running, stop.unwrap_or(Signal::TERM));
        if tokio::time::timeout(grace, gone(&running)).await.is_ok() {
            return Ok(());
        }
        kill(&running, Signal::KILL);
        match tokio::time::timeout(KILL_LIMIT, gone(&running)).await {
            Ok(()) => Ok(()),
            Err(_) => Err(RuntimeError::Failed(format!(
                "process {} is still running after SIGKILL",
                running.child.pid
            ))),
        }
    }
}

/// Gives a step's shared directory to its user. Others of the host don't get there.
fn own(shared: &Path, uid: u32, gid: u32) -> io::Result<()> {
    use std::os::unix::fs::{PermissionsExt as _, chown};
    let outer = shared.parent().unwrap_or(shared);
    fs::set_permissions(outer, fs::Permissions::from_mode(0o711))?;
    let mut look = vec![shared.to_owned()];
    while let Some(path) = look.pop() {
        let data = fs::symlink_metadata(&path)?;
        if data.is_dir() {
            look.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
            fs::set_permissions(&path, fs::Permissions::from_mode(0o700))?;
        }
        if !data.is_symlink() {
            chown(&path, Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

/// Kills a shim that does not respond, with everything it has started.
fn give_up(shim: &mut tokio::process::Child) {
    let Some(id) = shim.id().and_then(|id| i32::try_from(id).ok()) else { return };
    // Stopped first, so that it neither exits nor starts another process while its children are
    // listed.
    if let Some(shim) = Pid::from_raw(id) {
        let _ = rustix::process::kill_process(shim, Signal::STOP);
    }
    for child in pid::children(id) {
        let _ = rustix::process::kill_process_group(child, Signal::KILL);
    }
    let _ = shim.start_kill();
}

fn failed(error: io::Error) -> RuntimeError {
    RuntimeError::Failed(error.to_string())
}

fn read_job(dir: &TaskDir) -> Option<TaskJob> {
    match files::read::<Job>(&dir.job()) {
        Ok(Some(Job::Task(job))) => Some(*job),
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

/// Writes a task's files. They are its user's alone, in a directory that it can't change.
fn write_config(dir: &TaskDir, job: &TaskJob, spec: &TaskSpec) -> io::Result<()> {
    for (name, file) in &spec.options.config {
        fs::DirBuilder::new().recursive(true).mode(0o711).create(dir.config())?;
        let (owner, mode) = (job.command.ids.unwrap_or_default(), file.mode & 0o700);
        config_files::write(&dir.config().join(name), file, owner, mode)?;
    }
    Ok(())
}

/// Sends a signal to the task's process group.
fn kill(running: &Running, signal: Signal) {
    if let Some(pid) = running.child.alive() {
        let _ = rustix::process::kill_process_group(pid, signal);
    }
}

/// Returns when the task and its shim have exited.
async fn gone(running: &Running) {
    for ident in [&running.shim, &running.child] {
        if let Some(pid) = ident.alive() {
            exited(pid).await;
        }
    }
}

/// Returns when the process has exited.
async fn exited(pid: Pid) {
    let opened = rustix::process::pidfd_open(pid, PidfdFlags::NONBLOCK);
    match opened.map_err(io::Error::from).and_then(pid::watched) {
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

/// The size of all files below a directory; links are not followed.
fn size_of(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(data) if data.is_dir() => size_of(&entry.path()),
        Ok(data) => data.blocks().saturating_mul(512),
        Err(_) => 0,
    };
    entries.map(size).sum()
}

impl Runtime for Process {
    fn word(&self) -> &'static str {
        "process"
    }

    fn list<'a>(&'a self, owner: &'a Owner) -> Answer<'a, Vec<Found>> {
        async {
            let found = self.found(owner).map_err(failed)?;
            Ok(found.into_iter().map(|(found, _)| found).collect())
        }
        .boxed()
    }

    fn watch<'a>(
        &'a self,
        owner: &'a Owner,
        _: Timestamp,
        sink: mpsc::Sender<Notice>,
    ) -> Answer<'a, ()> {
        async move {
            let mut started = self.started.subscribe();
            let mut watched = FuturesUnordered::new();
            // When the shim exits, its task has ended, or has to be stopped.
            let wait = |key: TaskKey, running: Running| async move {
                if let Some(shim) = running.shim.alive() {
                    exited(shim).await;
                }
                key
            };
            for (found, running) in self.found(owner).map_err(failed)? {
                match running {
                    Some(running) => watched.push(wait(found.key, running)),
                    None => {
                        let _ = sink.send(Notice::Task(found.key)).await;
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
                        if sink.send(Notice::Task(key)).await.is_err() {
                            return Ok(());
                        }
                    }
                }
            }
        }
        .boxed()
    }

    fn find<'a>(&'a self, _: &'a [String]) -> Answer<'a, Vec<FoundContainer>> {
        // Processes that run under Mesos are children of its executor and can't be adopted.
        async { Ok(Vec::new()) }.boxed()
    }

    fn start<'a>(&'a self, order: &'a TaskOrder, _: Option<&'a str>) -> Answer<'a, String> {
        self.start_task(order).boxed()
    }

    fn stop<'a>(&'a self, key: &'a TaskKey, _: &'a str, grace: Duration) -> Answer<'a, ()> {
        self.stop_task(key, grace).boxed()
    }

    fn refresh<'a>(&'a self, order: &'a TaskOrder, handle: &'a str) -> Answer<'a, ()> {
        let send = move |name: String| async move { self.signal(&order.key, handle, &name).await };
        let dir = self.task_dir(&order.key).config();
        config_files::refresh(&order.spec, dir, |_, name| name.to_owned(), send).boxed()
    }

    fn signal<'a>(&'a self, key: &'a TaskKey, _: &'a str, name: &'a str) -> Answer<'a, ()> {
        let running = files::read::<Running>(&self.task_dir(key).running()).map_err(failed);
        let sent = running.map(|running| {
            // To the process itself: its children may not expect it.
            let both = running.and_then(|running| running.child.alive()).zip(signal::by_name(name));
            both.map(|(pid, signal)| rustix::process::kill_process(pid, signal));
        });
        std::future::ready(sent).boxed()
    }

    fn remove<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> Answer<'a, ()> {
        async move {
            let dir = self.task_dir(key);
            self.end_leftovers(&dir).await;
            cgroup::remove(&self.group(key));
            let path = dir.0.clone();
            let removed = tokio::task::spawn_blocking(move || files::remove_tree(&path)).await;
            match removed.unwrap_or_else(|error| Err(error.into())) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
                _ => Ok(()),
            }
        }
        .boxed()
    }

    fn inspect<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> Answer<'a, Condition> {
        self.condition(key).boxed()
    }

    fn logs<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        query: LogQuery,
        sink: mpsc::Sender<Line>,
    ) -> Answer<'a, ()> {
        async move {
            let dir = self.task_dir(key);
            if !dir.log().exists() {
                return Err(RuntimeError::NotFound(format!("task {key} not found")));
            }
            let running = files::read::<Running>(&dir.running()).map_err(failed)?;
            let ended = move || running.as_ref().is_none_or(|r| r.shim.alive().is_none());
            let read = move || log::files(&dir.log()).read(&query, &sink, ended);
            tokio::task::spawn_blocking(read).await.map_err(|error| failed(error.into()))
        }
        .boxed()
    }

    fn output<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> Answer<'a, Option<LogFiles>> {
        let dir = self.task_dir(key).log();
        std::future::ready(Ok(dir.exists().then(|| log::files(&dir)))).boxed()
    }

    fn groups(&self, key: &TaskKey, _: &str) -> Vec<String> {
        vec![format!("orch/{}", self.group(key))]
    }

    fn exec<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        order: ExecOrder,
        input: mpsc::Receiver<ExecInput>,
        output: mpsc::Sender<ExecOutput>,
    ) -> Answer<'a, i32> {
        async move {
            let dir = self.task_dir(key);
            let job = read_job(&dir)
                .ok_or_else(|| RuntimeError::NotFound(format!("task {key} not found")))?;
            let (words, overrides) = (order.command.clone(), order.environment.clone());
            let mut command = Surroundings { words, overrides, ..job.command };
            if let Some(user) = &order.user
                && let Some(ids) = ids_of(Some(user), &[]).await.map_err(RuntimeError::Refused)?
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
            exec::run(&self.program, &dir, command, &order, input, output).await
        }
        .boxed()
    }

    fn working_dir<'a>(&'a self, key: &'a TaskKey, _: &'a str) -> Answer<'a, String> {
        async move { Ok(self.copier(key)?.command.working_dir.display().to_string()) }.boxed()
    }

    fn look_at<'a>(&'a self, key: &'a TaskKey, _: &'a str, path: &'a str) -> Answer<'a, FileInfo> {
        async move { self.copier(key)?.look_at(path).await }.boxed()
    }

    fn read_files<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        path: &'a str,
        output: mpsc::Sender<ExecOutput>,
    ) -> Answer<'a, ()> {
        async move { self.copier(key)?.read(path, output).await }.boxed()
    }

    fn find_files<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        dir: &'a str,
        pattern: &'a PathPattern,
    ) -> Answer<'a, Vec<PathBuf>> {
        async move { self.copier(key)?.find(dir, pattern).await }.boxed()
    }

    fn write_files<'a>(
        &'a self,
        key: &'a TaskKey,
        _: &'a str,
        path: &'a str,
        input: mpsc::Receiver<ExecInput>,
    ) -> Answer<'a, ()> {
        async move { self.copier(key)?.write(path, input).await }.boxed()
    }

    fn inside<'a>(&'a self, _: &'a TaskKey, _: &'a str) -> Answer<'a, Option<IpAddr>> {
        async { Ok(None) }.boxed()
    }

    fn usage<'a>(&'a self, tasks: &'a [(TaskKey, String)]) -> Answer<'a, Vec<(TaskKey, Sample)>> {
        async {
            let groups: Vec<_> =
                tasks.iter().map(|(key, _)| (key.clone(), self.group(key))).collect();
            let read = move || {
                let sample = |(key, group): (TaskKey, String)| Some((key, cgroup::sample(&group)?));
                groups.into_iter().filter_map(sample).collect()
            };
            tokio::task::spawn_blocking(read).await.map_err(|error| failed(error.into()))
        }
        .boxed()
    }

    fn disk_used<'a>(&'a self, owner: &'a Owner) -> Answer<'a, BTreeMap<TaskKey, u64>> {
        async {
            let found = self.found(owner).map_err(failed)?;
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
