//! Starts one task: pulls its image if needed, and limits how many tasks start at once.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::converge;
use super::fetch::never_pulled;
use super::keeper::Event;
use super::order::TaskOrder;
use super::runtime::{Runtime, RuntimeError};
use crate::model::job::{PullPolicy, TaskRuntime};

/// One start of a task.
pub(super) struct Start {
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) order: TaskOrder,
    pub(super) starts: Arc<Semaphore>,
    pub(super) call: CancellationToken,
    pub(super) events: mpsc::Sender<Event>,
    /// Its image has just been fetched for it.
    pub(super) fetched: bool,
}

impl Start {
    /// Starts the task, in its existing container if possible; returns its handle.
    pub(super) async fn carry_out(&self, reuse: Option<&str>) -> Result<String, RuntimeError> {
        let policy = match &self.order.spec.runtime {
            TaskRuntime::Docker { pull, .. } => *pull,
            TaskRuntime::Process => PullPolicy::Never,
        };
        // A newly pulled image needs a new container, and so does another environment.
        let is_same = self.order.spec.options.secrets.environment.is_empty();
        let reuse = reuse.filter(|_| policy != PullPolicy::Always && is_same);
        if policy == PullPolicy::Always && !self.fetched {
            self.pull().await?;
        }
        match self.start(reuse).await {
            // Checking for the image first would cost a call for each start.
            Err(RuntimeError::ImageMissing(_)) if policy == PullPolicy::Missing => {
                self.pull().await?;
                self.start(None).await
            }
            Err(RuntimeError::ImageMissing(text)) if policy == PullPolicy::Never => {
                Err(match &self.order.spec.runtime {
                    TaskRuntime::Docker { image, .. } => never_pulled(image),
                    TaskRuntime::Process => RuntimeError::Failed(text),
                })
            }
            other => other,
        }
    }

    async fn start(&self, reuse: Option<&str>) -> Result<String, RuntimeError> {
        let volumes = self.call.run_until_cancelled(super::locks::for_start(&self.order)).await;
        let _volumes = volumes.ok_or(RuntimeError::Cancelled)?;
        let permit = tokio::select! {
            permit = self.starts.acquire() => permit,
            () = self.call.cancelled() => return Err(RuntimeError::Cancelled),
        };
        let started = self.runtime.start(&self.order, reuse).await;
        drop(permit);
        started
    }

    async fn pull(&self) -> Result<(), RuntimeError> {
        let key = self.order.key.clone();
        let _ = self.events.send(Event::Work(converge::Event::Pulling { key })).await;
        tokio::select! {
            pulled = self.runtime.pull(&self.order.spec) => pulled,
            () = self.call.cancelled() => Err(RuntimeError::Cancelled),
        }
    }
}
