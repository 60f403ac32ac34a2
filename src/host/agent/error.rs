//! Errors that stop an agent.

use std::path::PathBuf;

use crate::env::remedy::move_entry_aside;

/// An error that stops an agent.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// Another process uses the data directory.
    #[error(
        "the agent's data directory {0} is in use by another process; stop that agent, or give \
         this one another --data-dir"
    )]
    InUse(PathBuf),
    /// The data directory can't be used.
    #[error("the agent's data directory: {what} {path}: {source}")]
    DataDir {
        /// The operation that failed.
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// A file in it can't be decoded.
    #[error(
        "{path} is damaged: {why}; {}, and start the agent again. Its tasks restart",
        move_entry_aside(path)
    )]
    Damaged { path: PathBuf, why: String },
    /// The engine is required (`--runtime docker`) and does not answer.
    #[error(
        "the Docker engine does not answer: {0}; start it (systemctl start docker), set its \
         socket with --docker-socket, or use --runtime process"
    )]
    NoEngine(String),
    /// No server confirmed the end of `--drain-on-stop`.
    #[error("node {node} was not removed ({why}); once it is lost, run: orch node remove {node}")]
    NotRemoved { node: String, why: String },
    /// A setting is not valid.
    #[error("{0}")]
    Config(String),
}
