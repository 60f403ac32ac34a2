//! `/v1/sources`, and the leader's work on them. That is here and not in `server`, since a sync
//! passes the same admission checks as a request.
//!
//! `controller` runs two loops for each source, which share only the state: `poll` records the
//! newest commit, and `sync` applies it after `check` has tried it on a copy of the state.
//! A third, `previews`, starts and ends the previews of branches.

mod change;
mod check;
mod controller;
mod files;
mod hook;
mod identity;
mod networks;
mod poll;
mod previews;
mod read;
mod repository;
mod settings;
mod sync;

use std::sync::Arc;

pub use self::controller::SourceController;
use crate::control::{Problem, project};
use crate::model::name::SourceName;
use crate::model::source::SourceId;
use crate::state::State;
use crate::state::sources::Source;

pub(crate) const RESOURCES: crate::http::routes::Resources =
    &[change::ROUTES, hook::ROUTES, read::ROUTES];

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
