//! Describes the images of a job, and warns of what they declare.

use crate::model::images::image::ImageConfig;
use crate::model::jobs::allocation::TaskPhase;
use crate::model::jobs::dependency::DependencyCondition;
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec, UpdateOrder};
use crate::model::reason::Reason;
use crate::query::access::values::ReportRedactor;
use crate::query::volumes::writers::overlapping_update;
use crate::state::format::Rule;
use crate::state::{Job, State};
use crate::view::jobs::job::PinnedImage;

/// IDs of local images that are shown for one name.
const IDS_SHOWN: usize = 5;
/// Replicas whose own warnings are shown.
const REPLICAS_SHOWN: usize = 5;

/// The images that the names in a version resolve to.
pub fn pinned(job: &Job, version: u64) -> Vec<PinnedImage> {
    let row = |task: &TaskSpec| {
        let (name, _) = task.image()?;
        let pin = job.pins_of(version)?.get(name)?;
        Some(PinnedImage {
            name: name.to_owned(),
            digest: pin.shared().and_then(|image| image.digest.clone()),
            local_ids: pin.local_ids().take(IDS_SHOWN).cloned().collect(),
            pushed: pin.pushed().map(super::pushed::digests).unwrap_or_default(),
            checked: task.options.image_check.is_some() && pin.config.has_check,
        })
    };
    let mut rows: Vec<_> = job.spec_of(version).tasks.iter().filter_map(row).collect();
    rows.dedup();
    rows
}

/// The warnings for the status of a job.
pub fn warnings(state: &State, job: &Job, redactor: &ReportRedactor) -> Vec<String> {
    let mut warnings = start_warnings(state, job, redactor);
    warnings.extend(unchecked_dependencies(state, job.spec()));
    warnings.extend(super::pushed::outdated_warning(state, job));
    warnings
}

/// Those that are only known once a replica has started: of what its images declare, of images that
/// differ or are missing, and of the anonymous volumes that it lacks.
pub fn start_warnings(state: &State, job: &Job, redactor: &ReportRedactor) -> Vec<String> {
    let spec = job.spec();
    let of_task =
        |task: &TaskSpec| Some(of_config(state, spec, task, &job.pin(task.image()?.0)?.config));
    let mut warnings: Vec<_> = spec.tasks.iter().filter_map(of_task).flatten().collect();
    warnings.extend(crate::query::images::differences::warnings(state, job));
    warnings.extend(job.volumes_left_on.iter().map(|left| {
        // Records from before format 5 have both nodes as they were before a return.
        let id = spec.id();
        let outdated = job.volume_nodes.iter().find(|(index, _)| {
            state.returned_replica(&id, **index).is_some_and(|alloc| alloc.node == *left)
        });
        let node = outdated.map_or(left, |(_, node)| node);
        format!(
            "a replica had to leave {node} and runs without what it wrote to its anonymous volumes \
             there, which stays on {node}; see: orch help volumes"
        )
    }));
    if spec.is_compose() || !job.volume_nodes.is_empty() {
        // A message without a kind of a replica that runs and is ready is a warning of its agent.
        let id = spec.id();
        let ready = state.live_of(&id).filter(|alloc| {
            alloc.available() && alloc.tasks.values().all(|task| task.phase != TaskPhase::Ended)
        });
        let warned = ready.filter_map(|alloc| match &*alloc.message {
            Reason::Text(text) if !text.is_empty() => {
                let text = redactor.shown(&alloc.job, text);
                Some(format!("{}.{}: {text}", alloc.job, alloc.index))
            }
            _ => None,
        });
        warnings.extend(warned.take(REPLICAS_SHOWN));
    }
    warnings
}

/// The warnings for a task whose image declares this.
pub fn of_config(
    state: &State,
    spec: &JobSpec,
    task: &TaskSpec,
    config: &ImageConfig,
) -> Vec<String> {
    let name = task.image().map_or("", |(name, _)| name);
    let mut warnings = Vec::new();
    if !task.is_compose() {
        let is_kept = spec.passes_on_anonymous() && state.has(Rule::DataStamps);
        let lost =
            task.unmounted(&config.volumes).filter(|path| !is_kept || !task.keeps_anonymous(path));
        warnings.extend(lost.map(|path| {
            format!(
                "image {name} declares a volume at {path}, which is not kept when a replica is \
                 replaced; to keep it, add it under volumes with a name: \"NAME:{path}\""
            )
        }));
        if task.options.image_check.is_some() && !config.has_check {
            warnings.push(format!("image {name} has no HEALTHCHECK, so that nothing is checked"));
        }
    } else if matches!(spec.kind, JobKind::Service { .. })
        && spec.order() == UpdateOrder::StartFirst
        && !spec.overlaps_without_data()
        // The warning about a named volume has the same remedy, and knows the order that holds.
        && overlapping_update(state, spec).is_none()
    {
        warnings.extend(task.anonymous_volumes(&config.volumes).map(|path| {
            format!(
                "with order: start-first, two containers use the volume at {path} during an update; \
                 for a database, use stop-first"
            )
        }));
    }
    warnings
}

fn unchecked_dependencies(state: &State, spec: &JobSpec) -> Vec<String> {
    let is_unchecked = |job: &Job| {
        job.spec().tasks.iter().all(|task| task.healthcheck.is_none() && task.readiness.is_none())
            && matches!(&pinned(job, job.current().version)[..], [only] if !only.checked)
    };
    let needed = spec.depends_on.iter().filter(|needed| {
        spec.is_compose()
            && needed.until == DependencyCondition::Healthy
            && needed.job.project == spec.project
            && state.job(&needed.job).is_some_and(|job| is_unchecked(job))
    });
    let warning = |name| {
        format!("{name} has no health check, so that service_healthy only waits for its start")
    };
    needed.map(|needed| warning(&needed.job.name)).collect()
}
