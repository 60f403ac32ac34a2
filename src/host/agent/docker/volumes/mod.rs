//! Lists, saves, restores and removes the engine's volumes for `orch volume`.
//!
//! Only moves and backups (`store`) need a volume's directory, which an agent in a container or
//! without root can't reach; a listing and a restore use it if they can. For saves and restores, the
//! engine copies files from and to a container that mounts the volume, and is never started.
//!
//! Start at [`VolumeOperation`].
//!
//! The folder also has `anonymous`, `directories`, `helper`, `subpaths` and `writers`.

pub(crate) mod anonymous;
pub(crate) mod directories;
mod expected;
pub mod helper;
mod list;
mod mounts;
mod operation;
mod pause;
mod pending;
mod restore;
mod save;
mod store;
pub(crate) mod subpaths;
mod writers;

pub(super) use self::expected::ExpectedVolumes;
pub(super) use self::mounts::{RemovedVolume, check_own_unmounted, check_unmounted};
pub(crate) use self::operation::VolumeOperation;
pub(crate) use self::pause::ContainerPause;
pub(super) use self::save::ChannelReader;
pub(crate) use self::save::ChannelWriter;
pub(super) use self::store::wait_for_exchanges;
