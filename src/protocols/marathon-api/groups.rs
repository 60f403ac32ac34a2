//! `/v2/groups`.
//!
//! Jobs that are not apps appear in the groups of their projects, but only a request that names one
//! changes it: a script that replaces the whole tree is unaware of them.

use std::collections::BTreeSet;

use orch_marathon::api::{AppDocument, InvalidDefinition, id, is_app, is_equivalent};
use serde_json::{Map, Value, json};

use super::apps::{own_id, with_dependencies_in};
use super::call::{MarathonCall, object, text};
use super::catalog::{AppCatalog, AppEntry};
use super::draft::{AppEdit, DeploymentDraft};
use super::plans;
use super::render::{Embed, JsonWriter};
use super::reply::{MarathonError, MarathonResult, created, json, raw_json, with_warnings};
use super::tree::{GroupEmbed, GroupTree};
use crate::limits::MARATHON_APP_BYTES_MAX;
use crate::model::mesos::marathon::DefinitionKind;

/// Fields of a request that are not the group's own.
const NON_GROUP_FIELDS: [&str; 7] =
    ["id", "apps", "pods", "groups", "version", "versionInfo", "scaleBy"];

fn exists(catalog: &AppCatalog<'_>, group: &str) -> bool {
    let mut stored = catalog.groups();
    group == id::ROOT
        || catalog.within(group).next().is_some()
        || stored.any(|(id, known)| id::is_within(id, group) && catalog.sees(&known.project))
}

pub(super) fn must_exist(catalog: &AppCatalog<'_>, group: &str) -> Result<(), MarathonError> {
    if exists(catalog, group) { Ok(()) } else { Err(MarathonError::unknown("Group", group, None)) }
}

pub(super) async fn read(call: MarathonCall, id: String) -> MarathonResult {
    call.read(move |call, catalog| {
        must_exist(catalog, &id)?;
        Ok(raw_json(GroupTree::now(catalog, &id).to_json(GroupEmbed::from_request(call))))
    })
    .await
}

pub(super) async fn apps(call: MarathonCall, id: String) -> MarathonResult {
    call.read(move |call, catalog| {
        let mut out = JsonWriter::default();
        let embed = Embed::default().with_requested(call);
        // A group can have this name too.
        let named = id::absolute("apps", &id);
        if exists(catalog, &named) {
            return Ok(raw_json(
                GroupTree::now(catalog, &named).to_json(GroupEmbed::from_request(call)),
            ));
        }
        let apps = catalog.within(&id).filter(|one| one.kind() == DefinitionKind::App);
        out.list(apps, |out, one| out.entry(catalog, &one, embed));
        Ok(raw_json(out.0))
    })
    .await
}

pub(super) async fn versions(call: MarathonCall, id: String) -> MarathonResult {
    call.read(move |_, catalog| {
        must_exist(catalog, &id)?;
        Ok(json(&GroupTree::now(catalog, &id).versions()))
    })
    .await
}

pub(super) async fn version(call: MarathonCall, id: String, version: String) -> MarathonResult {
    call.read(move |call, catalog| {
        Ok(raw_json(GroupTree::at(catalog, &id, &version)?.to_json(GroupEmbed::from_request(call))))
    })
    .await
}

/// Commits a change; with `dryRun`, returns its steps.
async fn change(
    call: MarathonCall,
    edit: impl Fn(&MarathonCall, &mut DeploymentDraft<'_>) -> Result<(), MarathonError>
    + Clone
    + Send
    + 'static,
) -> MarathonResult {
    if !call.is_dry_run() {
        return Ok(call.write(edit).await?.1.result());
    }
    let ((), drafted) = call.draft(edit).await?;
    Ok(with_warnings(
        &drafted.warnings,
        json(&json!({ "steps": plans::all_steps(&drafted.deploy.plan) })),
    ))
}

/// The group that a request targets: its body may name one, relative to that of the path.
fn target_group(sent: &Map<String, Value>, path: &str) -> Result<String, MarathonError> {
    let id = match text(sent, "id")? {
        // `PUT /v2/groups/shop` with the id `shop`, as it was created at `/v2/groups`.
        Some(own) if id::absolute(own, id::ROOT) == path => path.to_owned(),
        Some(own) => id::absolute(own, path),
        None => path.to_owned(),
    };
    check_inside(&id, path)?;
    Ok(id)
}

fn check_inside(id: &str, group: &str) -> Result<(), InvalidDefinition> {
    id::check_group(id)?;
    let why = || format!("Identifier is not child of {group}. Hint: use relative paths.");
    if id::is_within(id, group) { Ok(()) } else { Err(InvalidDefinition::object("/id", why())) }
}

pub(super) async fn create(call: MarathonCall, path: String) -> MarathonResult {
    let create = move |call: &MarathonCall, draft: &mut DeploymentDraft<'_>| {
        let sent = call.object()?;
        let id = target_group(&sent, &path)?;
        let catalog = draft.catalog;
        let is_stored = id == id::ROOT || catalog.group(&id).is_some();
        if is_stored || catalog.below(&id).any(|one| one.is_app()) {
            let message = format!("Group {id} is already created. Use PUT to change this group.");
            return Err(MarathonError::conflict(message));
        }
        if catalog.any(&id).is_some_and(|one| one.is_app()) {
            return Err(MarathonError::conflict(format!(
                "An app with the path {id} already exists."
            )));
        }
        draft.group = Some(id.clone());
        put(draft, &id, sent).map(|()| id)
    };
    if call.is_dry_run() {
        return change(call, move |call, draft| create(call, draft).map(drop)).await;
    }
    let (id, deployed) = call.write(create).await?;
    Ok(created(&format!("/v2/groups{id}"), deployed.result()))
}

pub(super) async fn update(call: MarathonCall, path: String) -> MarathonResult {
    change(call, move |call, draft| {
        let sent = call.object()?;
        let id = target_group(&sent, &path)?;
        draft.group = Some(id.clone());
        let has_content = ["apps", "groups", "pods", "dependencies"]
            .iter()
            .any(|key| sent.get(*key).is_some_and(|value| !value.is_null()));
        match (sent.get("scaleBy").filter(|by| !by.is_null()), text(&sent, "version")?) {
            (Some(_), _) if has_content => Err(InvalidDefinition::object(
                "/scaleBy",
                "not allowed in conjunction with other properties",
            )
            .into()),
            (Some(by), _) => scale(draft, &id, by),
            (None, Some(version)) if !has_content => draft_rollback(draft, &id, version),
            _ => put(draft, &id, sent),
        }
    })
    .await
}

/// Changes the own fields of a group.
pub(super) async fn patch(call: MarathonCall, id: String) -> MarathonResult {
    change(call, move |call, draft| {
        must_exist(draft.catalog, &id)?;
        draft.group = Some(id.clone());
        set_fields(draft, &id, call.object()?)
    })
    .await
}

pub(super) async fn roll_back(call: MarathonCall, id: String, version: String) -> MarathonResult {
    change(call, move |_, draft| {
        draft.group = Some(id.clone());
        draft_rollback(draft, &id, &version)
    })
    .await
}

pub(super) async fn delete(call: MarathonCall, id: String) -> MarathonResult {
    change(call, move |_, draft| {
        must_exist(draft.catalog, &id)?;
        draft.group = Some(id::parent(&id).unwrap_or(id::ROOT).to_owned());
        remove(draft, &id, |_| true, |_| true)
    })
    .await
}

/// The apps and pods among `members`; adds a warning if there are other jobs.
fn only_apps<'c>(
    draft: &mut DeploymentDraft<'_>,
    members: impl Iterator<Item = AppEntry<'c>>,
) -> Vec<AppEntry<'c>> {
    let (apps, others): (Vec<_>, Vec<_>) = members.partition(AppEntry::is_app);
    if let Some(first) = others.first() {
        draft.warnings.push(format!(
            "{} and {} more: jobs that did not come from Marathon stay as they are; name them at /v2/apps",
            first.id,
            others.len() - 1
        ));
    }
    apps
}

/// Removes some of the members of a group, and some of its groups, at any depth.
fn remove(
    draft: &mut DeploymentDraft<'_>,
    group: &str,
    member_goes: impl Fn(&AppEntry<'_>) -> bool,
    group_goes: impl Fn(&str) -> bool,
) -> Result<(), MarathonError> {
    let catalog = draft.catalog;
    for one in only_apps(draft, catalog.within(group).filter(member_goes)) {
        draft.edit(one.id, AppEdit::Remove)?;
    }
    for (id, known) in catalog.groups() {
        if id::is_within(id, group) && catalog.sees(&known.project) && group_goes(id) {
            draft.set_group(id, (id == id::ROOT).then(|| "{}".to_owned()));
        }
    }
    // One that exists only by its members must not come back as the group that has lost them.
    let lost =
        catalog.within(group).filter(|one| draft.has(one.id)).flat_map(|one| id::ancestors(one.id));
    let lost: BTreeSet<&str> =
        lost.filter(|id| id::is_within(id, group) && *id != id::ROOT).collect();
    for id in lost.into_iter().filter(|id| group_goes(id) && catalog.group(id).is_none()) {
        draft.set_group(id, None);
    }
    Ok(())
}

fn scale(draft: &mut DeploymentDraft<'_>, group: &str, by: &Value) -> Result<(), MarathonError> {
    let by = by
        .as_f64()
        .ok_or_else(|| InvalidDefinition::json("/scaleBy", "error.expected.jsnumber"))?;
    if by < 0.0 {
        return Err(InvalidDefinition::object("/scaleBy", "error.min").into());
    }
    let catalog = draft.catalog;
    must_exist(catalog, group)?;
    for one in
        only_apps(draft, catalog.within(group).filter(|one| one.kind() == DefinitionKind::App))
    {
        let instances = (f64::from(one.instances()) * by).ceil() as u32;
        draft.edit(one.id, AppEdit::Put(one.form().with_instances(instances)))?;
    }
    Ok(())
}

fn draft_rollback(
    draft: &mut DeploymentDraft<'_>,
    group: &str,
    version: &str,
) -> Result<(), MarathonError> {
    let then = GroupTree::at(draft.catalog, group, version)?;
    let kept = then.members.keys().chain(then.groups.keys()).flat_map(|id| id::ancestors(id));
    let kept: BTreeSet<&str> = kept.chain(then.groups.keys().map(String::as_str)).collect();
    remove(
        draft,
        group,
        |one| one.is_app() && !then.members.contains_key(one.id),
        |id| !kept.contains(id),
    )?;
    for (id, former) in then.members.iter().filter(|(id, one)| is_app(&one.spec, id)) {
        draft.edit(id, AppEdit::Rollback(former.clone()))?;
    }
    for (id, was) in &then.groups {
        if draft.catalog.group(id).is_none_or(|now| now.json != was.json) {
            draft.set_group(id, Some(was.json.clone()));
        }
    }
    Ok(())
}

/// The items of a list in a request; none if it is left out.
fn items(
    sent: &mut Map<String, Value>,
    key: &str,
) -> Result<Option<Vec<Map<String, Value>>>, InvalidDefinition> {
    match sent.get_mut(key).map(Value::take).unwrap_or_default() {
        Value::Null => Ok(None),
        Value::Array(items) => {
            let items = items.into_iter().enumerate();
            items
                .map(|(i, item)| object(item, &format!("/{key}({i})")))
                .collect::<Result<_, _>>()
                .map(Some)
        }
        _ => Err(InvalidDefinition::json(&format!("/{key}"), "error.expected.jsarray")),
    }
}

/// What a request lists: where it has `apps` or `groups`, those that it leaves out are removed.
#[derive(Default)]
struct ListedGroups {
    groups: BTreeSet<String>,
    with_apps: BTreeSet<String>,
    with_groups: BTreeSet<String>,
}

fn put(
    draft: &mut DeploymentDraft<'_>,
    root: &str,
    sent: Map<String, Value>,
) -> Result<(), MarathonError> {
    let mut listed = ListedGroups::default();
    put_one(draft, root, sent, &mut listed)?;
    let ListedGroups { groups, with_apps, with_groups } = &listed;
    let is_dropped = |id: &str| {
        let mut chain = std::iter::once(id).chain(id::ancestors(id));
        chain.any(|one| {
            !groups.contains(one)
                && id::parent(one).is_some_and(|parent| with_groups.contains(parent))
        })
    };
    let named: BTreeSet<&str> =
        draft.catalog.within(root).map(|one| one.id).filter(|id| draft.has(id)).collect();
    // Marathon's groups could not set pods, so that clients leave out those that they don't know.
    let member_goes = |one: &AppEntry<'_>| {
        let parent = id::parent(one.id).unwrap_or(id::ROOT);
        !named.contains(one.id)
            && (is_dropped(parent)
                || (one.kind() == DefinitionKind::App && with_apps.contains(parent)))
    };
    remove(draft, root, member_goes, is_dropped)
}

fn put_one(
    draft: &mut DeploymentDraft<'_>,
    group: &str,
    mut sent: Map<String, Value>,
    listed: &mut ListedGroups,
) -> Result<(), MarathonError> {
    let within = |id: &str, listed: &mut ListedGroups| {
        check_inside(id, group)
            .and_then(|()| if id == group { id::check(id::ROOT) } else { Ok(()) })?;
        listed.groups.extend(id::ancestors(id).map(str::to_owned));
        Ok::<_, InvalidDefinition>(())
    };
    draft.check_size()?;
    listed.groups.insert(group.to_owned());
    for kind in [DefinitionKind::App, DefinitionKind::Pod] {
        let Some(members) = items(&mut sent, &format!("{}s", kind.as_str()))? else { continue };
        listed.with_apps.extend((kind == DefinitionKind::App).then(|| group.to_owned()));
        for mut member in members {
            let id = own_id(&member, group)?;
            within(&id, listed)?;
            if kind == DefinitionKind::Pod {
                member = super::pods::definition_in(member, &id, &mut draft.warnings);
            }
            let before = draft.catalog.any(&id).map(|known| known.form());
            let member =
                super::values::restore_hidden(draft.catalog, &id, member, &mut draft.warnings);
            let member = with_dependencies_in(member, group);
            draft.edit(
                &id,
                AppEdit::Put(AppDocument::from_request(&id, kind, member, before.as_ref(), false)),
            )?;
        }
    }
    if let Some(groups) = items(&mut sent, "groups")? {
        listed.with_groups.insert(group.to_owned());
        for inner in groups {
            let id = own_id(&inner, group)?;
            within(&id, listed)?;
            put_one(draft, &id, inner, listed)?;
        }
    }
    set_fields(draft, group, sent)
}

/// Sets the own fields of a group; those that are left out stay.
fn set_fields(
    draft: &mut DeploymentDraft<'_>,
    group: &str,
    sent: Map<String, Value>,
) -> Result<(), MarathonError> {
    let known = draft.catalog.group(group);
    let before: Map<String, Value> =
        known.and_then(|known| serde_json::from_str(&known.json).ok()).unwrap_or_default();
    let mut fields = before.clone();
    fields.extend(
        with_dependencies_in(sent, group)
            .into_iter()
            .filter(|(key, value)| !NON_GROUP_FIELDS.contains(&key.as_str()) && !value.is_null()),
    );
    let is_list =
        |list: &Value| list.as_array().is_some_and(|items| items.iter().all(Value::is_string));
    if !fields.get("dependencies").is_none_or(is_list) {
        return Err(InvalidDefinition::json("/dependencies", "error.expected.jsarray").into());
    }
    let has_effect = |(key, value): &(&String, &Value)| {
        *key == "dependencies" || is_equivalent(value, &Value::Null)
    };
    for (key, _) in fields.iter().filter(|field| !has_effect(field)) {
        draft
            .warnings
            .push(format!("{group}: {key} (lost): it is kept, and has no effect in orch"));
    }
    let before = Value::Object(before);
    let fields = Value::Object(fields);
    let is_known = known.is_some() || exists(draft.catalog, group);
    let is_same = is_equivalent(&before, &fields)
        && fields
            .as_object()
            .into_iter()
            .flatten()
            .all(|(key, _)| key == "dependencies" || before.get(key).is_some());
    if !is_known || !is_same {
        let json =
            Some(fields.to_string()).filter(|json| json.len() <= MARATHON_APP_BYTES_MAX >> 4);
        let json = json.ok_or_else(|| {
            InvalidDefinition::object("/", "the fields of the group are too long")
        })?;
        draft.set_group(group, Some(json));
    }
    Ok(())
}
