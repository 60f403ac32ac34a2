//! Runs one check, and describes its failure.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::ProbeTarget;
use super::http::{self, HttpCheckError};
use crate::agent::tasks::runtime::{ExecOutput, ExecSpec, RuntimeError};
use crate::limits::{CHECK_ANSWER_BYTES_MAX, CHECK_MESSAGE_BYTES_MAX, CHECK_OUTPUT_BYTES_MAX};
use crate::model::jobs::job::{CheckPort, HealthCheck, Probe};

/// How long a connection to a published port must stay open to count.
const PROXY_WAIT: Duration = Duration::from_millis(200);
/// Separates output lines that are shown as one.
const SEPARATOR: &str = " / ";
/// Maximum length of a command in messages.
const COMMAND_DISPLAY_LENGTH: usize = 80;

/// Why a check does not pass.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProbeError {
    /// A problem of the task, as text for users.
    Task(String),
    /// The runtime does not answer, which says nothing about the task.
    Runtime,
}

impl From<String> for ProbeError {
    fn from(text: String) -> Self {
        Self::Task(text)
    }
}

/// Runs the check once.
///
/// # Errors
/// The problem in one line, including a timeout.
pub(super) async fn run_check(target: &ProbeTarget, check: &HealthCheck) -> Result<(), ProbeError> {
    let limit = check.timeout.as_duration();
    let asked = describe_probe(&check.probe);
    let answered = async {
        let outcome = probe_at(target, target.bind_address, check, &asked, limit / 2).await;
        let is_command = matches!(check.probe, Probe::Command { .. });
        match (outcome, target.own_address) {
            (Err(trouble), Some(own)) if !is_command => {
                probe_at(target, own, check, &asked, limit / 2).await.map_err(|_| trouble)
            }
            (outcome, _) => outcome,
        }
    };
    let outcome = match tokio::time::timeout(limit, answered).await {
        Ok(outcome) => outcome,
        Err(_) => Err(format!("{asked}: no answer within {}", check.timeout).into()),
    };
    outcome.map_err(|trouble| match trouble {
        ProbeError::Task(text) => ProbeError::Task(one_line(&text, CHECK_MESSAGE_BYTES_MAX)),
        ProbeError::Runtime => ProbeError::Runtime,
    })
}

/// A description of the check for messages. Servers hide the values in it, also one that ends at
/// the ellipsis.
fn describe_probe(probe: &Probe) -> String {
    match probe {
        Probe::Http { path, .. } => format!("GET {path}"),
        Probe::Tcp { port: CheckPort::Named(name) } => format!("port {}", name.label()),
        Probe::Tcp { port } => format!("port {port}"),
        Probe::Command { command } => {
            let words = command.join(" ");
            match words.char_indices().nth(COMMAND_DISPLAY_LENGTH) {
                Some((end, _)) => format!("{}…", &words[..end]),
                None => words,
            }
        }
        Probe::Grpc { service, .. } if service.is_empty() => "gRPC health of the server".to_owned(),
        Probe::Grpc { service, .. } => format!("gRPC health of {service}"),
    }
}

async fn probe_at(
    target: &ProbeTarget,
    at: IpAddr,
    check: &HealthCheck,
    asked: &str,
    limit: Duration,
) -> Result<(), ProbeError> {
    match &check.probe {
        Probe::Http { path, port } => {
            let address = address(target, at, port).await?;
            let number = address.port();
            let why = match http::run(target, check, address, port, path).await {
                Ok(()) => return Ok(()),
                Err(HttpCheckError::Status(status)) => format!(" answered {status}"),
                Err(HttpCheckError::Connection(error)) => {
                    format!(": {}", describe_connect_error(&error, address))
                }
                Err(HttpCheckError::Closed) => {
                    format!(": port {number} closed the connection without an answer")
                }
                Err(HttpCheckError::NotHttp) => format!(": port {number} does not speak HTTP"),
            };
            Err(format!("{asked}{why}").into())
        }
        Probe::Tcp { port } => {
            let address = address(target, at, port).await?;
            let stream = TcpStream::connect(address)
                .await
                .map_err(|error| describe_connect_error(&error, address))?;
            let published = target.runtime.as_ref().is_some_and(|of| of.name() == "docker");
            if published && matches!(port, CheckPort::Named(_)) {
                check_stays_open(&stream, address, limit.min(PROXY_WAIT)).await?;
            }
            Ok(())
        }
        Probe::Command { command } => run(target, command, asked).await,
        Probe::Grpc { service, port } => {
            let address = address(target, at, port).await?;
            grpc(address, service).await.map_err(|why| format!("{asked}{why}").into())
        }
    }
}

async fn address(
    target: &ProbeTarget,
    at: IpAddr,
    port: &CheckPort,
) -> Result<SocketAddr, ProbeError> {
    let (at, number) = match port {
        CheckPort::Named(name) => (
            target.addresses.get(name).copied().unwrap_or(at),
            target.ports.get(name).ok_or_else(|| format!("port {name} not found in the job"))?,
        ),
        CheckPort::Number(number) => {
            let runtime = target.runtime.as_ref().ok_or(ProbeError::Runtime)?;
            match runtime.container_address(&target.key, &target.handle).await {
                Ok(inside) => (inside.unwrap_or(at), number),
                Err(RuntimeError::Unavailable(_)) => return Err(ProbeError::Runtime),
                Err(error) => return Err(format!("port {number}: {error}").into()),
            }
        }
    };
    let ip = match at {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    Ok(SocketAddr::new(ip, *number))
}

/// Whether a connection stays open. The engine's proxy accepts every connection to a published
/// port, and closes it at once if nothing listens in the container.
async fn check_stays_open(
    stream: &TcpStream,
    address: SocketAddr,
    wait: Duration,
) -> Result<(), String> {
    match tokio::time::timeout(wait, stream.peek(&mut [0])).await {
        Ok(Ok(0)) => Err(format!(
            "connection closed on port {}: nothing listens in the container",
            address.port()
        )),
        Ok(Err(error)) => Err(describe_connect_error(&error, address)),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// Describes a connection error.
fn describe_connect_error(error: &io::Error, address: SocketAddr) -> String {
    let what = match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => "connection reset".to_owned(),
        _ => error.to_string(),
    };
    format!("{what} on port {}", address.port())
}

/// Uses the gRPC health checking protocol, over HTTP/2 without TLS. The error text is appended to
/// the description of the check.
async fn grpc(address: SocketAddr, service: &str) -> Result<(), String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| format!(": {error}"))?
        .tcp_nodelay(true);
    let channel = endpoint.connect().await.map_err(|error| match cause_of(&error) {
        Some(cause) => format!(": {}", describe_connect_error(cause, address)),
        None => format!(": {error}"),
    })?;
    let mut client = HealthClient::new(channel).max_decoding_message_size(CHECK_ANSWER_BYTES_MAX);
    let request = HealthCheckRequest { service: service.to_owned() };
    match client.check(request).await {
        Ok(answer) => match answer.into_inner().status() {
            ServingStatus::Serving => Ok(()),
            other => Err(format!(" is {}", other.as_str_name())),
        },
        // A connection error, not a response.
        Err(status) if std::error::Error::source(&status).is_some() => {
            Err(match cause_of(&status) {
                Some(cause) => format!(": {}", describe_connect_error(cause, address)),
                None => format!(": port {} does not speak gRPC", address.port()),
            })
        }
        Err(status) => Err(match status.code() {
            Code::NotFound => ": unknown service".to_owned(),
            Code::Unimplemented => {
                ": the server does not implement the gRPC health service".to_owned()
            }
            _ if status.message().is_empty() => format!(": {}", status.code()),
            code => format!(": {code}: {}", status.message()),
        }),
    }
}

/// The innermost cause, which is the socket's error.
fn cause_of<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e io::Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(cause) = error.downcast_ref::<io::Error>() {
            return Some(cause);
        }
        next = error.source();
    }
    None
}

async fn run(target: &ProbeTarget, command: &[String], asked: &str) -> Result<(), ProbeError> {
    let runtime = target.runtime.as_ref().ok_or(ProbeError::Runtime)?;
    let order = ExecSpec { command: command.to_vec(), check: true, ..ExecSpec::default() };
    // Kept until the end, since dropping it would stop the command.
    let (_input, input_end) = mpsc::channel(1);
    let (output, mut pieces) = mpsc::channel(8);
    let listen = async {
        let mut end = CommandOutput::default();
        while let Some(piece) = pieces.recv().await {
            end.push(piece);
        }
        end
    };
    let run = runtime.exec(&target.key, &target.handle, order, input_end, output);
    let (code, end) = futures::future::join(run, listen).await;
    match code {
        Ok(0) => Ok(()),
        Ok(code) => {
            let tail = end.tail();
            let colon = if tail.is_empty() { "" } else { ": " };
            Err(format!("{asked} exited with code {code}{colon}{tail}").into())
        }
        Err(RuntimeError::Unavailable(_)) => Err(ProbeError::Runtime),
        Err(error) => Err(format!("{asked}: {error}").into()),
    }
}

/// The last output of a command. The order between the two streams is unknown.
#[derive(Default)]
struct CommandOutput {
    out: Vec<u8>,
    err: Vec<u8>,
}

impl CommandOutput {
    fn push(&mut self, piece: ExecOutput) {
        let (end, piece) = match piece {
            ExecOutput::Stdout(piece) => (&mut self.out, piece),
            ExecOutput::Stderr(piece) => (&mut self.err, piece),
        };
        end.extend_from_slice(&piece);
        let from = end.len().saturating_sub(CHECK_OUTPUT_BYTES_MAX);
        end.drain(..from);
    }

    /// The last lines joined to one, standard error last.
    fn tail(&self) -> String {
        let mut lines = Vec::new();
        let mut remaining = CHECK_OUTPUT_BYTES_MAX;
        // If a command prints much on both, standard error is more important.
        for output in [&self.err, &self.out] {
            let text = String::from_utf8_lossy(output);
            for line in text.lines().rev().map(plain).filter(|line| !line.is_empty()) {
                let needed = line.len() + SEPARATOR.len();
                if lines.is_empty() {
                    // At least the end of the last line.
                    let from = line.ceil_char_boundary(line.len().saturating_sub(remaining));
                    lines.push(line[from..].to_owned());
                } else if needed <= remaining {
                    lines.push(line);
                } else {
                    break;
                }
                remaining = remaining.saturating_sub(needed);
            }
        }
        lines.reverse();
        lines.join(SEPARATOR)
    }
}

/// Removes control characters.
fn plain(text: &str) -> String {
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    text.trim().to_owned()
}

/// Joins a text to one line of at most `max` bytes.
fn one_line(text: &str, max: usize) -> String {
    let text = plain(text);
    text[..text.floor_char_boundary(max)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_what_a_command_printed_is_on_one_line() {
        let tail = |out: &str, err: &str| {
            let mut output = CommandOutput::default();
            for piece in out.as_bytes().chunks(100) {
                output.push(ExecOutput::Stdout(piece.to_vec().into()));
            }
            output.push(ExecOutput::Stderr(err.as_bytes().to_vec().into()));
            output.tail()
        };
        assert_eq!(tail("", ""), "");
        assert_eq!(tail("one\n\n two\x1b[0m\n", ""), "one / two [0m");
        assert_eq!(tail("one\n", "two\n"), "one / two");
        let long = "x".repeat(200);
        assert_eq!(tail(&format!("{long}\n{long}\nthe end\n"), ""), format!("{long} / the end"));
        assert_eq!(tail(&format!("first\n{long}\n"), &long), long, "what fits whole");
        let end = tail(&"é".repeat(CHECK_OUTPUT_BYTES_MAX), "");
        assert!(end.len() <= CHECK_OUTPUT_BYTES_MAX && end.ends_with('é'), "{end}");
        let noise: String = (0..1000).map(|i| format!("noise {i}\n")).collect();
        let end = tail(&noise, "no database\n");
        assert!(end.len() <= CHECK_OUTPUT_BYTES_MAX, "{end}");
        assert!(end.ends_with("noise 998 / noise 999 / no database"), "{end}");
    }

    #[test]
    fn what_is_asked_is_named_shortly() {
        let command = vec!["/check".to_owned(), "y".repeat(200)];
        let text = describe_probe(&Probe::Command { command });
        assert_eq!(text, format!("/check {}…", "y".repeat(73)));
        let port: CheckPort = "rpc".parse().unwrap();
        let grpc = |service: &str| Probe::Grpc { service: service.to_owned(), port: port.clone() };
        assert_eq!(describe_probe(&grpc("")), "gRPC health of the server");
        assert_eq!(describe_probe(&grpc("shop.Cart")), "gRPC health of shop.Cart");
    }
}
