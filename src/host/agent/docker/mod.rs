//! Runs tasks as containers of the Docker engine. The only place that names bollard.
//!
//! Labels say which task a container or volume belongs to; `records` has what can't get one.
//!
//! Start at `engine::Docker`.
//!
//! May use `host`, `tasks`, `logs`, `images`, `volumes`, `probe`, `runs`, `networks` and `process`.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

mod client;
mod connection;
mod containers;
pub(crate) mod credentials;
mod engine;
mod images;
pub(crate) mod messages;
mod networks;
mod owners;
mod podman;
mod records;
mod reuse;
mod volumes;

pub use self::volumes::helper as volume_helper;
mod warm;

pub(super) use connection::{DockerSettings, EngineFacts};
pub(super) use containers::guard::GuardedContainers;
pub use containers::logs::parse_podman_log;
pub(super) use engine::Docker;
pub(super) use volumes::{ChannelWriter, ContainerPause, VolumeOperation};
