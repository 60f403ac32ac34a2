//! Keeps a service off the nodes whose host name one of its proxies can't resolve. A replica there
//! would be ready, and replace one that gets requests, although it gets none from that proxy.
//!
//! A node stays open if closing it would gain nothing: for a job that has no other, and for a
//! replica that is on it already, or whose data is.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use super::node_table::{NodeIndex, NodeTable};
use super::{NodeRefusal, PlacementRequest, refusal_when_empty};
use crate::model::expose::ExposeSpec;
use crate::model::job::{JobKind, JobSpec};
use crate::model::name::{JobId, NodeName};
use crate::model::node::{Node, NodeState};
use crate::model::proxy::ProxyRecord;
use crate::state::State;

/// The nodes that are closed for one job.
pub(super) struct UnresolvedNodes<'s> {
    state: &'s State,
    /// Each with a proxy that has no address for it.
    closed: BTreeMap<NodeIndex, &'s NodeName>,
}

/// The routes for which a job is the service of `auth.forward`.
fn authenticated_routes<'s>(state: &'s State, id: &JobId) -> Vec<&'s ExposeSpec> {
    // A job without allocations has no requests to lose.
    if state.allocs_of(id).next().is_none() {
        return Vec::new();
    }
    let jobs = state.jobs().filter(|(_, job)| job.active());
    let routes = jobs.flat_map(|(_, job)| state.running_spec(job).expose.values());
    routes.filter(|route| route.rules.auth_job().as_ref() == Some(id)).collect()
}

impl<'s> UnresolvedNodes<'s> {
    pub(super) fn new(state: &'s State, nodes: &NodeTable, id: &JobId, spec: &JobSpec) -> Self {
        let mut closed = BTreeMap::new();
        if nodes.unaddressed.is_empty()
            || !matches!(spec.kind, JobKind::Service { .. })
            || spec.ports().all(|port| spec.is_cluster_port(port))
        {
            return Self { state, closed };
        }
        let authenticated = LazyCell::new(|| authenticated_routes(state, id));
        // Proxies without capabilities are of releases that don't report their lookups.
        let calls_job = |proxy: &&ProxyRecord| {
            proxy.state == NodeState::Ready
                && proxy.capabilities.is_some()
                && (proxy.serves(spec)
                    || authenticated.iter().any(|route| route.is_served_by(&proxy.groups)))
        };
        let first_caller =
            LazyCell::new(|| state.proxies().all().map(AsRef::as_ref).find(calls_job));
        for &at in &nodes.unaddressed {
            let proxy = match &nodes[at].unresolved_by {
                Some(names) => {
                    let records = names.iter().filter_map(|name| state.proxies().get(name));
                    records.map(AsRef::as_ref).find(calls_job)
                }
                None => *first_caller,
            };
            closed.extend(proxy.map(|proxy| (at, &proxy.name)));
        }
        if !closed.is_empty() {
            let is_open = |at: NodeIndex| !closed.contains_key(&at);
            let runs_elsewhere = state
                .live_of(id)
                .any(|alloc| alloc.available() && nodes.find(&alloc.node).is_some_and(is_open));
            let follows_others =
                !spec.placement.with.is_empty() || spec.placement.together.is_some();
            let is_alternative = |(at, node): (NodeIndex, &Node)| {
                is_open(at)
                    && node.is_schedulable()
                    && refusal_when_empty(state, spec, node).is_none()
            };
            if !runs_elsewhere && (follows_others || !nodes.iter().any(is_alternative)) {
                closed.clear();
            }
        }
        Self { state, closed }
    }

    pub(super) fn refusal(
        &self,
        request: &PlacementRequest<'_>,
        at: NodeIndex,
        node: &Node,
    ) -> Option<NodeRefusal> {
        let proxy = *self.closed.get(&at)?;
        let previous = request.previous.map(|previous| &previous.node);
        let own = [previous, request.home(self.state), request.volume_node(self.state)];
        (!own.contains(&Some(&node.name))).then(|| NodeRefusal::Unresolved { proxy: proxy.clone() })
    }
}
