//! The pause guard of containers; see `pause_guard`.

use std::io;
use std::path::PathBuf;

use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{AttachContainerOptionsBuilder, CreateContainerOptionsBuilder};
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::io::StreamReader;
use tokio_util::sync::CancellationToken;

use super::client::Client as Engine;
use super::create;
use super::engine::error;
use super::messages::is_freeze_failure;
use super::temporary::{CleanupActions, is_paused, unpause};
use crate::agent::pause_guard::{
    COMMAND, GuardedTasks, PauseGuard, PauseRequest, PauseTarget, kill_guard,
};
use crate::agent::runtime::RuntimeError;
use crate::agent::volume_store::blocking;
use crate::model::time::Millis;

/// On a busy host with cgroup v1, runc sometimes gives up, and resumes the container.
const FREEZE_ATTEMPTS: u32 = 5;

/// Starts the guard of the containers that the temporary container `record` lists.
pub(super) async fn start(
    engine: &Engine,
    record: &str,
    ids: &[String],
    max: Option<Millis>,
) -> Result<PauseGuard, RuntimeError> {
    let socket = engine.socket.display().to_string();
    let target = PauseTarget::Containers { socket, record: record.to_owned(), ids: ids.to_vec() };
    let request = PauseRequest { target, max };
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    if let Some(own) = own_container(&mounts) {
        match start_container(engine, own, &container_name(record), &request).await {
            Ok(guard) => return Ok(guard),
            // The agent's container may be of another engine.
            Err(error) => tracing::debug!(%error, "can't start a pause guard as a container"),
        }
        let _ = create::remove(engine, &container_name(record), false).await;
    }
    PauseGuard::start(&request).await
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
fn own_container(mounts: &str) -> Option<&str> {
    let source = mounts.lines().find_map(|line| line.split_once("/hostname /etc/hostname "))?.0;
    source.rsplit('/').next().filter(|id| id.len() == 64)
}

/// The child processes of an agent in a container end with it. So its guard is another container,
/// with the same image, user and mounts.
async fn start_container(
    engine: &Engine,
    own: &str,
    name: &str,
    request: &PauseRequest,
) -> Result<PauseGuard, RuntimeError> {
    let agent: Value = engine.get(&format!("/containers/{own}/json")).await?;
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let list = |value: &Value| value.as_array().map(|all| all.iter().filter_map(text).collect());
    let program = std::env::current_exe().map_err(|why| RuntimeError::Failed(why.to_string()))?;
    let body = ContainerCreateBody {
        image: text(&agent["Image"]),
        user: text(&agent["Config"]["User"]),
        entrypoint: Some(vec![program.display().to_string()]),
        cmd: Some(vec![COMMAND.to_owned(), serde_json::json!(request).to_string()]),
        attach_stdin: Some(true),
        open_stdin: Some(true),
        stdin_once: Some(true),
        host_config: Some(HostConfig {
            auto_remove: Some(true),
            binds: agent["Mounts"].as_array().map(|all| all.iter().filter_map(bind).collect()),
            group_add: list(&agent["HostConfig"]["GroupAdd"]),
            userns_mode: text(&agent["HostConfig"]["UsernsMode"]),
            security_opt: Some(vec!["label=disable".to_owned()]),
            network_mode: Some("none".to_owned()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    let options = CreateContainerOptionsBuilder::new().name(name).build();
    engine.create_container(Some(options), body).await.map_err(error)?;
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
        assert_eq!(own_container(&mounts), Some(own.as_str()));
        assert_eq!(own_container(&others), None);
        assert_eq!(own_container("9 1 8:1 /etc/hostname /etc/hostname rw\n"), None);
    }
}
