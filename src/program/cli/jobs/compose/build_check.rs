//! `orch run --build` without a push: checks that the nodes run the images that were just built.
//!
//! The plan lists each node's image before anything is changed. Servers of release 0.4.0 don't, and
//! replicas can be placed elsewhere, so the pins of the jobs are compared too once they are up.

use std::collections::BTreeSet;

use serde_json::Value;

use super::build::docker;
use super::{keeps_replicas, plan_of};
use crate::context::Context;
use crate::failure::Failure;
use crate::jobs::job_file::JobFile;
use crate::jobs::release::submit::{Submission, merged};
use crate::model::image::{normalized, short};
use crate::model::image_content::{ImageContent, push_command};
use crate::model::name::JobId;
use crate::model::policy::images;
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

/// Why a job may not run a built image.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Mismatch {
    #[error("{node} would get a replica, but {problem}")]
    Unavailable { node: String, problem: String },
    #[error("{node} would run another image, {hash}")]
    Other { node: String, hash: String },
    /// Only the ID is known, which differs between image stores.
    #[error("{subject} {hash}, which is not known to be the same image")]
    Unconfirmed { subject: String, hash: String },
}

fn unconfirmed(subject: &str, hash: &str) -> Mismatch {
    Mismatch::Unconfirmed { subject: subject.to_owned(), hash: short(hash).to_owned() }
}

/// Fails if a node would run another image than the local engine has under one of these normalized
/// names, or if its answer leaves that open.
pub(super) async fn check_builds(
    names: &BTreeSet<String>,
    submission: Submission<'_>,
    context: &Context,
) -> Result<BuiltImages, Failure> {
    let mut built = Vec::new();
    for spec in submission.files.iter().flat_map(|file| &file.jobs) {
        for name in images(spec).into_iter().filter(|name| names.contains(&normalized(name))) {
            built.push(BuiltImage::new(spec.id(), name, &inspect(name).await?));
        }
    }
    if built.is_empty() {
        return Ok(BuiltImages::default());
    }
    let plans = submission.plan(context).await?.jobs;
    let mut unblocked = None;
    for image in &mut built {
        let Some(plan) = plan_of(&plans, &image.job) else { continue };
        let mut checked = image.check_nodes(plan);
        if checked.is_ok() && !image.is_on_nodes {
            if unblocked.is_none() {
                unblocked = Some(plan_without_dependencies(submission, context).await);
            }
            if let Some(later) = plan_of(unblocked.as_deref().unwrap_or_default(), &image.job) {
                checked = image.check_nodes(later);
            }
        }
        if checked.is_ok() && !image.is_on_nodes {
            checked = match image.change_in(plan) {
                Some(hash) if !image.is_known_as(hash) => {
                    Err(unconfirmed("the job would run", hash))
                }
                None if keeps_replicas(plan) => {
                    image.check_pins(&fetch(&image.job, context).await?.images).map(drop)
                }
                _ => Ok(()),
            };
        }
        checked.map_err(|why| image.failure(&why, UNCHANGED))?;
    }
    Ok(BuiltImages(built))
}

/// A plan completes no batch job, and so has no nodes for the jobs that wait for one. This one has;
/// it is empty if it is refused.
async fn plan_without_dependencies(submission: Submission<'_>, context: &Context) -> Vec<JobPlan> {
    let mut files: Vec<JobFile> = submission.files.to_vec();
    let jobs = files.iter_mut().flat_map(|file| &mut file.jobs);
    let removed: usize = jobs.map(|job| std::mem::take(&mut job.depends_on).len()).sum();
    if removed == 0 {
        return Vec::new();
    }
    let files = &[merged(files)];
    let trial = Submission { files, atomic: false, if_version: None, ..submission };
    trial.plan(context).await.map(|plan| plan.jobs).unwrap_or_default()
}

impl BuiltImages {
    /// Whether a plan has listed the nodes of each job, and all have its images.
    pub(super) fn are_on_nodes(&self) -> bool {
        self.0.iter().all(|image| image.is_on_nodes)
    }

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

/// The local engine's description of an image.
async fn inspect(name: &str) -> Result<Value, Failure> {
    let text = docker(&["image", "inspect", "--format", "{{json .}}", name]).await;
    text.and_then(|text| serde_json::from_str(&text).ok()).ok_or_else(|| {
        let what = format!("image {name} is not in the local engine after its build");
        Failure::failed(printable(&format!("{what}; {UNCHANGED}")))
            .hint("a builder that loads its images, for example: docker buildx use default")
    })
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
    fn check_nodes(&mut self, plan: &JobPlan) -> Result<(), Mismatch> {
        for row in &plan.images {
            if row.name != self.name {
                continue;
            }
            let node = row.node.clone();
            if let Some(problem) = &row.problem {
                return Err(Mismatch::Unavailable { node, problem: problem.clone() });
            }
            let hashes = Vec::from_iter(row.id.iter().chain(&row.digest).map(|hash| short(hash)));
            let shown = hashes.first().copied().unwrap_or_default();
            match (&row.fingerprint, &self.fingerprint) {
                _ if hashes.iter().any(|hash| self.is_known_as(hash)) => {}
                (Some(theirs), Some(own)) if theirs == own => {}
                (Some(_), Some(_)) => {
                    return Err(Mismatch::Other { node, hash: shown.to_owned() });
                }
                _ => return Err(unconfirmed(&format!("{node} would run"), shown)),
            }
            self.hashes.extend(hashes.into_iter().map(str::to_owned));
            self.is_on_nodes = true;
        }
        Ok(())
    }

    /// The image that the name has changed to on the job's nodes.
    fn change_in<'p>(&self, plan: &'p JobPlan) -> Option<&'p str> {
        let field = format!("image {}", self.name);
        let change = plan.changes.iter().find(|change| change.field == field)?;
        change.after.as_ref()?.as_str()?.split(' ').next()
    }

    /// Compares the pin of the name; returns whether there is one.
    fn check_pins(&self, pins: &[PinnedImage]) -> Result<bool, Mismatch> {
        let Some(pin) = pins.iter().find(|pin| pin.name == self.name) else { return Ok(false) };
        let mut hashes = pin.digest.iter().chain(&pin.local_ids).chain(pin.pushed.values());
        match hashes.find(|hash| !self.is_known_as(hash)) {
            Some(hash) => Err(unconfirmed("the job runs", hash)),
            None => Ok(true),
        }
    }

    fn failure(&self, problem: &Mismatch, result: &str) -> Failure {
        let Self { job, name, id, .. } = self;
        let what = format!("job {job}: image {name} was built as {id}; {problem}; {result}");
        Failure::failed(printable(&what)).hint(printable(&format!(
            "{}, or copy it with docker save and docker load; then orch run without --build",
            push_command(&job.project, name)
        )))
    }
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
            assert_eq!(image.check_nodes(&plan("images", row.clone())).is_ok(), passes, "{row}");
            if passes {
                assert_eq!(image.check_pins(&pins(row["id"].as_str().unwrap())), Ok(true));
            }
        }
    }

    #[test]
    fn an_older_server_is_checked_by_its_changes_and_pins() {
        let change =
            |field: &str, id: &str| plan("changes", json!({ "field": field, "after": id }));
        let image = built();
        assert_eq!(image.change_in(&change("image shop/app", "bb")), Some("bb"));
        // A changed task resolves its name again, also if the server has asked no node.
        let update = change("secrets", "a");
        assert_eq!(image.change_in(&update), None);
        assert!(!keeps_replicas(&update));
        assert!(keeps_replicas(&JobPlan { in_place: true, ..update }));
        assert!(image.check_pins(&pins("sha256:bb")).is_err());
        assert_eq!(image.check_pins(&pins("sha256:aa")), Ok(true));
        assert_eq!(image.check_pins(&[]), Ok(false));
    }
}
