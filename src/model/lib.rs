//! The cluster's data types and their validation. Pure: no clock, file, socket or task.
//!
//! Start at `job` for what users submit, at `allocation` for one placement of a replica on a node.

pub mod limits;

use crate as model;

pub mod access;
pub mod address;
pub mod agent;
pub mod alert;
pub mod allocation;
pub mod anomaly;
pub mod autoscale;
pub mod certificate;
pub mod checks;
pub mod cluster_network;
pub mod configuration;
pub mod constraint;
pub mod container;
pub mod dependency;
pub mod deployment;
pub mod expose;
pub mod expression;
pub mod fetch;
pub mod health;
pub mod htpasswd;
pub mod image;
pub mod incident;
pub mod issuer;
pub mod job;
pub mod log_fields;
pub mod log_match;
pub mod marathon;
pub mod name;
pub mod node;
pub mod notification;
pub mod options;
pub mod ownership;
pub mod pattern;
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
pub mod source;
pub mod subject;
pub mod time;
pub mod topic;
pub mod trace;
pub mod validate;
pub mod url;
pub mod variable;
pub mod work;
pub mod workflow;
