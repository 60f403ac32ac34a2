//! The order of a step and its services: the step starts when they are healthy, and they are stopped
//! when it is done.

use super::alloc::Alloc;
use super::task::Task;
use crate::model::name::TaskName;

impl Alloc {
    /// Whether a task is a service of a step.
    pub(crate) fn is_step_service(&self, name: &TaskName) -> bool {
        self.spec_of(name).is_some_and(|spec| spec.options.step.service)
    }

    /// Whether it is a step with services whose own task has succeeded. A service is never done.
    pub(super) fn is_step_done(&self) -> bool {
        self.assignment.spec.has_step_services() && self.tasks.values().any(|task| task.done)
    }

    /// The tasks that can't start yet because of a service.
    pub(super) fn waiting_for_services(&self) -> Vec<TaskName> {
        let specs = &self.assignment.spec.tasks;
        let is = |name: &TaskName, test: fn(&Task) -> bool| self.tasks.get(name).is_some_and(test);
        if specs.iter().all(|spec| !spec.options.step.service || is(&spec.name, Task::ready)) {
            return Vec::new();
        }
        let waiting = specs.iter().filter(|spec| {
            !spec.options.step.service
                || spec.options.network_of.as_ref().is_some_and(|owner| !is(owner, Task::running))
        });
        waiting.map(|spec| spec.name.clone()).collect()
    }
}
