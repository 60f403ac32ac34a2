//! Reads the archives of `docker save` and of builders such as buildx, Podman and kaniko.
//!
//! An archive has an OCI `index.json`, Docker's `manifest.json`, or both. Nothing is unpacked: a
//! layer is a range of the archive's file. Blocks its thread. Start at `read`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use flate2::write::GzEncoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tar::EntryType;

use crate::archive::compression::{Compression, Decompressed};
use crate::limits::{IMAGE_LAYER_BYTES_MAX, IMAGE_PLATFORMS_MAX};
use crate::model::images::image::normalized;
use crate::model::images::pushed::{BlobDigest, ImageManifest};

/// Bytes of all tar headers of an archive. Internal.
const HEADER_BYTES_MAX: u64 = 16 << 20;
/// Bytes of an index, a manifest or a config. Internal.
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;
/// Links that are followed to find a file. Internal.
const LINKS_MAX: usize = 8;
/// The size of reads from files.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

const COMPRESSIONS: &[Compression] = &[Compression::Gzip, Compression::Zstd];
const NAME_ANNOTATIONS: [&str; 2] =
    ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// A range of a file. Clones read independently of each other.
#[derive(Debug, Clone)]
pub struct FileRange {
    file: Arc<File>,
    start: u64,
    end: u64,
}

impl FileRange {
    fn whole(file: File) -> io::Result<Self> {
        let end = file.metadata()?.len();
        Ok(Self { file: Arc::new(file), start: 0, end })
    }

    /// The number of bytes that are left.
    pub fn size(&self) -> u64 {
        self.end - self.start
    }

    /// The range itself if it is gzip; else a temporary file with its content as gzip. `observe` may
    /// wrap the reader, to show progress.
    ///
    /// # Errors
    /// The content is damaged, or the file can't be written.
    pub fn to_gzip<R: Read>(&self, observe: impl FnOnce(Self) -> R) -> io::Result<Self> {
        if self.compression()? == Some(Compression::Gzip) {
            return Ok(self.clone());
        }
        let content = Decompressed::open(observe(self.clone()), COMPRESSIONS)?;
        let mut content = content.take(IMAGE_LAYER_BYTES_MAX + 1);
        let mut encoder = GzEncoder::new(temporary_file()?, flate2::Compression::fast());
        if io::copy(&mut content, &mut encoder)? > IMAGE_LAYER_BYTES_MAX {
            return Err(invalid(format!("has more than {IMAGE_LAYER_BYTES_MAX} bytes")));
        }
        Self::whole(encoder.finish()?)
    }

    fn compression(&self) -> io::Result<Option<Compression>> {
        Ok(Decompressed::open(self.clone(), COMPRESSIONS)?.compression())
    }
}

impl Read for FileRange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.size().min(buffer.len() as u64) as usize;
        self.file.read_exact_at(&mut buffer[..count], self.start)?;
        self.start += count as u64;
        Ok(count)
    }
}

/// An image for each platform, with all layers.
#[derive(Debug, Clone, Default)]
pub struct SavedImage {
    /// The exact text of each platform's config.
    pub configs: BTreeMap<String, String>,
    /// The layers by their diff IDs, which the servers verify.
    pub layers: BTreeMap<BlobDigest, FileRange>,
}

/// Reads the only image of an archive, or the one with this name. The file may be compressed, or a
/// pipe.
///
/// # Errors
/// The archive is damaged, has no complete image, or several of which none has the name.
pub fn read(file: File, name: &str) -> io::Result<SavedImage> {
    let archive = Archive::open(file)?;
    let mut saved = SavedImage::default();
    let mut visited = BTreeSet::new();
    for root in select(archive.roots()?, name)? {
        let earlier = saved.configs.clone();
        for manifest in archive.manifests(root, &mut visited)? {
            let layers: Option<Vec<_>> =
                manifest.layers.iter().map(|path| archive.find(path)).collect();
            // An engine saves the index of all platforms, and the files of those that it has.
            let Some(layers) = layers else { continue };
            let Some(config) = archive.text(&manifest.config)? else { continue };
            let image =
                ImageManifest::parse(config.as_bytes()).map_err(|why| invalid(why.to_string()))?;
            if image.layers.len() != layers.len() {
                return Err(damaged(&manifest.config, "its layers are not those of the manifest"));
            }
            if earlier.get(&image.platform).is_some_and(|other| *other != config) {
                return Err(invalid(format!(
                    "has several images for {}; save one",
                    image.platform
                )));
            }
            // Of the variants of an architecture, an index lists the most compatible one first.
            if !saved.configs.contains_key(&image.platform) {
                saved.layers.extend(image.layers.into_iter().zip(layers));
            }
            saved.configs.entry(image.platform).or_insert(config);
            if saved.configs.len() > IMAGE_PLATFORMS_MAX {
                return Err(invalid(format!(
                    "has more than {IMAGE_PLATFORMS_MAX} platforms; save those of the nodes"
                )));
            }
        }
    }
    if saved.configs.is_empty() {
        return Err(invalid(
            "has no image with its config and all layers; remove the image from the engine, and \
             pull or build it again",
        ));
    }
    Ok(saved)
}

/// The roots with this name, or else all, if they are one image.
fn select(mut roots: Vec<Root>, name: &str) -> io::Result<Vec<Root>> {
    // Podman adds this host to names without one.
    let key = |name: &str| normalized(name.strip_prefix("localhost/").unwrap_or(name));
    let has_name = |root: &Root| root.names.iter().any(|own| key(own) == key(name));
    if roots.iter().any(has_name) {
        roots.retain(has_name);
        return Ok(roots);
    }
    let named: BTreeMap<_, _> =
        roots.iter().filter_map(|root| Some((&root.path, root.names.first()?.as_str()))).collect();
    if named.len() > 1 {
        let names = Vec::from_iter(named.into_values().take(10)).join(", ");
        return Err(invalid(format!(
            "has several images, and none is {name}; save one, or push one of: {names}"
        )));
    }
    Ok(roots)
}

/// An entry of `index.json` or `manifest.json`.
struct Root {
    names: Vec<String>,
    /// The path of an index or manifest; with `layers`, that of a config.
    path: String,
    layers: Option<Vec<String>>,
}

/// The paths of an image's files.
struct Manifest {
    config: String,
    layers: Vec<String>,
}

/// An entry of `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// An index or a manifest of OCI.
#[derive(Deserialize)]
struct OciDocument {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    digest: String,
    media_type: Option<String>,
    annotations: Option<BTreeMap<String, String>>,
}

impl Descriptor {
    fn path(&self) -> String {
        format!("blobs/{}", self.digest.replacen(':', "/", 1))
    }

    /// False for the content of attestations and signatures.
    fn is_layer(&self) -> bool {
        self.media_type.as_ref().is_none_or(|kind| kind.contains(".tar"))
    }

    fn into_root(self) -> Root {
        let path = self.path();
        let mut annotations = self.annotations.unwrap_or_default();
        let names = NAME_ANNOTATIONS.iter().filter_map(|key| annotations.remove(*key)).collect();
        Root { names, path, layers: None }
    }
}

enum Member {
    File(FileRange),
    /// With the target's path in the archive.
    Link(String),
}

/// The files and links of a tar file, by path.
struct Archive(BTreeMap<String, Member>);

impl Archive {
    fn open(file: File) -> io::Result<Self> {
        let whole = uncompressed_file(file)?;
        let mut file = &*whole.file;
        file.rewind()?;
        let mut tar = tar::Archive::new(HeaderReader(file.take(HEADER_BYTES_MAX)));
        let mut members = BTreeMap::new();
        for entry in tar.entries_with_seek()? {
            let entry = entry.map_err(|error| {
                let why = error.to_string();
                let why = &why[..why.floor_char_boundary(40)];
                invalid(format!("is not a tar archive ({why}); use the output of docker save"))
            })?;
            let path = clean(&String::from_utf8_lossy(&entry.path_bytes()));
            let target = entry.link_name_bytes().unwrap_or_default();
            let target = String::from_utf8_lossy(&target);
            let member = match entry.header().entry_type() {
                EntryType::Regular => {
                    let start = entry.raw_file_position();
                    let end = start.saturating_add(entry.size());
                    if end > whole.end {
                        return Err(damaged(&path, "the archive is truncated"));
                    }
                    Member::File(FileRange { file: whole.file.clone(), start, end })
                }
                EntryType::Symlink => Member::Link(clean(&format!("{path}/../{target}"))),
                EntryType::Link => Member::Link(clean(&target)),
                _ => continue,
            };
            members.insert(path, member);
        }
        Ok(Self(members))
    }

    fn find(&self, path: &str) -> Option<FileRange> {
        let mut member = self.0.get(&clean(path))?;
        for _ in 0..LINKS_MAX {
            match member {
                Member::File(range) => return Some(range.clone()),
                Member::Link(target) => member = self.0.get(target)?,
            }
        }
        None
    }

    /// The text of a small file, which is verified if it is named after its digest.
    fn text(&self, path: &str) -> io::Result<Option<String>> {
        let Some(mut range) = self.find(path) else { return Ok(None) };
        if range.size() > DOCUMENT_BYTES_MAX {
            return Err(damaged(path, &format!("has more than {DOCUMENT_BYTES_MAX} bytes")));
        }
        let mut text = String::new();
        range.read_to_string(&mut text).map_err(|error| damaged(path, &error.to_string()))?;
        let digits = path.trim_end_matches(".json").rsplit(['/', ':']).next().unwrap_or_default();
        let expected = format!("sha256:{digits}").parse::<BlobDigest>();
        if expected.is_ok_and(|expected| expected != BlobDigest::of(text.as_bytes())) {
            return Err(damaged(path, "checksum mismatch"));
        }
        Ok(Some(text))
    }

    fn json<T: DeserializeOwned>(&self, path: &str) -> io::Result<Option<T>> {
        let Some(text) = self.text(path)? else { return Ok(None) };
        serde_json::from_str(&text).map(Some).map_err(|error| damaged(path, &error.to_string()))
    }

    /// Prefers the index, since `manifest.json` lists only one platform of an image.
    fn roots(&self) -> io::Result<Vec<Root>> {
        let index = self.json::<OciDocument>("index.json")?;
        let listed = index.and_then(|index| index.manifests).unwrap_or_default();
        if !listed.is_empty() {
            return Ok(listed.into_iter().map(Descriptor::into_root).collect());
        }
        let Some(listed) = self.json::<Vec<DockerManifest>>("manifest.json")? else {
            return Err(invalid(
                "lists no image in index.json or manifest.json; use docker save, not docker export",
            ));
        };
        let root = |entry: DockerManifest| Root {
            names: entry.repo_tags.unwrap_or_default(),
            path: entry.config,
            layers: Some(entry.layers.unwrap_or_default()),
        };
        Ok(listed.into_iter().map(root).collect())
    }

    /// The manifests of images below a root that are in the archive and not yet `visited`.
    fn manifests(&self, root: Root, visited: &mut BTreeSet<String>) -> io::Result<Vec<Manifest>> {
        if let Some(layers) = root.layers {
            return Ok(vec![Manifest { config: root.path, layers }]);
        }
        let mut found = Vec::new();
        let mut queue = VecDeque::from([root.path]);
        while let Some(path) = queue.pop_front() {
            if !visited.insert(path.clone()) {
                continue;
            }
            let Some(document) = self.json::<OciDocument>(&path)? else { continue };
            queue.extend(document.manifests.iter().flatten().map(Descriptor::path));
            let layers = document.layers.unwrap_or_default();
            if let Some(config) = document.config
                && layers.iter().all(Descriptor::is_layer)
            {
                let layers = layers.iter().map(Descriptor::path).collect();
                found.push(Manifest { config: config.path(), layers });
            }
        }
        Ok(found)
    }
}

/// The file itself, or a temporary copy of what is compressed or can be read only once.
fn uncompressed_file(file: File) -> io::Result<FileRange> {
    if file.metadata()?.is_file() {
        let whole = FileRange::whole(file.try_clone()?)?;
        if whole.compression()?.is_none() {
            return Ok(whole);
        }
        (&file).rewind()?;
    }
    let mut copy = temporary_file()?;
    io::copy(&mut Decompressed::open(file, COMPRESSIONS)?, &mut copy)?;
    FileRange::whole(copy)
}

/// Limits the bytes that are read, and so the memory for names; those that are skipped are free.
struct HeaderReader<'f>(io::Take<&'f File>);

impl Read for HeaderReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.0.limit() == 0 {
            return Err(invalid("too many entries"));
        }
        self.0.read(buffer)
    }
}

impl Seek for HeaderReader<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.0.get_mut().seek(position)
    }
}

/// A path without `.`, `..` and empty parts.
fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => parts.truncate(parts.len().saturating_sub(1)),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

fn damaged(path: &str, why: &str) -> io::Error {
    invalid(format!("{path}: {why}; save the image again"))
}

/// `/tmp` is often in memory, which the services of a small host need.
pub(super) fn temporary_directory() -> std::path::PathBuf {
    std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).unwrap_or("/var/tmp".into()).into()
}

/// A file for an image or a layer.
pub(super) fn temporary_file() -> io::Result<File> {
    tempfile::tempfile_in(temporary_directory())
}
