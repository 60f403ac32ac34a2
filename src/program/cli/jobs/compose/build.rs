//! `orch run --build`: builds the images of services with the local `docker`, and pushes them.
//!
//! An image gets its names as soon as it is built, since the next one may be built from it. If one
//! fails, all names are set back, so that no later start mixes old and new images. The names in
//! the cluster change only with the submission of the jobs.
//!
//! A failed push does not fail the run if the nodes are known to have the image, as a single host
//! whose engine has built it does.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, Seek as _, Write as _};
use std::process::{ExitStatus, Stdio};

use tokio::process::Command;

use super::build_check::check_builds;
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::output::format::{bytes, count, printable};
use crate::common::output::{note, warn};
use crate::images::push::{Push, save};
use crate::jobfile::compose::{Application, Build, normalize_name};
use crate::jobs::submit::Submission;
use crate::model::images::content::push_command;
use crate::model::images::image::normalized;
use crate::model::jobs::dependency::topological_ranks;
use crate::model::projects::policy::images;
use crate::view::images::{ImagePush, ImageTargets};
use crate::view::query::ProjectWrite;

/// Why the build of a service has given no image.
#[derive(Debug, thiserror::Error)]
enum BuildError {
    #[error("can't write the Dockerfile: {0}")]
    Dockerfile(std::io::Error),
    #[error("can't start docker: {0}; install it, or leave out --build")]
    Start(std::io::Error),
    #[error("docker build failed ({0})")]
    Failed(ExitStatus),
    #[error("the engine has no image {0}; use a builder that loads images")]
    NotLoaded(String),
}

/// The builds of an application, and how their images reach the nodes.
pub(super) struct Builds<'a> {
    application: &'a Application,
    /// Each after those of the services that it depends on, with the names to push.
    ordered: Vec<(&'a Build, Vec<String>)>,
    /// The platform for pushed images whose file names none; none if it is the builder's.
    platform: Option<String>,
    targets: ImageTargets,
}

impl<'a> Builds<'a> {
    pub(super) async fn select(
        application: &'a Application,
        submission: Submission<'_>,
        context: &Context,
    ) -> Result<Self, Failure> {
        let targets = ImageTargets::default();
        let mut builds = Self { application, ordered: Vec::new(), platform: None, targets };
        if application.builds.is_empty() {
            return Ok(builds);
        }
        let call = ApiCall::get(["images", "targets"]).query(&builds.project());
        builds.targets = context.client.json(call).await?;
        let used = |is_own: bool| -> BTreeSet<String> {
            let jobs = submission.files.iter().flat_map(|file| &file.jobs);
            let jobs = jobs.filter(|job| (job.project == application.project) == is_own);
            jobs.flat_map(images).map(normalized).collect()
        };
        // Jobs of other projects can't get a pushed image.
        let used = &used(true) - &used(false);
        for build in &application.builds {
            builds.ordered.push((build, pushed_names(build, &used, &builds.targets)?));
        }
        let order = topological_ranks(&application.jobs);
        let order: BTreeMap<_, _> =
            order.iter().map(|(id, place)| (id.name.as_str(), place)).collect();
        builds.ordered.sort_by_key(|(build, _)| order.get(normalize_name(&build.service).as_str()));
        let first = builds.ordered.iter().find(|(build, names)| needs_platform(build, names));
        if let Some(&(build, _)) = first {
            let own = builder_platform().await;
            builds.platform = node_platform(build, &builds.targets.platforms, own)?;
        }
        if let Some(why) = &builds.targets.refusal
            && !builds.targets.is_dev
        {
            note(&printable(&format!("the images are not pushed: {why}")));
        }
        Ok(builds)
    }

    fn project(&self) -> ProjectWrite {
        ProjectWrite { project: Some(self.application.project.to_string()) }
    }

    /// Whether the caller can push images, and the nodes can load them.
    pub(super) fn can_push(&self) -> bool {
        self.targets.refusal.is_none()
    }

    /// Builds the images and uploads their layers. Returns the names to set.
    pub(super) async fn run(
        &self,
        submission: Submission<'_>,
        context: &Context,
    ) -> Result<Vec<ImagePush>, Failure> {
        if self.ordered.is_empty() {
            return Ok(Vec::new());
        }
        let began = tokio::time::Instant::now();
        let mut before = BTreeMap::new();
        for tag in self.ordered.iter().flat_map(|(build, _)| &build.tags) {
            before.insert(tag, image_id(tag).await);
        }
        let ids = match run_step(self.build_all()).await {
            Ok(ids) => ids,
            Err(failure) => {
                restore(before).await;
                return Err(failure);
            }
        };
        let (pushes, sent) = run_step(self.upload_all(&ids, submission, context)).await?;
        let services = Vec::from_iter(self.ordered.iter().map(|(build, _)| build.service.as_str()));
        let images = count(services.len() as u64, "image", "images");
        let sent =
            if pushes.is_empty() { String::new() } else { format!("; sent {}", bytes(sent)) };
        let seconds = began.elapsed().as_secs();
        note(&printable(&format!(
            "built {images} for {} in {seconds}s{sent}",
            services.join(", ")
        )));
        Ok(pushes)
    }

    /// Returns the ID for each name to push, since another build may take the name meanwhile.
    async fn build_all(&self) -> Result<BTreeMap<String, String>, Failure> {
        let mut ids = BTreeMap::new();
        for (one, names) in &self.ordered {
            let service = &one.service;
            if std::io::stderr().is_terminal() {
                note(&printable(&format!("building {} for {service}", one.tags.join(", "))));
            }
            let failed =
                |why: BuildError| Failure::failed(format!("services.{service}.build: {why}"));
            let platform = if needs_platform(one, names) { self.platform.as_deref() } else { None };
            build(one, platform).await.map_err(failed)?;
            for name in names {
                let id = image_id(name).await;
                let id = id.ok_or_else(|| failed(BuildError::NotLoaded(name.clone())))?;
                ids.insert(name.clone(), id);
            }
        }
        Ok(ids)
    }

    /// With the bytes that were sent.
    async fn upload_all(
        &self,
        ids: &BTreeMap<String, String>,
        submission: Submission<'_>,
        context: &Context,
    ) -> Result<(Vec<ImagePush>, u64), Failure> {
        let project = &self.project();
        let (mut pushes, mut sent) = (Vec::new(), 0);
        for (name, id) in ids {
            let failure = match self.upload(name, id, project, context).await {
                Ok((push, bytes)) => {
                    pushes.push(push);
                    sent += bytes;
                    continue;
                }
                Err(failure) => failure,
            };
            // Nodes would prefer the image of the earlier push to their own.
            if self.targets.names.contains(name) {
                return Err(failure);
            }
            let names = BTreeSet::from([name.clone()]);
            let checked = check_builds(&names, self.can_push(), submission, context).await;
            if !checked.is_ok_and(|built| built.are_on_nodes()) {
                return Err(failure);
            }
            warn(&format!("image {name} is not pushed, but its nodes have it: {failure}"));
        }
        Ok((pushes, sent))
    }

    /// Sends the layers of an image, and returns the push that has yet to set its name, and their size.
    async fn upload(
        &self,
        name: &str,
        id: &str,
        project: &ProjectWrite,
        context: &Context,
    ) -> Result<(ImagePush, u64), Failure> {
        let image = save(id, name).await?;
        let platforms = &self.targets.platforms;
        if !platforms.is_empty() && !image.configs.keys().any(|own| platforms.contains(own)) {
            let what = format!(
                "image {name} was built for {}, and the nodes have {}; set platform beside build",
                Vec::from_iter(image.configs.into_keys()).join(", "),
                platforms.join(", ")
            );
            let push = push_command(&self.application.project, name);
            let hint = format!("for nodes that join later: {push}, then orch run without --build");
            return Err(Failure::failed(printable(&what)).hint(hint));
        }
        let push = Push { name, image, project, context };
        let (_, sent) = push.upload_missing().await?;
        Ok((push.request(), sent))
    }
}

/// Runs work that changes no job, until Ctrl-C.
async fn run_step<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let result = tokio::select! {
        result = work => result,
        _ = tokio::signal::ctrl_c() => Err(Failure::new(Exit::INTERRUPTED, "interrupted")),
    };
    result.map_err(|mut failure| {
        failure.message.push_str("; no job was changed");
        failure
    })
}

fn needs_platform(build: &Build, pushed_names: &[String]) -> bool {
    !pushed_names.is_empty() && !build.options.iter().any(|one| one.starts_with("--platform="))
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

/// The platform to build for; none if that is the builder's `own`.
fn node_platform(
    build: &Build,
    platforms: &[String],
    own: Option<String>,
) -> Result<Option<String>, Failure> {
    let all = printable(&platforms.join(", "));
    match (platforms, own.filter(|own| platforms.contains(own))) {
        ([], _) | ([_], Some(_)) => Ok(None),
        ([only], None) => Ok(Some(only.clone())),
        (_, Some(own)) => {
            note(&format!("the nodes have the platforms {all}; the images will run only on {own}"));
            Ok(None)
        }
        (_, None) => Err(Failure::failed(format!(
            "services.{}.build: the nodes have the platforms {all}; choose one with platform \
             beside build",
            build.service
        ))),
    }
}

/// The platform that `docker build` takes by default.
async fn builder_platform() -> Option<String> {
    match variable("DOCKER_DEFAULT_PLATFORM") {
        None => docker(&["version", "--format", "{{.Server.Os}}/{{.Server.Arch}}"]).await,
        chosen => chosen,
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

async fn build(build: &Build, platform: Option<&str>) -> Result<(), BuildError> {
    let mut command = Command::new("docker");
    command.args(["build", "--force-rm"]).args(&build.options);
    command.args(platform.map(|platform| format!("--platform={platform}")));
    // Another builder would keep its result, and leave the names to the previous image.
    if variable("BUILDX_BUILDER").is_some() && variable("DOCKER_BUILDKIT").as_deref() != Some("0") {
        command.arg("--load");
    }
    command.args(build.tags.iter().map(|tag| format!("--tag={tag}")));
    // Standard output is for the result of the run.
    command.stdin(Stdio::null()).stdout(std::io::stderr()).kill_on_drop(true);
    if let Some(text) = &build.dockerfile_inline {
        let file = temporary(text).map_err(BuildError::Dockerfile)?;
        command.arg("--file=-").stdin(file);
    }
    // A log gets the output only of a build that fails.
    let log = (!std::io::stderr().is_terminal()).then(tempfile::tempfile);
    let log = log.transpose().map_err(BuildError::Start)?;
    if let Some(log) = &log {
        let copy = || log.try_clone().map_err(BuildError::Start);
        command.stdout(copy()?).stderr(copy()?);
    }
    let status = command.arg("--").arg(&build.context).status().await.map_err(BuildError::Start)?;
    if status.success() {
        return Ok(());
    }
    if let Some(mut log) = log {
        let _ = log.rewind().and_then(|()| std::io::copy(&mut log, &mut std::io::stderr()));
    }
    Err(BuildError::Failed(status))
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
pub(super) async fn docker(arguments: &[&str]) -> Option<String> {
    let done = Command::new("docker").args(arguments).output().await.ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn images_are_built_for_the_nodes() {
        let build = service(&["app"]);
        let nodes = ["linux/amd64", "linux/arm64"].map(str::to_owned);
        let chosen =
            |count: usize, own: &str| node_platform(&build, &nodes[..count], Some(own.to_owned()));
        assert_eq!(chosen(0, "linux/arm64").unwrap(), None);
        assert_eq!(chosen(1, "linux/amd64").unwrap(), None);
        assert_eq!(chosen(1, "linux/arm64").unwrap().unwrap(), "linux/amd64");
        assert_eq!(chosen(2, "linux/arm64").unwrap(), None);
        let refused = chosen(2, "linux/s390x").unwrap_err();
        assert!(refused.message.contains("choose one with platform"), "{refused}");
    }
}
