//! The files of the access log, and the bound on their size.
//!
//! A file is named by the offset of its first byte in the job's log, and is never renamed or
//! truncated, so that offsets stay valid for searches and log shippers. The job with the largest log
//! loses its oldest file first: a busy job can't displace the lines of a quiet one.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::model::name::{JobName, ProjectName};

/// Counted for each file beside its contents, which bounds the number of files too.
const FILE_OVERHEAD_BYTES: u64 = 16 << 10;

/// One file: the offsets of its first byte, and after its last.
#[derive(Debug, Clone, Copy)]
pub(super) struct AccessLogFile {
    pub(super) start: u64,
    pub(super) end: u64,
}

impl AccessLogFile {
    pub(super) fn path(self, directory: &Path) -> PathBuf {
        directory.join(format!("{:020}.jsonl", self.start))
    }

    fn cost(self) -> u64 {
        self.end - self.start + FILE_OVERHEAD_BYTES
    }
}

/// The directory of a job, whose names are validated first.
pub(super) fn directory(root: &Path, project: &str, job: &str) -> io::Result<PathBuf> {
    if project.parse::<ProjectName>().is_err() || job.parse::<JobName>().is_err() {
        return Err(io::Error::other("invalid name of a project or job"));
    }
    Ok(root.join(project).join(job))
}

/// The files of a job, oldest first.
pub(super) fn list(directory: &Path) -> io::Result<Vec<AccessLogFile>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    // Sizes are read after all names, so that only the last file can still grow.
    let entries = entries.collect::<io::Result<Vec<_>>>()?;
    let file = |entry: &fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let start: u64 =
            name.strip_suffix(".jsonl").filter(|stem| stem.len() == 20)?.parse().ok()?;
        Some(AccessLogFile { start, end: start.checked_add(entry.metadata().ok()?.len())? })
    };
    let mut files: Vec<_> = entries.iter().filter_map(file).collect();
    files.sort_unstable_by_key(|file| file.start);
    Ok(files)
}

#[derive(Debug, Default)]
struct JobLogFiles {
    files: Vec<AccessLogFile>,
    /// The last file is known to end with a whole line.
    is_intact: bool,
}

impl JobLogFiles {
    fn cost(&self) -> u64 {
        self.files.iter().map(|file| file.cost()).sum()
    }

    /// Opens the last file, or starts a new one if that is full, torn, or changed by another program.
    fn open_last(&mut self, directory: &Path, file_bytes: u64) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.append(true).mode(0o640);
        if let Some(last) = self.files.last()
            && self.is_intact
            && last.end - last.start < file_bytes
            && let Ok(file) = options.open(last.path(directory))
            && file.metadata()?.len() == last.end - last.start
        {
            return Ok(file);
        }
        let start = self.files.last().map_or(0, |last| last.end);
        let next = AccessLogFile { start, end: start };
        DirBuilder::new().recursive(true).mode(0o750).create(directory)?;
        let file = options.create(true).open(next.path(directory))?;
        // An empty last file has the same name.
        self.files.retain(|known| known.start != start);
        self.files.push(next);
        Ok(file)
    }
}

/// The files of all jobs.
#[derive(Debug)]
pub(super) struct AccessLogFiles {
    root: PathBuf,
    jobs: BTreeMap<PathBuf, JobLogFiles>,
    used: u64,
    file_bytes: u64,
    max_bytes: u64,
}

impl AccessLogFiles {
    /// Finds the files of earlier processes.
    pub(super) fn open(root: PathBuf, file_bytes: u64, max_bytes: u64) -> Self {
        let children = |path: PathBuf| {
            fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path())
        };
        let mut jobs = BTreeMap::new();
        for directory in children(root.clone()).flat_map(children) {
            let files = list(&directory).unwrap_or_default();
            jobs.insert(directory, JobLogFiles { files, is_intact: false });
        }
        let used = jobs.values().map(JobLogFiles::cost).sum();
        Self { root, jobs, used, file_bytes, max_bytes }
    }

    /// Appends whole lines. An error comes with the number of bytes that were written.
    pub(super) fn append(
        &mut self,
        project: &str,
        job: &str,
        text: &[u8],
    ) -> Result<(), (usize, io::Error)> {
        let directory = directory(&self.root, project, job).map_err(|error| (0, error))?;
        let job = self.jobs.entry(directory.clone()).or_default();
        let before = job.cost();
        let mut file = job.open_last(&directory, self.file_bytes).map_err(|error| (0, error))?;
        let result = file.write_all(text);
        job.is_intact = result.is_ok();
        let mut written = text.len() as u64;
        if let Some(last) = job.files.last_mut() {
            if result.is_err() {
                let size = file.metadata().map_or(0, |metadata| metadata.len());
                written = size.saturating_sub(last.end - last.start);
            }
            last.end += written;
        }
        self.used += job.cost() - before;
        self.evict();
        result.map_err(|error| (written as usize, error))
    }

    fn evict(&mut self) {
        while self.used > self.max_bytes {
            let largest = self.jobs.iter_mut().max_by_key(|(_, job)| job.cost());
            let Some((directory, job)) = largest else { return };
            let oldest = job.files.remove(0);
            self.used -= oldest.cost();
            let path = oldest.path(directory);
            if let Err(error) = fs::remove_file(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(%error, ?path, "can't delete an old file of the access log");
            }
            if job.files.is_empty() {
                let directory = directory.clone();
                let _ = fs::remove_dir(&directory);
                self.jobs.remove(&directory);
            }
        }
    }
}
