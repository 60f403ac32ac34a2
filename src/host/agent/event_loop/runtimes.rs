//! Selects the runtimes that an agent starts with.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::docker::{Docker, DockerSettings, EngineFacts};
use crate::env::Env;
use crate::error::AgentError;
use crate::host::cgroup::systemd;
use crate::model::nodes::agent::{Config, RuntimeChoice};
use crate::networks::overlay::ClusterNetwork;
use crate::networks::service_dns::ServiceDns;
use crate::process::ProcessRuntime;
use crate::tasks::runtime::Runtime;

/// The runtimes with which an agent starts.
#[derive(Debug)]
pub struct Runtimes {
    /// Runtimes that always answer.
    pub(crate) fixed: Vec<Arc<dyn Runtime>>,
    /// Whether the Docker engine is used, and the engine if it answered at the start.
    pub(crate) docker: Option<Option<(Docker, EngineFacts)>>,
    /// Whether tasks run on this machine, so that its usage is measured.
    pub(crate) is_real_host: bool,
    /// Service DNS; none if this agent does not answer DNS.
    pub(crate) service_dns: Option<ServiceDns>,
    pub(crate) network: ClusterNetwork,
}

impl Runtimes {
    /// Runtimes that run nothing on this machine, for simulations.
    pub fn simulated(fixed: Vec<Arc<dyn Runtime>>) -> Self {
        Self {
            fixed,
            docker: None,
            is_real_host: false,
            service_dns: None,
            network: ClusterNetwork::default(),
        }
    }

    /// The runtimes of this machine that `config` selects.
    ///
    /// # Errors
    /// If a required one can't be used.
    pub(super) async fn detect(config: &Config, env: &Env) -> Result<Self, AgentError> {
        crate::networks::stand_in::end(&config.data_dir).await;
        let names = ServiceDns::start(config, env);
        let dns = names.as_ref().map(|names| names.dns.clone());
        let mut runtimes = Self {
            fixed: Vec::new(),
            docker: None,
            is_real_host: true,
            service_dns: names,
            network: ClusterNetwork::default(),
        };
        if systemd::is_used()
            && let Err(error) = systemd::define_slice().await
        {
            tracing::warn!(%error, "can't define orch.slice; a shutdown stops containers by SIGTERM");
        }
        if config.runtime != RuntimeChoice::Docker {
            let process =
                ProcessRuntime::new(config.data_dir.join("tasks"), config.program.clone())
                    .map_err(|error| AgentError::Config(format!("process runtime: {error}")))?;
            runtimes.fixed.push(Arc::new(process));
        }
        if config.runtime != RuntimeChoice::Process {
            let settings = DockerSettings::of(config, dns, runtimes.network.clone());
            runtimes.docker = match Docker::connect(settings).await {
                Ok(found) => Some(Some(found)),
                Err(error) if config.runtime == RuntimeChoice::Docker => {
                    return Err(AgentError::NoEngine(error.to_string()));
                }
                Err(error) => {
                    tracing::info!(%error, "no Docker engine yet; running only processes for now");
                    Some(None)
                }
            };
        }
        Ok(runtimes)
    }

    /// The names of the runtimes.
    pub(crate) fn offered(&self) -> BTreeSet<&'static str> {
        let docker = self.docker.is_some().then_some("docker");
        self.fixed.iter().map(|runtime| runtime.name()).chain(docker).collect()
    }
}
