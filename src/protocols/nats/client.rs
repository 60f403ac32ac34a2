//! A client that has logged in, as its connection and `jetstream` share it.

use std::sync::Arc;

use crate::control::{Context, Login};
use crate::endpoint::NatsEndpoint;
use crate::model::name::ProjectName;
use crate::output::Output;
use crate::protocol::Message;

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) context: Context,
    /// The namespace of its subjects.
    pub(crate) project: ProjectName,
    pub(crate) login: Login,
    pub(crate) endpoint: Arc<NatsEndpoint>,
    pub(crate) output: Arc<Output>,
}

impl Client {
    /// Queues a message, with its own subject, for this client's subscriptions of `inbox`. False if
    /// there is none.
    pub(crate) fn send(&self, inbox: &str, message: &Message) -> bool {
        self.endpoint.router().send(&self.output, inbox, message)
    }

    /// Sends a message that has only a status, which may be followed by lines of headers.
    pub(crate) fn send_status(&self, inbox: &str, status: &str) {
        let headers = format!("NATS/1.0 {status}\r\n\r\n").into();
        self.send(inbox, &Message { subject: inbox.to_owned(), headers, ..Message::default() });
    }

    pub(crate) fn is_subscribed(&self, inbox: &str) -> bool {
        self.endpoint.router().is_subscribed(&self.output, inbox)
    }

    /// Waits until little is queued for this client.
    pub(crate) async fn writable(&self) {
        self.output.writable().await;
    }
}
