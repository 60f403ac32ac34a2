//! Series that outlive a task's control group: its kills for memory, and when it was last seen.

use std::collections::BTreeMap;

use super::series::SampleGroup;
use super::target::MeasureTarget;
use crate::agent::launch_spec::TaskKey;

const LAST_SEEN: &str = "container_last_seen";
/// How long an ended task keeps that series. Rules such as `time() - container_last_seen > 60`
/// count on Prometheus' lookback of five minutes; queries here look back one.
const LAST_SEEN_SECONDS: i64 = 240;
/// How long the kills of a task are remembered while it waits for its restart.
const KILLS_SECONDS: i64 = 3600;

/// The kills for memory that a control group has counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GroupKills {
    /// Identifies the group: a restart may keep it, or create another with the same path.
    pub(super) inode: u64,
    pub(super) count: u64,
}

/// Counts the kills of a task from two sources that overlap: the kernel's counter, which may end
/// before it is read, and the task's exits, which lack the kills that it has survived.
#[derive(Debug, Default)]
struct KillCounter {
    group: Option<GroupKills>,
    /// Kills in earlier groups.
    earlier_kills: u64,
    /// Exits for memory in earlier groups.
    earlier_exits: u64,
}

impl KillCounter {
    fn total(&self, exits: u64) -> u64 {
        let counted = self.group.map_or(0, |group| group.count);
        self.earlier_kills + counted.max(exits.saturating_sub(self.earlier_exits))
    }

    fn update(&mut self, exits: u64, group: Option<GroupKills>) -> u64 {
        match (self.group, group) {
            (Some(old), Some(new)) if old.inode != new.inode => {
                (self.earlier_kills, self.earlier_exits) = (self.total(exits), exits);
            }
            // Its count may include those exits.
            (None, Some(new)) => {
                self.earlier_exits = exits.saturating_sub(new.count);
                self.earlier_kills = self.earlier_exits;
            }
            _ => {}
        }
        self.group = group.or(self.group);
        self.total(exits)
    }
}

/// What is remembered of tasks between rounds. Times are in seconds since 1970.
#[derive(Debug, Default)]
pub(super) struct TaskHistory {
    kills: BTreeMap<TaskKey, (i64, KillCounter)>,
    /// By labels, which a replacement may share.
    last_seen: BTreeMap<Vec<(String, String)>, i64>,
}

impl TaskHistory {
    /// Adds the series of a running task.
    pub(super) fn running(
        &mut self,
        target: &MeasureTarget,
        kills: Option<GroupKills>,
        now: i64,
        group: &mut SampleGroup,
    ) {
        let (seen, counter) = self.kills.entry(target.key.clone()).or_default();
        *seen = now;
        let total = counter.update(u64::from(target.oom_kills), kills);
        group.add("container_oom_events_total", total as f64);
        group.add(LAST_SEEN, now as f64);
        self.last_seen.insert(group.labels.clone(), now);
    }

    /// The series of tasks that have ended recently; to be called last in a round.
    pub(super) fn ended(&mut self, now: i64) -> Vec<SampleGroup> {
        self.kills.retain(|_, (seen, _)| (now - *seen).abs() <= KILLS_SECONDS);
        self.last_seen.retain(|_, seen| (0..=LAST_SEEN_SECONDS).contains(&(now - *seen)));
        let ended = self.last_seen.iter().filter(|(_, seen)| **seen < now);
        let groups = ended.map(|(labels, seen)| {
            let mut group = SampleGroup { labels: labels.clone(), samples: Vec::new() };
            group.add(LAST_SEEN, *seen as f64);
            group
        });
        groups.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A round has the exits, the group's inode (0: not found), and its count.
    fn totals<const N: usize>(rounds: [(u64, u64, u64); N]) -> [u64; N] {
        let mut counter = KillCounter::default();
        rounds.map(|(exits, inode, count)| {
            counter.update(exits, (inode > 0).then_some(GroupKills { inode, count }))
        })
    }

    #[test]
    fn each_kill_counts_once_across_restarts() {
        // The group ends before it is read.
        assert_eq!(totals([(0, 1, 0), (1, 2, 0), (3, 4, 0), (3, 4, 1)]), [0, 1, 3, 4]);
        // The kill is read first, and the exit follows.
        assert_eq!(totals([(0, 1, 1), (1, 0, 0), (1, 2, 0)]), [1, 1, 1]);
        // Restarts keep the group.
        assert_eq!(totals([(1, 1, 1), (2, 1, 2), (2, 1, 3)]), [1, 2, 3]);
        // Children are killed, and the task restarts for another reason.
        assert_eq!(totals([(0, 1, 2), (0, 2, 0), (1, 3, 0)]), [2, 2, 3]);
        // The group is found late.
        assert_eq!(totals([(2, 0, 0), (2, 5, 0), (2, 5, 1)]), [2, 2, 3]);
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
