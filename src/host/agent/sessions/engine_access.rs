//! The parts of the agent that sessions need to create containers of their own.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use crate::agent::docker::Docker;
use crate::agent::images::BlobClient;
use crate::agent::secrets::SecretManager;
use crate::agent::tasks::launch_spec::{TaskKey, TaskOwner};
use crate::agent::tasks::runtime::Runtime;
use crate::agent::tasks::view::TaskView;
use crate::model::backups::MountName;
use crate::model::jobs::job::TaskSpec;
use crate::model::nodes::agent::Config;
use crate::network::dns::Dns;

/// The engine, with the agent's settings and tasks at one moment.
#[derive(Debug)]
pub(crate) struct EngineAccess {
    pub(crate) docker: Docker,
    pub(crate) owner: TaskOwner,
    pub(crate) config: Config,
    pub(crate) dns: Option<Dns>,
    pub(crate) secrets: SecretManager,
    pub(crate) blobs: BlobClient,
    pub(crate) tasks: Vec<TaskView>,
}

/// What a session needs for the volumes of any runtime, at one moment.
#[derive(Debug)]
pub(crate) struct VolumeAccess {
    pub(crate) owner: TaskOwner,
    pub(crate) data_dir: PathBuf,
    pub(crate) volume_roots: Vec<PathBuf>,
    /// Those that answer, by name.
    pub(crate) runtimes: BTreeMap<&'static str, Arc<dyn Runtime>>,
    /// The processes that run, each with one of its volumes.
    pub(crate) processes: Vec<(TaskKey, String)>,
    /// The tasks that run, and can write to host paths.
    pub(crate) with_host_data: Vec<(TaskKey, TaskSpec)>,
}

impl VolumeAccess {
    /// The running tasks that can change files in the host path with this name, if it is one.
    pub(crate) fn host_writers<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = &'a (TaskKey, TaskSpec)> {
        let path = MountName::parse(name);
        let all = self.with_host_data.iter();
        all.filter(move |(_, spec)| path.as_ref().is_some_and(|path| path.is_written_by(spec)))
    }
}
