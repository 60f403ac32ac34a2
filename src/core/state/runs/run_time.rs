//! The time that a run is for: in its `trigger`, its steps' environment, and the runs that it starts.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Run;
use crate::model::expression::Value;
use crate::model::job::JobSpec;
use crate::model::schedule::RunTime;
use crate::state::codec;

/// Adds `time` and `date` to the details of a trigger, unless it has them.
pub fn add_time(details: &mut BTreeMap<String, Value>, time: RunTime) {
    details.entry("time".to_owned()).or_insert_with(|| Value::Text(time.to_string()));
    details.entry("date".to_owned()).or_insert_with(|| Value::Text(time.date()));
}

impl Run {
    /// `time` and `date`; none if it was created in format 2.
    pub(super) fn time_fields(&self) -> impl Iterator<Item = (String, Value)> {
        let field = move |name: &str| Some((name.to_owned(), self.trigger.get(name)?.clone()));
        field("time").into_iter().chain(field("date"))
    }

    /// The specification of an attempt with `ORCH_TRIGGER_TIME` and `ORCH_TRIGGER_DATE`.
    pub(super) fn with_time_variables(
        &self,
        mut spec: Arc<JobSpec>,
        is_cached: bool,
    ) -> Arc<JobSpec> {
        for (name, value) in self.time_variables(&spec, is_cached) {
            for task in &mut Arc::make_mut(&mut spec).tasks {
                task.environment.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        spec
    }

    /// Those variables. A cached step gets only the ones that it mentions, which are in its key.
    pub(super) fn time_variables(&self, spec: &JobSpec, is_cached: bool) -> Vec<(String, String)> {
        let bytes = is_cached.then(|| codec::to_bytes(spec).unwrap_or_default());
        let text = bytes.as_deref().map(String::from_utf8_lossy);
        let all = self.time_fields().map(|(field, value)| {
            (format!("ORCH_TRIGGER_{}", field.to_ascii_uppercase()), value.to_string())
        });
        all.filter(|(name, _)| text.as_ref().is_none_or(|text| text.contains(name.as_str())))
            .collect()
    }
}
