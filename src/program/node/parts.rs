//! Runs servers and agents for the command line.
//!
//! `main` passes [`Parts`] to the CLI, which so does not build on what it starts. Otherwise a
//! change in `api` or `agent` would recompile all commands.

use std::process::Command;

use futures::future::{BoxFuture, LocalBoxFuture};
use tokio::sync::watch;

use super::error::NodeError;
use super::process;
use crate::agent::{self, AgentError};
use crate::config::{self, ProcessConfig, ProcessFailure, StopSignals};
use crate::env::Env;
use crate::network::proxy;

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
        process
            .agent
            .as_ref()
            .map_or(Ok(()), agent::validate_config)
            .map_err(|error| error.to_string())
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
