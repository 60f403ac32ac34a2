//! OpenTelemetry traces. The server that takes a request reports its span and stores the ID with
//! what the request creates; the leader derives all other spans from `events`.
//!
//! Spans have names, numbers and reason codes, never free text, which may quote a secret. Nothing
//! waits for the collector. Start at [`Tracer`].

mod allocations;
mod events;
mod export;
mod otlp;

pub use self::export::Tracer;
pub use self::otlp::TraceSpan;
