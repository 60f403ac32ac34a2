//! Messages between a leader and its learners, on an ensemble's quorum port (2888).

use super::codec::{Error, Field, Reader, records};
use super::data::Id;
use crate::limits::{ZK_AUTH_BYTES_MAX, ZK_TRANSACTION_BYTES_MAX};

/// Proposes a change.
pub const PROPOSAL: i32 = 2;
/// Acknowledges a message.
pub const ACK: i32 = 3;
/// Commits a proposal.
pub const COMMIT: i32 = 4;
/// Heartbeat.
pub const PING: i32 = 5;
/// Commits a proposal that changes the members.
pub const COMMITANDACTIVATE: i32 = 9;
/// Asks whether a client's session is valid.
pub const REVALIDATE: i32 = 6;
/// A committed transaction, sent to observers.
pub const INFORM: i32 = 8;
/// The leader is ready for this learner.
pub const NEWLEADER: i32 = 10;
/// The learner has all data and may start.
pub const UPTODATE: i32 = 12;
/// The missing transactions follow.
pub const DIFF: i32 = 13;
/// The learner must discard its last transactions.
pub const TRUNC: i32 = 14;
/// The whole tree follows.
pub const SNAP: i32 = 15;
/// An observer introduces itself.
pub const OBSERVERINFO: i32 = 16;
/// The leader introduces itself.
pub const LEADERINFO: i32 = 17;
/// The learner accepts the leader's epoch.
pub const ACKEPOCH: i32 = 18;
/// Like [`INFORM`], for a change of the members.
pub const INFORMANDACTIVATE: i32 = 19;
/// Version of the quorum protocol.
pub const PROTOCOL_VERSION: i32 = 0x1_0000;
/// Text that marks the end of the tree.
pub const SNAP_END: &str = "BenWasHere";

records! {
    /// A message in either direction, without a length before it.
    QuorumPacket<'a> {
        /// One of the constants above.
        kind: i32,
        /// The transaction it refers to.
        zxid: i64,
        /// Depends on the type.
        data: Option<&'a [u8]>,
        /// A client's identities.
        auth: AuthInfo,
    }

    /// Describes a learner.
    #[derive(Copy)]
    LearnerInfo {
        /// Its server id, which need not be a member of the ensemble.
        server_id: i64,
        /// See [`PROTOCOL_VERSION`].
        protocol_version: i32,
        /// Version of its configuration; 0 for none.
        config_version: i64,
    }
}

/// Identities. None is encoded as -1, which old servers distinguish from an empty list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthInfo(pub Option<Vec<Id>>);

impl<'a> Field<'a> for AuthInfo {
    fn read(reader: &mut Reader<'a>) -> Result<Self, Error> {
        let mut ahead = reader.clone();
        if ahead.field::<i32>()? == -1 {
            *reader = ahead;
            return Ok(Self(None));
        }
        reader.field().map(|ids| Self(Some(ids)))
    }

    fn write(&self, out: &mut Vec<u8>) {
        match &self.0 {
            Some(ids) => ids.write(out),
            None => (-1).write(out),
        }
    }
}

/// Size of a message's header: type, transaction and length.
const HEADER_BYTES: usize = 4 + 8 + 4;

/// The size of the message at the beginning of `bytes`, or its minimum size if more bytes are
/// needed to determine it.
///
/// # Errors
/// A length is invalid or exceeds the maximum.
pub fn packet_bytes(bytes: &[u8]) -> Result<usize, Error> {
    let length = |at: usize, max: usize| -> Result<Option<usize>, Error> {
        let Some(length) = bytes.get(at..).and_then(|bytes| bytes.first_chunk()) else {
            return Ok(None);
        };
        match i32::from_be_bytes(*length) {
            -1 => Ok(Some(0)),
            length => match usize::try_from(length) {
                Ok(bytes) if bytes <= max => Ok(Some(bytes)),
                _ => Err(Error::Length(length)),
            },
        }
    };
    let Some(data) = length(HEADER_BYTES - 4, ZK_TRANSACTION_BYTES_MAX)? else {
        return Ok(HEADER_BYTES);
    };
    let mut size = HEADER_BYTES + data;
    // Scheme and id of each identity, if there are any.
    let Some(ids) = length(size, ZK_AUTH_BYTES_MAX)? else { return Ok(size + 4) };
    size += 4;
    for _ in 0..2 * ids {
        let Some(text) = length(size, ZK_AUTH_BYTES_MAX)? else { return Ok(size + 4) };
        size += 4 + text;
        if size > HEADER_BYTES + data + ZK_AUTH_BYTES_MAX {
            return Err(Error::Length(i32::try_from(size).unwrap_or(i32::MAX)));
        }
    }
    Ok(size)
}
