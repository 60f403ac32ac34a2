//! Series that outlive a task's control group: its kills for memory, and when it was last seen.

use std::collections::BTreeMap;

use super::series::SampleGroup;
use crate::model::name::AllocId;

const KILLS: &str = "container_oom_events_total";
const LAST_SEEN: &str = "container_last_seen";
/// How long an ended task keeps that series. Rules such as `time() - container_last_seen > 60`
/// count on Prometheus' lookback of five minutes; queries here look back one.
const LAST_SEEN_SECONDS: i64 = 240;
/// How long the kills of a task are reported while it waits for its restart or replacement.
const KILLS_SECONDS: i64 = 3600;

/// The labels of a task, which its replacement may share.
type TaskLabels = Vec<(String, String)>;

/// The kills of a replica's task, over its placements on this node.
#[derive(Debug, Default)]
struct KillCounter {
    total: u64,
    /// What the total includes of each allocation, and the last round that listed it.
    counted: BTreeMap<AllocId, (u32, i64)>,
    /// The round that reports 0, so that `increase()` sees a kill before the first measurement.
    zero_at: Option<i64>,
    /// When it last ran or was killed.
    active_at: i64,
}

impl KillCounter {
    fn value(&self, now: i64) -> f64 {
        if self.zero_at == Some(now) { 0.0 } else { self.total as f64 }
    }

    fn is_recent(&self, now: i64) -> bool {
        self.total > 0 && (now - self.active_at).abs() <= KILLS_SECONDS
    }
}

/// What is remembered of tasks between rounds. Times are in seconds since 1970.
#[derive(Debug, Default)]
pub(super) struct TaskHistory {
    kills: BTreeMap<TaskLabels, KillCounter>,
    last_seen: BTreeMap<TaskLabels, i64>,
    /// False in the first round, whose series may continue those from before the agent's restart.
    has_counted: bool,
}

impl TaskHistory {
    /// Takes the kills of running and ended tasks; to be called first in a round.
    pub(super) fn count_kills(
        &mut self,
        tasks: impl Iterator<Item = (TaskLabels, AllocId, u32)>,
        now: i64,
    ) {
        let zero_at = self.has_counted.then_some(now);
        self.has_counted = true;
        for (labels, alloc, kills) in tasks {
            let counter = self
                .kills
                .entry(labels)
                .or_insert_with(|| KillCounter { zero_at, ..KillCounter::default() });
            let (before, _) = counter.counted.insert(alloc, (kills, now)).unwrap_or_default();
            if kills > before {
                counter.total += u64::from(kills - before);
                counter.active_at = now;
            }
        }
        self.kills.retain(|_, counter| {
            counter.counted.retain(|_, (_, listed)| *listed == now);
            !counter.counted.is_empty() || counter.is_recent(now)
        });
    }

    /// Adds the series of a running task.
    pub(super) fn running(&mut self, now: i64, group: &mut SampleGroup) {
        if let Some(counter) = self.kills.get_mut(&group.labels) {
            counter.active_at = now;
            group.add(KILLS, counter.value(now));
        }
        group.add(LAST_SEEN, now as f64);
        self.last_seen.insert(group.labels.clone(), now);
    }

    /// The series of tasks that have ended recently; to be called last in a round.
    pub(super) fn ended(&mut self, now: i64) -> Vec<SampleGroup> {
        self.last_seen.retain(|_, seen| (0..=LAST_SEEN_SECONDS).contains(&(now - *seen)));
        let seen = self.last_seen.iter().map(|(labels, seen)| (labels, LAST_SEEN, *seen as f64));
        let kills = self.kills.iter().filter(|(_, counter)| counter.is_recent(now));
        let kills = kills.map(|(labels, counter)| (labels, KILLS, counter.value(now)));
        let mut groups: BTreeMap<&TaskLabels, SampleGroup> = BTreeMap::new();
        for (labels, name, value) in seen.chain(kills) {
            if self.last_seen.get(labels) != Some(&now) {
                let empty = || SampleGroup { labels: labels.clone(), samples: Vec::new() };
                groups.entry(labels).or_insert_with(empty).add(name, value);
            }
        }
        groups.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kills_start_at_zero_and_continue_across_placements() {
        let mut history = TaskHistory::default();
        let mut round = |now: i64, tasks: &[(u64, u32)], runs: bool| {
            history.count_kills(
                tasks.iter().map(|(id, kills)| (Vec::new(), AllocId(*id), *kills)),
                now,
            );
            let mut group = SampleGroup { labels: Vec::new(), samples: Vec::new() };
            if runs {
                history.running(now, &mut group);
            }
            history.ended(now).first().unwrap_or(&group).samples.first().map(|one| one.value)
        };
        assert_eq!(round(0, &[], false), None);
        assert_eq!(round(15, &[(1, 1)], false), Some(0.0));
        assert_eq!(round(30, &[(1, 1)], false), Some(1.0));
        assert_eq!(round(45, &[(1, 1), (2, 0)], true), Some(1.0));
        assert_eq!(round(60, &[(2, 2)], true), Some(3.0));
        assert_eq!(round(61 + KILLS_SECONDS, &[(2, 2)], false), None);
    }

    #[test]
    fn an_ended_task_keeps_its_last_time_for_some_minutes() {
        let mut history = TaskHistory::default();
        history.last_seen.insert(Vec::new(), 1000);
        assert!(history.ended(1000).is_empty());
        assert_eq!(history.ended(1090)[0].samples[0].value, 1000.0);
        assert!(history.ended(1001 + LAST_SEEN_SECONDS).is_empty());
    }
}
