//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_auth::limits::*;
pub(crate) use orch_nats::limits::*;
pub(crate) use orch_rpc::limits::*;

// --- servers, the log and snapshots ---

/// Bytes in flight on all gRPC streams of one connection to a server (flow control). Internal.
pub const RPC_CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
