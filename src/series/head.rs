//! The hour that is being measured: in memory, and in a log from which it is read again after a crash.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Write as _};
use std::ops::Bound;
use std::path::{Path, PathBuf};

use serde_bytes::ByteBuf;

use super::batch::{Batch, Group};
use super::block::{Block, Span, Writer};
use super::column::Column;
use super::labels::{self, Labels};
use super::names::INSTANCE;
use super::points::Points;
use super::select::Selection;
use crate::limits::{SERIES_BATCH_BYTES_MAX, SERIES_OPEN_MAX};

/// Length and checksum before each batch.
const HEAD_BYTES: usize = 8;

/// All series of an hour that is not over, or for which late measurements may come.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) span: Span,
    /// When the last batch came, in milliseconds since 1970.
    pub(crate) heard: i64,
    pub(crate) path: PathBuf,
    /// None after an error: the hour is only in memory.
    log: Option<File>,
    pub(crate) series: BTreeMap<Labels, Column>,
    /// Holds the labels that are looked for.
    text: String,
    pub(crate) numbers: u64,
    crowded: bool,
}

impl Head {
    /// Continues with what the log has.
    pub(crate) fn open(path: &Path, span: Span, now: i64) -> Self {
        let mut head = Self {
            span,
            heard: now,
            path: path.to_owned(),
            log: None,
            series: BTreeMap::new(),
            text: String::new(),
            numbers: 0,
            crowded: false,
        };
        let opened = File::options().create(true).append(true).read(true).open(path);
        match opened.and_then(|log| head.replay(log)) {
            Ok(log) => head.log = Some(log),
            Err(error) => head.lost(&error),
        }
        head
    }

    fn replay(&mut self, log: File) -> io::Result<File> {
        let length = log.metadata()?.len();
        let mut reader = BufReader::new(&log);
        let (mut good, mut bytes) = (0, Vec::new());
        while let Some(read) = next(&mut reader, &mut bytes) {
            match Batch::unpack(&bytes) {
                Ok(batch) => self.take(&batch),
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
    pub(crate) fn append(&mut self, packed: &[u8], batch: &Batch, now: i64) {
        self.heard = now;
        if let Some(log) = &mut self.log {
            let mut record = Vec::with_capacity(HEAD_BYTES + packed.len());
            // Batches are far shorter.
            record.extend(u32::try_from(packed.len()).unwrap_or(u32::MAX).to_le_bytes());
            record.extend(crc32fast::hash(packed).to_le_bytes());
            record.extend(packed);
            if let Err(error) = log.write_all(&record) {
                self.lost(&error);
            }
        }
        self.take(batch);
    }

    fn lost(&mut self, error: &io::Error) {
        self.log = None;
        tracing::warn!(
            file = %self.path.display(), %error,
            "measurements can't be logged; if this server is killed, it loses up to an hour of them"
        );
    }

    fn take(&mut self, batch: &Batch) {
        let Some(place) = self.span.place(batch.at) else { return };
        for group in &batch.groups {
            self.take_group(place, &batch.instance, group);
        }
    }

    fn take_group(&mut self, place: u32, instance: &str, group: &Group) {
        let mut labels = Vec::new();
        for sample in &group.samples {
            labels.clear();
            let all = sample.labels.iter().chain(&group.labels);
            labels.push((INSTANCE, instance));
            labels.extend(all.map(|(name, value)| (name.as_str(), value.as_str())));
            self.text.clear();
            labels::write(&mut self.text, &sample.name, &mut labels);
            let is_full = self.series.len() >= SERIES_OPEN_MAX;
            let column = match self.series.get_mut(self.text.as_str()) {
                Some(column) => column,
                None if is_full => {
                    if !std::mem::replace(&mut self.crowded, true) {
                        tracing::warn!("more than {SERIES_OPEN_MAX} series; new ones are not kept");
                    }
                    continue;
                }
                None => self.series.entry(Labels::from_text(&self.text)).or_default(),
            };
            self.numbers += u64::from(column.push(place, sample.value));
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

    /// The numbers of a series in the wanted time.
    pub(crate) fn points(&self, labels: &Labels, wanted: &Selection) -> Points {
        let mut points = Points::default();
        for (place, value) in self.series.get(labels).into_iter().flat_map(Column::numbers) {
            let at = self.span.time(place);
            if at > wanted.from && at <= wanted.to {
                points.push(at, value);
            }
        }
        points
    }

    /// Writes it to a file for good.
    pub(crate) fn seal(&self, path: &Path) -> io::Result<Block> {
        let mut writer = Writer::create(path, self.span)?;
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

/// Reads the next batch and returns its length with its head; none at the end, or at the first that is
/// not whole.
fn next(log: &mut impl io::Read, bytes: &mut Vec<u8>) -> Option<u64> {
    let mut head = [0; HEAD_BYTES];
    log.read_exact(&mut head).ok()?;
    let (length, checksum) = head.split_at(4);
    let number =
        |bytes: &[u8]| bytes.first_chunk().map(|bytes: &[u8; 4]| u32::from_le_bytes(*bytes));
    let length = number(length).filter(|length| *length as usize <= SERIES_BATCH_BYTES_MAX)?;
    bytes.clear();
    log.take(u64::from(length)).read_to_end(bytes).ok()?;
    let whole = bytes.len() == length as usize && Some(crc32fast::hash(bytes)) == number(checksum);
    whole.then(|| HEAD_BYTES as u64 + u64::from(length))
}
