//! Applies the `set` of a step to the job that it starts.

use std::collections::BTreeMap;

use crate::limits::REPLICAS_MAX;
use crate::model::jobs::job::{JobKind, JobSpec, SCALE_OWNER, TaskRuntime};
use crate::model::runs::workflow::JobStep;
use crate::model::values::expression::{LongNumbers, Scope, Value, text};

/// Whether `set` suits the job, as far as that shows before its expressions have values.
///
/// # Errors
/// Why the step would fail; begins with the field.
pub fn check_set(step: &JobStep, target: &JobSpec) -> Result<(), String> {
    let Some(workflow) = &target.workflow else {
        let example = |(key, value): (&String, &Value)| match (key.as_str(), value) {
            (_, Value::Text(text)) if !text::has_expression(text) => {
                Some((key.clone(), value.clone()))
            }
            ("command" | "environment", Value::Text(_)) => None,
            (_, Value::Text(_)) => Some((key.clone(), "1".into())),
            _ => Some((key.clone(), value.clone())),
        };
        return apply_set(target, step.set.iter().filter_map(example).collect(), true).map(drop);
    };
    for (name, value) in &step.set {
        let input = workflow.inputs.get(name);
        let input = input.ok_or_else(|| format!("set.{name}: {} has no such input", step.job))?;
        if !text::any_expression(value) {
            input
                .check(value.clone(), LongNumbers::Exact)
                .map_err(|why| format!("set.{name}: {why}"))?;
        }
    }
    let mut required = workflow.inputs.iter().filter(|(_, input)| input.default.is_none());
    match required.find(|(name, _)| !step.set.contains_key(*name)) {
        Some((name, _)) => Err(format!("set: lacks {name}, a required input of {}", step.job)),
        None => Ok(()),
    }
}

/// The values that a step sets, with its expressions evaluated.
pub(super) fn evaluate_set(
    step: &JobStep,
    scope: &dyn Scope,
) -> Result<BTreeMap<String, Value>, String> {
    let set = step.set.iter().map(|(key, value)| {
        let value = text::fill_value(value, scope).map_err(|error| format!("set.{key} {error}"))?;
        Ok((key.clone(), value))
    });
    set.collect()
}

/// A job with some of its keys changed.
pub(super) fn apply_set(
    spec: &JobSpec,
    set: BTreeMap<String, Value>,
    is_checked: bool,
) -> Result<JobSpec, String> {
    let mut spec = spec.clone();
    for (key, value) in set {
        if key == "replicas" {
            let replicas = match (&value, spec.kind) {
                (Value::Int(number), JobKind::Service { .. }) => u32::try_from(*number).ok(),
                (Value::Text(text), JobKind::Service { .. }) if is_checked => {
                    text.trim().parse().ok()
                }
                _ => None,
            };
            if is_checked
                && let Some(owner) = &spec.replicas_owner
                && owner != SCALE_OWNER
            {
                return Err(format!(
                    "set.replicas: {owner} sets the replicas of {}; remove it",
                    spec.name
                ));
            }
            let replicas = replicas.filter(|replicas| *replicas <= REPLICAS_MAX);
            let why = || {
                format!(
                    "set.replicas: {value} is not valid for the {} job {}",
                    spec.kind, spec.name
                )
            };
            let replicas = replicas.ok_or_else(why)?;
            spec.kind = JobKind::Service { replicas };
            continue;
        }
        let Some(task) = spec.settable_task().and_then(|index| spec.tasks.get_mut(index)) else {
            return Err(format!(
                "set.{key}: {} has several tasks, and none with its name",
                spec.name
            ));
        };
        match (key.as_str(), value, &mut task.runtime) {
            ("image", Value::Text(new), TaskRuntime::Docker { image, .. }) => {
                crate::model::values::validate::image_problem(&new).map_or(Ok(()), Err)?;
                *image = new;
            }
            ("command", Value::List(words), _) => {
                task.command = words.iter().map(ToString::to_string).collect();
            }
            ("environment", Value::Map(map), _) => {
                let templates = &task.options.templates;
                let secrets = &task.options.secrets;
                let is_taken = |name: &&String| {
                    templates.environment.contains_key(*name)
                        || secrets.environment.contains_key(*name)
                };
                if is_checked && let Some(name) = map.keys().find(is_taken) {
                    return Err(format!(
                        "set.environment.{name}: {} takes it from a variable or secret; change that instead",
                        spec.name
                    ));
                }
                task.environment
                    .extend(map.iter().map(|(key, value)| (key.clone(), value.to_string())));
            }
            (key, ..) if !JobStep::KEYS.contains(&key) && is_checked => {
                return Err(format!("set.{key}: can't be set; use {}", JobStep::KEYS.join(", ")));
            }
            (key, value, _) => {
                return Err(format!("set.{key}: {} is not valid here", value.kind()));
            }
        }
    }
    Ok(spec)
}
