//! The library's `runs`, and its tests.

mod tests;

pub(crate) use orch_state::runs::*;
