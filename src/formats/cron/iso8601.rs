//! Translates Chronos' repeating intervals, `R/2024-01-01T02:00:00Z/PT24H`, to triggers.
//!
//! Chronos advances the start with each run. A trigger has the same times whenever the source is
//! read; only its `from` differs.

use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Span, Timestamp, Zoned};
use serde_json::{Map, Value, json};

use super::marathon::{FindingCollector, Weight};
use super::model::schedule::Zone;

/// Java's short zone names, with their names in the time zone database.
const SHORT_ZONES: [(&str, &str); 4] = [
    ("PST", "America/Los_Angeles"),
    ("MST", "America/Denver"),
    ("CST", "America/Chicago"),
    ("EST", "America/New_York"),
];

const DAY: i64 = 24 * 60;
pub(super) const EPSILON_DEFAULT: SignedDuration = SignedDuration::from_secs(60);

/// The start of an interval.
#[derive(Debug, Clone, Copy)]
struct IntervalStart {
    /// The local time in the schedule's zone.
    local: DateTime,
    /// The same in UTC.
    utc: DateTime,
}

impl IntervalStart {
    fn zoned(self, zone: Option<&Zone>) -> Option<Zoned> {
        let zone = match zone {
            Some(zone) => TimeZoneDatabase::bundled().get(&zone.to_string()).ok()?,
            None => TimeZone::UTC,
        };
        self.local.to_zoned(zone).ok()
    }
}

/// How late Chronos still starts a run; at least its default.
pub(super) fn epsilon(text: &str) -> SignedDuration {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let given = text.parse::<Span>().and_then(|span| span.to_duration(days));
    given.unwrap_or_default().max(EPSILON_DEFAULT)
}

/// The first time of a schedule that has a start and runs.
pub(super) fn first_time(schedule: &str, zone: Option<&str>) -> Option<Timestamp> {
    let zone = zone.and_then(|text| parse_zone(text, &mut FindingCollector::default()));
    let mut parts = schedule.strip_prefix('R')?.split('/');
    parts.next().filter(|count| count.parse() != Ok(0_u64))?;
    Some(read_start(parts.next()?, zone.as_ref())??.zoned(zone.as_ref())?.timestamp())
}

/// The schedule with `start` in place of an empty one.
pub(super) fn with_start(schedule: &str, zone: Option<&str>, start: Timestamp) -> String {
    let zone = zone.and_then(|text| parse_zone(text, &mut FindingCollector::default()));
    let zone = zone.and_then(|zone| TimeZoneDatabase::bundled().get(&zone.to_string()).ok());
    let start = start.to_zoned(zone.unwrap_or(TimeZone::UTC));
    schedule.replacen("//", &start.strftime("/%Y-%m-%dT%H:%M:%S%:z/").to_string(), 1)
}

/// The keys of a trigger for a schedule. If none, a finding gives the reason, and blocks the job
/// unless the schedule only has no runs left.
pub(super) fn trigger(
    schedule: &str,
    zone: Option<&str>,
    now: Timestamp,
    notes: &mut FindingCollector,
) -> Option<Map<String, Value>> {
    let blocked = |notes: &mut FindingCollector, why: &str, remedy: &str| {
        notes.add(Weight::Blocked, "schedule", schedule, why, remedy);
    };
    let zone = zone.filter(|zone| !zone.is_empty()).and_then(|text| parse_zone(text, notes));
    let parts: Vec<&str> = schedule.split('/').collect();
    let parsed = match parts.as_slice() {
        [repeat, start, period] => repeat
            .strip_prefix('R')
            .filter(|count| count.bytes().all(|byte| byte.is_ascii_digit()))
            .zip(read_start(start, zone.as_ref()))
            .zip(period.parse::<Span>().ok().filter(|span| !span.is_negative())),
        _ => None,
    };
    let Some(((repeat, start), span)) = parsed else {
        let why = "not a repeating interval, for example R/2024-01-01T02:00:00Z/PT24H";
        blocked(notes, why, "correct it in Chronos, or write the job file by hand");
        return None;
    };
    let count = (!repeat.is_empty()).then(|| repeat.parse::<i64>().unwrap_or(i64::MAX));
    let first = start.and_then(|start| start.zoned(zone.as_ref()));
    // An end beyond the calendar is none.
    let last = first.as_ref().zip(count).and_then(|(first, count)| {
        Some(first.checked_add(span.checked_mul(count - 1).ok()?).ok()?.timestamp())
    });
    if count == Some(0) || last.is_some_and(|last| last < now) {
        let why = "it has no runs left, so the job has no trigger";
        notes.add(Weight::Adapted, "schedule", schedule, why, super::definition::START_REMEDY);
        return None;
    }
    if let (None, Some(count)) = (start, count) {
        let why = format!("it had {count} more runs, but no start from which to count them");
        notes.add(Weight::Essential, "schedule", schedule, why, "set until under trigger");
    }
    let Some(mut trigger) = times(&span, start, zone.as_ref(), schedule, notes) else {
        blocked(notes, "a schedule has no such period", "write the job file by hand, with cron");
        return None;
    };
    if let Some(first) = first.map(|first| first.timestamp()).filter(|first| *first > now) {
        // The times of a pattern are full minutes.
        let unit = if trigger.contains_key("cron") { 60 } else { 1 };
        let from = Timestamp::from_second(first.as_second() / unit * unit).ok()?;
        trigger.insert("from".to_owned(), json!(from.to_string()));
    }
    trigger.extend(last.map(|last| ("until".to_owned(), json!(last.to_string()))));
    Some(trigger)
}

fn parse_zone(text: &str, notes: &mut FindingCollector) -> Option<Zone> {
    let short = SHORT_ZONES.iter().find(|(short, _)| *short == text);
    let found = short.map_or(text, |(_, name)| name).parse::<Zone>();
    if found.is_err() && text != "GMT" {
        let why = "not a known time zone, which Chronos took for UTC";
        notes.add(Weight::Essential, "scheduleTimeZone", text, why, "set zone under trigger");
    }
    found.ok().filter(|zone| *zone != Zone::default())
}

/// Parses the start. The inner value is none for an empty start, which means the time when the job
/// was written. Any offset is ignored if the schedule has a zone.
fn read_start(text: &str, zone: Option<&Zone>) -> Option<Option<IntervalStart>> {
    if text.is_empty() {
        return Some(None);
    }
    let time = text.find('T').unwrap_or(text.len());
    let end = text[time..].find(['Z', '+', '-']).map_or(text.len(), |at| time + at);
    let local: DateTime = text[..end].parse().ok()?;
    let utc = match zone {
        Some(zone) => {
            let zone = TimeZoneDatabase::bundled().get(&zone.to_string()).ok()?;
            local.to_zoned(zone).ok()?.timestamp().to_zoned(TimeZone::UTC).datetime()
        }
        None if end == text.len() => local,
        None => text.parse::<Timestamp>().ok()?.to_zoned(TimeZone::UTC).datetime(),
    };
    Some(Some(IntervalStart { local: if zone.is_some() { local } else { utc }, utc }))
}

fn times(
    span: &Span,
    start: Option<IntervalStart>,
    zone: Option<&Zone>,
    schedule: &str,
    notes: &mut FindingCollector,
) -> Option<Map<String, Value>> {
    let months = i64::from(span.get_years()) * 12 + i64::from(span.get_months());
    let days = i64::from(span.get_weeks()) * 7 + i64::from(span.get_days());
    let seconds = i64::from(span.get_hours()) * 3600 + span.get_minutes() * 60 + span.get_seconds();
    let local = |pattern: String| {
        let mut map = Map::from_iter([("cron".to_owned(), json!(pattern))]);
        map.extend(zone.map(|zone| ("zone".to_owned(), json!(zone.to_string()))));
        Some(map)
    };
    if months > 0 {
        let at = start?.local;
        if days != 0 || seconds != 0 || 12 % months != 0 && months != 12 {
            return None;
        }
        if at.day() > 28 {
            let why = "months without that day are left out; Chronos took their last one";
            notes.add(Weight::Adapted, "schedule", schedule, why, "use L for the last day");
        }
        let first = (i64::from(at.month()) - 1) % months + 1;
        let list =
            (first..=12).step_by(usize::try_from(months).ok()?).map(|month| month.to_string());
        let list = if months == 1 { "*".to_owned() } else { list.collect::<Vec<_>>().join(",") };
        return local(format!("{} {} {} {list} *", at.minute(), at.hour(), at.day()));
    }
    let total = days * 86_400 + seconds;
    if total <= 0 {
        return None;
    }
    // Days are those of the calendar, whose clocks change; hours are not.
    if let (Some(start), 0, Some(zone)) = (start, seconds, zone) {
        let at = start.local;
        match days {
            1 => return local(format!("{} {} * * *", at.minute(), at.hour())),
            7 => {
                let day = at.date().weekday().to_sunday_zero_offset();
                return local(format!("{} {} * * {day}", at.minute(), at.hour()));
            }
            _ => {
                let from = at.with().subsec_nanosecond(0).build().ok()?.to_string();
                let keys =
                    [("every", format_duration(total)), ("from", from), ("zone", zone.to_string())];
                return Some(
                    keys.into_iter().map(|(key, text)| (key.into(), json!(text))).collect(),
                );
            }
        }
    }
    if let Some(zone) = zone
        && total >= 3600
        && start.is_some()
    {
        let why = "the period is a number of hours, so that the clock's time changes with summer time, \
                   as in Chronos";
        let remedy = format!("for always the same time, use cron with zone: {zone}");
        notes.add(Weight::Adapted, "schedule", schedule, why, remedy);
    }
    let Some(IntervalStart { utc, .. }) = start else {
        return Some(Map::from_iter([("every".to_owned(), json!(format_duration(total)))]));
    };
    if let Some(pattern) = pattern(total, utc) {
        return Some(Map::from_iter([("cron".to_owned(), json!(pattern))]));
    }
    // The first of its times since 1970, which stays the same.
    let first = utc.to_zoned(TimeZone::UTC).ok()?.timestamp().as_second().rem_euclid(total);
    let mut map = Map::from_iter([("every".to_owned(), json!(format_duration(total)))]);
    if first != 0 {
        map.insert("from".to_owned(), json!(Timestamp::from_second(first).ok()?.to_string()));
    }
    Some(map)
}

/// A pattern in UTC for a period that divides the day or is a week, from a start on a full minute.
fn pattern(seconds: i64, at: DateTime) -> Option<String> {
    if seconds % 60 != 0 || at.second() != 0 {
        return None;
    }
    let minute = i64::from(at.minute());
    let hour = i64::from(at.hour());
    let steps = |at: i64, step: i64, all: i64| match (at % step, step) {
        (_, 1) => "*".to_owned(),
        (first, step) if step == all => first.to_string(),
        (0, step) => format!("*/{step}"),
        (first, step) => format!("{first}-{}/{step}", all - 1),
    };
    match seconds / 60 {
        step if step <= 60 && 60 % step == 0 => {
            Some(format!("{} * * * *", steps(minute, step, 60)))
        }
        step if step % 60 == 0 && DAY % step == 0 => {
            Some(format!("{minute} {} * * *", steps(hour, step / 60, 24)))
        }
        step if step == 7 * DAY => {
            let day = at.date().weekday().to_sunday_zero_offset();
            Some(format!("{minute} {hour} * * {day}"))
        }
        _ => None,
    }
}

/// Formats a duration in the largest unit that needs no fraction.
fn format_duration(seconds: i64) -> String {
    let units = [("d", 86_400), ("h", 3600), ("m", 60)];
    let unit = units.iter().find(|(_, factor)| seconds % factor == 0);
    unit.map_or_else(
        || format!("{seconds}s"),
        |(unit, factor)| format!("{}{unit}", seconds / factor),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys, and the grades of the findings.
    fn of(schedule: &str, zone: &str) -> (Value, Vec<&'static str>) {
        let mut notes = FindingCollector::truncating("a");
        let found =
            trigger(schedule, Some(zone), "2027-01-01T00:00:00Z".parse().unwrap(), &mut notes);
        let grades = notes.findings.iter().map(|finding| finding.weight.as_str()).collect();
        (found.map_or(Value::Null, Value::Object), grades)
    }

    fn cron(schedule: &str, zone: &str) -> String {
        let (found, grades) = of(schedule, zone);
        assert!(grades.is_empty(), "{schedule}: {grades:?}");
        found["cron"].as_str().unwrap_or_else(|| panic!("{schedule}: {found}")).to_owned()
    }

    #[test]
    fn periods_become_patterns() {
        for (schedule, pattern) in [
            ("R/2024-01-01T02:00:00Z/PT24H", "0 2 * * *"),
            ("R/2024-01-01T02:30:00.000Z/P1D", "30 2 * * *"),
            ("R/2024-01-01T02:30:00+02:00/P1D", "30 0 * * *"),
            ("R/2024-01-01T02:05:00Z/PT15M", "5-59/15 * * * *"),
            ("R/2024-01-01T02:00:00Z/PT1M", "* * * * *"),
            ("R/2024-01-01T02:10Z/PT1H", "10 * * * *"),
            ("R/2024-01-01T14:10Z/PT6H", "10 2-23/6 * * *"),
            ("R/2024-01-03T14:10Z/P1W", "10 14 * * 3"),
            ("R/2024-03-05T14:10Z/P1M", "10 14 5 * *"),
            ("R/2024-08-05T14:10Z/P3M", "10 14 5 2,5,8,11 *"),
            ("R/2024-08-05T14:10Z/P1Y", "10 14 5 8 *"),
        ] {
            assert_eq!(cron(schedule, ""), pattern, "{schedule}");
        }
    }

    #[test]
    fn a_zone_replaces_the_offset_of_the_start() {
        let (found, grades) = of("R/2024-07-01T02:00:00Z/P1D", "Europe/Berlin");
        assert_eq!(found, json!({ "cron": "0 2 * * *", "zone": "Europe/Berlin" }));
        assert!(grades.is_empty());
        // In summer, 02:00 is 00:00 UTC.
        let hours = of("R/2024-07-01T02:00:00Z/PT24H", "Europe/Berlin");
        assert_eq!(hours, (json!({ "cron": "0 0 * * *" }), vec!["adapted"]));
        assert_eq!(of("R/2024-07-01T02:00:00Z/P1D", "PST").0["zone"], "America/Los_Angeles");
        assert_eq!(of("R/2024-07-01T02:00:00Z/P1D", "Mars").1, ["essential"]);
    }

    #[test]
    fn other_periods_count_from_a_time_that_stays() {
        let (first, _) = of("R/2024-01-01T02:00:00Z/P2D", "");
        assert_eq!(first["every"], "2d");
        assert_eq!(of("R/2024-01-03T02:00:00Z/P2D", "").0, first);
        assert_ne!(of("R/2024-01-04T02:00:00Z/P2D", "").0, first);
        assert_eq!(of("R//PT90S", "").0, json!({ "every": "90s" }));
    }

    #[test]
    fn a_start_in_the_future_becomes_from() {
        for (schedule, zone, trigger) in [
            (
                "R/2027-06-01T02:00:00Z/P1D",
                "",
                json!({"cron": "0 2 * * *", "from": "2027-06-01T02:00:00Z"}),
            ),
            (
                "R/2027-06-01T02:00:00Z/PT7H",
                "",
                json!({"every": "7h", "from": "2027-06-01T02:00:00Z"}),
            ),
            (
                "R/2027-06-01T02:00:30Z/P1D",
                "Asia/Tokyo",
                json!({"cron": "0 2 * * *", "zone": "Asia/Tokyo", "from": "2027-05-31T17:00:00Z"}),
            ),
        ] {
            assert_eq!(of(schedule, zone), (trigger, vec![]), "{schedule}");
        }
    }

    #[test]
    fn a_number_of_repetitions_becomes_until() {
        for (schedule, zone, until) in [
            ("R1/2027-06-01T02:00:00Z/P1D", "", "2027-06-01T02:00:00Z"),
            ("R5/2027-06-01T02:00:00Z/PT7H", "", "2027-06-02T06:00:00Z"),
            ("R3/2026-12-01T02:00:00Z/P1M", "", "2027-02-01T02:00:00Z"),
            // Days of the calendar, over a change of the clocks.
            ("R3/2027-03-26T12:00:00Z/P2D", "Europe/Berlin", "2027-03-30T10:00:00Z"),
        ] {
            let (trigger, grades) = of(schedule, zone);
            assert_eq!((&trigger["until"], grades), (&json!(until), vec![]), "{schedule}");
        }
        assert_eq!(of("R5/2024-01-01T02:00:00Z/P1D", ""), (Value::Null, vec!["adapted"]));
        assert_eq!(of("R5//PT1H", ""), (json!({"every": "1h"}), vec!["essential"]));
        assert_eq!(
            of("R99999999999999999999/2024-01-01T02:00:00Z/P1D", "").0,
            json!({"cron": "0 2 * * *"})
        );
    }

    #[test]
    fn what_is_no_schedule_is_reported() {
        assert_eq!(of("R0/2024-01-01T02:00:00Z/P1D", ""), (Value::Null, vec!["adapted"]));
        for bad in [
            "",
            "R/a/PT1H",
            "R/2024-01-01T02:00:00Z/P5M",
            "R//P1M",
            "R/2024-01-01T02:00:00Z/PT0S",
            "R/2024-01-01T02:00:00Z/-PT1H",
            "R/2024-01-01T02:00:00Z",
        ] {
            assert_eq!(of(bad, ""), (Value::Null, vec!["blocked"]), "{bad}");
        }
    }
}
