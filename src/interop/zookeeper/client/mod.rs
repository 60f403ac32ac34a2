//! A ZooKeeper client, for any server that speaks the protocol.
//!
//! [`Client`] is a session: it survives reconnects, sets its watches again, and pipelines requests.
//! Below it, [`Wire`] is one connection, frame by frame, for tests that need to send something that
//! a client would not. Start at `handle`; `session` is the task behind it, `ops` the operations.

mod ensemble;
mod error;
mod event;
mod four_letter;
mod handle;
mod ops;
mod probe;
mod session;
mod watches;
mod wire;

#[cfg(test)]
mod tests;

pub use self::ensemble::{Ensemble, EnsembleError};
pub use self::error::{ClientError, WireError};
pub use self::event::{ConnectionInfo, ConnectionState, Event, EventKind, Events, WatchEvent};
pub use self::four_letter::four_letter;
pub use self::handle::{Client, Options, PendingReply, Reply, Session};
pub use self::ops::{CreatedZnode, MultiAnswer, ZnodeMode};
pub use self::probe::{AnonymousAccess, SaslMechanism, SettingsProbe};
pub use self::wire::{FrameReader, FrameWriter, Wire};
