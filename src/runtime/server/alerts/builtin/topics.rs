//! Rules on topics. The alerts of a subscription belong to the project that consumes.

use super::condition::{Condition, RuleInput, full_name};
use crate::model::time::Millis;
use crate::state::topics::{Subscription, Topic};

const OLD: Millis = Millis::from_secs(900);

pub(super) fn old_backlogs(input: &RuleInput) -> Vec<Condition> {
    let what = format!("a message that has waited for more than {OLD}");
    let action = "Start or scale its consumers, or remove the subscription";
    each_subscription(input, &what, action, &|topic, one| topic.oldest_age(one, input.now) > OLD)
}

pub(super) fn dead_letters(input: &RuleInput) -> Vec<Condition> {
    let action = "Fix the cause, then redrive them";
    each_subscription(input, "dead letters", action, &|_, one| one.dead() > 0)
}

pub(super) fn unavailable(input: &RuleInput) -> Vec<Condition> {
    input.each_job(&|id, job| {
        let why = input.state.topic_problem(job.spec())?;
        Some(Condition::of_job(id).describe(
            &format!("{id}: {why}"),
            "Create the topic, or ask its project for a grant",
            &format!("orch status {}", full_name(id)),
        ))
    })
}

fn each_subscription(
    input: &RuleInput,
    what: &str,
    action: &str,
    holds: &dyn Fn(&Topic, &Subscription) -> bool,
) -> Vec<Condition> {
    let mut found = Vec::new();
    for topic in input.state.topics().all() {
        for one in topic.subscriptions().filter(|one| one.spec.idle_timeout.is_none()) {
            let (id, project, name) = (&topic.id, &one.id.project, &*one.id.name);
            if holds(topic, one) && input.state.inactive_block(project).is_none() {
                let subject = Condition::of_project(project).with("topic", &id.to_string());
                found.push(subject.with("subscription", name).describe(
                    &format!("subscription {name} of {id} has {what}"),
                    action,
                    &format!("orch topic status {id} -p {project}"),
                ));
            }
        }
    }
    found
}
