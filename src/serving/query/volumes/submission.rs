//! Warnings at submission about data that will not be where it seems to be.

use std::path::Path;

use super::losses::{self, TWO_APPLICATIONS, is_respelled};
use super::writers::overlapping_update;
use super::{constraints, held, records};
use crate::model::jobs::job::{JobSpec, VolumeSource};
use crate::model::runs::workflow::StepAction;
use crate::model::volumes::directory::SEND_FILES_LABEL;
use crate::state::State;

/// Number of warnings for a job.
const WARNINGS_SHOWN: usize = 10;

/// The warnings at the submission of a job, together with the other jobs of its `file`.
pub fn warnings(state: &State, spec: &JobSpec, file: &[JobSpec]) -> Vec<String> {
    // The refusal for the data of a respelled volume has the same remedy.
    let is_refused = !state.data_left_by(spec).is_empty();
    let respelled = if is_refused { None } else { respelled_volume(state, spec) };
    let others = respelled.into_iter().chain(artifacts_in_memory(spec));
    let others = others.chain(state.older_volume(spec).map(|older| older.refusal()));
    let others = others.chain(held::read_only_warnings(state, spec));
    let others = others.chain(losses::unconfirmed_warning(state, spec));
    let others = others.chain(losses::unlisted_nodes(state, spec));
    let others = others.chain(losses::unused_in_project(state, spec, file));
    let others = others.chain(constraints::warnings(state, spec, file));
    let others = others.chain(records::warnings(state, spec));
    let others = others.chain(refused_relative_path(state, spec));
    others.take(WARNINGS_SHOWN).map(|text| format!("job {}: {text}", spec.id())).collect()
}

/// The warnings for a restart or a rollback, which deploy a stored version again.
pub fn of_redeployment(state: &State, spec: &JobSpec) -> Vec<String> {
    let mut all = losses::of_version(state, spec);
    all.extend(overlapping_update(state, spec));
    all
}

/// The warning about a respelled volume of which no data is recorded.
fn respelled_volume(state: &State, spec: &JobSpec) -> Option<String> {
    if !spec.is_compose() {
        return None;
    }
    let stored = state.job(&spec.id())?.spec();
    let mut dropped =
        stored.named_volumes().filter(|old| spec.named_volumes().all(|new| new != *old));
    dropped.find_map(|old| {
        let is_new = |new: &&str| stored.named_volumes().all(|known| known != *new);
        let new = spec.named_volumes().filter(is_new).find(|new| is_respelled(old, new))?;
        Some(format!("volume {new} replaces {old}, which keeps the data; {TWO_APPLICATIONS}"))
    })
}

/// Names `--send-files` if no node allows a path that a Compose file may have as a relative one.
fn refused_relative_path(state: &State, spec: &JobSpec) -> Option<String> {
    if !spec.is_compose() || spec.labels.contains_key(SEND_FILES_LABEL) || state.node_count() == 0 {
        return None;
    }
    let task = spec.tasks.first()?;
    task.volumes.iter().find_map(|mount| {
        let VolumeSource::Path(path) = &mount.source else { return None };
        // Absolute paths are created below the root, unless they are files.
        let below = task.options.mounts.get(&mount.target)?.create.as_deref()?;
        let mut roots = state.nodes().flat_map(|node| &node.volume_roots);
        if below == "/" || roots.any(|root| Path::new(path).starts_with(root)) {
            return None;
        }
        Some(format!(
            "no node allows {path}; if the Compose file has it as a relative path, add --send-files"
        ))
    })
}

/// What is in memory is gone when a step's container has ended, before its artifacts are read.
fn artifacts_in_memory(spec: &JobSpec) -> Vec<String> {
    let mut found = Vec::new();
    for step in spec.workflow.iter().flat_map(|workflow| &workflow.steps) {
        let StepAction::Task(task) = &step.action else { continue };
        let Some(own) = task.spec.tasks.first() else { continue };
        let dir = Path::new(own.working_dir.as_deref().unwrap_or("/"));
        let in_memory = own.volumes.iter().filter(|mount| mount.source == VolumeSource::Tmpfs);
        for target in in_memory.map(|mount| &mount.target) {
            let overlaps = |artifact: &&String| {
                let plain = artifact.split('/').take_while(|part| !part.contains(['*', '?', '[']));
                let base = plain.fold(dir.to_owned(), |path, part| path.join(part));
                base.starts_with(target)
                    || (Path::new(target).starts_with(&base) && base != Path::new("/"))
            };
            found.extend(task.artifacts.iter().find(overlaps).map(|artifact| {
                format!(
                    "step {}: the files of artifact {artifact} in the tmpfs {target} are not kept; use a \
                     volume there",
                    step.name
                )
            }));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};
    use crate::state::{Command, Stamp};

    fn job(keys: &str) -> JobSpec {
        read(&format!("{{ job: a, {keys} }}"), Format::Yaml).unwrap().remove(0)
    }

    #[test]
    fn artifacts_in_a_tmpfs_get_a_warning() {
        for (keys, count) in [
            ("working_dir: /w, tmpfs: /w/out, artifacts: out/", 1),
            ("working_dir: /w, tmpfs: /w/t/m, artifacts: 't/**'", 1),
            ("tmpfs: /out, artifacts: 'out/*.xml'", 1),
            ("tmpfs: /tmp, artifacts: ['**/*.xml', out]", 0),
        ] {
            let spec = job(&format!("steps: {{ it: {{ image: x, {keys} }} }}"));
            assert_eq!(warnings(&State::newest(), &spec, &[]).len(), count, "{keys}");
        }
    }

    #[test]
    fn a_volume_of_another_spelling_of_the_project_gets_a_warning() {
        let with = |volume| {
            job(&format!("image: x, legacy_environment: compose, volumes: ['{volume}:/d']"))
        };
        let mut state = State::newest();
        let submit = Command::SubmitJob { spec: with("a_b_data").into(), if_version: None };
        state
            .apply_to_completion(Stamp { index: 1, ..state.stamp() }, &submit.into())
            .reply
            .unwrap();
        let counts = ["a-b_data", "a_b_data", "other"]
            .map(|volume| warnings(&state, &with(volume), &[]).len());
        assert_eq!(counts, [1, 0, 0]);
    }
}
