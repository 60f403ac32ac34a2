//! `orch run --build` without a push: checks that the nodes run the images that were just built.
//!
//! The plan lists each node's image before anything is changed. Servers of release 0.4.0 don't, and
//! replicas can be placed elsewhere, so the pins of the jobs are compared too once they are up.

use std::collections::BTreeSet;

use serde_json::Value;
use tokio::process::Command;

use crate::context::Context;
use crate::failure::Failure;
use crate::jobfile::compose::{Build, normalize_name};
use crate::jobs::release::submit::Submission;
use crate::model::image::{normalized, short};
use crate::model::image_content::{ImageContent, push_command};
use crate::model::job::JobSpec;
use crate::model::name::JobId;
use crate::observe::status::fetch;
use crate::output::format::printable;
use crate::output::warn;
use crate::view::job::PinnedImage;
use crate::view::plan::JobPlan;

const UNCHANGED: &str = "no job was changed";

/// The built images that jobs have to run.
#[derive(Default)]
pub(crate) struct BuiltImages(Vec<BuiltImage>);

/// A built image, as one job names it.
struct BuiltImage {
    job: JobId,
    name: String,
    /// Its ID in the local engine, shortened like the next.
    id: String,
    /// The IDs and digests that are known to stand for it.
    hashes: BTreeSet<String>,
    fingerprint: Option<String>,
    /// The plan has listed the job's nodes, and all have the image.
    is_on_nodes: bool,
}

/// Fails if a node would run another image than a built one, or if its answer leaves that open.
pub(super) async fn check_builds(
    builds: &[&Build],
    submission: Submission<'_>,
    context: &Context,
) -> Result<BuiltImages, Failure> {
    let mut images = Vec::new();
    for build in builds {
        let Some(tag) = build.tags.first() else { continue };
        let found = inspect(tag).await.ok_or_else(|| {
            let what = format!("image {tag} is not in the local engine after its build");
            Failure::failed(printable(&format!("{what}; {UNCHANGED}")))
                .hint("a builder that loads its images, for example: docker buildx use default")
        })?;
        for spec in submission.files.iter().flat_map(|file| &file.jobs) {
            for name in names_in(spec, build) {
                images.push(BuiltImage::new(spec.id(), name, &found));
            }
        }
    }
    if images.is_empty() {
        return Ok(BuiltImages::default());
    }
    let plans = submission.plan(context).await?.jobs;
    for image in &mut images {
        let id = image.job.clone();
        let is_own =
            |plan: &&JobPlan| plan.project == id.project.as_str() && plan.job == id.name.as_str();
        let Some(plan) = plans.iter().find(is_own) else { continue };
        let mut checked = image.check_plan(plan);
        if checked.is_ok() && !image.is_on_nodes && image.is_kept_by(plan) {
            checked = image.check_pins(&fetch(&id, context).await?.images).map(drop);
        }
        checked.map_err(|problem| image.failure(&problem, UNCHANGED))?;
    }
    Ok(BuiltImages(images))
}

impl BuiltImages {
    /// Compares the pins of the jobs if they are up, and warns of images that were never checked.
    pub(crate) async fn confirm(&self, is_up: bool, context: &Context) -> Result<(), Failure> {
        for image in &self.0 {
            let BuiltImage { job, name, id, .. } = image;
            let mut is_checked = image.is_on_nodes;
            if is_up {
                let pins = fetch(job, context).await?.images;
                let checked = image.check_pins(&pins);
                is_checked |=
                    checked.map_err(|why| image.failure(&why, "the job is up with it"))?;
            }
            if !is_checked {
                warn(&printable(&format!(
                    "job {job}: can't check whether its nodes have the image {name} that was just \
                     built; compare {id} with: orch status {job}"
                )));
            }
        }
        Ok(())
    }
}

/// The names by which a job runs the image of a build.
fn names_in<'a>(spec: &'a JobSpec, build: &'a Build) -> BTreeSet<&'a str> {
    let is_built = |name: &str| build.tags.iter().any(|tag| normalized(tag) == normalized(name));
    let all = spec.tasks.iter().filter_map(|task| Some(task.image()?.0));
    let mut names: BTreeSet<&str> = all.filter(|name| is_built(name)).collect();
    // A scheduled service has its task in a step.
    if names.is_empty() && spec.name.as_str() == normalize_name(&build.service).as_str() {
        names.extend(build.tags.first().map(String::as_str));
    }
    names
}

async fn inspect(tag: &str) -> Option<Value> {
    let arguments = ["image", "inspect", "--format", "{{json .}}", tag];
    let done = Command::new("docker").args(arguments).output().await.ok()?;
    serde_json::from_slice(&done.stdout).ok().filter(|_| done.status.success())
}

impl BuiltImage {
    /// `found` is the engine's description of the image.
    fn new(job: JobId, name: &str, found: &Value) -> Self {
        let id = short(found["Id"].as_str().unwrap_or_default()).to_owned();
        let digests = found["RepoDigests"].as_array().into_iter().flatten();
        let digests = digests.filter_map(Value::as_str).map(|digest| short(digest).to_owned());
        let hashes = digests.chain([id.clone()]).collect();
        let fingerprint = ImageContent::of_inspection(found).map(|content| content.fingerprint);
        Self { job, name: name.to_owned(), id, hashes, fingerprint, is_on_nodes: false }
    }

    fn is_known_as(&self, hash: &str) -> bool {
        self.hashes.contains(short(hash))
    }

    /// Compares the images that a plan lists, and records their IDs.
    fn check_plan(&mut self, plan: &JobPlan) -> Result<(), String> {
        for row in &plan.images {
            if row.name != self.name {
                continue;
            }
            let node = &row.node;
            if let Some(problem) = &row.problem {
                return Err(format!("{node} would get a replica, but {problem}"));
            }
            let hashes = Vec::from_iter(row.id.iter().chain(&row.digest).map(|hash| short(hash)));
            let shown = hashes.first().copied().unwrap_or_default();
            match (&row.fingerprint, &self.fingerprint) {
                _ if hashes.iter().any(|hash| self.is_known_as(hash)) => {}
                (Some(theirs), Some(own)) if theirs == own => {}
                (Some(_), Some(_)) => {
                    return Err(format!("{node} would run another image, {shown}"));
                }
                _ => return Err(unconfirmed(&format!("{node} would run"), shown)),
            }
            self.hashes.extend(hashes.into_iter().map(str::to_owned));
            self.is_on_nodes = true;
        }
        match self.change_in(plan) {
            Some(hash) if !self.is_on_nodes && !self.is_known_as(hash) => {
                Err(unconfirmed("the job would run", hash))
            }
            _ => Ok(()),
        }
    }

    /// The image that the name has changed to on the job's nodes.
    fn change_in<'p>(&self, plan: &'p JobPlan) -> Option<&'p str> {
        let field = format!("image {}", self.name);
        let change = plan.changes.iter().find(|change| change.field == field)?;
        change.after.as_ref()?.as_str()?.split(' ').next()
    }

    /// Whether the job is active, and the name still stands for the image that it runs.
    fn is_kept_by(&self, plan: &JobPlan) -> bool {
        matches!(plan.action.as_str(), "none" | "update") && self.change_in(plan).is_none()
    }

    /// Compares the pin of the name; returns whether there is one.
    fn check_pins(&self, pins: &[PinnedImage]) -> Result<bool, String> {
        let Some(pin) = pins.iter().find(|pin| pin.name == self.name) else { return Ok(false) };
        let mut hashes = Vec::from_iter(pin.digest.iter().chain(&pin.local_ids));
        // Only one of the platforms was built here.
        if !pin.pushed.values().any(|hash| self.is_known_as(hash)) {
            hashes.extend(pin.pushed.values());
        }
        match hashes.into_iter().find(|hash| !self.is_known_as(hash)) {
            Some(hash) => Err(unconfirmed("the job runs", short(hash))),
            None => Ok(true),
        }
    }

    fn failure(&self, problem: &str, result: &str) -> Failure {
        let Self { job, name, id, .. } = self;
        let what = format!("job {job}: image {name} was built as {id}; {problem}; {result}");
        Failure::failed(printable(&what)).hint(printable(&format!(
            "{}, or copy it with docker save and docker load; then orch run without --build",
            push_command(&job.project, name)
        )))
    }
}

/// The problem with an image of which only the ID is known, which differs between image stores.
fn unconfirmed(subject: &str, hash: &str) -> String {
    format!("{subject} {hash}, which is not known to be the same image")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn built() -> BuiltImage {
        let found = json!({
            "Id": "sha256:aa", "RepoDigests": ["shop/app@sha256:dd"], "Os": "linux",
            "Architecture": "amd64", "RootFS": { "Layers": ["sha256:1"] }, "Config": {},
        });
        BuiltImage::new("app".parse().unwrap(), "shop/app", &found)
    }

    fn plan(key: &str, row: Value) -> JobPlan {
        let mut plan = json!({
            "project": "default", "job": "app", "type": "service", "action": "update",
            "version_now": 1, "version_then": 2, "in_place": false, "changes": [],
            "placements": [], "stops": [], "warnings": [],
        });
        plan[key] = json!([row]);
        serde_json::from_value(plan).unwrap()
    }

    fn pins(id: &str) -> Vec<PinnedImage> {
        let pin = json!([{ "name": "shop/app", "local_ids": [id], "checked": false }]);
        serde_json::from_value(pin).unwrap()
    }

    #[test]
    fn a_node_passes_only_with_the_same_id_digest_or_content() {
        for (mut row, passes) in [
            (json!({ "id": "sha256:aa" }), true),
            (json!({ "id": "sha256:bb", "digest": "sha256:dd" }), true),
            (json!({ "id": "sha256:bb", "fingerprint": built().fingerprint }), true),
            (json!({ "id": "sha256:bb", "fingerprint": "other" }), false),
            (json!({ "id": "sha256:bb" }), false),
            (json!({ "problem": "timed out" }), false),
        ] {
            row["name"] = json!("shop/app");
            row["node"] = json!("n1");
            let mut image = built();
            assert_eq!(image.check_plan(&plan("images", row.clone())).is_ok(), passes, "{row}");
            if passes {
                assert_eq!(image.check_pins(&pins(row["id"].as_str().unwrap())), Ok(true));
            }
        }
    }

    #[test]
    fn an_older_server_is_checked_by_its_changes_and_pins() {
        let change =
            |field: &str, id: &str| plan("changes", json!({ "field": field, "after": id }));
        let mut image = built();
        assert!(image.check_plan(&change("image shop/app", "bb")).is_err());
        assert!(image.check_plan(&change("image shop/app", "aa")).is_ok());
        assert!(!image.is_on_nodes);
        assert!(!image.is_kept_by(&change("image shop/app", "aa")));
        assert!(image.is_kept_by(&change("replicas", "2")));
        assert!(image.check_pins(&pins("sha256:bb")).is_err());
        assert_eq!(image.check_pins(&pins("sha256:aa")), Ok(true));
        assert_eq!(image.check_pins(&[]), Ok(false));
    }
}
