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

    /// Whether all its services are ready; true without any.
    pub(super) fn are_services_ready(&self) -> bool {
        let mut services =
            self.assignment.spec.tasks.iter().filter(|spec| spec.options.step.service);
        services.all(|spec| self.tasks.get(&spec.name).is_some_and(Task::ready))
    }
}
