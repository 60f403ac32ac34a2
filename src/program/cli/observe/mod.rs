//! Commands that show and reach what runs.

mod access_log;
pub(crate) mod alert;
pub(crate) mod cp;
pub(crate) mod endpoints;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod graph;
pub(crate) mod history;
mod in_progress;
pub(crate) mod inspect;
mod log_stream;
pub(crate) mod log_text;
pub(crate) mod logs;
pub(crate) mod notifications;
pub(crate) mod port_forward;
pub(crate) mod ps;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod volume;
