//! The start of a connection: INFO in clear text, TLS, and CONNECT with the token.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::access::PERMISSIONS;
use crate::auth::sniff::sniff;
use crate::client::Client;
use crate::control::{Context, Login};
use crate::endpoint::NatsEndpoint;
use crate::error::NatsConnectError;
use crate::limits::{NATS_LINE_BYTES_MAX, NATS_PAYLOAD_BYTES_MAX};
use crate::model::name::ProjectName;
use crate::net::Connection;
use crate::protocol::{ConnectOptions, Operation, Parser, error_line};

/// The version of nats-server from which clients conclude what they can send.
const PROTOCOL_VERSION: &str = "2.10.0";

/// A connection whose client has logged in.
pub(crate) struct Handshake {
    pub(crate) stream: Connection,
    pub(crate) parser: Parser,
    pub(crate) options: ConnectOptions,
    pub(crate) client: Client,
}

fn requires_tls(context: &Context) -> bool {
    context.security.as_ref().is_some_and(|security| !security.accept_insecure)
}

/// The line INFO; `peers` are the addresses of the other servers.
pub(crate) fn info(endpoint: &NatsEndpoint, context: &Context, peers: &[String]) -> String {
    let me = endpoint.consensus.me();
    let mut info = json!({
        "server_id": format!("{:016X}", me.id),
        "server_name": me.name.as_str(),
        "version": PROTOCOL_VERSION,
        "go": "",
        "proto": 1,
        "host": endpoint.addr.ip().to_string(),
        "port": endpoint.addr.port(),
        "headers": true,
        "jetstream": true,
        "max_payload": NATS_PAYLOAD_BYTES_MAX,
        "auth_required": context.security.is_some(),
        "tls_required": requires_tls(context),
        "tls_available": context.security.is_some(),
    });
    if !peers.is_empty() {
        info["connect_urls"] = peers.iter().chain([&endpoint.client_addr]).cloned().collect();
    }
    format!("INFO {info}\r\n")
}

pub(crate) async fn accept(
    endpoint: &Arc<NatsEndpoint>,
    context: Context,
    mut stream: Connection,
    from: SocketAddr,
) -> io::Result<Handshake> {
    let greeting = info(endpoint, &context, &[]);
    stream.write_all(greeting.as_bytes()).await?;
    let (is_tls, sniffed) = sniff(stream).await?;
    let mut stream: Connection = match &context.security {
        Some(security) if is_tls => Box::new(security.acceptor.accept(sniffed).await?),
        _ => Box::new(sniffed),
    };
    let mut parser = Parser::default();
    let error = loop {
        match parser.parse() {
            Ok(None) if parser.input.len() <= NATS_LINE_BYTES_MAX => {
                if stream.read_buf(&mut parser.input).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            _ if !is_tls && requires_tls(&context) => break NatsConnectError::TlsRequired,
            Ok(Some(Operation::Connect(mut options))) => {
                match log_in(endpoint, context, from, is_tls, &mut options).await {
                    Ok(client) => return Ok(Handshake { stream, parser, options, client }),
                    Err(error) => break error,
                }
            }
            Ok(_) => break NatsConnectError::ConnectMissing,
            Err(error) => break NatsConnectError::Protocol(error),
        }
    };
    stream.write_all(error_line(&error.to_string()).as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread input resets the connection, and the client may lose the error.
    let mut rest = stream.take(NATS_LINE_BYTES_MAX as u64);
    let _ = rest.read_to_end(&mut Vec::new()).await;
    Err(io::Error::other(error))
}

async fn log_in(
    endpoint: &Arc<NatsEndpoint>,
    context: Context,
    from: SocketAddr,
    is_tls: bool,
    options: &mut ConnectOptions,
) -> Result<Client, NatsConnectError> {
    let take = |field: &mut Option<String>| field.take().filter(|text| !text.is_empty());
    if take(&mut options.nkey).is_some() || take(&mut options.jwt).is_some() {
        return Err(NatsConnectError::UnsupportedCredentials);
    }
    let token = take(&mut options.auth_token);
    let project: Option<ProjectName> = match take(&mut options.user) {
        Some(user) => Some(user.parse().map_err(|_| NatsConnectError::InvalidUser)?),
        None if is_tls => None,
        // Clients send the `shop` of `nats://shop@host` as a token.
        None => token.as_ref().and_then(|text| text.parse().ok()),
    };
    let secret = take(&mut options.pass).or(token);
    let (login, project) = Login::open(&context, (from, is_tls), secret, project, PERMISSIONS)
        .await
        .map_err(|problem| {
            if problem.status.is_server_error() {
                NatsConnectError::Unavailable(problem.detail)
            } else {
                NatsConnectError::Login(problem.detail)
            }
        })?;
    let output = endpoint.router().connect(&project, options.headers);
    let output = output.ok_or(NatsConnectError::TooManyConnections)?;
    Ok(Client { context, project, login, endpoint: endpoint.clone(), output })
}
