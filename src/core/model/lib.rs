//! The cluster's data types and their validation. Pure: no clock, file, socket or task.
//!
//! Start at `job` for what users submit, at `allocation` for one placement of a replica on a node.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

pub mod limits;

use crate as model;

pub mod access;
pub mod address;
pub mod agent;
pub mod alert;
pub mod allocation;
pub mod anomaly;
pub mod autoscale;
pub mod backup;
pub mod capability;
pub mod certificate;
pub mod checks;
pub mod chronos;
pub mod cluster_network;
pub mod configuration;
pub mod constraint;
pub mod container;
pub mod dependency;
pub mod deployment;
pub mod expose;
pub mod expression;
pub mod fetch;
pub mod framework;
pub mod gpu;
pub mod health;
pub mod htpasswd;
pub mod image;
pub mod incident;
pub mod issuer;
pub mod job;
mod job_formats;
pub mod log_fields;
pub mod log_match;
pub mod marathon;
pub mod matcher;
pub mod measured;
pub mod mesos;
pub mod name;
mod name_text;
pub mod node;
pub mod notification;
pub mod options;
pub mod ownership;
pub mod pattern;
pub mod placement;
pub mod lifecycle;
pub mod privileges;
pub mod problem;
pub mod project;
pub mod proxy;
pub mod quota;
pub mod reason;
mod reservation;
pub mod resources;
pub mod role;
pub mod policy;
pub mod pool;
pub mod preview;
pub mod route_rules;
pub mod run;
pub mod schedule;
pub mod secret;
pub mod server;
pub mod share;
pub mod small_map;
pub mod source;
pub mod sparse;
pub mod subject;
pub mod time;
pub mod topic;
pub mod trace;
pub mod validate;
pub mod url;
pub mod variable;
pub mod volume;
pub mod volume_move;
pub mod volume_survey;
pub mod work;
pub mod workflow;
pub mod writers;
