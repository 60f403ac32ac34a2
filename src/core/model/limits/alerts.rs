//! Limits of alerting and recording rules.

// --- Alert rules ---

/// Rule files of one project, or of the cluster itself.
pub const RULE_FILES_MAX: usize = 100;
/// Rules, and groups, in all files of one project.
pub const ALERT_RULES_MAX: usize = 2000;
/// Pending and firing alerts of all rule files of one project.
pub const ALERTS_MAX: usize = 2000;
/// Pending and firing alerts of one built-in rule in one project.
pub const BUILTIN_ALERTS_MAX: usize = 500;
/// Bytes of the labels and annotations of one rule, alert or recorded series.
pub const ALERT_BYTES_MAX: usize = 16 << 10;
/// Labels, and annotations, that one rule sets.
pub const RULE_LABELS_MAX: usize = 64;
/// Series that the rules of one project record within an hour.
pub const RECORDED_SERIES_MAX: usize = 200_000;
/// Time for one evaluation of a group of rules.
pub const RULE_GROUP_TIMEOUT_MS: u64 = 45_000;
/// Queries of the templates of one rule in one evaluation.
pub const TEMPLATE_QUERIES_MAX: usize = 200;
/// Levels of blocks and parentheses in the template of a label or annotation.
pub const ALERT_TEMPLATE_DEPTH_MAX: usize = 24;
/// Steps of one expansion of such a template.
pub const ALERT_TEMPLATE_STEPS_MAX: usize = 10_000;
/// Alerts that `orch alert test` lists; further ones are counted.
pub const TESTED_ALERTS_MAX: usize = 1000;
/// Changed alerts, or rules, in one command. Internal.
pub const ALERT_UPDATES_MAX: usize = 64;
