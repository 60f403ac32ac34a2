//! JetStream: a stream is a topic, and a consumer is a subscription.
//!
//! Only the tasks that deliver belong to a connection; all else is in the state, so that any server
//! serves any client. Start at `session`.

mod access;
mod config;
mod error;
mod fields;
mod pull;
mod push;
mod requests;
mod session;
#[cfg(test)]
mod tests;
mod wire;

pub(crate) use push::Pushes;
pub(crate) use session::JetStream;

/// Passes bytes to each of JetStream's parsers, for fuzzing.
pub fn parse_jetstream(data: &[u8]) {
    let _ = wire::read_headers(data, "s");
    let _ = wire::read_settlement(data);
    let _ = wire::read_ack_subject(&String::from_utf8_lossy(data));
    let _ = pull::PullRequest::parse(data);
    let _ = fields::Fields::parse(data).and_then(|fields| config::read_stream("s", fields));
    let _ = fields::Fields::parse(data).and_then(|fields| config::read_consumer("", fields));
}
