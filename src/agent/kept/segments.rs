//! The files of a task's output. When one is long enough, the next begins, so that the oldest can go.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::about::About;
use super::block::Head;
use crate::agent::runtime::After;
use crate::ground::disk::replace;

const ABOUT: &str = "about.json";
const ENDING: &str = "out";
/// A task's output is in at least so many files once it has reached its size.
const PARTS: u64 = 8;
const PART_BYTES_MIN: u64 = 128 << 10;
/// Internal.
const PART_BYTES_MAX: u64 = 32 << 20;

/// A file with output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    pub(super) length: u64,
}

/// The files in a task's directory, oldest first.
pub(super) fn parts(dir: &Path) -> Vec<Part> {
    let part = |entry: fs::DirEntry| {
        let path = entry.path();
        let number = path.file_stem()?.to_str()?.parse().ok()?;
        let is_part = path.extension().is_some_and(|ending| ending == ENDING);
        let length = entry.metadata().ok().filter(|_| is_part)?.len();
        Some(Part { number, path, length })
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut parts: Vec<_> = entries.filter_map(part).collect();
    parts.sort_by_key(|part| part.number);
    parts
}

/// Whose output a directory has.
pub(super) fn about(dir: &Path) -> Option<About> {
    serde_json::from_slice(&fs::read(dir.join(ABOUT)).ok()?).ok()
}

/// Appends blocks to a task's files.
#[derive(Debug)]
pub(super) struct Segments {
    dir: PathBuf,
    number: u64,
    file: File,
    length: u64,
    most: u64,
}

impl Segments {
    /// Goes on behind the last whole block; also returns the times of the last lines.
    pub(super) fn open(dir: &Path, whose: &About) -> io::Result<(Self, After)> {
        fs::create_dir_all(dir)?;
        if about(dir).as_ref() != Some(whose) {
            replace(&dir.join(ABOUT), &serde_json::to_vec(whose).map_err(io::Error::other)?)?;
        }
        let mut after = After::default();
        let parts = parts(dir);
        // Usually, the last file has lines of both streams.
        for part in parts.iter().rev().take(2).rev() {
            let file = File::open(&part.path)?;
            let mut at = 0;
            while let Some(head) = Head::read(&file, at).filter(|head| head.end(at) <= part.length)
            {
                after = after.max(head.last);
                at = head.end(at);
            }
            if at < part.length {
                // Written when the host stopped.
                File::options().write(true).open(&part.path)?.set_len(at)?;
            }
        }
        let number = parts.last().map_or(0, |part| part.number);
        let path = path(dir, number);
        let file = File::options().create(true).append(true).open(path)?;
        let length = file.metadata()?.len();
        let most = (whose.size / PARTS).clamp(PART_BYTES_MIN, PART_BYTES_MAX);
        Ok((Self { dir: dir.to_owned(), number, file, length, most }, after))
    }

    pub(super) fn append(&mut self, block: &[u8]) -> io::Result<()> {
        if self.length > 0 && self.length + block.len() as u64 > self.most {
            let path = path(&self.dir, self.number + 1);
            self.file = File::options().create(true).append(true).open(path)?;
            self.number += 1;
            self.length = 0;
        }
        if let Err(error) = self.file.write_all(block) {
            // Half a block would hide all that follow.
            let _ = self.file.set_len(self.length);
            return Err(error);
        }
        self.length += block.len() as u64;
        Ok(())
    }
}

fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:08}.{ENDING}"))
}
