//! `/v2/pods`.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use orch_marathon::api::task::MarathonTaskView;
use orch_marathon::api::{AppDocument, InvalidDefinition, id};
use serde_json::{Map, Value};

use super::apps::own_id;
use super::call::MarathonCall;
use super::catalog::{AppCatalog, AppEntry, instances_of};
use super::draft::{AppEdit, DeploymentDraft};
use super::render::{Embed, JsonWriter};
use super::reply::{MarathonError, MarathonResult, created, json, raw_json};
use super::tasks;
use super::values::{restore_hidden, shown};
use crate::model::access::Verb;
use crate::model::jobs::job::JobKind;
use crate::model::mesos::marathon::DefinitionKind::Pod;
use crate::model::mesos::marathon::FormerVersion;
use crate::view::encoding::time::Time;

/// The times in the status of a pod.
const TIME_FIELDS: [&str; 3] = ["statusSince", "lastUpdated", "lastChanged"];
/// Its other fields that no definition has.
const STATUS_FIELDS: [&str; 4] = ["spec", "status", "instances", "terminationHistory"];

/// One pod or all: their definitions, or their status.
pub(super) async fn read(
    call: MarathonCall,
    id: Option<String>,
    with_status: bool,
) -> MarathonResult {
    call.read(move |_, catalog| {
        let write = |out: &mut JsonWriter, pod: AppEntry<'_>| {
            if with_status {
                out.raw("{\"id\":");
                out.value(&pod.id);
                close_with_status(out, catalog, pod.id, &pod.current())
            } else {
                out.entry(catalog, &pod, Embed::default())
            }
        };
        let mut out = JsonWriter::default();
        match id {
            Some(id) => write(&mut out, catalog.get(&id, Pod)?),
            None => out.list(catalog.all(Pod), write),
        }
        Ok(raw_json(out.0))
    })
    .await
}

/// A pod in a group: its status, as in Marathon, beside the fields of its definition.
pub(super) fn write_in_group(
    out: &mut JsonWriter,
    catalog: &AppCatalog<'_>,
    id: &str,
    version: &FormerVersion,
) {
    out.open(id, &catalog.shown(version), instances_in(catalog, id, version));
    close_with_status(out, catalog, id, version);
}

/// The number of instances in a version; a system job has those that are placed.
fn instances_in(catalog: &AppCatalog<'_>, id: &str, version: &FormerVersion) -> u32 {
    match version.spec.kind {
        JobKind::System => catalog.any(id).map_or(0, |pod| pod.instances()),
        kind => instances_of(kind),
    }
}

/// The definition in what a client sends for a pod, which may be a status that it has read.
pub(super) fn definition_in(
    mut sent: Map<String, Value>,
    id: &str,
    warnings: &mut Vec<String>,
) -> Map<String, Value> {
    let Some(spec) = sent.get("spec").and_then(Value::as_object).cloned() else { return sent };
    if !sent.contains_key("containers") {
        return spec;
    }
    sent.retain(|key, _| {
        !STATUS_FIELDS.contains(&key.as_str()) && !TIME_FIELDS.contains(&key.as_str())
    });
    if sent != spec {
        warnings.push(format!(
            "{id}: spec differs from the fields beside it, and was ignored; to apply it, send it alone"
        ));
    }
    sent
}

/// Ends an object with the status of a pod, whose instances are the present ones in any version.
fn close_with_status(
    out: &mut JsonWriter,
    catalog: &AppCatalog<'_>,
    id: &str,
    version: &FormerVersion,
) {
    let pod = catalog.get(id, Pod).ok();
    let tasks = pod.map(|pod| pod.tasks(&[])).unwrap_or_default();
    let is_stable = |task: &&MarathonTaskView<'_>| {
        task.alloc.available() && pod.is_some_and(|pod| pod.job.runs_current(task.alloc.version))
    };
    let instances = instances_in(catalog, id, version);
    let stable = tasks.iter().filter(is_stable).count() >= instances as usize;
    let changes = tasks.iter().map(|task| task.alloc.changed_at.max(task.alloc.ready_since));
    let since = Time(changes.fold(version.declaration.version, Ord::max));
    out.raw(",\"spec\":");
    out.definition(id, &catalog.shown(version), instances);
    out.field("status", &if stable { "STABLE" } else { "DEGRADED" });
    out.field("instances", &tasks.iter().map(MarathonTaskView::of_pod).collect::<Vec<_>>());
    out.raw(",\"terminationHistory\":[]");
    for key in TIME_FIELDS {
        out.field(key, &since);
    }
    out.raw("}");
}

/// `POST` without an id, or `PUT` with one.
pub(super) async fn put(call: MarathonCall, named: Option<String>) -> MarathonResult {
    let is_post = named.is_none();
    let put = move |call: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        let sent = call.object()?;
        let id = own_id(&sent, id::ROOT)?;
        let known = draft.catalog.any(&id).filter(AppEntry::is_app);
        match &named {
            Some(named) if *named != id => {
                return Err(MarathonError::bad_request(format!(
                    "'{named}' does not match definition's id ('{id}')"
                )));
            }
            None if known.is_some() => {
                return Err(MarathonError::conflict(format!(
                    "A pod with id [{id}] already exists.{}",
                    draft.own_ids_hint(&id)
                )));
            }
            _ => {}
        }
        let sent = definition_in(sent, &id, &mut draft.warnings);
        let sent = restore_hidden(draft.catalog, &id, sent, &mut draft.warnings);
        let form = AppDocument::from_request(&id, Pod, sent, None, false);
        let stays = known.map(|known| (draft.catalog.shown(&known.current()), known.instances()));
        draft
            .edit(&id, if known.is_some() { AppEdit::Put(form) } else { AppEdit::Create(form) })?;
        Ok((id, stays))
    };
    let ((id, stays), deployed) = call.write(put).await?;
    let changed = deployed
        .targets
        .first()
        .map(|to| (shown(&call.caller, &to.spec, &to.declaration), instances_of(to.spec.kind)));
    let mut out = JsonWriter::default();
    if let Some((declaration, instances)) = changed.or(stays) {
        out.definition(&id, &declaration, instances);
    }
    let response = deployed.add_headers(raw_json(out.0));
    Ok(if is_post { created(&format!("/v2/pods{id}"), response) } else { response })
}

pub(super) async fn delete(call: MarathonCall, id: String) -> MarathonResult {
    let delete = move |_: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        draft.catalog.get(&id, Pod)?;
        draft.edit(&id, AppEdit::Remove)
    };
    Ok(call.write(delete).await?.1.add_headers(StatusCode::ACCEPTED.into_response()))
}

/// The names of its versions, or one of them.
pub(super) async fn versions(
    call: MarathonCall,
    id: String,
    version: Option<String>,
) -> MarathonResult {
    call.read(move |_, catalog| {
        let pod = catalog.get(&id, Pod)?;
        let Some(version) = version else { return Ok(json(&pod.versions())) };
        let former = pod.at(&version)?;
        let mut out = JsonWriter::default();
        out.definition(&id, &catalog.shown(&former), instances_of(former.spec.kind));
        Ok(raw_json(out.0))
    })
    .await
}

/// Kills the instance in the path, or those in the body.
pub(super) async fn kill(call: MarathonCall, id: String, one: Option<String>) -> MarathonResult {
    let found = call.read(move |call, catalog| {
        let pod = catalog.get(&id, Pod)?;
        pod.needs(Verb::Control)?;
        let named: BTreeSet<String> = match &one {
            Some(one) => [one.clone()].into(),
            None => serde_json::from_value(call.json()?)
                .map_err(|_| InvalidDefinition::json("/", "error.expected.jsarray"))?,
        };
        let mut tasks = pod.tasks(&[]);
        tasks.retain(|task| named.contains(&task.instance()));
        let mut shown: Vec<Value> = tasks.iter().map(MarathonTaskView::of_killed).collect();
        let body = match one {
            Some(one) => shown.pop().ok_or_else(|| MarathonError::unknown("Task", &one, None))?,
            None => Value::Array(shown),
        };
        Ok((
            tasks.iter().map(|task| task.alloc.id).collect(),
            pod.job.spec().has_local_data(),
            body,
        ))
    });
    let (allocs, has_data, body) = found.await?;
    tasks::stop(&call, allocs, has_data, json(&body)).await
}
