//! A job as the clients of Chronos' API send and read it.
//!
//! The translation loses the spelling of names and schedules, so a label of the job keeps Chronos'
//! fields. The shell command and the values of variables are read from the task instead: they can be
//! long or confidential, and labels are shown in more places.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

pub use super::chronos::ChronosContext;
pub use super::chronos::reader::ChronosJobError;
use super::chronos::reader::{self, DEFAULTS, JobFields, VARIABLES, is_unset};
use super::chronos::{UNSTORED_FIELDS, command};
use super::iso8601::{self, RepeatingInterval};
use super::model::jobs::job::JobSpec;
use super::model::time;
use crate::jobfile;
use crate::model::values::text::decode;

/// The label with Chronos' fields, as JSON.
pub const LABEL: &str = jobfile::values::CHRONOS_LABEL;
/// The label's key for the number of the translation. The first, of release 0.4.0, has none.
const TRANSLATION: &str = "orchTranslation";
/// Shown for a job without `epsilon`, since the clients of Chronos 2 expect a period.
pub(super) const SHOWN_EPSILON: &str = "PT60S";
/// The remedy of findings about a run that no trigger starts.
pub const START_REMEDY: &str = "start it with orch runs start JOB";

fn label_fields(spec: &JobSpec) -> Option<JobFields> {
    serde_json::from_str(spec.labels.get(LABEL)?).ok()
}

/// Whether release 0.4.0 has translated the job.
pub(super) fn has_first_translation(spec: &JobSpec) -> bool {
    label_fields(spec).is_some_and(|kept| !kept.contains_key(TRANSLATION))
}

/// The job's label, for a job that an earlier release has made of the same definition.
pub fn first_translation_label(spec: &JobSpec) -> Option<String> {
    let mut kept = label_fields(spec)?;
    kept.shift_remove(TRANSLATION);
    Some(label_text(kept))
}

fn label_text(fields: JobFields) -> String {
    Value::Object(fields).to_string().replace("${", "$\\u007b")
}

/// A job of Chronos, with the defaults of its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChronosDefinition(pub Map<String, Value>);

impl ChronosDefinition {
    pub(super) fn read(given: JobFields) -> Result<Self, ChronosJobError> {
        let job = reader::normalize(given);
        reader::check(&job)?;
        Ok(Self(job))
    }

    /// Reads the body of a request, in which an empty start is now.
    ///
    /// # Errors
    /// It is no JSON object, or a field has another type.
    pub fn parse(body: &[u8], now: Timestamp) -> Result<Self, ChronosJobError> {
        let text =
            decode(body).map_err(|error| ChronosJobError::Json(format!("the body {error}")))?;
        let given = serde_json::from_str(&text);
        let mut job = Self::read(given.map_err(|error| ChronosJobError::Json(error.to_string()))?)?;
        if !job.text("schedule").is_empty() {
            let start = now - SignedDuration::from_millis(1);
            let zone = job.text("scheduleTimeZone");
            job.0["schedule"] = json!(iso8601::with_start(job.text("schedule"), zone, start));
        }
        Ok(job)
    }

    /// The value of [`LABEL`].
    pub(super) fn label(&self) -> String {
        let mut kept = self.0.clone();
        kept.retain(|key, value| {
            let is_default = DEFAULTS.get(key).map_or(is_unset(value), |default| default == value);
            !is_default && !UNSTORED_FIELDS.contains(&key.as_str())
        });
        if self.flag("shell") && command::download(self).is_none() {
            kept.entry("command").and_modify(|command| *command = Value::Null);
        }
        for variable in kept.get_mut(VARIABLES).and_then(Value::as_array_mut).into_iter().flatten()
        {
            *variable = variable["name"].clone();
        }
        kept.insert(TRANSLATION.into(), json!(2));
        kept.sort_keys();
        label_text(kept)
    }

    /// The definition of a job that came from Chronos or through its API.
    pub fn of(spec: &JobSpec) -> Option<Self> {
        let mut kept = label_fields(spec)?;
        let task = spec.workflow.as_ref()?.tasks().next()?.tasks.first()?;
        let unescaped = |text: &str| text.replace("$${{", "${{");
        if kept.shift_remove(TRANSLATION).is_none() {
            kept.entry("epsilon").or_insert_with(|| json!(SHOWN_EPSILON));
        }
        let has_script = kept.get("command") == Some(&Value::Null);
        let mut job = Self(reader::normalize(kept));
        if has_script {
            let words = task.entrypoint.iter().flatten().chain(&task.command);
            let line = unescaped(&words.map(String::as_str).collect::<Vec<_>>().join(" "));
            job.0["command"] = json!(command::from_script(&line, &job));
        }
        let variables = job.items(VARIABLES).iter().filter_map(|name| {
            Some(json!({ "name": name, "value": unescaped(task.environment.get(name.as_str()?)?) }))
        });
        job.0[VARIABLES] = variables.collect();
        if job.0.contains_key("schedule") {
            job.0.entry("scheduleTimeZone").or_insert_with(|| json!(""));
        }
        Some(job).filter(|job| !job.name().is_empty())
    }

    /// Its fields as the API shows them.
    pub fn shown(&self) -> Value {
        let mut fields = Value::Object(self.0.clone());
        if self.text("epsilon").is_empty() {
            fields["epsilon"] = json!(SHOWN_EPSILON);
        }
        fields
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

    /// A field that is a list.
    pub(super) fn items(&self, key: &str) -> &[Value] {
        self.0.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// The amount of a resource, for which 0 means the default.
    pub(super) fn amount(&self, key: &str) -> f64 {
        let of = |job: &JobFields| job.get(key)?.as_f64().filter(|amount| *amount > 0.0);
        of(&self.0).or_else(|| of(&DEFAULTS)).unwrap_or_default()
    }

    /// The names of its parents; none if it has a schedule.
    pub fn parents(&self) -> BTreeSet<String> {
        if !self.text("schedule").is_empty() {
            return BTreeSet::new();
        }
        self.items("parents").iter().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    pub(super) fn interval(&self) -> Option<RepeatingInterval> {
        RepeatingInterval::parse(self.text("schedule"), self.text("scheduleTimeZone"))
    }

    /// Whether its schedule starts now, too early for the trigger of `spec`.
    pub fn starts_now(&self, spec: &JobSpec, now: Timestamp) -> bool {
        let own = |at: Timestamp| time::Timestamp(at.as_millisecond().unsigned_abs());
        let schedule = spec.workflow.as_ref().and_then(|workflow| workflow.schedules().next());
        let next = schedule.and_then(|(.., schedule)| schedule.next(own(now)));
        !self.flag("disabled")
            && self.interval().and_then(|one| one.first_time()).is_some_and(|first| {
                first.duration_since(now) < iso8601::EPSILON_DEFAULT
                    && now.duration_since(first) < iso8601::epsilon(self.text("epsilon"))
                    && next.is_none_or(|next| next > own(first))
            })
    }
}
