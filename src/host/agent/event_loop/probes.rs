//! Starts the health checks of a task, and keeps their host names current.

use tokio_util::task::AbortOnDropHandle;

use super::EventLoop;
use crate::agent::converge::CheckKind;
use crate::agent::probe;
use crate::agent::tasks::host_names::HostNames;
use crate::agent::tasks::launch_spec::{TaskKey, published_ports};
use crate::model::jobs::allocation::Assignment;
use crate::model::time::Millis;

impl EventLoop {
    /// Passes changed assignments on to the checks and scrapes that run.
    pub(super) fn refresh_host_names(&mut self) {
        for id in &self.unsaved {
            let Some(alloc) = self.converge.allocs().get(id) else {
                self.host_names.remove(id);
                continue;
            };
            if let Some(names) = self.host_names.get(id) {
                names.set_spec(&alloc.assignment.spec);
            }
        }
    }

    pub(super) fn probe(
        &mut self,
        key: TaskKey,
        run: u64,
        kind: CheckKind,
        assignment: &Assignment,
        handle: String,
    ) {
        let Some(spec) = assignment.spec.tasks.iter().find(|task| task.name == key.task) else {
            return;
        };
        let task = self.converge.allocs().get(&key.alloc);
        let task = task.and_then(|alloc| alloc.tasks.get(&key.task));
        let started_at = task.and_then(|task| task.started_at());
        let adopted = task.is_some_and(|task| task.is_adopted());
        let host_names =
            self.host_names.entry(key.alloc).or_insert_with(|| HostNames::new(&assignment.spec));
        let mut target = probe::ProbeTarget {
            key: key.clone(),
            run,
            kind,
            handle,
            host_names: host_names.clone(),
            // A check may use the port of another task of the job.
            ports: assignment.grant.ports.clone().into(),
            addresses: probe::addresses(&assignment.spec),
            bind_address: self.config.bind_address,
            own_address: if adopted { self.config.address.parse().ok() } else { None },
            runtime: self.runtimes.get(spec.runtime.as_str()).cloned(),
            running_for: started_at.map_or(Millis(0), |at| self.time.now().since(at)),
        };
        for port in assignment.spec.tasks.iter().flat_map(|task| published_ports(assignment, task))
        {
            if let Some(address) = port.cluster_address {
                target.ports.insert(port.name.clone(), port.inside);
                target.addresses.insert(port.name, address.into());
            }
        }
        let events = self.events.clone();
        let watching = match spec.options.image_check.clone() {
            Some(settings) if kind == CheckKind::Liveness => {
                tokio::spawn(probe::watch_image(target, settings, spec.is_compose(), events))
            }
            _ if kind == CheckKind::Readiness && spec.readiness.is_none() => {
                let ports = assignment.spec.unchecked_routes(spec).into_iter().cloned().collect();
                tokio::spawn(probe::watch_routes(target, ports, events))
            }
            _ => tokio::spawn(probe::watch(target, probe::checks(spec, kind), events)),
        };
        self.probes.insert((key, kind), AbortOnDropHandle::new(watching));
    }
}
