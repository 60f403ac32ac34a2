//! Rules on topics. The alerts of a subscription belong to the project that consumes.

use super::condition::{Condition, RuleInput, full_name};
use crate::model::time::Millis;
use crate::state::topics::{Subscription, Topic, TopicLimit};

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

pub(super) fn nearly_full(input: &RuleInput) -> Vec<Condition> {
    let action = "Consume or remove messages, or raise its size";
    each_topic(input, action, &|topic| Some(format!("is {}% full", topic.nearly_full()?)))
}

pub(super) fn refusing(input: &RuleInput) -> Vec<Condition> {
    each_topic(input, "Fix the cause, and publish them again", &|topic| {
        let last = topic.recent_refusals(input.now)?;
        Some(format!("has refused messages of project {}", last.by))
    })
}

pub(super) fn nearly_full_projects(input: &RuleInput) -> Vec<Condition> {
    let names = input.state.projects().all().map(|project| &project.name);
    let found =
        names.filter(|name| input.state.inactive_block(name).is_none()).filter_map(|name| {
            let (limit, percent) = input.state.nearly_full_of_messages(name)?;
            let (what, command) = match limit {
                TopicLimit::Quota => ("quota", format!("project set {name} --max messages=SIZE")),
                TopicLimit::Cluster => {
                    ("part of the cluster's limit", "topic limit SIZE".to_owned())
                }
            };
            Some(Condition::of_project(name).describe(
                &format!("project {name} has used {percent}% of its {what} for messages"),
                &format!("Give its topics a smaller size or keep, or run orch {command}"),
                &format!("orch topic ls -p {name}"),
            ))
        });
    found.collect()
}

fn each_topic(
    input: &RuleInput,
    action: &str,
    what: &dyn Fn(&Topic) -> Option<String>,
) -> Vec<Condition> {
    let found = input.state.topics().all().filter_map(|topic| {
        let id = &topic.id;
        if input.state.inactive_block(&id.project).is_some() {
            return None;
        }
        let what = what(topic)?;
        let subject = Condition::of_project(&id.project).with("topic", &id.to_string());
        Some(subject.describe(
            &format!("topic {id} {what}"),
            action,
            &format!("orch topic status {id}"),
        ))
    });
    found.collect()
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
            let id = &topic.id;
            let project = &one.id.project;
            let name = &*one.id.name;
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
