//! The servers' side of proxies: their certificates, ACME, and their status.

pub(crate) mod access_log;
pub mod acme;
pub(crate) mod certificates;
mod node_names;
mod password_files;
pub(crate) mod reach;
pub(crate) mod reports;
mod route_problems;
pub(crate) mod service;
mod urls;
