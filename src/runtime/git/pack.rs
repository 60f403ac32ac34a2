//! Reads packs, with deltas in any order, and writes packs without deltas.

use std::collections::BTreeMap;
use std::io::Write as _;

use bytes::Bytes;
use flate2::write::ZlibEncoder;
use flate2::{Compression, Decompress, FlushDecompress, Status};
use sha1::{Digest as _, Sha1};

use crate::limits::{GIT_CHECKOUT_BYTES_MAX, GIT_DELTA_DEPTH_MAX, GIT_OBJECTS_MAX};
use crate::reservation::{ENTRY_BYTES, MemoryReservation};
use crate::{GitError, ObjectId, ObjectKind};

pub(crate) type ObjectMap = BTreeMap<ObjectId, (ObjectKind, Bytes)>;

const HEADER: &[u8] = b"PACK\0\0\0\x02";
const TRUNCATED: GitError = GitError::Invalid("the pack is truncated");
const MALFORMED: GitError = GitError::Invalid("the pack is corrupt");

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum DeltaBase {
    Offset(usize),
    Id(ObjectId),
}

enum PackEntry {
    Whole(ObjectKind),
    Delta(DeltaBase),
}

/// Takes `bytes` from a budget, before they are allocated.
pub(crate) fn spend(budget: &mut usize, bytes: usize) -> Result<(), GitError> {
    let left = budget.checked_sub(bytes);
    *budget = left.ok_or(GitError::TooLarge(GIT_CHECKOUT_BYTES_MAX, "bytes in one commit"))?;
    Ok(())
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], GitError> {
    let (first, after) = rest.split_first_chunk::<N>().ok_or(TRUNCATED)?;
    *rest = after;
    Ok(*first)
}

/// A number in groups of 7 bits, the lowest first.
fn varint(rest: &mut &[u8]) -> Result<usize, GitError> {
    let mut value = 0_u64;
    for group in 0..9 {
        let [byte] = take::<1>(rest)?;
        value |= u64::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            return usize::try_from(value).map_err(|_| MALFORMED);
        }
    }
    Err(MALFORMED)
}

/// How far a delta's base is before it.
fn distance(rest: &mut &[u8]) -> Result<usize, GitError> {
    let mut value = 0_usize;
    loop {
        let [byte] = take::<1>(rest)?;
        value |= usize::from(byte & 0x7f);
        if byte < 0x80 {
            return Ok(value);
        }
        value = value.saturating_add(1).checked_mul(128).ok_or(MALFORMED)?;
    }
}

/// The kind and the inflated size of the entry at `offset`.
fn entry_header(rest: &mut &[u8], offset: usize) -> Result<(PackEntry, usize), GitError> {
    let [first] = take::<1>(rest)?;
    let high = if first < 0x80 { 0 } else { varint(rest)? };
    let entry = match (first >> 4) & 7 {
        1 => PackEntry::Whole(ObjectKind::Commit),
        2 => PackEntry::Whole(ObjectKind::Tree),
        3 => PackEntry::Whole(ObjectKind::Blob),
        4 => PackEntry::Whole(ObjectKind::Tag),
        6 => PackEntry::Delta(DeltaBase::Offset(offset.saturating_sub(distance(rest)?))),
        7 => PackEntry::Delta(DeltaBase::Id(ObjectId(take(rest)?))),
        _ => return Err(MALFORMED),
    };
    Ok((entry, high.saturating_mul(16) | usize::from(first & 0x0f)))
}

fn inflate(zlib: &mut Decompress, rest: &mut &[u8], size: usize) -> Result<Vec<u8>, GitError> {
    zlib.reset(true);
    // One more byte shows a stream that is longer than declared.
    let mut data = vec![0; size + 1];
    let status = zlib.decompress(rest, &mut data, FlushDecompress::Finish);
    if !matches!(status, Ok(Status::StreamEnd)) || zlib.total_out() != size as u64 {
        return Err(MALFORMED);
    }
    *rest = rest.get(zlib.total_in() as usize..).ok_or(TRUNCATED)?;
    data.truncate(size);
    Ok(data)
}

/// The objects of a pack, by the IDs that their contents have.
pub(crate) fn read(pack: &[u8], memory: &mut MemoryReservation) -> Result<ObjectMap, GitError> {
    let (body, checksum) = pack.split_last_chunk::<20>().ok_or(TRUNCATED)?;
    let mut rest = body.strip_prefix(HEADER).ok_or(MALFORMED)?;
    let count = u32::from_be_bytes(take(&mut rest)?) as usize;
    if count > GIT_OBJECTS_MAX {
        return Err(GitError::TooLarge(GIT_OBJECTS_MAX, "files and directories"));
    }
    let mut zlib = Decompress::new(true);
    let mut budget = GIT_CHECKOUT_BYTES_MAX;
    let mut resolved = Vec::new();
    let mut deltas: BTreeMap<DeltaBase, Vec<(usize, Vec<u8>)>> = BTreeMap::new();
    for _ in 0..count {
        let offset = body.len() - rest.len();
        let (entry, size) = entry_header(&mut rest, offset)?;
        spend(&mut budget, size)?;
        memory.grow(size + ENTRY_BYTES)?;
        let data = inflate(&mut zlib, &mut rest, size)?;
        match entry {
            PackEntry::Whole(kind) => resolved.push((offset, kind, data, 0)),
            PackEntry::Delta(base) => deltas.entry(base).or_default().push((offset, data)),
        }
    }
    if !rest.is_empty() || Sha1::digest(body)[..] != checksum[..] {
        return Err(GitError::Invalid("checksum mismatch in the pack"));
    }
    let mut objects = ObjectMap::new();
    while let Some((offset, kind, data, depth)) = resolved.pop() {
        if depth > GIT_DELTA_DEPTH_MAX {
            return Err(GitError::Invalid("a chain of deltas is too long"));
        }
        let id = ObjectId::of(kind, &data);
        for base in [DeltaBase::Offset(offset), DeltaBase::Id(id)] {
            for (at, delta) in deltas.remove(&base).unwrap_or_default() {
                let mut sizes = delta.as_slice();
                varint(&mut sizes)?;
                memory.grow(varint(&mut sizes)?.min(budget))?;
                resolved.push((at, kind, apply_delta(&data, &delta, &mut budget)?, depth + 1));
            }
        }
        objects.insert(id, (kind, Bytes::from(data)));
    }
    if deltas.is_empty() { Ok(objects) } else { Err(GitError::Invalid("a delta has no base")) }
}

/// The object that a delta describes. Its size is taken from `budget`.
///
/// # Errors
/// The delta does not fit the base, or the budget.
pub fn apply_delta(base: &[u8], mut delta: &[u8], budget: &mut usize) -> Result<Vec<u8>, GitError> {
    if varint(&mut delta)? != base.len() {
        return Err(MALFORMED);
    }
    let size = varint(&mut delta)?;
    spend(budget, size)?;
    let mut data = Vec::with_capacity(size);
    while let Ok([command]) = take::<1>(&mut delta) {
        let part = if command < 0x80 {
            delta.split_off(..usize::from(command))
        } else {
            // Each bit announces a byte: four of the offset, three of the length.
            let mut fields = 0_u64;
            for bit in (0..7_u8).filter(|bit| command & (1_u8 << *bit) != 0) {
                fields |= u64::from(take::<1>(&mut delta)?[0]) << (8 * bit);
            }
            let offset = (fields & 0xffff_ffff) as usize;
            let length = (fields >> 32) as usize;
            let length = if length == 0 { 0x1_0000 } else { length };
            base.get(offset..offset.saturating_add(length))
        };
        let part = part.filter(|part| !part.is_empty() && part.len() <= size - data.len());
        data.extend_from_slice(part.ok_or(MALFORMED)?);
    }
    if data.len() == size { Ok(data) } else { Err(MALFORMED) }
}

/// A pack of these objects.
pub fn write(objects: &[(ObjectKind, Vec<u8>)]) -> Vec<u8> {
    let entries: Vec<_> =
        objects.iter().map(|(kind, data)| write_entry(*kind as u8, &[], data)).collect();
    join_entries(&entries)
}

pub(crate) fn write_entry(kind: u8, base: &[u8], data: &[u8]) -> Vec<u8> {
    let mut entry = Vec::new();
    let mut byte = (kind << 4) | (data.len() & 0x0f) as u8;
    let mut high = data.len() >> 4;
    while high > 0 {
        entry.push(byte | 0x80);
        (byte, high) = ((high & 0x7f) as u8, high >> 7);
    }
    entry.push(byte);
    entry.extend_from_slice(base);
    let mut zlib = ZlibEncoder::new(entry, Compression::fast());
    zlib.write_all(data).and_then(|()| zlib.finish()).expect("writing to memory can't fail")
}

pub(crate) fn join_entries(entries: &[Vec<u8>]) -> Vec<u8> {
    let mut pack = HEADER.to_vec();
    pack.extend((entries.len() as u32).to_be_bytes());
    pack.extend(entries.concat());
    let checksum = Sha1::digest(&pack);
    pack.extend_from_slice(&checksum[..]);
    pack
}
