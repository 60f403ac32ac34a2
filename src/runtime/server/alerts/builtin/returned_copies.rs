//! The rule on copies of volumes that have returned.

use super::condition::{Condition, RuleInput};

pub(super) fn unchosen(input: &RuleInput) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for (id, volume) in input.state.volumes().all() {
        let project = &volume.project;
        for (copy, _) in volume.copies.iter().filter(|(_, known)| known.has_returned) {
            let Some(warning) = input.state.return_warning(id, copy, project) else { continue };
            let condition = Condition::of_project(project)
                .with("volume", &id.copy_name(copy.number))
                .with("on", copy.node.as_str());
            conditions.push(condition.describe(
                &warning,
                "Compare the copies, and choose the one to continue with; that deletes nothing",
                &format!("orch volume status {} --project {project}", id.name),
            ));
        }
    }
    conditions
}
