//! The name of an application's project, and names as jobs have them.

use super::load::texts;
use super::{ComposeFile, ComposeOptions, OwnProject};
use crate::syntax::reader::Diagnostics;
use crate::syntax::yaml;
use crate::variables::budget::ExpansionBudget;
use crate::variables::loader::{DotEnvLoader, FileLoader};

/// The project as Compose names it: by the user's choice, the environment, the files, or the
/// directory.
pub(super) fn name(
    given: &[ComposeFile],
    choice: &ComposeOptions,
    loader: &dyn FileLoader,
    budget: &ExpansionBudget,
) -> String {
    let chosen =
        if choice.separate { None } else { choice.project.as_ref().map(ToString::to_string) };
    let of_machine = || loader.variable("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty());
    let name = chosen.or_else(of_machine);
    let name = name.or_else(|| of_files(given, loader, budget));
    compose_name(&name.unwrap_or_else(|| of_directory(loader)))
}

fn of_directory(loader: &dyn FileLoader) -> String {
    loader.directory().rsplit('/').next().unwrap_or_default().to_owned()
}

/// The project that `.env` or the files name, or else their directory.
pub(super) fn own(
    given: &[ComposeFile],
    loader: &DotEnvLoader,
    budget: &ExpansionBudget,
) -> OwnProject {
    let of_dot_env = loader.variables.get("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty());
    let named = of_dot_env.cloned().or_else(|| of_files(given, loader, budget));
    let is_named = named.is_some();
    let name = normalize_name(&compose_name(&named.unwrap_or_else(|| of_directory(loader))));
    OwnProject { name, is_named }
}

/// The last `name` in the files.
fn of_files(
    given: &[ComposeFile],
    loader: &dyn FileLoader,
    budget: &ExpansionBudget,
) -> Option<String> {
    given.iter().rev().find_map(|file| {
        let documents = yaml::documents_to_merge(&file.text, &mut Diagnostics::default());
        let name = documents.iter().rev().find_map(|node| texts(node.get("name")?).pop())?;
        budget.fill(&name, &|name| loader.variable(name), &mut Vec::new()).ok()
    })
}

/// A name without the characters that Compose leaves out.
fn compose_name(name: &str) -> String {
    let is_kept = |c: &char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-".contains(*c);
    let name: String = name.to_lowercase().chars().filter(is_kept).collect();
    name.trim_start_matches(['_', '-']).to_owned()
}

/// A name in the form that names of jobs have: `My_db` is `my-db`.
pub fn normalize_name(name: &str) -> String {
    let name = name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').to_owned()
}
