//! Ranks nodes with GPUs: a replica goes where it takes the least from replicas still to come.
//!
//! Those are expected to resemble the live ones. The value of a node is the free GPU capacity that
//! such a replica could use there, on average. This is fragmentation gradient descent (Weng et al.,
//! USENIX ATC 2023), with two additions. GPUs count less when the node lacks the CPU or memory to
//! fill them all, which shows a shortage long before the last replica fits. And replicas that are
//! limited to scarce models count more, so that others leave those models to them.
//!
//! Sums over the inputs are integers, so that their order has no effect.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A whole device, in thousandths.
const DEVICE: u16 = 1000;

/// The number of size classes that a node is valued by. Internal.
const CLASSES_MAX: usize = 64;

/// The value that GPUs keep without the CPU or memory for average replicas: small ones still fit.
const STRANDED_VALUE: f64 = 0.25;

/// Best fit decides between similar losses. These are its costs, in devices, for what stays free of
/// the shared device, for each free device of the node, and for the free part of CPU and memory.
const DEVICE_FIT: f64 = 0.01;
const NODE_FIT: f64 = 0.000_25;
const HOST_FIT: f64 = 0.000_000_1;

/// What a replica reserves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    pub(super) cpu_milli: u64,
    pub(super) memory: u64,
    /// A share of one device, or a multiple of 1,000.
    pub(super) gpu_milli: u64,
    /// A bit for each model that it can use.
    pub(super) models: u64,
}

/// The capacity of a node, and what is free of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GpuNode<'a> {
    /// The bit of its model.
    pub(super) model: u64,
    pub(super) cpu_milli: u64,
    pub(super) memory: u64,
    pub(super) free_cpu_milli: u64,
    pub(super) free_memory: u64,
    /// The free thousandths of each device.
    pub(super) devices: &'a [u16],
}

/// How well a replica fits on a node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Choice {
    /// From 0 to 1, higher is better. Small differences matter.
    pub(super) score: f64,
    /// The device for a share.
    pub(super) device: Option<usize>,
}

/// The sums over some replicas.
#[derive(Debug, Clone, Default)]
struct Demand {
    count: u128,
    cpu_milli: u128,
    memory: u128,
    gpu_milli: u128,
}

impl Demand {
    fn add(&mut self, shape: Shape, count: u64) {
        let count = u128::from(count);
        self.count += count;
        self.cpu_milli += count * u128::from(shape.cpu_milli);
        self.memory += count * u128::from(shape.memory);
        self.gpu_milli += count * u128::from(shape.gpu_milli);
    }
}

/// The average of the replicas with equal GPUs and similar CPU and memory.
#[derive(Debug, Clone)]
struct SizeClass {
    cpu_milli: u64,
    memory: u64,
    gpu_milli: u64,
    /// Its part of all replicas, raised for scarce models.
    weight: f64,
}

/// Scores nodes for replicas of one shape.
#[derive(Debug, Clone)]
pub(super) struct Packing {
    shape: Shape,
    /// The classes that can use each model, ordered by GPUs.
    classes: BTreeMap<u64, Vec<SizeClass>>,
    gpu_per_cpu: f64,
    gpu_per_memory: f64,
    /// The choices for the nodes seen so far.
    known: BTreeMap<([u64; 5], Vec<u16>), Choice>,
}

impl Packing {
    /// `mix` has the shapes of the live allocations with their counts, `nodes` all nodes with GPUs.
    pub(super) fn new<'a>(
        shape: Shape,
        mix: impl IntoIterator<Item = (Shape, u64)>,
        nodes: impl IntoIterator<Item = GpuNode<'a>>,
    ) -> Self {
        let mut free: BTreeMap<u64, u64> = BTreeMap::new();
        for node in nodes {
            *free.entry(node.model).or_default() += usable(1, node.devices);
        }
        let supply = |models: u64| {
            let allowed = free.iter().filter(|(model, _)| *model & models != 0);
            allowed.map(|(_, free)| free).sum::<u64>() as f64 + f64::from(DEVICE)
        };
        let whole_supply = supply(u64::MAX);
        let mut all = Demand::default();
        let mut sizes = BTreeMap::new();
        let mix = mix.into_iter().chain([(shape, 1)]);
        for (shape, count) in mix.filter(|(shape, count)| shape.gpu_milli > 0 && *count > 0) {
            // A class spans a factor of 1.4 in CPU, and of 2 in memory.
            let cpu = shape.cpu_milli.saturating_pow(2).checked_ilog2();
            let (demand, weights) = sizes
                .entry((shape.gpu_milli, cpu, shape.memory.checked_ilog2()))
                .or_insert_with(|| (Demand::default(), vec![0_u64; free.len()]));
            demand.add(shape, count);
            all.add(shape, count);
            let scarcity_milli = (1000.0 * (whole_supply / supply(shape.models)).sqrt()) as u64;
            for (weight, model) in weights.iter_mut().zip(free.keys()) {
                if model & shape.models != 0 {
                    *weight += count * scarcity_milli;
                }
            }
        }
        // Keeps the classes that occupy the most devices.
        let mut sizes: Vec<_> = sizes.into_iter().collect();
        sizes.sort_by_key(|(_, (sum, _))| {
            Reverse(sum.gpu_milli.max(sum.count * u128::from(DEVICE)))
        });
        sizes.truncate(CLASSES_MAX);
        sizes.sort_by_key(|(size, _)| *size);
        let mut classes: BTreeMap<u64, Vec<SizeClass>> = BTreeMap::new();
        for ((gpu_milli, ..), (sum, weights)) in sizes {
            let cpu_milli = (sum.cpu_milli / sum.count) as u64;
            let memory = (sum.memory / sum.count) as u64;
            for (model, weight) in free.keys().zip(weights).filter(|(_, weight)| *weight > 0) {
                let weight = weight as f64 / 1000.0 / all.count as f64;
                let class = SizeClass { cpu_milli, memory, gpu_milli, weight };
                classes.entry(*model).or_default().push(class);
            }
        }
        Self {
            shape,
            classes,
            gpu_per_cpu: all.gpu_milli as f64 / all.cpu_milli.max(1) as f64,
            gpu_per_memory: all.gpu_milli as f64 / all.memory.max(1) as f64,
            known: BTreeMap::new(),
        }
    }

    /// Scores a node on which the replica fits.
    pub(super) fn choose(&mut self, node: GpuNode<'_>) -> Choice {
        let host = [node.free_cpu_milli, node.free_memory, node.model, node.cpu_milli, node.memory];
        let key = (host, node.devices.to_vec());
        self.known.get(&key).copied().unwrap_or_else(|| {
            let choice = self.evaluate(node);
            self.known.insert(key, choice);
            choice
        })
    }

    fn evaluate(&self, node: GpuNode<'_>) -> Choice {
        let after = GpuNode {
            free_cpu_milli: node.free_cpu_milli.saturating_sub(self.shape.cpu_milli),
            free_memory: node.free_memory.saturating_sub(self.shape.memory),
            ..node
        };
        let whole = (self.shape.gpu_milli / u64::from(DEVICE)) as usize;
        let share = (self.shape.gpu_milli % u64::from(DEVICE)) as u16;
        let mut devices = node.devices.to_vec();
        let mut kept = f64::NEG_INFINITY;
        let mut device = None;
        if share == 0 {
            for free in devices.iter_mut().filter(|free| **free == DEVICE).take(whole) {
                *free = 0;
            }
            kept = self.value(GpuNode { devices: &devices, ..after });
        } else {
            for (at, free) in node.devices.iter().enumerate() {
                if *free < share || node.devices[..at].contains(free) {
                    continue;
                }
                devices[at] -= share;
                let rest = f64::from(devices[at]) / f64::from(DEVICE);
                let value = self.value(GpuNode { devices: &devices, ..after }) - DEVICE_FIT * rest;
                devices[at] += share;
                if value > kept {
                    (kept, device) = (value, Some(at));
                }
            }
        }
        let part = |free: u64, all: u64| free as f64 / all.max(1) as f64;
        let host =
            part(after.free_cpu_milli, node.cpu_milli) + part(after.free_memory, node.memory);
        let gpus = part(usable(1, node.devices), u64::from(DEVICE));
        let cost = self.value(node) - kept + NODE_FIT * gpus + HOST_FIT * host;
        Choice { score: 1.0 / (1.0 + cost), device }
    }

    /// The devices that the next replica can expect to be usable on a node.
    fn value(&self, node: GpuNode<'_>) -> f64 {
        let Some(classes) = self.classes.get(&node.model) else { return 0.0 };
        let supported = (node.free_cpu_milli as f64 * self.gpu_per_cpu)
            .min(node.free_memory as f64 * self.gpu_per_memory);
        let mut gpu_milli = 0;
        let mut value = 0.0;
        let mut sum = 0.0;
        for class in classes {
            if class.gpu_milli != gpu_milli {
                gpu_milli = class.gpu_milli;
                let free = usable(gpu_milli, node.devices) as f64;
                if free == 0.0 {
                    break;
                }
                value = STRANDED_VALUE * free + (1.0 - STRANDED_VALUE) * free.min(supported);
            }
            if class.cpu_milli <= node.free_cpu_milli && class.memory <= node.free_memory {
                sum += class.weight * value;
            }
        }
        sum / f64::from(DEVICE)
    }
}

/// The free thousandths of the devices that a replica could use; 0 if they are too few.
fn usable(gpu_milli: u64, devices: &[u16]) -> u64 {
    let each = gpu_milli.min(u64::from(DEVICE));
    let free: u64 = devices.iter().map(|free| u64::from(*free)).filter(|free| *free >= each).sum();
    if free < gpu_milli { 0 } else { free }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(cores: u64, gpu_milli: u64) -> Shape {
        Shape { cpu_milli: cores * 1000, memory: 1 << 30, gpu_milli, models: u64::MAX }
    }

    fn gpu_node(free_cores: u64, devices: &[u16]) -> GpuNode<'_> {
        let memory = 1 << 40;
        let free_cpu_milli = free_cores * 1000;
        GpuNode {
            model: 1,
            cpu_milli: 96_000,
            memory,
            free_cpu_milli,
            free_memory: memory,
            devices,
        }
    }

    fn prefers_first(shape: Shape, mix: &[(Shape, u64)], nodes: [GpuNode<'_>; 2]) -> bool {
        let mut packing = Packing::new(shape, mix.iter().copied(), nodes);
        packing.choose(nodes[0]).score > packing.choose(nodes[1]).score
    }

    #[test]
    fn a_share_leaves_rests_that_live_shapes_can_use() {
        let node = gpu_node(96, &[100, 1000, 500, 700]);
        let device =
            |live| Packing::new(shape(1, 200), [(shape(1, live), 50)], [node]).choose(node).device;
        assert_eq!(device(500), Some(3));
        assert_eq!(device(700), Some(2));
    }

    #[test]
    fn a_replica_without_gpus_leaves_them_their_cpu() {
        let nodes = [gpu_node(96, &[1000; 4]), gpu_node(40, &[1000; 4])];
        assert!(prefers_first(shape(16, 0), &[(shape(10, 1000), 9)], nodes));
        assert!(!prefers_first(shape(16, 0), &[], nodes));
    }

    #[test]
    fn models_are_left_to_those_that_need_them() {
        let nodes = [gpu_node(96, &[1000; 4]), GpuNode { model: 2, ..gpu_node(96, &[1000; 2]) }];
        let any = shape(1, 1000);
        assert!(prefers_first(any, &[(Shape { models: 2, ..any }, 1)], nodes));
        assert!(!prefers_first(any, &[(any, 1)], nodes));
    }

    #[test]
    fn devices_stay_together_for_large_replicas() {
        let nodes = [gpu_node(96, &[1000; 5]), gpu_node(96, &[1000; 4])];
        assert!(prefers_first(shape(1, 1000), &[(shape(1, 4000), 1)], nodes));
    }

    #[test]
    fn many_shapes_are_bounded_and_their_order_has_no_effect() {
        let mix = (1..900).map(|i| (Shape { models: 1 + i % 3, ..shape(i % 17, i) }, i % 5));
        let nodes = [gpu_node(9, &[1000, 333]), GpuNode { model: 2, ..gpu_node(50, &[777; 3]) }];
        let mut one = Packing::new(shape(1, 250), mix.clone(), nodes);
        let mut other = Packing::new(shape(1, 250), mix.rev(), nodes.into_iter().rev());
        assert!(one.classes.values().all(|classes| classes.len() <= CLASSES_MAX));
        for node in nodes {
            assert_eq!(one.choose(node), other.choose(node));
            assert!((0.0..=1.0).contains(&one.choose(node).score));
        }
    }
}
