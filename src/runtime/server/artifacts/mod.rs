//! Artifacts and checkpoints of steps. Agents send each file to two servers; servers replace a copy
//! that is lost or corrupt, and remove the files of a run with the run. The layers and configs of
//! pushed images are kept in the same way.
//!
//! Start at `service` for the gRPC methods, at `store` for the files on disk, at `upload` for
//! images.

mod blob_sweep;
mod blobs;
mod checkout;
mod disk_shares;
mod peers;
mod transfer;
mod reader;
mod repair;
mod service;
mod store;
mod upload;

use std::path::Path;
use std::sync::Arc;

use tokio::sync::Semaphore;

pub use self::blobs::{BlobError, ImageCopies};
pub use self::reader::{ArtifactError, ArtifactReader};
use self::store::LocalFileStore;
pub use self::transfer::Download;
use crate::consensus::Consensus;
use crate::consensus::controller::Supervisor;
use crate::limits::{IMAGE_DOWNLOADS_MAX, RPC_MESSAGE_BYTES_MAX};
use crate::rpc::v1::file_copies_server::FileCopiesServer;
use crate::rpc::v1::files_server::FilesServer;
use crate::secrets::vault::Vault;

/// The files of steps and of images in the cluster. Clones share them.
#[derive(Debug, Clone)]
pub struct ArtifactStore {
    consensus: Consensus,
    store: Arc<LocalFileStore>,
    vault: Vault,
    checkouts: Arc<checkout::CheckoutLocks>,
    uploads: Arc<upload::UploadPermits>,
    downloads: Arc<Semaphore>,
}

impl ArtifactStore {
    /// Keeps files below the server's data directory, and repairs them.
    pub fn start(vault: Vault, data_dir: &Path, supervisor: &Supervisor) -> Self {
        let consensus = vault.consensus().clone();
        let views = consensus.views();
        let state = Box::new(move || views.borrow().state.clone());
        let store = LocalFileStore::new(data_dir, consensus.env(), state);
        let this = Self {
            consensus,
            store: Arc::new(store),
            vault,
            checkouts: Arc::default(),
            uploads: Arc::default(),
            downloads: Arc::new(Semaphore::new(IMAGE_DOWNLOADS_MAX)),
        };
        supervisor.spawn(repair::ArtifactRepair(this.clone()));
        this
    }

    /// The gRPC service for agents.
    pub fn agent_service(&self) -> FilesServer<Self> {
        FilesServer::new(self.clone())
            .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RPC_MESSAGE_BYTES_MAX)
    }

    /// The gRPC service for other servers.
    pub fn peer_service(&self) -> FileCopiesServer<Self> {
        FileCopiesServer::new(self.clone())
            .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RPC_MESSAGE_BYTES_MAX)
    }
}
