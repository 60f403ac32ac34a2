//! Finds out whether a task runs, and does what has to precede the report of its end.

use futures::future::join_all;

use super::{Event, EventLoop, runtime_unavailable};
use crate::agent::converge;
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::TaskCondition;
use crate::agent::volumes::stamps;
use crate::model::volumes::volume::VolumeId;

impl EventLoop {
    /// The copies of named volumes that a task writes to.
    fn written_volumes(&self, key: &TaskKey) -> Vec<VolumeId> {
        let alloc = self.converge.allocs().get(&key.alloc);
        let mut tasks = alloc.into_iter().flat_map(|alloc| &alloc.assignment.spec.tasks);
        let Some(spec) = tasks.find(|spec| spec.name == key.task) else { return Vec::new() };
        let writable = spec.volumes.iter().filter(|mount| !mount.read_only);
        writable.filter_map(|mount| spec.volume_of(mount, None)).collect()
    }

    pub(super) fn inspect(&self, key: TaskKey, runtime: &'static str, handle: String) {
        let runtime = self.runtimes.get(runtime).cloned();
        let step = self.exit_handler(&key);
        let volumes = self.written_volumes(&key);
        self.spawn(async move {
            let result = match &runtime {
                Some(runtime) => match (runtime.inspect(&key, &handle).await, step) {
                    (Ok(TaskCondition::Ended(exit)), Some(step)) => {
                        Ok(TaskCondition::Ended(step.run(&**runtime, &handle, exit).await))
                    }
                    (result, _) => result,
                },
                None => Err(runtime_unavailable()),
            };
            let has_ended = !matches!(result, Ok(TaskCondition::Running { .. }) | Err(_));
            if has_ended && let Some(runtime) = runtime {
                join_all(volumes.into_iter().map(|copy| stamps::record_end(&*runtime, copy))).await;
            }
            Some(Event::Reconcile(converge::Event::Inspected { key, result }))
        });
    }
}
