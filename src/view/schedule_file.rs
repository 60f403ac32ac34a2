//! The keys of a schedule in a job file.

use serde_json::{Map, Value, json};

use super::job_file::{duration, put};
use crate::model::schedule::{Bound, Missed, Schedule, Times};

/// Adds the keys of a schedule to its trigger.
pub(super) fn add(map: &mut Map<String, Value>, schedule: &Schedule) {
    match &schedule.times {
        Times::Cron(cron) => put(map, "cron", json!(cron.to_string())),
        Times::Every { period, .. } => put(map, "every", duration(*period)),
    }
    let zone = &schedule.zone;
    if let Some(from) = schedule.start() {
        let text = match schedule.times {
            // As earlier releases wrote it.
            Times::Every { .. } if zone.is_utc() => json!(super::time::Time(from)),
            _ => json!(Bound::From.write(from, zone)),
        };
        put(map, "from", text);
    }
    if let Some(until) = schedule.until {
        put(map, "until", json!(Bound::Until.write(until, zone)));
    }
    // An earlier release stored zones without an effect, which a job file can't have.
    if !zone.is_utc() && schedule.uses_zone() {
        put(map, "zone", json!(zone.to_string()));
    }
    if schedule.splay.0 > 0 {
        put(map, "splay", duration(schedule.splay));
    }
    if schedule.missed != Missed::default() {
        put(map, "missed", json!(schedule.missed));
    }
}

#[cfg(test)]
mod tests {
    use crate::job_file::shown;
    use crate::model::job_file::{Format, read};

    #[test]
    fn a_schedule_is_read_as_it_was_written() {
        for keys in [
            "cron: '@daily', from: 2027-06-01, until: 2027-06-30",
            "cron: '@daily', zone: Europe/Berlin, from: '2027-10-31T02:30:00+01:00'",
            "every: 2h, from: '2027-06-01T08:00:00Z', until: '2027-06-02T08:00:00.5Z'",
            "every: 1d, zone: Asia/Tokyo",
            "every: 7h, zone: Asia/Tokyo, from: '2027-06-01T08:00'",
            "every: 7h, zone: America/Santiago, until: 2027-04-03",
        ] {
            let file = format!("job: a\ncommand: work\ntrigger: {{ {keys} }}\n");
            let jobs = read(&file, Format::Yaml).unwrap();
            assert_eq!(read(&shown(&jobs[0]).to_string(), Format::Yaml), Ok(jobs), "{keys}");
        }
    }
}
