//! The setting of a process's own log.

use clap::Args;

/// What a process logs.
#[derive(Debug, Clone, Args)]
pub struct LogFlags {
    /// Log level, or levels by module like info,orch::agent=debug [default: info; warn in dev]
    #[arg(long, env = "ORCH_LOG", value_name = "LEVELS")]
    pub log: Option<String>,
}
