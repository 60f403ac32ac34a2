//! Replaces a volume with the contents of a verified file.
//!
//! Engines can neither rename nor empty a volume. So the file is first unpacked into a temporary
//! one, which shows that it fits and is accepted, and only then is the old volume removed.

use std::fs::File;
use std::io::Seek as _;

use bollard::models::VolumeCreateRequest;
use tokio_util::sync::CancellationToken;

use super::VolumeOperation;
use crate::agent::docker::engine::error;
use crate::agent::docker::temporary::CleanupActions;
use crate::agent::docker::{files, owners};
use crate::agent::runtime::RuntimeError;

impl VolumeOperation {
    /// `cancel` has an effect until the old volume is removed.
    pub(crate) async fn restore(
        &self,
        file: &File,
        cancel: &CancellationToken,
    ) -> Result<(), RuntimeError> {
        let failed = |error: RuntimeError, outcome: &str| {
            RuntimeError::Failed(format!("can't restore volume {}: {error}; {outcome}", self.name))
        };
        let _lock = self.lock().await?;
        let existing = self.inspect().await?;
        let mut labels = owners::volume_labels(&self.owner, &self.project);
        labels.insert(owners::LABEL_PROJECT.to_owned(), self.project.clone());
        let mut outcome = "nothing was changed";
        if let Some(existing) = existing {
            let kept = existing["Labels"].as_object().into_iter().flatten();
            labels
                .extend(kept.filter_map(|(key, text)| Some((key.clone(), text.as_str()?.into()))));
            self.unpack(file, None).await.map_err(|error| failed(error, outcome))?;
            if cancel.is_cancelled() {
                return Err(RuntimeError::Cancelled);
            }
            self.remove_locked().await?;
            outcome = "its old contents are removed, so restore it again before its job starts";
        }
        let request = VolumeCreateRequest {
            name: Some(self.name.clone()),
            labels: Some(labels.into_iter().collect()),
            ..VolumeCreateRequest::default()
        };
        let fill = async {
            self.engine().create_volume(request).await.map_err(error)?;
            self.unpack(file, Some(&self.name)).await
        };
        fill.await.map_err(|error| failed(error, outcome))
    }

    /// Unpacks the file into a new volume, which is removed if that fails.
    async fn unpack(&self, file: &File, volume: Option<&str>) -> Result<(), RuntimeError> {
        let file = file.try_clone().and_then(|mut file| file.rewind().map(|()| file));
        let file = file.map_err(|error| RuntimeError::Failed(error.to_string()))?;
        let cleanup =
            CleanupActions { volume: volume.map(str::to_owned), ..CleanupActions::default() };
        let mut container = self.mount(volume, cleanup).await?;
        // From the root, so that the volume's own directory gets its owner and mode too.
        let unpacked = files::unpack(self.engine(), &container.name, "/", file.into()).await;
        if unpacked.is_ok() {
            container.cleanup.volume = None;
        }
        unpacked.and(container.remove(self.engine()).await)
    }
}
