//! Reads Marathon's tree from a ZooKeeper ensemble (orch's own endpoint works too), or from the
//! data directory of one of its servers.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;

use super::error::SourceError;
use super::nodes::{NodeFuture, NodeSource};
use super::storage::MarathonState;
use super::tree::from_nodes;
use crate::jute::ErrorCode;
use crate::migrate::zookeeper::files::DataDirSource;
use crate::state::znodes::{ZkImport, ZnodeTree};
use orch_zookeeper::client::{Client, ClientError, Ensemble, Options};

/// Marathon's default path in ZooKeeper.
pub const ROOT: &str = "/marathon";
const SCHEME: &str = "zk://";
/// How long to try connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Reads a Marathon's state from an ensemble, `zk://[USER:PASSWORD@]HOST:2181,…[/PATH]` as in
/// Marathon's `--zk`. Writes nothing.
///
/// # Errors
/// The ensemble is unreachable or unreadable, or has no Marathon state.
pub async fn from_ensemble(address: &str) -> Result<MarathonState, SourceError> {
    let rest = address.strip_prefix(SCHEME).unwrap_or(address);
    let (identity, rest) = match rest.split_once('@') {
        Some((identity, rest)) => (Some(identity), rest),
        None => (None, rest),
    };
    let mut ensemble: Ensemble =
        rest.parse().map_err(|error| SourceError::Unreachable(format!("{error}")))?;
    // Errors name absolute paths of the ensemble.
    let root = std::mem::take(&mut ensemble.chroot);
    let root = if root.is_empty() { ROOT } else { &root };
    let options = Options { connect_timeout: CONNECT_TIMEOUT, ..Options::default() };
    let (client, _events) = Client::connect(&ensemble, options).await.map_err(source_error)?;
    if let Some(identity) = identity {
        client.auth("digest", identity.as_bytes()).await.map_err(source_error)?;
    }
    let read = async {
        // A server may lag behind its leader.
        client.sync("/").await.map_err(source_error)?;
        from_nodes(&client, root).await
    };
    let read = read.await;
    // The session also expires by itself.
    let _ = client.close().await;
    read
}

fn source_error(error: ClientError) -> SourceError {
    let text = error.to_string();
    match error {
        ClientError::Refused(ErrorCode::NoAuth) | ClientError::AuthFailed => SourceError::Refused(
            format!("{text}; add the user to the address: zk://USER:PASSWORD@HOST:2181/marathon"),
        ),
        _ => SourceError::Unreachable(text),
    }
}

/// None if the znode does not exist.
fn if_exists<T>(answer: Result<T, ClientError>, path: &str) -> Result<Option<T>, SourceError> {
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(ClientError::Refused(ErrorCode::NoNode)) => Ok(None),
        Err(error) => match source_error(error) {
            SourceError::Refused(text) => Err(SourceError::Refused(format!("{path}: {text}"))),
            other => Err(other),
        },
    }
}

impl NodeSource for Client {
    fn children<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Vec<String>>> {
        async move {
            let answer = self.get_children(path, false).await.map(|(names, _)| names);
            if_exists(answer, path)
        }
        .boxed()
    }

    fn data<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Bytes>> {
        async move {
            let answer = self.get_data(path, false).await;
            if_exists(answer.map(|(data, _)| Bytes::from(data.unwrap_or_default())), path)
        }
        .boxed()
    }
}

/// Reads the state of a Marathon with the path `root` from a ZooKeeper server's data directory: the
/// newest snapshot and the transactions after it.
///
/// # Errors
/// The directory has no such data, is unreadable or incomplete, or has no Marathon state.
pub async fn from_directory(
    directory: &Path,
    logs: Option<&Path>,
    root: &str,
) -> Result<MarathonState, SourceError> {
    let (path, logs) = (directory.to_owned(), logs.map(Path::to_owned));
    let copy = tokio::task::spawn_blocking(move || copy(&path, logs.as_deref())).await;
    let copy = copy.map_err(|error| SourceError::Unreachable(error.to_string()))??;
    let mut storage = from_nodes(&copy.tree, root).await?;
    storage.origin = format!("data directory, {}", storage.origin);
    Ok(storage)
}

fn copy(directory: &Path, logs: Option<&Path>) -> Result<ZkImport, SourceError> {
    let place = directory.display().to_string();
    let wrong = |error: &dyn std::fmt::Display| SourceError::malformed(place.as_str(), error);
    let files = DataDirSource::open(directory, logs).map_err(|error| wrong(&error))?;
    let mut copy = ZkImport::standalone();
    // The first change that the copy could not apply.
    let mut fault = None;
    let mut keep = |added: Result<(), String>| {
        fault = added.err();
        fault.is_none()
    };
    let read = files.read_snapshot(|chunk| keep(copy.add_rows(&chunk)));
    let mut copied = match (fault.take(), read) {
        (Some(fault), _) => return Err(wrong(&fault)),
        (None, read) => read.map_err(|error| wrong(&error))?,
    };
    copy.record_copied(copied.zxid);
    let mut keep = |added: Result<(), String>| {
        fault = added.err();
        fault.is_none()
    };
    let read =
        files.read_transactions(&mut copied, 0, |chunk| keep(copy.add_transactions(&chunk.bytes)));
    match (fault, read) {
        (Some(fault), _) => return Err(wrong(&fault)),
        (None, read) => read.map_err(|error| wrong(&error))?,
    }
    // Without the newest transactions, the apps would be outdated.
    match files.missing(&copied).map_err(|error| wrong(&error))? {
        Some(what) => {
            let hint = "add --log-dir if zoo.cfg sets dataLogDir";
            Err(wrong(&format!("{what}; {hint}")))
        }
        None => Ok(copy),
    }
}

impl NodeSource for ZnodeTree {
    fn children<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Vec<String>>> {
        let names = self.get(path).map(|_| {
            let children = ZnodeTree::children(self, path);
            children.map(|(name, ..)| name.to_owned()).collect()
        });
        async move { Ok(names) }.boxed()
    }

    fn data<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Bytes>> {
        let data =
            self.get(path).map(|node| Bytes::copy_from_slice(node.data().unwrap_or_default()));
        async move { Ok(data) }.boxed()
    }
}
