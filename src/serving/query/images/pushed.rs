//! Describes the pushed images of a project, and the nodes that can run them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::model::images::pushed::{BlobDigest, PushedImage, repair_advice};
use crate::model::jobs::job::{JobSpec, TaskSpec};
use crate::model::name::{JobId, ProjectName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::projects::policy;
use crate::server::ImageCopies;
use crate::servers::restore::first_names;
use crate::state::images::ImagePin;
use crate::state::{Job, ProjectImages, State};
use crate::view::images::ImageView;

/// Identifies a row of the list of images.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ImageKey {
    pub project: ProjectName,
    pub name: String,
    /// None if the name has expired.
    pub config: Option<BlobDigest>,
}

/// Each image under each name that stands for it, or else under its last one; and the expired names.
pub fn keys(project: &ProjectName, images: &ProjectImages) -> BTreeSet<ImageKey> {
    let key = |name: &str, config| ImageKey { project: project.clone(), name: name.into(), config };
    let mut keys = BTreeSet::new();
    let mut named = BTreeSet::new();
    for (name, known) in &images.names {
        if known.image.0.is_empty() {
            keys.insert(key(name, None));
        }
        for config in known.image.0.values() {
            named.insert(config);
            keys.insert(key(name, Some(*config)));
        }
    }
    let unnamed = images.images.iter().filter(|(config, _)| !named.contains(config));
    keys.extend(unnamed.map(|(config, image)| key(&image.name, Some(*config))));
    keys
}

/// The rows of those of the keys that are in a project. An image that `copies` lacks has an unknown
/// number of them.
pub fn rows(
    state: &State,
    project: &ProjectName,
    keys: &[ImageKey],
    copies: &BTreeMap<BlobDigest, ImageCopies>,
    may_read: &dyn Fn(&JobId) -> bool,
) -> Vec<ImageView> {
    let Some(images) = state.pushed_images().project(project) else { return Vec::new() };
    let users = state.users_by_image(project);
    let rows = keys.iter().filter(|key| key.project == *project).filter_map(|key| {
        let jobs = key.config.and_then(|config| users.get(&config)).into_iter().flatten();
        let jobs = jobs.filter(|(job, _)| may_read(job)).map(|(job, _)| job.name.to_string());
        row(images, key, key.config.and_then(|config| copies.get(&config)), jobs.collect())
    });
    rows.collect()
}

fn row(
    images: &ProjectImages,
    key: &ImageKey,
    copies: Option<&ImageCopies>,
    jobs: Vec<String>,
) -> Option<ImageView> {
    let ImageKey { project, name, config } = key;
    let named = images.names.get(name);
    let Some(config) = config else {
        return Some(ImageView {
            project: project.to_string(),
            name: name.clone(),
            digest: String::new(),
            platform: String::new(),
            bytes: 0,
            pushed_at: named?.pushed_at.into(),
            is_current: false,
            jobs,
            copies: 0,
            copies_wanted: 0,
            problem: Some(format!(
                "has expired or was removed; push it again: orch image push {name} --project \
                 {project}"
            )),
        });
    };
    let image = images.images.get(config)?;
    let current = named.filter(|named| named.image.contains(config));
    let blobs = BTreeSet::from_iter(image.manifest.layers.iter().chain([config]));
    Some(ImageView {
        project: project.to_string(),
        name: name.clone(),
        digest: config.to_string(),
        platform: image.manifest.platform.clone(),
        bytes: blobs.into_iter().filter_map(|one| Some(images.blobs.get(one)?.bytes)).sum(),
        pushed_at: current.map_or(image.pushed_at, |named| named.pushed_at).into(),
        is_current: current.is_some(),
        jobs,
        copies: copies.map_or(0, |copies| copies.found as u64),
        copies_wanted: copies.map_or(0, |copies| copies.wanted as u64),
        problem: problem(copies, &repair_advice(project, name)),
    })
}

fn problem(copies: Option<&ImageCopies>, push: &str) -> Option<String> {
    let Some(ImageCopies { found, wanted, unreachable }) = copies else {
        return Some("has an unknown number of copies; check again".to_owned());
    };
    match (found, unreachable) {
        _ if found >= wanted => None,
        (0, 0) => Some(format!("is on no server; {push}")),
        (_, 0) => Some(format!("is on {found} of {wanted} servers; if that lasts, {push}")),
        _ => Some(format!(
            "is on {found} of {wanted} servers, and {unreachable} did not answer; see: orch server ls"
        )),
    }
}

/// The digest of the config for each platform.
pub fn digests(image: &PushedImage) -> BTreeMap<String, String> {
    image.0.iter().map(|(platform, config)| (platform.clone(), config.to_string())).collect()
}

/// The warning for a job whose current version lacks what one of its names now stands for.
pub fn outdated_warning(state: &State, job: &Job) -> Option<String> {
    let spec = job.spec();
    if !job.active() || spec.workflow.is_some() {
        return None;
    }
    let (name, _) = spec.tasks.iter().filter_map(TaskSpec::image).find(|(name, _)| {
        let named = state.pushed_images().named(&spec.project, name);
        named.is_some() && named != job.pin(name).and_then(ImagePin::pushed)
    })?;
    let named = state.pushed_images().named(&spec.project, name)?;
    Some(match reverted_push(job, name, named) {
        Some(what) => format!("{what}; this version does not have it"),
        None => format!(
            "image {name}: this version does not have the one that was pushed last; to run that: \
             orch restart {}",
            spec.id()
        ),
    })
}

/// Says so if a job has gone back from the image that a name stands for.
pub fn reverted_push(job: &Job, name: &str, named: &PushedImage) -> Option<String> {
    let last = job.reverted_from(name, named)?;
    let has_worked = last.was_healthy || last.had_completed;
    let what = if has_worked { "was rolled back from" } else { "failed as" };
    Some(format!("image {name}: the last push ({}) {what} version {}", named.short(), last.version))
}

/// The warning for a push that returns a normalized name to an earlier image.
pub fn earlier_image_warning(
    images: &ProjectImages,
    name: &str,
    image: &PushedImage,
) -> Option<String> {
    let before = &images.name(name)?.image;
    let had_name =
        |config: &BlobDigest| images.images.get(config).is_some_and(|known| known.name == name);
    (!before.0.is_empty() && before != image && image.0.values().all(had_name)).then(|| {
        format!(
            "{name} moves back from {} to {}, which was pushed earlier; the next orch run deploys \
             that, unless you push the other one again",
            before.short(),
            image.short()
        )
    })
}

/// Says which names of a submitted job stand for pushed images, unless the submitter has chosen the
/// image. A push is only checked against the jobs of its time, so a name is mentioned if the job
/// first takes it, or gains access.
pub fn first_use_warnings(
    state: &State,
    spec: &JobSpec,
    is_chosen: &dyn Fn(&str) -> bool,
) -> Vec<String> {
    let project = &spec.project;
    let Some(pushed) = state.pushed_images().project(project) else { return Vec::new() };
    let id = spec.id();
    let before = state.job(&id).filter(|job| !job.purged && !gains_access(state, job.spec(), spec));
    let mut warnings = Vec::new();
    for name in policy::images(spec) {
        let Some(named) = pushed.name(name) else { continue };
        let is_known = before.is_some_and(|job| match job.spec().workflow {
            Some(_) => policy::images(job.spec()).contains(name),
            None => job.pin(name).and_then(ImagePin::pushed).is_some(),
        });
        if !is_known && !is_chosen(name) && !named.image.0.is_empty() {
            warnings.push(format!(
                "job {id}: image {name} is the one that was pushed to its project ({}), not a \
                 registry's; see: orch image ls --project {project}",
                named.image.short()
            ));
        }
    }
    warnings
}

/// Whether a job gets powers, secrets or an identity that it did not have.
fn gains_access(state: &State, before: &JobSpec, after: &JobSpec) -> bool {
    let powers = BTreeSet::from_iter(state.powers(before));
    let secrets = BTreeSet::from_iter(before.secrets());
    state.powers_of_new(after).iter().any(|power| !power.is_covered_by(&powers))
        || after.secrets().any(|name| !secrets.contains(name))
        || (after.has_identity() && !before.has_identity())
}

/// The ready nodes that have an engine.
pub fn engine_nodes(state: &State) -> impl Iterator<Item = &Node> {
    let nodes = state.nodes().map(|node| &**node);
    nodes.filter(|node| node.state == NodeState::Ready && node.spec.runtimes.contains("docker"))
}

/// The platforms of the nodes that have an engine.
pub fn platforms(state: &State) -> BTreeSet<String> {
    engine_nodes(state).filter_map(|node| node.platform()).collect()
}

/// The warnings for a push.
pub fn warnings(state: &State, image: &PushedImage) -> Vec<String> {
    let mut lacking = platforms(state);
    lacking.retain(|platform| !image.0.contains_key(platform));
    let other_platforms = first_names(lacking.iter()).map(|platforms| {
        format!(
            "nodes of {platforms} can't run this image; to use them, build it for their platform"
        )
    });
    other_platforms.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_only_called_lost_if_all_servers_have_answered() {
        let said = |found, unreachable| {
            problem(Some(&ImageCopies { found, wanted: 2, unreachable }), "push")
                .unwrap_or_default()
        };
        assert_eq!(said(2, 1), "");
        assert_eq!(said(0, 0), "is on no server; push");
        assert_eq!(said(1, 0), "is on 1 of 2 servers; if that lasts, push");
        assert!(said(0, 1).contains("1 did not answer"));
        assert!(problem(None, "push").is_some());
    }
}
