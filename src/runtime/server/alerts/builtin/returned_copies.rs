//! The rule on copies of volumes that have returned, or that a forgotten move has left behind.

use super::condition::{Condition, RuleInput};

pub(super) fn unchosen(input: &RuleInput) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for (id, volume) in input.state.volumes().all() {
        let project = &volume.project;
        let copies = volume.copies.iter();
        for (copy, _) in copies.filter(|(_, known)| known.has_returned || known.may_be_outdated()) {
            let returned = input.state.return_warning(id, copy, project);
            let warning = returned.or_else(|| input.state.handover_warning(id, copy));
            let Some(warning) = warning else { continue };
            // The text names the other copy, and only a new alert stores a new text.
            let lost = input.state.lost_copies(id);
            let other = volume.alternative_to(copy).filter(|other| !lost.contains(other));
            let other = other.map(|it| format!("{} on {}", id.copy_name(it.number), it.node));
            let condition = Condition::of_project(project)
                .with("other", &other.unwrap_or_default())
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
