//! One attempt to deliver a message to an address that a user has given.

use std::time::Duration;

use crate::consensus::Consensus;
use crate::env::egress::{
    EgressClient, EgressError, EgressRequest, EgressRoute, EgressRules, Loopback, Mail,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAIL_TIMEOUT: Duration = Duration::from_secs(20);

/// Each call says with `is_local` whether its author was allowed a server's loopback interface.
#[derive(Debug)]
pub(crate) struct OutboxSender {
    consensus: Consensus,
    /// Also reaches the loopback interface.
    local: EgressClient,
    remote: EgressClient,
}

impl OutboxSender {
    pub(crate) fn new(consensus: &Consensus) -> Self {
        let [local, remote] = [Loopback::Allowed, Loopback::Refused].map(|loopback| {
            let rules = EgressRules::new(EgressRoute::Restricted(loopback));
            EgressClient::new(&consensus.env().egress, rules)
        });
        Self { consensus: consensus.clone(), local, remote }
    }

    fn loopback(&self, is_local: bool) -> Loopback {
        let is_separated = self.consensus.views().borrow().state.ownership().is_active();
        if is_separated && !is_local { Loopback::Refused } else { Loopback::Allowed }
    }

    /// Posts JSON, and describes the response. Any status but 2xx is an error.
    pub(crate) async fn post(
        &self,
        url: &str,
        is_local: bool,
        body: String,
    ) -> Result<String, EgressError> {
        let client = match self.loopback(is_local) {
            Loopback::Allowed => &self.local,
            Loopback::Refused => &self.remote,
        };
        let request = EgressRequest::post(url).body("application/json", body);
        let status = client.send(request.timeout(REQUEST_TIMEOUT)).await?.status();
        let text = format!("the webhook answered {}", status.as_u16());
        if status.is_success() { Ok(text) } else { Err(EgressError::Failed(text)) }
    }

    pub(crate) async fn mail(&self, mail: Mail, is_local: bool) -> Result<(), EgressError> {
        let sent = self.consensus.env().egress.send_mail(mail, self.loopback(is_local));
        let sent = tokio::time::timeout(MAIL_TIMEOUT, sent).await;
        sent.unwrap_or_else(|_| Err(EgressError::Failed("the mail server timed out".to_owned())))
    }
}
