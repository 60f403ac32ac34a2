//! `orch run --build`: builds the images of services with the local `docker`.
//!
//! An image gets its names as soon as it is built, since the next one may be built from it. If one
//! fails, all names are set back, so that no later start mixes old and new images.

use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::process::Stdio;

use tokio::process::Command;

use crate::failure::{Exit, Failure};
use crate::jobfile::compose::{Application, Build, normalize_name};
use crate::model::dependency::topological_ranks;
use crate::output::format::printable;
use crate::output::{note, warn};

/// Builds the images, each after those of the services that it depends on.
pub(super) async fn build_all(application: &Application) -> Result<(), Failure> {
    if application.builds.is_empty() {
        return Ok(());
    }
    let order = topological_ranks(&application.jobs);
    let order: BTreeMap<_, _> = order.iter().map(|(id, place)| (id.name.as_str(), place)).collect();
    let mut builds: Vec<&Build> = application.builds.iter().collect();
    builds.sort_by_key(|build| order.get(normalize_name(&build.service).as_str()));
    let mut before = BTreeMap::new();
    for tag in builds.iter().flat_map(|build| &build.tags) {
        before.insert(tag, image_id(tag).await);
    }
    for one in builds {
        note(&printable(&format!("building {} for {}", one.tags.join(", "), one.service)));
        let built = tokio::select! {
            built = build(one) => built.map_err(|why| (Exit::FAILED, why)),
            _ = tokio::signal::ctrl_c() => Err((Exit::INTERRUPTED, "interrupted".to_owned())),
        };
        if let Err((exit, why)) = built {
            restore(before).await;
            let what = format!("services.{}.build: {why}; no job was changed", one.service);
            return Err(Failure::new(exit, what));
        }
    }
    note("the images are in the local engine; push them for nodes on other hosts");
    Ok(())
}

async fn build(build: &Build) -> Result<(), String> {
    let mut command = Command::new("docker");
    command.args(["build", "--force-rm"]).args(&build.options);
    command.args(build.tags.iter().map(|tag| format!("--tag={tag}")));
    // Standard output is for the result of the run.
    command.stdin(Stdio::null()).stdout(std::io::stderr()).kill_on_drop(true);
    if let Some(text) = &build.dockerfile_inline {
        let file =
            temporary(text).map_err(|error| format!("can't write the Dockerfile: {error}"))?;
        command.arg("--file=-").stdin(file);
    }
    match command.arg("--").arg(&build.context).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("docker build failed ({status})")),
        Err(error) => Err(format!("can't start docker: {error}; install it, or leave out --build")),
    }
}

fn temporary(text: &str) -> std::io::Result<std::fs::File> {
    let mut file = tempfile::tempfile()?;
    file.write_all(text.as_bytes())?;
    file.rewind()?;
    Ok(file)
}

/// Points each tag back at its previous image, or removes it.
async fn restore(before: BTreeMap<&String, Option<String>>) {
    for (tag, id) in before {
        let restored = match &id {
            _ if image_id(tag).await == id => continue,
            Some(id) => docker(&["tag", id, tag]).await,
            None => docker(&["rmi", "--no-prune", tag]).await,
        };
        if restored.is_none() {
            warn(&format!("image {tag} could not be set back, and is the new one"));
        }
    }
}

async fn image_id(tag: &str) -> Option<String> {
    docker(&["image", "inspect", "--format", "{{.Id}}", tag]).await
}

/// The output of a command that has succeeded.
async fn docker(arguments: &[&str]) -> Option<String> {
    let done = Command::new("docker").args(arguments).output().await.ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}
