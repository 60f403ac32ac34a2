//! The parts of the agent that sessions need to create containers of their own.

use crate::agent::docker::Docker;
use crate::agent::launch_spec::TaskOwner;
use crate::agent::secrets::SecretManager;
use crate::agent::view::TaskView;
use crate::model::agent::Config;
use crate::network::dns::Dns;

/// The engine, with the agent's settings and tasks at one moment.
#[derive(Debug)]
pub(crate) struct EngineAccess {
    pub(crate) docker: Docker,
    pub(crate) owner: TaskOwner,
    pub(crate) config: Config,
    pub(crate) dns: Option<Dns>,
    pub(crate) secrets: SecretManager,
    pub(crate) tasks: Vec<TaskView>,
}
