//! Health checks: the probes that an agent runs for liveness and readiness.

use serde::{Deserialize, Serialize};

use super::name::PortName;
use super::time::Millis;

/// A health check of a task, for liveness or readiness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// The probe.
    pub probe: Probe,
    /// The time from the end of a check to the start of the next.
    #[serde(default = "HealthCheck::interval_default")]
    pub interval: Millis,
    /// A check that takes longer has failed.
    #[serde(default = "HealthCheck::timeout_default")]
    pub timeout: Millis,
    /// The number of consecutive failures until it fails.
    #[serde(default = "HealthCheck::retries_default")]
    pub retries: u32,
    /// The number of consecutive successes until it passes.
    #[serde(default = "HealthCheck::successes_default")]
    pub successes: u32,
    /// Failures during this time after the start are ignored.
    #[serde(default)]
    pub start_period: Millis,
    /// The longest time between checks during it, until one passes [default: as afterwards].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_interval: Option<Millis>,
}

impl HealthCheck {
    /// A check with default times and thresholds.
    pub const fn new(probe: Probe) -> Self {
        Self {
            probe,
            interval: Self::interval_default(),
            timeout: Self::timeout_default(),
            retries: Self::retries_default(),
            successes: Self::successes_default(),
            start_period: Millis(0),
            start_interval: None,
        }
    }

    /// A check with the default times of Docker and Compose.
    pub fn of_engine(probe: Probe) -> Self {
        Self { interval: Millis::from_secs(30), timeout: Millis::from_secs(30), ..Self::new(probe) }
    }

    /// 5 seconds.
    pub const fn interval_default() -> Millis {
        Millis::from_secs(5)
    }

    /// 2 seconds.
    pub const fn timeout_default() -> Millis {
        Millis::from_secs(2)
    }

    /// 3.
    pub const fn retries_default() -> u32 {
        3
    }

    /// 1.
    pub const fn successes_default() -> u32 {
        1
    }
}

/// The probe of a health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Probe {
    /// A GET request has to return a status from 200 to 399.
    Http {
        /// The path with its query.
        path: String,
        /// The port's name.
        port: PortName,
    },
    /// The port has to accept a connection.
    Tcp {
        /// The port's name.
        port: PortName,
    },
    /// A command in the task has to exit with 0.
    Command {
        /// The command and its arguments.
        command: Vec<String>,
    },
    /// `grpc.health.v1.Health/Check` has to return SERVING (the gRPC health checking protocol).
    Grpc {
        /// The service to check; empty: the whole server.
        service: String,
        /// The port's name.
        port: PortName,
    },
}

/// The `HEALTHCHECK` of a task's image as its liveness check, with the settings that replace the
/// image's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct ImageCheck {
    /// As in [`HealthCheck`], like the other fields.
    pub interval: Option<Millis>,
    /// The timeout.
    pub timeout: Option<Millis>,
    /// The failures until it fails.
    pub retries: Option<u32>,
    /// The successes until it passes.
    pub successes: Option<u32>,
    /// The time in which failures are ignored.
    pub start_period: Option<Millis>,
    /// The interval during that time.
    pub start_interval: Option<Millis>,
}

impl ImageCheck {
    /// The image's check with these settings.
    pub fn applied_to(&self, check: HealthCheck) -> HealthCheck {
        HealthCheck {
            probe: check.probe,
            interval: self.interval.unwrap_or(check.interval),
            timeout: self.timeout.unwrap_or(check.timeout),
            retries: self.retries.unwrap_or(check.retries),
            successes: self.successes.unwrap_or(check.successes),
            start_period: self.start_period.unwrap_or(check.start_period),
            start_interval: self.start_interval.or(check.start_interval),
        }
    }
}
