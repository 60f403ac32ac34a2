//! Replaces a volume with the contents of a verified file, or with a directory from a backup.
//!
//! Engines can neither rename nor empty a volume. So the file is first unpacked into a temporary
//! one, which shows that it fits and is accepted, and only then is the old volume removed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Seek as _;
use std::path::PathBuf;

use bollard::models::VolumeCreateRequest;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::VolumeOperation;
use crate::agent::docker::engine::error;
use crate::agent::docker::temporary::CleanupActions;
use crate::agent::docker::{files, owners};
use crate::agent::runtime::RuntimeError;
use crate::agent::volume_store::{VolumeStore as _, blocking, check_removable};
use crate::env::disk::sync_directory;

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
        let mut labels = self.new_labels();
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
        let fill = async {
            self.create(labels).await?;
            self.unpack(file, Some(&self.name)).await
        };
        fill.await.map_err(|error| failed(error, outcome))
    }

    fn new_labels(&self) -> BTreeMap<String, String> {
        let mut labels = owners::volume_labels(&self.owner, &self.project);
        labels.insert(owners::LABEL_PROJECT.to_owned(), self.project.clone());
        labels
    }

    async fn create(&self, labels: BTreeMap<String, String>) -> Result<(), RuntimeError> {
        let request = VolumeCreateRequest {
            name: Some(self.name.clone()),
            labels: Some(labels.into_iter().collect()),
            ..VolumeCreateRequest::default()
        };
        self.engine().create_volume(request).await.map(drop).map_err(error)
    }

    /// Lets `fill` make a directory in a temporary volume, and exchanges it with that of this one.
    /// The caller has the lock.
    pub(crate) async fn replace_directory<
        E: From<RuntimeError>,
        F: Future<Output = Result<PathBuf, E>>,
    >(
        &self,
        fill: impl FnOnce(PathBuf) -> F,
    ) -> Result<(), E> {
        let container = self.mount(None, CleanupActions::default()).await?;
        let replace = async {
            let found: Value =
                self.engine().get(&format!("/containers/{}/json", container.name)).await?;
            let name = found["Mounts"][0]["Name"].as_str();
            let name =
                name.ok_or_else(|| RuntimeError::Failed("the engine has made no volume".into()))?;
            let new = fill(self.docker.directory(Some(name)).await?.path).await?;
            Ok::<_, E>(self.exchange(new).await?)
        };
        let replaced = replace.await;
        // Otherwise the next listing removes it.
        let _ = container.remove(self.engine()).await;
        replaced
    }

    async fn exchange(&self, new: PathBuf) -> Result<(), RuntimeError> {
        self.check_unused().await?;
        let is_new = self.inspect().await?.is_none();
        if is_new {
            self.create(self.new_labels()).await?;
        }
        let exchange = async {
            let old = self.docker.directory(Some(&self.name)).await?.path;
            blocking(move || {
                std::fs::create_dir_all(&old)?;
                check_removable(&old)?;
                renameat_with(CWD, &new, CWD, &old, RenameFlags::EXCHANGE)?;
                sync_directory(&old.join(".."))
            })
            .await
        };
        let exchanged = exchange.await;
        if exchanged.is_err() && is_new {
            self.remove_locked().await?;
        }
        exchanged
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
