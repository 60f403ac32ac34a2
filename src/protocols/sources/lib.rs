//! Jobs from Git: `/v1/sources`, and the leader's work on them. A sync passes the same admission
//! checks as a request.
//!
//! `controller` runs two loops for each source, which share only the state: `poll` records the
//! newest commit, and `sync` applies it after `check` has tried it on a copy of the state.
//! A third, `previews`, starts and ends the previews of branches.

use orch_auth as auth;
use orch_consensus as consensus;
use orch_control as control;
use orch_env as env;
use orch_http as http;
use orch_jobfile as jobfile;
use orch_model as model;
use orch_planner as planner;
use orch_query as query;
use orch_server as server;
use orch_state as state;
use orch_view as view;

pub mod limits;
mod change;
mod check;
mod collisions;
mod controller;
mod files;
mod hook;
mod identity;
mod poll;
mod previews;
mod read;
mod repository;
mod settings;
mod sync;
mod worker;

use std::sync::Arc;

use self::controller::SourceController;
use crate::consensus::controller::Supervisor;
use crate::control::{Context, Problem, project};
use crate::model::name::{SourceId, SourceName};
use crate::state::State;
use crate::state::sources::Source;

/// What this package adds to the REST API.
pub const RESOURCES: crate::http::routes::Resources = &[change::ROUTES, hook::ROUTES, read::ROUTES];

/// Polls and syncs all sources while this server leads.
pub fn start(context: Context, supervisor: &Supervisor) {
    supervisor.spawn(SourceController(context));
}

fn source_id(in_project: Option<&str>, name: SourceName) -> Result<SourceId, Problem> {
    Ok(SourceId { project: project(in_project)?, name })
}

fn find(state: &State, id: &SourceId) -> Result<Arc<Source>, Problem> {
    state.sources().get(id).cloned().ok_or_else(|| Problem::not_found("source", id))
}

/// A text from a repository or its server as one line, without terminal controls.
fn one_line(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].replace(char::is_control, " ")
}
