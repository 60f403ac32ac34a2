//! Sends rows to a webhook, as lines of JSON.

use std::io;

use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::Instant;

use super::AuditReceiver;
use crate::auth::client::is_loopback;
use crate::clock::SharedClock;
use crate::env::Env;
use crate::env::egress::header::RETRY_AFTER;
use crate::env::egress::{EgressClient, EgressRequest, EgressRoute, EgressRules, Url};
use crate::model::time::Millis;
use crate::server::limits::RETRY_AFTER_MS_MAX;
use crate::server::parse_retry_after;

pub(super) struct WebhookReceiver {
    client: EgressClient,
    url: Url,
    token: Option<String>,
    clock: SharedClock,
    not_before: Mutex<Option<Instant>>,
}

impl WebhookReceiver {
    pub(super) fn new(env: &Env, url: Url, tls: ClientConfig, token: Option<String>) -> Self {
        // A proxy would reach its own host, and may see the token in clear text.
        let is_local = url.host_str().is_some_and(is_loopback);
        let route = if is_local { EgressRoute::Direct } else { EgressRoute::SystemProxy };
        let rules = EgressRules { tls: Some(tls), ..EgressRules::new(route) };
        let client = EgressClient::new(&env.egress, rules);
        Self { client, url, token, clock: env.clock.clone(), not_before: Mutex::default() }
    }
}

impl AuditReceiver for WebhookReceiver {
    const NAME: &'static str = "webhook";
    const CONTROLLER: &'static str = "audit-webhook";

    fn not_before(&self) -> Option<Instant> {
        self.not_before.lock().take()
    }

    async fn send(&self, rows: &[String]) -> io::Result<()> {
        let mut request =
            EgressRequest::post(&self.url).body("application/x-ndjson", rows.join("\n") + "\n");
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let response = self.client.send(request).await.map_err(io::Error::other)?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let asked = response.headers().get(RETRY_AFTER).and_then(|one| one.to_str().ok());
        if let Some(pause) = asked.and_then(|text| parse_retry_after(text, self.clock.now())) {
            *self.not_before.lock() =
                Some(Instant::now() + pause.min(Millis(RETRY_AFTER_MS_MAX)).as_duration());
        }
        Err(io::Error::other(format!("it answered {status}")))
    }
}
