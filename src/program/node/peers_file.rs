//! The record that a server without `--join` keeps of its peers, outside of its data directory. If
//! that directory is lost, the server joins those again instead of founding a second cluster.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;

use super::error::NodeError;
use crate::config::{SERVER_DATA_DIR, ServerPart};
use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::env::disk;

/// The file for the default data directory, whose parent may be on the same disk, and is read-only
/// for the packaged unit.
const DEFAULT_PATH: &str = "/var/lib/orch-peers/server";

/// A file with one gRPC address in each line.
#[derive(Debug)]
pub(super) struct PeersFile(PathBuf);

impl PeersFile {
    /// None for a server whose settings say what it does with an empty directory.
    pub(super) fn of(part: &ServerPart) -> Option<Self> {
        let settings = &part.consensus;
        if part.is_dev || !settings.join.is_empty() || settings.expect.is_some() {
            return None;
        }
        let dir = std::path::absolute(&settings.data_dir).ok()?;
        if dir == Path::new(SERVER_DATA_DIR) {
            return Some(Self(DEFAULT_PATH.into()));
        }
        let mut name = OsString::from(dir.file_name()?);
        name.push(".peers");
        Some(Self(dir.with_file_name(name)))
    }

    /// Lets a server with an empty log join its former peers, if it had any.
    pub(super) fn rejoin(&self, part: &mut ServerPart) -> Result<(), NodeError> {
        let path = self.0.display();
        let text = match disk::read_setting(&self.0) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => {
                return Err(NodeError::Fatal(format!(
                    "{path} has this server's former peers, and can't be read: {error}"
                )));
            }
        };
        let peers = Vec::from_iter(text.split_whitespace().map(str::to_owned));
        if peers.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            "the data directory is empty, but this server was in a cluster with {}, so it waits to \
             join them; see \"Replace a server\" in orch help backup. To found a new cluster on \
             purpose, delete {path} and start it again",
            peers.join(", ")
        );
        if let Some(security) = &mut part.security {
            security.servers.clone_from(&peers);
        }
        part.consensus.join = peers;
        part.consensus.joins_former_peers = true;
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "the simulation has no such file")]
    fn write(&self, text: &str) -> io::Result<()> {
        if !text.is_empty() {
            self.0.parent().map_or(Ok(()), fs::create_dir_all)?;
            return disk::replace(&self.0, text.as_bytes());
        }
        if self.0.try_exists()? { fs::remove_file(&self.0) } else { Ok(()) }
    }
}

/// Keeps the file up to date.
pub(super) struct PeersRecorder {
    pub(super) file: PeersFile,
    pub(super) consensus: Consensus,
}

impl Controller for PeersRecorder {
    const NAME: &'static str = "peers";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut known = Vec::new();
            while let Some(members) = self.consensus.changed_members(&known).await {
                let others = members.iter().filter(|one| one.id != self.consensus.me().id);
                let text = String::from_iter(others.map(|one| format!("{}\n", one.rpc_addr)));
                if let Err(error) = self.file.write(&text) {
                    tracing::warn!(
                        "{}: {error}; list the other servers in --join, or this one founds a second \
                         cluster if it loses its disk",
                        self.file.0.display()
                    );
                }
                known = members;
            }
            Ok(())
        })
    }
}
