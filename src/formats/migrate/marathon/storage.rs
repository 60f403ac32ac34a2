//! [`MarathonState`], the apps, pods and running tasks of one Marathon.

use serde::{Deserialize, Serialize};

use orch_marathon::Definitions;

/// The state read from a source.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MarathonState {
    /// Layout or version of Marathon, for messages.
    pub origin: String,
    /// Apps and pods.
    pub definitions: Definitions,
    /// Running tasks, sorted by task id.
    pub instances: Vec<MesosTask>,
    /// Whether the source lists running tasks.
    pub knows_instances: bool,
    /// Whether it lists those of pods too; the REST API lists only those of apps.
    pub knows_pods: bool,
}

/// A task running under Mesos.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MesosTask {
    /// Mesos task id, which is also a label of the container.
    pub task_id: String,
    /// Id of the app or pod, for example `/shop/web`.
    pub id: String,
    /// Name or address of the host, as registered in Mesos.
    pub host: String,
    /// Host ports, in the order of the definition.
    pub ports: Vec<u16>,
}
