//! Series of topics, in their project, and of subscriptions, in the project that consumes.

use crate::model::time::Timestamp;
use crate::series::SampleGroup;
use crate::series::names::{
    PROJECT, TOPIC_BACKLOG, TOPIC_BYTES, TOPIC_DEAD_LETTERS, TOPIC_OLDEST_AGE, TOPIC_PUBLISHED,
};
use crate::state::State;

/// A group for each topic and each subscription that is not temporary.
pub(super) fn groups(state: &State, now: Timestamp) -> Vec<SampleGroup> {
    let mut groups = Vec::new();
    for topic in state.topics().all() {
        let name = ("topic", topic.id.to_string());
        let mut group = SampleGroup::new([(PROJECT, topic.id.project.to_string()), name.clone()]);
        group.add(TOPIC_BYTES, topic.bytes() as f64);
        group.add(TOPIC_PUBLISHED, topic.published() as f64);
        groups.push(group);
        for one in topic.subscriptions().filter(|one| one.spec.idle_timeout.is_none()) {
            let own = ("subscription", one.id.name.to_string());
            let mut group =
                SampleGroup::new([(PROJECT, one.id.project.to_string()), own, name.clone()]);
            group.add(TOPIC_BACKLOG, topic.backlog_of(one) as f64);
            group.add(TOPIC_OLDEST_AGE, topic.oldest_age(one, now).0 as f64 / 1000.0);
            group.add(TOPIC_DEAD_LETTERS, one.dead() as f64);
            groups.push(group);
        }
    }
    groups
}
