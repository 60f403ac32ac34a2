//! Prepares a Compose application before `orch run` submits its jobs.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::build::build_and_upload;
use super::spec_of;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::jobfile::compose::Application;
use crate::jobs::job_file::JobFile;
use crate::jobs::submit::Attachments;
use crate::model::configuration::secret::SecretId;
use crate::model::name::JobId;
use crate::view::images::ImageTargets;

/// Builds images, and uploads their layers. Nothing that runs is changed.
pub(crate) async fn prepare(
    application: &Application,
    files: &[JobFile],
    targets: &ImageTargets,
    context: &Context,
) -> Result<Attachments, Failure> {
    let pushes = build_and_upload(application, files, targets, context).await?;
    let mut attachments = Attachments::default();
    if !pushes.is_empty() {
        attachments.images.insert(application.project.to_string(), pushes);
    }
    for (name, value) in &application.secrets {
        let id = SecretId { project: application.project.clone(), name: name.clone() };
        attachments.secrets.insert(id.to_string(), STANDARD.encode(&value.0));
    }
    Ok(attachments)
}

/// Refuses to leave a service out whose network has another name now. Only the files show that.
pub(crate) async fn check_network_names(
    application: &Application,
    context: &Context,
) -> Result<(), Failure> {
    let tasks = application.jobs.iter().flat_map(|job| &job.tasks);
    let used = BTreeSet::from_iter(
        tasks.flat_map(|task| task.options.networks.keys()).map(|key| key.as_str()),
    );
    for (name, renamed) in &application.reordered_networks {
        let mut renamed = Vec::from_iter(renamed);
        renamed.retain(|(old, new)| used.contains(old.as_str()) || used.contains(new.as_str()));
        if renamed.is_empty() || application.jobs.iter().any(|job| job.name == *name) {
            continue;
        }
        let id = JobId { project: application.project.clone(), name: name.clone() };
        let stored = match spec_of(&id, context).await {
            Err(failure) if failure.exit == Exit::NOT_FOUND => continue,
            stored => stored?,
        };
        let joins = |key: &str| match &stored["networks"] {
            serde_json::Value::Array(keys) => keys.iter().any(|own| own == key),
            by_key => by_key.get(key).is_some(),
        };
        if let Some((old, new)) = renamed.iter().find(|(old, _)| joins(old.as_str())) {
            return Err(Failure::failed(format!(
                "network {old} of {id} is named {new} now, since the order of networks with \
                 similar names has changed; include {id} in this run, or restore the order; \
                 nothing was changed"
            )));
        }
    }
    Ok(())
}
