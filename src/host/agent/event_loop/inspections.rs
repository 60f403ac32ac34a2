//! Finds out whether a task runs, and does what has to precede the report of its end.

use futures::future::join_all;

use super::{Event, EventLoop, runtime_unavailable};
use crate::agent::converge;
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::TaskCondition;
use crate::agent::volumes::stamps;
use crate::model::volumes::volume::VolumeId;

impl EventLoop {
    /// The copies of named volumes, and the host paths, that a task writes to.
    fn written_volumes(&self, key: &TaskKey) -> Vec<VolumeId> {
        let alloc = self.converge.allocs().get(&key.alloc);
        let mut tasks = alloc.into_iter().flat_map(|alloc| &alloc.assignment.spec.tasks);
        let Some(spec) = tasks.find(|spec| spec.name == key.task) else { return Vec::new() };
        let writable = spec.volumes.iter().filter(|mount| !mount.read_only);
        let owner = self.owner.borrow();
        let paths = spec.host_data_paths();
        let paths = paths.filter_map(|it| Some(VolumeId::of_mount(&owner.as_ref()?.node, it)));
        writable.filter_map(|mount| spec.volume_of(mount, None)).chain(paths).collect()
    }

    pub(super) fn inspect(&self, key: TaskKey, runtime: &'static str, handle: String) {
        let runtime = self.runtimes.get(runtime).cloned();
        let step = self.exit_handler(&key);
        let volumes = self.written_volumes(&key);
        let search = self.data_search(&key);
        let events = self.events.clone();
        self.spawn(async move {
            let mut result = match &runtime {
                Some(runtime) => runtime.inspect(&key, &handle).await,
                None => Err(runtime_unavailable()),
            };
            if let (Ok(TaskCondition::Ended(_)), Some(runtime), Some(search)) =
                (&result, &runtime, search)
            {
                match search.run(&**runtime, &handle).await {
                    Ok(found) => {
                        let event = converge::Event::DataFound { key: key.clone(), found };
                        let _ = events.send(Event::Reconcile(event)).await;
                    }
                    // The inspection is repeated, since no report counts after that of the end.
                    Err(error) => result = Err(error),
                }
            }
            let result = match (result, &runtime, step) {
                (Ok(TaskCondition::Ended(exit)), Some(runtime), Some(step)) => {
                    Ok(TaskCondition::Ended(step.run(&**runtime, &handle, exit).await))
                }
                (result, ..) => result,
            };
            let has_ended = !matches!(result, Ok(TaskCondition::Running { .. }) | Err(_));
            if has_ended && let Some(runtime) = runtime {
                join_all(volumes.into_iter().map(|copy| stamps::record_end(&*runtime, copy))).await;
            }
            Some(Event::Reconcile(converge::Event::Inspected { key, result }))
        });
    }
}
