//! The leader's side of agents: their streams, assignments, reports, sessions and usage.
//!
//! Start at `hub`, which owns the streams.

pub(crate) mod call;
pub(crate) mod clones;
pub(crate) mod dispatch;
pub(crate) mod encoder;
pub(crate) mod expected_image;
pub(crate) mod hub;
pub(crate) mod images;
pub(crate) mod leave;
mod pacing;
pub(crate) mod redactor;
pub(crate) mod removable;
pub(crate) mod reports;
pub(crate) mod service;
pub(crate) mod sessions;
pub(crate) mod stream;
pub(crate) mod too_old;
pub(crate) mod usage;
pub(crate) mod validate;
