//! Pairs the apps and jobs of the schedulers with the jobs of orch. A job of orch counts for one of
//! them, since several schedulers can use the same ID.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::cluster::ImportedJob;
use super::scheduler::{ImportOptions, Scheduler};
use crate::jobfile::values::hide;
use crate::jobfile::writer::redacted;
use crate::migrate::is_suspended;
use crate::migrate::stored::{differing_keys, is_node_rule};
use crate::model::jobs::job::JobSpec;
use crate::model::name::ProjectName;

/// Prefixes of the variables that can differ between two translations of one source.
const DERIVED_VARIABLES: [&str; 4] =
    ["MARATHON_APP_VERSION", "MARATHON_APP_LABELS", "MARATHON_CONTAINER_", "CHRONOS_JOB_RUN_TIME"];

/// How a job compares with the translation of a source, the closest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Similarity {
    Same,
    /// An earlier version was the same.
    ChangedInOrch,
    /// The caller may not see its passwords, and the rest is the same.
    SameButPasswords,
    Different,
}

/// A job of orch that may stand for an app or job of a scheduler.
pub(super) struct Counterpart<'j> {
    pub(super) job: &'j ImportedJob,
    pub(super) similarity: Similarity,
    /// The keys in which its current version differs; empty if the source has no translation.
    pub(super) differences: Vec<String>,
    /// Whether it has adopted a task that the master lists for this very app.
    pub(super) has_adopted: bool,
    /// Another active job with the source's definition, which counts for no source.
    pub(super) duplicate: Option<&'j ImportedJob>,
}

/// The counterparts by the index of their scheduler and their ID there.
pub(super) fn pair<'j>(
    schedulers: &[Scheduler],
    jobs: &'j [ImportedJob],
    now: jiff::Timestamp,
) -> BTreeMap<(usize, &'j str), Counterpart<'j>> {
    let mut ranked = Vec::new();
    for (index, scheduler) in schedulers.iter().enumerate() {
        for (options, jobs) in imports(scheduler, jobs) {
            let candidates = compare_import(scheduler, &options, &jobs, now);
            // Of two equal jobs, that one has moved whose scheduler's other jobs have moved too.
            let equal = candidates.iter().filter(|one| one.similarity != Similarity::Different);
            let equal = equal.count();
            for one in candidates {
                let evidence = (!one.has_adopted, one.similarity, one.differences.len());
                let likelihood = (one.job.is_stopped(), Reverse(equal), scheduler.is_running());
                ranked.push(((evidence, likelihood), index, one));
            }
        }
    }
    ranked.sort_by_key(|(rank, ..)| *rank);
    let same = ranked.iter().filter(|(.., one)| one.similarity == Similarity::Same);
    let same: BTreeSet<_> = same.map(|(.., one)| one.job.id.clone()).collect();
    let mut paired = BTreeMap::new();
    let mut spare = Vec::new();
    let mut taken = BTreeSet::new();
    for (_, index, mut one) in ranked {
        let job = one.job;
        // The import of another source has overwritten it.
        if one.similarity == Similarity::ChangedInOrch && same.contains(&job.id) {
            one.similarity = Similarity::Different;
        }
        let source = (index, job.source_id.as_str());
        if !paired.contains_key(&source) && taken.insert(&job.id) {
            paired.insert(source, one);
        } else if one.similarity == Similarity::Same && !job.is_stopped() {
            spare.push((source, job));
        }
    }
    for (source, job) in spare.into_iter().filter(|(_, job)| !taken.contains(&job.id)) {
        paired.entry(source).and_modify(|one| one.duplicate = Some(job));
    }
    paired
}

/// The jobs with a scheduler's IDs, in groups that one import can have made, with its project and
/// names. A project has several groups if it has several jobs with one ID.
fn imports<'j>(
    scheduler: &Scheduler,
    jobs: &'j [ImportedJob],
) -> Vec<(ImportOptions, Vec<&'j ImportedJob>)> {
    let mut groups: BTreeMap<(&ProjectName, usize), Vec<&ImportedJob>> = BTreeMap::new();
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for job in jobs {
        if job.kind == scheduler.kind && scheduler.jobs.contains_key(&job.source_id) {
            let count = counts.entry((&job.id.project, &job.source_id)).or_default();
            groups.entry((&job.id.project, *count)).or_default().push(job);
            *count += 1;
        }
    }
    let groups = groups.into_iter().map(|((project, _), jobs)| {
        let names = jobs.iter().map(|job| (job.source_id.clone(), job.id.name.clone())).collect();
        (ImportOptions { project: project.clone(), names, ..Default::default() }, jobs)
    });
    groups.collect()
}

fn compare_import<'j>(
    scheduler: &Scheduler,
    options: &ImportOptions,
    jobs: &[&'j ImportedJob],
    now: jiff::Timestamp,
) -> Vec<Counterpart<'j>> {
    let translations = [false, true].map(|cluster_networks| {
        scheduler.translate(&ImportOptions { at: now, cluster_networks, ..options.clone() })
    });
    let tasks = scheduler.app_tasks();
    let compared = jobs.iter().map(|&job| {
        let specs = translations.iter().filter_map(|all| all.get(&job.source_id)?.spec.as_ref());
        let closest = specs
            .map(|spec| compare(job, spec, now))
            .min_by_key(|(similarity, differences)| (*similarity, differences.len()));
        let (similarity, differences) = closest.unwrap_or((Similarity::Different, Vec::new()));
        let mut tasks = tasks.get(&job.source_id).into_iter().flatten();
        let has_adopted = tasks.any(|task| job.adopted.contains(*task));
        Counterpart { job, similarity, differences, has_adopted, duplicate: None }
    });
    compared.collect()
}

fn compare(job: &ImportedJob, spec: &JobSpec, now: jiff::Timestamp) -> (Similarity, Vec<String>) {
    let source = redacted(spec);
    let differences = |file: &Value, source: &Value| {
        let mut keys = differing_keys(&comparable(file), &comparable(source), now);
        // The source was switched off after its move, or its schedule has run out.
        if is_suspended(spec) || source["trigger"] == json!([]) {
            keys.retain(|key| key != "replicas" && key != "trigger");
        }
        keys
    };
    let was_same = |source: &Value| {
        let mut files = job.earlier_files.iter().chain([&job.file]);
        files.any(|file| differences(file, source).is_empty())
    };
    let current = differences(&job.file, &source);
    let similarity = if current.is_empty() {
        Similarity::Same
    } else if was_same(&source) {
        Similarity::ChangedInOrch
    } else if was_same(&hide(source)) {
        Similarity::SameButPasswords
    } else {
        Similarity::Different
    };
    (similarity, current)
}

/// A job file without what depends on its project, on `--node`, or on the release of the import.
fn comparable(file: &Value) -> Value {
    let mut file = file.clone();
    let reduce_task = |task: &mut Value| {
        task["resources"]["disk"] = Value::Null;
        task["limits"]["disk"] = Value::Null;
        task["limits"]["memory"] = Value::Null;
        if let Value::Object(variables) = &mut task["environment"] {
            variables.retain(|name, _| !DERIVED_VARIABLES.iter().any(|one| name.starts_with(one)));
        }
    };
    reduce_task(&mut file);
    if let Some(Value::Object(tasks)) = file.get_mut("tasks") {
        tasks.values_mut().for_each(reduce_task);
    }
    file["priority"] = Value::Null;
    file["retry_delay"] = Value::Null;
    let mut rules = file["placement"]["require"].as_array().cloned().unwrap_or_default();
    rules.retain(|rule| !is_node_rule(rule));
    file["placement"]["require"] = rules.into();
    file
}
