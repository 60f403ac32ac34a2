//! The limits of this package; `model/limits` has the rules for them.

// --- measurements ---

/// Bytes of what one agent measures at one moment, unpacked.
pub const SERIES_BATCH_BYTES_MAX: usize = 8 << 20;
/// How far measurements may be ahead of a server's clock, in milliseconds.
pub const SERIES_AHEAD_MS: i64 = 60_000;
/// How old measurements may be that a server takes, in milliseconds: as long agents keep what they
/// can't send, and some minutes to send it.
pub const SERIES_LATE_MS: i64 = 2 * 60 * 60 * 1000 + 10 * 60 * 1000;
/// Series of one hour that a server keeps; a quarter more is kept for shares.
pub const SERIES_OPEN_MAX: usize = 2_000_000;
/// Detailed series of hosts and tasks that a server keeps of one hour, beside the others; a quarter
/// more is kept for shares.
pub const SERIES_DETAILS_MAX: usize = 2_000_000;
/// Bytes of columns in one chunk of a file. Internal.
pub const SERIES_CHUNK_BYTES: usize = 128 << 10;
/// Bytes of a chunk that is read. Internal.
pub const SERIES_CHUNK_BYTES_MAX: usize = 64 << 20;
/// Numbers that one question can need: as many as Prometheus reads.
pub const SERIES_NUMBERS_MAX: usize = 50_000_000;
/// Bytes of a regular expression for a label.
pub const SERIES_PATTERN_BYTES_MAX: usize = 4096;
/// Bytes of a question in PromQL.
pub const QUERY_BYTES_MAX: usize = 64 << 10;
/// Operators and parentheses of a question in PromQL, each of which may be inside another.
pub const QUERY_DEPTH_MAX: usize = 200;
/// Points in time of one answer: as many as Prometheus gives.
pub const QUERY_STEPS_MAX: i64 = 11_000;
/// Numbers in one answer and in each of its steps.
pub const QUERY_NUMBERS_MAX: usize = 50_000_000;
/// Bytes of memory of one query in PromQL at any moment: its patterns, the series from all servers,
/// intermediate results and the encoded answer. A sample takes 16 bytes.
pub const QUERY_MEMORY_BYTES_MAX: usize = 16 * QUERY_NUMBERS_MAX;
/// Bytes of memory of all queries of one server together.
pub const QUERIES_MEMORY_BYTES_MAX: usize = 1 << 30;
/// Bytes of the part of that memory that is reserved for small queries.
pub const QUERIES_RESERVED_BYTES: usize = 128 << 20;
/// Bytes of memory up to which a query is small.
pub const QUERY_SMALL_BYTES: usize = 16 << 20;
/// Bytes of the labels of one series that a query makes.
pub const QUERY_LABELS_BYTES_MAX: usize = 1 << 20;
/// Bytes of memory of a compiled regular expression for a label.
pub const SERIES_PATTERN_MEMORY_BYTES_MAX: usize = 10 << 20;
/// Character classes beyond ASCII in the case-insensitive regular expressions of one query.
pub const QUERY_FOLDED_CLASSES_MAX: usize = 64;
/// Steps of one match of a regular expression at worst: its states times the bytes of the label.
pub const SERIES_PATTERN_STEPS_MAX: usize = 1_000_000_000;
