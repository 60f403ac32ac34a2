//! The cluster's data types and their validation. Pure: no clock, file, socket or task.
//!
//! Start at `job` for what users submit, at `allocation` for one placement of a replica on a node.

pub mod limits;

use crate as model;

pub mod access;
pub mod address;
pub mod agent;
pub mod allocation;
mod budget;
pub mod certificate;
pub mod configuration;
pub mod constraint;
pub mod container;
pub mod dependency;
pub mod deployment;
mod env_file;
pub mod expose;
pub mod expression;
pub mod health;
pub mod image;
pub mod issuer;
pub mod job;
pub mod job_file;
pub mod marathon;
pub mod name;
pub mod node;
pub mod options;
pub mod ownership;
pub mod pattern;
pub mod policy;
pub mod powers;
pub mod problem;
pub mod project;
pub mod proxy;
pub mod quota;
mod reservation;
pub mod resources;
pub mod role;
pub mod rules;
pub mod run;
pub mod schedule;
pub mod secret;
pub mod server;
mod template;
pub mod time;
pub mod variable;
pub mod work;
pub mod workflow;
