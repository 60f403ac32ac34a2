//! The outbox of notifications. Each receiver has one call in flight, so that its notifications are
//! in order and it delays no other receiver.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use super::destination::{empty_mail, open_destination};
use super::payload;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::env::egress::{Mail, Url};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::model::notification::{Receiver, ReceiverId, ReceiverKind};
use crate::model::time::Timestamp;
use crate::outbox::{self, Outbox, OutboxSender};
use crate::secrets::vault::Vault;
use crate::state::notifications::{
    DeliveryResult, Notification, NotificationChange, ReceiverQueue,
};
use crate::state::{Command, State};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After so many polls an unchanged queue is grouped again, since a suppression may have ended.
const POLLS_PER_GROUPING: usize = 10;
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

/// Delivers the queues of all receivers.
#[derive(Debug)]
pub struct Notifier(pub Vault);

impl Controller for Notifier {
    const NAME: &'static str = "notifications";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            outbox::run(&NotificationCalls::new(&self.0), self.0.consensus(), context).await
        })
    }
}

/// Sends the alert `TestAlert` from this server, once.
///
/// # Errors
/// Why it was not delivered.
pub async fn send_test(vault: &Vault, receiver: &Receiver) -> DeliveryResult {
    let summary = format!("a test of receiver {}; no action is needed", receiver.id);
    let test = Notification::synthetic("TestAlert", &summary, vault.consensus().state_time());
    NotificationCalls::new(vault).send(receiver, &test).await
}

pub(super) struct NotificationCalls {
    vault: Vault,
    sender: OutboxSender,
}

impl NotificationCalls {
    pub(super) fn new(vault: &Vault) -> Self {
        Self { vault: vault.clone(), sender: OutboxSender::new(vault.consensus()) }
    }

    fn state(&self) -> Arc<State> {
        self.vault.consensus().views().borrow().state.clone()
    }

    /// One attempt.
    pub(super) async fn send(
        &self,
        receiver: &Receiver,
        notification: &Notification,
    ) -> DeliveryResult {
        let to = open_destination(&self.vault, receiver).await?;
        let (sender, is_local) = (&self.sender, receiver.local);
        let sent = if receiver.kind == ReceiverKind::Email {
            let (subject, text) = (payload::title(notification), payload::text(notification));
            let mail = Mail { subject, text, ..empty_mail(&to)? };
            sender.mail(mail, is_local).await
        } else {
            let now = self.vault.consensus().env().clock.now();
            let (url, body) = match receiver.kind {
                ReceiverKind::Alertmanager => {
                    (alerts_url(to.url), payload::alertmanager(receiver, notification, now))
                }
                ReceiverKind::Slack => (to.url, payload::slack(notification)),
                _ => (to.url, payload::webhook(receiver, notification)),
            };
            sender.post(&url, is_local, body.to_string()).await.map(drop)
        };
        sent.map(|()| notification.receipt()).map_err(|error| {
            let mut text = error.to_string();
            text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
            text
        })
    }
}

/// Appends the path of Alertmanager's API, unless it is there.
fn alerts_url(base: String) -> String {
    let Ok(mut url) = Url::parse(&base) else { return base };
    let prefix = url.path().trim_end_matches('/').trim_end_matches(ALERTMANAGER_PATH);
    let path = format!("{prefix}{ALERTMANAGER_PATH}");
    url.set_path(&path);
    url.into()
}

/// See [`ReceiverQueue::due`].
fn due(state: &State, queue: &ReceiverQueue, now: Timestamp) -> Result<Notification, Timestamp> {
    queue.due(
        &|alert| queue.receiver.is_suppressed(alert, state.suppression(alert, now).as_ref()),
        now,
    )
}

impl Outbox for NotificationCalls {
    /// The number of receivers has a limit.
    const CONCURRENCY: usize = usize::MAX;
    type Key = ReceiverId;
    type Input = ();

    fn pending(state: &State) -> impl Iterator<Item = (&ReceiverId, ())> {
        let busy = state.notifications().queues().filter(|queue| !queue.is_idle());
        busy.map(|queue| (&queue.receiver.id, ()))
    }

    fn subject(id: &ReceiverId) -> String {
        format!("receiver {id}")
    }

    async fn call(&self, id: &ReceiverId, _: ()) -> Option<Command> {
        let consensus = self.vault.consensus();
        let (queue, notification) = loop {
            let state = self.state();
            let queue = state.notifications().queue(id).filter(|queue| !queue.is_idle())?.clone();
            let due_at = match due(&state, &queue, consensus.state_time()) {
                Ok(notification) => break (queue, notification),
                Err(at) => at,
            };
            drop(state);
            for _ in 0..POLLS_PER_GROUPING {
                tokio::time::sleep(POLL_INTERVAL).await;
                let is_same = Arc::ptr_eq(self.state().notifications().queue(id)?, &queue);
                if !is_same || consensus.state_time() >= due_at {
                    break;
                }
            }
        };
        let result = self.send(&queue.receiver, &notification).await;
        if let (Err(error), 0) = (&result, queue.status.failures) {
            tracing::warn!(receiver = %id, "can't deliver a notification; retrying: {error}");
        }
        Some(NotificationChange::Record(id.clone(), queue.status.version, result).into())
    }
}
