//! Archives of images in the layouts that engines and builders write.

use std::collections::BTreeMap;
use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// The paths and contents of an archive.
type Files = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Clone, Copy)]
pub enum Layout {
    /// Only `manifest.json`, with plain layers, as of Docker 20.10.
    Legacy,
    /// A nested index with gzip layers, an attestation and an absent platform, as of buildx.
    Gzip,
    /// The same with zstd layers.
    Zstd,
    /// Only the manifests, which containerd's store can save without an error.
    WithoutBlobs,
}

#[derive(Clone)]
pub struct Image {
    /// Plain tar files.
    pub layers: Vec<Vec<u8>>,
    pub config: Value,
}

impl Image {
    /// For this machine, with one file in each layer.
    pub fn of(files: &[(&str, &[u8])]) -> Self {
        let layer = |(path, content): &(&str, &[u8])| {
            tar(&Files::from([((*path).to_owned(), content.to_vec())]))
        };
        let layers: Vec<_> = files.iter().map(layer).collect();
        let diff_ids: Vec<_> = layers.iter().map(|layer| digest(layer)).collect();
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let config = json!({
            "os": "linux",
            "architecture": architecture,
            "config": { "Cmd": ["/bin/busybox", "sleep", "1000"], "StopSignal": "SIGKILL" },
            "rootfs": { "type": "layers", "diff_ids": diff_ids },
        });
        Self { layers, config }
    }

    /// The digest of its config.
    pub fn digest(&self) -> String {
        digest(self.config.to_string().as_bytes())
    }

    pub fn archive(&self, layout: Layout) -> Vec<u8> {
        tar(&match layout {
            Layout::Legacy => self.legacy_files(),
            Layout::Gzip => self.oci_files("gzip", gzip),
            Layout::Zstd => self.oci_files("zstd", zstd),
            Layout::WithoutBlobs => {
                let mut files = self.oci_files("gzip", gzip);
                files.retain(|_, content| !content.starts_with(&[0x1f, 0x8b]));
                files.remove(&blob_path(&self.digest()));
                files
            }
        })
    }

    fn legacy_files(&self) -> Files {
        let paths: Vec<_> = (0..self.layers.len()).map(|i| format!("{i}/layer.tar")).collect();
        let manifest = json!([{ "Config": "config.json", "RepoTags": null, "Layers": paths }]);
        let mut files: Files = paths.into_iter().zip(self.layers.clone()).collect();
        files.insert("config.json".to_owned(), self.config.to_string().into());
        files.insert("manifest.json".to_owned(), manifest.to_string().into());
        files
    }

    fn oci_files(&self, compression: &str, compress: fn(&[u8]) -> Vec<u8>) -> Files {
        let mut files = Files::new();
        let mut add = |media_type: &str, content: Vec<u8>| {
            let digest = digest(&content);
            let size = content.len();
            files.insert(blob_path(&digest), content);
            json!({ "mediaType": media_type, "digest": digest, "size": size })
        };
        let layer_type = format!("{LAYER}+{compression}");
        let layers: Vec<_> =
            self.layers.iter().map(|one| add(&layer_type, compress(one))).collect();
        let statement = add("application/vnd.in-toto+json", b"{}".to_vec());
        let unknown = json!({
            "os": "unknown",
            "architecture": "unknown",
            "rootfs": { "type": "layers", "diff_ids": [statement["digest"]] },
        });
        let mut manifests = vec![json!({
            "mediaType": MANIFEST,
            "digest": digest(b"absent"),
            "size": 6,
            "platform": { "os": "linux", "architecture": "riscv64" },
        })];
        for (config, layers) in [(&self.config, layers), (&unknown, vec![statement])] {
            let descriptor = add(CONFIG, config.to_string().into());
            let manifest = json!({ "schemaVersion": 2, "config": descriptor, "layers": layers });
            let mut entry = add(MANIFEST, manifest.to_string().into());
            entry["platform"] =
                json!({ "os": config["os"], "architecture": config["architecture"] });
            manifests.push(entry);
        }
        let index = |manifests: Vec<Value>| {
            json!({ "schemaVersion": 2, "manifests": manifests }).to_string().into_bytes()
        };
        let nested = add(INDEX, index(manifests));
        files.insert("index.json".to_owned(), index(vec![nested]));
        files
    }
}

pub fn digest(content: &[u8]) -> String {
    let sum = ring::digest::digest(&ring::digest::SHA256, content);
    let digits: Vec<_> = sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{}", digits.concat())
}

fn blob_path(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}

fn tar(files: &Files) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(content.len() as u64);
        header.set_mode(0o755);
        archive.append_data(&mut header, path, content.as_slice()).unwrap();
    }
    archive.into_inner().unwrap()
}

/// Without compression, so that the size stays.
pub fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

/// A frame with a window of 128 KiB, and one raw block that fits in it.
fn zstd(content: &[u8]) -> Vec<u8> {
    assert!(content.len() <= 128 << 10);
    let last_block = (((content.len() as u32) << 3) | 1).to_le_bytes();
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x38];
    frame.extend(&last_block[..3]);
    frame.extend(content);
    frame
}
