//! Evaluates alerting and recording rules on the leader.
//!
//! Start at `controller` for when rules run, at `evaluate` for one evaluation of a group, at
//! `transition` for the states of an alert. `check` reads rule files, `replay` tests them on the past.

mod annotations;
pub mod builtin;
mod check;
mod controller;
mod error;
mod evaluate;
mod groups;
mod replay;
mod source;
pub(crate) mod template;
mod transition;

pub use self::annotations::LatestAnnotations;
pub use self::check::{missing_metrics, read_rule_file};
pub use self::controller::{AlertController, BUILTIN_INTERVAL};
pub(crate) use self::error::RuleError;
pub use self::evaluate::{GroupOutcome, RuleEvaluator};
pub use self::replay::{ReplayOutcome, replay};
pub use self::source::RuleSource;
pub(crate) use self::source::alert_series;
