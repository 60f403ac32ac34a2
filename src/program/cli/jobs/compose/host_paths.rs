//! The host paths of a Compose application, which are those of the node.
//!
//! A file of this machine must not be a directory there, so its mount is guarded by `bind.file`,
//! which restarts nothing. A new mount also gets the path itself as its `create_host_path`, so that
//! nothing is created. Unlike a mount without that key, a writable one still keeps its replica on
//! its node.

use std::collections::BTreeMap;
use std::path::Path;

use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::Value;

use super::spec_of;
use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::{Exit, Failure};
use crate::deployments::manual_change::PARALLEL_READS;
use crate::jobfile::compose::Application;
use crate::jobfile::writer::with_secrets;
use crate::jobs::job_file::JobFile;
use crate::model::jobs::job::{JobSpec, VolumeSource};
use crate::model::name::JobId;
use crate::sessions::cp::is_directory;
use crate::view::jobs::allocation::{AllocationRow, AllocationState};
use crate::view::query::ListAllocations;

/// By job and host path: whether the path also becomes the mount's `create_host_path`.
type FileGuards = BTreeMap<(JobId, String), bool>;

/// The host paths that a node would create, and that are no directory on this machine.
fn candidates(job: &JobSpec) -> Vec<&str> {
    let mut paths = Vec::new();
    for task in &job.tasks {
        for mount in task.volumes.iter().filter(|mount| !mount.is_public()) {
            let how = task.options.mounts.get(&mount.target);
            if let VolumeSource::Path(path) = &mount.source
                && let Some(below) = how.and_then(|how| how.create.as_deref())
                && Path::new(path).starts_with(below)
                && !Path::new(path).is_dir()
            {
                paths.push(path.as_str());
            }
        }
    }
    paths
}

fn add_guards(files: &mut [JobFile], guards: &FileGuards) {
    for file in files {
        let mut is_changed = false;
        for job in &mut file.jobs {
            let id = job.id();
            for task in &mut job.tasks {
                for mount in &task.volumes {
                    if let VolumeSource::Path(path) = &mount.source
                        && let Some(creates_nothing) = guards.get(&(id.clone(), path.clone()))
                        && let Some(how) = task.options.mounts.get_mut(&mount.target)
                    {
                        how.is_file = true;
                        if *creates_nothing && how.create.is_some() {
                            how.create = Some(path.clone());
                        }
                        is_changed = true;
                    }
                }
            }
        }
        if is_changed {
            file.text = Value::from_iter(file.jobs.iter().map(with_secrets)).to_string();
        }
    }
}

/// The mount of a path in the job file of a stored version.
fn stored_mount<'s>(spec: &'s Value, path: &str) -> Option<&'s Value> {
    let tasks = spec["tasks"].as_object().into_iter().flat_map(|tasks| tasks.values());
    let mut mounts = tasks.chain([spec]).filter_map(|task| task["volumes"].as_array()).flatten();
    mounts.find(|mount| mount["source"] == path)
}

/// Guards the files for an empty cluster.
pub(crate) fn guard_new_files(files: &mut [JobFile], application: Option<&Application>) {
    let mut guards = FileGuards::new();
    for job in application.iter().flat_map(|application| &application.jobs) {
        for path in candidates(job).into_iter().filter(|path| Path::new(path).exists()) {
            guards.insert((job.id(), path.to_owned()), true);
        }
    }
    add_guards(files, &guards);
}

/// Guards the files. A stored job keeps its guards on a machine that lacks a file.
pub(crate) async fn guard_files(
    files: &mut [JobFile],
    application: Option<&Application>,
    context: &Context,
) -> Result<(), Failure> {
    let Some(application) = application else { return Ok(()) };
    let mut guards = FileGuards::new();
    let with_paths = application.jobs.iter().filter(|job| !candidates(job).is_empty());
    let reads = with_paths.map(async |job| match spec_of(&job.id(), context).await {
        Err(failure) if failure.exit == Exit::NOT_FOUND => Ok((job, Value::Null)),
        stored => Ok::<_, Failure>((job, stored?)),
    });
    let mut reads = futures::stream::iter(reads).buffered(PARALLEL_READS);
    while let Some((job, stored)) = reads.try_next().await? {
        let id = job.id();
        for path in candidates(job) {
            let mount = stored_mount(&stored, path);
            let was_file = mount.is_some_and(|mount| mount["bind"]["file"] == true);
            let created_nothing =
                mount.is_some_and(|mount| mount["bind"]["create_host_path"] == path);
            if !was_file && !created_nothing && !Path::new(path).exists() {
                continue;
            }
            if !was_file && let Some(target) = mount.and_then(|mount| mount["target"].as_str()) {
                check_replicas(&id, path, target, context).await?;
            }
            guards.insert((id.clone(), path.to_owned()), created_nothing || mount.is_none());
        }
    }
    add_guards(files, &guards);
    Ok(())
}

/// Fails if running replicas have a directory in place of the file. Where that can't be seen, the
/// agent refuses their next start.
async fn check_replicas(
    id: &JobId,
    path: &str,
    target: &str,
    context: &Context,
) -> Result<(), Failure> {
    let query = ListAllocations {
        project: Some(id.project.to_string()),
        job: Some(id.name.to_string()),
        consistency: context.consistency,
        ..ListAllocations::default()
    };
    let mut rows: Vec<AllocationRow> =
        context.client.list(ApiCall::get(["allocations"]).query(&query)).await?;
    rows.retain(|row| row.state == AllocationState::Running);
    rows.sort_by(|one, other| one.node.cmp(&other.node));
    rows.dedup_by(|one, other| one.node == other.node);
    for row in rows {
        let Some((alloc, node)) = row.id.zip(row.node) else { continue };
        if is_directory(alloc, target, context).await {
            return Err(Failure::failed(format!(
                "{path} is a file here, but job {id} has a directory for it on {node}; replace \
                 that by the file and run: orch restart {id}, or for a relative path, add \
                 --send-files; nothing was changed"
            )));
        }
    }
    Ok(())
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
        let found = read(
            given,
            Box::new(LocalFiles::default().in_directory(directory)),
            &ComposeOptions::default(),
        )
        .unwrap();
        let jobs = found.jobs.clone();
        let mut files = [JobFile { name, text: String::new(), format: Format::Json, jobs }];
        let sent =
            |files: &[JobFile]| jobfile::read(&files[0].text, Format::Json).unwrap().remove(0);

        let unguarded = &found.jobs[0];
        add_guards(&mut files, &[((unguarded.id(), format!("{root}/file")), false)].into());
        let job = sent(&files);
        assert!(job.tasks[0].options.mounts["/1"].is_file && job.runs_the_same_as(unguarded));

        guard_new_files(&mut files, Some(&found));
        let job = sent(&files);
        let spec = with_secrets(&job);
        let guarded = ["file", "absolute", "data", "new"].map(|name| {
            let path = format!("{root}/{name}");
            stored_mount(&spec, &path).unwrap()["bind"]["create_host_path"] == path
        });
        assert_eq!(guarded, [true, true, false, false]);
        let task = &job.tasks[0];
        assert!(task.has_local_data_at(&task.volumes[0]));
    }
}
