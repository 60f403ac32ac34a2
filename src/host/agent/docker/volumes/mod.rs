//! Lists, saves, restores and removes the engine's volumes for `orch volume`.
//!
//! Only moves and backups (`store`) open a volume's directory, which an agent in a container or
//! without root can't reach.
//! Otherwise the engine copies files from and to a container that mounts the volume,
//! and is never started.
//!
//! Start at [`VolumeOperation`].

mod list;
mod operation;
mod pause;
mod restore;
mod save;
mod store;

pub(crate) use self::operation::VolumeOperation;
pub(crate) use self::pause::ContainerPause;
pub(crate) use self::save::ChannelWriter;
pub(super) use self::store::wait_for_exchanges;
