//! Pins: the images that image names resolved to.

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use crate::model::images::image::{Image, ImageChoice, ImageConfig, ImageRef, ResolveOptions};
use crate::model::images::pushed::PushedImage;
use crate::model::jobs::job::{JobSpec, PullPolicy, TaskSpec};
use crate::model::name::NodeName;

/// The number of newest IDs that are searched for a node's image before its ID is added.
const IDS_COMPARED: usize = 16;

/// The image that one name resolved to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct ImagePin {
    /// The image from a registry, for all nodes that have none of their own, and the node that
    /// resolved it.
    shared: Option<(ImageRef, NodeName)>,
    /// The IDs of images without a digest.
    ids: Vector<String>,
    /// The nodes that have one of those, with its index.
    nodes: OrdMap<NodeName, usize>,
    /// The configuration of the last image.
    pub config: ImageConfig,
    /// The pushed image, for all nodes; empty if the name had expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pushed: Option<PushedImage>,
}

impl ImagePin {
    /// The pushed image, if the name stands for one; empty if it had expired.
    pub fn pushed(&self) -> Option<&PushedImage> {
        self.pushed.as_ref()
    }

    /// Whether the name had expired when it was pinned.
    pub(super) fn is_expired(&self) -> bool {
        self.pushed.as_ref().is_some_and(|image| image.0.is_empty())
    }

    /// The image for a node; none if that has to resolve the name itself.
    pub fn for_node(&self, node: &NodeName) -> Option<ImageRef> {
        match self.nodes.get(node).and_then(|index| self.ids.get(*index)) {
            Some(id) => Some(ImageRef { id: id.clone(), digest: None }),
            None => self.shared().cloned(),
        }
    }

    /// Whether it has no image that `earlier` lacks.
    pub(crate) fn is_same(&self, earlier: &Self) -> bool {
        let is_shared_same = match (self.shared(), earlier.shared()) {
            (Some(own), Some(other)) => own.is_same(other),
            (own, _) => own.is_none(),
        };
        self.pushed == earlier.pushed
            && is_shared_same
            && self.ids.iter().all(|id| earlier.ids.contains(id))
    }

    /// The image from a registry.
    pub fn shared(&self) -> Option<&ImageRef> {
        self.shared.as_ref().map(|(image, _)| image)
    }

    /// The same, unless this node has resolved it: others may have an older one under its name.
    pub fn resolved_elsewhere(&self, node: &NodeName) -> Option<&ImageRef> {
        self.shared.as_ref().filter(|(_, by)| by != node).map(|(image, _)| image)
    }

    /// The IDs of the images that are pinned for single nodes.
    pub fn local_ids(&self) -> impl Iterator<Item = &String> {
        self.ids.iter()
    }
}

/// The pins of a version or step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct ImagePins {
    names: OrdMap<String, ImagePin>,
    /// Nodes ask the registry when they resolve a name.
    pub(super) pull: bool,
    /// The job has returned to this version, so that the pins also hold with `pull_policy: always`.
    pub(super) reverted: bool,
}

impl ImagePins {
    /// Whether no name has been resolved.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The pin of a name.
    pub fn get(&self, name: &str) -> Option<&ImagePin> {
        self.names.get(name)
    }

    /// The IDs of all pinned images.
    pub(crate) fn image_ids(&self) -> impl Iterator<Item = &String> {
        self.names
            .values()
            .flat_map(|pin| pin.shared().map(|image| &image.id).into_iter().chain(&pin.ids))
    }

    /// All pins.
    pub fn all(&self) -> impl Iterator<Item = &ImagePin> {
        self.names.values()
    }

    /// The names that are pinned to pushed images.
    pub fn pushed(&self) -> impl Iterator<Item = (&str, &PushedImage)> {
        self.names.iter().filter_map(|(name, pin)| Some((name.as_str(), pin.pushed()?)))
    }

    /// Pins a pushed image, unless the name has a pin of an image.
    pub(super) fn add_pushed(&mut self, name: String, image: PushedImage, config: ImageConfig) {
        if self.get(&name).is_none_or(ImagePin::is_expired) {
            let pin = ImagePin { config, pushed: Some(image), ..ImagePin::default() };
            self.names.insert(name, pin);
        }
    }

    /// Takes the pin of a name from the pins of a version, unless it has one.
    pub(crate) fn inherit(&mut self, name: &str, version: &Self) {
        self.pull |= version.pull;
        if let Some(pin) = version.get(name) {
            self.names.entry(name.to_owned()).or_insert_with(|| pin.clone());
        }
    }

    /// Removes the pushed images whose names the tasks no longer have.
    pub(super) fn remove_unused_pushed(&mut self, spec: &JobSpec) {
        for (name, _) in self.clone().pushed() {
            if spec.all_tasks().filter_map(TaskSpec::image).all(|(own, _)| own != name) {
                self.names.remove(name);
            }
        }
    }

    /// Pins an image: for all nodes if it has a digest, otherwise for this one.
    pub(super) fn set(&mut self, name: &str, node: &NodeName, image: &Image) {
        let pin = self.names.entry(name.to_owned()).or_default();
        if pin.pushed.is_some() {
            return;
        }
        pin.config = image.config.clone();
        if image.reference.digest.is_some() {
            pin.shared = Some((image.reference.clone(), node.clone()));
            pin.nodes.remove(node);
            return;
        }
        let id = &image.reference.id;
        let known =
            (0..pin.ids.len()).rev().take(IDS_COMPARED).find(|index| pin.ids[*index] == *id);
        pin.nodes.insert(node.clone(), known.unwrap_or(pin.ids.len()));
        if known.is_none() {
            pin.ids.push_back(id.clone());
        }
    }

    /// Which image a new allocation runs. `previous` is the pin of an earlier version.
    pub(crate) fn choice(
        &self,
        (name, policy): (&str, PullPolicy),
        node: &NodeName,
        previous: Option<&ImagePin>,
    ) -> ImageChoice {
        if name.contains('@') || (policy == PullPolicy::Always && !self.reverted) {
            return ImageChoice::Unpinned;
        }
        let pin = self.get(name);
        match pin.and_then(|pin| pin.for_node(node)) {
            Some(image) => ImageChoice::Pinned(image),
            None => ImageChoice::Resolve(ResolveOptions {
                pull: self.pull,
                preferred: pin.and_then(|pin| pin.ids.front().cloned()),
                previous: previous.and_then(|pin| pin.resolved_elsewhere(node)).cloned(),
            }),
        }
    }
}
