//! The pause guard of containers; see `pause_guard`.
//!
//! A guard's container has the engine's socket, so it never has the image of a task.

use std::fs;
use std::io::{self, Cursor};
use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType};
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, CreateContainerOptionsBuilder, UploadToContainerOptionsBuilder,
};
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::sync::CancellationToken;

use super::create;
use super::temporary::{CleanupActions, TemporaryContainer, is_paused, unpause};
use crate::agent::tasks::launch_spec::TaskOwner;
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::pause_guard::{
    COMMAND, GuardedTasks, PauseGuard, PauseRequest, PauseTarget, kill_guard,
};
use crate::agent::volumes::store::blocking;
use crate::docker::client::Client as Engine;
use crate::docker::engine::error;
use crate::docker::messages::is_freeze_failure;
use crate::limits::SESSION_CHUNK_BYTES;
use crate::model::time::Millis;

/// On a busy host with cgroup v1, runc sometimes gives up, and resumes the container.
const FREEZE_ATTEMPTS: u32 = 5;
/// The kernel gives the host's PID namespace this fixed number.
const HOST_PID_NAMESPACE: &str = "pid:[4026531836]";
const TAR_BLOCK_BYTES: u64 = 512;

/// A guard that has started.
pub(crate) struct ContainerGuard {
    pub(crate) process: PauseGuard,
    /// The guard's own container, if that has to be removed before the record.
    pub(crate) container: Option<TemporaryContainer>,
}

impl From<PauseGuard> for ContainerGuard {
    fn from(process: PauseGuard) -> Self {
        Self { process, container: None }
    }
}

/// Starts the guard of the containers that the temporary container `record` lists, in the first way
/// in which it outlives the agent.
pub(crate) async fn start(
    engine: &Engine,
    owner: &TaskOwner,
    record: &str,
    ids: &[String],
    max: Option<Millis>,
) -> Result<ContainerGuard, RuntimeError> {
    let socket = std::path::absolute(&engine.socket).map_err(failed)?.display().to_string();
    let target = PauseTarget::Containers {
        socket: socket.clone(),
        record: record.to_owned(),
        ids: ids.to_vec(),
    };
    let request = PauseRequest { target, max };
    let name = container_name(record);
    let mut causes = Vec::new();
    if let Some(agent) = own_container(engine).await? {
        match start_from_own_image(engine, &agent, &name, &request).await {
            Ok(guard) => return Ok(guard.into()),
            Err(error) => causes.push(no_container("the agent's image", &error)),
        }
        let _ = create::remove(engine, &name, false).await;
    }
    let may_be_child = shares_pid_namespace(engine, ids).await;
    if may_be_child {
        match PauseGuard::start(&request, None).await {
            Ok(guard) => return Ok(guard.into()),
            Err(cause) => causes.push(cause),
        }
    } else {
        causes.push(RuntimeError::Failed("the agent's processes end with its container".into()));
    }
    match start_from_binary(engine, owner, record, socket, &request).await {
        Ok(guard) => return Ok(guard),
        Err(error) => causes.push(no_container("a copy of orch, which must be static", &error)),
    }
    let _ = create::remove(engine, &name, false).await;
    if may_be_child && let Some(guard) = PauseGuard::start_in_service(&request).await {
        return Ok(guard.into());
    }
    Err(request.refusal(&causes))
}

fn failed(error: io::Error) -> RuntimeError {
    RuntimeError::Failed(error.to_string())
}

fn no_container(contents: &str, error: &RuntimeError) -> RuntimeError {
    RuntimeError::Failed(format!("can't run a container with {contents}: {error}"))
}

/// Whether the end of the agent's PID namespace is known to be that of the containers too.
async fn shares_pid_namespace(engine: &Engine, ids: &[String]) -> bool {
    let links_to =
        |link: &str, target: &str| fs::read_link(link).is_ok_and(|it| it == Path::new(target));
    if links_to("/proc/self/ns/pid", HOST_PID_NAMESPACE) {
        return true;
    }
    // `/proc` may be that of an outer namespace.
    if !links_to("/proc/self", &std::process::id().to_string()) {
        return false;
    }
    for id in ids {
        let found: Value = engine.get(&format!("/containers/{id}/json")).await.unwrap_or_default();
        let groups = fs::read_to_string(format!("/proc/{}/cgroup", found["State"]["Pid"]));
        if groups.is_ok_and(|groups| groups.contains(id.as_str())) {
            return true;
        }
    }
    false
}

/// Kills the guard of a record, if it still runs.
pub(super) async fn kill(engine: &Engine, record: &str) {
    let _ = create::remove(engine, &container_name(record), false).await;
    let record = PathBuf::from(record);
    let killed = blocking(move || {
        kill_guard(&record);
        Ok(())
    });
    let _ = killed.await;
}

fn container_name(record: &str) -> String {
    format!("{record}-guard")
}

/// The ID of the container with this table of mounts: Docker mounts `ID/hostname` into each.
fn own_container_id(mounts: &str) -> Option<&str> {
    let source = mounts.lines().find_map(|line| line.split_once("/hostname /etc/hostname "))?.0;
    source.rsplit('/').next().filter(|id| id.len() == 64)
}

/// The engine's description of the container in which the agent runs.
pub(in crate::docker) async fn own_container(
    engine: &Engine,
) -> Result<Option<Value>, RuntimeError> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let Some(id) = own_container_id(&mounts) else { return Ok(None) };
    match engine.get(&format!("/containers/{id}/json")).await {
        // It is a container of another engine.
        Err(RuntimeError::NotFound(_)) => Ok(None),
        found => found.map(Some),
    }
}

/// The child processes of an agent in a container end with it. So its guard is another container,
/// with the same image, user and mounts.
async fn start_from_own_image(
    engine: &Engine,
    agent: &Value,
    name: &str,
    request: &PauseRequest,
) -> Result<PauseGuard, RuntimeError> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let list = |value: &Value| value.as_array().map(|all| all.iter().filter_map(text).collect());
    let program = std::env::current_exe().map_err(failed)?.display().to_string();
    let host = HostConfig {
        auto_remove: Some(true),
        binds: agent["Mounts"].as_array().map(|all| all.iter().filter_map(bind).collect()),
        group_add: list(&agent["HostConfig"]["GroupAdd"]),
        userns_mode: text(&agent["HostConfig"]["UsernsMode"]),
        ..HostConfig::default()
    };
    let body = ContainerCreateBody {
        image: text(&agent["Image"]),
        user: text(&agent["Config"]["User"]),
        ..container_body(program, request, host)
    };
    let options = CreateContainerOptionsBuilder::new().name(name).build();
    engine.create_container(Some(options), body).await.map_err(error)?;
    run_container(engine, name).await
}

/// Runs a copy of this binary in the record's empty image. The engine's host must have the socket
/// at the same path as the agent.
async fn start_from_binary(
    engine: &Engine,
    owner: &TaskOwner,
    record: &str,
    socket: String,
    request: &PauseRequest,
) -> Result<ContainerGuard, RuntimeError> {
    let mount = Mount {
        typ: Some(MountType::BIND),
        source: Some(socket.clone()),
        target: Some(socket),
        ..Mount::default()
    };
    let host = HostConfig {
        mounts: Some(vec![mount]),
        // A remapped root can't open the socket.
        userns_mode: Some("host".to_owned()),
        ..HostConfig::default()
    };
    let body = ContainerCreateBody {
        image: Some(record.to_owned()),
        ..container_body(format!("/{COMMAND}"), request, host)
    };
    // The guard can't remove the image that it runs in.
    let cleanup = CleanupActions { image: Some(record.to_owned()), ..CleanupActions::default() };
    let container = TemporaryContainer::new(container_name(record), cleanup);
    container.create(engine, owner, body).await?;
    let archive = binary_archive().await.map_err(failed)?;
    let chunks =
        bollard::body_try_stream(ReaderStream::with_capacity(archive, SESSION_CHUNK_BYTES));
    let options = UploadToContainerOptionsBuilder::new().path("/").build();
    engine.upload_to_container(&container.name, Some(options), chunks).await.map_err(error)?;
    let process = run_container(engine, &container.name).await?;
    Ok(ContainerGuard { process, container: Some(container) })
}

/// A tar archive with this binary, named as the guard's command.
#[expect(clippy::disallowed_types, reason = "the simulation has its own runtimes")]
async fn binary_archive() -> io::Result<impl AsyncRead + Send + 'static> {
    let file = tokio::fs::File::open("/proc/self/exe").await?;
    let size = file.metadata().await?.len();
    let mut header = tar::Header::new_ustar();
    header.set_path(COMMAND)?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o755);
    header.set_size(size);
    header.set_cksum();
    // Zeros fill the last block, and two more blocks end the archive.
    let zeros = size.next_multiple_of(TAR_BLOCK_BYTES) - size + 2 * TAR_BLOCK_BYTES;
    let head = Cursor::new(header.as_bytes().to_vec());
    Ok(head.chain(file).chain(tokio::io::repeat(0).take(zeros)))
}

fn container_body(
    program: String,
    request: &PauseRequest,
    host: HostConfig,
) -> ContainerCreateBody {
    ContainerCreateBody {
        entrypoint: Some(vec![program]),
        cmd: Some(vec![COMMAND.to_owned(), serde_json::json!(request).to_string()]),
        attach_stdin: Some(true),
        open_stdin: Some(true),
        stdin_once: Some(true),
        host_config: Some(HostConfig {
            security_opt: Some(vec!["label=disable".to_owned()]),
            network_mode: Some("none".to_owned()),
            ..host
        }),
        ..ContainerCreateBody::default()
    }
}

async fn run_container(engine: &Engine, name: &str) -> Result<PauseGuard, RuntimeError> {
    let options = AttachContainerOptionsBuilder::new().stream(true).stdin(true).stdout(true);
    let streams = engine.attach_container(name, Some(options.build())).await.map_err(error)?;
    create::start_existing(engine, name, None).await?;
    let output = streams.output.map(chunk_bytes);
    PauseGuard::connect(streams.input, Box::pin(StreamReader::new(output))).await
}

/// Also a volume is mounted by its path, so that the engine never removes it with the guard.
fn bind(mount: &Value) -> Option<String> {
    let source = mount["Source"].as_str().filter(|source| !source.is_empty())?;
    Some(format!("{source}:{}:ro", mount["Destination"].as_str()?))
}

fn chunk_bytes(
    chunk: Result<bollard::container::LogOutput, bollard::errors::Error>,
) -> io::Result<bytes::Bytes> {
    Ok(chunk.map_err(io::Error::other)?.into_bytes())
}

/// The containers that a guard pauses.
pub(crate) struct GuardedContainers {
    engine: Engine,
    record: String,
    ids: Vec<String>,
    /// Those that this guard may have paused. It resumes no others.
    paused: Mutex<Vec<String>>,
}

impl GuardedContainers {
    pub(crate) async fn connect(socket: &str, record: String, ids: Vec<String>) -> Option<Self> {
        let engine = Engine::connect(socket).await.ok()?;
        // In the guard's container, this path may lead to another engine.
        engine.inspect(&record).await.ok()?;
        Some(Self { engine, record, ids, paused: Mutex::default() })
    }

    async fn pause_one(&self, id: &str) -> Result<(), RuntimeError> {
        self.paused.lock().push(id.to_owned());
        let mut paused = Ok(());
        for _ in 0..FREEZE_ATTEMPTS {
            paused = self.engine.pause_container(id).await;
            if !paused.as_ref().is_err_and(|why| is_freeze_failure(&why.to_string())) {
                break;
            }
        }
        let Err(failed) = paused.map_err(error) else { return Ok(()) };
        let runs = match self.engine.inspect(id).await {
            Err(RuntimeError::NotFound(_)) => false,
            found => found?.state.and_then(|state| state.running) != Some(false),
        };
        if runs {
            return Err(RuntimeError::Failed(format!(
                "can't pause a container: {failed}; stop its job, or save without a pause: --live"
            )));
        }
        // It has exited meanwhile.
        self.paused.lock().pop();
        Ok(())
    }
}

impl GuardedTasks for GuardedContainers {
    async fn pause(&self, ended: &CancellationToken) -> Result<(), RuntimeError> {
        for id in &self.ids {
            if !is_paused(&self.engine, id).await? && !ended.is_cancelled() {
                self.pause_one(id).await?;
            }
        }
        Ok(())
    }

    async fn are_paused(&self) -> Result<bool, RuntimeError> {
        let ids = self.paused.lock().clone();
        for id in &ids {
            if !is_paused(&self.engine, id).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn resume(&self) -> Result<(), RuntimeError> {
        let ids = self.paused.lock().clone();
        unpause(&self.engine, &ids).await
    }

    async fn remove_record(&self) {
        let image = Some(self.record.clone());
        let cleanup = CleanupActions { image, ..CleanupActions::default() };
        let _ = cleanup.run(&self.engine, &self.record).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_finds_its_container_among_those_of_the_engine() {
        let own = "a".repeat(64);
        let others = format!("8 1 0:5 / /docker/containers/{}/mounts/shm rw\n", "b".repeat(64));
        let mounts =
            format!("{others}9 1 8:1 /docker/containers/{own}/hostname /etc/hostname rw\n");
        assert_eq!(own_container_id(&mounts), Some(own.as_str()));
        assert_eq!(own_container_id(&others), None);
        assert_eq!(own_container_id("9 1 8:1 /etc/hostname /etc/hostname rw\n"), None);
    }
}
