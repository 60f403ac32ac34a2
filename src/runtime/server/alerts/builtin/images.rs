//! Rules on the copies of pushed images. A lost image that only older versions need is a warning.

use super::condition::{Condition, RuleInput};
use crate::artifacts::ImageCopies;
use crate::model::name::ProjectName;
use crate::model::pushed_image::BlobDigest;

/// An image by project and config digest.
type LocatedImage = (ProjectName, BlobDigest, ImageCopies);

pub(super) fn lost(input: &RuleInput, all: &[LocatedImage]) -> Vec<Condition> {
    let condition = |(project, config, copies): &LocatedImage| {
        if copies.found > 0 || !is_current(input, project, config) {
            return None;
        }
        let action = "Push it again; until then its tasks start only on nodes that have it";
        let condition = describe(input, project, config, "is on no server", action)?;
        // A server that does not answer neither proves a loss, nor ends one.
        (copies.unreachable == 0 || input.is_firing(&condition)).then_some(condition)
    };
    all.iter().filter_map(condition).collect()
}

pub(super) fn too_few_copies(input: &RuleInput, all: &[LocatedImage]) -> Vec<Condition> {
    let condition = |(project, config, copies): &LocatedImage| {
        if copies.found >= copies.wanted {
            return None;
        }
        let repair = "Check the servers and their disks, or push it again";
        let (problem, action) = match (copies.found, copies.unreachable) {
            (0, 0) if is_current(input, project, config) => return None,
            // It expires by itself.
            (0, 0) if input.state.image_users(project, config).is_empty() => return None,
            (0, 0) => ("is on no server", "Push it again before a rollback to its versions"),
            (0, _) => ("is on no server that answers", repair),
            (_, 0) => ("is on only one server", repair),
            _ => ("is on only one server that answers", repair),
        };
        describe(input, project, config, problem, action)
    };
    all.iter().filter_map(condition).collect()
}

/// Whether a name stands for an image, or the current version of a job needs it.
fn is_current(input: &RuleInput, project: &ProjectName, config: &BlobDigest) -> bool {
    let Some(images) = input.state.pushed_images().project(project) else { return false };
    images.names.values().any(|name| name.image.0.values().any(|digest| digest == config))
        || input.state.image_users(project, config).iter().any(|(_, is_current)| *is_current)
}

/// None if the image no longer exists.
fn describe(
    input: &RuleInput,
    project: &ProjectName,
    config: &BlobDigest,
    problem: &str,
    action: &str,
) -> Option<Condition> {
    let name = &input.state.pushed_images().project(project)?.images.get(config)?.name;
    let digest = config.short();
    Some(Condition::of_project(project).with("image", name).with("digest", &digest).describe(
        &format!("image {name} ({digest}) of project {project} {problem}"),
        action,
        &format!("orch image ls --project {project}"),
    ))
}
