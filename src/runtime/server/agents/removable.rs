//! Decides which of an agent's images and anonymous volumes the cluster no longer needs. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::images::image::normalized;
use crate::model::images::pushed_tag;
use crate::model::name::AllocId;
use crate::rpc::v1;
use crate::state::State;
use crate::state::volumes::PurgedVolume;

/// The images that no kept version or active run uses, and the volumes of purged jobs.
pub(crate) fn select(state: &State, request: v1::RemovableRequest) -> v1::RemovableReply {
    let purged = |how: PurgedVolume| {
        let all = request.volumes.iter().filter(|volume| {
            let purged = |job| state.purged_volume(&job, AllocId(volume.alloc), &volume.target);
            volume.job.parse().ok().and_then(purged) == Some(how)
        });
        all.map(|volume| volume.name.clone()).collect()
    };
    let used = if request.images.is_empty() { BTreeSet::new() } else { used_images(state) };
    let names = request.images.iter().flat_map(|image| &image.names);
    let mut users = BTreeMap::new();
    for (project, _) in names.filter_map(|name| pushed_tag::parse(name)) {
        users.entry(project).or_insert_with_key(|project| state.users_by_image(project));
    }
    let is_used = |name: &String| {
        if let Some((project, config)) = pushed_tag::parse(name) {
            return users.get(&project).is_some_and(|users| users.contains_key(&config));
        }
        let digest = name.split_once('@').map(|(_, digest)| digest);
        used.contains(&normalized(name)) || digest.is_some_and(|digest| used.contains(digest))
    };
    let is_unused =
        |image: &v1::PulledImage| !used.contains(&image.id) && !image.names.iter().any(is_used);
    v1::RemovableReply {
        volumes: purged(PurgedVolume::Remove),
        volumes_unless_written: purged(PurgedVolume::RemoveUnlessWritten),
        images: request.images.into_iter().filter(is_unused).map(|image| image.id).collect(),
    }
}

/// Normalized names, IDs and digests.
fn used_images(state: &State) -> BTreeSet<String> {
    let versions = state.jobs().flat_map(|(_, job)| &job.versions).map(|known| &known.spec);
    let steps = state.allocs().filter(|alloc| !alloc.ended()).flat_map(|alloc| &alloc.own_spec);
    let tasks = versions.chain(steps).flat_map(|spec| spec.all_tasks());
    let names: BTreeSet<&str> = tasks.filter_map(|task| Some(task.image()?.0)).collect();
    let mut used: BTreeSet<String> = names.into_iter().map(normalized).collect();
    let of_steps = state.runs().active().flat_map(|run| &run.steps).map(|step| &step.images);
    let pins = state.jobs().flat_map(|(_, job)| job.images.values()).chain(of_steps);
    for pin in pins.flat_map(|pins| pins.all()) {
        let shared =
            pin.shared().into_iter().flat_map(|image| image.digest.iter().chain([&image.id]));
        used.extend(shared.chain(pin.local_ids()).cloned());
    }
    used
}
