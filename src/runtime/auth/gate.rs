//! Authorization of gRPC calls: one table for all methods, checked before any service sees the
//! request.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{Either, Ready, ready};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use super::credentials::PresentedCertificate;
use super::identity::MemberIdentity;
use super::members::GrpcCaller;
use crate::model::access::MemberRole;
use crate::rpc::{RETIRED, REVOKED};

/// The callers that may use a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AllowedCallers {
    /// Also a host that is not a member yet.
    Anybody,
    /// Members of any role.
    Members,
    /// Members of this role.
    Only(MemberRole),
    /// Members that send measurements: agents and proxies.
    Measuring,
}

/// The only method for a member whose certificate has expired. Its service decides about that.
const RENEW: &str = "/orch.v1.Admission/Renew";

/// Every method of `proto/orch.proto`.
const METHODS: &[(&str, AllowedCallers)] = &[
    ("/orch.v1.Raft/Vote", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Raft/PreVote", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Raft/Append", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Raft/Snapshot", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Raft/TransferLeader", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/Join", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/Ask", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/Status", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/RemoveServer", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Cluster/TransferLeadership", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.ZooKeeper/TouchSessions", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Nats/Route", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Admission/Admit", AllowedCallers::Anybody),
    ("/orch.v1.Admission/Authorities", AllowedCallers::Anybody),
    ("/orch.v1.Admission/AdmitBySecret", AllowedCallers::Anybody),
    (RENEW, AllowedCallers::Members),
    ("/orch.v1.Admission/Keys", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Endpoints/Follow", AllowedCallers::Members),
    ("/orch.v1.Networks/Follow", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Proxies/Certificates", AllowedCallers::Only(MemberRole::Proxy)),
    ("/orch.v1.Proxies/Certify", AllowedCallers::Only(MemberRole::Proxy)),
    ("/orch.v1.Proxies/Report", AllowedCallers::Only(MemberRole::Proxy)),
    ("/orch.v1.Proxies/ReportChecks", AllowedCallers::Only(MemberRole::Proxy)),
    ("/orch.v1.Proxies/AccessLog", AllowedCallers::Only(MemberRole::Proxy)),
    ("/orch.v1.Files/Keep", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Files/Fetch", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Files/FetchBlob", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.FileCopies/Locate", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.FileCopies/List", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.FileCopies/Read", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.FileCopies/Replicate", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Secrets/Open", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Secrets/Identify", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Secrets/Exchange", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.History/Push", AllowedCallers::Measuring),
    ("/orch.v1.History/Record", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.History/Select", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Agents/Attach", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Agents/Session", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Agents/Leave", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Agents/ConfirmChange", AllowedCallers::Only(MemberRole::Agent)),
    ("/orch.v1.Agents/Relay", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Agents/Usage", AllowedCallers::Only(MemberRole::Server)),
    ("/orch.v1.Agents/Removable", AllowedCallers::Only(MemberRole::Agent)),
];

/// A refused call, for the audit log.
#[derive(Debug, Clone)]
pub struct RefusedCall {
    pub caller: GrpcCaller,
    /// The method's path.
    pub method: String,
    /// Why it was refused.
    pub why: String,
}

/// Returns the refusal of a member, if there is one.
pub type MemberCheck = Box<dyn Fn(&MemberIdentity) -> Option<Status> + Send + Sync>;

/// How a secure server authorizes calls.
pub struct GateRules {
    /// Accept calls without TLS, while a cluster becomes secure.
    pub accept_insecure: bool,
    /// The refusal of a server that was admitted before the last recovery; none for other members.
    pub superseded: MemberCheck,
    /// Whether a member's certificate was revoked.
    pub revoked: Box<dyn Fn(&MemberIdentity) -> bool + Send + Sync>,
    /// Records refused calls.
    pub on_refusal: Box<dyn Fn(RefusedCall) + Send + Sync>,
}

impl fmt::Debug for GateRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rules").field("accept_insecure", &self.accept_insecure).finish()
    }
}

impl GateRules {
    #[allow(clippy::result_large_err, reason = "tonic's type")]
    fn check(&self, caller: &GrpcCaller, method: &str) -> Result<(), Status> {
        let denied = |why: &str| Err(Status::permission_denied(why));
        let Some(shown) = &caller.certificate else {
            return if self.accept_insecure {
                Ok(())
            } else {
                denied(
                    "this server only accepts members with a certificate; start with a join token \
                     instead of --insecure: orch token join prints the command",
                )
            };
        };
        let who = METHODS.iter().find(|(known, _)| *known == method).map(|(_, who)| *who);
        let identity = match (who, shown) {
            (Some(AllowedCallers::Anybody), _) => return Ok(()),
            (_, PresentedCertificate::Member(identity)) => identity,
            (_, PresentedCertificate::Expired(expired)) if method == RENEW => &expired.identity,
            (_, PresentedCertificate::Expired(expired)) => {
                return denied(&expired.refusal("has expired by this server's clock"));
            }
            (_, PresentedCertificate::Refused(why)) => return denied(why),
            (_, PresentedCertificate::Nothing) => {
                return denied("no certificate; a join token buys one: orch token join");
            }
        };
        if let Some(refusal) = (self.superseded)(identity) {
            return Err(refusal);
        }
        let member = &identity.member;
        if (self.revoked)(identity) {
            let mut status = Status::permission_denied(format!(
                "the certificate of {member} was revoked; join again with a new token: orch token \
                 join --role {}",
                member.role
            ));
            status.metadata_mut().insert(REVOKED, 1.into());
            if member.role == MemberRole::Server {
                // It stops itself, as any server that was removed.
                status.metadata_mut().insert(RETIRED, 1.into());
            }
            return Err(status);
        }
        match who {
            Some(AllowedCallers::Members | AllowedCallers::Anybody) => Ok(()),
            Some(AllowedCallers::Only(role)) if role == member.role => Ok(()),
            Some(AllowedCallers::Measuring) if member.role != MemberRole::Server => Ok(()),
            Some(AllowedCallers::Measuring) => denied("servers measure nothing themselves"),
            Some(AllowedCallers::Only(role)) => denied(&format!(
                "{method} is for the role {role}, and this is the certificate of {member}"
            )),
            None => denied(&format!("{method} is not known here; upgrade this server")),
        }
    }
}

/// Checks each call before its service. Without rules, everything passes.
#[derive(Debug, Clone, Default)]
pub struct GateLayer(pub Option<Arc<GateRules>>);

impl<S> Layer<S> for GateLayer {
    type Service = GateService<S>;

    fn layer(&self, inner: S) -> GateService<S> {
        GateService { gate: self.clone(), inner }
    }
}

/// A service behind a [`GateLayer`].
#[derive(Debug, Clone)]
pub struct GateService<S> {
    gate: GateLayer,
    inner: S,
}

impl<S, B> Service<Request<B>> for GateService<S>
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
        let checked = match request.extensions().get::<GrpcCaller>() {
            Some(caller) => rules.check(caller, method).map_err(|status| (caller.clone(), status)),
            // Connections without one don't exist in a secure server.
            None => return Either::Right(ready(Ok(Status::internal("no caller").into_http()))),
        };
        match checked {
            Ok(()) => Either::Left(self.inner.call(request)),
            Err((caller, status)) => {
                let method = method.to_owned();
                (rules.on_refusal)(RefusedCall {
                    caller,
                    method,
                    why: status.message().to_owned(),
                });
                Either::Right(ready(Ok(status.into_http())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(accept_insecure: bool) -> GateRules {
        let revoked = Box::new(|identity: &MemberIdentity| identity.issue < 5);
        let superseded = Box::new(|_: &MemberIdentity| None::<Status>);
        GateRules { accept_insecure, superseded, revoked, on_refusal: Box::new(|_| {}) }
    }

    fn caller(shown: Option<PresentedCertificate>) -> GrpcCaller {
        GrpcCaller { from: "127.0.0.1:1".parse().unwrap(), certificate: shown }
    }

    /// A method that is added to the protocol has to be added to the table.
    #[test]
    fn every_method_of_the_protocol_is_in_the_table() {
        let mut service = "";
        let mut methods = Vec::new();
        for line in include_str!("../../../proto/orch.proto").lines() {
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
        let member = |role, issue| {
            caller(Some(PresentedCertificate::Member(MemberIdentity::new(role, "x", issue))))
        };
        let agent = member(MemberRole::Agent, 5);
        let server = member(MemberRole::Server, 5);
        let proxy = member(MemberRole::Proxy, 5);
        let revoked = member(MemberRole::Agent, 4);
        let nothing = caller(Some(PresentedCertificate::Nothing));
        let clear = caller(None);
        for (method, who) in METHODS {
            let asks = |caller| rules.check(caller, method).is_ok();
            let only = |role| *who == AllowedCallers::Only(role);
            let [for_servers, for_agents, for_proxies] =
                [MemberRole::Server, MemberRole::Agent, MemberRole::Proxy].map(only);
            let measuring = *who == AllowedCallers::Measuring;
            assert_eq!(asks(&agent), !for_servers && !for_proxies, "{method}");
            assert_eq!(asks(&proxy), !for_servers && !for_agents, "{method}");
            assert_eq!(asks(&server), !for_agents && !for_proxies && !measuring, "{method}");
            assert_eq!(asks(&nothing), *who == AllowedCallers::Anybody, "{method}");
            assert_eq!(asks(&revoked), *who == AllowedCallers::Anybody, "{method}");
            assert!(!asks(&clear), "{method}");
        }
        assert!(rules.check(&server, "/orch.v1.Raft/New").is_err());
    }

    #[test]
    fn clear_text_passes_only_while_the_cluster_becomes_secure() {
        assert!(rules(true).check(&caller(None), "/orch.v1.Raft/Vote").is_ok());
        let nothing = caller(Some(PresentedCertificate::Nothing));
        assert!(rules(true).check(&nothing, "/orch.v1.Raft/Vote").is_err());
    }
}
