//! What is needed to find the files of an application.

use std::collections::BTreeMap;

use super::keys::TOP;
use crate::model::budget::ExpansionBudget;
use crate::model::job_file::machine::{Defaults, Machine};
use crate::model::job_file::reader::Report;
use crate::model::job_file::tree::Value;
use crate::model::job_file::yaml;

/// Whether a text is a Compose file, and no job file. One that adds to another needs no services.
pub fn is_compose(text: &str) -> bool {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let documents = yaml::documents_to_merge(text, &mut Report::default());
    documents.first().is_some_and(|first| {
        let has = |key: &str| first.get(key).is_some();
        let is_known = |key: &str| key.starts_with("x-") || TOP.iter().any(|top| top.name == key);
        let is_part = matches!(&first.value, Value::Map(entries)
            if !entries.is_empty() && entries.iter().all(|entry| is_known(&entry.key)));
        (has("services") || has("include") || is_part) && !has("job")
    })
}

/// The variables of the `.env` in a machine's directory, which may name the files.
///
/// # Errors
/// What is wrong with it.
pub fn dot_env(machine: Box<dyn Machine>) -> Result<BTreeMap<String, String>, String> {
    let (found, problem) = Defaults::around(machine, &BTreeMap::new(), &ExpansionBudget::default());
    problem.map_or(Ok(found.variables), Err)
}
