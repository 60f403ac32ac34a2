//! Saves a local copy of a volume, or the volume itself while the containers that use it are paused.

use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::models::{Mount, MountType};
use bytes::{Buf as _, Bytes};
use serde_json::Value;
use tokio::sync::mpsc;

use super::anonymous::{LABEL_REPLICA, LABEL_TARGET};
use super::list::items;
use super::{ContainerPause, VolumeOperation};
use crate::agent::docker::containers::files;
use crate::agent::docker::containers::temporary::CleanupActions;
use crate::agent::docker::engine::{
    Docker, LABEL_ALLOC, LABEL_CLUSTER, LABEL_JOB, LABEL_NODE, LABEL_TASK,
};
use crate::agent::tasks::launch_spec::TaskOwner;
use crate::agent::tasks::runtime::{ExecOutput, RuntimeError};
use crate::agent::volumes::store::{NoCopy, VolumeStore as _};
use crate::archive::volume::{self, DIRECTORY, VolumeOrigin};
use crate::archive::volume_directory::{self, Pipes};
use crate::limits::{SESSION_CHUNK_BYTES, SESSION_QUEUE_MAX, VOLUME_STALL_MS};
use crate::model::backups::MountName;
use crate::model::name::AllocId;
use crate::rpc::v1::EngineVolume;

impl Docker {
    /// The newest anonymous volume that has this name in backups, which is the one that a task gets.
    pub(crate) async fn find_anonymous(
        &self,
        owner: &TaskOwner,
        name: &MountName<'_>,
    ) -> Result<Option<EngineVolume>, RuntimeError> {
        let MountName::Anonymous { job, index, task, target } = name else { return Ok(None) };
        let mut wanted = vec![
            (LABEL_CLUSTER, owner.cluster_label()),
            (LABEL_NODE, owner.node.to_string()),
            (LABEL_JOB, job.to_string()),
            (LABEL_REPLICA, index.to_string()),
            (LABEL_TARGET, (*target).to_owned()),
        ];
        wanted.extend(task.map(|task| (LABEL_TASK, task.to_owned())));
        let mut newest = None::<(AllocId, String)>;
        let listed: Value = self.engine.get("/volumes").await?;
        for one in items(&listed["Volumes"]) {
            let one = self.anonymous.with_labels(one.clone()).await;
            if wanted.iter().all(|(key, value)| one["Labels"][*key] == *value) {
                let alloc = one["Labels"][LABEL_ALLOC].as_str().and_then(|it| it.parse().ok());
                newest = newest.max(alloc.zip(one["Name"].as_str().map(str::to_owned)));
            }
        }
        let Some((_, name)) = newest else { return Ok(None) };
        Ok(self.list_volumes(owner, &name, false).await?.pop())
    }
}

impl VolumeOperation {
    /// Sends the file to `output`; ends early when its receiver is dropped. If the volume
    /// `is_unchecked`, an empty one is refused, since nothing shows that it never had files.
    pub(crate) async fn save(
        &self,
        live: bool,
        is_unchecked: bool,
        output: mpsc::Sender<Bytes>,
    ) -> Result<(), RuntimeError> {
        let guards = if live { Vec::new() } else { self.lock().await? };
        let mut pause = ContainerPause::prepare(std::slice::from_ref(self), !live, None).await?;
        let copy = async {
            let directory = match self.engine().podman {
                Some(_) => Some(self.docker.directory(Some(&self.name)).await?.path),
                None => None,
            };
            pause.begin().await?;
            self.copy(&pause.container.name, directory, &output).await
        };
        let last = copy.await;
        let ended = pause.end().await;
        drop(guards);
        // Only now is the file complete.
        let (last, has_files) = last.and_then(|last| ended.map(|()| last))?;
        if is_unchecked && !has_files {
            return Err(RuntimeError::Refused(format!(
                "volume {} on {} is empty, and its disk may not be mounted; run the agent as root \
                 with the engine's directory, or with --no-volume-disks if no volume there has a \
                 separate disk",
                self.name, self.owner.node
            )));
        }
        output.send(last).await.map_err(|_| RuntimeError::Cancelled)
    }

    /// Like [`Self::save`], for a copy at `path`. The inner error says why the engine can't mount
    /// it; nothing was sent then.
    ///
    /// Docker reads the copy too, since only its archives have capabilities, devices, and the
    /// owners as containers see them.
    pub(crate) async fn save_copy(
        &self,
        path: &Path,
        output: &mpsc::Sender<Bytes>,
    ) -> Result<Result<(), NoCopy>, RuntimeError> {
        let (last, _) = if self.engine().podman.is_some() {
            self.copy("", Some(path.to_owned()), output).await?
        } else {
            let mount = Mount {
                source: Some(std::path::absolute(path).unwrap_or_default().display().to_string()),
                typ: Some(MountType::BIND),
                ..Mount::default()
            };
            let container = match self.container_with(mount, CleanupActions::default()).await {
                Ok(container) => container,
                Err(error) => return Ok(Err(NoCopy::Mount(error))),
            };
            let copied = self.copy(&container.name, None, output).await;
            let removed = container.remove(self.engine()).await;
            copied.and_then(|copied| removed.map(|()| copied))?
        };
        output.send(last).await.map(Ok).map_err(|_| RuntimeError::Cancelled)
    }

    /// Reads `directory`, or else what the container `from` mounts. Sends all but the last chunk,
    /// which it returns with whether the volume has files.
    async fn copy(
        &self,
        from: &str,
        directory: Option<PathBuf>,
        output: &mpsc::Sender<Bytes>,
    ) -> Result<(Bytes, bool), RuntimeError> {
        let reads_archive = directory.is_none();
        let (tar, chunks) = mpsc::channel(SESSION_QUEUE_MAX);
        let (sink, mut compressed) = mpsc::channel(1);
        let origin = VolumeOrigin { project: self.project.clone(), name: self.name.clone() };
        let compressing = tokio::task::spawn_blocking(move || {
            let to = BufWriter::with_capacity(SESSION_CHUNK_BYTES, ChannelWriter(sink));
            match directory {
                // The disks of a directory that can be read are checked, so it may be empty.
                Some(path) => {
                    volume_directory::write(&origin, &path, Pipes::Kept, to).map(|()| true)
                }
                None => volume::write(&origin, ChannelReader::new(chunks), to),
            }
        });
        let read = async {
            if !reads_archive {
                return Ok(());
            }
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
        let ((), last) = tokio::select! {
            both = async { tokio::try_join!(read, send) } => both?,
            () = output.closed() => return Err(RuntimeError::Cancelled),
        };
        let written = compressing.await.unwrap_or_else(|panic| Err(panic.into()));
        written.map(|has_files| (last, has_files)).map_err(|error| {
            RuntimeError::Failed(format!("can't read volume {}: {error}", self.name))
        })
    }
}

/// Reads in a blocking thread what a task sends.
pub(in crate::docker) struct ChannelReader {
    chunks: mpsc::Receiver<ExecOutput>,
    rest: Bytes,
}

impl ChannelReader {
    pub(in crate::docker) fn new(chunks: mpsc::Receiver<ExecOutput>) -> Self {
        Self { chunks, rest: Bytes::new() }
    }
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
