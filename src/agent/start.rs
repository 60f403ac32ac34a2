//! Starts one task: pulls its image if needed, and limits how many tasks start at once.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::converge;
use super::images::ImageResolver;
use super::keeper::Event;
use super::order::TaskOrder;
use super::runtime::{Runtime, RuntimeError};
use crate::model::image::{Image, ImageChoice};
use crate::model::job::PullPolicy;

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
    /// Starts the task, in its existing container if possible; returns its handle. Ends as cancelled
    /// if the cluster has yet to choose its image.
    pub(super) async fn carry_out(mut self, reuse: Option<&str>) -> Result<String, RuntimeError> {
        if let Some(ImageChoice::Pinned(pinned)) = &self.order.image_choice {
            self.order.image_id = Some(pinned.id.clone());
        }
        // A newly pulled image needs a new container, and so does another environment.
        let spec = &self.order.spec;
        let pulls =
            matches!(spec.image(), Some((_, PullPolicy::Always))) && self.order.image_id.is_none();
        if reuse.is_some() && !pulls && spec.options.secrets.environment.is_empty() {
            match self.start(reuse).await {
                Err(RuntimeError::ImageMissing(_)) => {}
                other => return other,
            }
        }
        let image = self.call.run_until_cancelled(self.resolve()).await;
        if let Some(image) = image.unwrap_or(Err(RuntimeError::Cancelled))? {
            self.order.image_id = Some(image.reference.id.clone());
            if let Some(choice) = &self.order.image_choice {
                let (key, image) = (self.order.key.clone(), Box::new(image.bounded()));
                let _ =
                    self.events.send(Event::Work(converge::Event::Resolved { key, image })).await;
                if matches!(choice, ImageChoice::Resolve(_)) {
                    return Err(RuntimeError::Cancelled);
                }
            }
        }
        self.start(None).await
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

    async fn resolve(&self) -> Result<Option<Image>, RuntimeError> {
        let on_pull = || {
            let key = self.order.key.clone();
            // It only changes what users see.
            let _ = self.events.try_send(Event::Work(converge::Event::Pulling { key }));
        };
        let Some(mut resolver) = ImageResolver::new(&*self.runtime, &self.order.spec) else {
            return Ok(None);
        };
        (resolver.fetched, resolver.on_pull) = (self.fetched, &on_pull);
        resolver.resolve(self.order.image_choice.as_ref()).await.map(Some)
    }
}
