//! The keys of a schedule in a job file.

use serde_json::{Map, Value, json};

use super::job_file::{duration, put, put_unless_empty};
use crate::model::schedule::{Missed, Schedule, Times};

/// Adds the keys of a schedule to its trigger.
pub(super) fn add(map: &mut Map<String, Value>, schedule: &Schedule) {
    match &schedule.times {
        Times::Cron(cron) => put(map, "cron", json!(cron.to_string())),
        Times::Every { period, from } => {
            put(map, "every", duration(*period));
            if from.0 > 0 {
                put(map, "from", json!(super::time::Time(*from)));
            }
        }
    }
    let zone = schedule.zone.to_string();
    put_unless_empty(map, "zone", json!((zone != "UTC").then_some(zone)));
    if schedule.splay.0 > 0 {
        put(map, "splay", duration(schedule.splay));
    }
    if schedule.missed != Missed::default() {
        put(map, "missed", json!(schedule.missed));
    }
}
