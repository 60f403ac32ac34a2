//! Asks before a job loses the value of a variable whose source is missing on this machine, as in a
//! checkout without `.env`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::compose::spec_of;
use super::job_file::JobFile;
use crate::confirm::{confirm, is_interactive};
use crate::context::Context;
use crate::failure::{Exit, Failure, command_with};
use crate::jobfile::MissingValues;
use crate::jobfile::writer::with_secrets;
use crate::model::name::JobId;
use crate::observe::status::fetch;
use crate::output::format::printable;
use crate::output::warn;
use crate::view::job::JobState;

/// Requires consent if a job that is not stopped would lose a value.
pub(super) async fn confirm_lost_variables(
    files: &[JobFile],
    missing: &BTreeMap<JobId, MissingValues>,
    context: &Context,
) -> Result<(), Failure> {
    let losses = losses(files, missing, context).await?;
    if losses.is_empty() {
        return Ok(());
    }
    if is_interactive(context) {
        losses.iter().for_each(|text| warn(text));
        return confirm(false, "These jobs would run without those values.");
    }
    let what = format!("{}; nothing was changed", losses.join("; "));
    Err(Failure::new(Exit::REFUSED, what)
        .details("  set the values, name their file with --env-file, or accept the loss")
        .hint(command_with(&["--yes".to_owned()])))
}

/// A sentence for each job that would lose values.
pub(super) async fn losses(
    files: &[JobFile],
    missing: &BTreeMap<JobId, MissingValues>,
    context: &Context,
) -> Result<Vec<String>, Failure> {
    let mut losses = Vec::new();
    for job in files.iter().flat_map(|file| &file.jobs) {
        let id = job.id();
        let Some(missing) = missing.get(&id) else { continue };
        let stored = match spec_of(&id, context).await {
            // A token may write jobs without reading them.
            Err(failure) if failure.exit == Exit::NOT_FOUND || failure.is_denied => continue,
            stored => stored?,
        };
        let lost = lost(&stored, &with_secrets(job), missing);
        if lost.is_empty() || fetch(&id, context).await?.row.state == JobState::Stopped {
            continue;
        }
        let cause = match &missing.file {
            Some(file) if !lost.is_subset(&missing.variables) => format!("{file} does not exist"),
            _ => "a variable is not set".to_owned(),
        };
        let names = Vec::from_iter(lost).join(", ");
        losses.push(printable(&format!("{id} would lose the value of {names}, since {cause}")));
    }
    Ok(losses)
}

/// The variables of the `stored` job file whose value is missing in the `new` one, wholly or in part.
fn lost(stored: &Value, new: &Value, missing: &MissingValues) -> BTreeSet<String> {
    let (mut before, mut after) = Default::default();
    add_variables(stored, &mut before);
    add_variables(new, &mut after);
    let is_lost = |name: &str, old: &BTreeSet<&str>| match after.get(name) {
        None => {
            (missing.file.is_some() || missing.variables.contains(name))
                && old.iter().any(|value| !value.is_empty())
        }
        Some(values) => {
            missing.variables.contains(name)
                && values.difference(old).any(|new| old.iter().any(|old| is_part_of(new, old)))
        }
    };
    let lost = before.iter().filter(|(name, old)| is_lost(name, old));
    lost.map(|(name, _)| (*name).to_owned()).collect()
}

/// Adds the values of the variables of all tasks and steps in a job file.
fn add_variables<'f>(file: &'f Value, all: &mut BTreeMap<&'f str, BTreeSet<&'f str>>) {
    for (key, value) in file.as_object().into_iter().flatten() {
        if key != "environment" {
            add_variables(value, all);
            continue;
        }
        for (name, value) in value.as_object().into_iter().flatten() {
            // A secret or a template has a value too.
            all.entry(name).or_default().insert(value.as_str().unwrap_or("*"));
        }
    }
}

/// Whether `part` is `whole` without some of its characters. Any other change is the user's own.
fn is_part_of(part: &str, whole: &str) -> bool {
    let mut rest = whole.chars();
    part.chars().all(|letter| rest.any(|other| other == letter))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_values_whose_source_is_missing_are_lost() {
        let stored = json!({ "tasks": { "web": { "environment": {
            "KEY": "(hidden)", "URL": "db://me:(hidden)@db", "PASSED": "1", "NEVER": "",
            "EDITED": "a-", "EMPTIED": "1", "REMOVED": "1",
        } } } });
        let new = json!({ "environment": {
            "KEY": "", "URL": "db://me:@db", "NEVER": "", "EDITED": "b-", "EMPTIED": "", "NEW": "",
        } });
        let variables = ["KEY", "URL", "PASSED", "NEVER", "EDITED", "NEW"].map(str::to_owned);
        let mut missing = MissingValues { variables: variables.into(), file: None };
        assert_eq!(Vec::from_iter(lost(&stored, &new, &missing)), ["KEY", "PASSED", "URL"]);
        missing.file = Some(".env".to_owned());
        assert!(lost(&stored, &new, &missing).contains("REMOVED"));
        assert!(lost(&new, &new, &missing).is_empty());
    }
}
