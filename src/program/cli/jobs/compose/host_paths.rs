//! The host paths of a Compose application, which are those of the node.
//!
//! A file of this machine must not become a directory there. Its mount is therefore guarded:
//! its `create_host_path` is the path itself, so that agents of all releases create nothing and
//! report it as missing. Unlike a mount without that key, a writable one still keeps its replica on
//! its node.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::spec_of;
use crate::context::Context;
use crate::failure::Failure;
use crate::jobfile::compose::Application;
use crate::jobfile::writer::with_secrets;
use crate::jobs::job_file::JobFile;
use crate::jobs::release::submit::Submission;
use crate::model::job::{JobSpec, VolumeSource};
use crate::model::name::JobId;
use crate::observe::status::exists;
use crate::output::format::printable;
use crate::output::warn;
use crate::view::plan::JobPlan;

/// Host paths, each with the job that mounts it.
type JobPaths = BTreeSet<(JobId, String)>;

/// The host paths of a job, each with the directory below which it is created.
fn created_paths(job: &JobSpec) -> Vec<(&str, &str)> {
    let mut paths = Vec::new();
    for task in &job.tasks {
        for mount in task.volumes.iter().filter(|mount| !mount.is_time_zone()) {
            let how = task.options.mounts.get(&mount.target);
            if let VolumeSource::Path(path) = &mount.source
                && let Some(below) = how.and_then(|how| how.create.as_deref())
            {
                paths.push((path.as_str(), below));
            }
        }
    }
    paths
}

/// The paths that a node would create, and that are no directory on this machine.
fn candidates(application: Option<&Application>) -> JobPaths {
    let mut paths = JobPaths::new();
    for job in application.iter().flat_map(|application| &application.jobs) {
        for (path, below) in created_paths(job) {
            if Path::new(path).starts_with(below) && !Path::new(path).is_dir() {
                paths.insert((job.id(), path.to_owned()));
            }
        }
    }
    paths
}

fn with_guards(files: &[JobFile], paths: &JobPaths) -> Vec<JobFile> {
    let mut guarded = files.to_vec();
    for (file, before) in guarded.iter_mut().zip(files) {
        for job in &mut file.jobs {
            let id = job.id();
            for task in &mut job.tasks {
                for mount in &task.volumes {
                    if let VolumeSource::Path(path) = &mount.source
                        && paths.contains(&(id.clone(), path.clone()))
                        && let Some(how) = task.options.mounts.get_mut(&mount.target)
                        && how.create.is_some()
                    {
                        how.create = Some(path.clone());
                    }
                }
            }
        }
        if file.jobs != before.jobs {
            file.text = Value::from_iter(file.jobs.iter().map(with_secrets)).to_string();
        }
    }
    guarded
}

/// Whether the job file of a stored version guards a path.
fn is_guarded(spec: &Value, path: &str) -> bool {
    let tasks = spec["tasks"].as_object().into_iter().flat_map(|tasks| tasks.values());
    let mut mounts = tasks.chain([spec]).filter_map(|task| task["volumes"].as_array()).flatten();
    mounts.any(|mount| mount["source"] == path && mount["bind"]["create_host_path"] == path)
}

/// Whether a guard would be the only cause of a restart.
fn keeps_replicas(plan: &JobPlan) -> bool {
    plan.action == "none" || plan.in_place || (plan.r#type == "batch" && plan.changes.is_empty())
}

/// The files as they would be submitted to an empty cluster.
pub(crate) fn guard_new_files(
    files: &[JobFile],
    application: Option<&Application>,
) -> Vec<JobFile> {
    let mut paths = candidates(application);
    paths.retain(|(_, path)| Path::new(path).exists());
    with_guards(files, &paths)
}

/// The files to submit. A guard restarts nothing: a stored job gets one with its next update that
/// replaces the replicas, and keeps it on a machine that lacks the file.
pub(crate) async fn guard_files(
    submission: Submission<'_>,
    application: Option<&Application>,
    context: &Context,
) -> Result<Vec<JobFile>, Failure> {
    let mut guarded = JobPaths::new();
    let mut pending = JobPaths::new();
    for (id, path) in candidates(application) {
        let is_file = Path::new(&path).exists();
        if !exists(&id, context).await? {
            guarded.extend(is_file.then_some((id, path)));
        } else if is_guarded(&spec_of(&id, context).await?, &path) {
            guarded.insert((id, path));
        } else if is_file {
            pending.insert((id, path));
        }
    }
    let files = with_guards(submission.files, &guarded);
    if pending.is_empty() {
        return Ok(files);
    }
    let plans = Submission { files: &files, ..submission }.plan(context).await?.jobs;
    for (id, path) in pending {
        let is_own =
            |plan: &&JobPlan| plan.project == id.project.as_str() && plan.job == id.name.as_str();
        match plans.iter().find(is_own) {
            Some(plan) if keeps_replicas(plan) => {
                if !plan.placements.is_empty() || plan.unplaced.is_some() {
                    warn(&printable(&format!(
                        "{id}: until its next update, a node that lacks the file {path} creates a \
                         directory there; copy the file to the nodes, or use --send-files"
                    )));
                }
            }
            _ => {
                guarded.insert((id, path));
            }
        }
    }
    Ok(with_guards(submission.files, &guarded))
}

/// Names `--send-files` if the server's warnings say that no node allows a relative path.
pub(crate) fn suggest_send_files<'w>(
    application: Option<&Application>,
    warnings: impl Iterator<Item = &'w String>,
) {
    let jobs = application.iter().flat_map(|application| &application.jobs);
    // Absolute paths are created below the root.
    let relative = jobs.flat_map(created_paths).filter(|(_, below)| *below != "/");
    let warnings: Vec<&String> = warnings.collect();
    for (path, _) in relative {
        let refusal = format!("volume {path} outside --volume-root");
        if warnings.iter().any(|text| text.contains(&refusal)) {
            warn(&printable(&format!(
                "{path} is relative in the Compose file, and no node allows it; to send files \
                 along and keep data in volumes, add --send-files"
            )));
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::compose::{ComposeFile, ComposeOptions, read};
    use crate::jobfile::{self, Format};
    use crate::jobs::job_file::LocalFiles;

    #[test]
    fn only_files_of_this_machine_are_guarded() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().canonicalize().unwrap();
        let root = directory.display().to_string();
        std::fs::write(directory.join("file"), "").unwrap();
        std::fs::write(directory.join("absolute"), "").unwrap();
        std::fs::create_dir(directory.join("data")).unwrap();
        let text = format!(
            "name: shop\nservices: {{ a: {{ image: x, volumes: ['./file:/1', \
             '{root}/absolute:/2:ro', './data:/3', './new:/4'] }} }}\n"
        );
        let name = "compose.yaml".to_owned();
        let given = vec![ComposeFile { name: name.clone(), text }];
        let found =
            read(given, Box::new(LocalFiles { directory }), &ComposeOptions::default()).unwrap();
        let jobs = found.jobs.clone();
        let file = JobFile { name, text: String::new(), format: Format::Json, jobs };

        let text = guard_new_files(&[file], Some(&found)).remove(0).text;
        let job = jobfile::read(&text, Format::Json).unwrap().remove(0);
        let spec = with_secrets(&job);
        let guarded = ["file", "absolute", "data", "new"]
            .map(|name| is_guarded(&spec, &format!("{root}/{name}")));
        assert_eq!(guarded, [true, true, false, false]);
        let task = &job.tasks[0];
        assert!(task.has_local_data_at(&task.volumes[0]));
    }
}
