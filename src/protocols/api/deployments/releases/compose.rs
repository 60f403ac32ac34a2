//! A Compose file in a release, for clients that can't translate it, such as the console.

use crate::control::{Context, Problem};
use crate::images::list::{cluster_facts, state_with_nodes};
use crate::jobfile::compose::pasted::{self, PastedFile};
use crate::jobfile::compose::{ClusterFacts, ComposeFile, is_compose};
use crate::jobs::submit::invalid;
use crate::limits::JOB_FILE_BYTES_MAX;
use crate::model::jobs::job::{JobSpec, VolumeSource};
use crate::model::name::ProjectName;
use crate::model::values::text::decode_lossy;
use crate::view::deployments::release::ReleaseFile;

/// Translates a file; none if it is a job file.
pub(super) async fn read(
    context: &Context,
    file: &ReleaseFile,
) -> Result<Option<PastedFile>, Problem> {
    if file.content_type.is_some() && file.variables.is_none() {
        return Ok(None);
    }
    let bytes = file.text.len() + file.variables.as_ref().map_or(0, String::len);
    if bytes > JOB_FILE_BYTES_MAX {
        return Err(Problem::invalid(format!(
            "the file has {bytes} bytes; the maximum is {JOB_FILE_BYTES_MAX}"
        )));
    }
    let file = file.clone();
    let state = state_with_nodes(context).await?;
    let facts_of = {
        let state = state.clone();
        let is_dev = context.is_dev;
        move |project| Some(cluster_facts(&state, &project, is_dev))
    };
    let translated = context.work.parse(bytes, move || translate(file, facts_of)).await??;
    let Some(mut found) = translated else { return Ok(None) };
    for job in &mut found.application.jobs {
        if let Some(stored) = state.job(&job.id()) {
            keep_guards(job, stored.spec());
        }
    }
    Ok(Some(found))
}

fn translate(
    file: ReleaseFile,
    facts_of: impl FnOnce(ProjectName) -> Option<ClusterFacts>,
) -> Result<Option<PastedFile>, Problem> {
    let ReleaseFile { name, text, variables, .. } = file;
    let text = decode_lossy(text.as_bytes()).into_owned();
    if is_compose(&text) {
        let found = pasted::read(ComposeFile { name, text }, variables, facts_of);
        return found.map(Some).map_err(|problems| invalid("Compose", problems));
    }
    if variables.is_some() {
        return Err(Problem::invalid(
            "variables apply only to a Compose file, which is valid YAML with services; remove them",
        ));
    }
    Ok(None)
}

/// Keeps the host paths that `orch run` has found to be files from becoming directories. They have
/// `bind.file`, or the path itself as `create_host_path`.
fn keep_guards(job: &mut JobSpec, stored: &JobSpec) {
    let stored_options = |source: &VolumeSource| {
        stored.tasks.iter().find_map(|task| {
            let mount = task.volumes.iter().find(|mount| mount.source == *source)?;
            task.options.mounts.get(&mount.target)
        })
    };
    for task in &mut job.tasks {
        for mount in &task.volumes {
            if let VolumeSource::Path(path) = &mount.source
                && let Some(old) = stored_options(&mount.source)
                && let Some(how) = task.options.mounts.get_mut(&mount.target)
                && how.create.is_some()
            {
                how.is_file |= old.is_file;
                if old.create.as_ref() == Some(path) {
                    how.create = Some(path.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guarded_file_stays_so() {
        let text = "name: shop\nservices: { a: { image: x, volumes: ['/a.conf:/1', '/data:/2'] } }";
        let file = ComposeFile { name: "pasted".to_owned(), text: text.to_owned() };
        let mut job = pasted::read(file, None, |_| None).unwrap().application.jobs.remove(0);
        let mut stored = job.clone();
        stored.tasks[0].options.mounts.get_mut("/1").unwrap().create = Some("/a.conf".to_owned());
        stored.tasks[0].options.mounts.get_mut("/2").unwrap().is_file = true;
        assert_ne!(job, stored);
        keep_guards(&mut job, &stored);
        assert_eq!(job, stored);
    }
}
