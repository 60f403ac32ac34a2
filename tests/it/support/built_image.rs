//! An image that a test builds again and again under the same name.

use std::cell::RefCell;

use super::LoopbackAddress;
use super::docker::{docker, is_podman, require_image};

/// All its builds are removed at the end: declare it before the cluster.
pub struct BuiltImage {
    pub name: String,
    /// The container from which it is made.
    source: String,
    stop_signal: String,
    ids: RefCell<Vec<String>>,
}

impl BuiltImage {
    /// With a name that no other test has.
    pub fn unique() -> Self {
        Self::with_stop_signal("SIGKILL")
    }

    /// The same with this `STOPSIGNAL`.
    pub fn with_stop_signal(signal: &str) -> Self {
        Self::new(format!("{}:9/built:latest", LoopbackAddress::next()), signal)
    }

    /// With this name and `STOPSIGNAL`.
    pub fn new(name: String, signal: &str) -> Self {
        let create = ["create", "--stop-signal", signal, require_image(), "sleep", "1000"];
        let source = docker(&create).unwrap();
        Self { name, source, stop_signal: format!("STOPSIGNAL {signal}"), ids: RefCell::default() }
    }

    /// Gives the name to a new image with these lines of a Dockerfile; returns its ID.
    pub fn build(&self, lines: &[&str]) -> String {
        let mut arguments = vec!["commit"];
        // Docker keeps the container's signal, and release 20.10 refuses this change.
        if is_podman() {
            arguments.extend(["--change", &self.stop_signal]);
        }
        arguments.extend(lines.iter().flat_map(|line| ["--change", line]));
        arguments.extend([self.source.as_str(), &self.name]);
        // Podman leaves out the algorithm.
        let id = format!("sha256:{}", docker(&arguments).unwrap().trim_start_matches("sha256:"));
        self.ids.borrow_mut().push(id.clone());
        id
    }
}

impl Drop for BuiltImage {
    fn drop(&mut self) {
        let _ = docker(&["rm", &self.source]);
        for id in self.ids.take() {
            let _ = docker(&["rmi", "--force", "--no-prune", &id]);
        }
    }
}
