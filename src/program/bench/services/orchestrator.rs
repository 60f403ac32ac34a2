//! The interface that orch and Swarm implement for the measurements: services and their replicas.

use super::super::error::BenchError;

/// A service that both systems can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BenchService {
    pub(super) replicas: u32,
    /// Number of the submission, which identifies its replicas.
    pub(super) version: u32,
    pub(super) behavior: ContainerBehavior,
    /// Uses a health check that runs a command every second.
    pub(super) checked: bool,
    pub(super) order: BenchUpdateOrder,
}

/// What the containers do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ContainerBehavior {
    /// Run until stopped.
    Run,
    /// Exit with code 1 at once.
    Fail,
    /// Answer HTTP on a network that spans nodes.
    Serve,
}

impl ContainerBehavior {
    pub(super) fn command(self) -> &'static [&'static str] {
        match self {
            Self::Run => &["sleep", "3600"],
            Self::Fail => &["false"],
            Self::Serve => &["httpd", "-f", "-h", "/etc"],
        }
    }
}

/// The order of start and stop in an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BenchUpdateOrder {
    StartFirst,
    StopFirst,
}

impl BenchUpdateOrder {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::StartFirst => "start-first",
            Self::StopFirst => "stop-first",
        }
    }
}

/// A replica, as reported by its system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReportedReplica {
    /// Identifies the start of its container; changes with each restart.
    pub(super) run: String,
    /// Container id; none before it exists.
    pub(super) container: Option<String>,
    /// The system's own version number of the service.
    pub(super) version: u64,
    /// Running, healthy and not being stopped.
    pub(super) ready: bool,
    /// No longer running.
    pub(super) ended: bool,
}

/// One of the two compared systems.
pub(super) trait Orchestrator {
    /// Creates or updates the service. Returns its new version, as in [`ReportedReplica::version`].
    async fn submit(&self, service: BenchService) -> Result<u64, BenchError>;
    /// All replicas that the system still lists.
    async fn replicas(&self) -> Result<Vec<ReportedReplica>, BenchError>;
    /// Whether the system would roll back to this version.
    async fn is_stable(&self, version: u64) -> Result<bool, BenchError>;
    /// Whether the system has started to roll back this version.
    async fn is_reverting(&self, version: u64) -> Result<bool, BenchError>;
    /// Starts the client that loads the service. Returns its container.
    async fn start_client(&self) -> Result<String, BenchError>;
    /// Removes the service and its client, if they exist, and waits until they are gone.
    async fn remove(&self) -> Result<(), BenchError>;
}
