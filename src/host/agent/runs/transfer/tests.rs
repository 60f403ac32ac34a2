//! Transfers with servers that are frozen, lag, or send something else.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response};

use super::*;
use crate::agent::runs::spool::SpoolWriter;
use crate::rpc::v1::files_server::{Files, FilesServer};

#[derive(Debug, Clone, Copy)]
enum Mock {
    /// Has this text in this version.
    Has(&'static str, u64),
    /// Has stored this text without a checksum.
    Unchecked(&'static str),
    Corrupt,
    Absent,
    NeverStored,
    /// Does not know the attempt yet.
    Lagging,
    /// Stops in the middle of a transfer.
    Frozen,
}

fn spool(dir: &Path, text: &str) -> Spool {
    let mut writer = SpoolWriter::create(dir, CancellationToken::new()).unwrap();
    writer.write_all(text.as_bytes()).unwrap();
    writer.finish().unwrap()
}

#[tonic::async_trait]
impl Files for Mock {
    async fn keep(
        &self,
        request: Request<Streaming<v1::KeepPiece>>,
    ) -> Result<Response<v1::KeepReply>, Status> {
        let pieces: Vec<_> = request.into_inner().map(Result::unwrap).collect().await;
        assert_eq!(pieces[0].header.as_ref().unwrap().sha256.len(), 32);
        match self {
            Self::Frozen => std::future::pending().await,
            _ => Ok(Response::new(v1::KeepReply {})),
        }
    }

    type FetchStream = BoxStream<'static, Result<v1::FilePiece, Status>>;

    async fn fetch(
        &self,
        _: Request<v1::FetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let header = |text: &str, version| {
            let mut hasher = ChecksumWriter::new(io::sink());
            hasher.write_all(text.as_bytes()).unwrap();
            let sha256 = hasher.checksum().0.to_vec().into();
            Some(v1::FileHeader { size: hasher.size(), sha256, version })
        };
        let (text, header, length) = match *self {
            Self::Has(text, version) => (text, header(text, version), Some(text.len() as u64)),
            Self::Unchecked(text) => {
                let size = text.len() as u64;
                (text, Some(v1::FileHeader { size, ..Default::default() }), Some(size))
            }
            Self::Corrupt => ("bad", header("god", 9), Some(3)),
            Self::Frozen => ("half", header("half and more", 9), None),
            Self::Absent => return Err(Status::not_found("")),
            Self::Lagging => return Err(Status::unavailable("")),
            Self::NeverStored => {
                let mut status = Status::not_found("");
                status.metadata_mut().insert(NEVER_STORED, 1.into());
                return Err(status);
            }
        };
        let piece =
            futures::stream::iter([Ok(v1::FilePiece { data: text.into(), length, header })]);
        Ok(Response::new(piece.chain(futures::stream::pending()).boxed()))
    }

    type FetchBlobStream = Self::FetchStream;

    async fn fetch_blob(
        &self,
        _: Request<v1::FetchBlobRequest>,
    ) -> Result<Response<Self::FetchBlobStream>, Status> {
        Err(Status::not_found(""))
    }
}

/// A client that asks the servers in this order, and has short timeouts if one is frozen.
async fn transfer(mocks: &[Mock]) -> TransferClient {
    let mut listeners = BTreeMap::new();
    for _ in mocks {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        listeners.insert(listener.local_addr().unwrap().to_string(), listener);
    }
    let servers = watch::channel(listeners.keys().cloned().collect()).1;
    let mut transfer = TransferClient::new(Env::machine(), servers);
    for (server, mock) in transfer.ranked(AllocId(1)).iter().zip(mocks) {
        let incoming = TcpListenerStream::new(listeners.remove(server).unwrap());
        let service = FilesServer::new(*mock);
        tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
        if matches!(mock, Mock::Frozen) {
            transfer.timeouts.stall = Duration::from_millis(200);
        }
    }
    (transfer.timeouts.retry_delay, transfer.timeouts.total) = Default::default();
    transfer
}

async fn fetch(mocks: &[Mock], is_versioned: bool) -> Result<String, FetchError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let wanted = DownloadRequest {
        from: AllocId(1),
        kind: "",
        by: AllocId(2),
        is_versioned,
        to: file.path(),
    };
    transfer(mocks).await.fetch(wanted).await?;
    Ok(std::fs::read_to_string(file).unwrap())
}

#[tokio::test]
async fn a_frozen_server_holds_no_transfer() {
    let dir = tempfile::tempdir().unwrap();
    let file = spool(dir.path(), "abc");
    assert_eq!(
        transfer(&[Mock::Frozen, Mock::Absent]).await.upload(AllocId(1), "", &file).await,
        Ok(())
    );
    let failed = transfer(&[Mock::Frozen]).await.upload(AllocId(1), "", &file).await;
    assert!(failed.unwrap_err().to_string().contains("no progress"));
    assert_eq!(fetch(&[Mock::Frozen, Mock::Has("a", 1)], false).await.unwrap(), "a");
}

#[tokio::test]
async fn the_newest_intact_copy_is_used() {
    assert_eq!(fetch(&[Mock::Corrupt, Mock::Unchecked("a")], false).await.unwrap(), "a");
    assert_eq!(fetch(&[Mock::Corrupt, Mock::Absent], false).await, Err(FetchError::Corrupt));
    let versions = [Mock::Has("old", 1), Mock::Corrupt, Mock::Has("new", 2)];
    assert_eq!(fetch(&versions, true).await.unwrap(), "new");
}

#[tokio::test]
async fn a_file_is_absent_only_if_no_server_can_have_it() {
    assert_eq!(fetch(&[Mock::Absent, Mock::Absent], false).await, Err(FetchError::Absent));
    assert_eq!(fetch(&[Mock::Lagging, Mock::NeverStored], false).await, Err(FetchError::Absent));
    let unknown = fetch(&[Mock::Absent, Mock::Lagging, Mock::Absent], false).await;
    assert!(matches!(unknown, Err(FetchError::Unreachable(servers)) if servers.len() == 1));
}
