//! Hides the values in apps and pods from callers without `write:job`.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::catalog::AppCatalog;
use crate::control::Caller;
use crate::model::jobs::job::JobSpec;
use crate::model::mesos::marathon::Declaration;
use crate::query::access::values::{hidden_fields, hide, may_see};

/// The definition of `spec` as a caller may see it.
pub(super) fn shown(
    caller: &Caller,
    spec: &JobSpec,
    declared: &Arc<Declaration>,
) -> Arc<Declaration> {
    if may_see(caller, &spec.id()) {
        return declared.clone();
    }
    let whole = serde_json::from_str(&declared.json).unwrap_or_default();
    let json = hide(whole).to_string().into();
    Arc::new(Declaration { json, ..(**declared).clone() })
}

/// Lets a caller that may only scale an app send all of it, with or without the real values. Its
/// hidden fields keep their stored values whatever it sends, so that no answer confirms a guess.
pub(super) fn restore_hidden(
    catalog: &AppCatalog<'_>,
    id: &str,
    sent: Map<String, Value>,
    warnings: &mut Vec<String>,
) -> Map<String, Value> {
    let Some(known) = catalog.any(id).filter(|known| !may_see(catalog.caller, known.job_id)) else {
        return sent;
    };
    let form = known.form();
    let whole = form.json();
    let shown = hide(whole.clone());
    let mut sent = Value::Object(sent);
    let mut ignored = Vec::new();
    for field in hidden_fields(whole, &shown) {
        let Some(own) = sent.pointer_mut(&field).filter(|own| !own.is_null()) else { continue };
        let stored = whole.pointer(&field).cloned().unwrap_or_default();
        if shown.pointer(&field) != Some(&*own) {
            ignored.push(field);
        }
        *own = stored;
    }
    if !ignored.is_empty() {
        let fields = ignored.join(", ");
        warnings.push(format!(
            "{id}: hidden fields were ignored, and keep their values ({fields}); to change \
             them, use a token with write:job"
        ));
    }
    sent.as_object().cloned().unwrap_or_default()
}
