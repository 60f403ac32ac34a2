//! Chooses the allocations to stop on one node, so that a replica fits there.

use std::cmp::{Ordering, Reverse};

use super::PlacementRequest;
use super::gpus::has_devices;
use crate::limits::PREEMPTION_STEPS_MAX;
use crate::model::allocation::Allocation;
use crate::model::gpu::{DEVICE_MILLI, GpuUse};
use crate::model::name::AllocId;
use crate::model::node::Node;
use crate::model::resources::Resources;
use crate::state::NodeUse;

/// CPU, memory, disk, thousandths of GPUs, ports.
type Amounts = [u64; 5];

/// The allocations to stop on one node.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct VictimSet {
    pub(super) victims: Vec<AllocId>,
    /// Their priorities, highest first.
    pub(super) priorities: Vec<u8>,
    /// The capacity that is freed unnecessarily, in thousandths of the node.
    waste: u64,
}

impl VictimSet {
    /// The smaller the better: fewest allocations, then lowest priorities, least waste, and newest.
    fn key(&self) -> impl Ord + use<'_> {
        (self.victims.len(), &self.priorities, self.waste, Reverse(&self.victims))
    }
}

impl Ord for VictimSet {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for VictimSet {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Clone, Copy)]
struct VictimCandidate {
    id: AllocId,
    priority: u8,
    frees: Amounts,
}

/// Searches the allocations to stop on one node.
pub(super) struct VictimSearch {
    /// Those with a fixed port or a shared device that the replica needs.
    required: Vec<VictimCandidate>,
    /// The others: lowest priority first, then newest.
    optional: Vec<VictimCandidate>,
    /// What the allocations in `optional` have to free.
    needs: Amounts,
    capacity: Amounts,
}

impl VictimSearch {
    pub(super) fn new(
        request: &PlacementRequest<'_>,
        node: &Node,
        used: &NodeUse,
        weaker: &[(u8, &Allocation)],
    ) -> Self {
        let (first, last) = node.port_range;
        let chosen = request.spec.ports().filter(|port| port.host.is_none()).count() as u64;
        let in_range = |ports: &mut dyn Iterator<Item = u16>| {
            ports.filter(|port| (first..=last).contains(port)).count() as u64
        };
        let range = u64::from(last.saturating_sub(first)) + 1;
        let ports_used = in_range(&mut used.ports.iter().map(|(port, _)| *port));
        let (all, reserved) = (node.resources, request.spec.reserved());
        let lack = |all: u64, used: u64, more: u64| (used.saturating_add(more)).saturating_sub(all);
        let has_shares =
            reserved.gpu_milli > 0 || weaker.iter().any(|(_, alloc)| alloc.reserved.gpu_milli > 0);
        let free = used.gpus.fitting(all.gpu, reserved).count();
        let devices = (reserved.gpu_devices() as usize).saturating_sub(free);
        let on_devices = if has_shares {
            device_victims(all.gpu, &used.gpus, reserved, weaker)
        } else {
            Vec::new()
        };
        let mut needs = [
            lack(all.cpu_milli, used.resources.cpu_milli, reserved.cpu_milli),
            lack(all.memory, used.resources.memory, reserved.memory),
            lack(all.disk, used.resources.disk, reserved.disk),
            lack(
                all.gpu_total_milli(),
                used.resources.gpu_total_milli(),
                reserved.gpu_total_milli(),
            )
            .max(if has_shares { 0 } else { devices as u64 * u64::from(DEVICE_MILLI) }),
            if chosen > 0 { lack(range, ports_used, chosen) } else { 0 },
        ];
        let capacity = [all.cpu_milli, all.memory, all.disk, all.gpu_total_milli(), range];
        let (mut must, mut may) = (Vec::new(), Vec::new());
        for (priority, alloc) in weaker {
            let held = alloc.reserved;
            let gives = [
                held.cpu_milli,
                held.memory,
                held.disk,
                held.gpu_total_milli(),
                in_range(&mut alloc.reserved_ports.iter().map(|(port, _)| *port)),
            ];
            let candidate = VictimCandidate { id: alloc.id, priority: *priority, frees: gives };
            let in_the_way = request.spec.ports().any(|port| {
                port.host.is_some_and(|host| alloc.reserved_ports.contains(&(host, port.protocol)))
            });
            if in_the_way || on_devices.contains(&alloc.id) {
                needs = minus(needs, gives);
                must.push(candidate);
            } else {
                may.push(candidate);
            }
        }
        Self { required: must, optional: in_order(may), needs, capacity }
    }

    /// The minimum number of allocations that can be enough.
    fn min_optional_victims(&self) -> usize {
        let fewest = |kind: usize| {
            let mut gives: Vec<u64> = self.optional.iter().map(|one| one.frees[kind]).collect();
            gives.sort_unstable_by_key(|gives| Reverse(*gives));
            let mut left = self.needs[kind];
            gives
                .into_iter()
                .take_while(|gives| {
                    let goes_on = left > 0;
                    left = left.saturating_sub(*gives);
                    goes_on
                })
                .count()
        };
        (0..self.needs.len()).filter(|kind| self.needs[*kind] > 0).map(fewest).max().unwrap_or(0)
    }

    /// The best choice.
    pub(super) fn run(&self) -> Option<VictimSet> {
        let mut steps = 0;
        let least = self.min_optional_victims();
        for count in least..=self.optional.len() {
            let mut best = None;
            self.choose(count, 0, self.needs, &mut Vec::new(), &mut steps, &mut best);
            if best.is_some() {
                return best;
            }
            if steps >= PREEMPTION_STEPS_MAX {
                return Some(self.greedy());
            }
        }
        None
    }

    /// Tries all combinations of `count` more allocations from `from` on.
    fn choose(
        &self,
        count: usize,
        from: usize,
        needs: Amounts,
        chosen: &mut Vec<usize>,
        steps: &mut usize,
        best: &mut Option<VictimSet>,
    ) {
        if count == 0 {
            if needs == [0; 5] {
                let found = self.victim_set(chosen);
                if best.as_ref().is_none_or(|known| found.key() < known.key()) {
                    *best = Some(found);
                }
            }
            return;
        }
        for at in from..self.optional.len().saturating_sub(count - 1) {
            // Of equal allocations, the newer ones stop.
            let kind = |at: usize| (self.optional[at].priority, self.optional[at].frees);
            if at > from && kind(at) == kind(at - 1) {
                continue;
            }
            *steps += 1;
            if *steps >= PREEMPTION_STEPS_MAX {
                return;
            }
            chosen.push(at);
            self.choose(
                count - 1,
                at + 1,
                minus(needs, self.optional[at].frees),
                chosen,
                steps,
                best,
            );
            chosen.pop();
        }
    }

    /// For too many combinations: adds allocations by priority, lowest first, until they are
    /// enough.
    pub(super) fn greedy(&self) -> VictimSet {
        let mut chosen: Vec<usize> = Vec::new();
        let mut needs = self.needs;
        for (at, candidate) in self.optional.iter().enumerate() {
            if needs == [0; 5] {
                break;
            }
            needs = minus(needs, candidate.frees);
            chosen.push(at);
        }
        // Then removes unnecessary ones, highest priority first.
        for at in chosen.clone().into_iter().rev() {
            let rest = chosen.iter().filter(|other| **other != at);
            let enough = rest.fold(self.needs, |needs, at| minus(needs, self.optional[*at].frees));
            if enough == [0; 5] {
                chosen.retain(|other| *other != at);
            }
        }
        self.victim_set(&chosen)
    }

    fn victim_set(&self, chosen: &[usize]) -> VictimSet {
        let all = || self.required.iter().chain(chosen.iter().map(|at| &self.optional[*at]));
        let mut priorities: Vec<u8> = all().map(|one| one.priority).collect();
        priorities.sort_unstable_by_key(|priority| Reverse(*priority));
        let mut victims: Vec<AllocId> = all().map(|one| one.id).collect();
        victims.sort_unstable();
        let spare = chosen.iter().fold([0_u64; 5], |sum, at| plus(sum, self.optional[*at].frees));
        let spare = minus(spare, self.needs);
        let share = |kind: usize| spare[kind].saturating_mul(1000) / self.capacity[kind].max(1);
        VictimSet { victims, priorities, waste: (0..3).map(share).sum() }
    }
}

/// Where GPUs are shared, freed amounts only help on the same device. Clears one device after the
/// other, each time the one with the fewest and weakest victims.
fn device_victims(
    gpus: u32,
    used: &GpuUse,
    size: Resources,
    weaker: &[(u8, &Allocation)],
) -> Vec<AllocId> {
    let (mut used, mut victims) = (used.clone(), Vec::new());
    while !has_devices(gpus, &used, size) {
        let clear = |device: u32| {
            let lacks =
                size.gpu_milli_each().checked_sub(used.free(device)).filter(|lacks| *lacks > 0)?;
            let here = weaker.iter().filter(|(_, alloc)| {
                alloc.grant.gpus.contains(&device) && !victims.contains(&alloc.id)
            });
            let here = here.map(|(priority, alloc)| VictimCandidate {
                id: alloc.id,
                priority: *priority,
                frees: [0, 0, 0, alloc.reserved.gpu_milli_each().into(), 0],
            });
            let optional = in_order(here.collect());
            let needs = [0, 0, 0, lacks.into(), 0];
            VictimSearch { required: Vec::new(), optional, needs, capacity: needs }.run()
        };
        let Some(best) = (0..gpus).filter_map(clear).min() else { break };
        for (_, alloc) in weaker.iter().filter(|(_, alloc)| best.victims.contains(&alloc.id)) {
            used.release(&alloc.grant.gpus, alloc.reserved);
        }
        victims.extend(best.victims);
    }
    victims
}

fn in_order(mut candidates: Vec<VictimCandidate>) -> Vec<VictimCandidate> {
    candidates.sort_by_key(|candidate| (candidate.priority, Reverse(candidate.id)));
    candidates
}

fn minus(left: Amounts, right: Amounts) -> Amounts {
    std::array::from_fn(|kind| left[kind].saturating_sub(right[kind]))
}

fn plus(left: Amounts, right: Amounts) -> Amounts {
    std::array::from_fn(|kind| left[kind].saturating_add(right[kind]))
}
