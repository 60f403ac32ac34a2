//! Finds volumes and networks that Compose applications share only because they are in one project.

use std::collections::BTreeMap;

use super::repository::CommitContents;
use crate::model::directory_volume::Directory;
use crate::model::job::JobSpec;
use crate::model::source::ItemKey;
use crate::state::State;
use crate::state::sources::{ItemContent, WriteAction};

pub(super) struct Collision {
    /// A job that has it.
    pub(super) key: ItemKey,
    pub(super) message: String,
    /// All its applications have it already, and may depend on that.
    pub(super) is_applied: bool,
}

/// Those without a `name` of their own, and not `external`.
fn default_names(spec: &JobSpec) -> Vec<String> {
    let mut names = Vec::new();
    let prefix = format!("{}_", spec.project);
    for task in &spec.tasks {
        for mount in &task.volumes {
            let is_external =
                task.options.mounts.get(&mount.target).is_some_and(|how| how.external);
            if is_external {
                continue;
            }
            let volume = task.volume_of(mount, None);
            if let Some(found) = volume.as_ref().and_then(|id| Directory::of_volume(&id.name)) {
                // A directory shares its volume with those below it.
                let top = found.path.split('/').find(|part| *part != "..").unwrap_or_default();
                names.push(format!("volume of the directory {top} of {}", found.application));
            }
            names.extend(
                volume.and_then(|id| Some(format!("volume {}", id.name.strip_prefix(&prefix)?))),
            );
        }
        let own = task.options.networks.iter();
        let own = own.filter(|(_, network)| network.name.is_none() && network.external.is_none());
        names.extend(own.map(|(key, _)| format!("network {key}")));
    }
    names
}

pub(super) fn find(state: &State, contents: &CommitContents) -> Vec<Collision> {
    // For each name, its applications: a job of each, and whether one has it already.
    let mut users = BTreeMap::<String, BTreeMap<&str, (&ItemKey, bool)>>::new();
    for write in &contents.wanted {
        let WriteAction::Put(ItemContent::Job(spec)) = &write.action else { continue };
        let Some(file) = contents.applications.get(&spec.name) else { continue };
        let stored = state.job(&spec.id()).map(|job| default_names(job.spec())).unwrap_or_default();
        for name in default_names(spec) {
            let has = stored.contains(&name);
            users.entry(name).or_default().entry(file).or_insert((&write.key, false)).1 |= has;
        }
    }
    let shared = users.into_iter().rev().filter(|(_, applications)| applications.len() > 1);
    let collisions = shared.filter_map(|(name, applications)| {
        let files = Vec::from_iter(applications.keys().copied().take(3)).join(" and ");
        let (key, is_applied) = *applications.values().min_by_key(|(_, has)| *has)?;
        let message = format!(
            "{files} share the {name}; rename it in one, give it the same name: in both to share \
             it, or use a source with --separate"
        );
        Some(Collision { key: key.clone(), message, is_applied })
    });
    collisions.collect()
}
