//! Background work that accompanies running tasks. A hook only says which tasks it is for and what
//! it does; it is started here for each run of such a task, and aborted when that run has ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio_util::task::AbortOnDropHandle;

use super::EventLoop;
use super::data_watch::DataWatch;
use super::questions::QuestionRelay;
use super::refresh::FileRefresh;
use super::runs::StepWatchdog;
use super::secrets::SecretRenewal;
use crate::agent::converge::Alloc;
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::Runtime;
use crate::model::jobs::job::TaskSpec;

const HOOKS: &[&dyn TaskHook] =
    &[&StepWatchdog, &QuestionRelay, &SecretRenewal, &FileRefresh, &DataWatch];

pub(super) trait TaskHook: Sync {
    /// Unique among the hooks.
    fn name(&self) -> &'static str;

    fn applies_to(&self, alloc: &Alloc, spec: &TaskSpec) -> bool;

    /// The work for one run of a task. None: it can't start now, and is asked again later.
    fn start(&self, agent: &EventLoop, task: RunningTask<'_>) -> Option<BoxFuture<'static, ()>>;

    /// Whether work that has finished starts again for a new generation of the assignment.
    fn repeats(&self) -> bool {
        false
    }
}

pub(super) struct RunningTask<'a> {
    pub(super) key: TaskKey,
    pub(super) alloc: &'a Alloc,
    pub(super) spec: &'a TaskSpec,
    pub(super) runtime: Arc<dyn Runtime>,
    /// Its ID in the runtime.
    pub(super) handle: String,
    /// The current generation of its assignment.
    pub(super) generation: watch::Receiver<u64>,
}

/// The work of all hooks, by hook and task.
#[derive(Default)]
pub(super) struct HookTasks(BTreeMap<(&'static str, TaskKey), HookTask>);

struct HookTask {
    handle: String,
    started_in: u64,
    generation: watch::Sender<u64>,
    work: AbortOnDropHandle<()>,
}

impl HookTasks {
    pub(super) fn abort_handle(&self, hook: &dyn TaskHook, key: &TaskKey) -> Option<AbortHandle> {
        self.0.get(&(hook.name(), key.clone())).map(|task| task.work.abort_handle())
    }
}

impl EventLoop {
    /// Starts the hooks of running tasks, and aborts those of others.
    pub(super) fn reconcile_hooks(&mut self) {
        let mut before = std::mem::take(&mut self.hooks);
        let mut after = HookTasks::default();
        for (id, alloc) in self.converge.allocs() {
            for spec in &alloc.assignment.spec.tasks {
                for hook in HOOKS.iter().filter(|hook| hook.applies_to(alloc, spec)) {
                    let key = TaskKey { alloc: *id, task: spec.name.clone() };
                    let entry = (hook.name(), key.clone());
                    let known = before.0.remove(&entry);
                    let task = self.reconcile_hook(*hook, key, alloc, spec, known);
                    after.0.extend(task.map(|task| (entry, task)));
                }
            }
        }
        self.hooks = after;
    }

    fn reconcile_hook(
        &self,
        hook: &dyn TaskHook,
        key: TaskKey,
        alloc: &Alloc,
        spec: &TaskSpec,
        known: Option<HookTask>,
    ) -> Option<HookTask> {
        let task = alloc.tasks.get(&spec.name).filter(|task| task.running())?;
        let (runtime, handle) = self.runtimes.get(task.runtime()).zip(task.handle())?;
        let current = alloc.assignment.grant.generation;
        // Work in progress ends first, so that nothing is left half done.
        let is_due = |known: &HookTask| {
            hook.repeats() && known.started_in != current && known.work.is_finished()
        };
        if let Some(known) = known.filter(|known| known.handle == handle && !is_due(known)) {
            known.generation.send_if_modified(|last| std::mem::replace(last, current) != current);
            return Some(known);
        }
        let (sender, generation) = watch::channel(current);
        let runtime = runtime.clone();
        let handle = handle.to_owned();
        let task = RunningTask { key, alloc, spec, runtime, handle: handle.clone(), generation };
        let work = AbortOnDropHandle::new(tokio::spawn(hook.start(self, task)?));
        Some(HookTask { handle, started_in: current, generation: sender, work })
    }
}
