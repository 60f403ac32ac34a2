//! The znodes of a benchmark, below a znode of its own, and their removal.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{BenchTarget, ZkError};
use crate::jute::{Acl, ErrorCode};
use crate::zookeeper::client::{Client, ClientError, Options, ZnodeMode};

/// Number of znodes whose data is read and replaced.
const NODES: usize = 1000;
/// Znodes created or removed at the same time.
const PARALLEL_REQUESTS: usize = 256;
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The paths that a connection uses.
#[derive(Debug, Clone)]
pub(super) struct ConnectionPaths {
    top: Arc<str>,
    connection: usize,
    /// The first znode that this connection uses.
    pub(super) first: usize,
    /// Number of znodes it has already created.
    pub(super) created: usize,
}

impl ConnectionPaths {
    /// Path of an existing znode.
    pub(super) fn node(&self, number: usize) -> String {
        format!("{}/n{}", self.top, number % NODES)
    }

    /// Path of a new znode for this connection.
    pub(super) fn new_node(&self, number: usize) -> String {
        format!("{}/c{}/{number:010}", self.top, self.connection)
    }
}

/// The znodes on a target.
pub(super) struct BenchTree {
    pub(super) target: BenchTarget,
    client: Client,
    top: Arc<str>,
    /// Znodes created by each connection since the last [`Self::remove_created`].
    created: Vec<usize>,
}

impl BenchTree {
    /// Connects, and creates nothing yet.
    pub(super) async fn connect(target: &BenchTarget, connections: usize) -> Result<Self, ZkError> {
        let failed = |error| ZkError::Client { label: target.label.clone(), error };
        let options = Options { connect_timeout: RETRY_TIMEOUT, ..Options::default() };
        let (client, _) = Client::connect(&target.ensemble, options).await.map_err(failed)?;
        let chroot = &target.ensemble.chroot;
        let top = Arc::from(format!("{chroot}/orch-bench-{:016x}", crate::clock::random()));
        Ok(Self { target: target.clone(), client, top, created: vec![0; connections] })
    }

    /// Creates the znodes.
    pub(super) async fn fill(&self, value_bytes: usize) -> Result<(), ZkError> {
        let failed = |error| ZkError::Client { label: self.target.label.clone(), error };
        let name = &self.top[self.target.ensemble.chroot.len()..];
        let open = || vec![Acl::open()];
        self.client.create(name, b"", open(), ZnodeMode::Persistent).await.map_err(failed)?;
        let value = vec![0x5a; value_bytes];
        let nodes = (0..NODES).map(|number| format!("{name}/n{number}"));
        let parents = (0..self.created.len()).map(|number| format!("{name}/c{number}"));
        let made = stream::iter(nodes.chain(parents)).map(|path| {
            let value = &value;
            async move { self.client.create(&path, value, open(), ZnodeMode::Persistent).await }
        });
        let made = made.buffer_unordered(PARALLEL_REQUESTS);
        made.try_for_each(|_| async { Ok(()) }).await.map_err(failed)
    }

    /// The paths for a connection.
    pub(super) fn paths(&self, connection: usize) -> ConnectionPaths {
        let first = connection * NODES / self.created.len().max(1);
        ConnectionPaths {
            top: self.top.clone(),
            connection,
            first,
            created: self.created[connection],
        }
    }

    /// Records that a connection has requested to create this many znodes.
    pub(super) fn record_created(&mut self, connection: usize, nodes: usize) {
        self.created[connection] += nodes;
    }

    /// Removes the znodes created by the connections, so that all runs start with the same tree.
    pub(super) async fn remove_created(&mut self) -> Result<(), ZkError> {
        let made = self.created.iter_mut().map(std::mem::take).enumerate().collect::<Vec<_>>();
        let paths = made.into_iter().flat_map(|(connection, nodes)| {
            let paths = self.paths(connection);
            (0..nodes).map(move |number| paths.new_node(number))
        });
        self.delete(paths).await
    }

    /// Removes all znodes.
    pub(super) async fn remove(mut self) -> Result<(), ZkError> {
        self.remove_created().await?;
        let top = self.top.clone();
        self.delete((0..NODES).map(|number| format!("{top}/n{number}"))).await?;
        self.delete((0..self.created.len()).map(|number| format!("{top}/c{number}"))).await?;
        self.delete(std::iter::once(top.to_string())).await?;
        let failed = |error| ZkError::Client { label: self.target.label.clone(), error };
        self.client.clone().close().await.map_err(failed)
    }

    async fn delete(&self, paths: impl Iterator<Item = String>) -> Result<(), ZkError> {
        let chroot = self.target.ensemble.chroot.len();
        let deleted = stream::iter(paths).map(|path| async move {
            match self.client.delete(&path[chroot..], -1).await {
                // The run ended before this znode was created.
                Err(ClientError::Refused(ErrorCode::NoNode)) => Ok(()),
                deleted => deleted,
            }
        });
        let label = &self.target.label;
        deleted
            .buffer_unordered(PARALLEL_REQUESTS)
            .try_for_each(|()| async { Ok(()) })
            .await
            .map_err(|error| ZkError::Client { label: label.clone(), error })
    }
}
