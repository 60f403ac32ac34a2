//! All routes and the middleware in front of them.
//!
//! | route | query | body | answer |
//! |---|---|---|---|
//! | `POST /v1/jobs` | `if_version project` | a job file: `application/yaml`, `application/toml`, `application/json`, or `application/x-orch-job` (detected from the text) | `SubmitReply` |
//! | `GET /v1/jobs`, `GET /v1/jobs/{name}` | `project limit cursor consistency`; `project consistency` | | `Page<JobRow>`; `JobStatus` |
//! | `GET /v1/jobs/{name}/spec`, `GET /v1/jobs/{name}/versions` | `project version consistency`; `project limit cursor consistency` | | job file as JSON; `Page<JobVersionRow>`, newest first |
//! | `PUT /v1/jobs/{name}/scale`, `DELETE /v1/jobs/{name}` | `project`; `project purge` | `ScaleRequest`; none | `JobChanged` |
//! | `POST /v1/jobs/{name}/rollback`, `POST /v1/jobs/{name}/restart` | `project` | `RollbackRequest`, or none; none | `JobChanged` |
//! | `POST /v1/jobs/{name}/adopt`, `PUT /v1/jobs/{name}/marathon` | `project` | `AdoptRequest`; `DeclareRequest` | `AdoptReply`; 204 |
//! | `GET /v1/jobs/{name}/endpoints` | `project port follow consistency` | | `Endpoints`; server-sent events of them with `follow=true` |
//! | `GET /v1/jobs/{name}/logs` | `project index version all follow tail since until task grep ignore_case where ended_since` | | `LogLine`s, `application/x-ndjson` |
//! | `GET /v1/runs`, `GET /v1/schedules` | `project job active limit cursor consistency` | | `Page<RunRow>`, newest first; `Page<ScheduleRow>` |
//! | `POST /v1/runs`, `POST /v1/runs/control` | `project` | `StartRun`; `ControlRuns` | 201, `RunRow`; `RunsChanged` |
//! | `GET /v1/runs/{id}`, `GET /v1/runs/{id}/ledger` | `project consistency` | | `RunStatus`; `Ledger` |
//! | `GET /v1/runs/{id}/artifacts` | `project step limit cursor consistency` | | `Page<ArtifactSet>` |
//! | `GET /v1/runs/{id}/artifacts/download` | `project step cell path consistency` | | a tar archive; with `path`, that file |
//! | `POST /v1/runs/{id}/answer`, `POST /v1/runs/{id}/retry` | `project` | `AnswerRequest`; `RetryRequest`, or none | `RunStatus` |
//! | `POST /v1/jobs/{name}/hook`, `DELETE /v1/jobs/{name}/hook` | `project` | | 201, `HookCreated`; 204 |
//! | `POST /v1/hooks/{name}` | `project` | JSON, or none | 201, `RunRow` |
//! | `GET /v1/graph` | `project consistency` | | `GraphRow`s: jobs that need others |
//! | `GET /v1/deployments` | `project job active limit cursor consistency` | | `Page<DeploymentRow>`, newest first |
//! | `POST /v1/deployments/{id}/promote`, `POST /v1/deployments/{id}/pause`, `POST /v1/deployments/{id}/resume` | | | `DeploymentRow` |
//! | `POST /v1/deployments/{id}/abort` | | `AbortRequest`, or none | `DeploymentRow` |
//! | `POST /v1/plan` | `project consistency` | a job file | `PlanReply` |
//! | `GET /v1/allocations` | `project job node all limit cursor consistency` | | `Page<AllocationRow>` |
//! | `GET /v1/allocations/{id}`, `GET /v1/deployments/{id}`, `GET /v1/nodes/{name}` | `consistency` | | `AllocationStatus`; `DeploymentRow`; `NodeStatus` |
//! | `GET /v1/allocations/{id}/logs` | `follow tail since until task grep ignore_case where` | | `LogLine`s, `application/x-ndjson` |
//! | `GET /v1/allocations/{id}/exec` | `command… task tty stdin columns rows env… user workdir` | | WebSocket, binary frames: see `exec_channel` |
//! | `GET /v1/jobs/{name}/exec` | the same, and `project index` | | the same, of a new container |
//! | `GET /v1/volumes`, `DELETE /v1/volumes/{name}` | `project node name sizes cursor`; `project node` | | `VolumePage`; 204 |
//! | `GET /v1/volumes/{name}/archive`, `PUT /v1/volumes/{name}/archive` | `project node live`; `project node dry_run` | none; the file | the file, `application/gzip`; `VolumeRestored` |
//! | `GET /v1/allocations/{id}/files`, `PUT /v1/allocations/{id}/files` | `path task look`; `path task` | none; a tar stream, `application/x-tar` | the tar stream, `application/x-tar`; `FileStatus` with `look=true`; 204 |
//! | `GET /v1/allocations/{id}/forward` | `port task` | | WebSocket: bytes on channels 0 and 1 as `exec`, empty at their ends |
//! | `GET /v1/nodes`, `POST /v1/rebalance` | `limit cursor consistency`; none | none; `RebalanceRequest` | `Page<NodeRow>`; `RebalanceReply` |
//! | `POST /v1/nodes/{name}/eligibility`, `POST /v1/nodes/{name}/drain` | | `EligibilityRequest`; `DrainRequest` | `NodeRow` |
//! | `DELETE /v1/nodes/{name}`, `POST /v1/nodes/{name}/revoke` | | | 204 |
//! | `GET /v1/usage` | `project job at since consistency` | | `UsageReply` |
//! | `GET /v1/map`, `GET /v1/services` | `at project` | | `MapReply`; `ServicesReply` |
//! | `GET /prometheus/api/v1/query`, `POST /prometheus/api/v1/query`, `GET /prometheus/api/v1/query_range`, `POST /prometheus/api/v1/query_range`, `GET /prometheus/api/v1/series`, `POST /prometheus/api/v1/series`, `GET /prometheus/api/v1/labels`, `POST /prometheus/api/v1/labels`, `GET /prometheus/api/v1/label/{name}/values`, `GET /prometheus/api/v1/metadata`, `GET /prometheus/api/v1/status/buildinfo` | as in Prometheus | as in Prometheus | as in Prometheus |
//! | `GET /v1/servers`, `GET /v1/proxies`, `GET /v1/marathon` | | | `Page<ServerRow>`; `Page<ProxyRow>`; `MarathonStatus` |
//! | `POST /v1/servers/transfer`, `GET /v1/servers/self/checksum` | | `TransferRequest`; none | `TransferReply`; `ChecksumReply` |
//! | `GET /v1/time`, `POST /v1/time/set` | | | `TimeStatus`; `SetTimeReply` |
//! | `GET /v1/servers/self/program`, `PUT /v1/servers/self/program` | | none; the program's bytes | `ProgramReply`; `ProgramReceived` |
//! | `POST /v1/servers/self/program/start` | | `StartProgram` | 202 |
//! | `POST /v1/certificates` | | PEM: certificate, chain and key | `CertificateRow` |
//! | `GET /v1/authorities`, `GET /v1/certificates` | `consistency` | | `Page<AuthorityRow>`, the one that signs first; `Page<CertificateRow>` |
//! | `POST /v1/authorities/rotate`, `POST /v1/join-tokens` | | `RotateRequest`; `JoinTokenRequest` | `AuthorityRow`; 201, `JoinTokenCreated` |
//! | `GET /v1/tokens`, `POST /v1/tokens` | `limit cursor consistency`; none | none; `TokenRequest` | `Page<TokenRow>`; 201, `TokenCreated` |
//! | `DELETE /v1/tokens/{name}`, `DELETE /v1/servers/{name}`, `DELETE /v1/certificates/{host}` | | | 204 |
//! | `POST /v1/session`, `DELETE /v1/session` | | | a cookie and `SessionOpened`; 204 |
//! | `GET /v1/login`, `POST /v1/login`, `DELETE /v1/login` | | none; `LoginRequest`; none | `LoginChoices`; `LoginBegun`; 204 |
//! | `POST /v1/login/finish` | | `LoginAnswer` | 201, `LoginFinished` |
//! | `POST /v1/login/device` | | `DeviceRequest` | `DeviceBegun` |
//! | `POST /v1/login/device/finish` | | `DevicePoll` | 202, `DevicePending`; 201, `LoginFinished` |
//! | `GET /v1/issuers`, `PUT /v1/issuers/{name}`, `DELETE /v1/issuers/{name}` | | none; `IssuerSettings`; none | `Page<IssuerRow>`; `IssuerRow`; 204 |
//! | `GET /v1/roles`, `PUT /v1/roles/{name}`, `DELETE /v1/roles/{name}` | | none; `RoleRequest`; none | `Page<RoleRow>`; 204; 204 |
//! | `POST /v1/roles/{name}/bind`, `POST /v1/roles/{name}/unbind` | | `BindingRow` | `BindingRow` |
//! | `GET /v1/secrets`, `GET /v1/secrets/{name}/versions` | `project limit cursor consistency`; `project` | | `Page<SecretRow>` |
//! | `GET /v1/secrets/{name}`, `PUT /v1/secrets/{name}`, `DELETE /v1/secrets/{name}` | `project version`; `project`; `project` | none; the value; none | the value; `SecretWritten`; 204 |
//! | `POST /v1/keyring/rekey` | `without_keyring` | | `Rekeyed` |
//! | `GET /v1/whoami`, `GET /v1/can` | none; `verb kind project name` | | `Whoami`; `CanReply` |
//! | `GET /v1/live` | `view project name` | | WebSocket: `LiveMessage`s, the whole view and then its changes |
//! | `GET /v1/manual`, `GET /v1/manual/{page}` | `search` | | `ManualRow`s; a page, `text/markdown` |
//! | `GET /v1/projects`, `POST /v1/projects` | `limit cursor consistency`; none | none; `ProjectRequest` | `Page<ProjectRow>`; 201, `ProjectRow` |
//! | `GET /v1/projects/{name}`, `PATCH /v1/projects/{name}`, `DELETE /v1/projects/{name}` | `consistency`; none; `cascade` | none; `ProjectRequest`; none | `ProjectStatus`; `ProjectRow`; 204 |
//! | `POST /v1/projects/{name}/start`, `POST /v1/projects/{name}/pause`, `POST /v1/projects/{name}/complete` | none; `stop`; none | | `ProjectRow` |
//! | `GET /v1/projects/{name}/usage` | `since until csv` | | `ProjectUsage`; `text/csv` with `csv=true` |
//! | `POST /v1/projects/{name}/names`, `GET /v1/exceptions` | none; `limit cursor consistency` | `NameRequest`; none | `NameRow`; `Page<ExceptionRow>` |
//! | `GET /v1/policies`, `DELETE /v1/policies/{name}` | `project consistency`; `project` | | `Page<PolicyRow>`; 204 |
//! | `POST /v1/policies`, `POST /v1/policy-tests` | `project` | a policy file, in the formats of a job file | `Page<PolicyRow>`; `PolicyTest` |
//! | `GET /v1/config/history/{path}`, `GET /v1/config/explain/{path}` | `project job cluster consistency` | | `Page<Revision>`, newest first; `Explanation` |
//! | `POST /v1/config/rollback/{path}` | `project job cluster to` | | `Revision` |
//! | `GET /v1/variables` | `project job cluster prefix limit cursor consistency` | | `Page<VariableRow>` |
//! | `GET /v1/variables/{path}` | `project job cluster consistency` | | the value; `ETag: "modified_index"` |
//! | `PUT /v1/variables/{path}`, `DELETE /v1/variables/{path}` | `project job cluster json lock if_index` or `If-Match` | the value; none | `VariableWritten`; 204 |
//! | `GET /v1/zk/node` | `path raw consistency` | | `ZkNode`; the data with `raw=true` or `Accept: application/octet-stream` |
//! | `PUT /v1/zk/node`, `DELETE /v1/zk/node` | `path version create`; `path version recursive` | the data; none | `ZkWritten`; `ZkRemoved` |
//! | `GET /v1/zk/children`, `GET /v1/zk/tree` | `path limit consistency`, and `cursor`; `depth` | | `Page<ZkChild>`; `ZkTree` |
//! | `GET /v1/zk/summary`, `GET /v1/zk/dump` | `consistency`; also `path` | | `ZkSummary`; `ZkNode`s, `application/x-ndjson` |
//! | `GET /v1/zk/watch` | `path recursive since`; header `Last-Event-ID` | | server-sent events of `ZkChange` |
//! | `GET /v1/zk/imports`, `GET /v1/zk/imports/{name}` | `limit cursor consistency`; `consistency` | | `Page<ZkImportRow>`; `ZkImportRow` |
//! | `POST /v1/zk/imports/{name}/steps` | | `ZkStep` | `ZkImportRow` |
//! | `POST /v1/zk/imports/{name}/rows`, `POST /v1/zk/imports/{name}/transactions` | `generation from after` | chunks of rows; transactions | `ZkImportRow` |
//! | `GET /v1/zk/imports/{name}/snapshot` | `consistency` | | a ZooKeeper snapshot file |
//! | `GET /v1/events` | `since since_time job project node follow limit consistency`; header `Last-Event-ID` | | server-sent events or WebSocket of `EventRow`; `EventPage` with `follow=false` |
//! | `GET /v1/audit` | `who what since limit` | | `AuditRow`s of this server, `application/x-ndjson`, newest last |
//! | `GET /v1/snapshot`, `PUT /v1/snapshot` | `project consistency`; `project without_keyring` | none; the snapshot's bytes | the snapshot's bytes; `RestoreReply` |
//! | `GET /v1/openapi.json`, `GET /metrics`, `GET /healthz`, `GET /readyz` | | | this table as OpenAPI; Prometheus' text format; `ok`, or 503 with the reason |
//! | `GET /`, `GET /ui/{path}` | | | the console and its files |

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use tower_http::catch_panic::CatchPanicLayer;
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::context::Context;
use super::error::Problem;
use super::view::allocation::{ExecControl, TerminalSize};
use super::view::live::{
    ImportsView, JobView, JobsView, LiveMessage, MapView, NodeView, NodesView, Overview,
    ProjectView, ProjectsView, RunView, RunsView, ViewName,
};
use super::view::query::ConsistencyChoice;
use super::{
    access, adopt, allocations, audit, console, deployments, endpoints, events, exec, files,
    forward, guard, history, jobs, live, logs, nodes, one_off, plan, program, proxies, rebalance,
    servers, snapshot, volumes,
};
use super::{marathon, projects, rules, runs, secrets, submit, system, usage, variables, zk};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "orch",
        description = "Jobs, deployments, allocations, nodes, servers, projects, policies, variables, secrets, znodes, events, roles and tokens of an orch cluster. \
        Reads are linearizable unless ?consistency=stale and return the header Orch-Index; \
        writes take the header Idempotency-Key; errors are problem details (RFC 9457). \
        Requests have an API token in the header Authorization: Bearer TOKEN, unless the servers \
        run with --insecure.",
        license(name = "Apache-2.0")
    ),
    components(schemas(
        ConsistencyChoice,
        ExecControl,
        TerminalSize,
        LiveMessage,
        ViewName,
        Overview,
        JobsView,
        JobView,
        NodesView,
        NodeView,
        MapView,
        ImportsView,
        RunsView,
        RunView,
        ProjectsView,
        ProjectView
    ))
)]
struct Document;

/// All routes, registered in one place so that the OpenAPI document is complete.
fn routes() -> OpenApiRouter<Context> {
    OpenApiRouter::with_openapi(Document::openapi())
        .routes(routes!(jobs::list_jobs, submit::submit_jobs))
        .routes(routes!(jobs::read_job, jobs::stop_job))
        .routes(routes!(jobs::read_job_spec))
        .routes(routes!(jobs::list_job_versions))
        .routes(routes!(jobs::scale_job))
        .routes(routes!(jobs::read_graph))
        .routes(routes!(adopt::adopt_job))
        .routes(routes!(marathon::status::declare_job))
        .routes(routes!(marathon::status::read_marathon))
        .routes(routes!(deployments::rollback_job))
        .routes(routes!(deployments::restart_job))
        .routes(routes!(endpoints::read_endpoints))
        .routes(routes!(deployments::list_deployments))
        .routes(routes!(deployments::read_deployment))
        .routes(routes!(deployments::promote_deployment))
        .routes(routes!(deployments::pause_deployment))
        .routes(routes!(deployments::resume_deployment))
        .routes(routes!(deployments::abort_deployment))
        .routes(routes!(logs::routes::job_logs))
        .routes(routes!(runs::read::list_runs, runs::change::start_run))
        .routes(routes!(runs::change::control_runs))
        .routes(routes!(runs::read::read_run))
        .routes(routes!(runs::read::read_ledger))
        .routes(routes!(runs::artifacts::list_artifacts))
        .routes(routes!(runs::artifacts::download_artifacts))
        .routes(routes!(runs::change::answer_run))
        .routes(routes!(runs::change::retry_run))
        .routes(routes!(runs::read::list_schedules))
        .routes(routes!(runs::hook::create_hook, runs::hook::remove_hook))
        .routes(routes!(runs::hook::call_hook))
        .routes(routes!(plan::plan_jobs))
        .routes(routes!(allocations::list_allocations))
        .routes(routes!(allocations::read_allocation))
        .routes(routes!(logs::routes::allocation_logs))
        .routes(routes!(exec::exec))
        .routes(routes!(one_off::exec_new))
        .routes(routes!(volumes::list::list_volumes))
        .routes(routes!(volumes::single::remove_volume))
        .routes(routes!(volumes::single::save_volume, volumes::single::restore_volume))
        .routes(routes!(files::read_files, files::write_files))
        .routes(routes!(forward::forward))
        .routes(routes!(nodes::list_nodes))
        .routes(routes!(nodes::read_node, nodes::remove_node))
        .routes(routes!(nodes::set_eligibility))
        .routes(routes!(nodes::drain_node))
        .routes(routes!(nodes::revoke_node))
        .routes(routes!(rebalance::rebalance))
        .routes(routes!(usage::read_usage))
        .routes(routes!(history::map::read_map))
        .routes(routes!(history::services::read_services))
        .routes(routes!(history::prometheus::query, history::prometheus::query_form))
        .routes(routes!(history::prometheus::query_range, history::prometheus::query_range_form))
        .routes(routes!(history::prometheus::series, history::prometheus::series_form))
        .routes(routes!(history::prometheus::label_list, history::prometheus::label_list_form))
        .routes(routes!(history::prometheus::label_values))
        .routes(routes!(history::prometheus::metadata))
        .routes(routes!(history::prometheus::build_info))
        .routes(routes!(proxies::list_proxies))
        .routes(routes!(proxies::list_certificates, proxies::add_certificate))
        .routes(routes!(proxies::remove_certificate))
        .routes(routes!(servers::list_servers))
        .routes(routes!(servers::remove_server))
        .routes(routes!(servers::transfer_leadership))
        .routes(routes!(servers::read_checksum))
        .routes(routes!(super::time::read_time))
        .routes(routes!(super::time::set_time))
        .routes(routes!(program::read_program, program::receive_program))
        .routes(routes!(program::start_program))
        .routes(routes!(access::list_authorities))
        .routes(routes!(access::rotate_authority))
        .routes(routes!(access::list_tokens, access::create_token))
        .routes(routes!(access::revoke_token))
        .routes(routes!(access::create_join_token))
        .routes(routes!(access::list_roles))
        .routes(routes!(access::put_role, access::remove_role))
        .routes(routes!(access::bind_role))
        .routes(routes!(access::unbind_role))
        .routes(routes!(access::list_issuers))
        .routes(routes!(access::put_issuer, access::remove_issuer))
        .routes(routes!(access::list_logins, access::begin_login, access::end_login))
        .routes(routes!(access::finish_login))
        .routes(routes!(access::begin_device_login))
        .routes(routes!(access::finish_device_login))
        .routes(routes!(secrets::list_secrets))
        .routes(routes!(secrets::read_secret, secrets::write_secret, secrets::remove_secret))
        .routes(routes!(secrets::list_secret_versions))
        .routes(routes!(secrets::rekey))
        .routes(routes!(access::whoami))
        .routes(routes!(access::can))
        .routes(routes!(projects::read::list_projects, projects::change::create_project))
        .routes(routes!(
            projects::read::read_project,
            projects::change::set_project,
            projects::change::delete_project
        ))
        .routes(routes!(projects::change::start_project))
        .routes(routes!(projects::change::pause_project))
        .routes(routes!(projects::change::complete_project))
        .routes(routes!(projects::usage::read_project_usage))
        .routes(routes!(projects::names::change_name))
        .routes(routes!(projects::names::list_exceptions))
        .routes(routes!(rules::list_policies, rules::put_policies))
        .routes(routes!(rules::remove_policy))
        .routes(routes!(rules::test_policies))
        .routes(routes!(variables::values::list_variables))
        .routes(routes!(
            variables::values::read_variable,
            variables::values::write_variable,
            variables::values::delete_variable
        ))
        .routes(routes!(variables::layers::read_history))
        .routes(routes!(variables::layers::roll_back))
        .routes(routes!(variables::layers::explain))
        .routes(routes!(zk::read_zk_node, zk::write_zk_node, zk::remove_zk_node))
        .routes(routes!(zk::list_zk_children))
        .routes(routes!(zk::read_zk_tree))
        .routes(routes!(zk::read_zk_summary))
        .routes(routes!(zk::dump_zk))
        .routes(routes!(zk::watch_zk))
        .routes(routes!(zk::list_zk_imports))
        .routes(routes!(zk::read_zk_import))
        .routes(routes!(zk::step_zk_import))
        .routes(routes!(zk::add_zk_rows))
        .routes(routes!(zk::add_zk_transactions))
        .routes(routes!(zk::read_zk_import_snapshot))
        .routes(routes!(events::events))
        .routes(routes!(audit::read_audit))
        .routes(routes!(snapshot::save_snapshot, snapshot::restore_snapshot))
        .routes(routes!(system::read_openapi))
        .routes(routes!(system::read_metrics))
        .routes(routes!(system::read_health))
        .routes(routes!(system::read_readiness))
        .routes(routes!(access::open_session, access::close_session))
        .routes(routes!(console::read_home))
        .routes(routes!(console::read_page))
        .routes(routes!(console::list_manual))
        .routes(routes!(console::read_manual))
        .routes(routes!(live::live))
}

/// The OpenAPI document of all routes.
pub fn openapi() -> utoipa::openapi::OpenApi {
    let mut document = routes().into_openapi();
    // OpenAPI has another syntax for a parameter that matches the rest of the path.
    let paths = std::mem::take(&mut document.paths.paths);
    document.paths.paths =
        paths.into_iter().map(|(path, item)| (path.replace("{*", "{"), item)).collect();
    document
}

/// Built only once: generating the descriptions is slow, and tests start many servers.
static ROUTES: LazyLock<Router<Context>> = LazyLock::new(|| routes().into());

/// The HTTP service of the API.
pub fn router(context: Context) -> Router {
    let origins = Arc::new(guard::Origins::new(&context));
    ROUTES
        .clone()
        .fallback(unknown_route)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(CatchPanicLayer::custom(guard::after_panic))
        .layer(from_fn_with_state((context.clone(), origins), guard::check))
        .layer(from_fn_with_state(context.clone(), audit::record))
        .layer(from_fn_with_state(context.clone(), guard::identify))
        .layer(from_fn_with_state(context.clone(), guard::measure))
        .with_state(context)
}

async fn unknown_route(
    State(context): State<Context>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let kind = headers.get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        // A server or an agent that was given the wrong port.
        let join = context.consensus.me().rpc_addr;
        let why = format!("this is the API port; servers and agents use {join}");
        return tonic::Status::unimplemented(why).into_http();
    }
    Problem::new(
        StatusCode::NOT_FOUND,
        "unknown_route",
        format!("unknown route {method} {}; see /v1/openapi.json", uri.path()),
    )
    .into_response()
}

async fn method_not_allowed(method: Method, uri: Uri) -> impl IntoResponse {
    Problem::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        format!("{} does not support {method}; see /v1/openapi.json", uri.path()),
    )
}
