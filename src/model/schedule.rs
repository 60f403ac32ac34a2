//! Schedules: at which times something runs, in a time zone and over changes of its clocks.
//!
//! The zones are those that the program brings along, so that all servers have the same.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use croner::parser::{CronParser, Year};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

use super::time::{Millis, Timestamp};

static ZONES: LazyLock<TimeZoneDatabase> = LazyLock::new(TimeZoneDatabase::bundled);

/// When a job runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The times.
    pub times: Times,
    /// Their zone.
    #[serde(default, skip_serializing_if = "Zone::is_utc")]
    pub zone: Zone,
    /// Each job starts up to this much later, always the same, so that not all start at once.
    #[serde(default)]
    pub splay: Millis,
    /// What happens with times at which no server could start it.
    #[serde(default)]
    pub missed: Missed,
}

/// The times of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Times {
    /// A pattern of cron.
    Cron(Cron),
    /// Again and again after the same time.
    Every {
        /// That time.
        period: Millis,
        /// The first time.
        from: Timestamp,
    },
}

/// A valid pattern of cron.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cron(String);

/// A known time zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Zone(String);

/// What happens with times at which no server could start a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Missed {
    /// One run makes up for all of them.
    #[default]
    One,
    /// They are left out.
    None,
    /// Each has its run.
    All,
}

/// A text that is no pattern or zone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ScheduleError(String);

impl Cron {
    fn parsed(text: &str) -> Result<croner::Cron, ScheduleError> {
        // Seconds would be read from a sixth field; what runs that often is no schedule.
        let parser = CronParser::builder().year(Year::Disallowed).build();
        let fields = text.split_whitespace().count();
        let wrong = |why: String| {
            ScheduleError(format!(
                "{text:?} is not a valid cron pattern ({why}); use minute, hour, day of the month, \
                 month and weekday, for example \"30 2 * * mon-fri\", or @daily"
            ))
        };
        if fields != 5 && !text.trim().starts_with('@') {
            return Err(wrong(format!("it has {fields} fields, not 5")));
        }
        if text.trim().eq_ignore_ascii_case("@reboot") {
            return Err(wrong("nothing restarts here".to_owned()));
        }
        parser.parse(text).map_err(|error| {
            let why = error.to_string();
            wrong(
                why.split_once(": ")
                    .map_or(why.as_str(), |(_, why)| why)
                    .trim_end_matches('.')
                    .to_owned(),
            )
        })
    }
}

impl FromStr for Cron {
    type Err = ScheduleError;
    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let cron = Self::parsed(text)?;
        // From a day that is the same for everybody; leap days come within eight years.
        if cron
            .find_next_occurrence(&jiff::Timestamp::UNIX_EPOCH.to_zoned(TimeZone::UTC), true)
            .is_err()
        {
            return Err(ScheduleError(format!("{text:?} never comes: no month has that day")));
        }
        Ok(Self(text.trim().to_owned()))
    }
}

impl TryFrom<String> for Cron {
    type Error = ScheduleError;
    fn try_from(text: String) -> Result<Self, ScheduleError> {
        Self::parsed(&text).map(|_| Self(text))
    }
}

impl From<Cron> for String {
    fn from(cron: Cron) -> String {
        cron.0
    }
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Default for Zone {
    fn default() -> Self {
        Self("UTC".to_owned())
    }
}

impl Zone {
    fn is_utc(&self) -> bool {
        self.0 == "UTC"
    }

    fn zone(&self) -> TimeZone {
        ZONES.get(&self.0).unwrap_or(TimeZone::UTC)
    }
}

impl FromStr for Zone {
    type Err = ScheduleError;
    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        // The database ignores case, and has no name of its own for this one.
        if text.eq_ignore_ascii_case("utc") {
            return Ok(Self::default());
        }
        let known = ZONES.available().map(|name| name.to_string());
        if let Some(name) = known.into_iter().find(|name| name.eq_ignore_ascii_case(text)) {
            return Ok(Self(name));
        }
        Err(ScheduleError(format!(
            "{text:?} is not a known time zone; use a name such as Europe/Berlin, or UTC"
        )))
    }
}

impl TryFrom<String> for Zone {
    type Error = ScheduleError;
    fn try_from(text: String) -> Result<Self, ScheduleError> {
        text.parse()
    }
}

impl From<Zone> for String {
    fn from(zone: Zone) -> String {
        zone.0
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Schedule {
    /// The first time after `after`; none if there is none any more.
    ///
    /// When clocks are put forward, a time that does not exist is the first one after the gap. When
    /// they are put back, a fixed time comes once, and a pattern such as `*/15 * * * *` goes on.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match &self.times {
            Times::Every { period, from } if after < *from || period.0 == 0 => {
                (after < *from).then_some(*from)
            }
            Times::Every { period, from } => {
                let passed = after.since(*from).0 / period.0 + 1;
                Some(*from + Millis(passed.checked_mul(period.0)?))
            }
            Times::Cron(cron) => {
                let cron = Cron::parsed(&cron.0).ok()?;
                let after = jiff::Timestamp::from_millisecond(i64::try_from(after.0).ok()?).ok()?;
                let after = after.to_zoned(self.zone.zone());
                let next = cron.find_next_occurrence(&after, false).ok()?;
                u64::try_from(next.timestamp().as_millisecond()).ok().map(Timestamp)
            }
        }
    }

    /// Whether it has something that a server of format 2 would drop.
    pub fn needs_format_3(&self) -> bool {
        false
    }

    /// What a pattern means, in words.
    pub fn describe(&self) -> String {
        let zone = &self.zone;
        match &self.times {
            Times::Cron(cron) => format!("{cron} ({zone})"),
            Times::Every { period, .. } => format!("every {period}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        let at: jiff::Timestamp = text.parse().unwrap();
        Timestamp(u64::try_from(at.as_millisecond()).unwrap())
    }

    fn cron(pattern: &str, zone: &str) -> Schedule {
        let (times, zone) = (Times::Cron(pattern.parse().unwrap()), zone.parse().unwrap());
        Schedule { times, zone, splay: Millis(0), missed: Missed::One }
    }

    fn times(schedule: &Schedule, after: &str, count: usize) -> Vec<String> {
        let mut last = at(after);
        let mut next = || {
            last = schedule.next(last)?;
            let time = jiff::Timestamp::from_millisecond(i64::try_from(last.0).ok()?).ok()?;
            Some(time.strftime("%m-%d %H:%M").to_string())
        };
        (0..count).map_while(|_| next()).collect()
    }

    #[test]
    fn times_are_those_of_their_zone() {
        let berlin = cron("30 2 * * mon-fri", "Europe/Berlin");
        // A Friday in summer, then one in winter.
        assert_eq!(times(&berlin, "2026-07-17T00:00:00Z", 2), ["07-17 00:30", "07-20 00:30"]);
        assert_eq!(times(&berlin, "2026-12-18T00:00:00Z", 2), ["12-18 01:30", "12-21 01:30"]);
        assert_eq!(times(&cron("@daily", "UTC"), "2026-07-17T00:00:00Z", 1), ["07-18 00:00"]);
    }

    #[test]
    fn clocks_that_change_leave_out_no_day_and_repeat_none() {
        let berlin = cron("30 2 * * *", "europe/berlin");
        // 02:30 does not exist on 29 March: 03:00 in summer time is 01:00 UTC.
        let march = times(&berlin, "2026-03-28T00:00:00Z", 3);
        assert_eq!(march, ["03-28 01:30", "03-29 01:00", "03-30 00:30"]);
        // 02:30 comes twice on 25 October.
        let october = times(&berlin, "2026-10-24T12:00:00Z", 2);
        assert_eq!(october, ["10-25 00:30", "10-26 01:30"]);
        let often = cron("*/30 * * * *", "Europe/Berlin");
        let hours = times(&often, "2026-10-24T23:59:00Z", 5);
        assert_eq!(
            hours,
            ["10-25 00:00", "10-25 00:30", "10-25 01:00", "10-25 01:30", "10-25 02:00"]
        );
    }

    #[test]
    fn a_period_counts_from_its_first_time() {
        let (period, from) = (Millis::from_secs(7200), at("2026-01-01T03:00:00Z"));
        let every = Schedule { times: Times::Every { period, from }, ..cron("@daily", "UTC") };
        assert_eq!(times(&every, "2025-12-31T00:00:00Z", 2), ["01-01 03:00", "01-01 05:00"]);
        assert_eq!(times(&every, "2026-01-01T05:00:00Z", 1), ["01-01 07:00"]);
    }

    #[test]
    fn what_is_no_schedule_is_refused() {
        for bad in ["", "* * * *", "0 0 0 * * *", "61 * * * *", "* * * * fnord", "@reboot", "@x"] {
            assert!(bad.parse::<Cron>().is_err(), "{bad}");
        }
        assert!("Mars/Base".parse::<Zone>().is_err());
        assert_eq!("europe/berlin".parse::<Zone>().unwrap().to_string(), "Europe/Berlin");
        // It never comes; one that was stored all the same is no reason to refuse what it is in.
        assert!("0 0 30 2 *".parse::<Cron>().unwrap_err().to_string().contains("never comes"));
        let stored = Times::Cron(Cron::try_from("0 0 30 2 *".to_owned()).unwrap());
        let schedule = Schedule { times: stored, ..cron("@daily", "UTC") };
        assert_eq!(times(&schedule, "2026-01-01T00:00:00Z", 1), [""; 0]);
    }
}
