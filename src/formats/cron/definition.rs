//! A job as the clients of Chronos' API send and read it.
//!
//! The translation loses the spelling of names and schedules, so a label of the job keeps Chronos'
//! fields. The shell command and the values of variables are read from the task instead: they can be
//! long or confidential, and labels are shown in more places.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

use super::chronos::{self, EXPORTS, IGNORED_FIELDS, is_unset};
use super::iso8601;
use super::marathon::{Finding, FindingCollector, Weight};
use super::model::job::JobSpec;
use super::model::name::{JobId, JobName};
use super::model::time;
use super::translate::{Options, finish};
use crate::jobfile::writer::redacted;
use crate::jobfile::{self, Format};

/// The label with Chronos' fields, as JSON.
pub const LABEL: &str = jobfile::passwords::CHRONOS_LABEL;
const VARIABLES: &str = "environmentVariables";
/// The remedy of findings about a run that no trigger starts.
pub const START_REMEDY: &str = "start it with orch runs start JOB";

type Fields = Map<String, Value>;

/// The fields that every job shows, with their defaults.
fn defaults() -> Fields {
    let groups = [
        ("name command executor executorFlags taskInfoData", json!("")),
        ("owner ownerName description runAsUser", json!("")),
        ("async disabled softError dataProcessingJobType highPriority concurrent", json!(false)),
        ("uris fetch environmentVariables arguments constraints", json!([])),
        ("shell", json!(true)),
        ("epsilon", json!("PT60S")),
        ("retries", json!(2)),
        ("cpus", json!(0.1)),
        ("mem", json!(128.0)),
        ("disk", json!(0.0)),
    ];
    let all = groups.iter();
    all.flat_map(|(keys, value)| keys.split(' ').map(|key| (key.into(), value.clone()))).collect()
}

/// The parents of a job; none if it has a schedule.
pub(super) fn parents(job: &Fields) -> BTreeSet<String> {
    if job.get("schedule").is_some_and(|schedule| !is_unset(schedule)) {
        return BTreeSet::new();
    }
    let parents = job.get("parents").and_then(Value::as_array).into_iter().flatten();
    parents.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The value of [`LABEL`].
pub(super) fn label(job: &Fields) -> String {
    let mut kept = job.clone();
    let defaults = defaults();
    kept.retain(|key, value| {
        let is_default = defaults.get(key).map_or(is_unset(value), |default| default == value);
        !is_default && !value.is_null() && !IGNORED_FIELDS.contains(&key.as_str())
    });
    if !kept.contains_key("shell") {
        kept.entry("command").and_modify(|command| *command = Value::Null);
    }
    for variable in kept.get_mut(VARIABLES).and_then(Value::as_array_mut).into_iter().flatten() {
        *variable = variable["name"].clone();
    }
    kept.sort_keys();
    Value::Object(kept).to_string().replace("${", "$\\u007b")
}

/// A job of Chronos, with the defaults of its fields.
#[derive(Debug, Clone)]
pub struct ChronosDefinition(pub Map<String, Value>);

impl ChronosDefinition {
    /// Reads the body of a request. Numbers and booleans may be strings, and an empty start is now.
    ///
    /// # Errors
    /// It is no JSON object, or a field has another type.
    pub fn parse(body: &[u8], now: Timestamp) -> Result<Self, String> {
        let given: Fields =
            serde_json::from_slice(body).map_err(|error| format!("invalid job: {error}"))?;
        let optional =
            json!({ "schedule": "", "scheduleTimeZone": "", "parents": [], "container": {} });
        let mut job = Self(defaults());
        for (key, mut value) in given.into_iter().filter(|(_, value)| !value.is_null()) {
            if let Some(example) = job.0.get(&key).or(optional.get(&key)) {
                if example.is_number() || example.is_boolean() {
                    value = value.as_str().and_then(|text| text.parse().ok()).unwrap_or(value);
                }
                if std::mem::discriminant(example) != std::mem::discriminant(&value) {
                    return Err(format!("{key} has the wrong type; use for example {example}"));
                }
            }
            job.0.insert(key, value);
        }
        let items = |key: &str| job.0.get(key).and_then(Value::as_array).into_iter().flatten();
        if !items("parents").all(Value::is_string) {
            return Err("parents has the wrong type; use a list of names".into());
        }
        if !items(VARIABLES).all(|one| one["name"].is_string() && !one["value"].is_null()) {
            return Err(format!("{VARIABLES} has an entry without a name or a value; set both"));
        }
        if !job.text("schedule").is_empty() {
            if items("parents").next().is_some() {
                return Err("schedule is not possible with parents; remove one of them".into());
            }
            let start = now - SignedDuration::from_millis(1);
            let schedule = iso8601::with_start(job.text("schedule"), job.zone(), start);
            job.0.insert("schedule".into(), json!(schedule));
        }
        Ok(job)
    }

    /// The definition of a job that came from Chronos or through its API.
    pub fn of(spec: &JobSpec) -> Option<Self> {
        let kept: Fields = serde_json::from_str(spec.labels.get(LABEL)?).ok()?;
        let task = spec.workflow.as_ref()?.tasks().next()?.tasks.first()?;
        let unescaped = |text: &str| json!(text.replace("$${{", "${{"));
        let mut job = defaults();
        job.extend(kept);
        if job["command"].is_null() {
            let words = task.entrypoint.iter().flatten().chain(&task.command);
            let line = words.map(String::as_str).collect::<Vec<_>>().join(" ");
            job["command"] = unescaped(line.split_once(EXPORTS).map_or(&line, |(_, own)| own));
        }
        let variables = job[VARIABLES].as_array().into_iter().flatten().filter_map(|name| {
            Some(json!({ "name": name, "value": unescaped(task.environment.get(name.as_str()?)?) }))
        });
        job[VARIABLES] = variables.collect();
        if job.contains_key("schedule") {
            job.entry("scheduleTimeZone").or_insert_with(|| json!(""));
        }
        Some(Self(job)).filter(|job| !job.name().is_empty())
    }

    /// Its name in Chronos.
    pub fn name(&self) -> &str {
        self.text("name")
    }

    /// A field that is a string; empty if it is missing.
    pub fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// Whether a field is true.
    pub fn flag(&self, key: &str) -> bool {
        self.0.get(key) == Some(&Value::Bool(true))
    }

    /// The names of its parents.
    pub fn parents(&self) -> BTreeSet<String> {
        parents(&self.0)
    }

    fn zone(&self) -> Option<&str> {
        Some(self.text("scheduleTimeZone")).filter(|zone| !zone.is_empty())
    }

    /// Whether its schedule starts now, too early for the trigger of `spec`.
    pub fn starts_now(&self, spec: &JobSpec, now: Timestamp) -> bool {
        let own = |at: Timestamp| time::Timestamp(at.as_millisecond().unsigned_abs());
        let schedule = spec.workflow.as_ref().and_then(|workflow| workflow.schedules().next());
        let next = schedule.and_then(|(.., schedule)| schedule.next(own(now)));
        !self.flag("disabled")
            && iso8601::first_time(self.text("schedule"), self.zone()).is_some_and(|first| {
                first.duration_since(now) < iso8601::EPSILON_DEFAULT
                    && now.duration_since(first) < iso8601::epsilon(self.text("epsilon"))
                    && next.is_none_or(|next| next > own(first))
            })
    }

    /// Translates it; none if a finding blocks it. `names` are those of the project's jobs. What was
    /// set in the `stored` job by other means stays, unless the definition changes it.
    pub fn to_spec(
        &self,
        id: &JobId,
        stored: Option<&JobSpec>,
        names: &BTreeMap<String, JobName>,
        now: Timestamp,
    ) -> (Option<JobSpec>, Vec<Finding>) {
        let options = Options { project: id.project.clone(), ..Options::default() };
        let translate = |job: &Self, notes: &mut FindingCollector| {
            let file = chronos::job_file_keys(job.0.clone(), names, now, notes)?;
            Some(finish("", "", &id.name, file, &options, notes)?.spec)
        };
        let mut notes = FindingCollector::truncating(self.name());
        for key in ["async", "dataProcessingJobType", "executorFlags", "taskInfoData"] {
            if self.0.get(key).is_some_and(|value| !is_unset(value)) {
                let weight = if key == "async" { Weight::Essential } else { Weight::Lost };
                notes.add(weight, key, "", "not supported", "remove it");
            }
        }
        let spec = translate(self, &mut notes).and_then(|new| {
            let Some(stored) = stored else { return Some(new) };
            let old = Self::of(stored).and_then(|old| translate(&old, &mut Default::default()));
            let Some(old) = old else {
                let why =
                    "the stored definition is not valid any more, so the whole job is replaced";
                notes.add(Weight::Lost, "name", "", why, "check it with orch inspect");
                return Some(new);
            };
            let file = merge("", &redacted(&old), &redacted(&new), &redacted(stored), &mut notes);
            let read = jobfile::read_in(&file.to_string(), Format::Json, &id.project);
            for problem in read.as_ref().err().into_iter().flatten() {
                let remedy = "change the job with orch run";
                notes.add(Weight::Blocked, &problem.field, "", problem.message.clone(), remedy);
            }
            read.ok()?.pop()
        });
        (spec, notes.findings)
    }
}

/// Applies the change from `old` to `new` to a key of the `stored` job file. Null is a missing key.
fn merge(
    key: &str,
    old: &Value,
    new: &Value,
    stored: &Value,
    notes: &mut FindingCollector,
) -> Value {
    if old == new {
        return stored.clone();
    }
    // The keys of a trigger depend on each other, and on the time of the translation.
    if old == stored || key == "trigger" {
        return new.clone();
    }
    let (Value::Object(ours), Value::Object(theirs)) = (new, stored) else {
        let why = "replaces a value that was set in the job file";
        notes.add(Weight::Lost, key, "", why, "check it with orch inspect");
        return new.clone();
    };
    let keys = theirs.keys().chain(ours.keys().filter(|key| !theirs.contains_key(*key)));
    let merged =
        keys.map(|key| (key.clone(), merge(key, &old[key], &new[key], &stored[key], notes)));
    Value::Object(merged.filter(|(_, value)| !value.is_null()).collect())
}
