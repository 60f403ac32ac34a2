//! Compresses and encrypts new blobs, and uploads them in packs. An index follows its packs, and the
//! snapshot comes last, so a failure at any time leaves only unused files.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustic_core::repofile::{BlobType, IndexFile, SnapshotFile};
use rustic_core::{FileType, Id};
use serde::Serialize;
use zstd::bulk::{Compressor, Decompressor};

use crate::backend::StoreBackend;
use crate::cipher::{COMPRESSED, RepositoryCipher, hash};
use crate::outcome::{self, library_error};
use crate::tasks::OpenRepository;

/// Each may hold a chunk and a pack, so their number bounds the memory.
const WRITER_THREADS: usize = 4;
/// A smaller blob is stored sooner than another thread wakes up.
const SHARED_BYTES_MIN: usize = 16 << 10;
/// The library's prune repacks those below 9.6 MiB.
const DATA_PACK_BYTES: usize = 12 << 20;
const TREE_PACK_BYTES: usize = 4 << 20;
/// The library's prune counts the blobs of a pack in 16 bits.
const PACK_BLOBS: usize = 10_000;
const INDEX_BLOBS: usize = 50_000;
/// The next run uploads again only what no index has.
const INDEX_INTERVAL: Duration = Duration::from_secs(300);

/// The ID of a blob, once a thread has computed it.
pub(super) type PendingId = Arc<OnceLock<Id>>;
type NewBlob = (BlobType, Vec<u8>, PendingId);

#[derive(Serialize)]
struct IndexedBlob {
    id: Id,
    #[serde(rename = "type")]
    kind: BlobType,
    offset: u32,
    length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    uncompressed_length: Option<u32>,
}

#[derive(Serialize)]
struct IndexedPack {
    id: Id,
    blobs: Vec<IndexedBlob>,
}

#[derive(Serialize)]
struct NewIndex {
    packs: Vec<IndexedPack>,
    #[serde(skip)]
    since: Instant,
}

#[derive(Default)]
struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<IndexedBlob>,
}

/// The state of zstd, which is costly to create.
struct BlobCodec(Compressor<'static>, Decompressor<'static>);

struct PackWriter {
    backend: StoreBackend,
    cipher: RepositoryCipher,
    /// zstd's level; none if the repository is not compressed.
    level: Option<i32>,
    /// The blobs that the repository has or gets, and whether each is a tree.
    known: Mutex<BTreeSet<(Id, bool)>>,
    data: Mutex<OpenPack>,
    trees: Mutex<OpenPack>,
    index: Mutex<NewIndex>,
}

fn length_of(bytes: &[u8]) -> io::Result<u32> {
    u32::try_from(bytes.len()).map_err(|_| io::Error::other("a directory has too many files"))
}

impl PackWriter {
    fn codec(&self) -> io::Result<BlobCodec> {
        Ok(BlobCodec(Compressor::new(self.level.unwrap_or_default())?, Decompressor::new()?))
    }

    /// Also opens the result, since later snapshots rely on it without reading it.
    fn seal(&self, codec: &mut BlobCodec, plain: &[u8]) -> io::Result<Vec<u8>> {
        let sealed = match self.level {
            Some(_) => self.cipher.encrypt(&codec.0.compress(plain)?)?,
            None => self.cipher.encrypt(plain)?,
        };
        let mut opened = self.cipher.decrypt(&sealed);
        if self.level.is_some() {
            opened = opened.and_then(|it| codec.1.decompress(&it, plain.len()).ok());
        }
        if opened.as_deref() != Some(plain) {
            return Err(io::Error::other("data has changed in memory; check the host's hardware"));
        }
        Ok(sealed)
    }

    fn add(&self, codec: &mut BlobCodec, (kind, plain, pending): NewBlob) -> io::Result<()> {
        let id = *pending.get_or_init(|| hash(&plain));
        let is_tree = kind == BlobType::Tree;
        if !self.known.lock().insert((id, is_tree)) {
            return Ok(());
        }
        let sealed = self.seal(codec, &plain)?;
        let length = length_of(&sealed)?;
        let uncompressed_length = self.level.and(Some(length_of(&plain)?));
        drop(plain);
        let mut pack = if is_tree { self.trees.lock() } else { self.data.lock() };
        let limit = if is_tree { TREE_PACK_BYTES } else { DATA_PACK_BYTES };
        if pack.blobs.is_empty() {
            // Growing would copy it, and pages that stay unused cost nothing.
            pack.bytes.reserve(2 * limit);
        }
        let offset = length_of(&pack.bytes)?;
        pack.blobs.push(IndexedBlob { id, kind, offset, length, uncompressed_length });
        pack.bytes.extend(sealed);
        if pack.bytes.len() < limit && pack.blobs.len() < PACK_BLOBS {
            return Ok(());
        }
        let full = std::mem::take(&mut *pack);
        drop(pack);
        self.write_pack(full)
    }

    fn write_pack(&self, OpenPack { mut bytes, blobs }: OpenPack) -> io::Result<()> {
        if blobs.is_empty() {
            return Ok(());
        }
        let mut header = Vec::new();
        for blob in &blobs {
            let is_compressed = blob.uncompressed_length.is_some();
            header.push(u8::from(blob.kind == BlobType::Tree) + 2 * u8::from(is_compressed));
            header.extend(blob.length.to_le_bytes());
            header.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
            header.extend(hex::decode(blob.id.to_hex().as_str()).map_err(io::Error::other)?);
        }
        let header = self.cipher.encrypt(&header)?;
        bytes.extend(&header);
        bytes.extend(length_of(&header)?.to_le_bytes());
        let id = self.write(FileType::Pack, bytes)?;
        let mut index = self.index.lock();
        index.packs.push(IndexedPack { id, blobs });
        let count: usize = index.packs.iter().map(|pack| pack.blobs.len()).sum();
        if count >= INDEX_BLOBS || index.since.elapsed() >= INDEX_INTERVAL {
            self.write_index(&mut index)?;
        }
        Ok(())
    }

    fn write_index(&self, index: &mut NewIndex) -> io::Result<()> {
        if !index.packs.is_empty() {
            self.write_json(FileType::Index, index)?;
        }
        *index = NewIndex { packs: Vec::new(), since: Instant::now() };
        Ok(())
    }

    fn write_json(&self, kind: FileType, value: &impl Serialize) -> io::Result<Id> {
        let mut plain = serde_json::to_vec(value)?;
        if let Some(level) = self.level {
            plain = [vec![COMPRESSED], zstd::bulk::compress(&plain, level)?].concat();
        }
        self.write(kind, self.cipher.encrypt(&plain)?)
    }

    fn write(&self, kind: FileType, contents: Vec<u8>) -> io::Result<Id> {
        let id = hash(&contents);
        self.backend.write(kind, &id, contents.into()).map(|()| id)
    }
}

/// Shares the work on large blobs among threads.
pub(super) struct BlobWriter {
    packs: Arc<PackWriter>,
    codec: BlobCodec,
    queue: mpsc::SyncSender<NewBlob>,
    threads: Vec<JoinHandle<()>>,
}

impl BlobWriter {
    pub(super) fn start(backend: StoreBackend, repository: &OpenRepository) -> io::Result<Self> {
        let mut known = BTreeSet::new();
        for index in repository.stream_files::<IndexFile>().map_err(library_error)? {
            let packs = index.map_err(library_error)?.1.packs;
            let blobs = packs.iter().flat_map(|pack| &pack.blobs);
            known.extend(blobs.map(|blob| (*blob.id, blob.tpe == BlobType::Tree)));
        }
        let packs = Arc::new(PackWriter {
            backend,
            cipher: RepositoryCipher::new(repository.key())?,
            level: repository.config().zstd().map_err(library_error)?,
            known: Mutex::new(known),
            data: Mutex::default(),
            trees: Mutex::default(),
            index: Mutex::new(NewIndex { packs: Vec::new(), since: Instant::now() }),
        });
        let (queue, waiting) = mpsc::sync_channel(1);
        let waiting = Arc::new(Mutex::new(waiting));
        let mut threads = Vec::new();
        for _ in 0..WRITER_THREADS {
            let mut codec = packs.codec()?;
            let packs = packs.clone();
            let waiting = waiting.clone();
            threads.push(std::thread::spawn(move || {
                for blob in std::iter::from_fn(|| waiting.lock().recv().ok()) {
                    packs.add(&mut codec, blob).unwrap_or_else(outcome::fail);
                }
            }));
        }
        Ok(Self { codec: packs.codec()?, packs, queue, threads })
    }

    pub(super) fn add(&mut self, kind: BlobType, plain: Vec<u8>) -> io::Result<PendingId> {
        outcome::check()?;
        let id = PendingId::default();
        if plain.len() < SHARED_BYTES_MIN {
            self.packs.add(&mut self.codec, (kind, plain, id.clone()))?;
        } else {
            self.queue.send((kind, plain, id.clone())).map_err(io::Error::other)?;
        }
        Ok(id)
    }

    /// Returns the snapshot's ID. After a failure in any thread, the backend writes nothing.
    pub(super) fn finish(self, snapshot: &SnapshotFile) -> io::Result<Id> {
        let Self { packs, queue, threads, .. } = self;
        drop(queue);
        for thread in threads {
            thread.join().map_err(|_| io::Error::other("a thread has panicked"))?;
        }
        packs.write_pack(std::mem::take(&mut packs.data.lock()))?;
        packs.write_pack(std::mem::take(&mut packs.trees.lock()))?;
        packs.write_index(&mut packs.index.lock())?;
        packs.write_json(FileType::Snapshot, snapshot)
    }
}
