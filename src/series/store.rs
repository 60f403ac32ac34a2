//! The measurements of a server: taken, kept for a while, and found again.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::GRID_MS;
use super::batch::Batch;
use super::block::{Block, Span};
use super::budget::{Budget, BudgetError};
use super::found::Found;
use super::head::Head;
use super::points::Points;
use super::select::Selection;
use super::thin::thin;
use crate::limits::{SERIES_AHEAD_MS, SERIES_LATE_MS, SERIES_NUMBERS_MAX};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// An hour is written to its file when nothing has come for it for this long.
const QUIET: i64 = 5 * MINUTE;
/// Late measurements come until then; an hour that gets them all the time is written all the same.
const CLOSED: i64 = SERIES_LATE_MS + HOUR;

/// Series that a query reads from an open hour while it holds the lock.
const SERIES_PER_LOCK: usize = 256;

/// How long numbers of one kind are kept.
#[derive(Debug)]
struct Kind {
    dir: &'static str,
    every: i64,
    places: u32,
    keep: i64,
    /// Its share of the size, in eighths.
    share: u64,
}

/// From fine to coarse. Each is made of the one before.
const KINDS: [Kind; 3] = [
    Kind { dir: "raw", every: GRID_MS, places: 240, keep: 2 * DAY, share: 3 },
    Kind { dir: "minutes", every: 5 * MINUTE, places: 144, keep: 30 * DAY, share: 3 },
    Kind { dir: "hours", every: HOUR, places: 240, keep: 365 * DAY, share: 2 },
];

impl Kind {
    /// The span that has this time.
    fn span(&self, at: i64) -> Span {
        let length = self.every * i64::from(self.places);
        let start = at.div_euclid(length) * length;
        Span { start, every: self.every, places: self.places }
    }
}

/// Why measurements are not taken, or not found.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// They are from a time that is not now.
    #[error("measurements {0}: the clocks of that host and of this server differ; set both by NTP")]
    Time(String),
    /// The answer would be too large.
    #[error(
        "the question needs more than {SERIES_NUMBERS_MAX} numbers; ask for fewer series or a shorter time"
    )]
    TooMany,
    /// The query may not continue.
    #[error(transparent)]
    Budget(#[from] BudgetError),
}

/// Files by the start of their time; several if some measurements came late.
type Blocks = BTreeMap<(i64, u32), Arc<Block>>;

/// The measurements that a server keeps. Clones share them.
#[derive(Debug, Clone)]
pub struct Store(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    size: u64,
    heads: Mutex<Heads>,
    blocks: Mutex<[Blocks; 3]>,
}

#[derive(Debug, Default)]
struct Heads {
    /// By the start of their hour; a second one has what came while the first was written to a file.
    open: BTreeMap<(i64, u32), Head>,
    /// It is being written to a file.
    sealing: Option<Arc<Head>>,
    /// Numbers of earlier hours.
    numbers: u64,
}

impl Heads {
    fn all(&self) -> impl Iterator<Item = &Head> {
        self.sealing.as_deref().into_iter().chain(self.open.values())
    }

    fn by_log(&self, log: &Path) -> Option<&Head> {
        self.all().find(|head| head.path == log)
    }
}

/// What a store has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Size {
    /// Series of the current hour.
    pub series: usize,
    /// Numbers that were taken since the start.
    pub numbers: u64,
    /// Bytes of all files but the logs.
    pub bytes: u64,
}

impl Store {
    /// Opens the measurements in a directory, which need not exist, and keeps about `size` bytes.
    /// Damaged files are put aside.
    ///
    /// # Errors
    /// The directory can't be used.
    pub fn open(dir: &Path, size: u64, now: i64) -> io::Result<Self> {
        let mut blocks = [Blocks::new(), Blocks::new(), Blocks::new()];
        for (kind, blocks) in KINDS.iter().zip(&mut blocks) {
            let dir = dir.join(kind.dir);
            fs::create_dir_all(&dir)?;
            for path in files(&dir)? {
                let Some(key) = key(&path) else { continue };
                match Block::open(&path) {
                    Ok(block) => drop(blocks.insert(key, Arc::new(block))),
                    Err(error) => {
                        let file = path.display();
                        tracing::warn!(%file, %error, "damaged measurements; renamed to *.damaged");
                        fs::rename(&path, path.with_extension("damaged"))?;
                    }
                }
            }
        }
        let logs = dir.join("log");
        fs::create_dir_all(&logs)?;
        let mut heads = Heads::default();
        for path in files(&logs)? {
            if let Some(key) = key(&path) {
                heads.open.insert(key, Head::open(&path, KINDS[0].span(key.0), now));
            }
        }
        let (heads, blocks) = (Mutex::new(heads), Mutex::new(blocks));
        Ok(Self(Arc::new(Shared { dir: dir.to_owned(), size, heads, blocks })))
    }

    /// Takes a batch, which is also given as it was packed. It is in the log when this returns, and
    /// durable after the next [`tick`](Self::tick).
    ///
    /// # Errors
    /// It is of another time.
    pub fn append(&self, batch: &Batch, packed: &[u8], now: i64) -> Result<(), Refused> {
        let ahead = batch.at - now;
        if ahead > SERIES_AHEAD_MS {
            return Err(Refused::Time(format!("are {} s ahead of now", ahead / 1000)));
        }
        if -ahead > SERIES_LATE_MS {
            return Err(Refused::Time(format!("are {} min old", -ahead / MINUTE)));
        }
        let span = KINDS[0].span(batch.at);
        let mut heads = self.heads();
        let open = heads.open.range((span.start, 0)..=(span.start, u32::MAX)).next_back();
        let key = open.map_or_else(|| self.free(span.start), |(key, _)| *key);
        let head = heads.open.entry(key).or_insert_with(|| Head::open(&self.log(key), span, now));
        head.append(packed, batch, now);
        Ok(())
    }

    fn log(&self, (start, number): (i64, u32)) -> PathBuf {
        self.0.dir.join("log").join(format!("{start}.{number}"))
    }

    /// A name that no log has.
    fn free(&self, start: i64) -> (i64, u32) {
        let mut keys = (0..).map(|number| (start, number));
        keys.find(|key| !self.log(*key).exists()).unwrap_or((start, u32::MAX))
    }

    fn heads(&self) -> MutexGuard<'_, Heads> {
        self.0.heads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn blocks(&self) -> MutexGuard<'_, [Blocks; 3]> {
        self.0.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What it has.
    pub fn size(&self) -> Size {
        let heads = self.heads();
        let series = heads.open.values().next_back().map_or(0, |head| head.series.len());
        let numbers = heads.numbers + heads.open.values().map(|head| head.numbers).sum::<u64>();
        drop(heads);
        let bytes = self.blocks().iter().flat_map(BTreeMap::values).map(|block| block.bytes).sum();
        Size { series, numbers, bytes }
    }

    /// The wanted series, of each time in the finest kind that there is.
    ///
    /// # Errors
    /// There are too many numbers.
    pub fn select(&self, wanted: &Selection) -> Result<Found, Refused> {
        self.select_within(wanted, &Budget::default())
    }

    /// Like [`select`](Self::select), as a part of a query.
    ///
    /// # Errors
    /// The budget is used up.
    pub fn select_within(&self, wanted: &Selection, budget: &Budget) -> Result<Found, Refused> {
        let (logs, first_head) = {
            let heads = self.heads();
            let of_time =
                |head: &&Head| head.span.end() > wanted.from && head.span.start <= wanted.to;
            let logs: Vec<_> = heads.all().filter(of_time).map(|head| head.path.clone()).collect();
            (logs, heads.open.keys().next().map(|(start, _)| *start))
        };
        // Before the files, so that an hour that is being written to one is not missed.
        let mut recent = Found::default();
        for log in logs {
            self.select_recent(&log, wanted, &mut recent, budget)?;
        }
        let mut found = Found::default();
        let blocks = self.blocks().clone();
        let mut to = wanted.to;
        // Coarse to fine, since they are found in the order of their times.
        let mut parts = Vec::new();
        for (kind, blocks) in KINDS.iter().zip(&blocks) {
            // A row may stand for a time that began before.
            let from =
                if kind.every > GRID_MS { wanted.from - 2 * kind.every } else { wanted.from };
            parts.push((from, to, blocks));
            let begin = blocks.keys().next().map(|(start, _)| *start);
            let head = first_head.filter(|_| kind.every == GRID_MS);
            to = to.min(begin.into_iter().chain(head).min().unwrap_or(i64::MAX) - 1);
        }
        for (from, to, blocks) in parts.into_iter().rev() {
            for block in blocks.values() {
                if block.span.end() > from && block.span.start <= to {
                    block.select(wanted, (from, to), &mut found, budget)?;
                }
            }
        }
        found.add(recent)?;
        Ok(found)
    }

    /// Reads an open hour in slices, and matches them without the lock, so that new measurements
    /// never wait for a query. Ends early if the hour has become a file.
    fn select_recent(
        &self,
        log: &Path,
        wanted: &Selection,
        found: &mut Found,
        budget: &Budget,
    ) -> Result<(), BudgetError> {
        let mut last = None;
        loop {
            let next = |head: &Head| head.labels(wanted.name(), last.as_ref(), SERIES_PER_LOCK);
            let slice = self.heads().by_log(log).map(next).unwrap_or_default();
            last = slice.last().cloned();
            if last.is_none() {
                return Ok(());
            }
            let mut matching = Vec::new();
            for labels in slice {
                if wanted.wants(&labels, budget)? {
                    matching.push(labels);
                }
            }
            let heads = self.heads();
            let Some(head) = heads.by_log(log) else { return Ok(()) };
            for labels in matching {
                let points = match wanted.labels_only {
                    true => Points::default(),
                    false => head.points(&labels, wanted),
                };
                if wanted.labels_only || !points.is_empty() {
                    budget.reserve(found.put(labels, points))?;
                }
            }
        }
    }

    /// Makes durable what has come, writes hours that are over to files, thins old ones and removes the
    /// oldest. To be called once for each point of the grid, by one caller; may take seconds.
    pub fn tick(&self, now: i64) {
        let logs: Vec<_> = self.heads().open.values().filter_map(Head::synced).collect();
        let synced = logs.iter().try_for_each(fs::File::sync_data);
        let done = synced.and_then(|()| self.seal(now)).and_then(|()| self.thin(now));
        if let Err(error) = done {
            let dir = self.0.dir.display();
            tracing::warn!(%dir, %error, "can't write measurements; trying again in 15 s");
        }
        self.remove_old(now);
    }

    fn seal(&self, now: i64) -> io::Result<()> {
        loop {
            let mut heads = self.heads();
            let due = heads.open.iter().find(|(_, head)| {
                let over = now - head.span.end();
                over > CLOSED || (over > QUIET && now - head.heard > QUIET)
            });
            let Some(key) = due.map(|(key, _)| *key) else { return Ok(()) };
            let Some(head) = heads.open.remove(&key).map(Arc::new) else { return Ok(()) };
            heads.sealing = Some(head.clone());
            drop(heads);
            let sealed = self.path(0, key.0).and_then(|(key, path)| {
                let block = head.seal(&path)?;
                tracing::debug!(file = %path.display(), bytes = block.bytes, "wrote an hour");
                self.blocks()[0].insert(key, Arc::new(block));
                Ok(())
            });
            let mut heads = self.heads();
            heads.sealing = None;
            if sealed.is_ok() {
                head.remove();
                heads.numbers += head.numbers;
            } else {
                heads.open.extend(Arc::into_inner(head).map(|head| (key, head)));
                return sealed;
            }
        }
    }

    /// A free name for a block.
    fn path(&self, kind: usize, start: i64) -> io::Result<((i64, u32), PathBuf)> {
        let dir = self.0.dir.join(KINDS[kind].dir);
        let blocks = self.blocks();
        let taken = blocks[kind].range((start, 0)..=(start, u32::MAX)).next_back();
        let number = taken.map_or(0, |((_, number), _)| number + 1);
        Ok(((start, number), dir.join(format!("{start}.{number}"))))
    }

    fn thin(&self, now: i64) -> io::Result<()> {
        for (kind, coarse) in KINDS.iter().enumerate().skip(1) {
            let finer = self.blocks()[kind - 1].clone();
            let mut spans: Vec<Span> = Vec::new();
            for (start, _) in finer.keys() {
                let span = coarse.span(*start);
                if !spans.contains(&span) {
                    spans.push(span);
                }
            }
            // The finer blocks have to be complete.
            let grace = CLOSED * i64::try_from(kind).unwrap_or(1) + HOUR;
            for span in spans.into_iter().filter(|span| now - span.end() > grace) {
                if self.blocks()[kind].contains_key(&(span.start, 0)) {
                    continue;
                }
                let parts = finer.range((span.start, 0)..(span.end(), 0));
                let parts: Vec<_> = parts.map(|(_, block)| block.clone()).collect();
                let (key, path) = self.path(kind, span.start)?;
                let block = thin(&parts, &path, span)?;
                self.blocks()[kind].insert(key, Arc::new(block));
            }
        }
        Ok(())
    }

    fn remove_old(&self, now: i64) {
        let mut blocks = self.blocks();
        for (kind, blocks) in KINDS.iter().zip(blocks.iter_mut()) {
            let most = self.0.size / 8 * kind.share;
            let mut bytes: u64 = blocks.values().map(|block| block.bytes).sum();
            while let Some(first) = blocks.first_entry() {
                let block = first.get();
                if bytes <= most && block.span.end() > now - kind.keep {
                    break;
                }
                if let Err(error) = fs::remove_file(&block.path) {
                    let file = block.path.display();
                    tracing::warn!(%file, %error, "can't remove old measurements");
                }
                bytes -= block.bytes;
                first.remove();
            }
        }
    }
}

fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

/// The start and the number in a file's name.
fn key(path: &Path) -> Option<(i64, u32)> {
    let (start, number) = path.file_name()?.to_str()?.split_once('.')?;
    Some((start.parse().ok()?, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::super::batch::Group;
    use super::super::points::Row;
    use super::super::select::Matcher;
    use super::*;

    /// A Monday.
    const BEGIN: i64 = 1_766_361_600_000;

    fn put(store: &Store, at: i64, value: f64, now: i64) -> Result<(), Refused> {
        let mut group = Group::new([("instance", "n1".to_owned())]);
        group.add("load", value);
        group.add("ticks_total", value * 10.0);
        let batch = Batch { at, groups: vec![group], ..Batch::default() };
        store.append(&batch, &batch.pack().unwrap(), now)
    }

    fn read(store: &Store, name: &str, from: i64, to: i64) -> Vec<(i64, f64)> {
        let matchers = vec![Matcher::named(name)];
        let wanted = Selection { matchers, from, to, labels_only: false };
        let found = store.select(&wanted).unwrap();
        assert!(found.gaps.is_empty(), "{:?}", found.gaps);
        let series = found.into_series().pop().unwrap_or_default().points;
        series.at.into_iter().zip(series.value).collect()
    }

    #[test]
    fn what_was_taken_is_there_after_a_kill_and_in_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let open = |now| Store::open(dir.path(), 1 << 30, now).unwrap();
        let mut store = open(BEGIN);
        for place in 0..300 {
            let at = BEGIN + place * GRID_MS;
            put(&store, at, place as f64, at).unwrap();
            // The same again, as from an agent that has got no answer.
            put(&store, at, place as f64, at).unwrap();
            if place == 100 {
                // Killed: nothing is closed.
                store = open(at);
            }
        }
        let end = BEGIN + 300 * GRID_MS;
        let all = read(&store, "load", BEGIN - 1, end);
        assert_eq!((all.len(), all[299]), (300, (end - GRID_MS, 299.0)));
        store.tick(BEGIN + HOUR + MINUTE);
        assert_eq!(store.size().bytes, 0);
        store.tick(BEGIN + 2 * HOUR + 2 * QUIET);
        assert!(store.size().bytes > 0);
        assert_eq!(read(&store, "load", BEGIN - 1, end), all);
        // Late ones complete an hour that is written.
        let late = end + GRID_MS;
        put(&store, late, 7.0, late + HOUR).unwrap();
        assert_eq!(read(&store, "load", end, late), [(late, 7.0)]);
        assert_eq!(read(&open(late + HOUR), "load", BEGIN - 1, late).len(), 301);
    }

    #[test]
    fn old_numbers_become_rows_and_the_oldest_go() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 1 << 30, BEGIN).unwrap();
        let days = 12;
        for place in 0..days * 1440 {
            // Once a minute is enough here.
            let at = BEGIN + place * MINUTE;
            put(&store, at, (place % 5) as f64, at).unwrap();
            if place % 60 == 59 {
                store.tick(at);
            }
        }
        let end = BEGIN + days * DAY;
        let matchers = vec![Matcher::named("load")];
        let wanted = Selection { matchers, from: BEGIN - 1, to: end, labels_only: false };
        let series = store.select(&wanted).unwrap().into_series();
        let points = &series[0].points;
        assert!(points.at.is_sorted() && points.at[0] < BEGIN + 5 * MINUTE);
        let row = points.rows[0];
        assert_eq!(row, (5 * MINUTE, Row { min: 0.0, max: 4.0, sum: 10.0, count: 5.0 }));
        let rows = points.rows.len();
        assert!((9 * 288..11 * 288).contains(&rows), "{rows}");
        let fine = points.len() - rows;
        assert!((2 * 1440 - 60..3 * 1440).contains(&fine), "{fine}");
        let hours = fs::read_dir(dir.path().join("hours")).unwrap().count();
        assert_eq!(hours, 1);
        // A smaller size removes the oldest of each kind.
        let before = store.size().bytes;
        drop(store);
        let small = Store::open(dir.path(), before / 2, end).unwrap();
        small.tick(end);
        assert!(small.size().bytes <= before / 2);
        assert!(!read(&small, "load", end - DAY / 2, end).is_empty());
    }

    #[test]
    fn a_selection_keeps_to_its_budget_in_memory_and_in_files() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 1 << 30, BEGIN).unwrap();
        let count = 2 * SERIES_PER_LOCK + 1;
        let group = |number: usize| {
            let mut group = Group::new([("n", number.to_string())]);
            group.add("load", 1.0);
            group
        };
        let batch =
            Batch { at: BEGIN, groups: (0..count).map(group).collect(), ..Batch::default() };
        store.append(&batch, &batch.pack().unwrap(), BEGIN).unwrap();
        for (now, labels_only) in [(0, true), (0, false), (DAY, true), (DAY, false)] {
            store.tick(BEGIN + now);
            let select = |matcher, budget| {
                let wanted = Selection { matchers: vec![matcher], from: 0, to: BEGIN, labels_only };
                store.select_within(&wanted, &budget)
            };
            let found = select(Matcher::named("load"), Budget::default()).unwrap();
            assert_eq!(found.len(), count);
            let tight =
                select(Matcher::named("load"), Budget::fixed(found.bytes() - 1, usize::MAX));
            assert!(matches!(tight, Err(Refused::Budget(BudgetError::Memory))));
            // Also while nothing matches.
            let cancelled = select(Matcher::is("n", "none"), Budget::fixed(usize::MAX, count / 2));
            assert!(matches!(cancelled, Err(Refused::Budget(BudgetError::Cancelled))));
        }
    }

    #[test]
    fn measurements_of_another_time_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 1 << 30, BEGIN).unwrap();
        let error = |at| put(&store, at, 1.0, BEGIN).unwrap_err().to_string();
        assert!(error(BEGIN + 600_000).contains("600 s ahead of now"));
        assert!(error(BEGIN - DAY).contains("1440 min old"));
        // Other files in the way are put aside.
        fs::write(dir.path().join("raw/5.0"), "junk").unwrap();
        Store::open(dir.path(), 1 << 30, BEGIN).unwrap();
        assert!(dir.path().join("raw/5.damaged").exists());
    }
}
