//! Checks the volumes of containers that this agent has not started: adopted ones, and those of an
//! earlier agent.

use super::{Event, EventLoop};
use crate::agent::converge;
use crate::agent::launch_spec::TaskKey;
use crate::agent::volume_check::check_running;

impl EventLoop {
    pub(super) fn check_running_volumes(&mut self) {
        // Checks that hang with the engine would hold the permits that processes need to start.
        if self.engine_down_since.is_some() {
            return;
        }
        let owner = self.owner.borrow().clone();
        let (Some(owner), Some(runtime)) = (owner, self.runtimes.get("docker").cloned()) else {
            return;
        };
        let allocs = self.converge.allocs();
        self.volumes_checked.retain(|key| allocs.contains_key(&key.alloc));
        for (id, alloc) in allocs {
            for spec in alloc.assignment.spec.tasks.iter().filter(|spec| !spec.volumes.is_empty()) {
                let Some(task) = alloc.tasks.get(&spec.name) else { continue };
                let key = TaskKey { alloc: *id, task: spec.name.clone() };
                if !task.running()
                    || task.runtime() != "docker"
                    || !self.volumes_checked.insert(key.clone())
                {
                    continue;
                }
                let owner = owner.clone();
                let runtime = runtime.clone();
                let spec = spec.clone();
                let before = task.warning().to_owned();
                let starts = self.starts.clone();
                let handle = task.handle().map(str::to_owned);
                self.spawn(async move {
                    let _permit = starts.acquire().await;
                    let text =
                        check_running(&*runtime, &owner, &spec, handle.as_deref(), &before).await;
                    (text != before)
                        .then_some(Event::Reconcile(converge::Event::Warning { key, text }))
                });
            }
        }
    }
}
