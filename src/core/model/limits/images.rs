//! Limits of pushed images.

// --- pushed images ---

/// Bytes of one layer of a pushed image, compressed.
pub const IMAGE_BLOB_BYTES_MAX: u64 = 16 << 30;
/// Bytes of one layer, uncompressed.
pub const IMAGE_LAYER_BYTES_MAX: u64 = 64 << 30;
/// Bytes of the config of a pushed image.
pub const IMAGE_CONFIG_BYTES_MAX: usize = 256 << 10;
/// Layers of a pushed image.
pub const IMAGE_LAYERS_MAX: usize = 128;
/// Platforms of a pushed image.
pub const IMAGE_PLATFORMS_MAX: usize = 8;
/// Pushed names of a project; the oldest expired one gives way to a new one.
pub const IMAGE_NAMES_MAX: usize = 1000;
/// Pushed images of a project; each platform counts.
pub const IMAGES_MAX: usize = 1000;
/// Layers and configs of a project's pushed images.
pub const IMAGE_BLOBS_MAX: usize = 10_000;
/// Layers, configs, images and names of all projects together; each project has a share.
pub const CLUSTER_IMAGE_ROWS_MAX: u64 = 125_000;
/// The time after its push for which an image is kept although nothing needs it.
pub const IMAGE_KEPT_MS: u64 = 24 * 3_600_000;
/// The newest pushed names that are kept for each `image` with an expression that may give them.
pub const IMAGE_EXPRESSION_NAMES_KEPT: usize = 50;
/// The time for which an unfinished upload of a layer counts for the quota.
pub const IMAGE_UPLOAD_KEPT_MS: u64 = 6 * 3_600_000;
