//! The read endpoints of a Mesos master. Every server responds itself, since clients drop their
//! credentials at a redirect; only the leader knows offers.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::{Value, json};

use super::catalog::FrameworkCatalog;
use super::listener::{MesosListener, error_response, require_token};
use super::metrics;
use super::render::{seconds, write_object};
use crate::control::audit::details::with;
use crate::control::{Caller, Problem, blocking};
use crate::model::access::{Kind, Permission, Verb};

/// Mesos' default for `/tasks?limit=`.
const DEFAULT_TASK_LIMIT: usize = 100;

/// An endpoint that shows the state.
#[derive(Clone, Copy)]
enum StateEndpoint {
    State,
    Summary,
    Agents,
    Frameworks,
    Tasks,
    Roles,
}

/// The parameters of all of them.
#[derive(Deserialize)]
struct ReadParameters {
    framework_id: Option<String>,
    slave_id: Option<String>,
    task_id: Option<String>,
    limit: Option<usize>,
    offset: Option<usize>,
    order: Option<String>,
    jsonp: Option<String>,
}

/// The endpoints by name.
pub(super) fn routes() -> [(&'static str, MethodRouter<Arc<MesosListener>>); 9] {
    let of_state = |endpoint: StateEndpoint| {
        get(
            move |State(shared): State<Arc<MesosListener>>,
                  Extension(caller): Extension<Caller>,
                  uri: Uri| async move {
                read(shared, caller, uri, endpoint).await.unwrap_or_else(error_response)
            },
        )
    };
    let snapshot = |State(shared): State<Arc<MesosListener>>,
                    Extension(caller): Extension<Caller>| async move {
        read_metrics(shared, caller).await.unwrap_or_else(error_response)
    };
    [
        ("health", get(|| async {})),
        ("version", get(|| async { Json(version()) })),
        ("metrics/snapshot", get(snapshot)),
        ("state", of_state(StateEndpoint::State)),
        ("state-summary", of_state(StateEndpoint::Summary)),
        ("slaves", of_state(StateEndpoint::Agents)),
        ("frameworks", of_state(StateEndpoint::Frameworks)),
        ("roles", of_state(StateEndpoint::Roles)),
        ("tasks", of_state(StateEndpoint::Tasks)),
    ]
}

fn version() -> Value {
    json!({ "version": orch_mesos::VERSION, "build_user": "orch", "build_date": "", "build_time": 0 })
}

async fn read_metrics(shared: Arc<MesosListener>, caller: Caller) -> Result<Response, Problem> {
    require_token(&caller)?;
    caller.needs(Permission::new(Verb::Read, Kind::Metrics), None)?;
    let context = shared.context.clone();
    let leads = context.consensus.leadership().borrow().ready;
    let state = context.consensus.views().borrow().state.clone();
    let uptime = context.clock.now().since(shared.started_at).as_duration();
    blocking(&context, move || {
        let server = Caller::internal(None, Vec::new());
        let offers = shared.scheduler.offers();
        let catalog = FrameworkCatalog::new(&state, &server, &offers);
        let mut all = metrics::of_cluster(&catalog, &mut shared.ended.lock());
        all.insert("master/tasks_error".to_owned(), shared.scheduler.invalid_tasks() as f64);
        // Like Mesos, so that sums over all masters are right.
        if !leads {
            all.values_mut().for_each(|value| *value = 0.0);
        }
        all.insert("master/uptime_secs".to_owned(), uptime.as_secs_f64());
        Json(all).into_response()
    })
    .await
}

async fn read(
    shared: Arc<MesosListener>,
    caller: Caller,
    uri: Uri,
    endpoint: StateEndpoint,
) -> Result<Response, Problem> {
    require_token(&caller)?;
    // An empty list would look like an empty cluster.
    let [jobs, nodes] = [Kind::Job, Kind::Node].map(|kind| Permission::new(Verb::Read, kind));
    if !(matches!(endpoint, StateEndpoint::Agents) && caller.may(nodes, None)) {
        caller.needs(jobs, caller.own_projects(jobs).first())?;
    }
    let Query(query) = Query::<ReadParameters>::try_from_uri(&uri)
        .map_err(|error| Problem::bad_request(error.body_text()))?;
    if query.jsonp.is_some() {
        return Err(Problem::bad_request("?jsonp= is not supported; remove it"));
    }
    let context = shared.context.clone();
    let state = context.newest().await?.state;
    blocking(&context, move || {
        let offers = shared.scheduler.offers();
        let mut catalog = FrameworkCatalog::new(&state, &caller, &offers);
        catalog.frameworks.retain(|one| query.framework_id.as_ref().is_none_or(|id| *id == one.id));
        let mut body = Vec::new();
        write_object(&mut body, &fields(&shared, &catalog, endpoint), |out| {
            write_lists(out, &catalog, endpoint, &query);
        });
        ([(CONTENT_TYPE, "application/json")], body).into_response()
    })
    .await
}

/// The fields of a response, without its long lists.
fn fields(
    shared: &MesosListener,
    catalog: &FrameworkCatalog<'_>,
    endpoint: StateEndpoint,
) -> Value {
    let own = shared.master_info();
    match endpoint {
        StateEndpoint::Summary => json!({ "hostname": own["hostname"] }),
        StateEndpoint::Agents => json!({ "recovered_slaves": [] }),
        StateEndpoint::Frameworks => json!({ "unregistered_frameworks": [] }),
        StateEndpoint::Tasks | StateEndpoint::Roles => json!({}),
        StateEndpoint::State => {
            let [active, inactive, lost] =
                if catalog.sees_nodes { metrics::agent_counts(catalog.state) } else { [0; 3] };
            let mut fields = json!({
                "id": own["id"],
                "pid": own["pid"],
                "hostname": own["hostname"],
                "start_time": seconds(shared.started_at),
                "activated_slaves": active,
                "deactivated_slaves": inactive,
                "unreachable_slaves": lost,
                "flags": {},
                "recovered_slaves": [],
                "orphan_tasks": [],
                "unregistered_frameworks": [],
            });
            if let Ok(leader) = shared.leader() {
                let info = leader.info(&shared.context.consensus);
                fields = with(fields, json!({ "leader": info["pid"], "leader_info": info }));
            }
            with(version(), fields)
        }
    }
}

fn write_lists(
    out: &mut Vec<u8>,
    catalog: &FrameworkCatalog<'_>,
    endpoint: StateEndpoint,
    query: &ReadParameters,
) {
    match endpoint {
        StateEndpoint::State => {
            catalog.write_agents(out, None, false);
            catalog.write_frameworks(out);
        }
        StateEndpoint::Summary => {
            catalog.write_agents(out, None, true);
            catalog.write_framework_summaries(out);
        }
        StateEndpoint::Agents => catalog.write_agents(out, query.slave_id.as_deref(), false),
        StateEndpoint::Frameworks => catalog.write_frameworks(out),
        StateEndpoint::Roles => catalog.write_roles(out),
        StateEndpoint::Tasks => {
            let mut tasks: Vec<_> = catalog.tasks().collect();
            if let Some(id) = &query.task_id {
                tasks.retain(|(_, alloc)| catalog.view(alloc).is_some_and(|task| task.id() == *id));
            }
            tasks.sort_unstable_by_key(|(_, alloc)| alloc.id);
            if query.order.as_deref() != Some("asc") {
                tasks.reverse();
            }
            let page = tasks.into_iter().skip(query.offset.unwrap_or(0));
            catalog.write_tasks(out, "tasks", page.take(query.limit.unwrap_or(DEFAULT_TASK_LIMIT)));
        }
    }
}
