//! Reads environment variables and files that are made of variables.

use std::collections::BTreeMap;

use super::keys;
use super::reader::{Fields, Item, Report};
use super::secrets::is_secret;
use super::task::{Texts, entry};
use super::tree::{Node, Value};
use super::words;
use crate::limits::JOB_CONFIG_BYTES_MAX;
use crate::model::configuration::{OnChange, ROOT, Source, Template};
use crate::model::expression::text::expressions;

/// The entries of `environment` that are maps, and no secrets.
pub(super) fn environment(item: &Item<'_>, report: &mut Report) -> BTreeMap<String, Template> {
    let mut found = BTreeMap::new();
    let is_made = |node: &Node| matches!(node.value, Value::Map(_)) && !is_secret(node);
    for one in item.node.entries().iter().filter(|one| is_made(&one.value)) {
        let item = Item { node: &one.value, path: format!("{}.{}", item.path, one.key) };
        let Some(fields) = item.fields(report, "a map") else { continue };
        fields.check_keys(report, keys::FROM_ELSEWHERE, &[]);
        if fields.get("var").or(fields.get("template")).is_none() {
            item.wrong(
                report,
                "is a map; use a string, or { var: PATH } for a variable, or { secret: NAME }",
            );
        }
        let Some(template) = read(&fields, report) else { continue };
        if let (OnChange::Signal(_), Some(item)) = (&template.on_change, fields.get("on_change")) {
            item.wrong(report, "a signal can't change the environment; use restart or none");
        }
        if entry(&item, &one.key, "", Texts::Environment, report) {
            found.insert(one.key.clone(), template);
        }
    }
    found
}

/// Reads `var` or `template`, and `on_change`; none without the first two.
pub(super) fn read(fields: &Fields<'_>, report: &mut Report) -> Option<Template> {
    let item = fields.one_of(report, &["var", "template"])?;
    let source = match fields.get("var") {
        Some(_) => Source::Var(item.parsed(report, "the path of a variable, for example db/host")?),
        None => Source::Template(text(&item, report)?),
    };
    let on_change = fields.get("on_change").and_then(|item| on_change(&item, report));
    Some(Template { source, on_change: on_change.unwrap_or_default() })
}

fn text(item: &Item<'_>, report: &mut Report) -> Option<String> {
    let text = item.text(report, "a text, for example \"host: ${{ var.db.host }}\"")?;
    let problem = match expressions(&text) {
        _ if text.len() > JOB_CONFIG_BYTES_MAX => {
            Some(format!("has {} bytes; the maximum is {JOB_CONFIG_BYTES_MAX}", text.len()))
        }
        Err(error) => Some(error.to_string()),
        Ok(all) => all.iter().flat_map(|one| one.references()).find_map(|path| {
            let name = path.join(".");
            (path.first() != Some(&ROOT)).then(|| format!("there is no {name}; use {ROOT}.{name}"))
        }),
    };
    match problem {
        Some(problem) => {
            item.wrong_as_written(report, problem);
            None
        }
        None => Some(text),
    }
}

pub(super) fn on_change(item: &Item<'_>, report: &mut Report) -> Option<OnChange> {
    let wanted = "restart, none, or a signal, for example SIGHUP";
    let text = item.text(report, wanted)?;
    let found = match text.as_str() {
        "restart" => Some(OnChange::Restart),
        "none" => Some(OnChange::None),
        "signal" => Some(OnChange::Signal("SIGHUP".to_owned())),
        other => words::signal(other).map(OnChange::Signal),
    };
    if found.is_none() {
        item.wrong(report, format!("unknown value {text:?}; use {wanted}"));
    }
    found
}
