//! Who may call what over gRPC: one table for all methods, checked before any service sees the
//! request.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{Either, Ready, ready};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use super::credentials::Shown;
use super::identity::Identity;
use super::members::Caller;
use crate::model::access::MemberRole;
use crate::rpc::RETIRED;

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Who {
    /// Also a host that is not a member yet.
    Anybody,
    /// Members of any role.
    Members,
    /// Members of this role.
    Only(MemberRole),
    /// Those that measure: agents and proxies.
    Measuring,
}

/// Every method of `proto/orch.proto`.
const METHODS: &[(&str, Who)] = &[
    ("/orch.v1.Raft/Vote", Who::Only(MemberRole::Server)),
    ("/orch.v1.Raft/PreVote", Who::Only(MemberRole::Server)),
    ("/orch.v1.Raft/Append", Who::Only(MemberRole::Server)),
    ("/orch.v1.Raft/Snapshot", Who::Only(MemberRole::Server)),
    ("/orch.v1.Raft/TransferLeader", Who::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/Join", Who::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/Propose", Who::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/ReadIndex", Who::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/Ask", Who::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/Status", Who::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/RemoveServer", Who::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/TransferLeadership", Who::Only(MemberRole::Server)),
    ("/orch.v1.ZooKeeper/TouchSessions", Who::Only(MemberRole::Server)),
    ("/orch.v1.Admission/Admit", Who::Anybody),
    ("/orch.v1.Admission/Renew", Who::Members),
    ("/orch.v1.Admission/Keys", Who::Only(MemberRole::Server)),
    ("/orch.v1.Endpoints/Follow", Who::Members),
    ("/orch.v1.Proxies/Certificates", Who::Only(MemberRole::Proxy)),
    ("/orch.v1.Proxies/Certify", Who::Only(MemberRole::Proxy)),
    ("/orch.v1.Proxies/Report", Who::Only(MemberRole::Proxy)),
    ("/orch.v1.Files/Keep", Who::Only(MemberRole::Agent)),
    ("/orch.v1.Files/Fetch", Who::Only(MemberRole::Agent)),
    ("/orch.v1.FileCopies/Locate", Who::Only(MemberRole::Server)),
    ("/orch.v1.FileCopies/List", Who::Only(MemberRole::Server)),
    ("/orch.v1.FileCopies/Read", Who::Only(MemberRole::Server)),
    ("/orch.v1.FileCopies/Replicate", Who::Only(MemberRole::Server)),
    ("/orch.v1.Secrets/Open", Who::Only(MemberRole::Agent)),
    ("/orch.v1.Secrets/Identify", Who::Only(MemberRole::Agent)),
    ("/orch.v1.Secrets/Exchange", Who::Only(MemberRole::Server)),
    ("/orch.v1.History/Push", Who::Measuring),
    ("/orch.v1.History/Select", Who::Only(MemberRole::Server)),
    ("/orch.v1.Agents/Attach", Who::Only(MemberRole::Agent)),
    ("/orch.v1.Agents/Session", Who::Only(MemberRole::Agent)),
    ("/orch.v1.Agents/Relay", Who::Only(MemberRole::Server)),
    ("/orch.v1.Agents/Usage", Who::Only(MemberRole::Server)),
    ("/orch.v1.Agents/Removable", Who::Only(MemberRole::Agent)),
];

/// A refused call, for the audit log.
#[derive(Debug, Clone)]
pub struct Refusal {
    /// Who called.
    pub caller: Caller,
    /// The method's path.
    pub method: String,
    /// Why it was refused.
    pub why: String,
}

/// How a secure server judges calls.
pub struct Rules {
    /// Accept calls without TLS, while a cluster becomes secure.
    pub accept_insecure: bool,
    /// Whether a member's certificate was revoked.
    pub revoked: Box<dyn Fn(&Identity) -> bool + Send + Sync>,
    /// Notes refused calls.
    pub note: Box<dyn Fn(Refusal) + Send + Sync>,
}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rules").field("accept_insecure", &self.accept_insecure).finish()
    }
}

impl Rules {
    #[allow(clippy::result_large_err, reason = "tonic's type")]
    fn check(&self, caller: &Caller, method: &str) -> Result<(), Status> {
        let denied = |why: &str| Err(Status::permission_denied(why));
        let Some(shown) = &caller.shown else {
            return match self.accept_insecure {
                true => Ok(()),
                false => denied(
                    "this server only accepts members with a certificate; start with a join token \
                     instead of --insecure: orch token join prints the command",
                ),
            };
        };
        let who = METHODS.iter().find(|(known, _)| *known == method).map(|(_, who)| *who);
        let identity = match (who, shown) {
            (Some(Who::Anybody), _) => return Ok(()),
            (_, Shown::Member(identity)) => identity,
            (_, Shown::Refused(why)) => return denied(why),
            (_, Shown::Nothing) => {
                return denied("no certificate; a join token buys one: orch token join");
            }
        };
        let member = &identity.member;
        if (self.revoked)(identity) {
            let mut status = Status::permission_denied(format!(
                "the certificate of {member} was revoked; join again with a new token: orch token \
                 join --role {}",
                member.role
            ));
            if member.role == MemberRole::Server {
                // It stops itself, as any server that was removed.
                status.metadata_mut().insert(RETIRED, 1.into());
            }
            return Err(status);
        }
        match who {
            Some(Who::Members | Who::Anybody) => Ok(()),
            Some(Who::Only(role)) if role == member.role => Ok(()),
            Some(Who::Measuring) if member.role != MemberRole::Server => Ok(()),
            Some(Who::Measuring) => denied("servers measure nothing themselves"),
            Some(Who::Only(role)) => denied(&format!(
                "{method} is for the role {role}, and this is the certificate of {member}"
            )),
            None => denied(&format!("{method} is not known here; upgrade this server")),
        }
    }
}

/// Checks each call before its service. Without rules, everything passes.
#[derive(Debug, Clone, Default)]
pub struct Gate(pub Option<Arc<Rules>>);

impl<S> Layer<S> for Gate {
    type Service = Gated<S>;

    fn layer(&self, inner: S) -> Gated<S> {
        Gated { gate: self.clone(), inner }
    }
}

/// A service behind a [`Gate`].
#[derive(Debug, Clone)]
pub struct Gated<S> {
    gate: Gate,
    inner: S,
}

impl<S, B> Service<Request<B>> for Gated<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let Some(rules) = &self.gate.0 else { return Either::Left(self.inner.call(request)) };
        let method = request.uri().path();
        let checked = match request.extensions().get::<Caller>() {
            Some(caller) => rules.check(caller, method).map_err(|status| (caller.clone(), status)),
            // Connections without one don't exist in a secure server.
            None => return Either::Right(ready(Ok(Status::internal("no caller").into_http()))),
        };
        match checked {
            Ok(()) => Either::Left(self.inner.call(request)),
            Err((caller, status)) => {
                let method = method.to_owned();
                (rules.note)(Refusal { caller, method, why: status.message().to_owned() });
                Either::Right(ready(Ok(status.into_http())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(accept_insecure: bool) -> Rules {
        let revoked = Box::new(|identity: &Identity| identity.issue < 5);
        Rules { accept_insecure, revoked, note: Box::new(|_| {}) }
    }

    fn caller(shown: Option<Shown>) -> Caller {
        Caller { from: "127.0.0.1:1".parse().unwrap(), shown }
    }

    /// A method that is added to the protocol has to be added to the table.
    #[test]
    fn every_method_of_the_protocol_is_in_the_table() {
        let (mut service, mut methods) = ("", Vec::new());
        for line in include_str!("../../proto/orch.proto").lines() {
            let mut words = line.split([' ', '(']).filter(|word| !word.is_empty());
            match (words.next(), words.next()) {
                (Some("service"), Some(name)) => service = name,
                (Some("rpc"), Some(name)) => methods.push(format!("/orch.v1.{service}/{name}")),
                _ => {}
            }
        }
        let mut known: Vec<_> = METHODS.iter().map(|(method, _)| (*method).to_owned()).collect();
        known.sort();
        methods.sort();
        assert_eq!(methods, known);
    }

    #[test]
    fn a_certificate_s_role_decides_what_it_may_call() {
        let rules = rules(false);
        let member = |role, issue| caller(Some(Shown::Member(Identity::new(role, "x", issue))));
        let (agent, server) = (member(MemberRole::Agent, 5), member(MemberRole::Server, 5));
        let proxy = member(MemberRole::Proxy, 5);
        let revoked = member(MemberRole::Agent, 4);
        let (nothing, clear) = (caller(Some(Shown::Nothing)), caller(None));
        for (method, who) in METHODS {
            let asks = |caller| rules.check(caller, method).is_ok();
            let only = |role| *who == Who::Only(role);
            let [for_servers, for_agents, for_proxies] =
                [MemberRole::Server, MemberRole::Agent, MemberRole::Proxy].map(only);
            let measuring = *who == Who::Measuring;
            assert_eq!(asks(&agent), !for_servers && !for_proxies, "{method}");
            assert_eq!(asks(&proxy), !for_servers && !for_agents, "{method}");
            assert_eq!(asks(&server), !for_agents && !for_proxies && !measuring, "{method}");
            assert_eq!(asks(&nothing), *who == Who::Anybody, "{method}");
            assert_eq!(asks(&revoked), *who == Who::Anybody, "{method}");
            assert!(!asks(&clear), "{method}");
        }
        assert!(rules.check(&server, "/orch.v1.Raft/New").is_err());
    }

    #[test]
    fn clear_text_passes_only_while_the_cluster_becomes_secure() {
        assert!(rules(true).check(&caller(None), "/orch.v1.Raft/Vote").is_ok());
        let nothing = caller(Some(Shown::Nothing));
        assert!(rules(true).check(&nothing, "/orch.v1.Raft/Vote").is_err());
    }
}
