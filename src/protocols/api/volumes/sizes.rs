//! Measures the volumes that a refusal shows. A record has no size while a task writes to its copy,
//! and to keep one current would take a walk of all files at each listing.

use futures::future::join_all;

use super::list::on_node;
use crate::control::{Context, Problem};
use crate::model::nodes::node::NodeState;
use crate::model::values::resources::ByteSize;
use crate::state::State;
use crate::state::volumes::SIZE_UNKNOWN;

/// Adds the sizes that the records lack to a refusal, as far as their nodes answer.
pub(crate) async fn with_sizes(context: &Context, state: &State, mut refusal: Problem) -> Problem {
    if !refusal.detail.contains(SIZE_UNKNOWN) {
        return refusal;
    }
    let mut measurements = Vec::new();
    for (id, volume) in state.volumes().all() {
        for copy in volume.copies.keys() {
            let start = format!("volume {} on {} (", id.name, copy.node);
            if refusal.detail.contains(&format!("{start}{SIZE_UNKNOWN}"))
                && let Some(node) = state.node(&copy.node)
                && node.state == NodeState::Ready
            {
                let name = id.copy_name(copy.number);
                measurements.push(async move {
                    let listed = on_node(context, node, &name, true).await.ok()?;
                    Some((start, listed.iter().find(|one| one.process == id.is_process)?.size?))
                });
            }
        }
    }
    for (start, size) in join_all(measurements).await.into_iter().flatten() {
        let measured = format!("{start}{}", ByteSize(size));
        refusal.detail = refusal.detail.replace(&format!("{start}{SIZE_UNKNOWN}"), &measured);
    }
    refusal
}
