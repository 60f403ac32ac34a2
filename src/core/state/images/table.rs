//! The table of pushed images: for each project its blobs, images and names. The files are in the
//! servers' stores, and projects share neither rows nor files.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::model::images::image::normalized;
use crate::model::images::pushed::{BlobDigest, ImageManifest, PushedImage};
use crate::model::name::ProjectName;
use crate::model::time::{TimeShift, Timestamp};
use crate::model::values::checkout::Checkout;
use crate::state::State;
use crate::state::machine::cost;
use crate::state::machine::rejected::format_list;
use crate::state::machine::table::Table;
use crate::state::machine::time::{change_each, shift_all};

/// A layer or a config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageBlob {
    /// The size of its gzip file.
    pub bytes: u64,
    /// False while its first upload is in progress.
    pub is_stored: bool,
    /// When a push last uploaded it, or relied on it.
    pub used_at: Timestamp,
}

/// An image of one platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredImage {
    pub manifest: ImageManifest,
    /// The name under which it was last pushed.
    pub name: String,
    pub pushed_at: Timestamp,
    /// The last checkout whose build has given it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkout: Option<Arc<Checkout>>,
}

/// What a pushed name stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageName {
    /// Empty if it has expired. The name stays, so that no registry's image takes its place.
    pub image: PushedImage,
    pub pushed_at: Timestamp,
}

/// The pushed images of one project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProjectImages {
    pub blobs: OrdMap<BlobDigest, ImageBlob>,
    /// By the digest of their config.
    pub images: OrdMap<BlobDigest, StoredImage>,
    /// By their normalized form.
    pub names: OrdMap<String, ImageName>,
}

impl ProjectImages {
    /// The size of all blobs, including uploads in progress.
    pub fn bytes(&self) -> u64 {
        self.blobs.values().map(|blob| blob.bytes).sum()
    }

    /// A pushed name, in any spelling.
    pub fn name(&self, name: &str) -> Option<&ImageName> {
        self.names.get(&normalized(name))
    }

    /// Whether the image exists for each of its platforms.
    pub fn has(&self, image: &PushedImage) -> bool {
        let exists = |(platform, config): (&String, &BlobDigest)| {
            self.images.get(config).is_some_and(|known| known.manifest.platform == *platform)
        };
        !image.0.is_empty() && image.0.iter().all(exists)
    }

    pub(super) fn row_count(&self) -> usize {
        self.blobs.len() + self.images.len() + self.names.len()
    }
}

/// The pushed images of all projects; empty below format 5.
#[derive(Debug, Clone, Default)]
pub struct PushedImages(OrdMap<ProjectName, Arc<ProjectImages>>);

impl PushedImages {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// None if the project has no rows.
    pub fn project(&self, project: &ProjectName) -> Option<&ProjectImages> {
        self.0.get(project).map(|own| &**own)
    }

    pub fn projects(&self) -> impl Iterator<Item = (&ProjectName, &ProjectImages)> {
        self.0.iter().map(|(name, own)| (name, &**own))
    }

    /// What a project has pushed under a name: empty if that has expired.
    pub fn named(&self, project: &ProjectName, name: &str) -> Option<&PushedImage> {
        Some(&self.project(project)?.name(name)?.image)
    }

    /// Whether a project has an image for each of its platforms.
    pub fn has(&self, project: &ProjectName, image: &PushedImage) -> bool {
        self.project(project).is_some_and(|own| own.has(image))
    }

    /// The last checkout whose build has given an image.
    pub fn checkout_of(&self, project: &ProjectName, image: &PushedImage) -> Option<&Checkout> {
        let own = self.project(project)?;
        image.0.values().find_map(|config| own.images.get(config)?.checkout.as_deref())
    }

    /// Points a normalized name back at an earlier image, if the project has both.
    pub(crate) fn move_name(&mut self, project: &ProjectName, name: &str, image: &PushedImage) {
        if let Some(own) = self.0.get_mut(project).filter(|own| own.has(image))
            && let Some(named) = Arc::make_mut(own).names.get_mut(name)
        {
            named.image = image.clone();
        }
    }

    pub(super) fn put(&mut self, project: &ProjectName, own: ProjectImages) {
        if own.row_count() == 0 {
            self.0.remove(project);
        } else {
            self.0.insert(project.clone(), Arc::new(own));
        }
    }

    fn entry(&mut self, project: ProjectName) -> &mut ProjectImages {
        Arc::make_mut(self.0.entry(project).or_default())
    }
}

/// A row of a snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) enum ImageRow {
    Blob(ProjectName, BlobDigest, ImageBlob),
    Image(ProjectName, BlobDigest, StoredImage),
    Name(ProjectName, String, ImageName),
}

impl Table for PushedImages {
    type Row = ImageRow;

    fn rows(&self) -> impl Iterator<Item = ImageRow> {
        self.0.iter().flat_map(|(project, own)| {
            let blobs = own.blobs.iter();
            let images = own.images.iter();
            let names = own.names.iter();
            blobs
                .map(move |(key, row)| ImageRow::Blob(project.clone(), *key, *row))
                .chain(
                    images
                        .map(move |(key, row)| ImageRow::Image(project.clone(), *key, row.clone())),
                )
                .chain(names.map(move |(key, row)| {
                    ImageRow::Name(project.clone(), key.clone(), row.clone())
                }))
        })
    }

    fn put_row(&mut self, row: ImageRow) {
        match row {
            ImageRow::Blob(project, key, row) => {
                self.entry(project).blobs.insert(key, row);
            }
            ImageRow::Image(project, key, row) => {
                self.entry(project).images.insert(key, row);
            }
            ImageRow::Name(project, key, row) => {
                self.entry(project).names.insert(key, row);
            }
        }
    }

    fn shift_times(&mut self, by: &TimeShift) {
        change_each(&mut self.0, |own| {
            let own = Arc::make_mut(own);
            change_each(&mut own.blobs, |blob| shift_all([&mut blob.used_at], by));
            change_each(&mut own.images, |image| shift_all([&mut image.pushed_at], by));
            change_each(&mut own.names, |name| shift_all([&mut name.pushed_at], by));
        });
    }

    fn project_contents(&self, project: &ProjectName) -> Option<String> {
        let names = self.project(project)?.names.iter();
        let kept = names.filter(|(_, named)| !named.image.0.is_empty());
        format_list(("image", "images"), kept.map(|(name, _)| name))
    }

    fn project_removal_work(&self, project: &ProjectName) -> u64 {
        self.project(project).map_or(0, |own| own.row_count() as u64 * cost::SCAN)
    }

    fn remove_project(&mut self, project: &ProjectName) {
        self.0.remove(project);
    }

    fn save_project(&self, project: &ProjectName, backup: &mut State) {
        if let Some(own) = self.0.get(project) {
            backup.pushed_images.0.insert(project.clone(), own.clone());
        }
    }

    /// Newer images stay, since the versions that pin them do.
    fn restore_project(&mut self, project: &ProjectName, backup: &State) {
        let Some(saved) = backup.pushed_images.project(project) else { return };
        let mut own = self.project(project).cloned().unwrap_or_default();
        for (digest, blob) in saved.blobs.iter().filter(|(_, blob)| blob.is_stored) {
            own.blobs.entry(*digest).or_insert(*blob).is_stored = true;
        }
        for (config, image) in &saved.images {
            own.images.entry(*config).or_insert_with(|| image.clone());
        }
        for (name, named) in &saved.names {
            if !named.image.0.is_empty() || !own.names.contains_key(name) {
                own.names.insert(name.clone(), named.clone());
            }
        }
        self.put(project, own);
    }
}

impl State {
    pub fn pushed_images(&self) -> &PushedImages {
        &self.pushed_images
    }
}
