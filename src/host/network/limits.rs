//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_rpc::limits::*;

// --- DNS, proxies and streams ---

/// Bytes of the copy of all services that an agent keeps.
pub const SERVICES_FILE_BYTES_MAX: u64 = 256 << 20;
/// Bytes of a question to an agent's DNS server.
pub const DNS_QUESTION_BYTES_MAX: usize = 4096;
/// Questions that an agent's DNS server passes on at the same time; further ones are dropped.
pub const DNS_FORWARDS_MAX: usize = 1024;
/// TCP connections to an agent's DNS server; further ones wait.
pub const DNS_CONNECTIONS_MAX: usize = 256;
/// Seconds for which an answer about a service may be kept. Internal.
pub const DNS_TTL_SECONDS: u32 = 1;
/// Bytes of the access log of one proxy; beyond that, the job with the largest log loses its oldest
/// file.
pub const ACCESS_LOG_BYTES_MAX: u64 = 1 << 30;
/// Bytes of a file of the access log from which on a new one is started.
pub const ACCESS_LOG_FILE_BYTES: u64 = 8 << 20;
/// Bytes of the access log that wait for the disk; further lines are dropped and counted.
pub const ACCESS_LOG_QUEUE_BYTES_MAX: usize = 8 << 20;
/// Requests that a proxy holds for one port of a service that is scaled to zero.
pub const PROXY_HELD_REQUESTS_MAX: usize = 1000;
/// Connections of clients to a proxy; further ones wait.
pub const PROXY_CONNECTIONS_MAX: usize = 100_000;
/// Bytes of the head of a request to a proxy.
pub const PROXY_HEAD_BYTES_MAX: usize = 64 << 10;
/// Bytes of a body that a proxy buffers; a larger one needs `Content-Length`, and is streamed.
pub const PROXY_BUFFERED_BODY_BYTES_MAX: u64 = 64 << 20;
/// Bytes of all bodies that a proxy buffers for one exposed port.
pub const PROXY_ROUTE_BUFFER_BYTES_MAX: usize = 128 << 20;
/// Bytes of all bodies that a proxy buffers.
pub const PROXY_BUFFER_BYTES_MAX: usize = 512 << 20;
/// Clients whose `rate_limit` a proxy tracks, over all routes; beyond that, some start over.
pub const PROXY_RATE_CLIENTS_MAX: usize = 200_000;
/// Headers of a request to a proxy, and of a replica's response.
pub const PROXY_HEADERS_MAX: usize = 100;
/// Requests at a time on one HTTP/2 connection to a proxy.
pub const PROXY_STREAMS_MAX: u32 = 250;
/// Uploads on one HTTP/2 connection to a proxy that replicas don't read; then all its uploads wait.
pub const PROXY_STALLED_UPLOADS_MAX: u32 = 16;

// --- measurements ---

/// Client addresses of a service's port that a proxy tells apart for the map.
pub const PROXY_CALLERS_TRACKED: usize = 32;

// --- agents ---

/// Bytes of one line of a log file, including its metadata. Internal.
pub const LOG_FILE_LINE_BYTES_MAX: usize = 1 << 20;
