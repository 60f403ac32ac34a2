//! The time that a run is for: in its `trigger`, its steps' environment, and the runs that it starts.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Run;
use crate::model::expression::Value;
use crate::model::job::JobSpec;
use crate::model::schedule::RunTime;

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
    pub(super) fn with_time_variables(&self, mut spec: Arc<JobSpec>) -> Arc<JobSpec> {
        for (field, value) in self.time_fields() {
            for task in &mut Arc::make_mut(&mut spec).tasks {
                let name = format!("ORCH_TRIGGER_{}", field.to_ascii_uppercase());
                task.environment.entry(name).or_insert_with(|| value.to_string());
            }
        }
        spec
    }
}
