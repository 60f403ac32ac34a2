//! Fetches the images of a job before a replica is assigned, so that its predecessor can run until
//! then.

use std::sync::Arc;

use super::runtime::{Runtime, RuntimeError};
use crate::model::job::{JobSpec, PullPolicy, TaskRuntime};
use crate::model::name::JobId;

/// The images of a version that a successor needs.
#[derive(Debug, Clone)]
pub(super) struct Fetch {
    pub(super) job: JobId,
    pub(super) version: u64,
    pub(super) spec: Box<JobSpec>,
}

impl Fetch {
    /// Fetches what the node lacks; returns the images.
    pub(super) async fn carry_out(
        &self,
        runtime: &Arc<dyn Runtime>,
    ) -> Result<Vec<String>, RuntimeError> {
        let mut images = Vec::new();
        // A node gets credentials in a secret only with a replica.
        for task in self.spec.tasks.iter().filter(|task| task.options.secrets.registry.is_none()) {
            let TaskRuntime::Docker { image, pull, .. } = &task.runtime else { continue };
            if *pull == PullPolicy::Always || !runtime.has_image(image).await? {
                match pull {
                    PullPolicy::Never => return Err(never_pulled(image)),
                    PullPolicy::Missing | PullPolicy::Always => runtime.pull(task).await?,
                }
            }
            images.push(image.clone());
        }
        Ok(images)
    }
}

/// The node lacks an image that is never pulled.
pub(super) fn never_pulled(image: &str) -> RuntimeError {
    RuntimeError::Failed(format!("image {image} is not on this node, and its pull_policy is never"))
}
