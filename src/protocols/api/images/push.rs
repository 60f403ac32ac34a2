//! The routes that push an image, and the one that removes its name.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use tokio::sync::Mutex;

use super::list::check_pushable;
use crate::control::admission::{check_exists, check_image_users};
use crate::control::{Caller, Context, Problem, blocking, project};
use crate::http::extract::{IdempotencyKey, JsonBody, LargeJsonBody, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::{IMAGE_LAYERS_MAX, IMAGE_PLATFORMS_MAX};
use crate::model::images::image::normalized;
use crate::model::images::pushed::{
    BlobDigest, ImageManifest, PushedImage, check_name, repair_advice,
};
use crate::model::name::{JobId, ProjectName};
use crate::model::values::checkout::Checkout;
use crate::query::images::pushed;
use crate::server::{ArtifactStore, BlobError};
use crate::sessions::files::drain;
use crate::state::{Command, ImageChange, State as ClusterState};
use crate::view::images::{BlobList, ImagePush, PushedImageView, RemoveImage};
use crate::view::query::{ProjectWrite, WriteHeaders};

pub(crate) const ROUTES: &[Route] = &[
    route!(find_missing_blobs, Write, Images, Project),
    route!(upload_blob, Write, Images, Project),
    route!(push_image, Write, Images, Project),
    route!(remove_image, Write, Images, Project),
];

/// How long the rest of a refused upload is read, so that its client gets the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

fn problem_of(error: BlobError) -> Problem {
    match error {
        BlobError::Invalid(detail) => Problem::invalid(detail),
        BlobError::Rejected(rejected) => rejected.into(),
        BlobError::DiskFull(detail) => Problem::new(StatusCode::CONFLICT, "refused", detail),
        BlobError::Unavailable(detail) => Problem::unavailable("artifacts_unreachable", detail),
    }
}

/// The store of this server and the newest state, if the project takes pushes.
async fn prepare<'c>(
    context: &'c Context,
    caller: &Caller,
    project: &ProjectName,
) -> Result<(&'c ArtifactStore, Arc<ClusterState>), Problem> {
    check_exists(context, caller, project).await?;
    let state = context.newest().await?.state;
    check_pushable(&state, project)?;
    let no_store = || Problem::conflict("this server keeps no files; ask another server");
    Ok((context.files.as_ref().ok_or_else(no_store)?, state))
}

async fn users(
    context: &Context,
    caller: &Caller,
    state: Arc<ClusterState>,
    project: &ProjectName,
    name: &str,
) -> Result<Vec<JobId>, Problem> {
    let caller = caller.clone();
    let project = project.clone();
    let name = name.to_owned();
    blocking(context, move || check_image_users(&caller, &state, &project, &name)).await?
}

/// The layers that have to be uploaded: the project lacks them, or too few servers have them.
#[utoipa::path(
    post, path = "/v1/images/missing", tag = "images", params(ProjectWrite),
    request_body = BlobList,
    responses((status = 200, body = BlobList)),
)]
pub(super) async fn find_missing_blobs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectWrite>,
    JsonBody(ask): JsonBody<BlobList>,
) -> Result<Json<BlobList>, ProblemResponse> {
    let project = project(query.project.as_deref())?;
    let max = (IMAGE_LAYERS_MAX + 1) * IMAGE_PLATFORMS_MAX;
    if ask.digests.len() > max {
        return Err(Problem::too_large(format!("digests: ask for at most {max} at once")).into());
    }
    let digests: Result<Vec<BlobDigest>, _> = ask.digests.iter().map(|text| text.parse()).collect();
    let digests = digests.map_err(|why| Problem::invalid(format!("digests: {why}")))?;
    let (files, _) = prepare(&context, &caller, &project).await?;
    let missing = files.missing_blobs(&project, &digests).await.map_err(problem_of)?;
    Ok(Json(BlobList { digests: missing.iter().map(ToString::to_string).collect() }))
}

/// Uploads a layer as gzip, with a Content-Length. Succeeds once its content has the digest and two
/// servers have it, or the only one. It can be repeated.
#[utoipa::path(
    put, path = "/v1/images/blobs/{digest}", tag = "images",
    params(("digest" = String, Path, description = "The digest of the uncompressed layer"), ProjectWrite),
    request_body(content = Vec<u8>, content_type = "application/gzip"),
    responses((status = 204)),
)]
pub(super) async fn upload_blob(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(digest): PathParam<BlobDigest>,
    Params(query): Params<ProjectWrite>,
    body: Body,
) -> Result<StatusCode, ProblemResponse> {
    let project = project(query.project.as_deref())?;
    let bytes = body.size_hint().exact().ok_or_else(|| {
        Problem::bad_request("Content-Length is missing; set it to the size of the gzip file")
    })?;
    caller.audit.describe(serde_json::json!({ "project": project, "bytes": bytes }));
    let body = Arc::new(Mutex::new(body.into_data_stream()));
    let pieces = futures::stream::unfold(body.clone(), |body| async move {
        let piece = body.lock().await.next().await?;
        Some((piece.map_err(io::Error::other), body))
    });
    let pieces = pieces.fuse().boxed();
    let upload = async {
        let (files, _) = prepare(&context, &caller, &project).await?;
        files.put_blob(&project, digest, bytes, pieces).await.map_err(problem_of)
    };
    let stored = context.stop.run_until_cancelled(upload).await;
    let stopping = || Problem::unavailable("stopping", "this server is stopping; try another");
    if let Err(problem) = stored.ok_or_else(stopping)? {
        let rest = async {
            let mut body = body.lock().await;
            drain(&mut body).await;
        };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, rest).await;
        return Err(problem.into());
    }
    Ok(StatusCode::NO_CONTENT)
}

/// The config of an image, ready to be stored.
struct ParsedConfig {
    digest: BlobDigest,
    manifest: ImageManifest,
    gzip: Bytes,
}

/// Parses the configs of a push, by platform.
fn parse_configs(texts: &[String]) -> Result<BTreeMap<String, ParsedConfig>, Problem> {
    if !(1..=IMAGE_PLATFORMS_MAX).contains(&texts.len()) {
        return Err(Problem::invalid(format!(
            "configs: must have 1 to {IMAGE_PLATFORMS_MAX} entries, one for each platform"
        )));
    }
    let mut configs = BTreeMap::new();
    for text in texts {
        let manifest = ImageManifest::parse(text.as_bytes())
            .map_err(|why| Problem::invalid(why.to_string()))?;
        let platform = manifest.platform.clone();
        if configs.contains_key(&platform) {
            return Err(Problem::invalid(format!("configs: two are for {platform}; remove one")));
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        let gzip = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish());
        let gzip = gzip.map_err(|error| Problem::internal(format!("can't compress: {error}")))?;
        let digest = BlobDigest::of(text.as_bytes());
        configs.insert(platform, ParsedConfig { digest, manifest, gzip: gzip.into() });
    }
    Ok(configs)
}

/// Points a name at images whose layers were uploaded. Jobs get them when they are submitted or
/// restarted, and workflows with their next run, so the caller must be allowed to submit each job
/// that has the name.
#[utoipa::path(
    post, path = "/v1/images", tag = "images", params(ProjectWrite, WriteHeaders),
    request_body = ImagePush,
    responses((status = 200, body = PushedImageView)),
)]
pub(super) async fn push_image(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    LargeJsonBody(ask, bytes): LargeJsonBody<ImagePush>,
) -> Result<Json<PushedImageView>, ProblemResponse> {
    let project = project(query.project.as_deref())?;
    let push = prepare_push(&context, &caller, &project, ask, None, bytes).await?;
    context.propose(&caller, key, push.command).await?;
    Ok(Json(push.reply))
}

/// A push whose files are stored, and that has yet to set its name.
#[derive(Debug)]
pub(crate) struct PreparedPush {
    pub(crate) project: ProjectName,
    pub(crate) command: Command,
    pub(crate) image: PushedImage,
    pub(crate) reply: PushedImageView,
}

/// Checks a push and stores its configs, which changes nothing that runs.
pub(crate) async fn prepare_push(
    context: &Context,
    caller: &Caller,
    project: &ProjectName,
    ask: ImagePush,
    checkout: Option<Arc<Checkout>>,
    bytes: usize,
) -> Result<PreparedPush, Problem> {
    let ImagePush { name, configs } = ask;
    check_name(&name).map_err(|why| Problem::invalid(why.to_string()))?;
    let name = normalized(&name);
    let configs = context.work.parse(bytes, move || parse_configs(&configs)).await??;
    let (files, state) = prepare(context, caller, project).await?;
    let jobs = users(context, caller, state.clone(), project, &name).await?;
    store_configs(files, project, &configs).await?;
    let image = PushedImage(configs.iter().map(|(of, one)| (of.clone(), one.digest)).collect());
    let mut warnings = pushed::warnings(&state, &image);
    if let Some(images) = state.pushed_images().project(project) {
        warnings.extend(pushed::earlier_image_warning(images, &name, &image));
    }
    warnings.extend(still_lost(files, &state, project, &name, &jobs).await);
    let reply = PushedImageView {
        project: project.to_string(),
        name: name.clone(),
        digests: pushed::digests(&image),
        is_changed: state.pushed_images().named(project, &name) != Some(&image),
        jobs: jobs.iter().map(|job| job.name.to_string()).collect(),
        warnings,
    };
    let images = configs.into_values().map(|one| (one.digest, one.manifest)).collect();
    let command =
        Command::from(ImageChange::Put { project: project.clone(), name, images, checkout });
    Ok(PreparedPush { project: project.clone(), command, image, reply })
}

/// The warnings for those of the jobs whose current version has a lost image under the name.
async fn still_lost(
    files: &ArtifactStore,
    state: &ClusterState,
    project: &ProjectName,
    name: &str,
    jobs: &[JobId],
) -> Vec<String> {
    let mut pinned = Vec::new();
    for id in jobs {
        let Some(job) = state.job(id) else { continue };
        let own = job.pushed_of(job.current().version).into_iter();
        pinned.extend(own.filter(|(own, _)| normalized(own) == name).map(|(_, image)| (id, image)));
    }
    let configs = pinned.iter().flat_map(|(_, image)| image.0.values().copied()).collect();
    let lost = files.lost_images(project, configs).await;
    let advice = repair_advice(project, name);
    let mut warnings = Vec::new();
    for (id, image) in pinned {
        if lost.iter().any(|config| image.contains(config)) {
            let digest = image.short();
            warnings.push(format!(
                "job {id} has another build of {name} ({digest}), which is still on no server; \
                 {advice}"
            ));
        }
    }
    warnings
}

/// Stores the configs that the servers lack, unless they lack a layer.
async fn store_configs(
    files: &ArtifactStore,
    project: &ProjectName,
    configs: &BTreeMap<String, ParsedConfig>,
) -> Result<(), Problem> {
    let own = Vec::from_iter(configs.values().map(|config| config.digest));
    let mut all = own.clone();
    all.extend(configs.values().flat_map(|config| &config.manifest.layers));
    all.sort_unstable();
    all.dedup();
    let missing = files.missing_blobs(project, &all).await.map_err(problem_of)?;
    if let Some(layer) = missing.iter().find(|digest| !own.contains(digest)) {
        return Err(Problem::conflict(format!(
            "layer {layer} is missing, or on too few servers; upload it, or repeat the push"
        )));
    }
    for config in configs.values() {
        if missing.contains(&config.digest) {
            let body = futures::stream::iter([Ok(config.gzip.clone())]).boxed();
            let bytes = config.gzip.len() as u64;
            files.put_blob(project, config.digest, bytes, body).await.map_err(problem_of)?;
        }
    }
    Ok(())
}

/// Removes a pushed name with the images that nothing else needs, unless a job or a run needs it.
#[utoipa::path(
    delete, path = "/v1/images", tag = "images", params(RemoveImage, WriteHeaders),
    responses((status = 204)),
)]
pub(super) async fn remove_image(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<RemoveImage>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<StatusCode, ProblemResponse> {
    let project = project(query.project.as_deref())?;
    check_name(&query.name).map_err(|why| Problem::invalid(why.to_string()))?;
    let name = normalized(&query.name);
    let state = context.newest().await?.state;
    users(&context, &caller, state, &project, &name).await?;
    let command = Command::from(ImageChange::Remove { project, name, force: query.force });
    context.propose(&caller, key, command).await?;
    Ok(StatusCode::NO_CONTENT)
}
