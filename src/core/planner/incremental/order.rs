//! Keeps the queue's order in a pass that covers only its first jobs. After the last placement of
//! such a prefix, it may be the turn of a job outside the pass; so later placements are dropped.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::name::JobId;
use crate::state::{Command, Placements};

/// The jobs with placements, each with the position of its last one.
pub(super) fn last_rows(commands: &[Command]) -> BTreeMap<JobId, usize> {
    let mut last = BTreeMap::new();
    let mut position = 0;
    for command in commands {
        let Command::Place(rows) = command else { continue };
        for run in rows.job.chunk_by(|one, other| one == other) {
            position += run.len();
            last.insert(rows.jobs[run[0] as usize].0.clone(), position);
        }
    }
    last
}

/// Drops all preemptions, and the placements after position `end` except those of `exempt`.
pub(super) fn truncate(commands: &mut Vec<Command>, end: usize, exempt: &BTreeSet<JobId>) {
    let mut position = 0;
    commands.retain_mut(|command| match command {
        Command::Place(rows) => {
            let is_kept = |job: &u32| {
                position += 1;
                position <= end || exempt.contains(&rows.jobs[*job as usize].0)
            };
            let kept: Vec<bool> = rows.job.iter().map(is_kept).collect();
            retain_rows(rows, &kept);
            !rows.is_empty()
        }
        Command::PreemptAllocs { .. } => false,
        _ => true,
    });
}

fn retain_rows(rows: &mut Placements, kept: &[bool]) {
    fn retain<T>(column: &mut Vec<T>, kept: &[bool]) {
        let mut kept = kept.iter();
        column.retain(|_| kept.next() == Some(&true));
    }
    retain(&mut rows.job, kept);
    retain(&mut rows.index, kept);
    retain(&mut rows.node, kept);
    retain(&mut rows.ports, kept);
    retain(&mut rows.gpus, kept);
    retain(&mut rows.previous, kept);
    retain(&mut rows.step, kept);
}
