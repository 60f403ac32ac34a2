//! Decides which jobs get and lose a service address.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use crate::limits::NETWORK_CHANGES_MAX;
use crate::model::cluster_network::AddressBlock;
use crate::model::name::JobId;
use crate::model::node::NodeState;
use crate::state::State;
use crate::state::format::Rule;
use crate::state::networks::NetworkEdit;

/// Addresses for those of `jobs` that can have one now.
pub(super) fn assign(state: &State, jobs: &BTreeSet<JobId>) -> Vec<NetworkEdit> {
    if jobs.is_empty() || !state.has(Rule::ServiceAddresses) {
        return Vec::new();
    }
    let has_older_agent =
        state.nodes().any(|node| node.state == NodeState::Ready && node.lacks_service_addresses());
    let may_have = |id: &&JobId| {
        state.job(id).is_some_and(|job| !has_older_agent || job.spec().endpoint_mode.is_some())
    };
    let table = state.networks();
    let mut taken = BTreeSet::new();
    let edits = jobs.iter().filter(may_have).map_while(|job| {
        // So that a job that is removed and run again tends to get the same, and others do not.
        let first = xxh3_64(job.to_string().as_bytes()) as u8;
        let blocks = table.range().service_blocks().rev().map(AddressBlock);
        let mut all =
            blocks.flat_map(|block| (0..=255).map(move |n| block.address(first.wrapping_add(n))));
        let address = all.find(|at| table.is_free_for_service(*at) && taken.insert(*at))?;
        Some(NetworkEdit::AssignService(job.clone(), address))
    });
    edits.take(NETWORK_CHANGES_MAX).collect()
}

/// Frees the addresses of jobs that are gone, or on no cluster network.
pub(super) fn release(state: &State) -> impl Iterator<Item = NetworkEdit> {
    let unused = state.networks().services().keys().filter(|id| {
        state.job(id).is_none_or(|job| job.purged || job.spec().cluster_task().is_none())
            && state.live_of(id).all(|alloc| alloc.grant.address.is_none())
    });
    unused.cloned().map(NetworkEdit::ReleaseService)
}
