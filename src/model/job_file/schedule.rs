//! Reads the schedule of a trigger.

use super::job::LONG;
use super::reader::{Fields, Report};
use super::workflow::chosen;
use crate::limits::{PERIOD_MS_MIN, SPLAY_MS_MAX};
use crate::model::schedule::{Cron, Missed, Schedule, Times, Zone};
use crate::model::time::{Millis, Timestamp};

/// The keys of a trigger that only schedules have.
pub(super) const KEYS: [&str; 5] = ["zone", "splay", "missed", "from", "until"];

pub(super) fn read(fields: &Fields<'_>, report: &mut Report) -> Option<Schedule> {
    let zone = fields.get("zone").map(|item| item.parsed::<Zone>(report, "a time zone"));
    let times = match (fields.get("cron"), fields.get("every")) {
        (Some(item), _) => {
            if let Some(from) = fields.get("from") {
                from.wrong(report, "applies to every only; remove it");
            }
            Times::Cron(item.parsed::<Cron>(report, "a pattern, for example \"30 2 * * mon-fri\"")?)
        }
        (None, Some(item)) => {
            let period = item.duration(report, Millis(PERIOD_MS_MIN)..=LONG)?;
            let from = fields.get("from").and_then(|item| {
                let wanted = "a time, for example 2026-01-31T08:00:00Z";
                let text = item.text(report, wanted)?;
                let at = text.parse::<jiff::Timestamp>().ok();
                let at = at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
                if at.is_none() {
                    item.wrong(report, format!("{text:?} is not valid here; use {wanted}"));
                }
                at.map(Timestamp)
            });
            Times::Every { period, from: from.unwrap_or_default() }
        }
        (None, None) => return None,
    };
    let splay = fields
        .get("splay")
        .and_then(|item| item.duration(report, Millis(0)..=Millis(SPLAY_MS_MAX)));
    const MISSED: [(&str, Missed); 3] =
        [("one", Missed::One), ("none", Missed::None), ("all", Missed::All)];
    let missed = fields.get("missed").and_then(|item| chosen(&item, &MISSED, report));
    Some(Schedule {
        times,
        zone: zone.unwrap_or_else(|| Some(Zone::default()))?,
        splay: splay.unwrap_or_default(),
        missed: missed.unwrap_or_default(),
    })
}
