//! Hides passwords in the reports of agents before they enter the log.
//!
//! Their texts are copied into events, incidents, deployments, alerts and notifications, which need
//! no `logs:job`. Never changes the logs of a task.

use std::collections::{BTreeMap, BTreeSet};

use orch_jobfile::passwords::Passwords;

use crate::model::allocation::AllocReport;
use crate::model::job::JobSpec;
use crate::model::name::JobId;
use crate::state::State;

fn versions<'s>(state: &'s State, id: &JobId) -> Vec<&'s JobSpec> {
    state.job(id).into_iter().flat_map(|job| &job.versions).map(|known| &*known.spec).collect()
}

/// The passwords in all versions of a job, and of the jobs of its project that it needs: a client
/// often has the password of its database only in its command.
pub fn job_passwords(state: &State, spec: &JobSpec) -> Passwords {
    let mut all = versions(state, &spec.id());
    let needs: BTreeSet<_> = all.iter().copied().chain([spec]).flat_map(JobSpec::needs).collect();
    for needed in needs.into_iter().filter(|needed| needed.project == spec.project) {
        all.extend(versions(state, needed));
    }
    Passwords::of(all)
}

/// Hides the passwords in the reports of one log entry; collects those of a job's version once.
#[derive(Default)]
pub struct ReportRedactor(BTreeMap<(JobId, u64), Passwords>);

impl ReportRedactor {
    /// Hides the passwords of its job, and those in URLs, in the texts of a report.
    pub fn redact(&mut self, state: &State, report: &mut AllocReport) {
        let id = report.id;
        let texts = texts(report);
        if texts.is_empty() {
            return;
        }
        let Some(alloc) = state.alloc(id) else { return };
        let known: &Passwords =
            self.0.entry((alloc.job.clone(), alloc.version)).or_insert_with(|| {
                state.spec_of(alloc).map(|spec| job_passwords(state, spec)).unwrap_or_default()
            });
        // The task of a step has the values of its run's inputs.
        let with_own = alloc.own_spec.as_deref().map(|spec| {
            let mut all = Passwords::of([spec]);
            all.include(known);
            all
        });
        for text in texts {
            with_own.as_ref().unwrap_or(known).hide_in_output(text);
        }
    }
}

/// The texts that can quote a task's output or command, unless they are empty.
fn texts(report: &mut AllocReport) -> Vec<&mut String> {
    let mut texts = vec![&mut report.message];
    for task in report.tasks.values_mut() {
        texts.push(&mut task.error);
        for sparse in [&mut task.output_tail, &mut task.scrape_error] {
            if !sparse.is_empty() {
                texts.push(&mut **sparse);
            }
        }
        let checks = task.liveness.iter_mut().chain(&mut task.readiness);
        texts.extend(checks.map(|check| &mut check.message));
        let exits = task.exits.iter_mut().flat_map(|log| &mut log.last);
        texts.extend(exits.map(|exit| &mut exit.reason));
    }
    texts.retain(|text| !text.is_empty());
    texts
}
