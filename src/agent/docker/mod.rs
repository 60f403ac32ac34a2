//! Runs tasks as containers of the Docker engine. The only place that names bollard.
//!
//! Keeps no state: a container's labels say which task it belongs to.
//!
//! Start at `engine::Docker`.

mod adopt;
mod client;
mod config_files;
mod create;
mod credentials;
mod engine;
mod exec;
mod files;
mod logs;
mod networks;
mod one_off;
mod options;
mod owners;
mod temporary;
mod reuse;
mod subpaths;
mod usage;
mod volumes;

pub(super) use credentials::credentials_in;
pub(super) use engine::{Docker, EngineFacts, Settings};
pub(super) use volumes::VolumeOperation;
