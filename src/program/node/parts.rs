//! Runs servers and agents for the command line.
//!
//! `main` passes [`Parts`] to the CLI, which so does not build on what it starts. Otherwise a
//! change in `api` or `agent` would recompile all commands.

use std::error::Error;
use std::process::Command;

use futures::future::{BoxFuture, LocalBoxFuture};
use tokio::sync::watch;

use super::error::NodeError;
use super::process;
use crate::agent::{self, AgentError};
use crate::auth::keys::{KeyFiles, KeyStore};
use crate::config::{self, ProcessConfig, ProcessFailure, ServerPart, StopSignals};
use crate::env::Env;
use crate::network::proxy;
use crate::{auth, zookeeper};

/// Starts the servers and agents of this binary.
#[derive(Debug, Clone, Copy)]
pub struct Parts;

impl config::ProcessRunner for Parts {
    fn run<'a>(
        &self,
        process: watch::Receiver<ProcessConfig>,
        stop: StopSignals,
        started: Box<dyn FnOnce() + 'a>,
    ) -> LocalBoxFuture<'a, Result<(), ProcessFailure>> {
        Box::pin(async {
            process::run(process, stop, started).await.map_err(|error| ProcessFailure {
                message: error.to_string(),
                immediate: matches!(error, NodeError::StoppedAtOnce),
            })
        })
    }

    fn prepare_exec(&self, command: &mut Command) {
        proxy::pass_sockets(command);
    }

    fn check(&self, process: &ProcessConfig) -> Result<(), String> {
        process.server.iter().try_for_each(check_files).map_err(|error| error.to_string())?;
        process.agent.iter().try_for_each(agent::validate_config).map_err(|error| error.to_string())
    }

    fn stop_orphaned_replicas(
        &self,
        agent: agent::Config,
    ) -> BoxFuture<'static, Result<bool, String>> {
        Box::pin(async {
            match agent::stop_leftover_tasks(agent, Env::machine()).await {
                Err(AgentError::InUse(_)) => Ok(false),
                ended => ended.map_err(|error| error.to_string()),
            }
        })
    }
}

/// Reads the files that a server reads when it starts, with the same functions.
fn check_files(part: &ServerPart) -> Result<(), Box<dyn Error>> {
    if let Some(files) = part.security.as_ref().and_then(|config| config.web.as_ref()) {
        auth::web::pair(files).map_err(|error| format!("--tls-cert and --tls-key: {error}"))?;
    }
    if let Some((_, files)) = part.zookeeper.as_ref().and_then(|config| config.tls.as_ref()) {
        zookeeper::tls::check(files)?;
    }
    // Without these settings, only the server's own user has to be able to read the keyring.
    if part.keys != KeyFiles::default() {
        KeyStore::check(&part.keys, &part.consensus.data_dir)?;
    }
    Ok(())
}
