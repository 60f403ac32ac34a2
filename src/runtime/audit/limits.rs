//! The limits of this package; `model/limits` has the rules for them.

// --- audit log ---

/// Bytes of one file of the audit log, from which on the next row goes into a new one.
pub const AUDIT_FILE_BYTES: u64 = 16 << 20;
/// Files of the audit log on one server; the oldest are removed.
pub const AUDIT_FILES_MAX: u64 = 64;
/// Rows of the audit log that wait to be written. Internal.
pub const AUDIT_QUEUE_MAX: usize = 4096;
/// How long a request waits for its row of the audit log, in milliseconds.
pub const AUDIT_WAIT_MS: u64 = 2000;
/// Characters of each text in a row of the audit log.
pub const AUDIT_TEXT_CHARS_MAX: usize = 500;
/// Bytes of the details in a row of the audit log; the row counts further ones as `omitted`.
pub const AUDIT_DETAILS_BYTES_MAX: usize = 32 << 10;
/// Jobs that a row of the audit log names; the row counts further ones as `omitted`.
pub const AUDIT_JOBS_MAX: usize = 1000;
/// Refused requests of one address for one reason that get a row each in a time window. Further
/// ones are counted in one row.
pub const AUDIT_REFUSALS_EACH: u64 = 5;
/// The time window for refused requests, in milliseconds.
pub const AUDIT_REFUSALS_MS: u64 = 60_000;
/// Addresses and reasons that are told apart in that time; the refusals of others are counted
/// together. Internal.
pub const AUDIT_REFUSERS_MAX: usize = 256;
/// Rows in one answer, by default.
pub const AUDIT_ROWS: usize = 200;
/// Rows in one answer.
pub const AUDIT_ROWS_MAX: usize = 10_000;
/// Bytes of rows in one answer.
pub const AUDIT_ANSWER_BYTES_MAX: usize = 16 << 20;
