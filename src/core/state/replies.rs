//! Replies to commands. Those to requests with an `Idempotency-Key` are stored, so that a retry changes
//! nothing.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frameworks::LaunchRefusal;
use super::topics::TopicOutcome;
use super::znodes::ZkReply;
use super::{Rejected, RejectedCode, Request, Stamp, State};
use crate::limits::IDEMPOTENCY_KEPT;
use crate::model::name::{AllocId, JobId};
use crate::model::time::Timestamp;
use crate::model::topic::TopicError;

/// The reply to a successful command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Without details.
    Done,
    /// A job was changed.
    Job {
        /// Its current version.
        version: u64,
        /// Whether anything changed.
        changed: bool,
    },
    /// Allocations were placed; refused rows are planned again.
    Placed {
        /// The number of placed rows.
        placed: u32,
        /// The number of refused rows.
        refused: u32,
    },
    /// A variable was written.
    Variable {
        /// The index of this write, for the next condition.
        index: u64,
    },
    /// The replies to requests of ZooKeeper clients, one each.
    Zk(Vec<ZkReply>),
    /// A member was admitted.
    Admitted {
        /// The number of its admission, for its certificates.
        issue: u64,
    },
    /// A run was started.
    Run {
        /// Its number; none: an earlier run has not ended, and runs may not overlap.
        number: Option<u32>,
    },
    /// Runs were changed.
    Runs {
        /// Their number.
        changed: u32,
    },
    /// The reply to a request whose rest is in the backlog. Only `State::apply_entry` returns it.
    Unfinished(Box<Reply>),
    /// Writes of a sync were made, or dead letters redriven.
    Written {
        /// How many of the first.
        count: u32,
    },
    /// The results of the first operations of a batch.
    Topics(Vec<Result<TopicOutcome, TopicError>>),
    /// A framework has subscribed.
    Subscribed { job: JobId, epoch: u64 },
    /// The results of the first tasks of a launch; at least one.
    Launched(Vec<Result<AllocId, LaunchRefusal>>),
}

/// A stored reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredReply {
    /// The fingerprint of the request: another request with the same key is refused.
    #[serde(rename = "command_hash")]
    pub(super) fingerprint: u64,
    pub(super) reply: Result<Reply, Rejected>,
    pub(super) at: Timestamp,
}

impl State {
    pub(super) fn stored_reply(&self, request: &Request) -> Option<Result<Reply, Rejected>> {
        let key = request.idempotency_key.as_ref()?;
        let known = self.replies.get(key)?;
        if known.fingerprint == request.fingerprint {
            return Some(known.reply.clone().map_err(Rejected::into_reply));
        }
        let message =
            format!("the Idempotency-Key {key:?} was used for another request; use a new one");
        Some(Err(Rejected::new(RejectedCode::KeyReused, message)))
    }

    pub(super) fn store_reply(
        &mut self,
        stamp: Stamp,
        request: &Request,
        reply: &Result<Reply, Rejected>,
    ) {
        let Some(key) = &request.idempotency_key else { return };
        if reply.as_ref().is_err_and(|rejected| rejected.code == RejectedCode::Unchecked) {
            return;
        }
        let reply = reply.clone().map_err(Rejected::into_stored);
        let remembered = StoredReply { fingerprint: request.fingerprint, reply, at: stamp.at };
        self.replies.insert(key.clone(), Arc::new(remembered));
        self.replies_order.push_back(key.clone());
        while self.replies_order.len() > IDEMPOTENCY_KEPT {
            if let Some(oldest) = self.replies_order.pop_front() {
                self.replies.remove(&oldest);
            }
        }
    }

    pub(super) fn expire_replies_before(&mut self, before: Timestamp) {
        while let Some(oldest) = self.replies_order.front() {
            if self.replies.get(oldest).is_some_and(|known| known.at >= before) {
                break;
            }
            if let Some(oldest) = self.replies_order.pop_front() {
                self.replies.remove(&oldest);
            }
        }
    }
}
