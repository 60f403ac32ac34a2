//! Chooses a node, host ports and GPUs for a replica, and tracks what a pass has placed.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::accounts::Accounts;
use super::ports::choose_ports;
use super::preempt::Books;
use super::score::{self, Crowd};
use super::suitable::{Group, Suitable};
use super::{Alike, Ask, Refusal, Refusals, refusal};
use crate::model::allocation::Allocation;
use crate::model::name::{GroupName, NodeName, ProjectName};
use crate::model::node::Node;
use crate::model::quota::Held;
use crate::model::resources::ResourceKind;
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
    pub(super) jobs: BTreeMap<Alike<'s>, JobView<'s>>,
    pub(super) suitable: Vec<Suitable<'s>>,
    /// For nodes where capacity is being freed for a replica: the reserved resources afterwards,
    /// including that replica. Other replicas have to fit as well.
    pub(super) later: BTreeMap<&'s NodeName, NodeUse>,
    pub(super) books: Books<'s>,
    pub(super) accounts: Accounts<'s>,
    /// Where groups of jobs were placed in this pass.
    gathered: BTreeMap<(&'s ProjectName, &'s GroupName), &'s NodeName>,
}

/// The fleet from the point of view of a job.
pub(super) struct JobView<'s> {
    pub(super) crowd: Crowd<'s>,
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
            later: BTreeMap::new(),
            books: Books::default(),
            accounts: Accounts::new(state),
            gathered: BTreeMap::new(),
        }
    }

    /// Chooses node, ports and GPUs for `ask`, and reserves them.
    pub(crate) fn place(&mut self, ask: &Ask<'s>) -> Result<Placement, Refusals> {
        if let Some(hindrance) = self.accounts.hindrance(ask) {
            return Err(Refusals::only(Refusal::Project(hindrance)));
        }
        let state = self.state;
        let view = self.view(ask);
        let left = ask.predecessor().filter(|previous| view.crowd.leave(state, previous));
        let placed = self.find(ask).and_then(|node| self.settle(ask, node));
        if placed.is_err()
            && let Some(left) = left
            && let Some(view) = self.jobs.get_mut(&ask.alike())
        {
            view.crowd.stay(state, left);
        }
        placed
    }

    /// The fleet from the point of view of a replica's job.
    pub(super) fn view(&mut self, ask: &Ask<'s>) -> &mut JobView<'s> {
        let (state, known) = (self.state, &mut self.suitable);
        let view = self.jobs.entry(ask.alike()).or_insert_with(|| {
            let mut latest = (0..known.len()).rev().take(KINDS_MAX);
            let suitable = latest.find(|at| known[*at].are_for(state, ask)).unwrap_or_else(|| {
                known.push(Suitable::new(state, ask));
                known.len() - 1
            });
            debug_assert_eq!(known[suitable].refusals, Suitable::new(state, ask).refusals);
            JobView { crowd: Crowd::new(state, ask.id, ask.spec), suitable }
        });
        if let Some(node) = ask.group().and_then(|group| self.gathered.get(&group)) {
            view.crowd.gather(node);
        }
        view
    }

    /// Like [`Self::place`], as if the previous allocation had stopped.
    pub(crate) fn place_after(&mut self, ask: &Ask<'s>) -> Result<Placement, Refusals> {
        let state = self.state;
        let Some(before) = ask.predecessor() else { return self.place(ask) };
        let uses = |fleet: &mut Self,
                    change: fn(&mut NodeUse, &Allocation),
                    count: fn(Held, Held) -> Held| {
            let held = fleet.accounts.held(&before.job.project);
            *held = count(*held, Held::one(before.reserved));
            let node = &before.node;
            change(fleet.uses.entry(node).or_insert_with(|| state.node_use(node)), before);
        };
        uses(self, NodeUse::release, Held::minus);
        self.suitable.iter_mut().for_each(Suitable::reopen);
        let placed = self.place(ask);
        if placed.is_err() {
            uses(self, NodeUse::take, Held::plus);
        }
        placed
    }

    pub(super) fn find(&mut self, ask: &Ask<'s>) -> Result<&'s Node, Refusals> {
        let state = self.state;
        let Some(view) = self.jobs.get(&ask.alike()) else {
            return Err(Refusals::default());
        };
        if let Some(name) = ask.node {
            let node =
                state.node(name).ok_or_else(|| self.suitable[view.suitable].refusals.clone())?;
            let used = self.uses.entry(name).or_insert_with(|| state.node_use(name));
            let later = self.later.get(name);
            let refusal = refusal_now(state, ask, node, used, &view.crowd)
                .or_else(|| refusal_later(ask, node, used, later?, &view.crowd));
            return match refusal {
                None => Ok(node),
                Some(refusal) => Err(Refusals::only(refusal)),
            };
        }
        if let Some(home) = ask.home(state) {
            let refused = |why| Refusals::only(Refusal::Data { node: home.clone(), why });
            let node = state.node(home).ok_or_else(|| refused(None))?;
            let used = self.uses.entry(home).or_insert_with(|| state.node_use(home));
            let later = self.later.get(home);
            let refusal = refusal_now(state, ask, node, used, &view.crowd)
                .or_else(|| refusal_later(ask, node, used, later?, &view.crowd));
            return match refusal {
                None => Ok(node),
                Some(refusal) => Err(refused(Some(Box::new(refusal)))),
            };
        }
        for wish in [ask.wish(), ask.volume_node(state), ask.prepared.on].into_iter().flatten() {
            let Some(node) = state.node(wish) else { continue };
            let used = self.uses.entry(wish).or_insert_with(|| state.node_use(wish));
            let later = self.later.get(wish);
            let refused = refusal_now(state, ask, node, used, &view.crowd)
                .or_else(|| refusal_later(ask, node, used, later?, &view.crowd));
            if refused.is_none() {
                return Ok(node);
            }
        }
        // Full nodes are only looked at to say why there is none.
        self.search(ask, true).or_else(|_| self.search(ask, false))
    }

    /// The best of a job's suitable nodes, or of those that are still open.
    fn search(&mut self, ask: &Ask<'s>, only_open: bool) -> Result<&'s Node, Refusals> {
        let (state, seed, reserved) = (self.state, seed(ask), ask.spec.reserved());
        let view = self.jobs.get(&ask.alike()).ok_or_else(Refusals::default)?;
        let suitable = &mut self.suitable[view.suitable];
        let mut refusals = if only_open { Refusals::default() } else { suitable.refusals.clone() };
        let mut best: Option<(f64, &'s Node)> = None;
        let worth = |group: &Group<'s>| {
            let alike = group.nodes.first().map_or(0.0, |node| view.crowd.alike(node));
            score::wishes(alike, group.preference)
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
        let (mut of_worth, mut had_room) = (f64::NAN, 0);
        for (worth, at) in turned {
            // Nodes of the next groups can't have a better score.
            if best.is_some_and(|(top, _)| top >= worth + score::NODE_MAX) {
                break;
            }
            if of_worth != *worth {
                (of_worth, had_room) = (*worth, 0);
            } else if had_room >= GROUPS_MAX {
                continue;
            }
            let group: &mut Group<'s> = &mut suitable.groups[*at];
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
                let later = self.later.get(&node.name);
                let refused = refusal::in_use(ask, node, used, &view.crowd)
                    .or_else(|| refusal_later(ask, node, used, later?, &view.crowd));
                if let Some(refusal) = refused {
                    refusals.add(refusal);
                    continue;
                }
                if ports_are_tight(ask, node, used)
                    && let Err(refusal) = choose_ports(ask, node, used)
                {
                    refusals.add(refusal);
                    continue;
                }
                let mut score = worth + score::node(ask.spec, node, used, &view.crowd);
                if ask.is_better_elsewhere(&node.name) {
                    score -= score::BETTER_ELSEWHERE;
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
            had_room += usize::from(seen > 0);
        }
        best.map(|(_, node)| node).ok_or(refusals)
    }

    /// Chooses ports and GPUs on the node, and reserves everything.
    fn settle(&mut self, ask: &Ask<'s>, node: &'s Node) -> Result<Placement, Refusals> {
        let used = self.uses.entry(&node.name).or_default();
        let mut taken = used.clone();
        if let Some(later) = self.later.get(&node.name) {
            taken.ports.extend(later.ports.iter().copied());
            taken.gpus.extend(later.gpus.iter().copied());
        }
        let ports = choose_ports(ask, node, &taken).map_err(Refusals::only)?;
        let gpus = free_gpus(ask, node, &taken);
        let later = self.later.get_mut(&node.name);
        for used in std::iter::once(used).chain(later) {
            used.resources = used.resources.plus(ask.spec.reserved());
            used.unreserved += u32::from(ask.spec.reserved().memory == 0);
            let ports = ports.iter().zip(ask.spec.ports());
            used.ports.extend(ports.map(|(number, port)| (*number, port.protocol)));
            used.gpus.extend(gpus.iter().copied());
        }
        self.accounts.place(ask);
        if let Some(group) = ask.group() {
            self.gathered.insert(group, &node.name);
        }
        if let Some(view) = self.jobs.get_mut(&ask.alike()) {
            view.crowd.add(node);
        }
        Ok(Placement {
            job: ask.id.clone(),
            version: ask.version,
            index: ask.index,
            node: node.name.clone(),
            ports,
            gpus,
            previous: ask.previous.map(|previous| previous.id),
            step: ask.step,
        })
    }
}

/// Chooses free GPUs, as many as the job needs.
pub(super) fn free_gpus(ask: &Ask<'_>, node: &Node, used: &NodeUse) -> Vec<u32> {
    (0..node.resources.gpu)
        .filter(|gpu| !used.gpus.contains(gpu))
        .take(ask.spec.reserved().gpu as usize)
        .collect()
}

/// Why a node can't take a replica now.
pub(super) fn refusal_now(
    state: &State,
    ask: &Ask<'_>,
    node: &Node,
    used: &NodeUse,
    crowd: &Crowd<'_>,
) -> Option<Refusal> {
    refusal::before(state, ask, node)
        .or_else(|| refusal::in_use(ask, node, used, crowd))
        .or_else(|| choose_ports(ask, node, used).err())
}

/// What keeps a replica off a node where room is being freed for others: it has to fit beside them
/// as well, and not on the devices that they will have.
fn refusal_later(
    ask: &Ask<'_>,
    node: &Node,
    used: &NodeUse,
    later: &NodeUse,
    crowd: &Crowd<'_>,
) -> Option<Refusal> {
    let wanted = ask.spec.reserved().gpu as usize;
    let free = |gpu: &u32| !used.gpus.contains(gpu) && !later.gpus.contains(gpu);
    let resource = ResourceKind::Gpu;
    let lacks = wanted > 0 && (0..node.resources.gpu).filter(free).count() < wanted;
    refusal::in_use(ask, node, later, crowd).or(lacks.then_some(Refusal::Lacks { resource }))
}

/// Whether there may be too few free ports. Ports outside the range count as well, which errs on
/// the safe side.
fn ports_are_tight(ask: &Ask<'_>, node: &Node, used: &NodeUse) -> bool {
    let (first, last) = node.port_range;
    let range = usize::from(last.saturating_sub(first)) + 1;
    let chosen = ask.spec.ports().filter(|port| port.host.is_none()).count();
    chosen > 0 && used.ports.len() + ask.spec.ports().count() > range
}

/// Differs for each replica and attempt, and is the same for the same state.
pub(super) fn seed(ask: &Ask<'_>) -> u64 {
    let mut bytes = ask.id.to_string().into_bytes();
    bytes.extend(ask.index.to_be_bytes());
    bytes.extend(ask.step.iter().flat_map(|(_, cell)| cell.to_be_bytes()));
    bytes.extend(ask.previous.map_or(0, |previous| previous.id.0).to_be_bytes());
    bytes.extend(ask.turned_down.into_iter().flat_map(|last| last.id.0.to_be_bytes()));
    xxh3_64(&bytes)
}
