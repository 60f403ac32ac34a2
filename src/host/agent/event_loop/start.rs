//! Starts one task: pulls its image if needed, and limits how many tasks start at once.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::converge;
use crate::event::Event;
use crate::images::{BlobClient, ImageResolver, config_for_node};
use crate::model::images::image::{Image, ImageChoice, ImageRef};
use crate::model::jobs::job::PullPolicy;
use crate::model::volumes::volume::VolumeId;
use crate::tasks::launch_spec::LaunchSpec;
use crate::tasks::runtime::{Runtime, RuntimeError};
use crate::volumes::handovers::HandoverStore;
use crate::volumes::{check, stamps};

/// One start of a task.
pub(crate) struct TaskStart {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) order: LaunchSpec,
    pub(crate) starts: Arc<Semaphore>,
    pub(crate) cancel: CancellationToken,
    pub(crate) events: mpsc::Sender<Event>,
    /// Its image has just been fetched for it.
    pub(crate) fetched: bool,
    pub(crate) blobs: BlobClient,
    pub(crate) handovers: HandoverStore,
}

impl TaskStart {
    /// Starts the task, in its existing container if possible; returns its handle. Ends as cancelled
    /// if the cluster has yet to choose its image.
    pub(crate) async fn run(mut self, reuse: Option<&str>) -> Result<String, RuntimeError> {
        if let Some(ImageChoice::Pinned(pinned)) = &self.order.image_choice {
            self.order.image_id = Some(pinned.id.clone());
        }
        // A newly pulled image needs a new container, and so does another environment.
        let spec = &self.order.spec;
        let is_chosen = matches!(
            self.order.image_choice,
            Some(ImageChoice::Pinned(_) | ImageChoice::Pushed(_))
        );
        let pulls = matches!(spec.image(), Some((_, PullPolicy::Always))) && !is_chosen;
        if reuse.is_some() && !pulls && !spec.options.secrets.is_in_environment() {
            match self.start(reuse).await {
                Err(RuntimeError::ImageMissing(_)) => {}
                other => return other,
            }
        }
        let image = self.cancel.run_until_cancelled(self.resolve()).await;
        if let Some(mut image) = image.unwrap_or(Err(RuntimeError::Cancelled))? {
            self.order.image_id = Some(image.reference.id.clone());
            if let Some(choice) = &self.order.image_choice {
                let key = self.order.key.clone();
                // The engines' IDs of one pushed image differ.
                if let ImageChoice::Pushed(pushed) = choice
                    && let Some(config) = config_for_node(pushed)
                {
                    image.reference = ImageRef { id: config.to_string(), digest: None };
                }
                let image = Box::new(image.bounded());
                let _ = self
                    .events
                    .send(Event::Reconcile(converge::Event::Resolved { key, image }))
                    .await;
                if matches!(choice, ImageChoice::Resolve(_)) {
                    return Err(RuntimeError::Cancelled);
                }
            }
        }
        self.start(None).await
    }

    async fn start(&self, reuse: Option<&str>) -> Result<String, RuntimeError> {
        let volumes =
            self.cancel.run_until_cancelled(crate::volumes::locks::for_start(&self.order)).await;
        let _volumes = volumes.ok_or(RuntimeError::Cancelled)?;
        let permit = tokio::select! {
            permit = self.starts.acquire() => permit,
            () = self.cancel.cancelled() => return Err(RuntimeError::Cancelled),
        };
        // A pull, and the waits above, can take minutes since the first check.
        check::check(&*self.runtime, &self.order).await?;
        self.handovers.check_known(&self.order).await?;
        let spec = &self.order.spec;
        let mut started = self.runtime.start(&self.order, reuse).await;
        let program = spec.entrypoint.iter().flatten().chain(&spec.command).next();
        if let (Err(RuntimeError::Failed(why)), Some(program)) = (&mut started, program) {
            *why = without_arguments(why, program);
        }
        drop(permit);
        if started.is_ok() {
            if let Some(text) = self.runtime.take_start_warning(&self.order) {
                let warning = converge::Event::Warning { key: self.order.key.clone(), text };
                let _ = self.events.send(Event::Reconcile(warning)).await;
            }
            for path in spec.host_data_paths() {
                stamps::record_start(&VolumeId::of_mount(&self.order.owner.node, path));
            }
            for mount in &spec.volumes {
                let Some(volume) = spec.volume_of(mount, None) else { continue };
                if !mount.read_only {
                    stamps::record_start(&volume);
                }
                self.handovers.remove(&volume).await;
            }
        }
        started
    }

    async fn resolve(&self) -> Result<Option<Image>, RuntimeError> {
        let on_pull = || {
            let key = self.order.key.clone();
            // It only changes what users see.
            let _ = self.events.try_send(Event::Reconcile(converge::Event::Pulling { key }));
        };
        let on_progress = |text: &str| {
            on_pull();
            let key = self.order.key.clone();
            let event = converge::Event::Fetching { key, text: text.to_owned() };
            let _ = self.events.try_send(Event::Reconcile(event));
        };
        let Some(mut resolver) = ImageResolver::new(&*self.runtime, &self.order.spec) else {
            return Ok(None);
        };
        (resolver.fetched, resolver.on_pull) = (self.fetched, &on_pull);
        resolver.on_progress = Some(&on_progress);
        let choice = self.order.image_choice.as_ref();
        resolver.resolve(choice, &self.order.job.project, &self.blobs).await.map(Some)
    }
}

/// An error without the arguments of a whole command line that was given as the program. They often
/// contain passwords, and every viewer reads the error.
fn without_arguments(error: &str, program: &str) -> String {
    let Some((first, _)) = program.split_once(char::is_whitespace) else { return error.to_owned() };
    let short = format!("{} …", first.split('=').next().unwrap_or_default());
    // The engine quotes it.
    error.replace(&format!("{program:?}"), &format!("{short:?}")).replace(program, &short)
}

#[cfg(test)]
mod tests {
    use super::without_arguments;

    #[test]
    fn a_failed_start_shows_no_arguments() {
        let error = r#"exec: "db -p \"hush\"": stat db -p "hush": not found"#;
        let shown = r#"exec: "db …": stat db …: not found"#;
        assert_eq!(without_arguments(error, r#"db -p "hush""#), shown);
        assert_eq!(without_arguments("db: not found", "db"), "db: not found");
    }
}
