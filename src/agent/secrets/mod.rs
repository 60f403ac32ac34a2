//! Secrets and identities of tasks: asked from a server at each start, and kept in memory only.
//! Assignments, which are on disk, only name them.
//!
//! Start at [`Secrets::begin`] for a start, at `attend` for a running task.

mod ask;
mod attend;
mod begin;
mod memory;
mod one_off;

use std::path::PathBuf;

use tokio::sync::watch;

pub use self::begin::SecretsOrder;
use self::memory::Memory;
use super::order::TaskKey;
use crate::ground::Ground;
use crate::model::agent::Config;

/// The secrets of this node's tasks. Clones share everything.
#[derive(Debug, Clone)]
pub(super) struct Secrets {
    memory: Memory,
    ground: Ground,
    servers: watch::Receiver<Vec<String>>,
}

impl Secrets {
    pub(super) fn new(
        config: &Config,
        ground: &Ground,
        servers: watch::Receiver<Vec<String>>,
    ) -> Self {
        Self { memory: Memory::of(config), ground: ground.clone(), servers }
    }

    /// Removes the secrets of all tasks but these.
    pub(super) fn keep_only(&self, tasks: &[TaskKey]) {
        let one_offs = one_off::in_use();
        self.memory.keep_only(&[tasks, &one_offs].concat());
    }

    fn dir(&self, key: &TaskKey) -> PathBuf {
        self.memory.dir(key)
    }
}
