//! The host paths of a Compose application, which are those of the node.
//!
//! A file of this machine must not be a directory there, so its mount is guarded. From format 5 on,
//! `bind.file` does that, and restarts nothing. In any format, the `create_host_path` of a mount can
//! be the path itself, so that nothing is created; that restarts the job, and so waits for a version
//! that replaces the replicas anyway, or adds a node. Unlike a mount without that key, a writable one
//! still keeps its replica on its node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use super::send::is_later_server;
use super::{keeps_replicas, plan_of, spec_of};
use crate::client::ApiCall;
use crate::context::Context;
use crate::failure::Failure;
use crate::jobfile::compose::Application;
use crate::jobfile::writer::with_secrets;
use crate::jobs::job_file::JobFile;
use crate::jobs::release::submit::{PushedDigests, Submission};
use crate::model::job::{JobSpec, VolumeSource};
use crate::model::name::JobId;
use crate::observe::cp::is_directory;
use crate::observe::status::exists;
use crate::output::format::printable;
use crate::output::{note, warn};
use crate::target::ProjectFlag;
use crate::view::allocation::{AllocationRow, AllocationState};
use crate::view::plan::JobPlan;
use crate::view::query::ListAllocations;

/// How the mount of a file is guarded.
struct FileGuard {
    /// With `bind.file`.
    is_file: bool,
    /// With the path as `create_host_path`.
    creates_nothing: bool,
}

/// By job and host path.
type FileGuards = BTreeMap<(JobId, String), FileGuard>;

/// A file of this machine that a job mounts from its node.
pub(crate) struct FileMount {
    job: JobId,
    path: String,
    target: String,
}

/// The host paths that a node would create, and that are no directory on this machine, with their
/// targets.
fn candidates(job: &JobSpec) -> Vec<(&str, &str)> {
    let mut paths = Vec::new();
    for task in &job.tasks {
        for mount in task.volumes.iter().filter(|mount| !mount.is_public()) {
            let how = task.options.mounts.get(&mount.target);
            if let VolumeSource::Path(path) = &mount.source
                && let Some(below) = how.and_then(|how| how.create.as_deref())
                && Path::new(path).starts_with(below)
                && !Path::new(path).is_dir()
            {
                paths.push((path.as_str(), mount.target.as_str()));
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
                        && let Some(guard) = guards.get(&(id.clone(), path.clone()))
                        && let Some(how) = task.options.mounts.get_mut(&mount.target)
                    {
                        how.is_file |= guard.is_file;
                        if guard.creates_nothing && how.create.is_some() {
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

/// Guards the files for an empty cluster of any release.
pub(crate) fn guard_new_files(files: &mut [JobFile], application: Option<&Application>) {
    let mut guards = FileGuards::new();
    for job in application.iter().flat_map(|application| &application.jobs) {
        for (path, _) in candidates(job).into_iter().filter(|(path, _)| Path::new(path).exists()) {
            let guard = FileGuard { is_file: false, creates_nothing: true };
            guards.insert((job.id(), path.to_owned()), guard);
        }
    }
    add_guards(files, &guards);
}

/// Guards the files. A stored job keeps its guards on a machine that lacks a file. Returns the mounts
/// that an agent may not check.
pub(crate) async fn guard_files(
    files: &mut [JobFile],
    application: Option<&Application>,
    project: &ProjectFlag,
    context: &Context,
) -> Result<Vec<FileMount>, Failure> {
    let Some(application) = application else { return Ok(Vec::new()) };
    let mut guards = FileGuards::new();
    let mut unchecked = Vec::new();
    let mut unguarded = Vec::new();
    for job in &application.jobs {
        let paths = candidates(job);
        if paths.is_empty() {
            continue;
        }
        let id = job.id();
        let stored =
            if exists(&id, context).await? { spec_of(&id, context).await? } else { Value::Null };
        for (path, target) in paths {
            let mount = stored_mount(&stored, path);
            let was_file = mount.is_some_and(|mount| mount["bind"]["file"] == true);
            let created_nothing =
                mount.is_some_and(|mount| mount["bind"]["create_host_path"] == path);
            if !was_file && !created_nothing && !Path::new(path).exists() {
                continue;
            }
            let file = |target: &str| FileMount {
                job: id.clone(),
                path: path.to_owned(),
                target: target.to_owned(),
            };
            let creates_nothing = created_nothing || mount.is_none();
            if !was_file {
                if let Some(old) = mount.and_then(|mount| mount["target"].as_str()) {
                    let nodes = file(old).check_replicas("nothing was changed", context).await?;
                    if !creates_nothing {
                        unguarded.push((file(target), nodes));
                    }
                }
                unchecked.push(file(target));
            }
            let guard = FileGuard { is_file: true, creates_nothing };
            guards.insert((id.clone(), path.to_owned()), guard);
        }
    }
    if !guards.is_empty() && !is_later_server(application, context).await? {
        guards.values_mut().for_each(|guard| guard.is_file = false);
    }
    add_guards(files, &guards);
    if !unguarded.is_empty() {
        guard_stored_mounts(files, unguarded, project, context).await?;
    }
    Ok(unchecked)
}

/// Guards the mounts of stored jobs in a cluster that drops `bind.file`. Each comes with the nodes on
/// which its job runs.
async fn guard_stored_mounts(
    files: &mut [JobFile],
    mounts: Vec<(FileMount, BTreeSet<String>)>,
    project: &ProjectFlag,
    context: &Context,
) -> Result<(), Failure> {
    let submission = Submission {
        files: &*files,
        project,
        removes: &[],
        atomic: false,
        pull: false,
        if_version: None,
        pushed: &PushedDigests::new(),
    };
    let plans = match submission.plan(context).await {
        Ok(plan) => plan.jobs,
        Err(failure) if failure.retryable => return Err(failure),
        // Only a push can make the jobs acceptable, and a cluster that takes one keeps `bind.file`.
        Err(_) => return Ok(()),
    };
    let mut guards = FileGuards::new();
    for (FileMount { job: id, path, .. }, nodes) in mounts {
        let Some(plan) = plan_of(&plans, &id).filter(|plan| !adds_file_key(plan)) else { continue };
        if keeps_replicas(plan) {
            let what = format!(
                "job {id}: {path} is a file here, but a node that lacks it would create a directory"
            );
            if !adds_node(plan, &nodes) {
                warn(&printable(&format!(
                    "{what}; to prevent that, upgrade all servers and run the file again, or run it \
                     after: orch stop {id}"
                )));
                continue;
            }
            note(&printable(&format!("{what}; to prevent that, all replicas are replaced")));
        }
        guards.insert((id, path), FileGuard { is_file: false, creates_nothing: true });
    }
    add_guards(files, &guards);
    Ok(())
}

/// Whether a changed job gets a replica on another node than these.
fn adds_node(plan: &JobPlan, nodes: &BTreeSet<String>) -> bool {
    plan.action != "none" && plan.placements.iter().any(|one| !nodes.contains(&one.node))
}

fn adds_file_key(plan: &JobPlan) -> bool {
    let lists = plan.changes.iter().filter_map(|change| change.after.as_ref()?.as_array());
    lists.flatten().any(|mount| mount["bind"]["file"] == true)
}

impl FileMount {
    /// Fails if running replicas have a directory in place of the file. Where that can't be seen, the
    /// agent refuses their next start. Returns their nodes.
    pub(crate) async fn check_replicas(
        &self,
        result: &str,
        context: &Context,
    ) -> Result<BTreeSet<String>, Failure> {
        let Self { job: id, path, target } = self;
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
        let mut nodes = BTreeSet::new();
        for row in rows {
            let Some((alloc, node)) = row.id.zip(row.node) else { continue };
            if is_directory(alloc, target, context).await {
                return Err(Failure::failed(format!(
                    "{path} is a file here, but job {id} has a directory for it on {node}; replace \
                     that by the file and run: orch restart {id}, or for a relative path, add \
                     --send-files; {result}"
                )));
            }
            nodes.insert(node);
        }
        Ok(nodes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::jobfile::compose::{ComposeFile, ComposeOptions, read};
    use crate::jobfile::{self, Format};
    use crate::jobs::job_file::LocalFiles;

    #[test]
    fn a_plan_shows_whether_a_stored_mount_can_stay_as_it_is() {
        let plan = |keys: Value| {
            let mut plan = json!({
                "project": "shop", "job": "a", "type": "service", "action": "none", "version_now": 1,
                "version_then": 1, "in_place": false, "changes": [], "placements": [], "stops": [],
                "warnings": [],
            });
            plan.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
            serde_json::from_value::<JobPlan>(plan).unwrap()
        };
        let nodes = BTreeSet::from(["n1".to_owned()]);
        for (action, node, expected) in
            [("update", "n2", true), ("update", "n1", false), ("none", "n2", false)]
        {
            let placements = json!([{ "job": "a", "index": 1, "node": node, "ports": {} }]);
            let scaled = plan(json!({ "action": action, "placements": placements }));
            assert_eq!(adds_node(&scaled, &nodes), expected, "{action} on {node}");
        }
        for is_file in [false, true] {
            let after = json!(["data:/d", { "source": "/a", "bind": { "file": is_file } }]);
            let changed = plan(json!({ "changes": [{ "field": "volumes", "after": after }] }));
            assert_eq!(adds_file_key(&changed), is_file);
        }
    }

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
        let mut files = [JobFile { name, text: String::new(), format: Format::Json, jobs }];
        let sent =
            |files: &[JobFile]| jobfile::read(&files[0].text, Format::Json).unwrap().remove(0);

        let unguarded = &found.jobs[0];
        let guard = FileGuard { is_file: true, creates_nothing: false };
        add_guards(&mut files, &[((unguarded.id(), format!("{root}/file")), guard)].into());
        let job = sent(&files);
        assert!(job.needs_format_5() && job.runs_the_same_as(unguarded));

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
