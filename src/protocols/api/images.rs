//! Resolves the image names of submitted jobs: to pushed images, or else by querying nodes. `list` and
//! `push` have the routes of pushed images.
//!
//! May use `transport`, `sessions` and `configuration`.

pub(crate) mod list;
pub(crate) mod push;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::{Instant, timeout_at};

use super::view::jobs::job::FieldChange;
use crate::control::admission::workflow_image_warnings;
use crate::control::{Context, Problem};
use crate::limits::{IMAGE_QUERY_NODES_MAX, IMAGE_QUERY_TIMEOUT_MS};
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::images::image::{
    ImageLookup, ImageQuery, ImageRef, ImageUpdate, ResolveOptions, names_registry, normalized,
};
use crate::model::images::pushed::PushedImage;
use crate::model::jobs::job::{JobSpec, PullPolicy, TaskRuntime, TaskSpec};
use crate::model::name::{AllocId, NodeName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::projects::policy;
use crate::query::deployments::members::short_pin;
use crate::query::images::image::of_config;
use crate::query::images::pushed::{first_use_warnings, reverted_push};
use crate::server::look_up_image;
use crate::state::format::Rule;
use crate::state::images::ImagePin;
use crate::state::{Job, State};

/// Number of concurrent queries per request.
const CONCURRENT_QUERIES: usize = 32;
/// Timeout for the queries that only lead to warnings.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(2);

/// The resolved images of one job.
#[derive(Debug, Clone, Default)]
pub(super) struct ImageChanges {
    update: ImageUpdate,
    /// The names that resolve to a different image.
    pub(super) changes: Vec<FieldChange>,
    pub(super) warnings: Vec<String>,
}

impl ImageChanges {
    /// The job as it is submitted.
    pub(super) fn applied_to(&self, spec: JobSpec) -> JobSpec {
        JobSpec { image_update: self.effective().map(Into::into), ..spec }
    }

    /// The update, unless it has no effect.
    pub(super) fn effective(&self) -> Option<ImageUpdate> {
        (self.update != ImageUpdate::default()).then(|| self.update.clone())
    }

    /// Pins those of the `names` of a job that are pushed, to the images of `exact` if that has them.
    fn add_pushed(
        &mut self,
        state: &State,
        spec: &JobSpec,
        names: BTreeSet<&str>,
        exact: &BTreeMap<&str, &PushedImage>,
    ) {
        let job = state.job(&spec.id());
        let running = job.filter(|job| job.active()).map(|job| policy::images(job.spec()));
        for name in names {
            let pin = job.and_then(|job| job.pin(name));
            let before = pin.and_then(ImagePin::pushed);
            let asks_registry = self.update.pull && names_registry(name);
            let named =
                if asks_registry { None } else { state.pushed_images().named(&spec.project, name) };
            if let Some((job, named)) = job.zip(named)
                && !exact.contains_key(name)
                && let Some(what) = reverted_push(job, name, named)
            {
                self.warnings.push(format!("job {}: {what}, and is deployed again", spec.id()));
            }
            let after = match exact.get(name).copied().or(named) {
                Some(image) => {
                    self.update.pushed.push((name.to_owned(), image.clone()));
                    (before != Some(image)).then(|| format!("{} (pushed)", image.short()))
                }
                None => (asks_registry && before.is_some()).then(|| "its registry's".to_owned()),
            };
            if after.is_some() {
                self.update.replace |= running.as_ref().is_some_and(|names| names.contains(name));
                let field = format!("image {name}");
                self.changes.push(FieldChange {
                    field,
                    before: pin.and_then(short_pin).map(Into::into),
                    after: after.map(Into::into),
                });
            }
        }
    }

    fn add(&mut self, query: &NodeQuery, lookup: ImageLookup) {
        let name = query.name();
        let now = match &lookup {
            ImageLookup::Unknown => return,
            ImageLookup::Local(image) => &image.reference,
            ImageLookup::Remote(reference) => reference,
        };
        if query.pinned.as_ref().is_some_and(|pinned| pinned.is_same(now)) {
            return;
        }
        self.update.replace = true;
        let field = format!("image {name}");
        if self.changes.iter().all(|change| change.field != field) {
            let before = query.pinned.as_ref().map_or("unknown", ImageRef::short);
            self.changes.push(FieldChange {
                field,
                before: Some(before.into()),
                after: Some(now.short().into()),
            });
        }
        if let ImageLookup::Local(mut image) = lookup
            && image.reference.is_valid()
        {
            // Pins don't have it.
            image.content = None;
            self.update.found.push((name.to_owned(), query.node.clone(), image.bounded()));
        }
    }
}

fn image_names(spec: &JobSpec) -> BTreeSet<&str> {
    spec.tasks.iter().filter_map(|task| Some(task.image()?.0)).collect()
}

/// The names whose pushed images the version of a workflow pins: those that it pins already, and in
/// a release all that its steps can't have built. `jobs` are those of its release.
fn workflow_names<'s>(
    state: &State,
    spec: &'s JobSpec,
    jobs: &[JobSpec],
    exact: &BTreeMap<&str, &PushedImage>,
) -> BTreeSet<&'s str> {
    if !state.has(Rule::WholeReleases) {
        return BTreeSet::new();
    }
    let job = state.job(&spec.id());
    let is_plain = spec.workflow.as_ref().is_some_and(|workflow| workflow.plain);
    let is_pinned = |name: &&str| {
        job.and_then(|job| job.pin(name)?.pushed()).is_some()
            || exact.contains_key(name)
            || (is_plain && (jobs.len() > 1 || spec.all_tasks().any(TaskSpec::is_compose)))
            || jobs
                .iter()
                .any(|other| other.project == spec.project && image_names(other).contains(name))
    };
    spec.pinnable_images().filter(is_pinned).collect()
}

/// The images of `pushed` that are meant for a job, by its names: not those that only the project
/// of another job has. One that none has stays, so that apply refuses it.
fn exact_images<'a>(
    state: &State,
    spec: &'a JobSpec,
    jobs: &[JobSpec],
    pushed: &'a BTreeMap<String, PushedImage>,
) -> BTreeMap<&'a str, &'a PushedImage> {
    let mut exact = BTreeMap::new();
    for name in policy::images(spec) {
        let Some(image) = pushed.get(&normalized(name)) else { continue };
        let has_image = |job: &JobSpec| state.pushed_images().has(&job.project, image);
        if has_image(spec) || !jobs.iter().any(has_image) {
            exact.insert(name, image);
        }
    }
    exact
}

/// Whether a push that `state` lacks could leave a job with an earlier image. If the job is new or
/// changes its names, and none of them is known to be pushed, apply pins them by itself.
pub(super) fn depends_on_pushes(state: &State, spec: &JobSpec) -> bool {
    let names = image_names(spec);
    let active = state.job(&spec.id()).filter(|job| job.active());
    names.iter().any(|name| state.pushed_images().named(&spec.project, name).is_some())
        || (!names.is_empty() && active.is_some_and(|job| image_names(job.spec()) == names))
}

/// Podman, whose versions are below all of Docker's, can only ask a registry by pulling the image.
pub(super) fn can_ask_registry(node: &Node) -> bool {
    let version = node.attributes.get("docker.version");
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    major.is_some_and(|major| major >= 17)
}

/// A query to one node about one task.
struct NodeQuery {
    /// The index of the job in its file.
    job: usize,
    node: NodeName,
    /// The allocation whose secrets have the credentials.
    alloc: Option<AllocId>,
    query: ImageQuery,
    /// The image that the job runs on that node; none if it is unknown.
    pinned: Option<ImageRef>,
}

impl NodeQuery {
    /// A query without credentials, which contacts no registry.
    fn new(job: usize, node: &NodeName, task: &TaskSpec) -> Self {
        let (image, pull) = task.image().unwrap_or_default();
        let runtime = TaskRuntime::Docker { image: image.to_owned(), pull, registry: None };
        let query = ImageQuery {
            task: TaskSpec::new(task.name.clone(), runtime),
            options: None,
            is_dry_run: false,
        };
        Self { job, node: node.clone(), alloc: None, query, pinned: None }
    }

    fn name(&self) -> &str {
        self.query.task.image().map_or("", |(name, _)| name)
    }

    async fn send(&self, context: &Context) -> Result<ImageLookup, String> {
        look_up_image(context, &self.node, self.alloc, &self.query)
            .await
            .map_err(|error| error.to_string())
    }
}

async fn send_all(
    context: &Context,
    queries: Vec<NodeQuery>,
    timeout: Duration,
) -> Vec<(NodeQuery, Result<ImageLookup, String>)> {
    let deadline = Instant::now() + timeout;
    let send = |query: NodeQuery| async move {
        let answer = if Instant::now() < deadline {
            timeout_at(deadline, query.send(context)).await.ok()
        } else {
            None
        };
        (query, answer.unwrap_or_else(|| Err("timed out".to_owned())))
    };
    futures::stream::iter(queries).map(send).buffered(CONCURRENT_QUERIES).collect().await
}

/// Finds the changed images of pushed names and Compose services, and with `pull` those of all jobs.
///
/// # Errors
/// With `pull`, if a node or registry does not answer. A dry run, which pulls nothing, only warns
/// if the node has no other way to ask.
pub(super) async fn changes(
    context: &Context,
    state: &State,
    jobs: &[JobSpec],
    pull: bool,
    pushed: &BTreeMap<String, PushedImage>,
    is_dry_run: bool,
) -> Result<Vec<ImageChanges>, Problem> {
    let mut all = vec![ImageChanges::default(); jobs.len()];
    let mut queries = Vec::new();
    for (index, (spec, found)) in jobs.iter().zip(&mut all).enumerate() {
        let exact = exact_images(state, spec, jobs, pushed);
        let mut names = image_names(spec);
        found.update.pull = pull && !names.is_empty();
        if spec.workflow.is_some() {
            names = workflow_names(state, spec, jobs, &exact);
            let job = state.job(&spec.id()).filter(|job| job.active());
            let has_pin = |name| job.and_then(|job| job.pin(name)?.shared()).is_some();
            // Its next run asks the registry.
            found.update.replace = pull && spec.pinnable_images().any(has_pin);
            found.update.pull = pull && (found.update.replace || !names.is_empty());
            if pull && !found.update.pull {
                let remedy =
                    "each run resolves its names again, and pulls with pull_policy: always";
                found.warnings.push(format!("--pull has no effect on {}: {remedy}", spec.id()));
            }
        }
        found.add_pushed(state, spec, names, &exact);
        // Any other version resolves its names when it starts.
        let job = state.job(&spec.id()).filter(|job| job.active() && (pull || spec.is_compose()));
        if let Some(job) = job {
            queries.extend(queries_for(state, job, (index, spec), found));
        }
        found.warnings.extend(first_use_warnings(state, spec, &|name| {
            exact.contains_key(name) || (pull && spec.workflow.is_none() && names_registry(name))
        }));
        found.warnings.extend(workflow_image_warnings(context, state, spec).await);
    }
    for query in &mut queries {
        query.query.is_dry_run = is_dry_run;
    }
    let timeout = Duration::from_millis(IMAGE_QUERY_TIMEOUT_MS);
    for (query, answer) in send_all(context, queries, timeout).await {
        let found = &mut all[query.job];
        let id = jobs[query.job].id();
        match answer {
            Ok(lookup) => found.add(&query, lookup),
            Err(why) => {
                let name = query.name();
                let node = &query.node;
                let what = format!(
                    "job {id}: can't check on {node} whether image {name} has changed: {why}"
                );
                let needs_pull = state.node(node).is_some_and(|node| !can_ask_registry(node));
                if pull && !(is_dry_run && needs_pull) {
                    return Err(Problem::invalid(format!("{what}; nothing was changed")));
                }
                found.warnings.push(format!("{what}; if it has: orch restart {id}"));
            }
        }
    }
    Ok(all)
}

/// The queries to the nodes of a job's replicas, or of its last one.
fn queries_for(
    state: &State,
    job: &Job,
    (index, spec): (usize, &JobSpec),
    found: &mut ImageChanges,
) -> Vec<NodeQuery> {
    let id = spec.id();
    let mut nodes = BTreeMap::new();
    for alloc in state.live_of(&id).chain(state.newest_of(&id).take(1)) {
        let is_ready = state.node(&alloc.node).is_some_and(|node| node.state == NodeState::Ready);
        if is_ready && nodes.len() < IMAGE_QUERY_NODES_MAX {
            nodes.entry(&alloc.node).or_insert(alloc);
        }
    }
    let has_failed = state
        .latest_deployment(job)
        .is_some_and(|latest| latest.status == DeploymentStatus::Failed);
    let mut queries = Vec::new();
    for task in &spec.tasks {
        let Some((name, policy)) = task.image().filter(|(name, _)| !name.contains('@')) else {
            continue;
        };
        let is_same = |own: &TaskSpec| {
            own.runtime == task.runtime && own.options.secrets == task.options.secrets
        };
        let is_pushed = found.update.pushed.iter().any(|(pushed, _)| pushed == name);
        if is_pushed || !job.spec().tasks.iter().any(is_same) {
            continue;
        }
        let pin = job.pin(name);
        // The registry has the same answer for all.
        let asks_registry = pin.is_some_and(|pin| pin.local_ids().next().is_none())
            && (found.update.pull || policy == PullPolicy::Always);
        for (node, alloc) in nodes.iter().take(if asks_registry { 1 } else { nodes.len() }) {
            let pinned = pin.and_then(|pin| pin.for_node(node));
            let has_started = alloc.began_at.is_some() && job.runs_current(alloc.version);
            // It has yet to resolve the name, unless it has failed for lack of the image.
            if pinned.is_none() && !has_started && !has_failed {
                continue;
            }
            let mut query =
                NodeQuery { alloc: Some(alloc.id), pinned, ..NodeQuery::new(index, node, task) };
            let previous = pin.and_then(|pin| pin.resolved_elsewhere(node)).cloned();
            query.query.options =
                Some(ResolveOptions { pull: found.update.pull, previous, preferred: None });
            query.query.task.runtime = task.runtime.clone();
            query.query.task.options.secrets.registry.clone_from(&task.options.secrets.registry);
            queries.push(query);
        }
    }
    queries
}

/// For each job, the warnings about what its images declare. An image that the job has not run yet
/// is looked for on the given node; none is pulled for that.
pub(super) async fn warnings(
    context: &Context,
    state: &State,
    jobs: &[(&JobSpec, Option<NodeName>)],
) -> Vec<Vec<String>> {
    let mut all = vec![Vec::new(); jobs.len()];
    let mut queries = Vec::new();
    for (index, (spec, node)) in jobs.iter().enumerate() {
        let job = state.job(&spec.id());
        for task in &spec.tasks {
            let Some((name, _)) = task.image() else { continue };
            let pushed = state.pushed_images().project(&spec.project).and_then(|images| {
                let config = images.name(name)?.image.0.values().next()?;
                Some(&images.images.get(config)?.manifest.declared)
            });
            match pushed.or_else(|| Some(&job?.last_pin(name)?.config)) {
                Some(config) => all[index].extend(of_config(state, spec, task, config)),
                None => queries.extend(node.iter().map(|node| NodeQuery::new(index, node, task))),
            }
        }
    }
    for (query, answer) in send_all(context, queries, WARNINGS_TIMEOUT).await {
        let spec = jobs[query.job].0;
        let task = spec.tasks.iter().find(|task| task.name == query.query.task.name);
        if let (Some(task), Ok(ImageLookup::Local(image))) = (task, answer) {
            all[query.job].extend(of_config(state, spec, task, &image.config));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::jobfile::{Format, read};
    use crate::state::{Command, Stamp};

    #[test]
    fn only_a_job_that_keeps_its_image_names_needs_the_newest_pushes() {
        let spec = |text: &str| read(text, Format::Yaml).unwrap().remove(0);
        let known = Arc::new(spec("{ job: web, image: 'a:1', replicas: 1 }"));
        let command = Command::SubmitJob { spec: known, if_version: None };
        let mut state = State::newest();
        state.apply(Stamp::default(), &command.into()).reply.unwrap();
        for (text, expected) in [
            ("{ job: web, image: 'a:1', replicas: 2 }", true),
            ("{ job: web, image: 'a:2', replicas: 1 }", false),
            ("{ job: new, image: 'a:1', replicas: 1 }", false),
        ] {
            assert_eq!(depends_on_pushes(&state, &spec(text)), expected, "{text}");
        }
    }
}
