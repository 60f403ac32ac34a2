//! Sends requests over the machine's network.

use std::sync::Arc;

use futures::future::BoxFuture;
use reqwest::Client;
use reqwest::redirect::Policy;

use super::addresses::EgressResolver;
use super::message::Authorization;
use super::{
    Egress, EgressClient, EgressError, EgressRequest, EgressResponse, EgressRoute, EgressRules,
    Loopback, Mail,
};
use crate::root_cause;
use crate::tls::{ServerTrust, client_config};

#[derive(Debug)]
pub(crate) struct OsEgress;

impl Egress for OsEgress {
    fn send<'a>(
        &'a self,
        client: &'a EgressClient,
        request: EgressRequest,
    ) -> BoxFuture<'a, Result<EgressResponse, EgressError>> {
        Box::pin(async move {
            let pool = client.pool.get_or_init(|| connection_pool(&client.rules)).clone()?;
            let builder = pool.request(request.method, request.url).headers(request.headers);
            let builder = match request.authorization {
                Some(Authorization::Basic { user, password }) => {
                    builder.basic_auth(user, Some(password))
                }
                Some(Authorization::Bearer(token)) => builder.bearer_auth(token),
                None => builder,
            };
            let mut built = builder.build()?;
            *built.body_mut() = request.body.map(Into::into);
            *built.timeout_mut() = request.timeout;
            Ok(EgressResponse::new(pool.execute(built).await?))
        })
    }

    fn send_mail(
        &self,
        mail: Mail,
        loopback: Loopback,
    ) -> BoxFuture<'_, Result<Vec<String>, EgressError>> {
        Box::pin(super::mail::send(mail, loopback))
    }
}

fn connection_pool(rules: &EgressRules) -> Result<Client, EgressError> {
    // A referer would show the URL to another server.
    let builder = Client::builder().redirect(redirect_policy(rules)).referer(false);
    let mut builder = match rules.route {
        EgressRoute::Restricted(loopback) => builder
            .no_proxy()
            .dns_resolver(Arc::new(EgressResolver(loopback, rules.filter.clone()))),
        EgressRoute::Direct => builder.no_proxy(),
        EgressRoute::SystemProxy => builder,
    };
    let tls = rules.tls.clone().map_or_else(|| client_config(ServerTrust::Host), Ok);
    let tls = tls.map_err(|error| EgressError::Setup(error.to_string()))?;
    builder = builder.tls_backend_preconfigured(tls);
    if rules.sends_user_agent {
        builder = builder.user_agent(concat!("orch/", env!("CARGO_PKG_VERSION")));
    }
    if !rules.reuses_connections {
        builder = builder.pool_max_idle_per_host(0);
    }
    if let Some(timeout) = rules.connect_timeout {
        builder = builder.connect_timeout(timeout);
    }
    if let Some(timeout) = rules.read_timeout {
        builder = builder.read_timeout(timeout);
    }
    builder.build().map_err(|error| EgressError::Setup(root_cause(&error)))
}

fn redirect_policy(rules: &EgressRules) -> Policy {
    let (Some(check), route) = (rules.redirects, rules.route) else { return Policy::none() };
    let filter = rules.filter.clone();
    Policy::custom(move |attempt| {
        if route.check(attempt.url().as_str()).is_err() {
            return attempt.error(EgressError::LeadsToForbidden);
        }
        if let Some(filter) = &filter
            && let Err(error) = filter.check_url(attempt.url().as_str())
        {
            return attempt.error(error);
        }
        match check(attempt.url(), attempt.previous()) {
            Ok(()) => attempt.follow(),
            Err(why) => attempt.error(why),
        }
    })
}
