//! The library's `znodes`, and its tests.

#[allow(dead_code, reason = "only its tests use this copy")]
#[path = "../../../src/core/state/znodes/acl.rs"]
mod acl;
#[allow(dead_code, reason = "only its tests use this copy")]
#[path = "../../../src/core/state/znodes/key.rs"]
mod key;
#[allow(dead_code, reason = "only its tests use this copy")]
#[path = "../../../src/core/state/znodes/node.rs"]
mod node;
#[allow(dead_code, reason = "only its tests use this copy")]
#[path = "../../../src/core/state/znodes/sorted_map.rs"]
mod sorted_map;
pub(crate) mod tests;

pub(crate) use orch_state::znodes::*;

use crate::jute::digest;
