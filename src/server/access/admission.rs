//! The gRPC service that admits members to a cluster with certificates, and renews theirs.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use crate::agents::service::from_propose;
use crate::auth::identity::MemberIdentity;
use crate::auth::join::JoinError;
use crate::auth::members::{GrpcCaller, MemberConnections};
use crate::auth::secret::digest;
use crate::auth::signer::Signer;
use crate::consensus::{Consensus, Consistency};
use crate::limits::PUBLIC_KEY_BYTES_MAX;
use crate::model::access::{MemberId, MemberRole};
use crate::model::name::NodeName;
use crate::rpc;
use crate::rpc::v1;
use crate::rpc::v1::admission_server::AdmissionServer;
use crate::state::access::AccessChange;
use crate::state::{Command, Reply};

/// Implements `orch.v1.Admission`.
#[derive(Debug, Clone)]
pub struct AdmissionService {
    consensus: Consensus,
    signer: Arc<Signer>,
    connections: MemberConnections,
}

impl AdmissionService {
    /// The service for a server's gRPC listener.
    pub fn service(
        consensus: Consensus,
        signer: Arc<Signer>,
        connections: MemberConnections,
    ) -> AdmissionServer<Self> {
        AdmissionServer::new(Self { consensus, signer, connections })
    }

    /// Signs a member's public key.
    #[allow(clippy::result_large_err, reason = "tonic's type")]
    fn sign(
        &self,
        public_key: &[u8],
        identity: &MemberIdentity,
    ) -> Result<Response<v1::AdmitReply>, Status> {
        let invalid = |error: JoinError| Status::invalid_argument(error.to_string());
        let chain = self.signer.sign(public_key, identity).map_err(invalid)?;
        self.connections.record_certificate(identity, &chain);
        let chain = chain.into_iter().map(|certificate| certificate.to_vec().into()).collect();
        let mut response = Response::new(v1::AdmitReply { chain });
        // For the audit log.
        response.extensions_mut().insert(identity.clone());
        Ok(response)
    }
}

#[allow(clippy::result_large_err, reason = "tonic's type")]
fn check_key(public_key: &[u8]) -> Result<(), Status> {
    match public_key.len() {
        1..=PUBLIC_KEY_BYTES_MAX => Ok(()),
        got => Err(Status::invalid_argument(format!(
            "the public key has {got} bytes; the limit is {PUBLIC_KEY_BYTES_MAX}"
        ))),
    }
}

/// The member behind a request. `gate` lets only members through.
#[allow(clippy::result_large_err, reason = "tonic's type")]
fn member<T>(request: &Request<T>) -> Result<MemberIdentity, Status> {
    let caller = request.extensions().get::<GrpcCaller>();
    let identity = caller.and_then(|caller| caller.identity().cloned());
    identity.ok_or_else(|| Status::permission_denied("only members have certificates to renew"))
}

#[tonic::async_trait]
impl v1::admission_server::Admission for AdmissionService {
    async fn admit(
        &self,
        request: Request<v1::AdmitRequest>,
    ) -> Result<Response<v1::AdmitReply>, Status> {
        let request = request.into_inner();
        check_key(&request.public_key)?;
        let role: MemberRole =
            request.role.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
        // Names of servers, nodes and proxies follow the same rules.
        let name: NodeName = request.name.parse().map_err(|error| {
            Status::invalid_argument(format!("name {:?}: {error}", request.name))
        })?;
        let member = MemberId { role, name: name.to_string() };
        let (token, key) = (digest(request.secret.as_bytes()), digest(&request.public_key));
        // Only tokens that exist are worth an entry of the log.
        let view = self.consensus.read(Consistency::Linearizable).await;
        let view = view.map_err(|error| Status::unavailable(error.to_string()))?;
        let access = view.state.access();
        access
            .check_join_token(&token, role)
            .map_err(|rejected| Status::invalid_argument(rejected.message))?;
        if role == MemberRole::Server && !access.has_admitted_key(&member, &key) {
            let servers = self.consensus.servers().await;
            // One that was down while the authority was replaced needs another certificate.
            let known = servers
                .iter()
                .any(|known| known.reachable && known.server.name.as_str() == name.as_str());
            // Servers of a cluster that becomes secure have no certificate yet.
            if known && access.has_admitted(&member) {
                return Err(Status::already_exists(format!(
                    "{name} is a server of this cluster already; choose another --name, or remove \
                     the old one first: orch server remove {name}"
                )));
            }
        }
        let change = AccessChange::Admit { token, member: member.clone(), key };
        let command = Command::ChangeAccess(Box::new(change));
        let committed = self.consensus.propose(command.into()).await.map_err(from_propose)?;
        let Reply::Admitted { issue } = committed.reply else {
            return Err(Status::internal("unexpected reply to an admission"));
        };
        tracing::info!(%member, issue, "admitted a new member");
        self.sign(&request.public_key, &MemberIdentity { member, issue })
    }

    async fn renew(
        &self,
        request: Request<v1::RenewRequest>,
    ) -> Result<Response<v1::AdmitReply>, Status> {
        let identity = member(&request)?;
        let public_key = &request.get_ref().public_key;
        check_key(public_key)?;
        self.sign(public_key, &identity)
    }

    async fn keys(
        &self,
        request: Request<v1::KeysRequest>,
    ) -> Result<Response<v1::KeysReply>, Status> {
        let identity = member(&request)?;
        tracing::info!(member = %identity.member, "gave the keyring to a server");
        let authorities = self.signer.authorities();
        let authorities: Result<Vec<_>, _> =
            authorities.iter().map(|authority| rpc::pack(authority).map(Into::into)).collect();
        let authorities = authorities.map_err(|error| Status::internal(error.to_string()))?;
        let keyring = self.signer.keyring_text().as_bytes().to_vec().into();
        Ok(Response::new(v1::KeysReply { keyring, authorities }))
    }
}
