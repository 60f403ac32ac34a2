//! Runs servers and agents for the command line.

use futures::future::{BoxFuture, LocalBoxFuture};
use tokio::sync::watch;

use super::process::{self, NodeError};
use crate::agent::{self, AgentError};
use crate::config::{self, Ended, Process, Stop};
use crate::ground::Ground;

/// Starts the servers and agents of this binary.
#[derive(Debug, Clone, Copy)]
pub struct Parts;

impl config::Parts for Parts {
    fn run<'a>(
        &self,
        process: watch::Receiver<Process>,
        stop: Stop,
        started: Box<dyn FnOnce() + 'a>,
    ) -> LocalBoxFuture<'a, Result<(), Ended>> {
        Box::pin(async {
            process::run(process, stop, started).await.map_err(|error| Ended {
                message: error.to_string(),
                at_once: matches!(error, NodeError::StoppedAtOnce),
            })
        })
    }

    fn check(&self, process: &Process) -> Result<(), String> {
        process.agent.as_ref().map_or(Ok(()), agent::check).map_err(|error| error.to_string())
    }

    fn end_left(&self, agent: agent::Config) -> BoxFuture<'static, Result<bool, String>> {
        Box::pin(async {
            match agent::end_left(agent, Ground::machine()).await {
                Err(AgentError::InUse(_)) => Ok(false),
                ended => ended.map_err(|error| error.to_string()),
            }
        })
    }
}
