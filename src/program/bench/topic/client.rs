//! A small blocking NATS client, the same for orch and nats-server.

use std::io::{BufRead, BufReader, BufWriter, Error, Read, Result, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

const BUFFER_BYTES: usize = 64 << 10;

pub(super) struct NatsClient {
    reader: BufReader<TcpStream>,
    writer: BufWriter<TcpStream>,
    inbox: String,
}

impl NatsClient {
    pub(super) fn connect(address: &str, timeout: Duration) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, stream.try_clone()?);
        reader.skip_until(b'\n')?;
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, stream);
        let inbox = format!("_INBOX.{:x}", crate::clock::random());
        let options = r#"{"verbose":false,"headers":true,"no_responders":true}"#;
        write!(writer, "CONNECT {options}\r\nSUB {inbox} 1\r\n")?;
        Ok(Self { reader, writer, inbox })
    }

    /// Buffers a request, which is sent when the client has nothing to read.
    pub(super) fn send(&mut self, subject: &str, body: &[u8]) -> Result<()> {
        write!(self.writer, "PUB {subject} {} {}\r\n", self.inbox, body.len())?;
        self.writer.write_all(body)?;
        self.writer.write_all(b"\r\n")
    }

    pub(super) fn ack(&mut self, subject: &str) -> Result<()> {
        write!(self.writer, "PUB {subject} 0\r\n\r\n")
    }

    /// The reply subject, which may be empty, and the body of the next message. A status is an error.
    pub(super) fn receive(&mut self) -> Result<(String, Vec<u8>)> {
        loop {
            if self.reader.buffer().is_empty() {
                self.writer.flush()?;
            }
            let mut line = String::new();
            self.reader.read_line(&mut line)?;
            let words: Vec<&str> = line.split_ascii_whitespace().collect();
            match words.as_slice() {
                ["PING"] => self.writer.write_all(b"PONG\r\n")?,
                ["INFO", ..] => {}
                ["MSG", _, _, reply @ .., bytes] => {
                    let bytes: usize = bytes.parse().map_err(Error::other)?;
                    let mut body = vec![0; bytes + 2];
                    self.reader.read_exact(&mut body)?;
                    body.truncate(bytes);
                    return Ok((reply.concat(), body));
                }
                ["HMSG", ..] => {
                    let mut status = String::new();
                    self.reader.read_line(&mut status)?;
                    return Err(Error::other(status.trim()));
                }
                _ => return Err(Error::other(format!("unexpected answer {line:?}"))),
            }
        }
    }

    /// The next message as an answer of JetStream.
    pub(super) fn answer(&mut self) -> Result<Value> {
        let answer: Value = serde_json::from_slice(&self.receive()?.1)?;
        if answer["error"].is_null() { Ok(answer) } else { Err(Error::other(answer.to_string())) }
    }

    pub(super) fn request(&mut self, what: &str, body: &str) -> Result<Value> {
        self.send(&format!("$JS.API.{what}"), body.as_bytes())?;
        self.answer()
    }
}
