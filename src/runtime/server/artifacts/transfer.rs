//! Files as streams of chunks, from and to the store, with checksums and timeouts.

use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::store::{ChangeStamp, FileId, LocalFileStore, OpenFile, disk_error};
use crate::env::Offload;
use crate::env::archive::checksum::ChecksumWriter;
use crate::env::archive::index::{self, Content};
use crate::limits::{ARTIFACT_LIST_BYTES_MAX, ARTIFACTS_LISTED_MAX, FILE_CHUNK_BYTES};
use crate::rpc::v1;

/// A transfer fails if the sender sends nothing for this long.
pub(super) const SENDER_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for the receiver, which may be a client that was suspended.
const RECEIVER_TIMEOUT: Duration = Duration::from_secs(300);
const CHUNKS_IN_FLIGHT: usize = 4;

pub(super) type ChunkStream = BoxStream<'static, Result<v1::FilePiece, Status>>;

pub(super) async fn blocking<T: Send + 'static>(
    offload: Offload,
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    offload.run(work).await.map_err(|error| Status::internal(error.to_string()))?
}

/// The next chunk of a file.
pub(super) async fn next<T>(
    pieces: &mut (impl Stream<Item = Result<T, Status>> + Unpin),
) -> Result<T, Status> {
    let piece = timeout(SENDER_TIMEOUT, pieces.next()).await.map_err(|_| {
        Status::deadline_exceeded(format!("no progress for {}s", SENDER_TIMEOUT.as_secs()))
    })?;
    piece.unwrap_or_else(|| Err(incomplete()))
}

fn incomplete() -> Status {
    Status::aborted("the file is incomplete")
}

/// A file whose transfer has begun.
pub struct Download {
    /// Its size and checksum.
    pub header: v1::FileHeader,
    /// Its bytes; ends with an error if some are missing.
    pub data: BoxStream<'static, Result<Bytes, Status>>,
}

impl Download {
    /// Waits for the header.
    pub(super) async fn begin(mut pieces: ChunkStream) -> Result<Self, Status> {
        loop {
            if let Some(header) = next(&mut pieces).await?.header {
                return Ok(Self::new(header, pieces));
            }
        }
    }

    pub(super) fn new(header: v1::FileHeader, pieces: ChunkStream) -> Self {
        let data = futures::stream::try_unfold(Some((pieces, 0)), |open| async {
            let Some((mut pieces, before)) = open else { return Ok(None) };
            let piece = next(&mut pieces).await?;
            let received = before + piece.data.len() as u64;
            match piece.length {
                None => Ok(Some((piece.data, Some((pieces, received))))),
                Some(length) if length == received => Ok(Some((piece.data, None))),
                Some(_) => Err(incomplete()),
            }
        });
        Self { header, data: data.boxed() }
    }

    /// Writes the file to the store.
    pub(super) async fn save(
        mut self,
        store: &Arc<LocalFileStore>,
        id: &FileId,
    ) -> Result<(), Status> {
        let target = (store.clone(), id.clone());
        let size = self.header.size;
        let mut partial = blocking(store.offload, move || target.0.create(&target.1, size)).await?;
        while let Some(bytes) = self.data.try_next().await? {
            partial =
                blocking(store.offload, move || partial.write(&bytes).map(|()| partial)).await?;
        }
        let store = store.clone();
        let id = id.clone();
        let header = self.header;
        blocking(store.offload, move || store.commit(&id, partial, &header)).await
    }
}

/// What a copy must have in order to count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyCheck {
    Size,
    /// Reads the file, unless it was verified recently.
    Checksum,
}

/// The state of this server's copies, in the order of `ids`.
pub(super) async fn own_copies(
    store: &Arc<LocalFileStore>,
    ids: &[FileId],
    check: CopyCheck,
) -> Result<Vec<v1::CopyStatus>, Status> {
    let reading = store.clone();
    let files = ids.to_vec();
    let status = move || Ok(files.iter().map(|id| reading.status(id)).collect::<Vec<_>>());
    let mut copies = blocking(store.offload, status).await?;
    if check == CopyCheck::Size {
        return Ok(copies);
    }
    for (id, copy) in ids.iter().zip(&mut copies) {
        if copy.version.is_none() {
            continue;
        }
        let is_intact = match CopySource::open(store, id).await {
            Ok(source) => store.is_verified(id, &source.copy) || source.check().await,
            Err(_) => false,
        };
        if !is_intact {
            *copy = v1::CopyStatus { version: None, damaged: true };
        }
    }
    Ok(copies)
}

/// The part of a copy that is sent.
pub(super) enum ReadSelection {
    /// All of it; a checksum mismatch ends the stream.
    Archive,
    /// All of it or one file in it, for receivers that can't start again: a checksum mismatch is
    /// found before the header.
    Verified { path: Option<String> },
}

/// An open copy with its store.
#[derive(Clone)]
pub(super) struct CopySource {
    store: Arc<LocalFileStore>,
    id: FileId,
    copy: Arc<OpenFile>,
}

type Sender = mpsc::Sender<Result<v1::FilePiece, Status>>;

impl CopySource {
    pub(super) async fn open(store: &Arc<LocalFileStore>, id: &FileId) -> Result<Self, Status> {
        let store = store.clone();
        let id = id.clone();
        blocking(store.offload, move || Ok(Self { copy: Arc::new(store.open(&id)?), store, id }))
            .await
    }

    /// The files and symbolic links in the archive.
    pub(super) async fn list(self) -> Result<v1::FileList, Status> {
        let entries = self.index(ARTIFACTS_LISTED_MAX).await?;
        let mut list = v1::FileList::default();
        let mut bytes = 0;
        for (path, content) in entries {
            let (size, link_target) = match content {
                Content::Directory => continue,
                Content::File { size, .. } => (size, None),
                Content::Symlink(target) => (0, Some(target.display().to_string())),
            };
            let path = path.display().to_string();
            bytes += path.len() + link_target.as_ref().map_or(0, String::len);
            if list.files.len() == ARTIFACTS_LISTED_MAX || bytes > ARTIFACT_LIST_BYTES_MAX {
                list.truncated = true;
                break;
            }
            list.files.push(v1::ListedFile { path, size, link_target });
        }
        Ok(list)
    }

    async fn index(&self, max: usize) -> Result<index::Index, Status> {
        let copy = self.copy.clone();
        if let Ok(entries) =
            blocking(self.store.offload, move || Ok(index::read(&copy.file, max))).await?
        {
            return Ok(entries);
        }
        // Only the checksum shows whether the copy has to be replaced.
        let verifying = self.clone().stream(ReadSelection::Archive);
        tokio::spawn(verifying.for_each(|_| async {}));
        Err(Status::data_loss("this server's copy is not a valid archive"))
    }

    /// Reads all of it, and returns whether it is intact. If not, it is no longer served.
    pub(super) async fn check(self) -> bool {
        let stamp = ChangeStamp::of(&self.copy.file);
        // Otherwise the stream would trust the last verification.
        self.store.set_verified(&self.id, None);
        let pieces = self.clone().stream(ReadSelection::Archive);
        let Err(error) = pieces.try_for_each(|_| async { Ok(()) }).await else {
            self.store.set_verified(&self.id, stamp);
            return true;
        };
        // Bad sectors, and file systems with checksums, show damage as an error of the read.
        if error.code() != Code::DataLoss {
            let Self { store, id, copy } = self;
            let offload = store.offload;
            let _ = offload.run(move || store.mark_corrupt(&id, &copy)).await;
        }
        false
    }

    pub(super) fn stream(self, selection: ReadSelection) -> ChunkStream {
        self.stream_with(selection, None)
    }

    /// Holds `permit` until all is read, or the receiver has gone or stalls.
    pub(super) fn stream_with(
        self,
        selection: ReadSelection,
        permit: Option<OwnedSemaphorePermit>,
    ) -> ChunkStream {
        let (sender, mut receiver) = mpsc::channel(CHUNKS_IN_FLIGHT);
        tokio::spawn(async move {
            let sent = self.send(selection, &sender).await;
            drop(permit);
            if let Err(error) = sent {
                let _ = sender.send_timeout(Err(error), RECEIVER_TIMEOUT).await;
            }
        });
        futures::stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
    }

    async fn send(&self, selection: ReadSelection, to: &Sender) -> Result<(), Status> {
        let mut header = self.copy.header.clone();
        let mut offset = 0;
        let mut is_archive = true;
        if let ReadSelection::Verified { path } = selection {
            header.sha256 = self.read(0, header.size, to, |_| Bytes::new(), true).await?;
            self.verify(&header.sha256).await?;
            if let Some(path) = path {
                let content = self.index(usize::MAX).await?.remove(Path::new(&path));
                let Some(Content::File { offset: start, size }) = content else {
                    return Err(Status::out_of_range("the archive has no such file"));
                };
                (offset, is_archive) = (start, false);
                header = v1::FileHeader { size, ..v1::FileHeader::default() };
            }
        }
        let size = header.size;
        push(to, v1::FilePiece { header: Some(header), ..v1::FilePiece::default() }).await?;
        // Many nodes fetch a blob right after its push, and each of them verifies it.
        let is_hashed = is_archive && !self.store.is_verified(&self.id, &self.copy);
        let checksum = self.read(offset, size, to, Bytes::from, is_hashed).await?;
        if is_hashed {
            self.verify(&checksum).await?;
        }
        push(to, v1::FilePiece { length: Some(size), ..v1::FilePiece::default() }).await
    }

    /// Reads a range, and sends `payload` of each chunk. Returns the checksum of what it hashes.
    async fn read(
        &self,
        offset: u64,
        size: u64,
        to: &Sender,
        payload: fn(Vec<u8>) -> Bytes,
        is_hashed: bool,
    ) -> Result<Bytes, Status> {
        let mut hasher = ChecksumWriter::new(io::sink());
        for start in (0..size).step_by(FILE_CHUNK_BYTES) {
            let copy = self.copy.clone();
            let data;
            (hasher, data) = blocking(self.store.offload, move || {
                let mut data = vec![0; (size - start).min(FILE_CHUNK_BYTES as u64) as usize];
                copy.file.read_exact_at(&mut data, offset + start).map_err(disk_error)?;
                if is_hashed {
                    hasher.write_all(&data).map_err(disk_error)?;
                }
                Ok((hasher, data))
            })
            .await?;
            push(to, v1::FilePiece { data: payload(data), ..v1::FilePiece::default() }).await?;
        }
        Ok(hasher.checksum().0.to_vec().into())
    }

    async fn verify(&self, checksum: &Bytes) -> Result<(), Status> {
        let recorded = &self.copy.header.sha256;
        if recorded.is_empty() || recorded == checksum {
            return Ok(());
        }
        let Self { store, id, copy } = self.clone();
        blocking(self.store.offload, move || Err(store.mark_corrupt(&id, &copy))).await
    }
}

async fn push(to: &Sender, piece: v1::FilePiece) -> Result<(), Status> {
    let sent = to.send_timeout(Ok(piece), RECEIVER_TIMEOUT).await;
    sent.map_err(|_| Status::deadline_exceeded("the receiver does not read"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::store::ARTIFACTS;
    use super::super::store::tests::{blob_id, file_id, put, store_in};
    use super::*;

    async fn read(store: &Arc<LocalFileStore>, selection: ReadSelection) -> Result<Vec<u8>, Code> {
        let read = async {
            let source = CopySource::open(store, &file_id(ARTIFACTS)).await?;
            let data = Download::begin(source.stream(selection)).await?.data;
            data.map_ok(Vec::from).try_concat().await
        };
        read.await.map_err(|error: Status| error.code())
    }

    #[tokio::test]
    async fn a_corrupt_copy_is_never_served_and_one_without_a_checksum_is() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(store_in(dir.path()));
        let id = file_id(ARTIFACTS);
        let path = dir.path().join("files/shop.release.12/a2.artifacts");
        assert_eq!(read(&store, ReadSelection::Archive).await, Err(Code::NotFound));
        for corrupt in ["abd", "ab", "abcd"] {
            for selection in [ReadSelection::Archive, ReadSelection::Verified { path: None }] {
                put(&store, &id, b"abc", 1);
                assert_eq!(read(&store, ReadSelection::Archive).await.unwrap(), b"abc");
                fs::write(&path, corrupt).unwrap();
                assert_eq!(read(&store, selection).await, Err(Code::DataLoss));
                assert!(store.status(&id).damaged);
            }
        }
        fs::remove_file(path.with_added_extension("sha256")).unwrap();
        fs::write(&path, "from 0.2.0").unwrap();
        assert_eq!(
            read(&store, ReadSelection::Verified { path: None }).await.unwrap(),
            b"from 0.2.0"
        );
    }

    #[tokio::test]
    async fn a_verified_blob_is_read_again_once_it_has_changed() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(store_in(dir.path()));
        let ids = [blob_id("shop", b"a").file()];
        let id = &ids[0];
        put(&store, id, b"abc", 0);
        assert!(store.is_verified(id, &store.open(id).unwrap()));
        for (content, is_intact) in [("abc", true), ("abd", false)] {
            // File systems have a coarse clock.
            while store.is_verified(id, &store.open(id).unwrap()) {
                fs::write(store.path(id, ""), content).unwrap();
            }
            assert!(!own_copies(&store, &ids, CopyCheck::Size).await.unwrap()[0].damaged);
            let copies = own_copies(&store, &ids, CopyCheck::Checksum).await.unwrap();
            assert_eq!(copies[0].version.is_some(), is_intact);
            assert_eq!(store.open(id).is_ok_and(|copy| store.is_verified(id, &copy)), is_intact);
        }
    }

    #[tokio::test]
    async fn a_check_finds_damage_that_has_left_the_times_of_a_verified_blob() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(store_in(dir.path()));
        let id = blob_id("shop", b"a").file();
        put(&store, &id, b"abc", 0);
        fs::write(store.path(&id, ""), "abd").unwrap();
        let source = CopySource::open(&store, &id).await.unwrap();
        store.set_verified(&id, ChangeStamp::of(&source.copy.file));
        assert!(!source.check().await);
        assert!(store.status(&id).damaged);
    }

    #[tokio::test]
    async fn a_blob_that_cannot_be_read_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(store_in(dir.path()));
        let id = blob_id("shop", b"a").file();
        put(&store, &id, b"abc", 0);
        let header = store.open(&id).unwrap().header;
        let file = fs::OpenOptions::new().write(true).open(store.path(&id, "")).unwrap();
        let copy = Arc::new(OpenFile { file, header });
        let source = CopySource { store: store.clone(), id: id.clone(), copy };
        assert!(!source.check().await);
        assert!(store.status(&id).damaged);
    }

    #[tokio::test]
    async fn an_incomplete_upload_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(store_in(dir.path()));
        for length in [None, Some(3)] {
            let piece = v1::FilePiece { data: "ab".into(), length, header: None };
            let pieces = futures::stream::iter([Ok(piece)]).boxed();
            let upload = Download::new(v1::FileHeader::default(), pieces);
            assert!(upload.save(&store, &file_id(ARTIFACTS)).await.is_err());
            assert_eq!(fs::read_dir(dir.path().join("files/shop.release.12")).unwrap().count(), 0);
        }
    }
}
