//! The settings of `orch server recover`.

use std::path::PathBuf;

use super::flags::{ServerFlags, non_empty};
use crate::auth::keys::KeyFiles;

/// The recovery of a stopped server.
#[derive(Debug, Clone)]
pub struct RecoverySettings {
    /// The server's data directory.
    pub data_dir: PathBuf,
    /// The addresses of its `--join`, at which no server of its cluster may answer.
    pub join: Vec<String>,
    /// Its keyring.
    pub keys: KeyFiles,
    /// The names of the other servers; none: nothing is changed.
    pub switched_off: Option<Vec<String>>,
    /// Whether the directory may have lost entries.
    pub accepts_missing: bool,
    /// Whether the other servers may run a release that the recovered cluster can't stop.
    pub accepts_old_servers: bool,
}

impl RecoverySettings {
    /// For the server that these flags would start.
    pub fn new(
        flags: &ServerFlags,
        switched_off: Option<&[String]>,
        accepts_missing: bool,
        accepts_old_servers: bool,
    ) -> Self {
        Self {
            data_dir: flags.data_dir.clone(),
            join: non_empty(&flags.join),
            keys: flags.security.keys(),
            switched_off: switched_off.map(non_empty),
            accepts_missing,
            accepts_old_servers,
        }
    }
}
