//! The commands of a push, and the removal and expiry of images.
//!
//! A blob has a row from before its upload, so that it counts for the quota and no sweep takes its
//! file. A name is only set while all its blobs are stored, which ends every race with a removal.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::usage::{ImageUse, Need};
use super::{ImageBlob, ImageName, ProjectImages, StoredImage};
use crate::limits::{
    CLUSTER_IMAGE_ROWS_MAX, IMAGE_BLOB_BYTES_MAX, IMAGE_BLOBS_MAX, IMAGE_EXPRESSION_NAMES_KEPT,
    IMAGE_KEPT_MS, IMAGE_LAYERS_MAX, IMAGE_NAMES_MAX, IMAGE_PLATFORMS_MAX, IMAGE_UPLOAD_KEPT_MS,
    IMAGES_MAX,
};
use crate::model::images::image::normalized;
use crate::model::images::pushed::{BlobDigest, ImageManifest, PushedImage, check_name};
use crate::model::name::ProjectName;
use crate::model::projects::quota::Measure;
use crate::model::time::{Millis, Timestamp};
use crate::model::values::checkout::Checkout;
use crate::model::values::work::{self, WorkMeter};
use crate::state::format::{FORMAT_MIN, Rule};
use crate::state::machine::cost;
use crate::state::machine::table::Change;
use crate::state::{ApplyContext, Command, Rejected, RejectedCode, Reply, State};

/// The remedy when a project has reached a limit.
const REMOVE_SOME: &str = "remove images that are not needed, see: orch image ls";

/// A change of a project's pushed images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageChange {
    /// Before an upload: creates or renews the row of a blob, which counts for the quota.
    Reserve { project: ProjectName, digest: BlobDigest, bytes: u64 },
    /// Enough servers have the verified file. Refused without a row.
    Stored { project: ProjectName, digest: BlobDigest, bytes: u64 },
    /// An upload has failed: removes the row unless it is stored.
    Release { project: ProjectName, digest: BlobDigest },
    /// Renews the time of last use of the blobs that exist.
    Touch { project: ProjectName, digests: Vec<BlobDigest> },
    /// Points a name at images; refused unless each config and layer is stored.
    Put {
        project: ProjectName,
        name: String,
        images: Vec<(BlobDigest, ImageManifest)>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checkout: Option<Arc<Checkout>>,
    },
    /// Removes a name, and what only it has needed. Refused while that is in use; if only stopped
    /// jobs or earlier versions need it, without `force`.
    Remove { project: ProjectName, name: String, force: bool },
    /// Removes the images and blobs that are old, and that nothing needs.
    Expire { project: ProjectName },
}

impl ImageChange {
    pub fn project(&self) -> &ProjectName {
        match self {
            Self::Reserve { project, .. }
            | Self::Stored { project, .. }
            | Self::Release { project, .. }
            | Self::Touch { project, .. }
            | Self::Put { project, .. }
            | Self::Remove { project, .. }
            | Self::Expire { project } => project,
        }
    }
}

impl From<ImageChange> for Command {
    fn from(change: ImageChange) -> Self {
        Self::ChangeImages(change)
    }
}

impl Change for ImageChange {
    fn name(&self) -> &'static str {
        "change_images"
    }

    fn format(&self) -> u32 {
        match self {
            Self::Put { checkout: Some(_), .. } => Rule::WholeReleases.format(),
            _ => FORMAT_MIN,
        }
    }

    fn base_work(&self, state: &State) -> u64 {
        let own = state.pushed_images.project(self.project());
        let rows = own.map_or(0, ProjectImages::row_count) + state.projects.all().len();
        let changed = match self {
            Self::Touch { digests, .. } => digests.len(),
            Self::Put { images, .. } => images.iter().map(|(_, one)| 2 + one.layers.len()).sum(),
            _ => 1,
        };
        work::of(self) + rows as u64 * cost::SCAN + changed as u64 * cost::ROW
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        let project = self.project();
        let at = context.stamp.at;
        let state = &*context.state;
        let mut own = state.pushed_images.project(project).cloned().unwrap_or_default();
        if matches!(self, Self::Reserve { .. } | Self::Put { .. } | Self::Remove { .. }) {
            state.check_writable(project)?;
        }
        match self {
            Self::Reserve { digest, bytes, .. } => {
                let max = state
                    .projects
                    .get(project)
                    .and_then(|one| one.settings.max.get(Measure::Images));
                own.reserve(*digest, *bytes, max, at)?;
            }
            Self::Stored { digest, bytes, .. } => {
                let blob = own.blobs.get_mut(digest).ok_or_else(|| not_stored(digest))?;
                // Servers may still have the file of an earlier upload.
                let bytes = if blob.is_stored { blob.bytes.max(*bytes) } else { *bytes };
                *blob = ImageBlob { bytes, is_stored: true, used_at: at };
            }
            Self::Release { digest, .. } => {
                if own.blobs.get(digest).is_some_and(|blob| !blob.is_stored) {
                    own.blobs.remove(digest);
                }
            }
            Self::Touch { digests, .. } => digests.iter().for_each(|digest| own.touch(digest, at)),
            Self::Put { name, images, checkout, .. } => {
                own.put(name, images, checkout.as_ref(), at)?
            }
            Self::Remove { name, force, .. } => {
                let uses = state.image_uses(project, &context.work);
                own.remove(project, name, *force, &uses, &context.work)?;
            }
            Self::Expire { .. } => {
                state.expire_images(project, &mut own, at, &context.work);
            }
        }
        state.check_image_rows(project, &own)?;
        if own.row_count() > 0 {
            context.state.ensure_project(project, at);
        }
        context.state.pushed_images.put(project, own);
        Ok(Reply::Done)
    }
}

fn not_stored(digest: &BlobDigest) -> Rejected {
    let message = format!("blob {digest} is missing on the servers; push the image again");
    Rejected::new(RejectedCode::Conflict, message)
}

fn too_many(what: &str, max: usize) -> Rejected {
    let message = format!("the project has reached the limit of {max} {what}; {REMOVE_SOME}");
    Rejected::new(RejectedCode::TooLarge, message)
}

impl ProjectImages {
    fn touch(&mut self, digest: &BlobDigest, at: Timestamp) {
        if let Some(blob) = self.blobs.get_mut(digest) {
            blob.used_at = at;
        }
    }

    fn reserve(
        &mut self,
        digest: BlobDigest,
        bytes: u64,
        quota: Option<u64>,
        at: Timestamp,
    ) -> Result<(), Rejected> {
        let size = |bytes| Measure::Images.format_amount(bytes);
        if bytes > IMAGE_BLOB_BYTES_MAX {
            let message = format!(
                "layer {} has {}, and the limit is {}; split it into several",
                digest.short(),
                size(bytes),
                size(IMAGE_BLOB_BYTES_MAX)
            );
            return Err(Rejected::new(RejectedCode::TooLarge, message));
        }
        let known = self.blobs.get(&digest).copied();
        if known.is_none() && self.blobs.len() >= IMAGE_BLOBS_MAX {
            return Err(too_many("layers and configs", IMAGE_BLOBS_MAX));
        }
        let more = bytes.saturating_sub(known.map_or(0, |blob| blob.bytes));
        if let Some(max) = quota
            && more > 0
            && self.bytes() + more > max
        {
            let message = format!(
                "the project's quota of images={} is exceeded: {} are used, and the upload needs \
                 {}; raise the quota, or {REMOVE_SOME}",
                size(max),
                size(self.bytes()),
                size(more)
            );
            return Err(Rejected::new(RejectedCode::Refused, message));
        }
        let blob = match known {
            Some(blob) if blob.is_stored => ImageBlob { used_at: at, ..blob },
            Some(blob) => ImageBlob { bytes: blob.bytes + more, is_stored: false, used_at: at },
            None => ImageBlob { bytes, is_stored: false, used_at: at },
        };
        self.blobs.insert(digest, blob);
        Ok(())
    }

    fn put(
        &mut self,
        name: &str,
        images: &[(BlobDigest, ImageManifest)],
        checkout: Option<&Arc<Checkout>>,
        at: Timestamp,
    ) -> Result<(), Rejected> {
        let invalid = |message: String| Rejected::new(RejectedCode::Invalid, message);
        check_name(name).map_err(|why| invalid(why.to_string()))?;
        let name = normalized(name);
        let platforms = images.iter().map(|(config, one)| (one.platform.clone(), *config));
        let image = PushedImage(platforms.collect());
        if !(1..=IMAGE_PLATFORMS_MAX).contains(&images.len())
            || image.0.len() < images.len()
            || images.iter().any(|(_, one)| one.layers.len() > IMAGE_LAYERS_MAX)
        {
            return Err(invalid(format!(
                "configs: must be 1 to {IMAGE_PLATFORMS_MAX}, each for another platform and with \
                 at most {IMAGE_LAYERS_MAX} layers"
            )));
        }
        let count = self.images.len();
        for (config, manifest) in images {
            for digest in manifest.layers.iter().chain([config]) {
                if !self.blobs.get(digest).is_some_and(|blob| blob.is_stored) {
                    return Err(not_stored(digest));
                }
                self.touch(digest, at);
            }
            let checkout = checkout.or_else(|| self.images.get(config)?.checkout.as_ref()).cloned();
            let row = StoredImage {
                manifest: manifest.clone(),
                name: name.clone(),
                pushed_at: at,
                checkout,
            };
            self.images.insert(*config, row);
        }
        if self.images.len() > IMAGES_MAX.max(count) {
            return Err(too_many("images", IMAGES_MAX));
        }
        let is_new = self.names.insert(name, ImageName { image, pushed_at: at }).is_none();
        if is_new && self.names.len() > IMAGE_NAMES_MAX {
            let expired = self.names.iter().filter(|(_, named)| named.image.0.is_empty());
            let oldest = expired.min_by_key(|(_, named)| named.pushed_at);
            let oldest = oldest.map(|(name, _)| name.clone());
            self.names.remove(&oldest.ok_or_else(|| too_many("image names", IMAGE_NAMES_MAX))?);
        }
        Ok(())
    }

    fn remove(
        &mut self,
        project: &ProjectName,
        name: &str,
        force: bool,
        uses: &[ImageUse<'_>],
        meter: &WorkMeter,
    ) -> Result<(), Rejected> {
        let name = normalized(name);
        let named = self.names.remove(&name);
        let earlier = self.images.iter().filter(|(_, image)| image.name == name);
        let mut configs: BTreeSet<BlobDigest> = earlier.map(|(config, _)| *config).collect();
        if named.is_none() && configs.is_empty() {
            let message = format!("there is no image {name} in project {project}");
            return Err(Rejected::new(RejectedCode::NotFound, message));
        }
        configs.extend(named.iter().flat_map(|named| named.image.0.values()));
        for (other, named) in &self.names {
            for config in named.image.0.values() {
                if configs.remove(config)
                    && let Some(image) = self.images.get_mut(config)
                {
                    image.name.clone_from(other);
                }
            }
        }
        // Without the name, the next version or step would get a registry's image.
        let live = named.filter(|named| !named.image.0.is_empty());
        let has_name = |one: &ImageUse<'_>| live.is_some() && normalized(one.name) == name;
        let users = uses
            .iter()
            .filter(|one| one.configs().any(|config| configs.contains(config)) || has_name(one));
        match users.max_by_key(|one| one.need) {
            Some(ImageUse { job, need: Need::Current | Need::Running, .. }) => {
                let message = format!(
                    "image {name} is in use by job {job}; stop that job, or give it another image"
                );
                return Err(Rejected::new(RejectedCode::Conflict, message));
            }
            Some(ImageUse { job, need: Need::Stopping, .. }) => {
                let message = format!(
                    "image {name} is in use by job {job}, which is still stopping; wait for it: \
                     orch stop {job} --wait"
                );
                return Err(Rejected::new(RejectedCode::Conflict, message));
            }
            Some(ImageUse { job, .. }) if !force => {
                let message = format!(
                    "image {name} is needed to roll back or start job {job}; remove it anyway with \
                     --force"
                );
                return Err(Rejected::new(RejectedCode::Conflict, message));
            }
            _ => {}
        }
        // The name stays as an expired one, so that a stopped job gets no registry's image.
        if uses.iter().any(|one| one.need == Need::Stopped && has_name(one))
            && let Some(named) = live
        {
            self.names.insert(name, ImageName { image: PushedImage::default(), ..named });
        }
        let mut blobs = configs.clone();
        for config in &configs {
            blobs
                .extend(self.images.remove(config).into_iter().flat_map(|one| one.manifest.layers));
        }
        self.remove_unused(blobs, meter);
        Ok(())
    }

    /// The newest names that an expression after this text may give. Keeping all would fill the
    /// limits of a project that pushes a name for each commit.
    fn newest_with(&self, prefix: &str, meter: &WorkMeter) -> Vec<&ImageName> {
        // With this end, no `:latest` is added.
        let whole = normalized(&format!("{prefix}_:_"));
        let prefix = whole.strip_suffix("_:_").unwrap_or(prefix);
        meter.add_each(self.names.len(), cost::SCAN);
        let matching = self.names.iter().filter(|(name, _)| name.starts_with(prefix));
        let mut newest = Vec::from_iter(matching.map(|(_, named)| named));
        newest.sort_by_key(|named| Reverse(named.pushed_at));
        newest.truncate(IMAGE_EXPRESSION_NAMES_KEPT);
        newest
    }

    /// Removes those of the blobs that belong to no image.
    fn remove_unused(&mut self, mut blobs: BTreeSet<BlobDigest>, meter: &WorkMeter) {
        for (config, image) in &self.images {
            meter.add_each(1 + image.manifest.layers.len(), 2 * cost::SCAN);
            for digest in image.manifest.layers.iter().chain([config]) {
                blobs.remove(digest);
            }
        }
        meter.add_each(blobs.len(), cost::ROW);
        for digest in &blobs {
            self.blobs.remove(digest);
        }
    }
}

impl State {
    /// Refuses further rows if the cluster's table is nearly full, and the project has its share.
    fn check_image_rows(&self, project: &ProjectName, new: &ProjectImages) -> Result<(), Rejected> {
        let own = self.pushed_images.project(project).map_or(0, ProjectImages::row_count);
        let more = new.row_count().saturating_sub(own) as u64;
        let used = self.pushed_images.projects().map(|(_, one)| one.row_count() as u64).sum();
        if more <= self.shared_limit(CLUSTER_IMAGE_ROWS_MAX, used).free(own as u64) {
            return Ok(());
        }
        let message = format!(
            "project {project} has used its share of the cluster's layers, images and image names; \
             {REMOVE_SOME}"
        );
        Err(Rejected::new(RejectedCode::TooLarge, message))
    }

    /// The projects for which [`ImageChange::Expire`] would remove something.
    pub fn projects_with_expired_images(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = &ProjectName> {
        self.pushed_images.projects().filter_map(move |(project, own)| {
            let mut after = own.clone();
            self.expire_images(project, &mut after, now, &WorkMeter::unlimited());
            (after.row_count() < own.row_count()).then_some(project)
        })
    }

    fn expire_images(
        &self,
        project: &ProjectName,
        own: &mut ProjectImages,
        now: Timestamp,
        meter: &WorkMeter,
    ) {
        let is_old = |at: Timestamp, kept_ms| self.postponed(at, now) + Millis(kept_ms) <= now;
        let old = own.images.iter().filter(|(_, image)| is_old(image.pushed_at, IMAGE_KEPT_MS));
        let mut configs: BTreeSet<BlobDigest> = old.map(|(config, _)| *config).collect();
        if !configs.is_empty() {
            let mut prefixes = BTreeSet::new();
            for one in self.image_uses(project, meter) {
                prefixes.extend(one.name.split_once("${{").map(|(prefix, _)| prefix));
                let named = own.name(one.name).into_iter().flat_map(|named| named.image.0.values());
                for config in one.configs().chain(named) {
                    configs.remove(config);
                }
            }
            for named in prefixes.into_iter().flat_map(|prefix| own.newest_with(prefix, meter)) {
                for config in named.image.0.values() {
                    configs.remove(config);
                }
            }
        }
        meter.add_each(configs.len(), 2 * cost::ROW);
        for config in &configs {
            own.images.remove(config);
        }
        for (name, named) in &own.names.clone() {
            if named.image.0.values().any(|config| configs.contains(config)) {
                let marker =
                    ImageName { image: PushedImage::default(), pushed_at: named.pushed_at };
                own.names.insert(name.clone(), marker);
            }
        }
        let old = own.blobs.iter().filter(|(_, blob)| {
            is_old(blob.used_at, if blob.is_stored { IMAGE_KEPT_MS } else { IMAGE_UPLOAD_KEPT_MS })
        });
        let blobs = old.map(|(digest, _)| *digest).collect();
        own.remove_unused(blobs, meter);
    }
}
