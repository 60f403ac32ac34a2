//! Reads and writes a file in chunks from async code. Unlike `tokio::fs`, it uses only the threads
//! of the environment.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::Offload;

/// An open file.
#[derive(Debug)]
pub struct ChunkedFile {
    file: Arc<File>,
    offload: Offload,
}

impl ChunkedFile {
    /// Opens a file for reading.
    ///
    /// # Errors
    /// It can't be opened.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub async fn open(offload: Offload, path: &Path) -> io::Result<Self> {
        let path = path.to_owned();
        Ok(Self { file: Arc::new(offload.run(move || File::open(path)).await??), offload })
    }

    /// Creates or truncates a file.
    ///
    /// # Errors
    /// It can't be created.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub async fn create(offload: Offload, path: &Path) -> io::Result<Self> {
        let path = path.to_owned();
        Ok(Self { file: Arc::new(offload.run(move || File::create(path)).await??), offload })
    }

    /// The next bytes, at most `max`; none at the end.
    ///
    /// # Errors
    /// It can't be read.
    pub async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        let file = self.file.clone();
        let read = move || {
            let mut data = vec![0; max];
            let length = (&*file).read(&mut data)?;
            data.truncate(length);
            Ok(data.into())
        };
        self.offload.run(read).await?
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// It can't be written.
    pub async fn write(&mut self, data: Bytes) -> io::Result<()> {
        let file = self.file.clone();
        self.offload.run(move || (&*file).write_all(&data)).await?
    }
}
