//! Chooses the images of allocations, and pins those that agents report.

use std::sync::Arc;

use super::ImagePins;
use crate::model::images::image::{Image, ImageChoice};
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobSpec, TaskSpec};
use crate::model::name::{JobId, NodeName, TaskName};
use crate::model::runs::run::RunId;
use crate::model::values::small_map::SmallMap;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, State};

impl State {
    /// The images of a new allocation of a version.
    pub fn image_choices(
        &self,
        job: &Job,
        version: u64,
        node: &NodeName,
    ) -> SmallMap<TaskName, ImageChoice> {
        let none = ImagePins::default();
        self.choices_with_pins(
            job.pins_of(version).unwrap_or(&none),
            job.spec_of(version),
            node,
            Some(job),
        )
    }

    /// The same with the given pins; `job` has those of earlier versions.
    pub(crate) fn choices_with_pins(
        &self,
        pins: &ImagePins,
        spec: &JobSpec,
        node: &NodeName,
        job: Option<&Job>,
    ) -> SmallMap<TaskName, ImageChoice> {
        if !self.has(Rule::PinnedImages) {
            return SmallMap::default();
        }
        let choice = |task: &TaskSpec| {
            let image = task.image()?;
            if let Some(pushed) = pins.get(image.0).and_then(|pin| pin.pushed()) {
                let exists = self.pushed_images.has(&spec.project, pushed);
                let choice =
                    if exists { ImageChoice::Pushed(pushed.clone()) } else { ImageChoice::Expired };
                return Some((task.name.clone(), choice));
            }
            let previous = job.and_then(|job| job.last_pin(image.0));
            Some((task.name.clone(), pins.choice(image, node, previous)))
        };
        spec.tasks.iter().filter_map(choice).collect()
    }

    fn pins_of_alloc(&self, alloc: &Allocation) -> Option<&ImagePins> {
        match step_of(alloc) {
            Some((run, step)) => Some(&self.runs.get(&run)?.steps.get(step)?.images),
            None => self.jobs.get(&alloc.job)?.pins_of(alloc.version),
        }
    }
}

fn step_of(alloc: &Allocation) -> Option<(RunId, usize)> {
    let step = alloc.grant.attempt.as_ref()?.step;
    Some((RunId { job: alloc.job.clone(), number: alloc.index }, step.into()))
}

impl ApplyContext<'_> {
    /// Records the images that an agent has reported, and answers tasks that wait for the choice.
    pub(crate) fn pin_images(&mut self, alloc: &mut Allocation, spec: &JobSpec) {
        if alloc.grant.images.is_empty() {
            return;
        }
        self.work.add_each(spec.tasks.len(), 2 * cost::LOOKUP);
        let mut pins = self.state.pins_of_alloc(alloc).cloned().unwrap_or_default();
        let is_wanted = alloc.is_active();
        let mut has_changed = false;
        for task in &spec.tasks {
            let reported = alloc.tasks.get(&task.name).and_then(|task| task.image.as_deref());
            let choice = alloc.grant.images.get_mut(&task.name);
            let (Some((name, _)), Some(image), Some(choice)) = (task.image(), reported, choice)
            else {
                continue;
            };
            if matches!(choice, ImageChoice::Pushed(_) | ImageChoice::Expired) {
                continue;
            }
            let mut pinned = pins.get(name).and_then(|pin| pin.for_node(&alloc.node));
            // Of a name that is resolved at each start, a revert needs the last image that worked.
            let replaces = *choice == ImageChoice::Unpinned && alloc.ready && !pins.reverted;
            let is_new =
                pinned.as_ref().is_none_or(|pinned| replaces && !pinned.is_same(&image.reference));
            if is_new && image.reference.is_valid() {
                pins.set(name, &alloc.node, image);
                if alloc.grant.attempt.is_some() {
                    self.pin_for_later_runs((&alloc.job, alloc.version), &alloc.node, name, image);
                }
                (pinned, has_changed) = (Some(image.reference.clone()), true);
            }
            if is_wanted && matches!(choice, ImageChoice::Resolve(_)) {
                *choice = pinned.map_or(ImageChoice::Unpinned, ImageChoice::Pinned);
                alloc.grant.generation = self.stamp.index;
            }
        }
        if has_changed {
            self.put_pins(alloc, pins);
        }
    }

    /// The first run of a release's job without steps pins a registry's image for its version.
    fn pin_for_later_runs(
        &mut self,
        (id, version): (&JobId, u64),
        node: &NodeName,
        name: &str,
        image: &Image,
    ) {
        let Ok(mut job) = self.require_job(id) else { return };
        let Some(known) = job.version(version).cloned() else { return };
        if image.reference.digest.is_some()
            && self.state.runs_with_release(&known.spec, name)
            && job.pins_of(version).is_none_or(|pins| pins.get(name).is_none())
        {
            self.work.add(cost::JOB);
            job.images.entry(known.runs_as).or_default().set(name, node, image);
            self.state.put_job(id.clone(), Arc::new(job));
        }
    }

    fn put_pins(&mut self, alloc: &Allocation, pins: ImagePins) {
        self.work.add(cost::JOB);
        if let Some((run, step)) = step_of(alloc) {
            return self.put_step_pins(&run, step, pins);
        }
        let Ok(mut job) = self.require_job(&alloc.job) else { return };
        let Some(runs_as) = job.version(alloc.version).map(|known| known.runs_as) else { return };
        job.images.insert(runs_as, pins);
        self.state.put_job(alloc.job.clone(), Arc::new(job));
    }
}
