//! Asks before a job loses the value of a variable whose source is missing on this machine, as in a
//! checkout without `.env`.

use std::collections::BTreeMap;

use futures::StreamExt as _;

use super::compose::spec_of;
use super::job_file::JobFile;
use crate::common::confirm::{confirm, is_interactive};
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure, command_with};
use crate::common::output::format::printable;
use crate::common::output::warn;
use crate::deployments::manual_change::PARALLEL_READS;
use crate::jobfile::MissingValues;
use crate::jobfile::writer::with_secrets;
use crate::model::name::JobId;

/// Requires consent if a stored job would lose a value.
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
    let jobs = files.iter().flat_map(|file| &file.jobs);
    let jobs = jobs.filter_map(|job| Some((job, missing.get(&job.id())?)));
    let reads = jobs.map(async |(job, missing)| (job, missing, spec_of(&job.id(), context).await));
    let mut reads = futures::stream::iter(reads).buffered(PARALLEL_READS);
    while let Some((job, missing, stored)) = reads.next().await {
        let id = job.id();
        let stored = match stored {
            Err(failure) if failure.exit == Exit::NOT_FOUND => continue,
            Err(mut failure) if failure.is_denied => {
                let why = format!("a value of {id} has no source, and can't be compared");
                failure.message = format!("{why}: {}", failure.message);
                return Err(failure);
            }
            stored => stored?,
        };
        let loss = missing.loss(&stored, &with_secrets(job));
        losses.extend(loss.map(|loss| printable(&format!("{id} {loss}"))));
    }
    Ok(losses)
}
