//! A file with all series of one time span, sorted, in chunks that are read one by one.
//!
//! Each chunk has its series' labels and their columns, compressed separately, so that only the
//! columns of selected series are decompressed. The index is at the end.

#![expect(clippy::disallowed_methods, reason = "a simulated server keeps no measurements")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::GRID_MS;
use super::budget::{BudgetError, QueryBudget};
use super::column;
use super::disk::sync_directory;
use super::labels::Labels;
use super::names::PROJECT;
use super::points::{Points, Rollup};
use super::select::SeriesSelection;
use super::series_set::SeriesSet;
use crate::limits::{SERIES_CHUNK_BYTES, SERIES_CHUNK_BYTES_MAX};

/// At the start and the end of the file; the digit is the format's version.
const MAGIC: &[u8; 8] = b"orch-ts1";
/// Columns compress quickly at this level, and hardly get smaller above it.
const COMPRESSION_LEVEL: i32 = 3;
/// The length of the index, its checksum, and the magic number.
const FOOTER_BYTES: usize = 16;

/// The columns of a series: the last values alone, or also minima, maxima, sums and counts.
pub(crate) type Columns = Vec<ByteBuf>;

/// The time span of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockSpan {
    /// Milliseconds since 1970.
    pub(crate) start: i64,
    /// The resolution: milliseconds per slot.
    pub(crate) every: i64,
    /// Slots per series.
    pub(crate) places: u32,
}

impl BlockSpan {
    /// Where the next one starts.
    pub(crate) fn end(self) -> i64 {
        self.start + self.every * i64::from(self.places)
    }

    /// The last grid time that a slot covers.
    pub(crate) fn slot_time(self, slot: u32) -> i64 {
        self.start + self.every * (i64::from(slot) + 1) - GRID_MS
    }

    /// The slot of this time.
    pub(crate) fn slot(self, at: i64) -> Option<u32> {
        let slot = u32::try_from((at - self.start).div_euclid(self.every)).ok()?;
        (slot < self.places).then_some(slot)
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct BlockIndex {
    span: BlockSpan,
    chunks: Vec<ChunkMeta>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ChunkMeta {
    first: Labels,
    at: u64,
    labels: SectionMeta,
    columns: SectionMeta,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct SectionMeta {
    packed: u32,
    bytes: u32,
    checksum: u32,
}

/// A block that is being written.
#[derive(Debug)]
pub(crate) struct BlockWriter {
    path: PathBuf,
    file: BufWriter<File>,
    at: u64,
    index: BlockIndex,
    labels: Vec<Labels>,
    columns: Vec<Columns>,
    bytes: usize,
}

impl BlockWriter {
    pub(crate) fn create(path: &Path, span: BlockSpan) -> io::Result<Self> {
        let mut file = BufWriter::new(File::create(path.with_extension("new"))?);
        file.write_all(MAGIC)?;
        let index = BlockIndex { span, chunks: Vec::new() };
        let labels = Vec::new();
        let columns = Vec::new();
        Ok(Self { path: path.to_owned(), file, at: 8, index, labels, columns, bytes: 0 })
    }

    /// Adds a series, in the order of the labels.
    pub(crate) fn add(&mut self, labels: Labels, columns: Columns) -> io::Result<()> {
        self.bytes += columns.iter().map(|column| column.len()).sum::<usize>();
        self.labels.push(labels);
        self.columns.push(columns);
        if self.bytes >= SERIES_CHUNK_BYTES || self.labels.len() * 64 >= SERIES_CHUNK_BYTES {
            self.end_chunk()?;
        }
        Ok(())
    }

    fn end_chunk(&mut self) -> io::Result<()> {
        let labels = std::mem::take(&mut self.labels);
        let columns = std::mem::take(&mut self.columns);
        self.bytes = 0;
        let Some(first) = labels.first().cloned() else { return Ok(()) };
        let at = self.at;
        let chunk = ChunkMeta {
            first,
            at,
            labels: self.write_section(&labels)?,
            columns: self.write_section(&columns)?,
        };
        self.index.chunks.push(chunk);
        Ok(())
    }

    fn write_section(&mut self, value: &impl Serialize) -> io::Result<SectionMeta> {
        let bytes = rmp_serde::to_vec(value).map_err(io::Error::other)?;
        let packed = zstd::bulk::compress(&bytes, COMPRESSION_LEVEL)?;
        self.file.write_all(&packed)?;
        self.at += packed.len() as u64;
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).map_err(io::Error::other);
        let checksum = crc32fast::hash(&packed);
        Ok(SectionMeta { packed: length(&packed)?, bytes: length(&bytes)?, checksum })
    }

    /// Makes the file durable under its name.
    pub(crate) fn finish(mut self) -> io::Result<Block> {
        self.end_chunk()?;
        let index = rmp_serde::to_vec(&self.index).map_err(io::Error::other)?;
        self.file.write_all(&index)?;
        let length = u32::try_from(index.len()).map_err(io::Error::other)?;
        self.file.write_all(&length.to_le_bytes())?;
        self.file.write_all(&crc32fast::hash(&index).to_le_bytes())?;
        self.file.write_all(MAGIC)?;
        let file = self.file.into_inner().map_err(|error| error.into_error())?;
        file.sync_data()?;
        drop(file);
        fs::rename(self.path.with_extension("new"), &self.path)?;
        if let Some(dir) = self.path.parent() {
            sync_directory(dir)?;
        }
        Block::open(&self.path)
    }
}

/// A file with series.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) path: PathBuf,
    pub(crate) span: BlockSpan,
    pub(crate) bytes: u64,
    file: File,
    chunks: Vec<ChunkMeta>,
    /// Its damage has been logged.
    warned: AtomicBool,
    project_bytes: OnceLock<BTreeMap<String, u64>>,
}

/// Why a chunk was not read to its end.
#[derive(Debug, thiserror::Error)]
enum SelectError {
    #[error(transparent)]
    Damaged(#[from] io::Error),
    #[error(transparent)]
    Budget(#[from] BudgetError),
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl Block {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let mut footer = [0; FOOTER_BYTES];
        let end = bytes.checked_sub(FOOTER_BYTES as u64).ok_or_else(|| damaged("it is cut"))?;
        file.read_exact_at(&mut footer, end)?;
        let number = |at: usize| {
            footer[at..].first_chunk().map_or(0, |bytes: &[u8; 4]| u32::from_le_bytes(*bytes))
        };
        let length = number(0);
        let checksum = number(4);
        let start = match end.checked_sub(u64::from(length)) {
            Some(start) if footer.ends_with(MAGIC) => start,
            _ => return Err(damaged("it has no end")),
        };
        let mut index = vec![0; length as usize];
        file.read_exact_at(&mut index, start)?;
        if crc32fast::hash(&index) != checksum {
            return Err(damaged("its index is damaged"));
        }
        let BlockIndex { span, chunks } =
            rmp_serde::from_slice(&index).map_err(io::Error::other)?;
        if span.every < GRID_MS || span.places == 0 {
            return Err(damaged("it is of no time"));
        }
        let path = path.to_owned();
        let warned = AtomicBool::new(false);
        Ok(Self { path, span, bytes, file, chunks, warned, project_bytes: OnceLock::new() })
    }

    /// The bytes of each project, estimated by its part of each chunk's series; empty: hosts. The
    /// first call reads all labels.
    pub(crate) fn project_bytes(&self) -> &BTreeMap<String, u64> {
        self.project_bytes.get_or_init(|| {
            let mut all = BTreeMap::new();
            for chunk in &self.chunks {
                let labels: Vec<Labels> =
                    self.read_section(chunk.at, chunk.labels).unwrap_or_default();
                let bytes = u64::from(chunk.labels.packed) + u64::from(chunk.columns.packed);
                for series in labels.chunk_by(|left, right| left.get(PROJECT) == right.get(PROJECT))
                {
                    *all.entry(series[0].get(PROJECT).to_owned()).or_default() +=
                        (bytes * series.len() as u64).div_ceil(labels.len() as u64);
                }
            }
            all
        })
    }

    fn read_section<T: DeserializeOwned>(&self, at: u64, part: SectionMeta) -> io::Result<T> {
        if part.packed.max(part.bytes) as usize > SERIES_CHUNK_BYTES_MAX {
            return Err(damaged("a part is too long"));
        }
        let mut packed = vec![0; part.packed as usize];
        self.file.read_exact_at(&mut packed, at)?;
        if crc32fast::hash(&packed) != part.checksum {
            return Err(damaged("a part is damaged"));
        }
        let bytes = zstd::bulk::decompress(&packed, part.bytes as usize)?;
        rmp_serde::from_slice(&bytes).map_err(io::Error::other)
    }

    fn columns(&self, chunk: &ChunkMeta) -> io::Result<Vec<Columns>> {
        self.read_section(chunk.at + u64::from(chunk.labels.packed), chunk.columns)
    }

    /// The chunks that can have series of this name.
    fn chunks_of(&self, name: Option<&str>) -> Range<usize> {
        let Some(name) = name else { return 0..self.chunks.len() };
        let end = self.chunks.partition_point(|chunk| chunk.first.name() <= name);
        // The one before the first that begins with the name may end with it.
        let begin = self.chunks.partition_point(|chunk| chunk.first.name() < name);
        begin.saturating_sub(1)..end
    }

    /// Adds the samples of the selected series after `from`, up to and including `to`.
    pub(crate) fn select(
        &self,
        selection: &SeriesSelection,
        (from, to): (i64, i64),
        found: &mut SeriesSet,
        budget: &QueryBudget,
    ) -> Result<(), BudgetError> {
        for chunk in self.chunks.get(self.chunks_of(selection.name())).unwrap_or_default() {
            match self.select_in(chunk, selection, (from, to), found, budget) {
                Ok(()) => {}
                Err(SelectError::Damaged(error)) => found.gaps.push(self.report_damage(&error)),
                Err(SelectError::Budget(error)) => return Err(error),
            }
        }
        Ok(())
    }

    fn select_in(
        &self,
        chunk: &ChunkMeta,
        selection: &SeriesSelection,
        (from, to): (i64, i64),
        found: &mut SeriesSet,
        budget: &QueryBudget,
    ) -> Result<(), SelectError> {
        let labels: Vec<Labels> = self.read_section(chunk.at, chunk.labels)?;
        let mut columns = None;
        for (number, labels) in labels.into_iter().enumerate() {
            if !selection.matches(&labels, budget)? {
                continue;
            }
            if selection.labels_only {
                budget.reserve(found.put(labels, Points::default()))?;
                continue;
            }
            let columns = match &columns {
                Some(columns) => columns,
                None => columns.insert(self.columns(chunk)?),
            };
            let columns = columns.get(number).ok_or_else(|| damaged("a column is missing"))?;
            let mut points = Points::default();
            for (slot, value, row) in self.samples(columns) {
                let at = self.span.slot_time(slot);
                match row {
                    _ if at <= from || at > to => {}
                    Some(row) => points.push_rollup(at, value, self.span.every, row),
                    None => points.push(at, value),
                }
            }
            if !points.is_empty() {
                budget.reserve(found.put(labels, points))?;
            }
        }
        Ok(())
    }

    /// The samples of a series: slot, last value, and its rollup, if any.
    pub(crate) fn samples(&self, columns: &Columns) -> Vec<(u32, f64, Option<Rollup>)> {
        let read = |index: usize| {
            let column = columns.get(index).map(|column| column.as_slice());
            column::read(column.unwrap_or_default(), self.span.places)
        };
        if self.span.every == GRID_MS {
            return read(0).map(|(slot, value)| (slot, value, None)).collect();
        }
        if columns.len() < 5 {
            return read(0).map(|(slot, value)| (slot, value, Some(Rollup::one(value)))).collect();
        }
        let rows = read(0).zip(read(1)).zip(read(2)).zip(read(3)).zip(read(4));
        rows.map(|(((((slot, last), (_, min)), (_, max)), (_, sum)), (_, count))| {
            (slot, last, Some(Rollup { min, max, sum, count }))
        })
        .collect()
    }

    /// Describes damage to the block, and logs it once.
    pub(crate) fn report_damage(&self, error: &io::Error) -> String {
        let at = |at: i64| jiff::Timestamp::from_millisecond(at).unwrap_or_default();
        let from = at(self.span.start);
        let to = at(self.span.end());
        let text = format!("measurements from {from} to {to} are incomplete here: {error}");
        if !self.warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(file = %self.path.display(), "{text}");
        }
        text
    }
}

/// Reads the series of a block in order.
#[derive(Debug)]
pub(crate) struct BlockReader<'a> {
    pub(crate) block: &'a Block,
    chunk: usize,
    series: std::vec::IntoIter<(Labels, Columns)>,
}

impl<'a> BlockReader<'a> {
    pub(crate) fn new(block: &'a Block) -> Self {
        Self { block, chunk: 0, series: Vec::new().into_iter() }
    }
}

impl Iterator for BlockReader<'_> {
    type Item = (Labels, Columns);

    fn next(&mut self) -> Option<(Labels, Columns)> {
        loop {
            if let Some(next) = self.series.next() {
                return Some(next);
            }
            let chunk = self.block.chunks.get(self.chunk)?;
            self.chunk += 1;
            let labels = self.block.read_section::<Vec<Labels>>(chunk.at, chunk.labels);
            match labels.and_then(|labels| Ok((labels, self.block.columns(chunk)?))) {
                Ok((labels, columns)) => {
                    self.series = labels.into_iter().zip(columns).collect::<Vec<_>>().into_iter();
                }
                Err(error) => drop(self.block.report_damage(&error)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::select::Matcher;
    use super::column::Column;
    use super::*;

    const SPAN: BlockSpan = BlockSpan { start: 3_600_000, every: GRID_MS, places: 240 };

    fn labels(name: &str, number: u32) -> Labels {
        Labels::new(name, [("number", format!("{number:05}").as_str())])
    }

    fn block(path: &Path) -> Block {
        let mut writer = BlockWriter::create(path, SPAN).unwrap();
        for name in ["a", "b", "c"] {
            for number in 0..3000_u32 {
                let mut column = Column::default();
                for slot in 0..240 {
                    column.push(slot, f64::from(number * slot % 97));
                }
                writer.add(labels(name, number), vec![ByteBuf::from(column.sealed())]).unwrap();
            }
        }
        writer.finish().unwrap()
    }

    fn select(block: &Block, matchers: Vec<Matcher>) -> SeriesSet {
        let range = (SPAN.start, SPAN.start + 30_000);
        let (from, to) = range;
        let mut found = SeriesSet::default();
        let selection = SeriesSelection { matchers, from, to, labels_only: false };
        block.select(&selection, range, &mut found, &QueryBudget::default()).unwrap();
        found
    }

    #[test]
    fn series_are_found_by_name_and_label() {
        let dir = tempfile::tempdir().unwrap();
        let block = block(&dir.path().join("block"));
        for name in ["a", "b", "c"] {
            assert_eq!(select(&block, vec![Matcher::named(name)]).len(), 3000, "{name}");
        }
        assert_eq!(select(&block, vec![Matcher::named("d")]).len(), 0);
        let one = vec![Matcher::is("number", "00007")];
        let found = select(&block, one).into_series();
        assert_eq!((found.len(), &found[1].labels), (3, &labels("b", 7)));
        assert_eq!(
            (&found[1].points.at, &found[1].points.value),
            (&vec![3_615_000, 3_630_000], &vec![7.0, 14.0])
        );
        assert_eq!(BlockReader::new(&block).count(), 9000);
    }

    #[test]
    fn damage_takes_a_part_and_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("block");
        let length = block(&path).bytes;
        let bytes = fs::read(&path).unwrap();
        let mut hurt = bytes.clone();
        hurt[length as usize / 2] ^= 1;
        fs::write(&path, &hurt).unwrap();
        let found = select(&Block::open(&path).unwrap(), Vec::new());
        assert!((3000..9000).contains(&found.len()), "{}", found.len());
        assert!(found.gaps[0].contains("from 1970-01-01T01:00:00Z to"), "{:?}", found.gaps);
        for end in [0, 5, 100, bytes.len() - 1] {
            fs::write(&path, &bytes[..end]).unwrap();
            assert!(Block::open(&path).is_err(), "{end}");
        }
    }
}
