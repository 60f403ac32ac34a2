//! Chooses a node, host ports and GPUs for a replica, and tracks what a pass has placed.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::accounts::ProjectAccounts;
use super::ports::choose_ports;
use super::preempt::PreemptionCache;
use super::score::{self, ReplicaSpread};
use super::suitable::{NodeGroup, SuitableNodes};
use super::{EquivalenceKey, NodeRefusal, NodeRefusals, PlacementRequest, refusal};
use crate::model::allocation::Allocation;
use crate::model::name::{GroupName, NodeName, ProjectName};
use crate::model::node::Node;
use crate::model::quota::QuotaUsage;
use crate::model::resources::ResourceKind;
use crate::model::run::RunId;
use crate::state::{NodeUse, Placement, State};

/// Maximum number of suitable nodes that are scored for a replica within a group. Internal.
const CANDIDATES_MAX: usize = 48;
/// Maximum number of groups with the same score that are examined. Internal.
const GROUPS_MAX: usize = 64;
/// Maximum number of kinds of jobs with which a job is compared, to share their nodes. Internal.
const KINDS_MAX: usize = 64;

/// The nodes with their reserved resources, including placements of this pass.
pub(crate) struct Fleet<'s> {
    pub(super) state: &'s State,
    pub(super) uses: BTreeMap<&'s NodeName, NodeUse>,
    pub(super) jobs: BTreeMap<EquivalenceKey<'s>, FleetJobView<'s>>,
    pub(super) suitable: Vec<SuitableNodes<'s>>,
    /// For nodes where capacity is being freed for a replica: the reserved resources afterwards,
    /// including that replica. Other replicas have to fit as well.
    pub(super) projected: BTreeMap<&'s NodeName, NodeUse>,
    pub(super) preemption: PreemptionCache<'s>,
    pub(super) accounts: ProjectAccounts<'s>,
    /// Where groups of jobs were placed in this pass.
    group_nodes: BTreeMap<(&'s ProjectName, &'s GroupName), &'s NodeName>,
}

/// The fleet from the point of view of a job.
pub(super) struct FleetJobView<'s> {
    pub(super) replica_spread: ReplicaSpread<'s>,
    /// Its position in the fleet's `suitable`.
    pub(super) suitable: usize,
}

impl<'s> Fleet<'s> {
    pub(crate) fn new(state: &'s State) -> Self {
        Self {
            state,
            uses: BTreeMap::new(),
            jobs: BTreeMap::new(),
            suitable: Vec::new(),
            projected: BTreeMap::new(),
            preemption: PreemptionCache::default(),
            accounts: ProjectAccounts::new(state),
            group_nodes: BTreeMap::new(),
        }
    }

    /// Chooses node, ports and GPUs for `request`, and reserves them.
    pub(crate) fn place(
        &mut self,
        request: &PlacementRequest<'s>,
    ) -> Result<Placement, NodeRefusals> {
        if let Some(block) = self.accounts.placement_block(request) {
            return Err(NodeRefusals::only(NodeRefusal::Project(block)));
        }
        let state = self.state;
        let view = self.view(request);
        let left =
            request.replaced().filter(|previous| view.replica_spread.remove(state, previous));
        let placed = self.find(request).and_then(|node| self.reserve_on(request, node));
        if placed.is_err()
            && let Some(left) = left
            && let Some(view) = self.jobs.get_mut(&request.equivalence_key(self.state))
        {
            view.replica_spread.restore(state, left);
        }
        placed
    }

    /// The fleet from the point of view of a replica's job.
    pub(super) fn view(&mut self, request: &PlacementRequest<'s>) -> &mut FleetJobView<'s> {
        let (state, known) = (self.state, &mut self.suitable);
        let view = self.jobs.entry(request.equivalence_key(self.state)).or_insert_with(|| {
            let mut latest = (0..known.len()).rev().take(KINDS_MAX);
            let suitable =
                latest.find(|at| known[*at].matches(state, request)).unwrap_or_else(|| {
                    known.push(SuitableNodes::new(state, request));
                    known.len() - 1
                });
            debug_assert_eq!(known[suitable].refusals, SuitableNodes::new(state, request).refusals);
            FleetJobView {
                replica_spread: ReplicaSpread::new(state, request.id, request.spec),
                suitable,
            }
        });
        if let Some(node) = request.group().and_then(|group| self.group_nodes.get(&group)) {
            view.replica_spread.set_group_node(node);
        }
        view
    }

    /// Like [`Self::place`], as if the previous allocation had stopped.
    pub(crate) fn place_after(
        &mut self,
        request: &PlacementRequest<'s>,
    ) -> Result<Placement, NodeRefusals> {
        let state = self.state;
        let Some(before) = request.replaced() else { return self.place(request) };
        let uses = |fleet: &mut Self,
                    change: fn(&mut NodeUse, &Allocation),
                    count: fn(QuotaUsage, QuotaUsage) -> QuotaUsage| {
            let held = fleet.accounts.held(&before.job.project);
            *held = count(*held, QuotaUsage::one(before.reserved));
            let node = &before.node;
            change(fleet.uses.entry(node).or_insert_with(|| state.node_use(node)), before);
        };
        uses(self, NodeUse::release, QuotaUsage::minus);
        self.suitable.iter_mut().for_each(SuitableNodes::reopen);
        let placed = self.place(request);
        if placed.is_err() {
            uses(self, NodeUse::reserve, QuotaUsage::plus);
        }
        placed
    }

    pub(super) fn find(
        &mut self,
        request: &PlacementRequest<'s>,
    ) -> Result<&'s Node, NodeRefusals> {
        let state = self.state;
        let Some(view) = self.jobs.get(&request.equivalence_key(self.state)) else {
            return Err(NodeRefusals::default());
        };
        if let Some(name) = request.node {
            let node =
                state.node(name).ok_or_else(|| self.suitable[view.suitable].refusals.clone())?;
            let used = self.uses.entry(name).or_insert_with(|| state.node_use(name));
            let later = self.projected.get(name);
            let refusal = refusal_now(state, request, node, used, &view.replica_spread)
                .or_else(|| projected_refusal(request, node, used, later?, &view.replica_spread));
            return match refusal {
                None => Ok(node),
                Some(refusal) => Err(NodeRefusals::only(refusal)),
            };
        }
        if let Some(home) = request.home(state) {
            let refused = |why| NodeRefusals::only(NodeRefusal::Data { node: home.clone(), why });
            let node = state.node(home).ok_or_else(|| refused(None))?;
            let used = self.uses.entry(home).or_insert_with(|| state.node_use(home));
            let later = self.projected.get(home);
            let refusal = refusal_now(state, request, node, used, &view.replica_spread)
                .or_else(|| projected_refusal(request, node, used, later?, &view.replica_spread));
            return match refusal {
                None => Ok(node),
                Some(refusal) => Err(refused(Some(Box::new(refusal)))),
            };
        }
        for wish in [request.move_target(), request.volume_node(state), request.prepared.chosen]
            .into_iter()
            .flatten()
        {
            let Some(node) = state.node(wish) else { continue };
            let used = self.uses.entry(wish).or_insert_with(|| state.node_use(wish));
            let later = self.projected.get(wish);
            let refused = refusal_now(state, request, node, used, &view.replica_spread)
                .or_else(|| projected_refusal(request, node, used, later?, &view.replica_spread));
            if refused.is_none() {
                return Ok(node);
            }
        }
        // Full nodes are only looked at to say why there is none.
        self.search(request, true).or_else(|_| self.search(request, false))
    }

    /// The best of a job's suitable nodes, or of those that are still open.
    fn search(
        &mut self,
        request: &PlacementRequest<'s>,
        only_open: bool,
    ) -> Result<&'s Node, NodeRefusals> {
        let (state, seed, reserved) = (self.state, seed(request), request.spec.reserved());
        let view = self
            .jobs
            .get(&request.equivalence_key(self.state))
            .ok_or_else(NodeRefusals::default)?;
        let suitable = &mut self.suitable[view.suitable];
        let mut refusals =
            if only_open { NodeRefusals::default() } else { suitable.refusals.clone() };
        let mut best: Option<(f64, &'s Node)> = None;
        let worth = |group: &NodeGroup<'s>| {
            let alike =
                group.nodes.first().map_or(0.0, |node| view.replica_spread.spread_score(node));
            score::group_score(alike, group.preference)
        };
        let mut groups: Vec<_> = suitable.groups.iter().map(worth).zip(0..).collect();
        groups.sort_by(|(left, _), (right, _)| right.total_cmp(left));
        // Limits the number of examined groups with the same score, since each node may be a group
        // of its own.
        let equals = groups.chunk_by(|(one, _), (other, _)| one == other);
        let turned = equals.flat_map(|equals| {
            let start = (seed % equals.len() as u64) as usize;
            equals[start..].iter().chain(&equals[..start])
        });
        // The score of the current groups, and how many of them had a suitable node.
        let (mut of_worth, mut groups_with_fit) = (f64::NAN, 0);
        for (worth, at) in turned {
            // Nodes of the next groups can't have a better score.
            if best.is_some_and(|(top, _)| top >= worth + score::NODE_MAX) {
                break;
            }
            if of_worth != *worth {
                (of_worth, groups_with_fit) = (*worth, 0);
            } else if groups_with_fit >= GROUPS_MAX {
                continue;
            }
            let group: &mut NodeGroup<'s> = &mut suitable.groups[*at];
            let nodes = if only_open { &group.open } else { &group.nodes };
            let start = (seed % nodes.len().max(1) as u64) as usize;
            let (mut seen, mut full) = (0, Vec::new());
            // Starts at a different node for each replica, so that a large fleet fills evenly.
            for at in (start..nodes.len()).chain(0..start) {
                let node = nodes[at];
                let used =
                    self.uses.entry(&node.name).or_insert_with(|| state.node_use(&node.name));
                if only_open && node.resources.minus(used.resources).lacks(reserved).is_some() {
                    full.push(at);
                    continue;
                }
                let later = self.projected.get(&node.name);
                let refused = refusal::usage_refusal(request, node, used, &view.replica_spread)
                    .or_else(|| {
                        projected_refusal(request, node, used, later?, &view.replica_spread)
                    });
                if let Some(refusal) = refused {
                    refusals.add(refusal);
                    continue;
                }
                if ports_are_tight(request, node, used)
                    && let Err(refusal) = choose_ports(request, node, used)
                {
                    refusals.add(refusal);
                    continue;
                }
                let mut score = worth + score::node(request.spec, node, used, &view.replica_spread);
                if request.is_penalized(&node.name) {
                    score -= score::PREVIOUS_NODE_PENALTY;
                }
                // With equal scores, the first by name, so that plans are reproducible.
                let better = best.is_none_or(|(top, known)| {
                    score > top || (score == top && node.name < known.name)
                });
                if better {
                    best = Some((score, node));
                }
                seen += 1;
                if seen >= CANDIDATES_MAX {
                    break;
                }
            }
            full.sort_unstable();
            for at in full.into_iter().rev() {
                group.open.swap_remove(at);
            }
            groups_with_fit += usize::from(seen > 0);
        }
        best.map(|(_, node)| node).ok_or(refusals)
    }

    /// Chooses ports and GPUs on the node, and reserves everything.
    fn reserve_on(
        &mut self,
        request: &PlacementRequest<'s>,
        node: &'s Node,
    ) -> Result<Placement, NodeRefusals> {
        let used = self.uses.entry(&node.name).or_default();
        let mut taken = used.clone();
        if let Some(later) = self.projected.get(&node.name) {
            taken.ports.extend(later.ports.iter().copied());
            taken.gpus.extend(later.gpus.iter().copied());
        }
        let ports = choose_ports(request, node, &taken).map_err(NodeRefusals::only)?;
        let gpus = free_gpus(request, node, &taken);
        let later = self.projected.get_mut(&node.name);
        for used in std::iter::once(used).chain(later) {
            used.resources = used.resources.plus(request.spec.reserved());
            used.unreserved += u32::from(request.spec.reserved().memory == 0);
            let ports = ports.iter().zip(request.spec.ports());
            used.ports.extend(ports.map(|(number, port)| (*number, port.protocol)));
            used.gpus.extend(gpus.iter().copied());
        }
        self.accounts.place(request);
        if let Some(group) = request.group() {
            self.group_nodes.insert(group, &node.name);
        }
        if let Some(view) = self.jobs.get_mut(&request.equivalence_key(self.state)) {
            view.replica_spread.add(node);
        }
        Ok(Placement {
            job: request.id.clone(),
            version: request.version,
            index: request.index,
            node: node.name.clone(),
            ports,
            gpus,
            previous: request.previous.map(|previous| previous.id),
            step: request.step,
        })
    }
}

/// Chooses free GPUs, as many as the job needs.
pub(super) fn free_gpus(request: &PlacementRequest<'_>, node: &Node, used: &NodeUse) -> Vec<u32> {
    (0..node.resources.gpu)
        .filter(|gpu| !used.gpus.contains(gpu))
        .take(request.spec.reserved().gpu as usize)
        .collect()
}

/// Why a node can't take a replica now.
pub(super) fn refusal_now(
    state: &State,
    request: &PlacementRequest<'_>,
    node: &Node,
    used: &NodeUse,
    replica_spread: &ReplicaSpread<'_>,
) -> Option<NodeRefusal> {
    refusal::static_refusal(state, request, node)
        .or_else(|| refusal::usage_refusal(request, node, used, replica_spread))
        .or_else(|| choose_ports(request, node, used).err())
}

/// Why a node on which capacity is being freed for other replicas can't take this one: it has to
/// fit beside them as well, and not on the devices that they will have.
fn projected_refusal(
    request: &PlacementRequest<'_>,
    node: &Node,
    used: &NodeUse,
    later: &NodeUse,
    replica_spread: &ReplicaSpread<'_>,
) -> Option<NodeRefusal> {
    let wanted = request.spec.reserved().gpu as usize;
    let free = |gpu: &u32| !used.gpus.contains(gpu) && !later.gpus.contains(gpu);
    let resource = ResourceKind::Gpu;
    let lacks = wanted > 0 && (0..node.resources.gpu).filter(free).count() < wanted;
    refusal::usage_refusal(request, node, later, replica_spread)
        .or(lacks.then_some(NodeRefusal::NoCapacity { resource }))
}

/// Whether there may be too few free ports. Ports outside the range count as well, which errs on
/// the safe side.
fn ports_are_tight(request: &PlacementRequest<'_>, node: &Node, used: &NodeUse) -> bool {
    let (first, last) = node.port_range;
    let range = usize::from(last.saturating_sub(first)) + 1;
    let chosen = request.spec.ports().filter(|port| port.host.is_none()).count();
    chosen > 0 && used.ports.len() + request.spec.ports().count() > range
}

/// Differs for each replica and attempt, and is the same for the same state.
pub(super) fn seed(request: &PlacementRequest<'_>) -> u64 {
    let mut bytes = request.id.to_string().into_bytes();
    bytes.extend(request.index.to_be_bytes());
    bytes.extend(request.step.iter().flat_map(|(_, cell)| cell.to_be_bytes()));
    bytes.extend(request.previous.map_or(0, |previous| previous.id.0).to_be_bytes());
    bytes.extend(request.refused.into_iter().flat_map(|last| last.id.0.to_be_bytes()));
    xxh3_64(&bytes)
}

impl<'s> PlacementRequest<'s> {
    /// The key that it shares with equivalent replicas of its job.
    pub(crate) fn equivalence_key(&self, state: &State) -> EquivalenceKey<'s> {
        let step = self.step.map(|(step, _)| {
            let size = self.spec.reserved();
            (
                step,
                [size.cpu_milli, size.memory, size.disk, u64::from(size.gpu)],
                self.is_budgeted(state),
            )
        });
        (self.id, self.version, step)
    }

    /// Whether it is a step under a budget. Runs of one workflow differ in that by their parents.
    pub(super) fn is_budgeted(&self, state: &State) -> bool {
        self.step.is_some_and(|(step, _)| {
            state.is_budgeted(&RunId { job: self.id.clone(), number: self.index }, step)
        })
    }
}
