//! What was measured and what there was, for programs that speak PromQL and for those that don't.

pub(super) mod ask;
mod encode;
pub(super) mod map;
pub(super) mod prometheus;
pub(super) mod services;
pub(super) mod usage;
