//! Nothing of a node is given twice: what is reserved fits into it, also on each device, and each
//! port has one owner. Otherwise a placement that was acknowledged could not start.

use orch::state::{NodeUse, State};

pub fn check(index: u64, state: &State) {
    for node in state.nodes() {
        let mut used = NodeUse::default();
        let mut ports = 0;
        let mut gpus = vec![0_u32; node.resources.gpu as usize];
        for alloc in state.allocs_on(&node.name).filter(|alloc| !alloc.ended()) {
            used.reserve(alloc);
            ports += alloc.reserved_ports.len();
            for device in alloc.grant.gpus.iter() {
                gpus[*device as usize] += alloc.reserved.gpu_milli_each();
            }
        }
        let name = &node.name;
        assert_eq!(used, state.node_use(name), "entry {index}: what {name} counts is the sum");
        assert_eq!(used.ports.len(), ports, "entry {index}: a port of {name} is given twice");
        assert!(gpus.iter().all(|used| *used <= 1000), "entry {index}: {name} has GPUs {gpus:?}");
        let lacks = node.resources.lacks(used.resources);
        assert_eq!(lacks, None, "entry {index}: {name} is overfull");
    }
}
