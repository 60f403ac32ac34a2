//! Has proxies look up the nodes that are known only by name, before these get replicas, and
//! records in the state which proxies fail. The scheduler then avoids those nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::reports::LatestReports;
use crate::model::name::NodeName;
use crate::model::node::{Node, NodeState};
use crate::state::State;
use crate::state::format::Rule;
use crate::state::proxies::ProxyChange;

/// The number of names times that of proxies, up to which all names are looked up. Internal.
const LOOKUPS_MAX: usize = 100_000;
/// The time that a new process of a proxy has for its lookups, before it closes a node.
const FIRST_LOOKUPS_TIMEOUT: Duration = Duration::from_secs(15);

/// The ready nodes that are known only by name, each with that name.
fn named_nodes(state: &State) -> impl Iterator<Item = (&Node, &str)> {
    let ready = state.nodes().filter(|node| node.state == NodeState::Ready);
    ready.filter_map(|node| Some((&**node, node.unaddressed_name()?)))
}

/// The names that each proxy has to look up. If there are too many, those of the newest nodes.
pub(super) fn names_to_look_up(state: &State) -> BTreeSet<&str> {
    if !state.has(Rule::UnresolvedNodes) {
        return BTreeSet::new();
    }
    let mut nodes = Vec::from_iter(named_nodes(state));
    nodes.sort_by_key(|(node, _)| Reverse(node.registered_at));
    nodes.truncate(LOOKUPS_MAX / state.proxies().all().count().max(1));
    nodes.into_iter().map(|(_, name)| name).collect()
}

/// What differs from the state. The reports are only complete if this server `has_listened`.
pub(super) fn changes(
    state: &State,
    reports: &LatestReports,
    has_listened: bool,
) -> Vec<ProxyChange> {
    let names = names_to_look_up(state);
    let mut reports = Vec::from_iter(reports);
    reports.retain(|(_, report)| !report.status.has_left && report.status.capabilities.is_some());
    if names.is_empty() || reports.is_empty() {
        return Vec::new();
    }
    let mut changes = Vec::new();
    for (node, host) in named_nodes(state) {
        let known = node.unresolved_by.as_deref();
        let mut by_groups = BTreeMap::new();
        let asked = if names.contains(host) { reports.as_slice() } else { &[] };
        for (proxy, report) in asked {
            let is_listed = known.is_none_or(|known| known.contains(proxy));
            let counts = is_listed || report.first_at.elapsed() >= FIRST_LOOKUPS_TIMEOUT;
            if counts && !report.status.resolved.contains(host) {
                by_groups.entry(&report.status.groups).or_insert(*proxy);
            }
        }
        let proxies: Vec<NodeName> = by_groups.into_values().cloned().collect();
        let is_silent = |proxy: &NodeName| reports.iter().all(|(name, _)| *name != proxy);
        let is_partial = !has_listened && known.is_some_and(|known| known.iter().any(is_silent));
        if known != Some(&proxies) && !is_partial {
            let node = node.name.clone();
            changes.push(ProxyChange::SetUnresolved { node, host: host.to_owned(), proxies });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::capability::Capabilities;
    use crate::model::proxy::ProxyStatus;
    use crate::proxy::reports::ProxyReports;
    use crate::state::Command;
    use crate::tests::apply;

    fn with_named_node(format: u32) -> State {
        let mut state = State::default();
        apply(&mut state, Command::RaiseFormat { format });
        let mut spec = Node::example("n1").spec;
        spec.address = "n1.example".into();
        apply(&mut state, Command::RegisterNode { spec });
        state
    }

    fn report(reports: &ProxyReports, proxy: &str, resolves: bool) {
        let resolved = resolves.then(|| "n1.example".to_owned()).into_iter().collect();
        let capabilities = Some(Capabilities::of_proxy());
        let status = ProxyStatus { resolved, capabilities, ..ProxyStatus::default() };
        reports.put(proxy.parse().unwrap(), status);
    }

    /// The proxies in the node's record, after a round of the leader.
    fn recorded(state: &mut State, reports: &ProxyReports, has_listened: bool) -> Option<String> {
        for change in reports.changes(state, has_listened) {
            apply(state, change.into());
        }
        let proxies = state.nodes().next().unwrap().unresolved_by.as_ref();
        Some(proxies?.iter().map(NodeName::as_str).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_recorded_with_a_proxy_that_has_had_its_time_and_no_address() {
        let mut state = with_named_node(5);
        assert_eq!(names_to_look_up(&state), BTreeSet::from(["n1.example"]));
        let reports = ProxyReports::default();
        report(&reports, "p1", false);
        assert_eq!(recorded(&mut state, &reports, true).unwrap(), "p1");

        let of_new_leader = ProxyReports::default();
        report(&of_new_leader, "p2", true);
        assert_eq!(recorded(&mut state, &of_new_leader, false).unwrap(), "p1");

        report(&reports, "p1", true);
        report(&reports, "p3", false);
        assert_eq!(recorded(&mut state, &reports, true).unwrap(), "");
        for _ in 0..3 {
            tokio::time::advance(FIRST_LOOKUPS_TIMEOUT / 3).await;
            report(&reports, "p3", false);
        }
        assert_eq!(recorded(&mut state, &reports, true).unwrap(), "p3");
    }

    #[test]
    fn nothing_is_recorded_below_format_5() {
        let reports = ProxyReports::default();
        report(&reports, "p1", false);
        assert_eq!(recorded(&mut with_named_node(4), &reports, true), None);
    }
}
