//! Sends rows to a webhook, as lines of JSON.

use std::io;

use rustls::ClientConfig;

use super::AuditReceiver;
use crate::auth::client::is_loopback;
use crate::env::egress::{
    EgressClient, EgressRequest, EgressRoute, EgressRules, SharedEgress, Url,
};

pub(super) struct WebhookReceiver {
    client: EgressClient,
    url: Url,
    token: Option<String>,
}

impl WebhookReceiver {
    pub(super) fn new(
        egress: &SharedEgress,
        url: Url,
        tls: ClientConfig,
        token: Option<String>,
    ) -> Self {
        // A proxy would reach its own host, and may see the token in clear text.
        let is_local = url.host_str().is_some_and(is_loopback);
        let route = if is_local { EgressRoute::Direct } else { EgressRoute::SystemProxy };
        let rules = EgressRules { tls: Some(tls), ..EgressRules::new(route) };
        Self { client: EgressClient::new(egress, rules), url, token }
    }
}

impl AuditReceiver for WebhookReceiver {
    const NAME: &'static str = "webhook";
    const CONTROLLER: &'static str = "audit-webhook";

    async fn send(&self, rows: &[String]) -> io::Result<()> {
        let mut request =
            EgressRequest::post(&self.url).body("application/x-ndjson", rows.join("\n") + "\n");
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        match self.client.send(request).await.map_err(io::Error::other)?.status() {
            status if status.is_success() => Ok(()),
            status => Err(io::Error::other(format!("it answered {status}"))),
        }
    }
}
