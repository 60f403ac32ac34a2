//! The environment of a process: the machine's clock, network and threads in production, simulated
//! ones in simulation.

pub mod archive;
pub mod suspend;
pub mod clock;
pub mod disk;
pub mod fault;
pub mod file;
pub mod memory;
pub mod net;
pub mod observe;
pub mod egress;
pub mod staged_binaries;
pub mod retry;
pub mod work;

use orch_model::{self as model, limits};

use std::error::Error;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::clock::{SharedClock, SystemClock};
use crate::disk::{OsFileSystems, SharedFileSystems};
use crate::egress::{OsEgress, SharedEgress};
use crate::net::{OsNet, SharedNet};

/// Clock, network and threads, which simulations replace. Clones share them.
#[derive(Debug, Clone)]
pub struct Env {
    /// Time and random numbers.
    pub clock: SharedClock,
    /// Connections to other processes.
    pub net: SharedNet,
    /// Connections to members of the cluster: encrypted, unless it runs without certificates.
    pub members: SharedNet,
    /// HTTP calls to programs outside the cluster.
    pub egress: SharedEgress,
    /// Free space and kind of the file systems.
    pub file_systems: SharedFileSystems,
    /// Runs long computations and work on files.
    pub offload: Offload,
}

impl Env {
    /// The real clock, network and threads.
    pub fn machine() -> Self {
        let (clock, net) = (SystemClock::shared(), OsNet::shared());
        Self {
            clock,
            members: net.clone(),
            net,
            egress: Arc::new(OsEgress),
            file_systems: Arc::new(OsFileSystems),
            offload: Offload::Threads,
        }
    }
}

/// Where long computations run, so that they don't block other tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Offload {
    /// On their own threads.
    #[default]
    Threads,
    /// On the calling thread: a simulation has only one, so that its seed determines everything.
    Inline,
}

impl Offload {
    /// Runs `work` to its end.
    ///
    /// # Errors
    /// It panicked, or the process is stopping.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<T> {
        match self {
            Self::Threads => tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other),
            Self::Inline => Ok(work()),
        }
    }

    /// Runs `work` on the items of a channel: on a thread as they arrive, inline once all are there.
    ///
    /// # Errors
    /// It panicked, or the process is stopping.
    pub async fn consume<I: Send + 'static, T: Send + 'static>(
        self,
        mut items: mpsc::Receiver<I>,
        work: impl FnOnce(&mut dyn Iterator<Item = I>) -> T + Send + 'static,
    ) -> std::io::Result<T> {
        if self == Self::Threads {
            return self.run(move || work(&mut std::iter::from_fn(|| items.blocking_recv()))).await;
        }
        let mut all = Vec::new();
        while let Some(item) = items.recv().await {
            all.push(item);
        }
        Ok(work(&mut all.into_iter()))
    }

    /// Starts work that sometimes waits for other tasks.
    pub fn spawn<T: Send + 'static>(
        self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        match self {
            Self::Threads => {
                let runtime = Handle::current();
                tokio::task::spawn_blocking(move || runtime.block_on(work))
            }
            Self::Inline => tokio::spawn(work),
        }
    }
}

/// The innermost source of an error.
pub fn root_source<'e>(error: &'e (dyn Error + 'static)) -> &'e (dyn Error + 'static) {
    error.source().map_or(error, root_source)
}

/// The text of the innermost source of an error.
pub fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |source| root_source(source).to_string())
}
