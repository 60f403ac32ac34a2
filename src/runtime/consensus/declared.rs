//! Consensus of a server with `--expect`: every founder starts with the same first entry, which makes
//! all of them voters, so that nothing is committed before a majority has the cluster on disk.

use std::collections::BTreeMap;

use futures::future::BoxFuture;

use super::config::StartError;
use super::core::Core;
use super::handle::Consensus;
use super::types::Member;
use crate::model::server::{Founders, Server};

/// What a server with `--expect` knows at its start.
#[derive(Debug)]
pub(super) struct Declaration {
    expect: usize,
    founders: Option<Founders>,
}

impl Core {
    pub(super) fn founders(&self) -> Option<&Founders> {
        self.declaration.get()?.founders.as_ref()
    }
}

impl Consensus {
    /// Makes this a server of a declared cluster, and one of its `founders` if they are given. Call
    /// it before the services are reachable: after a vote, the first entry can't be written.
    ///
    /// # Errors
    /// The log can't be written.
    pub fn declare(
        &self,
        expect: usize,
        founders: Option<Founders>,
    ) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(async move {
            let core = self.core();
            let declaration = core.declaration.get_or_init(|| Declaration { expect, founders });
            let Some(founders) = declaration.founders.as_ref().filter(|_| core.log.is_pristine())
            else {
                return Ok(());
            };
            let voters: BTreeMap<u64, Member> =
                founders.servers.iter().map(|server| (server.id, Member::from(server))).collect();
            core.raft
                .initialize(voters)
                .await
                .map_err(|error| StartError::Stopped(error.to_string()))
        })
    }

    /// This server's `--expect`.
    pub fn expected_servers(&self) -> Option<usize> {
        self.core().declaration.get().map(|declaration| declaration.expect)
    }

    /// The founders of a declared cluster, if this server is one.
    pub fn founders(&self) -> Option<&Founders> {
        self.core().founders()
    }

    /// The members that vote, also in only one half of a membership change.
    pub fn voters(&self) -> Vec<Server> {
        let membership = self.core().membership();
        let mut voters = self.members();
        voters.retain(|server| membership.voter_ids().any(|id| id == server.id));
        voters
    }

    /// Whether this server counts for every majority of a cluster that is completely founded.
    pub fn is_full_member(&self) -> bool {
        let core = self.core();
        let (membership, state) = (core.membership(), core.view().state);
        let is_founded = core.founders().is_none_or(|founders| {
            state.cluster_id() != 0
                && state.format() >= founders.format
                && state.access().signer().is_some()
        });
        let sets = membership.membership().get_joint_config();
        is_founded && !sets.is_empty() && sets.iter().all(|set| set.contains(&core.me.id))
    }
}
