//! Saves a volume, while the containers that use it are paused.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;

use super::VolumeOperation;
use crate::agent::docker::engine::{LABEL_ALLOC, LABEL_CLUSTER, LABEL_NODE, error};
use crate::agent::docker::files;
use crate::agent::docker::temporary::{CleanupActions, TemporaryContainer, is_paused, name_of};
use crate::agent::locks::{self, LockKey};
use crate::agent::probe::Suspension;
use crate::agent::runtime::{ExecOutput, RuntimeError};
use crate::archive::volume::{self, DIRECTORY, VolumeOrigin};
use crate::limits::{SESSION_CHUNK_BYTES, SESSION_QUEUE_MAX, VOLUME_STALL_MS};
use crate::model::name::AllocId;

impl VolumeOperation {
    /// Sends the file to `output`; ends early when its receiver is dropped.
    pub(crate) async fn save(
        &self,
        live: bool,
        output: mpsc::Sender<Bytes>,
    ) -> Result<(), RuntimeError> {
        let (mut guards, mut suspensions, mut paused) = (Vec::new(), Vec::new(), Vec::new());
        if !live {
            guards = self.lock().await?;
            for (id, alloc) in self.running().await? {
                // Another of its volumes may be being saved.
                guards.push(locks::exclusive(LockKey::Container(id.clone())).await);
                if !is_paused(self.engine(), &id).await? {
                    suspensions.extend(alloc.map(Suspension::begin));
                    paused.push(id);
                }
            }
        }
        // The engine would create an empty one.
        if self.inspect().await?.is_none() {
            return Err(RuntimeError::NotFound(format!("volume {} not found", self.name)));
        }
        let container = self
            .mount(Some(&self.name), CleanupActions { paused, ..CleanupActions::default() })
            .await?;
        let last = self.pause_and_copy(&container, &output).await;
        let removed = container.remove(self.engine()).await;
        drop((suspensions, guards));
        // Only now is the file complete.
        let last = last.and_then(|last| removed.map(|()| last))?;
        output.send(last).await.map_err(|_| RuntimeError::Cancelled)
    }

    /// The running containers that mount it, with their allocations.
    async fn running(&self) -> Result<BTreeMap<String, Option<AllocId>>, RuntimeError> {
        let mut running = BTreeMap::new();
        for container in self.containers(false).await? {
            let label = |key: &str| Some(container.labels.as_ref()?.get(key)?.as_str());
            let is_own = label(LABEL_CLUSTER) == Some(&self.owner.cluster_label())
                && label(LABEL_NODE) == Some(self.owner.node.as_str());
            let alloc = match self.task_of(&container) {
                Some(task) => Some(task.key.alloc),
                None if is_own => label(LABEL_ALLOC).and_then(|id| id.parse().ok()),
                None => {
                    return Err(RuntimeError::Refused(format!(
                        "volume {} is in use by container {}, which the agent of {} does not manage; \
                         stop that, or save without a pause: --live",
                        self.name,
                        name_of(&container),
                        self.owner.node
                    )));
                }
            };
            running.extend(container.id.map(|id| (id, alloc)));
        }
        Ok(running)
    }

    /// Sends all but the last chunk, which it returns.
    async fn pause_and_copy(
        &self,
        container: &TemporaryContainer,
        output: &mpsc::Sender<Bytes>,
    ) -> Result<Bytes, RuntimeError> {
        let mut paused = Vec::new();
        for id in &container.cleanup.paused {
            match self.engine().pause_container(id).await {
                Ok(()) => paused.push(id),
                // It has exited meanwhile.
                Err(_) if !self.running().await?.contains_key(id) => {}
                Err(failed) => {
                    return Err(RuntimeError::Failed(format!(
                        "can't pause a container: {}; stop its job, or save without a pause: --live",
                        error(failed)
                    )));
                }
            }
        }
        let last = tokio::select! {
            last = self.copy(&container.name, output) => last?,
            () = output.closed() => return Err(RuntimeError::Cancelled),
        };
        for id in paused {
            if !is_paused(self.engine(), id).await? {
                let why = "a container was stopped or unpaused during the save; try again";
                return Err(RuntimeError::Failed(why.to_owned()));
            }
        }
        Ok(last)
    }

    async fn copy(&self, from: &str, output: &mpsc::Sender<Bytes>) -> Result<Bytes, RuntimeError> {
        let (tar, chunks) = mpsc::channel(SESSION_QUEUE_MAX);
        let (sink, mut compressed) = mpsc::channel(1);
        let origin = VolumeOrigin { project: self.project.clone(), name: self.name.clone() };
        let compressing = tokio::task::spawn_blocking(move || {
            let to = BufWriter::with_capacity(SESSION_CHUNK_BYTES, ChannelWriter(sink));
            volume::write(&origin, ChannelReader { chunks, rest: Bytes::new() }, to)
        });
        let read = async {
            match files::read(self.engine(), from, &format!("/{DIRECTORY}"), tar).await {
                // The compression has failed, and has the reason.
                Err(RuntimeError::Cancelled) => Ok(()),
                read => read,
            }
        };
        let send = async {
            let limit = Duration::from_millis(VOLUME_STALL_MS);
            let stalled = || RuntimeError::Failed(format!("the transfer stalled for {limit:?}"));
            let mut last = None;
            while let Some(chunk) =
                tokio::time::timeout(limit, compressed.recv()).await.map_err(|_| stalled())?
            {
                if let Some(before) = last.replace(chunk) {
                    output.send_timeout(before, limit).await.map_err(|_| stalled())?;
                }
            }
            Ok(last.unwrap_or_default())
        };
        let ((), last) = tokio::try_join!(read, send)?;
        let written = compressing.await.unwrap_or_else(|panic| Err(panic.into()));
        written.map(|()| last).map_err(|error| {
            RuntimeError::Failed(format!("can't read volume {}: {error}", self.name))
        })
    }
}

struct ChannelReader {
    chunks: mpsc::Receiver<ExecOutput>,
    rest: Bytes,
}

impl Read for ChannelReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty()
            && let Some(ExecOutput::Stdout(chunk)) = self.chunks.blocking_recv()
        {
            self.rest = chunk;
        }
        (&mut self.rest).reader().read(bytes)
    }
}

/// Sends what a blocking thread writes.
pub(crate) struct ChannelWriter(pub(crate) mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(bytes));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
