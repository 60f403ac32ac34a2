//! Why the recorded series that a benchmark is given can't be used.

use std::io;
use std::path::PathBuf;

/// Why a directory of recorded series can't be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    #[error("{}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    #[error("{}:{error}", path.display())]
    Line { path: PathBuf, error: RecordingLineError },
    #[error("{}: no series; name a directory with *.csv files", dir.display())]
    NoSeries { dir: PathBuf },
    #[error("{}: column {name} is too short; use more than 14 days", path.display())]
    ShortColumn { path: PathBuf, name: String },
    #[error("{}: too short; use at least 3 days", path.display())]
    ShortLoad { path: PathBuf },
    #[error(
        "{}: no windows.json; name a directory with that file and the series that it lists",
        dir.display()
    )]
    NoWindowFile { dir: PathBuf },
    #[error(r#"{}: {error}; use {{"a.csv": [["START", "END"]]}}"#, path.display())]
    WindowFile { path: PathBuf, error: serde_json::Error },
    #[error("{}: {name}: {fault}", path.display())]
    Windows { path: PathBuf, name: String, fault: RecordingFault },
    #[error("{}: {name} not found; add the file, or remove it from the list", path.display())]
    MissingSeries { path: PathBuf, name: String },
    #[error("{}: no window to score; add one after the first 15 % of a series", path.display())]
    NoWindow { path: PathBuf },
}

/// A line of a CSV file that is not valid.
#[derive(Debug, thiserror::Error)]
#[error("{line}: {fault}")]
pub struct RecordingLineError {
    /// Its number, from 1 on.
    pub line: usize,
    pub fault: RecordingFault,
}

/// What is wrong with a line, or with the windows of a series.
#[derive(Debug, thiserror::Error)]
pub enum RecordingFault {
    #[error("{text:?} is not a valid time; use for example 2014-02-26 13:45:00")]
    InvalidTime { text: String },
    #[error("{text:?} is not a valid number; leave a missing value empty")]
    InvalidValue { text: String },
    #[error("{text:?} is not a valid number")]
    InvalidCell { text: String },
    #[error("expected {expected} cells, as in the header")]
    CellCount { expected: usize },
    #[error("no value; use the columns timestamp,value")]
    NoValue,
    #[error("no rows; add rows of timestamp,value")]
    NoRows,
    #[error("a window ends before its start, or overlaps another; correct its times")]
    WindowOrder,
}
