//! `orch run --build`: builds the images of services with the local `docker`, and pushes them.
//!
//! An image gets its names as soon as it is built, since the next one may be built from it. If one
//! fails, all names are set back, so that no later start mixes old and new images. For the same
//! reason, the names in the cluster change only after all layers of all images are there.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Seek as _, Write as _};
use std::process::Stdio;

use tokio::process::Command;

use crate::client::ApiCall;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::jobfile::compose::{Application, Build, normalize_name};
use crate::jobs::image::describe;
use crate::jobs::image::push::{Push, save};
use crate::jobs::release::submit::PushedDigests;
use crate::model::dependency::topological_ranks;
use crate::model::image::normalized;
use crate::model::policy::images;
use crate::output::format::printable;
use crate::output::{note, warn};
use crate::view::image::ImageTargets;
use crate::view::query::ProjectWrite;

/// A build, and how its image reaches the nodes.
pub(super) struct PlannedBuild<'a> {
    build: &'a Build,
    /// Those of its names that are pushed.
    pub(super) pushed_names: Vec<String>,
    /// The platform of the nodes, if it is pushed and the file names none.
    platform: Option<String>,
}

/// The builds whose services run an image that is not pushed.
pub(super) fn unpushed<'a>(builds: &[PlannedBuild<'a>]) -> Vec<&'a Build> {
    let is_pushed = |planned: &PlannedBuild<'_>| {
        planned
            .build
            .tags
            .first()
            .is_some_and(|tag| planned.pushed_names.contains(&normalized(tag)))
    };
    builds.iter().filter(|planned| !is_pushed(planned)).map(|planned| planned.build).collect()
}

/// The builds, each after those of the services that it depends on.
pub(super) async fn select<'a>(
    application: &'a Application,
    context: &Context,
) -> Result<Vec<PlannedBuild<'a>>, Failure> {
    if application.builds.is_empty() {
        return Ok(Vec::new());
    }
    let call = ApiCall::get(["images", "targets"]).query(&project_of(application));
    let targets: ImageTargets = match context.client.json(call).await {
        Err(failure) if failure.exit == Exit::NOT_FOUND => {
            let refusal = Some("the server's release can't store images".to_owned());
            ImageTargets { refusal, ..ImageTargets::default() }
        }
        reply => reply?,
    };
    let used = BTreeSet::from_iter(application.jobs.iter().flat_map(images).map(normalized));
    let mut builds = Vec::new();
    let mut platform = None;
    for build in &application.builds {
        let pushed_names = pushed_names(build, &used, &targets)?;
        let has_platform = build.options.iter().any(|option| option.starts_with("--platform="));
        if pushed_names.is_empty() || has_platform {
            builds.push(PlannedBuild { build, pushed_names, platform: None });
            continue;
        }
        if platform.is_none() {
            platform = node_platform(build, &targets.platforms, engine_platform()).await?;
        }
        builds.push(PlannedBuild { build, pushed_names, platform: platform.clone() });
    }
    if let Some(why) = &targets.refusal
        && !targets.is_dev
    {
        note(&printable(&format!("the images are not pushed: {why}")));
    }
    let order = topological_ranks(&application.jobs);
    let order: BTreeMap<_, _> = order.iter().map(|(id, place)| (id.name.as_str(), place)).collect();
    builds.sort_by_key(|planned| order.get(normalize_name(&planned.build.service).as_str()));
    Ok(builds)
}

fn project_of(application: &Application) -> ProjectWrite {
    ProjectWrite { project: Some(application.project.to_string()) }
}

/// The names of a build to push, of those that jobs use. One with a slash belongs to a registry.
fn pushed_names(
    build: &Build,
    used: &BTreeSet<String>,
    targets: &ImageTargets,
) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for tag in &build.tags {
        let name = normalized(tag);
        // Nodes would prefer the image of the earlier push to their own.
        let was_pushed = targets.names.contains(&name);
        let is_wanted = was_pushed || !(targets.is_dev || tag.contains('/'));
        if !is_wanted || !used.contains(&name) || names.contains(&name) {
            continue;
        }
        match &targets.refusal {
            None => names.push(name),
            Some(why) if was_pushed => {
                let what = format!(
                    "services.{}.build: nodes run the pushed image {name}, which can't be \
                     replaced: {why}; nothing was changed",
                    build.service
                );
                return Err(Failure::new(Exit::REFUSED, printable(&what)));
            }
            Some(_) => {}
        }
    }
    Ok(names)
}

/// The platform to build for: that of the nodes; if they differ, the engine's own.
async fn node_platform(
    build: &Build,
    platforms: &[String],
    of_engine: impl Future<Output = Option<String>>,
) -> Result<Option<String>, Failure> {
    if platforms.len() <= 1 {
        return Ok(platforms.first().cloned());
    }
    let all = printable(&platforms.join(", "));
    let Some(own) = of_engine.await.filter(|own| platforms.contains(own)) else {
        return Err(Failure::failed(format!(
            "services.{}.build: the nodes have the platforms {all}; choose one with platform \
             beside build",
            build.service
        )));
    };
    note(&format!("the nodes have the platforms {all}; the images will run only on {own}"));
    Ok(Some(own))
}

async fn engine_platform() -> Option<String> {
    docker(&["version", "--format", "{{.Server.Os}}/{{.Server.Arch}}"]).await
}

/// Builds the images, and returns the digests of those that it has pushed.
pub(super) async fn build_all(
    builds: &[PlannedBuild<'_>],
    application: &Application,
    context: &Context,
) -> Result<PushedDigests, Failure> {
    let mut pushed = PushedDigests::new();
    if builds.is_empty() {
        return Ok(pushed);
    }
    let mut before = BTreeMap::new();
    for tag in builds.iter().flat_map(|planned| &planned.build.tags) {
        before.insert(tag, image_id(tag).await);
    }
    let project = project_of(application);
    let result = tokio::select! {
        result = build_and_push(builds, &project, &mut pushed, context) => result,
        _ = tokio::signal::ctrl_c() => Err(Failure::new(Exit::INTERRUPTED, "interrupted")),
    };
    if let Err(mut failure) = result {
        restore(before).await;
        failure.message.push_str("; no job was changed");
        return Err(failure.after(pushed.keys().map(|name| format!("image {name}"))));
    }
    Ok(pushed)
}

async fn build_and_push(
    builds: &[PlannedBuild<'_>],
    project: &ProjectWrite,
    pushed: &mut PushedDigests,
    context: &Context,
) -> Result<(), Failure> {
    // By ID, since another build on this engine may take the name meanwhile.
    let mut ids = BTreeMap::new();
    for planned in builds {
        let Build { service, tags, .. } = planned.build;
        note(&printable(&format!("building {} for {service}", tags.join(", "))));
        let failed = |why: String| Failure::failed(format!("services.{service}.build: {why}"));
        build(planned).await.map_err(failed)?;
        for name in &planned.pushed_names {
            let absent = || {
                failed(format!("the engine has no image {name}; use a builder that loads images"))
            };
            ids.insert(name.as_str(), image_id(name).await.ok_or_else(absent)?);
        }
    }
    let mut pushes = Vec::new();
    for (name, id) in ids {
        let mut push = Push { name, image: save(&id, name).await?, project, context };
        push.upload().await?;
        // Frees the temporary file before the next image is saved.
        push.image.layers.clear();
        pushes.push(push);
    }
    for push in pushes {
        let reply = push.commit().await?;
        note(&describe(&reply));
        pushed.insert(reply.name, reply.digests);
    }
    Ok(())
}

async fn build(planned: &PlannedBuild<'_>) -> Result<(), String> {
    let build = planned.build;
    let mut command = Command::new("docker");
    command.args(["build", "--force-rm"]).args(&build.options);
    command.args(planned.platform.iter().map(|platform| format!("--platform={platform}")));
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

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    fn service(tags: &[&str]) -> Build {
        Build {
            service: "app".to_owned(),
            tags: tags.iter().map(ToString::to_string).collect(),
            options: Vec::new(),
            context: "/srv".to_owned(),
            dockerfile_inline: None,
        }
    }

    #[test]
    fn used_names_without_a_slash_and_those_pushed_before_are_pushed() {
        let build = service(&["app", "app:latest", "unused", "team/app:1"]);
        let used = BTreeSet::from(["app:latest", "team/app:1"].map(str::to_owned));
        let names = |is_dev: bool, refusal: Option<&str>, before: &[&str]| {
            let targets = ImageTargets {
                platforms: Vec::new(),
                is_dev,
                refusal: refusal.map(str::to_owned),
                names: before.iter().map(ToString::to_string).collect(),
            };
            pushed_names(&build, &used, &targets).map(|names| names.join(" "))
        };
        assert_eq!(names(false, None, &[]).unwrap(), "app:latest");
        assert_eq!(names(false, None, &["team/app:1"]).unwrap(), "app:latest team/app:1");
        assert_eq!(names(true, None, &[]).unwrap(), "");
        assert_eq!(names(true, None, &["app:latest"]).unwrap(), "app:latest");
        assert_eq!(names(false, Some("no permission"), &[]).unwrap(), "");
        let refused = names(false, Some("no permission"), &["app:latest"]).unwrap_err();
        assert!(refused.message.contains("no permission"), "{refused}");
    }

    #[tokio::test]
    async fn images_are_built_for_the_nodes() {
        let build = service(&["app"]);
        let nodes = ["linux/amd64", "linux/arm64"].map(str::to_owned);
        let engine = |platform: &str| ready(Some(platform.to_owned()));
        assert_eq!(node_platform(&build, &[], engine("linux/arm64")).await.unwrap(), None);
        let same = node_platform(&build, &nodes[..1], engine("linux/arm64")).await;
        assert_eq!(same.unwrap().unwrap(), "linux/amd64");
        let mixed = node_platform(&build, &nodes, engine("linux/arm64")).await;
        assert_eq!(mixed.unwrap().unwrap(), "linux/arm64");
        let refused = node_platform(&build, &nodes, engine("linux/s390x")).await.unwrap_err();
        assert!(refused.message.contains("choose one with platform"), "{refused}");
    }
}
