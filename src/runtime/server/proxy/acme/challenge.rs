//! Proves control of a host name: by HTTP-01 through the proxies, and for a wildcard by DNS-01
//! through a webhook with the requests of lego's `httpreq` provider.
//!
//! A response is stored with its order, since an authority may validate between two attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, Order};

use super::failure::{OrderError, unavailable};
use super::transport::REQUEST_TIMEOUT;
use super::worker::AcmeWorker;
use crate::consensus::ProposeError;
use crate::env::egress::{EgressClient, EgressRequest, EgressRoute, EgressRules, Url};
use crate::limits::ACME_ANSWERS_MAX;
use crate::model::certificate::{AcmeOrder, DnsWebhook};
use crate::model::expose::HostPattern;
use crate::state::certificates::CertificateChange;

/// Time for a challenge response to reach all proxies.
const PROPAGATION_DELAY: Duration = Duration::from_millis(500);

impl AcmeWorker {
    /// Publishes the response to the order's challenge, and asks the authority to validate it,
    /// unless an earlier attempt has done so.
    pub(super) async fn respond(
        &self,
        host: &HostPattern,
        order: &mut Order,
        stored: &mut AcmeOrder,
    ) -> Result<(), OrderError> {
        let mut authorizations = order.authorizations();
        // An order has one name.
        let Some(authorization) = authorizations.next().await else { return Ok(()) };
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            return Ok(());
        }
        let dns = self.config.dns.as_ref().zip(host.domain());
        let (kind, name) = match dns {
            Some(_) => (ChallengeType::Dns01, "dns-01"),
            None => (ChallengeType::Http01, "http-01"),
        };
        let Some(mut challenge) = authorization.challenge(kind) else {
            return Err(OrderError::Refused(format!("the authority offers no {name} challenge")));
        };
        let is_pending = challenge.status == ChallengeStatus::Pending;
        if !is_pending && stored.challenge.is_some() {
            return Ok(());
        }
        // Some DNS providers refuse a record that they already have.
        self.remove_record(host, stored).await;
        let key = challenge.key_authorization();
        let value = if dns.is_some() { key.dns_value() } else { key.as_str().to_owned() };
        stored.challenge = Some((challenge.token.clone(), value.clone()));
        self.set_order(host, Some(stored.clone())).await?;
        let mut delay = PROPAGATION_DELAY;
        if let Some((webhook, domain)) = dns {
            self.call_webhook(webhook, "present", domain, &value).await?;
            delay = webhook.wait.as_duration();
        }
        if is_pending {
            tokio::time::sleep(delay).await;
            challenge.set_ready().await?;
        }
        Ok(())
    }

    /// Gives the proxies the responses of all open orders; if there are too many, of those that
    /// continue first.
    pub(super) async fn publish_answers(&self) -> Result<(), ProposeError> {
        let _guard = self.answers_lock.lock().await;
        let state = self.state();
        let table = state.certificates();
        let mut orders: Vec<_> = self.orders().into_iter().collect();
        orders.retain(|(host, _)| host.domain().is_none());
        orders.sort_by_key(|(host, _)| table.failure(host).map(|failure| failure.again_at));
        let answers: BTreeMap<String, String> = orders
            .into_iter()
            .filter_map(|(_, one)| one.challenge)
            .take(ACME_ANSWERS_MAX)
            .collect();
        if table.answers().eq(answers.iter()) {
            return Ok(());
        }
        self.change(CertificateChange::SetAnswers(answers.into_iter().collect())).await
    }

    /// Removes the DNS record of an order, if it has one. One that stays does not fail the order.
    pub(super) async fn remove_record(&self, host: &HostPattern, order: &AcmeOrder) {
        if let Some((webhook, domain)) = self.config.dns.as_ref().zip(host.domain())
            && let Some((_, value)) = &order.challenge
            && let Err(error) = self.call_webhook(webhook, "cleanup", domain, value).await
        {
            tracing::warn!(%host, "the TXT record of a challenge was not removed: {error}");
        }
    }

    async fn call_webhook(
        &self,
        webhook: &DnsWebhook,
        verb: &str,
        domain: &str,
        value: &str,
    ) -> Result<(), OrderError> {
        let mut url = Url::parse(&webhook.url).map_err(unavailable)?;
        let path = format!("{}/{verb}", url.path().trim_end_matches('/'));
        url.set_path(&path);
        let body =
            serde_json::json!({ "fqdn": format!("_acme-challenge.{domain}."), "value": value });
        let mut request = EgressRequest::post(url).body("application/json", body.to_string());
        if let Some((user, password)) = &webhook.login {
            request = request.basic_auth(user, password);
        }
        let rules = EgressRules::new(EgressRoute::Direct);
        let client = EgressClient::new(&self.consensus.env().egress, rules);
        let why = match client.send(request.timeout(REQUEST_TIMEOUT)).await {
            Ok(response) if response.status().is_success() => return Ok(()),
            Ok(response) => response.status().to_string(),
            Err(error) => error.to_string(),
        };
        Err(OrderError::Unavailable(format!("--acme-dns-webhook: POST /{verb} failed: {why}")))
    }
}
