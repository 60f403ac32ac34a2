//! Asks another service whether a request may pass, in the way that oauth2-proxy and Authelia expect
//! from Traefik and Caddy.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, SET_COOKIE, TE, UPGRADE,
};
use http::{HeaderName, HeaderValue, Response, request};
use parking_lot::Mutex;

use crate::env::egress::{
    EgressClient, EgressError, EgressRequest, EgressRoute, EgressRules, Loopback, SharedEgress, Url,
};
use crate::model::name::JobId;
use crate::model::nodes::agent::DOMAIN;
use crate::proxy::Shared;
use crate::proxy::error::ForwardError;
use crate::proxy::forwarding::forward::Forwarding;
use crate::proxy::messages::bodies::ResponseBody;
use crate::proxy::messages::headers::{remove_hop_by_hop, remove_with_aliases};
use crate::proxy::replicas::backend::Backend;
use crate::proxy::replicas::private_conns::authenticates_connection;
use crate::services::Services;

const AUTH_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a response, such as a login page.
const BODY_BYTES: usize = 1 << 20;
/// With this many clients, all are dropped, so that those of former routes don't accumulate.
const CLIENTS_KEPT: usize = 1024;

/// The job that has written a URL, with what else its client's filter depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct UrlOwner {
    project: String,
    job: String,
    called: Option<JobId>,
    port: Option<u16>,
    calls_loopback: bool,
}

/// The clients of all routes, by the owner of the URL and by whether they reuse connections. No
/// job gets a connection that the filter has allowed to another.
#[derive(Debug)]
pub(super) struct AuthClients {
    egress: SharedEgress,
    all: Mutex<BTreeMap<AuthClientKey, Arc<EgressClient>>>,
}

type AuthClientKey = (Option<UrlOwner>, bool);

impl AuthClients {
    pub(super) fn new(egress: &SharedEgress) -> Self {
        Self { egress: egress.clone(), all: Mutex::default() }
    }

    fn get(
        &self,
        services: &Services,
        owner: Option<UrlOwner>,
        reuses_connections: bool,
    ) -> Arc<EgressClient> {
        let mut all = self.all.lock();
        if all.len() >= CLIENTS_KEPT {
            all.clear();
        }
        let client = all.entry((owner, reuses_connections)).or_insert_with_key(|(owner, _)| {
            let may_be_local = owner.as_ref().is_none_or(|owner| owner.calls_loopback);
            let loopback = if may_be_local { Loopback::Allowed } else { Loopback::Refused };
            let filter = owner
                .as_ref()
                .map(|it| services.filter_for(&it.project, &it.job, it.called.clone()));
            let rules = EgressRules::new(EgressRoute::Restricted(loopback));
            let rules = EgressRules { filter, reuses_connections, ..rules };
            Arc::new(EgressClient::new(&self.egress, rules))
        });
        client.clone()
    }
}

#[derive(Debug)]
pub(super) struct ForwardAuth {
    pub(super) url: String,
    /// The job in the URL, as admission has read it.
    pub(super) job: Option<JobId>,
    /// Copied from its response to the request.
    pub(super) headers: Vec<HeaderName>,
    /// Whether the proxy refuses the URL's address; none before the first attempt.
    pub(super) is_refused: Mutex<Option<bool>>,
}

fn unavailable(why: impl std::fmt::Display) -> ForwardError {
    ForwardError::AuthUnavailable(format!("auth.forward: {why}"))
}

impl ForwardAuth {
    /// Returns the service's refusal, or else the cookies that it sets.
    pub(super) async fn check(
        &self,
        of: &Forwarding<'_>,
        request: &mut request::Parts,
    ) -> Result<ControlFlow<Response<ResponseBody>, Vec<HeaderValue>>, ForwardError> {
        let _permit =
            of.backend.try_acquire().ok_or(ForwardError::Busy(of.backend.exposed.max_requests))?;
        let (url, owner) = self.target(&of.client.shared, of.backend)?;
        let mut question = EgressRequest::get(url).timeout(AUTH_TIMEOUT);
        question.headers = request.headers.clone();
        remove_hop_by_hop(&mut question.headers);
        for name in [HOST, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, TE, UPGRADE] {
            question.headers.remove(name);
        }
        // The service decides by these, so that not even a trusted proxy may state them.
        let method = request.method.as_str();
        let uri = request.uri.path_and_query().map_or("/", |uri| uri.as_str());
        let scheme = if of.secure { "https" } else { "http" };
        for (name, value) in [
            ("x-forwarded-method", Some(method)),
            ("x-forwarded-proto", Some(scheme)),
            ("x-forwarded-host", Some(of.host)),
            ("x-forwarded-uri", Some(uri)),
            ("x-forwarded-for", Some(&of.from.to_string())),
            ("x-forwarded-prefix", None),
            ("x-original-method", Some(method)),
            ("x-original-uri", Some(uri)),
            ("x-original-url", Some(&format!("{scheme}://{}{uri}", of.host))),
        ] {
            let name = HeaderName::from_static(name);
            remove_with_aliases(&mut question.headers, &name);
            if let Some(value) = value {
                question.headers.insert(name, value.parse().map_err(unavailable)?);
            }
        }
        let shared = &of.client.shared;
        // The service may sign in the connection, which no other request must use then.
        let is_shared =
            !authenticates_connection(&question.headers) && !of.backend.exposed.rules.without_reuse;
        if !is_shared {
            // The service then closes first, and no port of the proxy stays in TIME-WAIT.
            question.headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let client = shared.rules.auth_clients.get(&shared.services, owner, is_shared);
        let mut answer = client.send(question).await.map_err(|error| match error {
            EgressError::Forbidden => unavailable("proxies don't call this address"),
            // Clients see this text, and the names of nodes are not theirs to know.
            EgressError::UnresolvedNode(_) => unavailable(
                "the port's number is protected on a node whose addresses are not all known; \
                 use another port, or see: orch help network-reference",
            ),
            error => unavailable(error),
        })?;
        let body = answer.body(BODY_BYTES).await.map_err(unavailable)?;
        if !answer.status().is_success() {
            let mut refusal = Response::new(ResponseBody::text(body));
            (*refusal.status_mut(), *refusal.headers_mut()) =
                (answer.status(), answer.headers().clone());
            remove_hop_by_hop(refusal.headers_mut());
            of.backend.counts.refused.add(refusal.status().as_u16());
            return Ok(ControlFlow::Break(refusal));
        }
        for name in &self.headers {
            remove_with_aliases(&mut request.headers, name);
            for value in answer.headers().get_all(name) {
                request.headers.append(name, value.clone());
            }
        }
        Ok(ControlFlow::Continue(answer.headers().get_all(SET_COOKIE).iter().cloned().collect()))
    }

    /// Finds out whether the proxy refuses the address. The service's answer does not matter.
    pub(super) async fn check_address(&self, shared: &Shared, backend: &Backend) {
        if *self.is_refused.lock() == Some(false) {
            return;
        }
        let Ok((url, owner @ Some(_))) = self.target(shared, backend) else { return };
        *self.is_refused.lock() = Some(false);
        let client = shared.rules.auth_clients.get(&shared.services, owner, false);
        let sent = client.send(EgressRequest::get(url).timeout(AUTH_TIMEOUT)).await;
        let is_refused =
            matches!(sent, Err(EgressError::Forbidden | EgressError::UnresolvedNode(_)));
        *self.is_refused.lock() = Some(is_refused);
    }

    /// The URL to call, with its owner unless the proxy has chosen the address. The name of a job
    /// stands for one of its replicas: a proxy's host need not have an agent's DNS.
    fn target(
        &self,
        shared: &Shared,
        backend: &Backend,
    ) -> Result<(Url, Option<UrlOwner>), ForwardError> {
        let mut url = Url::parse(&self.url).map_err(unavailable)?;
        let labels: Vec<_> = url.host_str().unwrap_or_default().split('.').collect();
        // Admission has not read this spelling as a job.
        if self.job.is_none() && matches!(labels[..], [.., _, _, DOMAIN] | [.., _, _, DOMAIN, ""]) {
            return Err(unavailable("not a valid name of a job; use http://JOB.PROJECT.orch"));
        }
        let ("http", [_, _, DOMAIN], Some(JobId { project, name: job })) =
            (url.scheme(), &labels[..], &self.job)
        else {
            let owner = UrlOwner {
                project: backend.project.clone(),
                job: backend.job.clone(),
                called: self.job.clone(),
                port: url.port_or_known_default(),
                calls_loopback: backend.exposed.rules.calls_loopback(),
            };
            return Ok((url, Some(owner)));
        };
        let known = shared.services.read();
        let random = shared.rules.clock.random();
        let address = known.service(project.as_str(), job.as_str()).and_then(|service| {
            let replica =
                service.replicas.get((random as usize).checked_rem(service.replicas.len())?)?;
            let (at, number, host) = replica
                .ports
                .iter()
                .find(|(_, port, _)| url.port().is_none_or(|wanted| wanted == *port))?;
            let host = host.as_ref().unwrap_or(&replica.host);
            known.replica_address(service, host, service.ports.get(*at)?, *number)
        });
        let address = address.ok_or_else(|| {
            let service = known.service(project.as_str(), job.as_str());
            let mut replicas = service.iter().flat_map(|service| &service.replicas);
            if replicas.any(|replica| known.is_unresolved(&replica.host)) {
                return unavailable(format!("{project}/{job} {}", ForwardError::Unresolved));
            }
            unavailable(format!("no ready replica of {project}/{job} publishes the port"))
        })?;
        url.set_ip_host(address.ip())
            .and_then(|()| url.set_port(Some(address.port())))
            .map_err(|()| unavailable("not a valid URL"))?;
        Ok((url, None))
    }
}
