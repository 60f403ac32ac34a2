//! The load during an update: a container that sends one request after the other to the service's
//! name, and prints how each has ended.
//!
//! On both sides the name resolves to the replicas, because Swarm's service addresses need IPVS,
//! which not every kernel has.

use serde::Serialize;

use super::super::engine::docker;
use super::super::error::BenchError;

const ANSWERED: &str = "answered";
const FAILED: &str = "failed";

/// How many requests have ended in which way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct RequestCounts {
    /// With the file, within two seconds.
    pub answered: usize,
    /// All others.
    pub failed: usize,
}

impl RequestCounts {
    /// Counts lines of the client's output.
    pub(super) fn of(lines: &[String]) -> Self {
        let count = |outcome| lines.iter().filter(|line| *line == outcome).count();
        Self { answered: count(ANSWERED), failed: count(FAILED) }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { answered: self.answered + other.answered, failed: self.failed + other.failed }
    }
}

/// The client's command for `sh -c`.
pub(super) fn script(service: &str) -> String {
    format!(
        "while :; do timeout 2 wget -q -O /dev/null http://{service}/passwd && echo {ANSWERED} \
         || echo {FAILED}; usleep 10000; done"
    )
}

/// A line for each request that has ended.
pub(super) async fn outcomes(container: &str) -> Result<Vec<String>, BenchError> {
    Ok(docker(&["logs", container]).await?.lines().map(str::to_owned).collect())
}
