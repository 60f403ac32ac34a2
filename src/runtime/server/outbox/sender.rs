//! One attempt to deliver a message to an address that a user has given.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::consensus::Consensus;
use crate::env::egress::{
    EgressClient, EgressError, EgressRequest, EgressRoute, EgressRules, Loopback, Mail, header,
};
use crate::limits::RETRY_AFTER_MS_MAX;
use crate::model::time::{Millis, Timestamp};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAIL_TIMEOUT: Duration = Duration::from_secs(20);

/// Each call says with `is_local` whether its author was allowed a server's loopback interface.
pub(crate) struct OutboxSender {
    consensus: Consensus,
    /// Also reaches the loopback interface.
    local: EgressClient,
    remote: EgressClient,
    /// For requests in flight. A call that waits for a `Retry-After` has none.
    permits: Semaphore,
    /// The time before which a URL gets no request.
    pauses: Mutex<BTreeMap<String, Instant>>,
}

impl OutboxSender {
    pub(crate) fn new(consensus: &Consensus) -> Self {
        let [local, remote] = [Loopback::Allowed, Loopback::Refused].map(|loopback| {
            let rules = EgressRules::new(EgressRoute::Restricted(loopback));
            EgressClient::new(&consensus.env().egress, rules)
        });
        Self {
            consensus: consensus.clone(),
            local,
            remote,
            permits: Semaphore::new(Semaphore::MAX_PERMITS),
            pauses: Mutex::default(),
        }
    }

    /// With at most this number of requests in flight.
    pub(crate) fn limited(consensus: &Consensus, requests: usize) -> Self {
        Self { permits: Semaphore::new(requests), ..Self::new(consensus) }
    }

    fn loopback(&self, is_local: bool) -> Loopback {
        let is_separated = self.consensus.views().borrow().state.ownership().is_active();
        if is_separated && !is_local { Loopback::Refused } else { Loopback::Allowed }
    }

    /// Sends nothing to a URL for a time.
    pub(crate) fn pause(&self, url: &str, time: Duration) {
        let mut pauses = self.pauses.lock();
        let now = Instant::now();
        pauses.retain(|_, until| *until > now);
        let until = pauses.entry(url.to_owned()).or_insert(now);
        *until = (now + time).max(*until);
    }

    /// What is left of that time.
    pub(crate) fn paused_for(&self, url: &str) -> Option<Duration> {
        let pauses = self.pauses.lock();
        pauses.get(url)?.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
    }

    /// Posts JSON, and describes the response. Any status but 2xx is an error.
    pub(crate) async fn post(
        &self,
        url: &str,
        is_local: bool,
        body: String,
    ) -> Result<String, EgressError> {
        self.send(url, is_local, EgressRequest::post(url).body("application/json", body)).await
    }

    /// Like [`Self::post`]. It first waits for the last `Retry-After` of the `destination`.
    pub(crate) async fn send(
        &self,
        destination: &str,
        is_local: bool,
        request: EgressRequest,
    ) -> Result<String, EgressError> {
        if let Some(left) = self.paused_for(destination) {
            sleep(left).await;
        }
        let _permit = self.permits.acquire().await;
        let client = match self.loopback(is_local) {
            Loopback::Allowed => &self.local,
            Loopback::Refused => &self.remote,
        };
        let response = client.send(request.timeout(REQUEST_TIMEOUT)).await?;
        let text = format!("the webhook answered {}", response.status().as_u16());
        if response.status().is_success() {
            return Ok(text);
        }
        let asked = response.headers().get(header::RETRY_AFTER).and_then(|one| one.to_str().ok());
        let now = self.consensus.env().clock.now();
        let Some(pause) = asked.and_then(|text| parse_retry_after(text, now)) else {
            return Err(EgressError::Failed(text));
        };
        let pause = pause.min(Millis(RETRY_AFTER_MS_MAX));
        self.pause(destination, pause.as_duration());
        Err(EgressError::Failed(format!("{text}; retrying after {pause}")))
    }

    /// Returns the refusals of single recipients.
    pub(crate) async fn mail(
        &self,
        mail: Mail,
        is_local: bool,
    ) -> Result<Vec<String>, EgressError> {
        let sent = self.consensus.env().egress.send_mail(mail, self.loopback(is_local));
        let sent = tokio::time::timeout(MAIL_TIMEOUT, sent).await;
        sent.unwrap_or_else(|_| Err(EgressError::Failed("the mail server timed out".to_owned())))
    }
}

/// Reads the header `Retry-After`: seconds or a date (RFC 9110, 10.2.3).
pub fn parse_retry_after(text: &str, now: Timestamp) -> Option<Millis> {
    if let Ok(seconds) = text.parse::<u64>() {
        return Some(Millis(seconds.saturating_mul(1000)));
    }
    let at = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(Timestamp(u64::try_from(at.as_millisecond()).ok()?).since(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let texts =
            ["20", "Thu, 01 Jan 1970 00:01:00 GMT", "Thu, 01 Jan 1970 00:00:01 GMT", "soon"];
        let pauses = texts.map(|text| parse_retry_after(text, Timestamp(5000)).map(|one| one.0));
        assert_eq!(pauses, [Some(20_000), Some(55_000), Some(0), None]);
    }
}
