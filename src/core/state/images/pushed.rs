//! Pins pushed images, and says which nodes can run them.
//!
//! A version pins a pushed name when it is created. That of a workflow pins only the names that its
//! submission gives; a step pins the others at its first placement. No node is asked, and a node's
//! own image of that name is ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::ImagePins;
use crate::model::images::image::{ImageUpdate, names_registry};
use crate::model::images::pushed::PushedImage;
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec};
use crate::model::name::ProjectName;
use crate::model::nodes::node::Node;
use crate::replay::AgentFeature;
use crate::state::format::Rule;
use crate::state::{Job, JobChange, JobVersion, Rejected, RejectedCode, State};

/// Pushed images by the name that a task has for them.
pub type PushedPins = BTreeMap<String, PushedImage>;

/// What a node needs to run the pushed images of a replica or step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageNeeds {
    /// Whether there is a pushed image at all.
    loads: bool,
    /// The platforms of each image that has not expired.
    platforms: BTreeSet<Vec<String>>,
}

/// Why a node can't run a pushed image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageMismatch {
    /// Its agent can't load images.
    OldAgent,
    /// The image was only pushed for other platforms than the node's.
    Platform { node: String, image: Vec<String> },
}

impl ImageNeeds {
    fn of<'i>(images: impl IntoIterator<Item = &'i PushedImage>) -> Self {
        let mut needs = Self::default();
        for image in images {
            needs.loads = true;
            if !image.0.is_empty() {
                needs.platforms.insert(image.0.keys().cloned().collect());
            }
        }
        needs
    }

    pub fn mismatch(&self, node: &Node) -> Option<ImageMismatch> {
        if !self.loads {
            return None;
        }
        if AgentFeature::LoadsImages.is_missing_on(node) {
            return Some(ImageMismatch::OldAgent);
        }
        // The nodes that a pool has yet to create have no facts.
        let own = node.platform()?;
        let image = self.platforms.iter().find(|platforms| !platforms.contains(&own))?;
        Some(ImageMismatch::Platform { node: own, image: image.clone() })
    }
}

fn has_name(spec: &JobSpec, name: &str) -> bool {
    spec.all_tasks().filter_map(TaskSpec::image).any(|(own, _)| own == name)
}

impl Job {
    /// The last version with this image, if the job has gone back from it and still has its name.
    pub fn reverted_from(&self, name: &str, image: &PushedImage) -> Option<&JobVersion> {
        let place = self.versions.iter().rposition(|known| {
            self.pins_of(known.version).and_then(|pins| pins.get(name)?.pushed()) == Some(image)
        })?;
        let last = &self.versions[place];
        let next = self.versions.get(place + 1)?;
        // The version that went back may have been pruned.
        let went_back = matches!(next.change, JobChange::Reverted | JobChange::RolledBack)
            || next.runs_as < last.version;
        (went_back && !self.purged && has_name(self.spec(), name)).then_some(last)
    }

    /// The pushed images of a version.
    pub fn pushed_of(&self, version: u64) -> PushedPins {
        let pins = self.pins_of(version).into_iter().flat_map(ImagePins::pushed);
        pins.map(|(name, image)| (name.to_owned(), image.clone())).collect()
    }

    /// Whether a name that both have stands for another image than in the current version.
    pub(crate) fn has_other_images(&self, spec: &JobSpec, pushed: &PushedPins) -> bool {
        let before = self.pushed_of(self.current().version);
        before.keys().chain(pushed.keys()).any(|name| {
            before.get(name) != pushed.get(name)
                && has_name(spec, name)
                && has_name(self.spec(), name)
        })
    }

    /// What a node needs for the allocations of a version.
    pub fn image_needs(&self, version: u64) -> ImageNeeds {
        let pins = self.pins_of(version).into_iter().flat_map(ImagePins::pushed);
        ImageNeeds::of(pins.map(|(_, image)| image))
    }
}

impl State {
    /// The pushed images that a new version of these tasks would pin. One from which the job has
    /// gone back returns only if the update names it.
    pub fn pushed_for(&self, spec: &JobSpec, update: &ImageUpdate) -> PushedPins {
        if spec.workflow.is_some() && self.has(Rule::WholeReleases) {
            return self.pushed_for_workflow(spec, update);
        }
        let pin = |(name, _): (&str, _)| {
            let exact = update.pushed.iter().find(|(own, _)| own == name);
            let image = match exact {
                Some((_, image)) => image,
                None if update.pull && names_registry(name) => return None,
                None => {
                    let named = self.pushed_images.named(&spec.project, name)?;
                    match self.job(&spec.id()) {
                        Some(job) if job.reverted_from(name, named).is_some() => {
                            job.pin(name)?.pushed()?
                        }
                        _ => named,
                    }
                }
            };
            Some((name.to_owned(), image.clone()))
        };
        spec.tasks.iter().filter_map(TaskSpec::image).filter_map(pin).collect()
    }

    /// Those that the update names, or else the current version pins.
    fn pushed_for_workflow(&self, spec: &JobSpec, update: &ImageUpdate) -> PushedPins {
        let job = self.job(&spec.id()).filter(|job| !job.purged && job.spec().workflow.is_some());
        let mut pushed = job.map(|job| job.pushed_of(job.current().version)).unwrap_or_default();
        pushed.retain(|name, _| !(update.pull && names_registry(name)));
        pushed.extend(update.pushed.iter().cloned());
        pushed.retain(|name, _| spec.pinnable_images().any(|own| own == name));
        pushed
    }

    /// The same for a version that is not submitted. A stopped job starts with the images that it
    /// had, unless they were removed.
    pub fn pushed_after(&self, job: &Job, spec: &JobSpec, change: JobChange) -> PushedPins {
        let mut pushed = self.pushed_for(spec, &ImageUpdate::default());
        if job.stopped && change == JobChange::Restarted {
            let own = job.pushed_of(job.current().version).into_iter();
            pushed.extend(own.filter(|(_, image)| self.pushed_images.has(&spec.project, image)));
        }
        pushed
    }

    /// Pins those of the names that have no pin yet.
    pub(crate) fn add_pushed(
        &self,
        pins: &mut ImagePins,
        project: &ProjectName,
        pushed: PushedPins,
    ) {
        let own = self.pushed_images.project(project);
        for (name, image) in pushed {
            let first = image.0.values().find_map(|config| own?.images.get(config));
            let declared = first.map(|one| one.manifest.declared.clone()).unwrap_or_default();
            pins.add_pushed(name, image, declared);
        }
    }

    /// The same for the version that a job has just got.
    pub(crate) fn pin_pushed(&self, job: &mut Job, pushed: PushedPins) {
        let current = job.current();
        let runs_as = current.runs_as;
        let is_new = runs_as == current.version;
        let spec = current.spec.clone();
        if let Some(inherited) = job.images.get_mut(&runs_as) {
            inherited.remove_unused_pushed(&spec);
        }
        if is_new && !pushed.is_empty() {
            self.add_pushed(job.images.entry(runs_as).or_default(), &spec.project, pushed);
        }
    }

    /// Refuses images that the project does not have.
    pub(crate) fn check_pushed<'i>(
        &self,
        project: &ProjectName,
        mut images: impl Iterator<Item = (&'i String, &'i PushedImage)>,
    ) -> Result<(), Rejected> {
        match images.find(|(_, image)| !self.pushed_images.has(project, image)) {
            Some((name, _)) => Err(Rejected::new(
                RejectedCode::Conflict,
                format!("image {name} has expired or was removed; push it again"),
            )),
            None => Ok(()),
        }
    }

    /// What a node needs for the images with these names, of which some may have a pin. The other
    /// pins of a step are those of its other cells.
    pub(crate) fn needs_of_names(
        &self,
        project: &ProjectName,
        pins: &ImagePins,
        names: impl Iterator<Item = impl AsRef<str>>,
    ) -> ImageNeeds {
        let Some(own) = self.pushed_images.project(project) else { return ImageNeeds::default() };
        ImageNeeds::of(names.filter_map(|name| match pins.get(name.as_ref()) {
            Some(pin) if !pin.is_expired() => pin.pushed(),
            _ => Some(&own.name(name.as_ref())?.image),
        }))
    }

    /// What a node needs for a specification: by the pins of the newest version that has it, or
    /// else by its names.
    pub fn image_needs(&self, spec: &JobSpec) -> ImageNeeds {
        if self.pushed_images.project(&spec.project).is_none() {
            return ImageNeeds::default();
        }
        if let Some(job) = self.job(&spec.id()) {
            let known = job.versions.iter().rfind(|known| std::ptr::eq(&*known.spec, spec));
            if let Some(known) = known {
                return job.image_needs(known.version);
            }
            // Its tasks get no pushed images: a push can't check who may change what they run.
            if job.spec().kind == JobKind::Framework {
                return ImageNeeds::default();
            }
        }
        let names = spec.tasks.iter().filter_map(TaskSpec::image).map(|(name, _)| name);
        self.needs_of_names(&spec.project, &ImagePins::default(), names)
    }
}
