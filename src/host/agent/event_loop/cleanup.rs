//! Removes the anonymous volumes that purged jobs leave without data, and
//! unused images while the disk is too full.
//!
//! Never removes anything without a server's answer: the agent does not know the cluster's jobs.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::env::Env;
use crate::event::Event;
use crate::host::servers::ranked;
use crate::net::MemberClient;
use crate::rpc::v1::agents_client::AgentsClient;
use crate::rpc::v1::{RemovableReply, RemovableRequest};
use crate::tasks::launch_spec::TaskOwner;
use crate::tasks::runtime::{Runtime, RuntimeError};

/// Time between two rounds if no allocation is removed.
const INTERVAL: Duration = Duration::from_secs(120);
/// Delay after a wake-up, so that one round follows many removals.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// The delay after a round, as a multiple of its duration, so that busy servers get fewer requests.
const BACKOFF_FACTOR: u32 = 10;
/// Timeout for one server.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The background task.
pub(crate) struct GarbageCollector {
    pub(crate) env: Env,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) owner: watch::Receiver<Option<TaskOwner>>,
    pub(crate) servers: watch::Receiver<Vec<String>>,
    /// Notified when something may have become unused.
    pub(crate) wake: Arc<Notify>,
}

impl GarbageCollector {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        loop {
            let _ = timeout(INTERVAL, self.wake.notified()).await;
            sleep(BATCH_DELAY).await;
            let began = tokio::time::Instant::now();
            if let Err(error) = self.run_round().await {
                tracing::debug!(%error, "can't remove unused images and volumes");
            }
            sleep(INTERVAL.min(began.elapsed() * BACKOFF_FACTOR)).await;
        }
    }

    async fn run_round(&self) -> Result<(), RuntimeError> {
        let (reply, answer) = oneshot::channel();
        let _ = self.events.send(Event::Containers { reply }).await;
        let owner = self.owner.borrow().clone();
        let (Ok(Some(runtime)), Some(owner)) = (answer.await, owner) else { return Ok(()) };
        let own = runtime.cleanup_candidates(&owner).await?;
        if own.images.is_empty() && own.volumes.is_empty() {
            return Ok(());
        }
        let mut removable = self.request_removable(&owner, &own).await?;
        for names in [&mut removable.volumes, &mut removable.volumes_unless_written] {
            names.retain(|name| own.volumes.iter().any(|volume| volume.name == *name));
        }
        runtime.clean_up(removable).await
    }

    async fn request_removable(
        &self,
        owner: &TaskOwner,
        own: &RemovableRequest,
    ) -> Result<RemovableReply, RuntimeError> {
        let servers = ranked(owner.node.as_str(), &self.servers.borrow());
        for server in servers {
            let call = async {
                let channel =
                    MemberClient::new(&self.env.members, CALL_TIMEOUT).connect(&server).await?;
                AgentsClient::new(channel).removable(own.clone()).await
            };
            if let Ok(Ok(reply)) = timeout(CALL_TIMEOUT, call).await {
                return Ok(reply.into_inner());
            }
        }
        Err(RuntimeError::Unavailable("no server answers".to_owned()))
    }
}

/// Removes all anonymous volumes of a temporary cluster that ends.
pub(super) async fn remove_all_volumes(
    runtime: &dyn Runtime,
    owner: &TaskOwner,
) -> Result<(), RuntimeError> {
    let own = runtime.cleanup_candidates(owner).await?.volumes;
    let volumes = own.into_iter().map(|volume| volume.name).collect();
    runtime.clean_up(RemovableReply { volumes, ..RemovableReply::default() }).await
}
