//! A list in a file of the data directory, for what can't have a label in the engine.

use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use crate::env::disk;

/// The list, read once and written after each change.
#[derive(Debug)]
pub(super) struct RecordFile<T> {
    path: PathBuf,
    rows: Mutex<Vec<T>>,
}

impl<T: Clone + PartialEq + Serialize + DeserializeOwned> RecordFile<T> {
    /// Reads the file. What is not on the list is never removed, so that a lost file deletes nothing.
    pub(super) fn open(path: PathBuf) -> Self {
        let read = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let rows = read.unwrap_or_else(|error| {
            if error.kind() != std::io::ErrorKind::NotFound {
                tracing::error!(%error, "can't read {}", path.display());
            }
            Vec::new()
        });
        Self { path, rows: Mutex::new(rows) }
    }

    pub(super) async fn read<R>(&self, read: impl FnOnce(&[T]) -> R) -> R {
        read(&self.rows.lock().await)
    }

    pub(super) async fn update(&self, change: impl FnOnce(&mut Vec<T>)) {
        let mut rows = self.rows.lock().await;
        let before = rows.clone();
        change(&mut rows);
        if *rows == before {
            return;
        }
        let path = self.path.clone();
        let bytes = serde_json::to_vec(&*rows);
        let written = tokio::task::spawn_blocking(move || disk::replace(&path, &bytes?)).await;
        if let Ok(Err(error)) = written {
            tracing::error!(%error, "can't write {}", self.path.display());
        }
    }
}
