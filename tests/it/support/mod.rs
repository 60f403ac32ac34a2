//! Test support: clusters of real processes, an HTTP client, the command line, Docker.
//!
//! Ends only what it started: children by their PID, containers and images by the names it gave.
//! Never asserts on wall time: [`wait_until`] polls a condition up to a generous deadline. Start at
//! [`Cluster::start`].

mod address;
mod cluster;
mod command_line;
mod compiled;
pub mod built_image;
pub mod shell;
pub mod docker;
pub mod files;
pub mod git_server;
mod http;
pub mod leaks;
pub mod mock_provider;
mod name_server;
mod namespace;
mod process;
pub mod provider;
pub(crate) mod small_disk;
pub mod strict;
mod wait;
pub mod writer;
pub mod zookeeper;
pub mod zookeeper_client;
pub mod zookeeper_leader;

pub use address::LoopbackAddress;
pub use cluster::Cluster;
pub use command_line::{Output, command, orch, orch_with, program};
pub use compiled::compiled;
pub use http::{Http, Reply, tls_config};
pub use name_server::name_server;
pub use namespace::Namespace;
pub use process::{Process, kill_processes_under, kill_when, processes_with};
pub use small_disk::SmallDisk;
pub use wait::{LONG, SHORT, wait_steadily, wait_until};
