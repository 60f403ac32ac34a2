//! Notices a volume that is removed just before its container is created. The engine then makes an
//! empty one, and has no option against that. Once the container exists, its volumes can't be removed.

use bollard::models::{ContainerCreateBody, MountType};
use http::Method;
use serde_json::Value;

use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::create;
use crate::agent::launch_spec::LaunchSpec;
use crate::agent::runtime::RuntimeError;
use crate::agent::volume_check::missing;

/// The engine gives it only to a volume that it makes for the container.
const LABEL_UNEXPECTED: &str = "orch.unexpected";

/// The volumes that a new container must find.
pub(in crate::docker) struct ExpectedVolumes {
    /// The value of [`LABEL_UNEXPECTED`] for this container.
    mark: String,
    /// Their names and labels.
    volumes: Vec<(String, Value)>,
}

async fn labels_of(engine: &Engine, order: &LaunchSpec, name: &str) -> Result<Value, RuntimeError> {
    match engine.get::<Value>(&format!("/volumes/{name}")).await {
        Err(RuntimeError::NotFound(_)) => Err(missing(order, name)),
        found => Ok(found?["Labels"].clone()),
    }
}

impl ExpectedVolumes {
    /// Reads them, and marks their mounts in the container's configuration.
    pub(in crate::docker) async fn mark(
        engine: &Engine,
        order: &LaunchSpec,
        body: &mut ContainerCreateBody,
    ) -> Result<Self, RuntimeError> {
        let mut volumes = Vec::new();
        for name in order.expected_volumes.keys() {
            volumes.push((name.clone(), labels_of(engine, order, name).await?));
        }
        let mark = format!("{:016x}", crate::clock::random());
        for mount in body.host_config.get_or_insert_default().mounts.iter_mut().flatten() {
            if mount.typ == Some(MountType::VOLUME)
                && let Some(name) = &mount.source
                && order.expected_volumes.contains_key(name)
            {
                let options = mount.volume_options.get_or_insert_default();
                let labels = options.labels.get_or_insert_default();
                labels.insert(LABEL_UNEXPECTED.to_owned(), mark.clone());
            }
        }
        Ok(Self { mark, volumes })
    }

    /// Unless the container has got these volumes, removes it and what the engine has made in their
    /// place. `with_volumes` is for its anonymous ones.
    pub(in crate::docker) async fn verify(
        &self,
        engine: &Engine,
        order: &LaunchSpec,
        container: &str,
        with_volumes: bool,
    ) -> Result<(), RuntimeError> {
        let mut refusal = None;
        let mut unexpected = Vec::new();
        for (name, before) in &self.volumes {
            match labels_of(engine, order, name).await {
                Ok(labels) if labels == *before => {}
                Ok(labels) => {
                    if labels[LABEL_UNEXPECTED] == self.mark.as_str() {
                        unexpected.push(format!("/volumes/{name}"));
                    }
                    refusal = Some(missing(order, name));
                }
                Err(error) => refusal = Some(error),
            }
        }
        let Some(refusal) = refusal else { return Ok(()) };
        // What stays has another identity, so that the task waits all the same.
        let _ = create::remove(engine, container, with_volumes).await;
        for path in unexpected {
            let _ = engine.call(Method::DELETE, &path, String::new()).await;
        }
        Err(refusal)
    }
}
