//! The JetStream side of one connection: publishes, acknowledgements, and the order of answers.
//!
//! Publishes and acknowledgements are queued at once, and so are pipelined. One task awaits their
//! results in order and runs API requests in between, so a request sees what was sent before it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use super::error::{ApiError, ApiResult};
use super::pull::Pulls;
use super::{config, requests, wire};
use crate::client::Client;
use crate::consensus::Consistency;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::topic::{PublishAck, SubscriptionId, TopicId};
use crate::protocol::Message;
use crate::server::topics::Pending;

/// Unanswered operations after which the connection is not read.
const OPERATIONS_IN_FLIGHT: usize = 4096;
/// API requests among them.
const REQUESTS_IN_FLIGHT: usize = 8;
/// How long a request without a receiver waits for the newest topics.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// After a failure, no request waits for this long: core messages need no leader.
const CATCH_UP_PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct JetStream {
    client: Arc<Client>,
    answers: Option<mpsc::Sender<BoxFuture<'static, ()>>>,
    requests: Arc<Semaphore>,
    pulls: Pulls,
    next_catch_up: Instant,
}

/// A role's rule for some names covers only the project's own topics.
pub(super) fn rule_name<'a>(client: &Client, topic: &'a TopicId) -> Option<&'a str> {
    (topic.project == client.project).then_some(&*topic.name)
}

/// Checks the token in its own project. The state checks the project's grant.
pub(super) fn authorize(client: &Client, verb: Verb, topic: &TopicId) -> ApiResult<()> {
    let permission = Permission::new(verb, Kind::Topic);
    let checked = client.login.needs(permission, &client.project, rule_name(client, topic));
    checked.map_err(|refusal| ApiError::other(403, refusal))
}

/// The IDs of a consumer, if the token may subscribe.
pub(super) fn consumer_ids(
    client: &Client,
    stream: &str,
    consumer: &str,
) -> ApiResult<(TopicId, SubscriptionId)> {
    let topic = wire::topic_id(&client.project, stream)?;
    authorize(client, Verb::Subscribe, &topic)?;
    Ok((topic, SubscriptionId::new(&client.project, consumer)?))
}

pub(super) fn send_status(client: &Client, inbox: &str, status: &str) {
    let headers = Bytes::from(format!("NATS/1.0 {status}\r\n\r\n"));
    client.send(inbox, &Message { subject: inbox.to_owned(), headers, ..Message::default() });
}

fn send_answer(client: &Client, inbox: Option<String>, answer: ApiResult<String>) {
    let Some(subject) = inbox else { return };
    let body = Bytes::from(answer.unwrap_or_else(|error| error.into_json().to_string()));
    let message = Message { subject, body, ..Message::default() };
    client.send(&message.subject, &message);
}

impl JetStream {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        let requests = Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT));
        Self {
            client,
            answers: None,
            requests,
            pulls: Pulls::default(),
            next_catch_up: Instant::now(),
        }
    }

    /// Handles a published message, and returns whether it was for JetStream.
    pub(crate) async fn publish(&mut self, message: &Message) -> bool {
        let (client, inbox) = (self.client.clone(), message.reply.clone());
        if let Some(rest) = message.subject.strip_prefix("$JS.ACK.") {
            // Clients take every answer but "no responders" as a confirmation.
            let Some(pending) = settle(&client, rest, &message.body).await else { return false };
            self.enqueue(Box::pin(async move {
                match (pending.await, inbox) {
                    (Err(_), Some(inbox)) => send_status(&client, &inbox, "503"),
                    (_, inbox) => send_answer(&client, inbox, Ok(String::new())),
                }
            }))
            .await;
        } else if let Some(rest) = message.subject.strip_prefix("$JS.API.CONSUMER.MSG.NEXT.") {
            let Some(inbox) = inbox else { return true };
            if let Err(error) = self.pulls.start(&client, rest, &inbox, &message.body) {
                let text = error.description.replace(['\r', '\n'], " ");
                send_status(&client, &inbox, &format!("400 {text}"));
            }
        } else if message.subject.starts_with("$JS.") {
            let permit = self.requests.clone().acquire_owned().await;
            let (subject, body) = (message.subject.clone(), message.body.clone());
            self.enqueue(Box::pin(async move {
                let answer = requests::answer(&client, &subject, &body).await;
                send_answer(&client, inbox, answer.map(|value| value.to_string()));
                drop(permit);
            }))
            .await;
        } else {
            let Some((topic, subject, no_ack)) = topic_of(&client, &message.subject) else {
                return false;
            };
            let inbox = inbox.filter(|_| !no_ack);
            let stream = wire::stream_name(&client.project, &topic);
            let queued = store(&client, &topic, &stream, subject, message).await;
            self.enqueue(Box::pin(async move {
                let answer = confirm(&stream, queued).await;
                send_answer(&client, inbox, answer);
            }))
            .await;
        }
        true
    }

    /// Like [`Self::publish`], for a stream that may just have been created through another server.
    pub(crate) async fn publish_after_catch_up(&mut self, message: &Message) -> bool {
        if Instant::now() < self.next_catch_up {
            return false;
        }
        let read = self.client.context.consensus.read(Consistency::Linearizable);
        if !matches!(timeout(CATCH_UP_TIMEOUT, read).await, Ok(Ok(_))) {
            self.next_catch_up = Instant::now() + CATCH_UP_PAUSE;
        }
        self.publish(message).await
    }

    async fn enqueue(&mut self, answer: BoxFuture<'static, ()>) {
        let answers = self.answers.get_or_insert_with(|| {
            let (sender, mut queue) = mpsc::channel::<BoxFuture<'static, ()>>(OPERATIONS_IN_FLIGHT);
            // Finishes what was read before the connection ended.
            tokio::spawn(async move {
                while let Some(next) = queue.recv().await {
                    next.await;
                }
            });
            sender
        });
        // Fails only while the process stops.
        let _ = answers.send(answer).await;
    }
}

/// The topic of a subject, the subject in its project, and the stream's `no_ack`.
fn topic_of<'a>(client: &Client, subject: &'a str) -> Option<(TopicId, &'a str, bool)> {
    let (owner, subject) = wire::split_subject(&client.project, subject)?;
    if subject.starts_with('$') || subject.starts_with("_INBOX.") {
        return None;
    }
    let state = client.context.topics.state();
    let topic = state.topics().by_subject(&owner, subject)?;
    topic
        .is_visible_to(&client.project)
        .then(|| (topic.id.clone(), subject, config::no_ack(&topic.spec)))
}

async fn store(
    client: &Client,
    topic: &TopicId,
    stream: &str,
    subject: &str,
    message: &Message,
) -> ApiResult<Pending<PublishAck>> {
    authorize(client, Verb::Publish, topic)?;
    let mut content = wire::read_headers(&message.headers, stream)?;
    content.subject = subject.to_owned();
    content.body = message.body.clone();
    Ok(client.context.topics.publish(&client.project, topic, content).await)
}

async fn confirm(stream: &str, queued: ApiResult<Pending<PublishAck>>) -> ApiResult<String> {
    let ack = queued?.await?;
    let duplicate = if ack.duplicate { r#","duplicate":true"# } else { "" };
    Ok(format!(r#"{{"stream":"{stream}","seq":{}{duplicate}}}"#, ack.seq))
}

async fn settle(client: &Client, subject: &str, body: &[u8]) -> Option<Pending<()>> {
    let (stream, consumer, receipt) = wire::read_ack_subject(subject)?;
    let (topic, subscription) = consumer_ids(client, stream, consumer).ok()?;
    let settlement = wire::read_settlement(body)?;
    Some(client.context.topics.settle(&topic, &subscription, receipt, settlement).await)
}
