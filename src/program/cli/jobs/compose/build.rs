//! Builds the images of services with the local `docker`, and uploads their layers. The names in the
//! cluster change only with the submission of the jobs.
//!
//! Each build gets a tag that nothing else has, and so identifies its result with every builder and
//! image store; what `--iidfile` writes differs between those. Its own names come afterwards: a
//! builder that moves a name deletes the earlier image on containerd's store, and `docker tag` does
//! not.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{IsTerminal as _, Seek as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{ExitStatus, Stdio};

use serde_json::{Map, Value};
use tokio::process::Command;

use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::common::output::format::{bytes, count, printable};
use crate::common::output::note;
use crate::images::push::{Push, save};
use crate::jobfile::compose::{Application, Build, normalize_name};
use crate::jobs::job_file::JobFile;
use crate::model::images::content::push_command;
use crate::model::images::image::normalized;
use crate::model::jobs::dependency::topological_ranks;
use crate::model::projects::policy::images;
use crate::view::images::{ImagePush, ImageTargets};
use crate::view::jobs::job::SubmittedJob;
use crate::view::query::ProjectWrite;

/// Why the build of a service has given no image.
#[derive(Debug, thiserror::Error)]
enum BuildError {
    #[error("can't write the Dockerfile: {0}")]
    Dockerfile(std::io::Error),
    #[error("can't start docker: {0}; install it, or push the image with orch image push")]
    Start(std::io::Error),
    #[error("docker build failed ({0})")]
    Failed(ExitStatus),
    #[error("the engine can't name the image {0}; use a builder that loads images")]
    NotLoaded(String),
}

/// One build for the services whose images are equal.
struct SharedBuild<'a> {
    build: &'a Build,
    services: Vec<&'a str>,
    tags: BTreeSet<&'a str>,
    /// The tag of its result.
    result: String,
}

/// Each after the builds of its contexts, and of the services that it depends on, since it may be
/// built `FROM` their images.
fn shared_builds(application: &Application) -> Vec<SharedBuild<'_>> {
    let ranks = topological_ranks(&application.jobs);
    let ranks = BTreeMap::from_iter(ranks.iter().map(|(id, rank)| (id.name.as_str(), rank)));
    let mut left = Vec::from_iter(&application.builds);
    left.sort_by_key(|build| ranks.get(normalize_name(&build.service).as_str()));
    let mut all = Vec::<SharedBuild<'_>>::new();
    while let Some(next) = left.iter().position(|build| {
        left.iter().all(|other| build.service_contexts.values().all(|it| *it != other.service))
    }) {
        let build = left.remove(next);
        let place = all.iter().position(|known| known.build.is_like(build)).unwrap_or_else(|| {
            let result = format!("orch-build:{:016x}", crate::env::clock::random());
            all.push(SharedBuild { build, services: Vec::new(), tags: BTreeSet::new(), result });
            all.len() - 1
        });
        all[place].services.push(&build.service);
        all[place].tags.extend(build.tags.iter().map(String::as_str));
    }
    all
}

/// Builds the images of an application, and uploads the layers of those that `files` use. Returns
/// the names to set.
pub(super) async fn build_and_upload(
    application: &Application,
    files: &[JobFile],
    targets: &ImageTargets,
    context: &Context,
) -> Result<Vec<ImagePush>, Failure> {
    let builds = shared_builds(application);
    if builds.is_empty() {
        return Ok(Vec::new());
    }
    if let Some(why) = &targets.refusal {
        let what = format!("the images could not be pushed: {why}; nothing was built or changed");
        return Err(Failure::new(Exit::REFUSED, printable(&what))
            .hint("put them into a registry, and leave out --build"));
    }
    let jobs = files.iter().flat_map(|file| &file.jobs);
    let jobs = jobs.filter(|job| job.project == application.project);
    let used = BTreeSet::from_iter(jobs.flat_map(images).map(normalized));
    let began = tokio::time::Instant::now();
    let work = async {
        build_all(&builds, &targets.platforms).await?;
        upload_all(application, &builds, &used, &targets.platforms, context).await
    };
    let result = tokio::select! {
        result = work => result,
        _ = tokio::signal::ctrl_c() => Err(Failure::new(Exit::INTERRUPTED, "interrupted")),
    };
    let results = builds.iter().map(|one| one.result.as_str());
    docker(&Vec::from_iter(["rmi", "--no-prune"].into_iter().chain(results))).await;
    let (pushes, sent) = result.map_err(|mut failure| {
        failure.message.push_str("; no job was changed");
        failure
    })?;
    let services = Vec::from_iter(builds.iter().flat_map(|one| &one.services).copied());
    note(&printable(&format!(
        "built {} for {} in {}s; sent {}",
        count(builds.len() as u64, "image", "images"),
        services.join(", "),
        began.elapsed().as_secs(),
        bytes(sent)
    )));
    Ok(pushes)
}

async fn build_all(builds: &[SharedBuild<'_>], platforms: &[String]) -> Result<(), Failure> {
    let has_platform = |build: &Build| build.options.iter().any(|it| it.starts_with("--platform="));
    let platform = match builds.iter().find(|one| !has_platform(one.build)) {
        Some(first) => node_platform(first.build, platforms, builder_platform().await)?,
        None => None,
    };
    let has_buildx = variable("DOCKER_BUILDKIT").as_deref() != Some("0")
        && docker(&["buildx", "version"]).await.is_some();
    for SharedBuild { build, services, tags, result } in builds {
        if std::io::stderr().is_terminal() {
            note(&printable(&format!("building the image of {}", services.join(", "))));
        }
        let mut command = Command::new("docker");
        // As with Compose, the selected builder builds, and the engine gets the result.
        command.args(if has_buildx {
            &["buildx", "build", "--load"][..]
        } else {
            &["build", "--force-rm"]
        });
        command.arg(format!("--tag={result}"));
        if let (Some(platform), false) = (&platform, has_platform(build)) {
            command.arg(format!("--platform={platform}"));
        }
        for (name, service) in &build.service_contexts {
            let needed = builds.iter().find(|other| other.services.contains(&service.as_str()));
            command.args(
                needed.map(|it| format!("--build-context={name}=docker-image://{}", it.result)),
            );
        }
        let failed =
            |why| Failure::failed(printable(&format!("services.{}.build: {why}", build.service)));
        run_builder(command, build).await.map_err(failed)?;
        for tag in tags {
            let tagged = docker(&["tag", result, tag]).await;
            tagged.ok_or_else(|| failed(BuildError::NotLoaded((*tag).to_owned())))?;
        }
    }
    Ok(())
}

/// Returns the pushes that have yet to set their names, and the bytes that were sent.
async fn upload_all(
    application: &Application,
    builds: &[SharedBuild<'_>],
    used: &BTreeSet<String>,
    platforms: &[String],
    context: &Context,
) -> Result<(Vec<ImagePush>, u64), Failure> {
    let project = &ProjectWrite { project: Some(application.project.to_string()) };
    let mut pushes = BTreeMap::new();
    let mut sent = 0;
    for one in builds {
        let names = &BTreeSet::from_iter(one.tags.iter().map(|tag| normalized(tag))) & used;
        let Some(name) = names.first() else { continue };
        let image = save(&one.result, &one.result).await?;
        if !platforms.is_empty() && !image.configs.keys().any(|own| platforms.contains(own)) {
            let what = format!(
                "image {name} was built for {}, and the nodes have {}; set platform beside build",
                Vec::from_iter(image.configs.into_keys()).join(", "),
                platforms.join(", ")
            );
            let push = push_command(&application.project, name);
            let hint = format!("for nodes that join later: {push}, then orch run without --build");
            return Err(Failure::failed(printable(&what)).hint(hint));
        }
        let push = Push { name, image, project, context };
        sent += push.upload_missing().await?.1;
        let configs = Vec::from_iter(push.request().configs.into_iter().map(without_inline_cache));
        for name in &names {
            pushes.insert(name.clone(), ImagePush { name: name.clone(), configs: configs.clone() });
        }
    }
    Ok((pushes.into_values().collect(), sent))
}

/// `cache_to: type=inline` writes into the config what differs between equal builds, and only a
/// registry's clients read.
fn without_inline_cache(config: String) -> String {
    let mut fields: Map<String, Value> = serde_json::from_str(&config).unwrap_or_default();
    match fields.remove("moby.buildkit.cache.v0") {
        Some(_) => Value::from(fields).to_string(),
        None => config,
    }
}

/// Says that `orch plan` has built nothing.
pub(crate) fn note_unplanned_builds(application: &Application) {
    let services = Vec::from_iter(application.builds.iter().map(|build| build.service.as_str()));
    if !services.is_empty() {
        note(&printable(&format!("not built yet: {}; orch run builds first", services.join(", "))));
    }
    let jobs = Vec::from_iter(application.unbuilt.iter().map(|image| image.job.as_str()));
    if !jobs.is_empty() {
        note(&printable(&format!(
            "not built: {}; new code needs orch run --build",
            jobs.join(", ")
        )));
    }
}

/// Says which services with `build` run an image that was not built now, and from which commit that
/// is. `submitted` are the jobs as the cluster has taken them.
pub(crate) fn note_unbuilt(
    application: &Application,
    targets: &ImageTargets,
    submitted: &[SubmittedJob],
) {
    let tags = application.builds.iter().flat_map(|build| &build.tags);
    let built = BTreeSet::from_iter(tags.map(|tag| normalized(tag)));
    let mut by_origin = BTreeMap::<_, Vec<&str>>::new();
    let mut is_new = false;
    for image in application.unbuilt.iter().filter(|it| !built.contains(&normalized(&it.name))) {
        let name = normalized(&image.name);
        let origin = match targets.commits.get(&name) {
            Some(commit) => format!("the image of {commit}"),
            None if targets.names.contains(&name) => {
                "a pushed image of an unknown commit".to_owned()
            }
            None if image.is_named => "the image of a registry or a node".to_owned(),
            None => "a node's own image".to_owned(),
        };
        by_origin.entry(origin).or_default().push(&image.job);
        let mut own = submitted.iter().filter(|job| job.job == image.job);
        is_new |= own.any(|job| {
            job.version == 1 && job.changed
                || !job.image_changes.is_empty()
                || job.changes.iter().any(|change| change.field == "image")
        });
    }
    if by_origin.is_empty() {
        return;
    }
    let parts = by_origin.iter().map(|(origin, jobs)| format!("{origin} for {}", jobs.join(", ")));
    let head = if is_new { "not built" } else { "no new code" };
    let remedy = match &targets.refusal {
        None => "to build this checkout: orch run --build".to_owned(),
        Some(why) => format!("no build could be pushed: {why}"),
    };
    note(&printable(&format!("{head}: {}; {remedy}", Vec::from_iter(parts).join("; "))));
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

async fn run_builder(mut command: Command, build: &Build) -> Result<(), BuildError> {
    command.args(&build.options);
    // An attestation has a time, so that an unchanged build would get another ID.
    command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
    command.envs(build.variables.iter().map(|(name, value)| (name, OsStr::from_bytes(&value.0))));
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

/// The output of a command that has succeeded.
async fn docker(arguments: &[&str]) -> Option<String> {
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
            service_contexts: BTreeMap::new(),
            variables: BTreeMap::new(),
        }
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
