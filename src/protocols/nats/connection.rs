//! One client's connection: reads its operations, writes its output, and ends it when its token is
//! no longer valid.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncReadExt, ReadHalf};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::client::Client;
use crate::control::Context;
use crate::endpoint::NatsEndpoint;
use crate::error::NatsOperationError;
use crate::handshake::{self, Handshake};
use crate::jetstream::{JetStream, Pushes};
use crate::limits::HANDSHAKE_TIMEOUT_MS;
use crate::net::Connection;
use crate::protocol::{ConnectOptions, Message, Operation, Parser, error_line};
use crate::rpc::v1::NatsMessage;
use crate::{access, subject};

const READ_BYTES: usize = 16 << 10;
/// Interval at which the token, the grants and the list of servers are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Checks without input after which a client gets a PING. After three times as many, it is stale.
const PING_CHECKS: u32 = 40;
/// Time for writing the last output.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// While a receiver is falling behind, a publisher pauses for `STALL_DELAY` after this many bytes.
const STALL_BYTES: usize = 64 << 10;
const STALL_DELAY: Duration = Duration::from_millis(5);

struct ClientSession {
    client: Arc<Client>,
    options: ConnectOptions,
    pushes: Arc<Pushes>,
    idle_checks: AtomicU32,
    /// Clients expect nothing but PONG after their first PING.
    has_pinged: AtomicBool,
}

impl Drop for ClientSession {
    fn drop(&mut self) {
        self.client.endpoint.router().disconnect(self.client.output.id);
        self.pushes.stop_unbound();
        self.client.output.close();
    }
}

pub(crate) async fn serve(
    endpoint: Arc<NatsEndpoint>,
    context: Context,
    stream: Connection,
    from: SocketAddr,
) {
    // Boxed, since an open connection needs much less memory.
    let handshake = Box::pin(handshake::accept(&endpoint, context, stream, from));
    let accepted = tokio::select! {
        accepted = handshake => accepted,
        () = sleep(Duration::from_millis(HANDSHAKE_TIMEOUT_MS)) => return,
        () = endpoint.stop.cancelled() => return,
    };
    let Handshake { stream, parser, options, client } = match accepted {
        Ok(handshake) => handshake,
        Err(error) => {
            tracing::debug!(%from, %error, "NATS connection failed");
            return;
        }
    };
    let (reader, writer) = tokio::io::split(stream);
    let output = client.output.clone();
    let queue = client.output.clone();
    let writing = AbortOnDropHandle::new(tokio::spawn(async move { queue.write_to(writer).await }));
    let session = ClientSession {
        client: Arc::new(client),
        options,
        pushes: Arc::default(),
        idle_checks: AtomicU32::new(0),
        has_pinged: AtomicBool::new(false),
    };
    let ended = tokio::select! {
        ended = session.read(reader, parser) => ended,
        error = session.monitor() => Err(error),
        () = endpoint.stop.cancelled() => Ok(()),
        // Without an error, after which some clients would not reconnect.
        () = output.too_slow.cancelled() => Ok(()),
    };
    if output.too_slow.is_cancelled() {
        let who = session.client.login.name();
        tracing::warn!(%from, who, "disconnected a slow consumer of NATS messages");
    }
    if let Err(error) = ended {
        output.line(error_line(error));
    }
    drop(session);
    let _ = timeout(CLOSE_TIMEOUT, writing).await;
    output.discard();
}

impl ClientSession {
    /// Handles operations until the client closes the connection or violates the protocol, or until
    /// a refusal can't be confirmed.
    async fn read(
        &self,
        mut reader: ReadHalf<Connection>,
        mut parser: Parser,
    ) -> Result<(), &'static str> {
        let mut jetstream = JetStream::new(self.client.clone(), self.pushes.clone());
        let mut congested_bytes = 0;
        let endpoint = &self.client.endpoint;
        let output = &self.client.output;
        self.answer(Ok(()));
        loop {
            tokio::task::coop::consume_budget().await;
            let Some(operation) = parser.parse()? else {
                parser.input.reserve(READ_BYTES);
                if !matches!(reader.read_buf(&mut parser.input).await, Ok(1..)) {
                    return Ok(());
                }
                self.idle_checks.store(0, Relaxed);
                continue;
            };
            match operation {
                Operation::Connect(_) => return Err("CONNECT repeated; open another connection"),
                Operation::Publish(message) => {
                    let result = self.publish(message, &mut jetstream, &mut congested_bytes).await;
                    if matches!(result, Err(NatsOperationError::NoLeader)) {
                        return Ok(());
                    }
                    self.answer(result);
                }
                Operation::Subscribe { subject, queue, sid } => {
                    if subject::is_pattern(&subject)
                        && access::would_deny_subscribe(&self.client, &subject)
                        && self.catch_up().await.is_err()
                    {
                        return Ok(());
                    }
                    self.answer(self.subscribe(sid, &subject, queue.as_deref()));
                }
                Operation::Unsubscribe { sid, max } => {
                    endpoint.router().unsubscribe(output.id, &sid, max);
                    jetstream.stop_unsubscribed();
                    self.answer(Ok(()));
                }
                Operation::Ping => {
                    output.line("PONG\r\n");
                    self.has_pinged.store(true, Relaxed);
                }
                Operation::Pong => {}
            }
            while congested_bytes >= STALL_BYTES {
                congested_bytes -= STALL_BYTES;
                sleep(STALL_DELAY).await;
            }
        }
    }

    /// Waits for the newest state, since only that one refuses an operation.
    async fn catch_up(&self) -> Result<(), NatsOperationError> {
        // Boxed, since each open connection would otherwise have its size.
        let newest = Box::pin(self.client.context.catch_up()).await;
        newest.map(drop).map_err(|_| NatsOperationError::NoLeader)
    }

    fn answer(&self, result: Result<(), NatsOperationError>) {
        match result {
            Ok(()) if self.options.verbose => self.client.output.line("+OK\r\n"),
            Ok(()) => {}
            Err(error) => self.client.output.line(error_line(&error.to_string())),
        }
    }

    fn subscribe(
        &self,
        sid: String,
        written: &str,
        queue: Option<&str>,
    ) -> Result<(), NatsOperationError> {
        if !subject::is_pattern(written) {
            return Err(NatsOperationError::InvalidSubject);
        }
        access::check_subscribe(&self.client, written, queue)?;
        if !self.client.endpoint.router().subscribe(&self.client.output, sid, written, queue) {
            return Err(NatsOperationError::TooManySubscriptions);
        }
        self.pushes.start(&self.client, written);
        Ok(())
    }

    async fn publish(
        &self,
        message: Message,
        jetstream: &mut JetStream,
        congested_bytes: &mut usize,
    ) -> Result<(), NatsOperationError> {
        let client = &self.client;
        let is_api = message.subject.starts_with("$JS.");
        if !is_api && !subject::is_literal(&message.subject) {
            return Err(NatsOperationError::InvalidPublishSubject);
        }
        if let Some(reply) = &message.reply {
            access::check_reply(&message.subject, reply)?;
        }
        let is_reply = client.output.may_reply(&message.subject);
        let may_be_denied =
            !is_api && !is_reply && access::would_deny_publish(client, &message.subject);
        if may_be_denied {
            self.catch_up().await?;
        }
        let mut has_receiver = !is_reply && jetstream.publish(&message).await;
        if !is_api {
            if may_be_denied {
                access::check_publish(client, &message.subject)?;
            }
            let routed = NatsMessage {
                subject: subject::qualify(client.project.as_str(), &message.subject),
                project: client.project.to_string(),
                // Otherwise two projects could answer each other for good, without a grant.
                reply: if is_reply {
                    String::new()
                } else {
                    message.reply.clone().unwrap_or_default()
                },
                headers: message.headers.clone(),
                body: message.body.clone(),
                ..NatsMessage::default()
            };
            let skip = (self.options.echo == Some(false)).then_some(client.output.id);
            let outcome = client.endpoint.publish(&routed, skip);
            has_receiver |= outcome.has_receiver;
            if outcome.is_congested {
                *congested_bytes +=
                    size_of::<NatsMessage>() + routed.headers.len() + routed.body.len();
            }
            if !has_receiver && !routed.reply.is_empty() {
                has_receiver = jetstream.publish_after_catch_up(&message).await;
            }
        }
        let wants_status = self.options.no_responders && self.options.headers;
        if let Some(subject) = message.reply
            && wants_status
            && !has_receiver
        {
            client.send_status(&subject, "503");
        }
        Ok(())
    }

    fn end_revoked_subscriptions(&self) {
        let Client { endpoint, output, .. } = &*self.client;
        let subscriptions = endpoint.router().subscriptions(output.id);
        for (sid, written, queue) in subscriptions {
            if let Err(error) = access::check_subscribe(&self.client, &written, queue.as_deref()) {
                endpoint.router().unsubscribe(output.id, &sid, 0);
                output.line(error_line(&error.to_string()));
            }
        }
    }

    /// Runs the periodic checks; returns why the connection has to end.
    async fn monitor(&self) -> &'static str {
        let Client { context, login, endpoint, output, .. } = &*self.client;
        let mut checked: Option<u64> = None;
        let mut announced: Vec<String> = Vec::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            if !login.is_valid(&self.client.project) {
                // Clients reconnect after this error, with a new token if they have one.
                return "User Authentication Expired";
            }
            let revision = endpoint.state().topics().revision();
            if checked.replace(revision) != Some(revision) {
                self.end_revoked_subscriptions();
            }
            self.pushes.update(&self.client);
            let idle = self.idle_checks.fetch_add(1, Relaxed) + 1;
            if idle >= 3 * PING_CHECKS {
                return "Stale Connection";
            }
            if idle.is_multiple_of(PING_CHECKS) {
                output.line("PING\r\n");
            }
            let peers = endpoint.router().peer_addrs();
            if peers != announced && self.options.protocol >= 1 && self.has_pinged.load(Relaxed) {
                output.line(handshake::info(endpoint, context, &peers));
                announced = peers;
            }
        }
    }
}
