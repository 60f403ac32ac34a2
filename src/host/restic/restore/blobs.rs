//! Reads blobs, the chunks of files and the listings of directories, and verifies them. An error is
//! always a fault of the store; data that is missing or damaged is `None`.

use std::collections::BTreeSet;
use std::io;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use rustic_core::Id;
use rustic_core::repofile::IndexFile;
use serde::de::DeserializeOwned;

use crate::cipher::{RepositoryCipher, hash};
use crate::outcome;
use crate::store::{FILE_BYTES_MAX, SharedStore};

/// The blobs of a late snapshot are scattered, so the latency of requests sets the speed. Each
/// thread holds about 10 MB.
const READER_THREADS: usize = 12;
/// What encryption adds to a blob.
const OVERHEAD_BYTES: u32 = 32;
/// A pack ends with its header, and then the length of that.
const LENGTH_BYTES: u32 = 4;

/// Where a blob is. A repository may have one in several packs.
#[derive(Clone, Copy)]
pub(super) struct PackedBlob {
    pub(super) id: Id,
    pub(super) pack: Id,
    pub(super) offset: u32,
    pub(super) length: u32,
    /// None if it is not compressed.
    expanded: Option<NonZeroU32>,
}

impl PackedBlob {
    pub(super) fn size(&self) -> u64 {
        self.expanded.map_or(self.length.saturating_sub(OVERHEAD_BYTES), NonZeroU32::get).into()
    }
}

pub(super) struct BlobReader {
    store: SharedStore,
    cipher: RepositoryCipher,
    index_files: Vec<(String, u64)>,
    /// In the order of their IDs.
    blobs: Vec<PackedBlob>,
}

/// Begins no further item after an error.
pub(super) fn in_parallel<T: Sync>(
    items: &[T],
    work: impl Fn(&T) -> io::Result<()> + Sync,
) -> io::Result<()> {
    let next = AtomicUsize::new(0);
    let failure = Mutex::new(None);
    std::thread::scope(|scope| {
        for _ in 0..READER_THREADS {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if let Err(error) = work(item) {
                        next.store(items.len(), Ordering::Relaxed);
                        // Other threads may wait for S3 for minutes.
                        outcome::fail_with(outcome::worker_error(&error));
                        failure.lock().get_or_insert(error);
                    }
                }
            });
        }
    });
    failure.into_inner().map_or(Ok(()), Err)
}

/// Each entry has a type, one or two lengths, and an ID.
fn parse_header(pack: Id, mut header: &[u8]) -> Option<Vec<PackedBlob>> {
    let mut blobs = Vec::new();
    let mut offset = 0_u32;
    while let Ok(kind) = header.try_get_u8() {
        let length = header.try_get_u32_le().ok()?;
        let expanded = match kind {
            0 | 1 => None,
            2 | 3 => NonZeroU32::new(header.try_get_u32_le().ok()?),
            _ => return None,
        };
        let mut id = [0; 32];
        header.try_copy_to_slice(&mut id).ok()?;
        blobs.push(PackedBlob { id: Id::new(id), pack, offset, length, expanded });
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}

/// The offset and length of each blob in a pack's decrypted header, if that is valid. For the fuzzer.
pub fn pack_header_ranges(header: &[u8]) -> Option<Vec<(u32, u32)>> {
    let blobs = parse_header(Id::default(), header)?;
    Some(blobs.iter().map(|blob| (blob.offset, blob.length)).collect())
}

impl BlobReader {
    /// The packs that no intact index file has are known by their own headers.
    pub(super) fn open(store: SharedStore, cipher: RepositoryCipher) -> io::Result<Self> {
        let index_files = store.list("index")?;
        let mut reader = Self { store, cipher, index_files, blobs: Vec::new() };
        let found = Mutex::new(Vec::<PackedBlob>::new());
        in_parallel(&reader.index_files, |(name, _)| {
            let file = reader.store.read(&format!("index/{name}"), None)?.unwrap_or_default();
            // An index is many times larger when it is decoded, so only one is at a time.
            let mut found = found.lock();
            let index = reader.cipher.decode::<IndexFile>(&file, FILE_BYTES_MAX);
            for pack in index.into_iter().flat_map(|it| it.packs) {
                found.extend(pack.blobs.iter().map(|blob| PackedBlob {
                    id: *blob.id,
                    pack: *pack.id,
                    offset: blob.location.offset,
                    length: blob.location.length,
                    expanded: blob.location.uncompressed_length,
                }));
            }
            Ok(())
        })?;
        let mut indexed = BTreeSet::<Id>::new();
        indexed.extend(found.lock().iter().map(|blob| blob.pack));
        let mut others = Vec::new();
        for (name, size) in reader.store.list("data")? {
            if let (Ok(pack), Ok(size)) = (name.parse::<Id>(), u32::try_from(size))
                && !indexed.contains(&pack)
            {
                others.push((pack, size));
            }
        }
        in_parallel(&others, |&(pack, size)| {
            let header = reader.header(pack, size)?;
            found.lock().extend(header.into_iter().flatten());
            Ok(())
        })?;
        reader.blobs = found.into_inner();
        reader.blobs.sort_unstable_by_key(|blob| (blob.id, blob.pack));
        Ok(reader)
    }

    fn header(&self, pack: Id, size: u32) -> io::Result<Option<Vec<PackedBlob>>> {
        let Some(end) = size.checked_sub(LENGTH_BYTES) else { return Ok(None) };
        let length = self.range(pack, end, LENGTH_BYTES)?.try_get_u32_le().unwrap_or_default();
        if length == 0 || length > end {
            return Ok(None);
        }
        let header = self.cipher.decrypt(&self.range(pack, end - length, length)?);
        Ok(header.and_then(|header| parse_header(pack, &header)))
    }

    /// A snapshot.
    pub(super) fn file<T: DeserializeOwned>(&self, path: &str) -> io::Result<Option<T>> {
        Ok(self.store.read(path, None)?.and_then(|file| self.cipher.decode(&file, FILE_BYTES_MAX)))
    }

    /// As much of this range as exists.
    pub(super) fn range(&self, pack: Id, offset: u32, length: u32) -> io::Result<Bytes> {
        let path = format!("data/{0:.2}/{0}", pack.to_hex().as_str());
        Ok(self.store.read(&path, Some((offset, length)))?.unwrap_or_default())
    }

    /// All places of a blob.
    pub(super) fn find(&self, id: Id) -> &[PackedBlob] {
        let rest = &self.blobs[self.blobs.partition_point(|blob| blob.id < id)..];
        &rest[..rest.iter().take_while(|blob| blob.id == id).count()]
    }

    /// The contents of a blob, from bytes of its pack that begin at `start`.
    pub(super) fn unpack(&self, blob: &PackedBlob, start: u32, bytes: &[u8]) -> Option<Vec<u8>> {
        let sealed = bytes.get((blob.offset - start) as usize..)?.get(..blob.length as usize)?;
        let mut plain = self.cipher.decrypt(sealed)?;
        if let Some(size) = blob.expanded {
            plain = zstd::bulk::decompress(&plain, size.get() as usize).ok()?;
        }
        let is_intact = hash(&plain) == blob.id;
        (is_intact && plain.len() as u64 == blob.size()).then_some(plain)
    }

    /// The contents at the first of these places that is intact.
    pub(super) fn read(&self, places: &[PackedBlob]) -> io::Result<Option<Vec<u8>>> {
        for blob in places {
            let bytes = self.range(blob.pack, blob.offset, blob.length)?;
            if let Some(plain) = self.unpack(blob, blob.offset, &bytes) {
                return Ok(Some(plain));
            }
        }
        Ok(None)
    }

    /// Fails if data may be missing only because the repository was pruned or unmounted meanwhile.
    pub(super) fn check_unchanged(&self) -> io::Result<()> {
        let now = BTreeSet::from_iter(self.store.list("index")?);
        if self.index_files.iter().all(|file| now.contains(file))
            && self.store.read("config", None)?.is_some()
        {
            return Ok(());
        }
        Err(io::Error::other("the repository was pruned or removed during the restore; try again"))
    }
}
