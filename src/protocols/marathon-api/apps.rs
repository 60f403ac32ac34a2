//! `/v2/apps`.

use orch_marathon::api::{AppDocument, InvalidDefinition, LabelSelector, id};
use serde_json::{Map, Value, json};

use super::call::{MarathonCall, object, text};
use super::catalog::{AppEntry, instances_of};
use super::draft::{AppEdit, DeploymentDraft};
use super::render::{Embed, JsonWriter};
use super::reply::{MarathonError, MarathonResult, created, json, raw_json};
use super::values::restore_hidden;
use crate::model::mesos::marathon::DefinitionKind::App;
use crate::query::access::values::{hidden_labels, may_see};

pub(super) async fn list(call: MarathonCall) -> MarathonResult {
    call.read(|call, catalog| {
        let selector = call.one("label").map(str::parse::<LabelSelector>).transpose();
        let selector =
            selector.map_err(|why| InvalidDefinition::object("/label", why))?.unwrap_or_default();
        let [cmd, part] = ["cmd", "id"].map(|name| call.one(name).map(str::to_lowercase));
        let is_wanted = |one: &AppEntry<'_>| {
            let has = |part: &String| {
                let shown =
                    AppDocument::from_declaration(one.id, &catalog.shown(&one.current()), 0);
                shown.json()["cmd"].as_str().is_some_and(|cmd| cmd.to_lowercase().contains(part))
            };
            let spec = one.job.spec();
            let is_selected = if may_see(catalog.caller, one.job_id) {
                selector.matches(&spec.labels)
            } else {
                selector.matches(&hidden_labels(&spec.labels))
            };
            part.as_ref().is_none_or(|part| one.id.contains(part))
                && is_selected
                && cmd.as_ref().is_none_or(has)
        };
        let apps: Vec<_> = catalog.all(App).filter(is_wanted).collect();
        let embed = Embed::of_list().with_requested(call);
        Ok(raw_json(JsonWriter::wrapped("apps", |out| {
            // Growing would copy megabytes, and touch twice the memory.
            out.0.reserve(apps.iter().map(|one| embed.estimate_bytes(one)).sum());
            out.list(apps, |out, one| out.entry(catalog, &one, embed))
        })))
    })
    .await
}

/// `GET /v2/apps/GROUP/*`.
pub(super) async fn list_in(call: MarathonCall, group: String) -> MarathonResult {
    call.read(move |call, catalog| {
        super::groups::must_exist(catalog, &group)?;
        let apps = catalog.within(&group).filter(|one| one.kind() == App);
        let embed = Embed::of_one().with_requested(call);
        Ok(raw_json(JsonWriter::wrapped("*", |out| {
            out.list(apps, |out, one| out.entry(catalog, &one, embed))
        })))
    })
    .await
}

pub(super) async fn read(call: MarathonCall, id: String) -> MarathonResult {
    call.read(move |call, catalog| {
        let app = catalog.get(&id, App)?;
        let embed = Embed::of_one().with_requested(call);
        Ok(raw_json(JsonWriter::wrapped("app", |out| out.entry(catalog, &app, embed))))
    })
    .await
}

pub(super) async fn versions(call: MarathonCall, id: String) -> MarathonResult {
    call.read(move |_, catalog| Ok(json(&json!({ "versions": catalog.get(&id, App)?.versions() }))))
        .await
}

pub(super) async fn version(call: MarathonCall, id: String, version: String) -> MarathonResult {
    call.read(move |_, catalog| {
        let app = catalog
            .get(&id, App)
            .map_err(|_| MarathonError::unknown("App", &id, Some(&version)))?;
        let former = app.at(&version)?;
        let mut out = JsonWriter::default();
        out.definition(&id, &catalog.shown(&former), instances_of(former.spec.kind));
        Ok(raw_json(out.0))
    })
    .await
}

/// The id that a definition has to have, made absolute.
pub(super) fn own_id(sent: &Map<String, Value>, base: &str) -> Result<String, InvalidDefinition> {
    let own =
        text(sent, "id")?.ok_or_else(|| InvalidDefinition::json("/id", "error.path.missing"))?;
    Ok(id::absolute(own, base))
}

/// A definition whose dependencies are absolute; relative ones begin at `base`.
pub(super) fn with_dependencies_in(mut sent: Map<String, Value>, base: &str) -> Map<String, Value> {
    for needed in sent.get_mut("dependencies").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Value::String(id) = needed {
            *id = id::absolute(id, base);
        }
    }
    sent
}

pub(super) async fn create(call: MarathonCall) -> MarathonResult {
    let create = |call: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        let sent = with_dependencies_in(call.object()?, id::ROOT);
        let id = own_id(&sent, id::ROOT)?;
        if draft.catalog.any(&id).is_some_and(|known| known.is_app()) {
            let hint = draft.own_ids_hint(&id);
            return Err(MarathonError::conflict(format!(
                "An app with id [{id}] already exists.{hint}"
            )));
        }
        draft.edit(&id, AppEdit::Create(AppDocument::from_request(&id, App, sent, None, false)))?;
        Ok(id)
    };
    let (id, deployed) = call.write(create).await?;
    let mut out = JsonWriter::default();
    for target in &deployed.targets {
        out.open(&id, &target.declaration, instances_of(target.spec.kind));
    }
    out.raw(r#","tasksStaged":0,"tasksRunning":0,"tasksHealthy":0,"tasksUnhealthy":0,"tasks":[]"#);
    out.field("deployments", &[json!({ "id": deployed.id })]);
    out.raw("}");
    Ok(created(&format!("/v2/apps{id}"), deployed.add_headers(raw_json(out.0))))
}

/// Drafts one update; returns whether it creates the app. A version without other fields is a
/// rollback; with other fields it only echoes what the client has read, and is ignored.
fn put(
    draft: &mut DeploymentDraft<'_>,
    id: &str,
    sent: Map<String, Value>,
    partial: bool,
    may_create: bool,
) -> Result<bool, MarathonError> {
    let is_bare =
        |(key, value): (&String, &Value)| key == "id" || key == "version" || value.is_null();
    if let Some(version) = text(&sent, "version")?
        && sent.iter().all(is_bare)
    {
        let former = draft.catalog.get(id, App)?.at(version)?;
        return draft.edit(id, AppEdit::Rollback(former)).map(|()| false);
    }
    let before = draft.catalog.any(id).map(|known| known.form());
    if before.is_none() && !may_create {
        return Err(MarathonError::unknown("App", id, None));
    }
    let sent = with_dependencies_in(
        restore_hidden(draft.catalog, id, sent, &mut draft.warnings),
        id::ROOT,
    );
    draft.edit(
        id,
        AppEdit::Put(AppDocument::from_request(id, App, sent, before.as_ref(), partial)),
    )?;
    Ok(before.is_none())
}

/// `PUT`, which creates what is missing, or `PATCH`.
pub(super) async fn update(call: MarathonCall, id: String, is_put: bool) -> MarathonResult {
    let path = format!("/v2/apps{id}");
    let update = move |call: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        put(draft, &id, call.object()?, !is_put || call.flag_or("partialUpdate", true), is_put)
    };
    let (is_new, deployed) = call.write(update).await?;
    Ok(if is_new { created(&path, deployed.result()) } else { deployed.result() })
}

/// Like [`update`] for a list of apps, also in the form that `GET /v2/apps` returns.
pub(super) async fn update_all(call: MarathonCall, is_put: bool) -> MarathonResult {
    let update = move |call: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        let mut body = call.json()?;
        let Value::Array(apps) = body.get_mut("apps").map(Value::take).unwrap_or(body) else {
            return Err(InvalidDefinition::json("/", "error.expected.jsarray").into());
        };
        let partial = !is_put || call.flag_or("partialUpdate", true);
        for (i, sent) in apps.into_iter().enumerate() {
            let sent = object(sent, &format!("({i})"))?;
            put(draft, &own_id(&sent, id::ROOT)?, sent, partial, is_put)?;
        }
        Ok(())
    };
    Ok(call.write(update).await?.1.result())
}

pub(super) async fn delete(call: MarathonCall, id: String) -> MarathonResult {
    let delete = move |call: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        draft.catalog.get(&id, App)?;
        draft.force = call.flag_or("force", true);
        draft.edit(&id, AppEdit::Remove)
    };
    Ok(call.write(delete).await?.1.result())
}

pub(super) async fn restart(call: MarathonCall, id: String) -> MarathonResult {
    let restart = move |_: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        draft.catalog.get(&id, App)?;
        draft.edit(&id, AppEdit::Restart)
    };
    Ok(call.write(restart).await?.1.result())
}
