//! Server-sent events, and resumable streams of them.

use std::convert::Infallible;
use std::time::Duration;

use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::control::Problem;
use crate::limits::STREAM_KEEP_ALIVE_MS;

/// Interval of keep-alives on an idle stream.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(STREAM_KEEP_ALIVE_MS);

/// A source of numbered events, filtered for one reader.
pub trait Resumable: Send + 'static {
    /// The next event. Cancel-safe.
    fn next_event(&mut self) -> impl Future<Output = Result<Event, Problem>> + Send;
    /// The number of the last event processed, including filtered ones.
    fn position(&self) -> u64;
}

/// Sends events until an error, which is the last event. While there are none, it sends the current
/// position: too many filtered events may follow the last one sent to resume from there.
pub fn stream(source: impl Resumable) -> Response {
    let events = futures::stream::unfold(Some((source, Duration::ZERO)), |state| async {
        let (mut source, idle_timeout) = state?;
        let event = match tokio::time::timeout(idle_timeout, source.next_event()).await {
            Ok(Ok(event)) => event,
            Ok(Err(problem)) => return Some((Ok(error_event(&problem)), None)),
            Err(_) => Event::default().id(source.position().to_string()),
        };
        Some((Ok::<_, Infallible>(event), Some((source, KEEP_ALIVE_INTERVAL))))
    });
    Sse::new(events).into_response()
}

/// An event that contains a row.
pub fn event(kind: &str, id: u64, row: &impl Serialize) -> Event {
    Event::default().id(id.to_string()).event(kind).data(json(row))
}

/// The error event that ends a stream.
pub fn error_event(problem: &Problem) -> Event {
    Event::default().event("error").data(json(&problem.details()))
}

/// A row as JSON.
pub fn json(row: &impl Serialize) -> String {
    // Rows contain only strings and numbers, which always encode.
    serde_json::to_string(row).unwrap_or_default()
}
