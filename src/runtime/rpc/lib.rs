//! Generated gRPC types and their conversions.

use std::collections::BTreeMap;

use orch_model as model;
use orch_model::name::PortName;
use orch_model::proxies::expose::ExposeSpec;

/// Messages between servers and agents; see `proto/orch.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::unwrap_used)]
pub mod v1 {
    tonic::include_proto!("orch.v1");
}

mod agent_error;
pub mod backup;
mod codec;
pub mod digest;
pub mod limits;
mod logs;

pub use self::agent_error::AgentErrorCode;
use crate::model::name::NameError;
use crate::model::servers::Server;

impl v1::EngineVolume {
    /// None if its agent has not read it.
    pub fn found_stamp(&self) -> Option<model::volumes::stamp::FoundStamp> {
        unpack(&self.stamp).ok()
    }
}

impl From<Server> for v1::ServerInfo {
    fn from(server: Server) -> Self {
        Self {
            id: server.id,
            name: server.name.to_string(),
            rpc_addr: server.rpc_addr,
            api_addr: server.api_addr,
        }
    }
}

impl TryFrom<v1::ServerInfo> for Server {
    type Error = NameError;
    fn try_from(info: v1::ServerInfo) -> Result<Self, NameError> {
        Ok(Self {
            id: info.id,
            name: info.name.parse()?,
            rpc_addr: info.rpc_addr,
            api_addr: info.api_addr,
        })
    }
}

/// Metadata of an error: the caller is a server that was removed from the cluster.
pub const RETIRED: &str = "orch-retired";
/// Metadata of an error: the name of the [`v1::CloneVerdict`] on the calling agent.
pub const CLONE_VERDICT: &str = "orch-clone";

/// Metadata of an error, beside [`RETIRED`]: the caller is a server from before a recovery.
pub const SUPERSEDED: &str = "orch-superseded";

/// Metadata of an error: the certificate of the caller was revoked.
pub const REVOKED: &str = "orch-revoked";

/// Metadata of `NOT_FOUND` for a file: the state shows that no server has received it.
pub const NEVER_STORED: &str = "orch-never-stored";

/// The bytes don't contain a value of the expected type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed message: {0}")]
pub struct Malformed(pub String);

/// Encodes a value as MessagePack with field names, for `bytes` fields.
///
/// # Errors
/// Never for the types of this crate, whose maps have only string keys.
pub fn pack<T: serde::Serialize>(value: &T) -> Result<Vec<u8>, Malformed> {
    orch_msgpack::encode(value).map_err(|error| Malformed(error.to_string()))
}

/// Decodes a value that fills all of `bytes`.
///
/// # Errors
/// The bytes are malformed, or bytes are left.
pub fn unpack<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    orch_msgpack::decode(bytes).map_err(|error| Malformed(error.to_string()))
}

/// Packs a job's exposed ports for `exposed` and `restricted` of [`v1::Service`].
pub fn pack_exposed(all: &BTreeMap<PortName, ExposeSpec>) -> [bytes::Bytes; 2] {
    [false, true].map(|is_restricted| {
        let part: BTreeMap<_, _> =
            all.iter().filter(|(_, one)| one.needs_new_proxy() == is_restricted).collect();
        // Plain data can always be packed.
        if part.is_empty() { bytes::Bytes::new() } else { pack(&part).unwrap_or_default().into() }
    })
}
