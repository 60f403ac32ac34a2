//! The commands for deployments and releases, and the wait until jobs are up.
//!
//! May use `common` and `monitoring`.

pub(crate) mod deploy;
pub(crate) mod manual_change;
pub(crate) mod migration_output;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod release;
pub(crate) mod rollback;
