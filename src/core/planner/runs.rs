//! Workflows: finds nodes for steps that can run, and fires timers and schedules. What follows from
//! the end of a step is decided in `state/runs`.
//!
//! A repeated or late command finds another state, and changes nothing.

use xxhash_rust::xxh3::xxh3_64;

use super::Pass;
use super::releases::{holds_schedules, is_during_release};
use super::scheduler::{PlacementRequest, PreparedNodes};
use crate::limits::{MISSED_RUNS_MAX, SCHEDULE_HOLD_MS};
use crate::model::jobs::allocation::StopReason;
use crate::model::name::JobId;
use crate::model::runs::run::RunId;
use crate::model::runs::workflow::StepAction;
use crate::model::time::{Millis, Timestamp};
use crate::model::values::schedule::{MissedRunPolicy, RunTime, Schedule};
use crate::state::runs::RunChange;
use crate::state::runs::budgets::BudgetChange;
use crate::state::{Command, Job};

/// Cells of one step that are placed in one pass.
const CELLS_PER_PASS: usize = 1000;
/// A run that starts later than this counts as missed.
const MISSED_RUN_THRESHOLD: Millis = Millis::from_secs(60);
/// Interval at which a waiting schedule is planned, since the confirmation of a gap emits no event.
const HOLD_CHECK_INTERVAL: Millis = Millis::from_secs(5);
/// The same for one that waits for a release, whose events are those of other jobs.
const RELEASE_CHECK_INTERVAL: Millis = Millis::from_secs(1);

/// Proposes to fire the timers that are due.
pub(super) fn plan_timers(pass: &mut Pass<'_>) {
    let now = pass.inputs.now;
    match pass.state.budgets().next_check() {
        Some(at) if at <= now => {
            pass.plan.commands.push(BudgetChange::Check.into());
            // It may emit no event.
            pass.plan.schedule_replan(now + Millis::from_secs(1));
        }
        Some(at) => pass.plan.schedule_replan(at),
        None => {}
    }
    match pass.state.runs().next_timer_after(&pass.state.held_gaps(now)) {
        Some(at) if at <= now => {
            let due = RunChange::Timers { up_to: now };
            pass.plan.commands.push(Command::ChangeRuns(Box::new(due)));
        }
        Some(at) => pass.plan.schedule_replan(at),
        None => {}
    }
}

pub(super) fn plan<'s>(pass: &mut Pass<'s>, id: &'s JobId, job: &'s Job) {
    // The job had another type before.
    let replicas = pass.state.allocs_of(id).filter(|alloc| alloc.grant.attempt.is_none());
    let replicas = replicas.filter(|alloc| alloc.is_active());
    pass.stops.extend(replicas.map(|alloc| (alloc.id, StopReason::Updated)));
    if pass.state.is_rehearsal() {
        return;
    }
    plan_schedules(pass, id, job);
    let runs = pass.state.runs();
    for (version, step, cells) in runs.ready(id) {
        let mut cells = cells.peekable();
        let first = cells.peek().map(|(number, _)| RunId { job: id.clone(), number: *number });
        let run = first.and_then(|first| runs.get(&first));
        let Some(StepAction::Task(task)) =
            run.and_then(|run| run.workflow.steps.get(usize::from(step))).map(|step| &step.action)
        else {
            continue;
        };
        let sized = |number: u32, cell: u32| {
            if task.resources.is_empty() {
                return None;
            }
            let run = runs.get(&RunId { job: id.clone(), number })?;
            run.sized_spec(step, run.cell(step, cell)?)
        };
        pass.requests.extend(cells.take(CELLS_PER_PASS).map(|(number, cell)| PlacementRequest {
            id,
            version,
            spec: sized(number, cell).unwrap_or(&task.spec),
            index: number,
            node: None,
            previous: None,
            failed: None,
            refused: None,
            prepared: PreparedNodes::default(),
            now: pass.inputs.now,
            step: Some((step, cell)),
        }));
    }
}

fn plan_schedules(pass: &mut Pass<'_>, id: &JobId, job: &Job) {
    let Some(workflow) = &job.spec().workflow else { return };
    let of_job = pass.state.runs().workflow_state(id);
    if of_job.is_some_and(|of_job| of_job.paused)
        || pass.state.inactive_block(&id.project).is_some()
    {
        return;
    }
    let version = job.current().version;
    let now = pass.inputs.now;
    for (trigger, _, schedule) in workflow.schedules() {
        let planned = of_job.and_then(|of_job| of_job.planned.get(&trigger));
        let delay = splay_delay(id, schedule);
        let (expected, times, next) = match planned.filter(|planned| planned.version == version) {
            None => {
                // A change of the job leaves out no time that was due before it.
                let planned = planned.filter(|planned| is_scheduled_since(job, planned.version));
                let before = planned.and_then(|planned| planned.next).map(|next| next - Millis(1));
                (None, Vec::new(), schedule.next(before.map_or(now, |before| before.min(now))))
            }
            // It was planned before cluster time was set back, and the times since then are due.
            Some(planned) if skips_a_time(schedule, planned.next, now) => {
                (planned.next, Vec::new(), schedule.next(planned.at.map_or(now, |at| at.min(now))))
            }
            Some(planned) => {
                let Some(next) = planned.next else { continue };
                if next + delay > now {
                    pass.plan.schedule_replan(next + delay);
                    continue;
                }
                if let Some(until) = held_until(pass, schedule) {
                    pass.plan.schedule_replan(until.min(now + HOLD_CHECK_INTERVAL));
                    continue;
                }
                if holds_schedules(pass.state, id, job) {
                    pass.plan.schedule_replan(now + RELEASE_CHECK_INTERVAL);
                    continue;
                }
                let missed = match schedule.missed {
                    MissedRunPolicy::None if is_during_release(pass.state, id, next + delay) => {
                        MissedRunPolicy::One
                    }
                    own => own,
                };
                let (times, after) =
                    due_times(&Schedule { missed, ..schedule.clone() }, next, now - delay);
                (Some(next), times, after)
            }
        };
        if let Some(next) = next {
            pass.plan.schedule_replan(next + delay);
        }
        let job = id.clone();
        let due = if schedule.zone.is_utc() {
            RunChange::Due { job, version, trigger, expected, times, next }
        } else {
            let times = times.into_iter().map(|at| RunTime::in_zone(at, &schedule.zone)).collect();
            RunChange::DueInZone { job, version, trigger, expected, times, next }
        };
        pass.plan.commands.push(Command::ChangeRuns(Box::new(due)));
    }
}

/// Whether each kept version of a job after this one has a schedule.
fn is_scheduled_since(job: &Job, version: u64) -> bool {
    let mut later = job.versions.iter().filter(|known| known.version > version);
    later.all(|known| known.spec.workflow.iter().any(|one| one.schedules().next().is_some()))
}

/// Until when a schedule waits at least, because a wrong clock may have caused a gap and a run can't
/// be undone. A gap is usually downtime, so unless clocks contradict it, it only leaves the
/// time that NTP needs.
fn held_until(pass: &Pass<'_>, schedule: &Schedule) -> Option<Timestamp> {
    let now = pass.inputs.now;
    let held = pass.state.held_gaps(now);
    let until = held.seen_at()? + Millis(SCHEDULE_HOLD_MS);
    if pass.inputs.is_time_in_doubt {
        return Some(now + HOLD_CHECK_INTERVAL);
    }
    // A schedule that makes up for nothing would lose its run by waiting.
    (now < until && schedule.missed != MissedRunPolicy::None).then_some(until)
}

/// Whether a schedule has a time between `now` and the one that is planned.
fn skips_a_time(schedule: &Schedule, planned: Option<Timestamp>, now: Timestamp) -> bool {
    schedule.next(now).is_some_and(|first| planned.is_none_or(|planned| first < planned))
}

/// The delay of a job's scheduled runs, so that not all jobs start at the same time.
fn splay_delay(id: &JobId, schedule: &Schedule) -> Millis {
    Millis(xxh3_64(id.to_string().as_bytes()) % (schedule.splay.0 + 1))
}

/// The times from `next` to `now` that have a run, and the first one after them.
fn due_times(
    schedule: &Schedule,
    next: Timestamp,
    now: Timestamp,
) -> (Vec<Timestamp>, Option<Timestamp>) {
    let count = if schedule.missed == MissedRunPolicy::All { MISSED_RUNS_MAX } else { 1 };
    let mut times = latest_times(schedule, next, now, count);
    if times.len() < count {
        times.insert(0, next);
    }
    let after = schedule.next(now);
    if schedule.missed == MissedRunPolicy::None {
        // After an outage, the last time of a frequent schedule is always less than `MISSED_RUN_THRESHOLD` ago.
        let is_superseded = |at: Timestamp| {
            at != next && after.is_some_and(|after| after.since(now) < now.since(at))
        };
        times.retain(|at| now.since(*at) <= MISSED_RUN_THRESHOLD && !is_superseded(*at));
    }
    (times, after)
}

/// The last `count` times after `after` and up to `now`. Bisects the span, since there may be years
/// of times in it.
fn latest_times(
    schedule: &Schedule,
    after: Timestamp,
    now: Timestamp,
    count: usize,
) -> Vec<Timestamp> {
    let times_after = |start: Timestamp| -> Vec<Timestamp> {
        schedule.times_after(start).take_while(|at| *at <= now).take(count + 1).collect()
    };
    let mut times = times_after(after);
    if times.len() <= count {
        return times;
    }
    // There are too many after `early`, and too few after `late`.
    let mut early = after;
    let mut late = now;
    while times.len() != count && late.since(early) > Millis(1) {
        let middle = early + Millis(late.since(early).0 / 2);
        times = times_after(middle);
        if times.len() > count { early = middle } else { late = middle }
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::values::schedule::Recurrence;

    const HOUR: Millis = Millis::from_secs(3600);

    fn every(period: Millis, missed: MissedRunPolicy) -> Schedule {
        Schedule { missed, ..Schedule::new(Recurrence::Every { period, from: Timestamp(0) }) }
    }

    fn at(hours: u64) -> Timestamp {
        Timestamp(hours * HOUR.0)
    }

    #[test]
    fn what_was_missed_is_made_up_for_as_the_schedule_says() {
        let found = |missed, now: Timestamp| due_times(&every(HOUR, missed), at(3), now);
        // In time.
        for missed in [MissedRunPolicy::One, MissedRunPolicy::None, MissedRunPolicy::All] {
            assert_eq!(found(missed, at(3) + Millis(5)), (vec![at(3)], Some(at(4))));
        }
        // Half an hour after the third of three.
        let late = at(5) + Millis::from_secs(1800);
        assert_eq!(found(MissedRunPolicy::One, late), (vec![at(5)], Some(at(6))));
        assert_eq!(found(MissedRunPolicy::None, late), (vec![], Some(at(6))));
        assert_eq!(found(MissedRunPolicy::All, late), (vec![at(3), at(4), at(5)], Some(at(6))));
        // The third one just in time.
        assert_eq!(found(MissedRunPolicy::One, at(5)), (vec![at(5)], Some(at(6))));
        assert_eq!(found(MissedRunPolicy::None, at(5)), (vec![at(5)], Some(at(6))));
    }

    #[test]
    fn the_newest_times_run_after_a_long_outage() {
        for last in [101, 102, 103, 104, 100_000] {
            let found = |missed| due_times(&every(HOUR, missed), at(3), at(last) + Millis(70_000));
            let newest = (3.max(last - 99)..=last).map(at).collect();
            assert_eq!(found(MissedRunPolicy::All), (newest, Some(at(last + 1))));
            assert_eq!(found(MissedRunPolicy::One), (vec![at(last)], Some(at(last + 1))));
            assert_eq!(found(MissedRunPolicy::None), (vec![], Some(at(last + 1))));
        }
        // Each minute in January, from 1970 to the summer of 1972.
        let january = Schedule::new(Recurrence::Cron("* * * 1 *".parse().unwrap()));
        let february = at((730 + 31) * 24);
        let now = at(900 * 24);
        let before = |minutes: u64| february - Millis::from_secs(minutes * 60);
        assert_eq!(due_times(&january, at(0), now).0, [before(1)]);
        let all = Schedule { missed: MissedRunPolicy::All, ..january };
        assert_eq!(due_times(&all, at(0), now).0, (1..=100).rev().map(before).collect::<Vec<_>>());
        // Each second for fifty years, and an end before now.
        let ended =
            Schedule { until: Some(at(440_000)), ..every(Millis(1000), MissedRunPolicy::One) };
        assert_eq!(due_times(&ended, at(0), at(500_000)), (vec![at(440_000)], None));
    }

    #[test]
    fn a_frequent_schedule_can_miss_times() {
        let seconds = |count: u64| Timestamp(count * 1000);
        let found = |missed, next, now| {
            due_times(&every(Millis(60_000), missed), seconds(next), seconds(now)).0
        };
        assert_eq!(found(MissedRunPolicy::None, 60, 645), []);
        assert_eq!(found(MissedRunPolicy::One, 60, 645), [seconds(600)]);
        assert_eq!(found(MissedRunPolicy::None, 60, 605), [seconds(600)]);
        // Late, without an outage.
        assert_eq!(found(MissedRunPolicy::None, 600, 645), [seconds(600)]);
    }

    #[test]
    fn a_long_splay_delays_each_time_and_misses_none() {
        let id = JobId { project: Default::default(), name: "report".parse().unwrap() };
        for missed in [MissedRunPolicy::One, MissedRunPolicy::None, MissedRunPolicy::All] {
            let period = Millis(10_000);
            let schedule = Schedule { splay: HOUR, ..every(period, missed) };
            let delay = splay_delay(&id, &schedule);
            assert!(delay > MISSED_RUN_THRESHOLD && delay <= HOUR);
            for next in schedule.times_after(at(1)).take(3) {
                let now = next + delay + Millis(20);
                assert!(!skips_a_time(&schedule, Some(next), now));
                assert_eq!(
                    due_times(&schedule, next, now - delay),
                    (vec![next], Some(next + period))
                );
            }
        }
    }
}
