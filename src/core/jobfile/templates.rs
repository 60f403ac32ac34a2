//! Reads environment variables and files that are rendered from variables.

use std::collections::BTreeMap;

use crate::keys;
use crate::limits::JOB_CONFIG_BYTES_MAX;
use crate::model::configuration::{OnChange, ROOT, Template, TemplateSource};
use crate::model::expression::text::expressions;
use crate::reader::{Diagnostics, Fields, Item};
use crate::secrets::is_secret;
use crate::task::{MapKind, entry};
use crate::tree::{Node, Value};
use crate::validate;

/// The entries of `environment` that are maps, except secrets.
pub(super) fn environment(item: &Item<'_>, report: &mut Diagnostics) -> BTreeMap<String, Template> {
    let mut found = BTreeMap::new();
    let is_made = |node: &Node| matches!(node.value, Value::Map(_)) && !is_secret(node);
    for one in item.node.entries().iter().filter(|one| is_made(&one.value)) {
        let item = Item { node: &one.value, path: format!("{}.{}", item.path, one.key) };
        let Some(fields) = item.fields(report, "a map") else { continue };
        fields.check_keys(report, keys::VALUE_FROM, &[]);
        if fields.get("var").or(fields.get("template")).is_none() {
            item.invalid(
                report,
                "is a map; use a string, or { var: PATH } for a variable, or { secret: NAME }",
            );
        }
        let Some(template) = read(&fields, report) else { continue };
        if let (OnChange::Signal(_), Some(item)) = (&template.on_change, fields.get("on_change")) {
            item.invalid(report, "a signal can't change the environment; use restart or none");
        }
        if entry(&item, &one.key, "", MapKind::Environment, report) {
            found.insert(one.key.clone(), template);
        }
    }
    found
}

/// Reads `var` or `template`, and `on_change`; none without the first two.
pub(super) fn read(fields: &Fields<'_>, report: &mut Diagnostics) -> Option<Template> {
    let item = fields.one_of(report, &["var", "template"])?;
    let source = match fields.get("var") {
        Some(_) => {
            TemplateSource::Var(item.parsed(report, "the path of a variable, for example db/host")?)
        }
        None => TemplateSource::Template(text(&item, report)?),
    };
    let on_change = fields.get("on_change").and_then(|item| on_change(&item, report));
    Some(Template { source, on_change: on_change.unwrap_or_default() })
}

fn text(item: &Item<'_>, report: &mut Diagnostics) -> Option<String> {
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
            item.invalid_as_written(report, problem);
            None
        }
        None => Some(text),
    }
}

pub(super) fn on_change(item: &Item<'_>, report: &mut Diagnostics) -> Option<OnChange> {
    let wanted = "restart, none, or a signal, for example SIGHUP";
    let text = item.text(report, wanted)?;
    let found = match text.as_str() {
        "restart" => Some(OnChange::Restart),
        "none" => Some(OnChange::None),
        "signal" => Some(OnChange::Signal("SIGHUP".to_owned())),
        other => validate::signal(other).map(OnChange::Signal),
    };
    if found.is_none() {
        item.invalid(report, format!("unknown value {text:?}; use {wanted}"));
    }
    found
}
