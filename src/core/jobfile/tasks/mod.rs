//! Reads the keys of a task. Start at `task`.
//!
//! May use `syntax` and `values`.

mod container;
mod fetch;
mod health;
pub(crate) mod networks;
mod observability;
pub(crate) mod options;
pub(crate) mod ports;
pub(crate) mod resources;
pub(crate) mod secrets;
pub(crate) mod task;
mod templates;
pub(crate) mod validate;
mod volumes;
