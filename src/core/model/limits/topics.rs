//! Limits of topics.

// --- Topics ---

/// Topics of one cluster.
pub const TOPICS_MAX: usize = 1250;
/// The same below format 4. Internal.
pub const FORMAT_3_TOPICS_MAX: usize = 1000;
/// Topics of one project.
pub const PROJECT_TOPICS_MAX: usize = 100;
/// Bytes in all topics of a cluster without `orch topic limit SIZE`.
pub const CLUSTER_TOPIC_BYTES_DEFAULT: u64 = 1280 << 20;
/// Bytes of `orch topic limit`, and of a topic's `--size`.
pub const CLUSTER_TOPIC_BYTES_MAX: u64 = 8 << 30;
/// Bytes in all topics below format 4. Internal.
pub const FORMAT_3_TOPIC_BYTES_MAX: u64 = 1 << 30;
/// Bytes in the topics of a project without `--max messages=SIZE`.
pub const PROJECT_TOPIC_BYTES_DEFAULT: u64 = 256 << 20;
/// Bytes of a message's body and headers.
pub const TOPIC_MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Bytes that a message counts in addition to its contents.
pub const TOPIC_MESSAGE_OVERHEAD_BYTES: u64 = 256;
/// Bytes of quota for a message in each subscription that has not acknowledged it.
pub const TOPIC_ENTRY_BYTES: u64 = 96;
/// Headers of a message; metadata entries of a topic or subscription.
pub const TOPIC_HEADERS_MAX: usize = 64;
/// Bytes of a subject, key or message ID; a dead letter's reason is cut there.
pub const TOPIC_TEXT_BYTES_MAX: usize = 256;
/// Bytes of the metadata of a topic or subscription.
pub const TOPIC_METADATA_BYTES_MAX: usize = 4 << 10;
/// Subjects of a topic, filters of a subscription, and tokens in each; backoff steps.
pub const TOPIC_SUBJECTS_MAX: usize = 16;
/// Subscriptions of one topic. A project with a grant can have a quarter as many, and the owner
/// always can.
pub const TOPIC_SUBSCRIPTIONS_MAX: usize = 64;
/// Projects with a grant for one topic.
pub const TOPIC_GRANTS_MAX: usize = 100;
/// `--keep`, `--delay` and other durations of topics.
pub const TOPIC_DURATION_MS_MAX: u64 = 3650 * 24 * 3600 * 1000;
/// Messages that one pull returns.
pub const TOPIC_PULL_MAX: u32 = 1000;
/// Bytes that one pull returns.
pub const TOPIC_PULL_BYTES_MAX: u64 = 4 << 20;
/// Operations in one command. Internal.
pub const TOPIC_BATCH_MAX: usize = 1024;
/// Work after which a command leaves its other operations to the next one. Internal.
pub const TOPIC_BATCH_WORK_MAX: u64 = 4_000_000;
