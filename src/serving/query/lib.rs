//! Answers for every protocol: the state as the API's JSON types, by pure functions; `logs`,
//! `measurements`, and the `advice` from those.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use crate as query;
use orch_control as control;
use orch_env as env;
use orch_jobfile as jobfile;
use orch_model as model;
use orch_planner as planner;
use orch_rpc as rpc;
use orch_series as series;
use orch_server as server;
use orch_state as state;
use orch_view as view;

pub mod access;
pub mod admission;
pub mod advice;
pub mod allocations;
pub mod backups;
pub mod deployments;
pub mod images;
pub mod jobs;
pub mod limits;
pub mod mesos;
pub mod monitoring;
pub mod networks;
pub mod nodes;
pub mod progress;
pub mod projects;
pub mod proxies;
pub mod runs;
pub mod servers;
pub mod sources;
#[cfg(test)]
mod tests;
pub mod volumes;
