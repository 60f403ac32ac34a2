//! The name of an application's project.

use super::load::texts;
use super::{Choice, File};
use crate::model::budget::ExpansionBudget;
use crate::model::job_file::machine::Machine;
use crate::model::job_file::reader::Report;
use crate::model::job_file::yaml;

/// The project as Compose names it: by the user's choice, the environment, the files, or the
/// directory.
pub(super) fn name(
    given: &[File],
    choice: &Choice,
    machine: &dyn Machine,
    budget: &ExpansionBudget,
) -> String {
    let of_file = |file: &File| {
        let documents = yaml::documents_to_merge(&file.text, &mut Report::default());
        let name = documents.iter().rev().find_map(|node| texts(node.get("name")?).pop())?;
        budget.fill(&name, &|name| machine.variable(name), &mut Vec::new()).ok()
    };
    let directory = || {
        let directory = machine.directory();
        directory.rsplit('/').next().unwrap_or_default().to_owned()
    };
    let chosen = choice.project.as_ref().map(ToString::to_string);
    let of_machine = || machine.variable("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty());
    let name = chosen.or_else(of_machine);
    let name = name.or_else(|| given.iter().rev().find_map(of_file)).unwrap_or_else(directory);
    let is_kept = |c: &char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-".contains(*c);
    let name: String = name.to_lowercase().chars().filter(is_kept).collect();
    name.trim_start_matches(['_', '-']).to_owned()
}
