//! What steps of runs have beside other tasks: a directory that they share with the agent, files of earlier
//! steps, checkpoints, and signs of life.
//!
//! Start at [`Step`]: `begin` before the task starts, `attend` while it runs, `end` when it has exited.

mod attend;
mod collect;
mod merge;
mod outputs;
mod shared;
mod spool;
mod step;
mod transfer;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

pub use self::outputs::parse_outputs;
pub(super) use self::step::Step;
use self::transfer::Transfer;
use super::order::TaskKey;
use crate::ground::Ground;
use crate::model::agent::Config;
use crate::model::run::Attempt;

/// The steps of this node. Clones share everything.
#[derive(Debug, Clone)]
pub(super) struct Steps {
    dir: PathBuf,
    transfer: Transfer,
}

impl Steps {
    pub(super) fn new(
        config: &Config,
        ground: &Ground,
        servers: watch::Receiver<Vec<String>>,
    ) -> Self {
        let transfer = Transfer::new(ground.clone(), servers);
        // Tasks have another working directory.
        let data_dir = std::path::absolute(&config.data_dir);
        let dir = data_dir.unwrap_or_else(|_| config.data_dir.clone()).join("steps");
        Self { dir, transfer }
    }

    /// One of them.
    pub(super) fn one(&self, key: TaskKey, attempt: Arc<Attempt>) -> Step {
        Step { dir: self.dir.join(key.to_string()), key, attempt, transfer: self.transfer.clone() }
    }

    /// Removes what is left of one.
    pub(super) async fn forget(&self, key: &TaskKey) {
        let dir = self.dir.join(key.to_string());
        // Most tasks have none.
        let _ = tokio::fs::remove_dir_all(dir).await;
    }
}
