//! Decides which callers see the values in jobs, and hides them from the others.
//!
//! They stay in the state, so that a rollback brings them back. `jobfile/values` has their places.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::mem::discriminant;

use serde_json::{Value, json};

use crate::control::{Caller, Problem};
use crate::jobfile::values::CHRONOS_LABEL;
pub use crate::jobfile::values::hide;
use crate::jobfile::{Format, read, writer};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::jobs::job::JobSpec;
use crate::model::name::JobId;
pub use crate::server::{ReportRedactor, Visibility};
use crate::state::State;

const WRITE: Permission = Permission::new(Verb::Write, Kind::Job);

/// The permissions of which one gives a visibility.
pub fn permissions_for(visibility: Visibility) -> impl Iterator<Item = Permission> {
    let verbs: &[Verb] = match visibility {
        Visibility::Values => &[Verb::Write, Verb::Reveal],
        Visibility::Output => &[Verb::Write, Verb::Reveal, Verb::Logs],
        Visibility::Causes => &[Verb::Read],
    };
    verbs.iter().map(|verb| Permission::new(*verb, Kind::Job))
}

/// What a caller that may read a job sees of it.
pub fn visibility(caller: &Caller, id: &JobId) -> Visibility {
    let has = |visibility: &Visibility| {
        let may = |one| caller.may_on(one, Some(&id.project), Some(id.name.as_str()));
        permissions_for(*visibility).any(may)
    };
    [Visibility::Values, Visibility::Output].into_iter().find(has).unwrap_or(Visibility::Causes)
}

/// Whether a caller may see the values of a job.
pub fn may_see(caller: &Caller, id: &JobId) -> bool {
    visibility(caller, id) == Visibility::Values
}

/// Withholds what a caller may not see of reported texts.
pub fn redactor_for(caller: &Caller) -> ReportRedactor {
    let caller = caller.clone();
    ReportRedactor::new(move |id| visibility(&caller, id))
}

/// Refuses a caller that may not see the values of a job.
pub fn require_permission(caller: &Caller, id: &JobId) -> Result<(), Problem> {
    if may_see(caller, id) {
        return Ok(());
    }
    caller.needs_on(WRITE, Some(&id.project), Some(id.name.as_str())).map_err(|problem| Problem {
        detail: format!("the values of job {id}: {}", problem.detail),
        ..problem
    })
}

/// The job file for every reader.
pub fn hidden_file(spec: &JobSpec) -> Value {
    hide(writer::redacted(spec))
}

/// The job file as a caller may see it.
pub fn file_for(caller: &Caller, spec: &JobSpec) -> Value {
    if may_see(caller, &spec.id()) { writer::redacted(spec) } else { hidden_file(spec) }
}

/// Labels of a job or its task for every reader.
pub fn hidden_labels(labels: &BTreeMap<String, String>) -> Cow<'_, BTreeMap<String, String>> {
    if !labels.iter().any(|(name, value)| name == CHRONOS_LABEL || value.contains('@')) {
        return Cow::Borrowed(labels);
    }
    let mut shown = hide(json!({ "labels": labels }));
    Cow::Owned(serde_json::from_value(shown["labels"].take()).unwrap_or_default())
}

/// The JSON pointers of the fields that differ between a document and its `shown` form. A list is
/// one field.
pub fn hidden_fields(whole: &Value, shown: &Value) -> Vec<String> {
    if whole == shown {
        return Vec::new();
    }
    let Value::Object(map) = whole else { return vec![String::new()] };
    let mut all = Vec::new();
    for (key, value) in map {
        let own = key.replace('~', "~0").replace('/', "~1");
        let inner = hidden_fields(value, &shown[key]);
        all.extend(inner.into_iter().map(|rest| format!("/{own}{rest}")));
    }
    all
}

/// Gives `file` the values of `from` in those `fields` that it has, and returns these.
fn copy_fields(file: &mut Value, from: &Value, mut fields: Vec<String>) -> Vec<String> {
    fields.retain(|field| match (file.pointer_mut(field), from.pointer(field)) {
        (Some(own), Some(other)) if discriminant(&*own) == discriminant(other) => {
            own.clone_from(other);
            true
        }
        _ => false,
    });
    fields
}

/// `file` with the values of the fields that are only hidden in an `older` version, and these fields,
/// if that makes it this version. A plan tells whether a job returns to such a version.
fn as_older(file: &Value, current: &Value, older: &JobSpec) -> Option<(Value, Vec<String>)> {
    let whole = writer::with_secrets(older);
    let mut fields = hidden_fields(&whole, &hidden_file(older));
    fields.retain(|field| file.pointer(field) != current.pointer(field));
    let mut right = file.clone();
    let copied = copy_fields(&mut right, &whole, fields);
    let is_older = !copied.is_empty()
        && read(&right.to_string(), Format::Json)
            .is_ok_and(|jobs| jobs.iter().any(|job| job.runs_the_same_as(older)));
    is_older.then_some((right, copied))
}

/// Prepares the plan of a caller that may not see the values of a job: the hidden fields get their
/// stored values, so that no part of the plan confirms a guess. Returns a warning.
pub fn keep_stored(
    caller: &Caller,
    state: &State,
    spec: &mut JobSpec,
) -> Result<Option<String>, Problem> {
    let id = spec.id();
    let Some(job) = state.job(&id) else { return Ok(None) };
    if may_see(caller, &id) {
        return Ok(None);
    }
    let stored = writer::with_secrets(job.spec());
    let hidden = hidden_fields(&stored, &hidden_file(job.spec()));
    let mut file = writer::with_secrets(spec);
    let mut kept = copy_fields(&mut file, &stored, hidden);
    let mut older = job.versions.iter().rev();
    if let Some((right, fields)) = older.find_map(|old| as_older(&file, &stored, &old.spec)) {
        file = right;
        kept.extend(fields);
    }
    if kept.is_empty() {
        return Ok(None);
    }
    // The reader's errors could quote a stored value.
    let Some(same) = read(&file.to_string(), Format::Json).ok().and_then(|mut all| all.pop())
    else {
        return require_permission(caller, &id).map(|()| None);
    };
    *spec = same;
    let name = |pointer: &String| {
        pointer.trim_start_matches('/').replace('/', ".").replace("~1", "/").replace("~0", "~")
    };
    let names: Vec<_> = kept.iter().map(name).collect();
    Ok(Some(format!(
        "{}: not compared, and assumed to be unchanged; hidden values need {WRITE}",
        names.join(", ")
    )))
}
