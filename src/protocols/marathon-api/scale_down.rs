//! Chooses the instances that end when an app is scaled down.

use std::collections::{BTreeMap, BTreeSet};

use orch_marathon::api::AppDocument;
use orch_marathon::api::task::MarathonTaskView;

use super::catalog::AppEntry;

/// The replicas that stop when an app is scaled down to `count` instances: first those that don't
/// work, then those with the most common `spread` values, then by `killSelection`.
pub(super) fn surplus(app: &AppEntry<'_>, form: &AppDocument, count: u32) -> Vec<u32> {
    let had = app.job.replicas();
    if !app.is_app() || count >= had {
        return Vec::new();
    }
    let mut working = BTreeMap::new();
    for task in
        app.tasks(&[]).into_iter().filter(|task| task.alloc.available() && task.alloc.index < had)
    {
        working.insert(task.alloc.index, task);
    }
    let mut leave: Vec<u32> = (0..had).rev().filter(|index| !working.contains_key(index)).collect();
    let mut staying: Vec<&MarathonTaskView<'_>> = working.values().collect();
    staying.sort_by_key(|task| (task.alloc.created_at, task.alloc.id));
    if form.kills_oldest() {
        staying.reverse();
    }
    let spread = &app.job.spec().placement.spread;
    let mut seen = BTreeMap::new();
    let rank = |(turn, task): (usize, &&MarathonTaskView<'_>)| {
        let values: Vec<_> = spread
            .iter()
            .map(|of| task.node.and_then(|node| of.of(node)).map(str::to_owned))
            .collect();
        let before: &mut u32 = seen.entry(values).or_default();
        *before += 1;
        (*before, turn, task.alloc.index)
    };
    let ranked: BTreeSet<_> = staying.iter().enumerate().map(rank).collect();
    leave.extend(ranked.into_iter().rev().map(|(_, _, index)| index));
    leave.truncate((had - count) as usize);
    leave
}
