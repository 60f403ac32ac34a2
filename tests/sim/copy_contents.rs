//! What a directory of a simulated volume holds.

use serde::{Deserialize, Serialize};

/// The data of a volume at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataVersion {
    /// The identity of the copy on which the data began.
    pub origin: String,
    /// The number of tasks that have written to it.
    pub writes: u64,
}

/// The files of one directory. The default is that of a receiver before its first batch.
#[derive(Debug, Clone, Default)]
pub struct CopyContents {
    /// None if nothing has arrived, or if the sender has read it while a task ran.
    data: Option<DataVersion>,
    /// A move has changed some of the files, and its last pass has not ended.
    is_partial: bool,
}

impl CopyContents {
    /// Those of a volume that is created for a task.
    pub fn new(origin: String) -> Self {
        Self { data: Some(DataVersion { origin, writes: 0 }), is_partial: false }
    }

    /// Those of a volume that is restored.
    pub fn restored(data: DataVersion) -> Self {
        Self { data: Some(data), is_partial: false }
    }

    /// The data, if a task could start on it.
    pub fn whole(&self) -> Option<&DataVersion> {
        if self.is_partial { None } else { self.data.as_ref() }
    }

    /// The origin of the data, also while that is not whole.
    pub fn origin(&self) -> Option<&str> {
        self.data.as_ref().map(|data| data.origin.as_str())
    }

    /// A task starts, and changes the data. Returns what it has found.
    pub fn write(&mut self) -> DataVersion {
        let found = self.whole().expect("a task starts on an incomplete copy").clone();
        self.data = Some(DataVersion { writes: found.writes + 1, ..found.clone() });
        found
    }

    /// The only batch of a pass. `is_written`: a task runs, so that the files don't fit together.
    pub fn batch(&self, is_written: bool) -> Vec<u8> {
        serde_json::to_vec(&if is_written { None } else { self.whole() }).unwrap()
    }

    /// Those of a receiver after a batch, which replaces all files.
    pub fn received(batch: &[u8]) -> Self {
        Self { data: serde_json::from_slice(batch).unwrap(), is_partial: true }
    }

    pub fn end_last_pass(&mut self) {
        self.is_partial = false;
    }
}
