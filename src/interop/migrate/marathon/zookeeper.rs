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
use crate::zookeeper::tree_builder::TreeBuilder;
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
    let (client, _, root) = connect(address).await?;
    let root = if root.is_empty() { ROOT } else { &root };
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

/// A session at the root of an ensemble, its servers, and the path in the address.
pub(crate) async fn connect(address: &str) -> Result<(Client, Vec<String>, String), SourceError> {
    let rest = address.strip_prefix(SCHEME).unwrap_or(address);
    let (identity, rest) = match rest.split_once('@') {
        Some((identity, rest)) => (Some(identity), rest),
        None => (None, rest),
    };
    let mut ensemble: Ensemble =
        rest.parse().map_err(|error| SourceError::Unreachable(format!("{error}")))?;
    // Errors name absolute paths of the ensemble.
    let root = std::mem::take(&mut ensemble.chroot);
    let options = Options { connect_timeout: CONNECT_TIMEOUT, ..Options::default() };
    let (client, _events) = Client::connect(&ensemble, options).await.map_err(source_error)?;
    if let Some(identity) = identity {
        client.auth("digest", identity.as_bytes()).await.map_err(source_error)?;
    }
    Ok((client, ensemble.servers, root))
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
#[expect(clippy::disallowed_methods, reason = "only the command line calls this")]
pub async fn from_directory(
    directory: &Path,
    logs: Option<&Path>,
    root: &str,
    trees: &'static dyn TreeBuilder,
) -> Result<MarathonState, SourceError> {
    let path = directory.to_owned();
    let logs = logs.map(Path::to_owned);
    let copy =
        tokio::task::spawn_blocking(move || trees.read_directory(&path, logs.as_deref())).await;
    let copy = copy.map_err(|error| SourceError::Unreachable(error.to_string()))?;
    let tree = copy.map_err(|why| SourceError::malformed(directory.display().to_string(), why))?;
    let mut storage = from_nodes(tree.as_ref(), root).await?;
    storage.origin = format!("data directory, {}", storage.origin);
    Ok(storage)
}
