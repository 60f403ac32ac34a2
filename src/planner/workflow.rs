//! Workflows: finds nodes for steps that can run, and starts what the clock says. What follows from the
//! end of a step is decided in `state/runs`.

use xxhash_rust::xxh3::xxh3_64;

use super::Pass;
use super::scheduler::{Ask, Prepared};
use crate::limits::MISSED_RUNS_MAX;
use crate::model::allocation::StopReason;
use crate::model::name::JobId;
use crate::model::run::RunId;
use crate::model::schedule::{Missed, Schedule};
use crate::model::time::{Millis, Timestamp};
use crate::model::workflow::Action;
use crate::state::runs::RunChange;
use crate::state::{Command, Job};

/// Cells of one step that are placed in one pass.
const AT_ONCE: usize = 1000;
/// A run that starts later than this counts as missed.
const LATE: Millis = Millis::from_secs(60);
/// Times that are looked at after a long outage; of more, the newest ones count. Internal.
const TIMES_MAX: usize = 10_000;

/// Has everything done that is due.
pub(super) fn timers(pass: &mut Pass<'_>) {
    let now = pass.inputs.now;
    match pass.state.runs().next_timer() {
        Some(at) if at <= now => {
            let due = RunChange::Timers { up_to: now };
            pass.plan.commands.push(Command::ChangeRuns(Box::new(due)));
        }
        Some(at) => pass.plan.look_at(at),
        None => {}
    }
}

pub(super) fn look<'s>(pass: &mut Pass<'s>, id: &'s JobId, job: &'s Job) {
    schedules(pass, id, job);
    // The job had another type before.
    let replicas = pass.state.allocs_of(id).filter(|alloc| alloc.grant.attempt.is_none());
    let replicas = replicas.filter(|alloc| alloc.wanted());
    pass.stops.extend(replicas.map(|alloc| (alloc.id, StopReason::Updated)));
    let runs = pass.state.runs();
    for (version, step, cells) in runs.ready(id) {
        let mut cells = cells.peekable();
        let first = cells.peek().map(|(number, _)| RunId { job: id.clone(), number: *number });
        let run = first.and_then(|first| runs.get(&first));
        let Some(Action::Task(task)) =
            run.and_then(|run| run.workflow.steps.get(usize::from(step))).map(|step| &step.action)
        else {
            continue;
        };
        pass.asks.extend(cells.take(AT_ONCE).map(|(number, cell)| Ask {
            id,
            version,
            spec: &task.spec,
            index: number,
            node: None,
            previous: None,
            failed: None,
            turned_down: None,
            prepared: Prepared::default(),
            now: pass.inputs.now,
            step: Some((step, cell)),
        }));
    }
}

fn schedules(pass: &mut Pass<'_>, id: &JobId, job: &Job) {
    let Some(workflow) = &job.spec().workflow else { return };
    let of_job = pass.state.runs().of_job(id);
    if of_job.is_some_and(|of_job| of_job.paused) || pass.state.at_rest(&id.project).is_some() {
        return;
    }
    let (version, now) = (job.current().version, pass.inputs.now);
    for (trigger, _, schedule) in workflow.schedules() {
        let planned = of_job.and_then(|of_job| of_job.planned.get(&trigger));
        let delay = delay(id, schedule);
        let (expected, times, next) = match planned.filter(|planned| planned.version == version) {
            None => {
                // A change of the job leaves out no time that was due before it.
                let before = planned.and_then(|planned| planned.next).map(|next| next - Millis(1));
                (None, Vec::new(), schedule.next(before.map_or(now, |before| before.min(now))))
            }
            // It was planned before cluster time was set back.
            Some(planned) if skips_a_time(schedule, planned.next, now) => {
                (planned.next, Vec::new(), schedule.next(now))
            }
            Some(planned) => {
                let Some(next) = planned.next else { continue };
                if next + delay > now {
                    pass.plan.look_at(next + delay);
                    continue;
                }
                let (times, after) = due(schedule, next, now - delay);
                (Some(next), times, after)
            }
        };
        if let Some(next) = next {
            pass.plan.look_at(next + delay);
        }
        let job = id.clone();
        let due = RunChange::Due { job, version, trigger, expected, times, next };
        pass.plan.commands.push(Command::ChangeRuns(Box::new(due)));
    }
}

/// Whether a schedule has a time between `now` and the one that is planned.
fn skips_a_time(schedule: &Schedule, planned: Option<Timestamp>, now: Timestamp) -> bool {
    schedule.next(now).is_some_and(|first| planned.is_none_or(|planned| first < planned))
}

/// By how much a job starts later, so that not all start at the same time.
fn delay(id: &JobId, schedule: &Schedule) -> Millis {
    Millis(xxh3_64(id.to_string().as_bytes()) % (schedule.splay.0 + 1))
}

/// The times from `next` to `now` that have a run, and the first one after them.
fn due(
    schedule: &Schedule,
    next: Timestamp,
    now: Timestamp,
) -> (Vec<Timestamp>, Option<Timestamp>) {
    let mut all = vec![next];
    let mut after = schedule.next(next);
    while let Some(at) = after.filter(|at| *at <= now) {
        all.push(at);
        after = match all.len() {
            // After years, not every second of them is counted.
            TIMES_MAX.. => schedule.next(now),
            _ => schedule.next(at),
        };
    }
    let last =
        all.last().copied().filter(|at| now.since(*at) <= LATE || schedule.missed != Missed::None);
    let mut times = match schedule.missed {
        Missed::All => all,
        // The last one makes up for the others.
        Missed::One | Missed::None => last.into_iter().collect(),
    };
    let surplus = times.len().saturating_sub(MISSED_RUNS_MAX);
    times.drain(..surplus);
    (times, after)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::schedule::Times;

    #[test]
    fn what_was_missed_is_made_up_for_as_the_schedule_says() {
        let hour = Millis::from_secs(3600);
        let day = |missed| Schedule {
            times: Times::Every { period: hour, from: Timestamp(0) },
            zone: Default::default(),
            splay: Millis(0),
            missed,
        };
        let at = |hours: u64| Timestamp(hours * hour.0);
        let found = |missed, now: Timestamp| due(&day(missed), at(3), now);
        // In time.
        for missed in [Missed::One, Missed::None, Missed::All] {
            assert_eq!(found(missed, at(3) + Millis(5)), (vec![at(3)], Some(at(4))));
        }
        // Half an hour after the third of three.
        let late = at(5) + Millis::from_secs(1800);
        assert_eq!(found(Missed::One, late), (vec![at(5)], Some(at(6))));
        assert_eq!(found(Missed::None, late), (vec![], Some(at(6))));
        assert_eq!(found(Missed::All, late), (vec![at(3), at(4), at(5)], Some(at(6))));
        // The third one just in time.
        assert_eq!(found(Missed::One, at(5)), (vec![at(5)], Some(at(6))));
        let (many, next) = found(Missed::All, at(100_000));
        assert_eq!((many.len(), next), (MISSED_RUNS_MAX, Some(at(100_001))));
    }
}
