//! The commands for jobs, and the reading of their files. Start at `run`.
//!
//! May use `common`, `sessions`, `images`, `runs`, `deployments` and `configuration`.

pub(crate) mod advise;
pub(crate) mod compose;
pub(crate) mod endpoints;
pub(crate) mod graph;
pub(crate) mod history;
pub(crate) mod inspect;
pub(crate) mod job_file;
mod lost_variables;
pub(crate) mod plan;
pub(crate) mod ps;
pub(crate) mod run;
pub(crate) mod scale;
pub(crate) mod stop;
pub(super) mod submit;
