//! The head block: the current hour in memory, with a write-ahead log that is replayed after a
//! crash.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Write as _};
use std::ops::Bound;
use std::path::{Path, PathBuf};

use serde_bytes::ByteBuf;

use super::batch::{SampleBatch, SampleGroup};
use super::block::{Block, BlockSpan, BlockWriter};
use super::column::Column;
use super::labels::{self, Labels};
use super::names::{INSTANCE, is_detail};
use super::points::Points;
use super::select::SeriesSelection;
use crate::limits::{SERIES_BATCH_BYTES_MAX, SERIES_DETAILS_MAX, SERIES_OPEN_MAX};

/// Length and checksum before each batch.
const RECORD_HEADER_BYTES: usize = 8;

/// All series of an hour that is not over, or for which late measurements may come.
#[derive(Debug)]
pub(crate) struct HeadBlock {
    pub(crate) span: BlockSpan,
    /// When the last batch came, in milliseconds since 1970.
    pub(crate) last_append: i64,
    pub(crate) path: PathBuf,
    /// None after an error: the hour is only in memory.
    log: Option<File>,
    pub(crate) series: BTreeMap<Labels, Column>,
    /// A buffer for the labels to look up.
    text: String,
    pub(crate) sample_count: u64,
    pub(crate) limits: SeriesLimits,
}

/// Counts the series of an hour. Details have a limit of their own, so that hosts with many CPUs
/// can't displace the series that `orch top`, the map and tasks' own metrics need.
#[derive(Debug, Default)]
pub(crate) struct SeriesLimits {
    /// In the order of [`Self::KINDS`]; above the limit once a series was refused.
    counts: [usize; 2],
}

impl SeriesLimits {
    const KINDS: [(usize, &'static str); 2] =
        [(SERIES_OPEN_MAX, "series"), (SERIES_DETAILS_MAX, "detailed series of hosts and tasks")];

    /// Whether a new series is kept.
    fn admit(&mut self, name: &str) -> bool {
        let kind = usize::from(is_detail(name));
        self.counts[kind] = self.counts[kind].saturating_add(1);
        self.counts[kind] <= Self::KINDS[kind].0
    }

    /// Why series of this name, or of any, may be missing.
    pub(crate) fn exceeded(&self, name: Option<&str>) -> Option<String> {
        let kind = (0..Self::KINDS.len()).find(|&kind| {
            self.counts[kind] > Self::KINDS[kind].0
                && name.is_none_or(|name| usize::from(is_detail(name)) == kind)
        })?;
        let (max, what) = Self::KINDS[kind];
        Some(format!(
            "a server got more than {max} {what} in an hour, and drops new ones; add servers"
        ))
    }
}

impl HeadBlock {
    /// Opens it, and replays its log.
    pub(crate) fn open(path: &Path, span: BlockSpan, now: i64) -> Self {
        let mut head = Self {
            span,
            last_append: now,
            path: path.to_owned(),
            log: None,
            series: BTreeMap::new(),
            text: String::new(),
            sample_count: 0,
            limits: SeriesLimits::default(),
        };
        let opened = File::options().create(true).append(true).read(true).open(path);
        match opened.and_then(|log| head.replay(log)) {
            Ok(log) => head.log = Some(log),
            Err(error) => head.abandon_log(&error),
        }
        head
    }

    fn replay(&mut self, log: File) -> io::Result<File> {
        let length = log.metadata()?.len();
        let mut reader = BufReader::new(&log);
        let (mut good, mut bytes) = (0, Vec::new());
        while let Some(read) = read_record(&mut reader, &mut bytes) {
            match SampleBatch::unpack(&bytes) {
                Ok(batch) => self.add_batch(&batch),
                Err(error) => tracing::warn!(%error, "skipped measurements in a log"),
            }
            good += read;
        }
        if good < length {
            // The process was killed, or the disk was full, while it was written.
            log.set_len(good)?;
        }
        Ok(log)
    }

    /// Logs a batch and adds it.
    pub(crate) fn append(&mut self, packed: &[u8], batch: &SampleBatch, now: i64) {
        self.last_append = now;
        if let Some(log) = &mut self.log {
            let mut record = Vec::with_capacity(RECORD_HEADER_BYTES + packed.len());
            // Batches are far shorter.
            record.extend(u32::try_from(packed.len()).unwrap_or(u32::MAX).to_le_bytes());
            record.extend(crc32fast::hash(packed).to_le_bytes());
            record.extend(packed);
            if let Err(error) = log.write_all(&record) {
                self.abandon_log(&error);
            }
        }
        self.add_batch(batch);
    }

    fn abandon_log(&mut self, error: &io::Error) {
        self.log = None;
        tracing::warn!(
            file = %self.path.display(), %error,
            "measurements can't be logged; if this server is killed, it loses up to an hour of them"
        );
    }

    fn add_batch(&mut self, batch: &SampleBatch) {
        let Some(slot) = self.span.slot(batch.at) else { return };
        for group in &batch.groups {
            self.add_group(slot, &batch.instance, group);
        }
    }

    fn add_group(&mut self, slot: u32, instance: &str, group: &SampleGroup) {
        let mut labels = Vec::new();
        for sample in &group.samples {
            labels.clear();
            let all = sample.labels.iter().chain(&group.labels);
            labels.push((INSTANCE, instance));
            labels.extend(all.map(|(name, value)| (name.as_str(), value.as_str())));
            self.text.clear();
            labels::write(&mut self.text, &sample.name, &mut labels);
            let column = match self.series.get_mut(self.text.as_str()) {
                Some(column) => column,
                None if !self.limits.admit(&sample.name) => continue,
                None => self.series.entry(Labels::from_text(&self.text)).or_default(),
            };
            self.sample_count += u64::from(column.push(slot, sample.value));
        }
    }

    /// Makes what was logged durable.
    pub(crate) fn synced(&self) -> Option<File> {
        self.log.as_ref()?.try_clone().ok()
    }

    /// The labels of the next `count` series after `last`; only those of one name, if it is given.
    pub(crate) fn labels(
        &self,
        name: Option<&str>,
        last: Option<&Labels>,
        count: usize,
    ) -> Vec<Labels> {
        // The series of a name are neighbours.
        let from = match last {
            Some(last) => Bound::Excluded(Borrow::<str>::borrow(last)),
            None => Bound::Included(name.unwrap_or_default()),
        };
        let series =
            self.series.range::<str, _>((from, Bound::Unbounded)).map(|(labels, _)| labels);
        let series = series.take_while(|labels| name.is_none_or(|name| labels.name() == name));
        series.take(count).cloned().collect()
    }

    /// The samples of a series in the selected time range.
    pub(crate) fn points(&self, labels: &Labels, selection: &SeriesSelection) -> Points {
        let mut points = Points::default();
        for (slot, value) in self.series.get(labels).into_iter().flat_map(Column::samples) {
            let at = self.span.slot_time(slot);
            if at > selection.from && at <= selection.to {
                points.push(at, value);
            }
        }
        points
    }

    /// Writes it to an immutable block file.
    pub(crate) fn seal(&self, path: &Path) -> io::Result<Block> {
        let mut writer = BlockWriter::create(path, self.span)?;
        for (labels, column) in &self.series {
            writer.add(labels.clone(), vec![ByteBuf::from(column.sealed())])?;
        }
        writer.finish()
    }

    /// Removes the log.
    pub(crate) fn remove(&self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = %self.path.display(), %error, "can't remove a log of measurements");
        }
    }
}

/// Reads the next batch and returns its length including the header; none at the end, or at the
/// first incomplete one.
fn read_record(log: &mut impl io::Read, bytes: &mut Vec<u8>) -> Option<u64> {
    let mut head = [0; RECORD_HEADER_BYTES];
    log.read_exact(&mut head).ok()?;
    let (length, checksum) = head.split_at(4);
    let number =
        |bytes: &[u8]| bytes.first_chunk().map(|bytes: &[u8; 4]| u32::from_le_bytes(*bytes));
    let length = number(length).filter(|length| *length as usize <= SERIES_BATCH_BYTES_MAX)?;
    bytes.clear();
    log.take(u64::from(length)).read_to_end(bytes).ok()?;
    let whole = bytes.len() == length as usize && Some(crc32fast::hash(bytes)) == number(checksum);
    whole.then(|| RECORD_HEADER_BYTES as u64 + u64::from(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_beyond_their_limit_are_reported_and_displace_nothing() {
        let (detail, basic) = ("node_cpu_seconds_total", "container_cpu_usage_seconds_total");
        let mut limits = SeriesLimits { counts: [SERIES_OPEN_MAX - 1, SERIES_DETAILS_MAX - 1] };
        assert!(limits.admit(detail) && limits.exceeded(None).is_none());
        assert!(!limits.admit(detail) && limits.admit(basic));
        assert!(limits.exceeded(Some(detail)).unwrap().contains("detailed series"));
        assert!(limits.exceeded(None).is_some() && limits.exceeded(Some(basic)).is_none());
        assert!(!limits.admit("own_total") && limits.exceeded(Some(basic)).is_some());
    }
}
