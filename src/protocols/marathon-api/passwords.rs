//! Hides the passwords in apps and pods from callers without `write:job`.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::catalog::AppCatalog;
use super::reply::MarathonError;
use crate::control::Caller;
use crate::model::job::JobSpec;
use crate::model::marathon::Declaration;
use crate::query::passwords::{hidden_fields, hide, may_see, require_permission};
use crate::state::State;

/// The definition of `spec` as a caller may see it.
pub(super) fn shown(
    state: &State,
    caller: &Caller,
    spec: &JobSpec,
    declared: &Arc<Declaration>,
) -> Arc<Declaration> {
    if may_see(caller, &spec.id()) {
        return declared.clone();
    }
    let whole = serde_json::from_str(&declared.json).unwrap_or_default();
    let json = hide(state, spec, whole).to_string().into();
    Arc::new(Declaration { json, ..(**declared).clone() })
}

/// Lets a caller that may only scale an app send back what it has read. Any other value for a hidden
/// field is refused, even the right one: the answer would confirm a guess.
pub(super) fn restore_hidden(
    catalog: &AppCatalog<'_>,
    id: &str,
    sent: Map<String, Value>,
) -> Result<Map<String, Value>, MarathonError> {
    let caller = catalog.caller;
    let Some(known) = catalog.any(id).filter(|known| !may_see(caller, known.job_id)) else {
        return Ok(sent);
    };
    let form = known.form();
    let whole = form.json();
    let shown = hide(catalog.state, known.job.spec(), whole.clone());
    let mut sent = Value::Object(sent);
    for field in hidden_fields(whole, &shown) {
        let Some(own) = sent.pointer_mut(&field).filter(|own| !own.is_null()) else { continue };
        if shown.pointer(&field) != Some(&*own) {
            require_permission(caller, known.job_id)?;
        }
        *own = whole.pointer(&field).cloned().unwrap_or_default();
    }
    Ok(sent.as_object().cloned().unwrap_or_default())
}
