//! Limits of alerting and recording rules.

// --- Alert rules ---

/// Rule files of one project, or of the cluster itself.
pub const RULE_FILES_MAX: usize = 100;
/// Rules, and groups, in all files of one project.
pub const ALERT_RULES_MAX: usize = 2000;
/// Pending and firing alerts of all rule files of one project.
pub const ALERTS_MAX: usize = 2000;
/// Bytes of the labels and annotations of one rule, alert or recorded series.
pub const ALERT_BYTES_MAX: usize = 16 << 10;
/// Labels, and annotations, that one rule sets.
pub const RULE_LABELS_MAX: usize = 64;
