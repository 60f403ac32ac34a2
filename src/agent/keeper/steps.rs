//! Steps of runs, which need more than other tasks before, while and after they run.

use tokio::task::AbortHandle;
use tokio_util::task::AbortOnDropHandle;

use super::Keeper;
use crate::agent::order::TaskKey;
use crate::agent::runtime::{Exit, Runtime};
use crate::agent::steps::Step;

/// What is done for a step if an inspection finds that it has exited.
pub(super) struct ExitHandler {
    step: Step,
    /// Its watchdog and its periodic checkpoint upload.
    attending: Option<AbortHandle>,
    was_stopped: bool,
}

impl ExitHandler {
    pub(super) async fn run(self, runtime: &dyn Runtime, handle: &str, exit: Exit) -> Exit {
        if let Some(attending) = self.attending {
            attending.abort();
        }
        self.step.end(runtime, handle, exit, self.was_stopped).await
    }
}

impl Keeper {
    /// The step that a task is, unless its end is already known.
    pub(super) fn step(&self, key: &TaskKey) -> Option<Step> {
        let known = self.converge.allocs().get(&key.alloc)?;
        let attempt = known.assignment.grant.attempt.clone().filter(|_| known.outcome.is_none())?;
        Some(self.steps.as_ref()?.one(key.clone(), attempt))
    }

    /// None if the task is no step, its exit was handled already, or servers would refuse its files.
    pub(super) fn exit_handler(&self, key: &TaskKey) -> Option<ExitHandler> {
        let known = self.converge.allocs().get(&key.alloc).filter(|known| !known.gone)?;
        let task = known.tasks.get(&key.task).filter(|task| !task.has_exited())?;
        Some(ExitHandler {
            step: self.step(key)?,
            attending: self.attended.get(key).map(AbortOnDropHandle::abort_handle),
            was_stopped: task.is_being_stopped(),
        })
    }

    /// Looks after the steps that run, and no longer after others.
    pub(super) fn attend_steps(&mut self) {
        let mut running = Vec::new();
        for (alloc, known) in self.converge.allocs() {
            if known.assignment.grant.attempt.is_none() {
                continue;
            }
            for (name, task) in known.tasks.iter().filter(|(_, task)| task.running()) {
                let key = TaskKey { alloc: *alloc, task: name.clone() };
                let runtime = self.runtimes.get(task.runtime()).cloned();
                running.extend(runtime.zip(task.handle().map(str::to_owned)).map(|of| (key, of)));
            }
        }
        self.attended.retain(|key, _| running.iter().any(|(other, _)| other == key));
        for (key, (runtime, handle)) in running {
            if self.attended.contains_key(&key) {
                continue;
            }
            if let Some(step) = self.step(&key) {
                let attending = tokio::spawn(step.attend(runtime, handle, self.events.clone()));
                self.attended.insert(key, AbortOnDropHandle::new(attending));
            }
        }
    }
}
