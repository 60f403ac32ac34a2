//! Docker Swarm's side: `docker service` for changes, the engine's socket for reads.

use std::time::Instant;

use serde::Deserialize;

use super::super::cluster::{POLL_INTERVAL, WAIT_TIMEOUT};
use super::super::engine::{EngineClient, docker};
use super::super::error::BenchError;
use super::load;
use super::orchestrator::{BenchService, ContainerBehavior, Orchestrator, ReportedReplica};

const SERVICE: &str = "orch-bench-services";
const CLIENT: &str = "orch-bench-services-client";
const NETWORK: &str = "orch-bench-services";
const VERSION: &str = "BENCH_VERSION";
/// The network that the engine creates when it joins a swarm, and does not remove.
const GATEWAY: &str = "docker_gwbridge";

/// Whether this engine is in a swarm.
#[derive(Debug)]
pub(super) enum SwarmMembership {
    /// It was in a swarm before.
    Existing,
    /// The benchmark created the swarm and removes it at the end.
    Created {
        /// Whether the network existed before.
        had_gateway: bool,
    },
    /// No swarm could be created.
    Refused(String),
}

impl SwarmMembership {
    /// Uses the engine's swarm, or creates one with only this engine.
    pub(super) async fn acquire() -> Self {
        match Self::try_acquire().await {
            Ok(membership) => membership,
            Err(error) => Self::Refused(error.to_string()),
        }
    }

    async fn try_acquire() -> Result<Self, BenchError> {
        let format = "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}";
        match docker(&["info", "--format", format]).await?.as_str() {
            "active true" => Ok(Self::Existing),
            "inactive false" => {
                let had_gateway = docker(&["network", "inspect", GATEWAY]).await.is_ok();
                // Listens on loopback, so that no other engine can join.
                let addresses = ["--advertise-addr=127.0.0.1", "--listen-addr=127.0.0.1"];
                docker(&[&["swarm", "init"][..], &addresses].concat()).await?;
                Ok(Self::Created { had_gateway })
            }
            state => Ok(Self::Refused(format!("this engine is not a swarm manager: {state}"))),
        }
    }

    pub(super) fn refused(&self) -> Option<&str> {
        match self {
            Self::Refused(why) => Some(why),
            Self::Existing | Self::Created { .. } => None,
        }
    }

    /// Leaves the swarm if the benchmark created it.
    pub(super) async fn release(self) -> Result<(), BenchError> {
        let Self::Created { had_gateway } = self else { return Ok(()) };
        docker(&["swarm", "leave", "--force"]).await?;
        if !had_gateway {
            docker(&["network", "rm", GATEWAY]).await?;
        }
        Ok(())
    }
}

pub(super) struct Swarm {
    socket: EngineClient,
    image: String,
}

impl Swarm {
    pub(super) async fn new(image: &str) -> Result<Self, BenchError> {
        // Swarm would ask a registry before each start, unless the image is named by its ID.
        let image = docker(&["image", "inspect", "--format", "{{.Id}}", image]).await?;
        Ok(Self { socket: EngineClient::new()?, image })
    }

    fn create(&self, service: BenchService) -> Vec<String> {
        let order = service.order.as_str();
        let mut args =
            to_strings(&["service", "create", "--detach", "--quiet", "--no-resolve-image"]);
        args.extend(to_strings(&["--name", SERVICE, "--stop-signal", "SIGKILL"]));
        args.extend(to_strings(&["--limit-memory", "32m", "--reserve-memory", "32m"]));
        args.extend(to_strings(&["--reserve-cpu", "0.02"]));
        args.extend(to_strings(&["--restart-delay", "0s"]));
        if service.behavior == ContainerBehavior::Serve {
            args.extend(to_strings(&["--network", NETWORK, "--endpoint-mode", "dnsrr"]));
        }
        args.extend(to_strings(&["--update-parallelism", "1", "--update-order", order]));
        // Rolls back a failed update, as orch does by default; Swarm only pauses it.
        args.extend(to_strings(&[
            "--update-failure-action",
            "rollback",
            "--rollback-order",
            order,
        ]));
        if service.checked {
            args.extend(to_strings(&["--health-cmd", "true", "--health-interval", "1s"]));
        }
        args.extend(["--replicas".to_owned(), service.replicas.to_string()]);
        args.extend(["--env".to_owned(), format!("{VERSION}={}", service.version)]);
        args.push(self.image.clone());
        args.extend(to_strings(service.behavior.command()));
        args
    }

    fn update(service: BenchService) -> Vec<String> {
        let mut args =
            to_strings(&["service", "update", "--detach", "--quiet", "--no-resolve-image"]);
        args.extend(["--env-add".to_owned(), format!("{VERSION}={}", service.version)]);
        args.extend(["--args".to_owned(), service.behavior.command().join(" ")]);
        args.push(SERVICE.to_owned());
        args
    }
}

impl Orchestrator for Swarm {
    async fn submit(&self, service: BenchService) -> Result<u64, BenchError> {
        if service.version == 1 && service.behavior == ContainerBehavior::Serve {
            docker(&["network", "create", "--driver", "overlay", "--attachable", NETWORK]).await?;
        }
        let args = match service.version {
            1 => self.create(service),
            _ => Self::update(service),
        };
        docker(&args.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        Ok(service.version.into())
    }

    async fn replicas(&self) -> Result<Vec<ReportedReplica>, BenchError> {
        let tasks: Vec<SwarmTask> = self.socket.list("/tasks", ("service", SERVICE)).await?;
        Ok(tasks.into_iter().map(to_replica).collect())
    }

    /// Swarm always rolls back to the previous version.
    async fn is_stable(&self, _version: u64) -> Result<bool, BenchError> {
        Ok(true)
    }

    async fn is_reverting(&self, _version: u64) -> Result<bool, BenchError> {
        let known: Vec<SwarmService> = self.socket.list("/services", ("name", SERVICE)).await?;
        Ok(known.iter().any(SwarmService::is_reverting))
    }

    async fn start_client(&self) -> Result<String, BenchError> {
        let run = ["run", "--detach", "--name", CLIENT, "--network", NETWORK, &self.image];
        docker(&[&run[..], &["sh", "-c", &load::script(SERVICE)]].concat()).await
    }

    async fn remove(&self) -> Result<(), BenchError> {
        if docker(&["container", "inspect", CLIENT]).await.is_ok() {
            docker(&["rm", "--force", CLIENT]).await?;
        }
        let filter = format!("name={SERVICE}");
        if !docker(&["service", "ls", "--quiet", "--filter", &filter]).await?.is_empty() {
            docker(&["service", "rm", SERVICE]).await?;
        }
        let begin = Instant::now();
        let label = format!("com.docker.swarm.service.name={SERVICE}");
        loop {
            let path = "/containers/json?all=true";
            let left: Vec<serde_json::Value> = self.socket.list(path, ("label", &label)).await?;
            if left.is_empty() {
                if docker(&["network", "inspect", NETWORK]).await.is_err() {
                    return Ok(());
                }
                // Swarm refuses that until it has forgotten the last task.
                let _ = docker(&["network", "rm", NETWORK]).await;
            }
            if begin.elapsed() > WAIT_TIMEOUT {
                return Err(BenchError::Timeout(
                    format!("{SERVICE} to be removed"),
                    WAIT_TIMEOUT.as_secs(),
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn to_strings(args: &[&str]) -> Vec<String> {
    args.iter().map(|&arg| arg.to_owned()).collect()
}

/// The required fields of a task.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SwarmTask {
    #[serde(rename = "ID")]
    id: String,
    spec: SwarmTaskSpec,
    status: TaskStatus,
    desired_state: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SwarmTaskSpec {
    container_spec: ContainerSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerSpec {
    #[serde(default)]
    env: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TaskStatus {
    state: String,
    #[serde(default)]
    container_status: ContainerStatus,
}

#[derive(Debug, Default, Deserialize)]
struct ContainerStatus {
    #[serde(rename = "ContainerID", default)]
    container: String,
}

/// With a health check, Swarm reports a task as running only once it is healthy.
pub(super) fn to_replica(task: SwarmTask) -> ReportedReplica {
    let prefix = format!("{VERSION}=");
    let env = task.spec.container_spec.env;
    let version = env.iter().find_map(|pair| pair.strip_prefix(&prefix)?.parse().ok());
    let container = task.status.container_status.container;
    let state = task.status.state.as_str();
    ReportedReplica {
        run: task.id,
        container: (!container.is_empty()).then_some(container),
        version: version.unwrap_or_default(),
        ready: state == "running" && task.desired_state == "running",
        ended: matches!(
            state,
            "complete" | "failed" | "shutdown" | "rejected" | "orphaned" | "remove"
        ),
    }
}

/// The required fields of a service.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SwarmService {
    /// Missing before the first update; without a state until Swarm has processed it.
    #[serde(default)]
    update_status: UpdateStatus,
}

#[derive(Debug, Default, Deserialize)]
struct UpdateStatus {
    #[serde(rename = "State", default)]
    state: String,
}

impl SwarmService {
    pub(super) fn is_reverting(&self) -> bool {
        self.update_status.state.starts_with("rollback_")
    }
}
