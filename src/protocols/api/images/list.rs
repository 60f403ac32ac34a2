//! `GET /v1/images` and `GET /v1/images/targets`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};

use crate::configuration::value_changes::may_read;
use crate::control::admission::{pushed_images_refusal, sends_files_in};
use crate::control::{Caller, Context, Problem, blocking, project};
use crate::http::extract::{ListScope, Params};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::jobfile::compose::ClusterFacts;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::images::image::short;
use crate::model::images::pushed::BlobDigest;
use crate::model::name::ProjectName;
use crate::model::projects::policy;
use crate::query::images::pushed::{self, ImageKey};
use crate::server::ImageCopies;
use crate::state::State as ClusterState;
use crate::transport::page;
use crate::view::Page;
use crate::view::images::{ImageTargets, ImageView};
use crate::view::query::{ListJobs, ProjectWrite};

pub(crate) const ROUTES: &[Route] =
    &[route!(list_images, Read, Images, List), route!(read_image_targets, Token)];

/// How long a request waits for the node of an `orch dev` that has just started.
const DEV_NODE_WAIT: Duration = Duration::from_secs(10);

/// Pushed images, by project and name, with one row for each platform.
#[utoipa::path(
    get, path = "/v1/images", tag = "images", params(ListJobs),
    responses((status = 200, body = Page<ImageView>)),
)]
pub(super) async fn list_images(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListJobs>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Page<ImageView>>, ProblemResponse> {
    let ask: page::PageRequest<ImageKey> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    let state = view.state.clone();
    let keys = blocking(&context, move || {
        let keys = state
            .pushed_images()
            .projects()
            .filter(|(project, _)| listed.includes(project))
            .flat_map(|(project, images)| pushed::keys(project, images))
            .filter(|key| ask.after.as_ref().is_none_or(|after| key > after));
        page::page(ask.limit, keys.map(|key| (key.clone(), key)))
    })
    .await?;
    let projects = BTreeSet::from_iter(keys.items.iter().map(|key| key.project.clone()));
    let mut copies = Vec::new();
    for project in projects {
        let found = copies_in(&context, &project).await;
        copies.push((project, found));
    }
    Ok(blocking(&context, move || {
        let rows = copies.iter().flat_map(|(project, copies)| {
            pushed::rows(&view.state, project, &keys.items, copies, &|job| may_read(&caller, job))
        });
        let items = rows.collect();
        Indexed(view.applied_index, Page { items, next_cursor: keys.next_cursor })
    })
    .await?)
}

async fn copies_in(context: &Context, project: &ProjectName) -> BTreeMap<BlobDigest, ImageCopies> {
    match &context.files {
        Some(files) => files.image_copies(project).await,
        None => BTreeMap::new(),
    }
}

/// What the nodes offer to a Compose application, and what the project has of it already. Needs
/// `write:job` or `read:job` for some job of the project.
#[utoipa::path(
    get, path = "/v1/images/targets", tag = "images", params(ProjectWrite),
    responses((status = 200, body = ImageTargets)),
)]
pub(super) async fn read_image_targets(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectWrite>,
) -> Result<Json<ImageTargets>, ProblemResponse> {
    let project = project(query.project.as_deref())?;
    let submit = Permission::new(Verb::Write, Kind::Job);
    let read = Permission::new(Verb::Read, Kind::Job);
    let may_submit = caller.may_some(submit, Some(&project));
    if !may_submit && !caller.may_some(read, Some(&project)) {
        caller.needs(submit, Some(&project))?;
    }
    let state = state_with_nodes(&context).await?;
    let allowed = check_pushable(&state, &project)
        .and_then(|()| caller.needs(Permission::new(Verb::Write, Kind::Images), Some(&project)));
    let facts = cluster_facts(&state, &project, context.is_dev);
    let mut targets = ImageTargets {
        platforms: Vec::from_iter(pushed::platforms(&state)),
        is_dev: context.is_dev,
        refusal: allowed.err().map(|problem| problem.detail),
        sends_files: facts.sends_files,
        spread: facts.is_spread,
        can_spread: facts.can_spread,
        volume_roots: facts.volume_roots,
        ..ImageTargets::default()
    };
    let images = state.pushed_images();
    let names = images.project(&project).into_iter().flat_map(|own| &own.names);
    for (name, named) in names.filter(|(_, named)| may_submit && !named.image.0.is_empty()) {
        targets.names.push(name.clone());
        let checkout = images.checkout_of(&project, &named.image);
        targets.commits.extend(checkout.map(|checkout| (name.clone(), checkout.into())));
    }
    for (id, job) in state.jobs_of(&project).filter(|(_, job)| !job.purged) {
        // The pins of a workflow are in its runs.
        let is_found = |name: &&str| match job.last_pin(name) {
            Some(pin) => pin.pushed().is_none(),
            None => job.spec().workflow.is_some() && images.named(&project, name).is_none(),
        };
        let names = Vec::from_iter(
            policy::images(job.spec()).into_iter().filter(is_found).map(str::to_owned),
        );
        if !names.is_empty() && caller.may_on(submit, Some(&project), Some(id.name.as_str())) {
            targets.in_use.insert(id.name.to_string(), names);
        }
    }
    Ok(Json(targets))
}

/// The newest state, for [`cluster_facts`]. The API of `orch dev` answers a moment before its node
/// has joined, and a file that is translated without that node would become other jobs.
pub(crate) async fn state_with_nodes(context: &Context) -> Result<Arc<ClusterState>, Problem> {
    if context.is_dev {
        let mut views = context.consensus.views();
        let joined = async { views.wait_for(|view| view.state.node_count() > 0).await.is_ok() };
        if tokio::time::timeout(DEV_NODE_WAIT, joined).await != Ok(true) {
            let detail = "the node of `orch dev` has not joined; the log of `orch dev` says why";
            return Err(Problem::unavailable("agent_unreachable", detail));
        }
    }
    Ok(context.newest().await?.state)
}

/// What decides how a Compose file for a project is translated, apart from its builds.
pub(crate) fn cluster_facts(
    state: &ClusterState,
    project: &ProjectName,
    is_dev: bool,
) -> ClusterFacts {
    let nodes = Vec::from_iter(pushed::engine_nodes(state));
    let stored = state.jobs_of(project).filter(|(_, job)| !job.purged);
    let services = stored.flat_map(|(_, job)| job.spec().parts()).filter(|part| part.is_compose());
    ClusterFacts {
        sends_files: sends_files_in(state, project),
        is_spread: services.map(|part| part.cluster_task().is_some()).max(),
        // No second node will ever join `orch dev`.
        can_spread: !is_dev
            && !nodes.is_empty()
            && nodes.iter().all(|node| node.network_support().is_ok()),
        volume_roots: Vec::from_iter(BTreeSet::from_iter(
            state.nodes().flat_map(|node| node.volume_roots.clone()),
        )),
        ..ClusterFacts::default()
    }
}

/// Refuses a push that a policy does not allow.
pub(super) fn check_pushable(state: &ClusterState, project: &ProjectName) -> Result<(), Problem> {
    pushed_images_refusal(state, project).map_or(Ok(()), |why| Err(Problem::conflict(why)))
}

/// The images that jobs or names need and that no server is known to have, as
/// `PROJECT/NAME (DIGEST)`.
pub(crate) async fn lost(context: &Context, state: &ClusterState) -> Vec<String> {
    let mut lost = BTreeSet::new();
    let projects = Vec::from_iter(state.pushed_images().projects());
    for (project, images) in projects {
        let copies = copies_in(context, project).await;
        let keys = Vec::from_iter(pushed::keys(project, images));
        for row in pushed::rows(state, project, &keys, &copies, &|_| true) {
            if row.copies == 0 && row.is_needed() {
                lost.insert(format!("{project}/{} ({})", row.name, short(&row.digest)));
            }
        }
    }
    Vec::from_iter(lost)
}
