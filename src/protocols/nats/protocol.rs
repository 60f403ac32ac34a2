//! The client protocol of NATS: parses what clients send, and formats errors.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use serde::Deserialize;

use crate::limits::{NATS_LINE_BYTES_MAX, NATS_NAME_BYTES_MAX, NATS_PAYLOAD_BYTES_MAX};

const UNKNOWN: &str = "Unknown Protocol Operation";
const MALFORMED: &str = "Parser Error";
const TOO_LONG: &str = "Maximum Control Line Exceeded";
const TOO_LARGE: &str = "Maximum Payload Violation";

/// A message from or to a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    pub subject: String,
    pub reply: Option<String>,
    /// Empty, or the whole block from `NATS/1.0` to the empty line.
    pub headers: Bytes,
    pub body: Bytes,
}

/// The fields of CONNECT that have an effect.
#[derive(Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ConnectOptions {
    pub verbose: bool,
    pub headers: bool,
    pub no_responders: bool,
    pub echo: Option<bool>,
    /// From 1 on, the client accepts INFO at any time.
    pub protocol: u8,
    pub user: Option<String>,
    pub pass: Option<String>,
    pub auth_token: Option<String>,
    pub nkey: Option<String>,
    pub jwt: Option<String>,
}

impl fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectOptions").finish_non_exhaustive()
    }
}

/// What a client sends.
#[derive(Debug, PartialEq, Eq)]
pub enum Operation {
    Connect(ConnectOptions),
    Publish(Message),
    Subscribe {
        subject: String,
        queue: Option<String>,
        sid: String,
    },
    /// Ends a subscription once it has had `max` messages in all.
    Unsubscribe {
        sid: String,
        max: u64,
    },
    Ping,
    Pong,
}

/// Splits the input of one connection into operations.
#[derive(Debug, Default)]
pub struct Parser {
    /// The input that is not parsed yet; append to it.
    pub input: BytesMut,
    /// How much of `input` is known to have no line end.
    scanned: usize,
    /// A message whose payload is due, with the sizes of its headers and of the whole payload.
    partial: Option<(Message, usize, usize)>,
}

impl Parser {
    /// The next operation; none until it is complete.
    ///
    /// # Errors
    /// The text for `-ERR`, after which the connection has to be closed.
    pub fn parse(&mut self) -> Result<Option<Operation>, &'static str> {
        if self.partial.is_some() {
            return self.payload();
        }
        let found = self.input[self.scanned..].iter().position(|byte| *byte == b'\n');
        self.scanned = found.map_or(self.input.len(), |at| self.scanned + at);
        if self.scanned > NATS_LINE_BYTES_MAX {
            return Err(TOO_LONG);
        }
        if found.is_none() {
            return Ok(None);
        }
        let line = self.input.split_to(std::mem::take(&mut self.scanned) + 1);
        let line = std::str::from_utf8(&line).map_err(|_| MALFORMED)?.trim_ascii_end();
        let (verb, rest) = line.split_at(line.find([' ', '\t', '{']).unwrap_or(line.len()));
        let is = |name: &str| verb.eq_ignore_ascii_case(name);
        if is("CONNECT") {
            let options = serde_json::from_str(rest).map_err(|_| MALFORMED)?;
            return Ok(Some(Operation::Connect(options)));
        }
        let words: Vec<&str> = rest.split_ascii_whitespace().take(5).collect();
        if words.iter().any(|word| word.len() > NATS_NAME_BYTES_MAX) {
            return Err(TOO_LONG);
        }
        Ok(Some(match words[..] {
            [subject, ref reply @ .., total] if is("PUB") => {
                return self.publish(subject, reply, "0", total);
            }
            [subject, ref reply @ .., headers, total] if is("HPUB") => {
                return self.publish(subject, reply, headers, total);
            }
            [subject, ref queue @ .., sid] if is("SUB") => Operation::Subscribe {
                subject: subject.to_owned(),
                queue: optional(queue)?,
                sid: sid.to_owned(),
            },
            [sid] if is("UNSUB") => Operation::Unsubscribe { sid: sid.to_owned(), max: 0 },
            [sid, max] if is("UNSUB") => Operation::Unsubscribe {
                sid: sid.to_owned(),
                max: max.parse().map_err(|_| MALFORMED)?,
            },
            [] if is("PING") => Operation::Ping,
            [] if is("PONG") => Operation::Pong,
            _ => return Err(UNKNOWN),
        }))
    }

    fn publish(
        &mut self,
        subject: &str,
        reply: &[&str],
        headers: &str,
        total: &str,
    ) -> Result<Option<Operation>, &'static str> {
        let size = |text: &str| text.parse::<usize>().map_err(|_| MALFORMED);
        let headers = size(headers)?;
        let total = size(total)?;
        let reply = optional(reply)?;
        if total > NATS_PAYLOAD_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        if headers > total {
            return Err(MALFORMED);
        }
        let message = Message { subject: subject.to_owned(), reply, ..Message::default() };
        self.partial = Some((message, headers, total));
        self.payload()
    }

    fn payload(&mut self) -> Result<Option<Operation>, &'static str> {
        let available = self.input.len();
        let complete = self.partial.take_if(|(_, _, total)| available >= *total + 2);
        let Some((mut message, headers, total)) = complete else { return Ok(None) };
        let (headers, body) = self.input[..total].split_at(headers);
        let is_block = headers.starts_with(b"NATS/1.0") && headers.ends_with(b"\r\n\r\n");
        let has_valid_headers = headers.is_empty() || is_block;
        if !has_valid_headers || !self.input[total..].starts_with(b"\r\n") {
            return Err(MALFORMED);
        }
        // Copies, so that a small message that is kept does not keep the whole buffer.
        message.headers = Bytes::copy_from_slice(headers);
        message.body = Bytes::copy_from_slice(body);
        self.input.advance(total + 2);
        Ok(Some(Operation::Publish(message)))
    }
}

fn optional(words: &[&str]) -> Result<Option<String>, &'static str> {
    match words {
        [] => Ok(None),
        [word] => Ok(Some((*word).to_owned())),
        _ => Err(MALFORMED),
    }
}

/// Clients recognize errors by their first words, which are those of nats-server.
pub(crate) fn error_line(text: &str) -> String {
    format!("-ERR '{}'\r\n", text.replace(char::is_control, " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(input: &str, chunk: usize) -> Result<Vec<Operation>, &'static str> {
        let mut parser = Parser::default();
        let mut all = Vec::new();
        for bytes in input.as_bytes().chunks(chunk) {
            parser.input.extend_from_slice(bytes);
            while let Some(operation) = parser.parse()? {
                all.push(operation);
            }
        }
        Ok(all)
    }

    #[test]
    fn operations_are_parsed_however_they_are_split() {
        let input = "CONNECT {\"lang\":\"c\"}\r\nsub a.*  1\r\nUNSUB 1 \r\nPUB a  0\r\n\r\n\
                     HPUB a\tb 12 15\r\nNATS/1.0\r\n\r\nx\r\n\r\nPING\r\n";
        let expected = [
            Operation::Connect(ConnectOptions::default()),
            Operation::Subscribe { subject: "a.*".into(), queue: None, sid: "1".into() },
            Operation::Unsubscribe { sid: "1".into(), max: 0 },
            Operation::Publish(Message { subject: "a".into(), ..Message::default() }),
            Operation::Publish(Message {
                subject: "a".into(),
                reply: Some("b".into()),
                headers: "NATS/1.0\r\n\r\n".into(),
                body: "x\r\n".into(),
            }),
            Operation::Ping,
        ];
        for chunk in 1..=input.len() {
            assert_eq!(parse(input, chunk).unwrap(), expected, "{chunk}");
        }
    }

    #[test]
    fn bad_input_is_refused() {
        let endless = "x".repeat(NATS_LINE_BYTES_MAX + 1);
        for (input, error) in [
            ("PUB a 1048577\r\n", TOO_LARGE),
            ("PUB a 99999999999999999999\r\n", MALFORMED),
            ("PUB a b c 0\r\n", MALFORMED),
            ("PUB a 1\r\nxy\r\n", MALFORMED),
            ("HPUB a 5 4\r\n", MALFORMED),
            ("HPUB a 1 1\r\nx\r\n", MALFORMED),
            ("GET / HTTP/1.1\r\n", UNKNOWN),
            (endless.as_str(), TOO_LONG),
        ] {
            assert_eq!(parse(input, 7), Err(error), "{input}");
        }
    }
}
