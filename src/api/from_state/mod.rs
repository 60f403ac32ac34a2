//! Converts the state to the API's JSON types, with pure functions.

pub(super) mod allocation;
mod cache;
pub(super) mod budget;
pub(super) mod deployment;
pub(super) mod diff;
mod drain;
pub(super) mod endpoint;
pub(super) mod event;
pub(crate) mod expose;
mod framework;
pub(super) mod graph;
pub(super) mod image;
pub(super) mod job;
pub(crate) mod incident;
pub(crate) mod network_warnings;
pub(crate) mod volume_warnings;
pub(super) mod node;
pub(super) mod ownership;
pub(super) mod preview;
pub(super) mod project;
pub(super) mod run;
pub(super) mod source;
pub(crate) mod workflow_warnings;
mod sentence;
mod unplaced;

#[cfg(test)]
pub(crate) mod tests;
