//! How a host becomes a member, and stays one: with a join token at first, with its certificate
//! from then on.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use orch_env::retry::Backoff;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::authority::{AuthorityError, MemberKey};
use super::credentials::{CredentialsError, TlsClock, verifier};
use super::keyring::{Keyring, KeyringError};
use super::members::{server_name, with_remedy};
use super::secret::{JoinSecret, digest};
use crate::clock::SharedClock;
use crate::model::access::{self, Digest, MemberId};
use crate::net::{Connection, DialError, Listener, MemberClient, Net, SharedNet, timeout_error};
use crate::remedy::move_entry_aside;
use crate::rpc;
use crate::rpc::v1::admission_client::AdmissionClient;
use crate::rpc::v1::{AdmitRequest, KeysRequest, RenewRequest};
use crate::tls::provider;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
/// Internal.
pub(super) const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// Why a host can't be a member.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster refuses it until an operator acts.
    #[error("{server} refused to admit {member}: {why}")]
    Refused {
        server: String,
        member: MemberId,
        /// Its reason.
        why: String,
    },
    /// There is no certificate, and no token to get one.
    #[error(
        "a join token is required to join {0} (--token, or a --token-file that exists): on a server, \
         `orch token join --role {1}` prints the command (with --insecure, clusters without \
         certificates can be joined)"
    )]
    NoToken(String, access::MemberRole),
    /// No server has answered a member that was given a new token.
    #[error("no server answered the new join token in time")]
    RejoinTimeout,
    /// A certificate could not be made.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// The cluster's certificates can't be used.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The keyring can't be used.
    #[error("{path}: {error}")]
    Keyring {
        /// Its path, or the server that sent it.
        path: String,
        /// The cause.
        error: KeyringError,
    },
    /// The keyring of a server that had one is missing.
    #[error(
        "the keyring {0} is missing; copy it from another server, or if it is lost: orch help secrets"
    )]
    NoKeyring(String),
    /// A file can't be read or written.
    #[error("{path}: {error}")]
    File {
        /// Its path.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// A server's file with the authorities is damaged.
    #[error(
        "{path} is damaged: {why}; {}, and start the server again. If its cluster has other \
         servers, give it --join and a new join token",
        move_entry_aside(std::path::Path::new(path))
    )]
    DamagedSigner {
        /// Its path.
        path: String,
        /// The cause.
        why: String,
    },
    /// Another file of the data directory is damaged.
    #[error(
        "{path} is damaged: {why}; {}, and join again with a new token",
        move_entry_aside(std::path::Path::new(path))
    )]
    Damaged {
        /// Its path.
        path: String,
        /// The cause.
        why: String,
    },
}

/// Why one attempt failed.
pub(super) enum JoinAttemptError {
    /// Another server, or a later attempt, may succeed.
    Transient(String),
    /// No attempt will succeed.
    Permanent(String),
    /// The server lacks the token's authority: it is of another cluster, or has missed a rotation.
    UnknownAuthority(String),
}

impl From<Status> for JoinAttemptError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::PermissionDenied
            | Code::InvalidArgument
            | Code::AlreadyExists
            | Code::Unimplemented => Self::Permanent(status.message().to_owned()),
            _ => Self::Transient(status.message().to_owned()),
        }
    }
}

pub(super) async fn client(
    net: &SharedNet,
    addr: &str,
) -> Result<AdmissionClient<Channel>, JoinAttemptError> {
    let client = MemberClient::new(net, CONNECT_TIMEOUT).request_timeout(RESPONSE_TIMEOUT);
    let channel = client.connect(addr).await.map_err(|error| match error {
        DialError::Unreachable(why) => JoinAttemptError::Transient(why),
        DialError::Address { .. } => JoinAttemptError::Permanent(error.to_string()),
        DialError::Denied(_) => JoinAttemptError::UnknownAuthority(error.to_string()),
    })?;
    Ok(AdmissionClient::new(channel))
}

/// Tries the servers in turn, with exponential backoff, until one answers or refuses permanently.
async fn try_servers<T>(
    servers: &[String],
    member: &MemberId,
    attempt: impl AsyncFn(&str) -> Result<T, JoinAttemptError>,
) -> Result<T, JoinError> {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    let mut last_logged = String::new();
    loop {
        let mut without_authority = 0;
        for server in servers {
            match attempt(server).await {
                Ok(answer) => return Ok(answer),
                Err(JoinAttemptError::UnknownAuthority(why))
                    if without_authority + 1 < servers.len() =>
                {
                    without_authority += 1;
                    tracing::warn!(server, why, "joining the cluster: trying the other servers");
                }
                Err(JoinAttemptError::Permanent(why) | JoinAttemptError::UnknownAuthority(why)) => {
                    let server = server.clone();
                    let member = member.clone();
                    return Err(JoinError::Refused { server, member, why });
                }
                Err(JoinAttemptError::Transient(why)) => {
                    if last_logged != why {
                        tracing::warn!(server, why, "joining the cluster: retrying");
                        last_logged = why;
                    }
                }
            }
        }
        backoff.wait().await;
    }
}

pub(super) fn certificates(chain: Vec<bytes::Bytes>) -> Vec<CertificateDer<'static>> {
    chain.into_iter().map(|der| CertificateDer::from(der.to_vec())).collect()
}

/// Timeout for a member to join again with a new token: after a power failure, all servers may be
/// waiting like this.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for a host to join: without a timeout, unless it is a member already.
pub(super) async fn with_rejoin_timeout<T>(
    is_member: bool,
    joining: impl Future<Output = Result<T, JoinError>>,
) -> Result<T, JoinError> {
    if is_member {
        timeout(REJOIN_TIMEOUT, joining).await.unwrap_or(Err(JoinError::RejoinTimeout))
    } else {
        joining.await
    }
}

/// Becomes a member with a join token. Returns the certificate, followed by those of the
/// authorities.
///
/// # Errors
/// The cluster refuses it. Unreachable servers are asked again until one answers.
pub async fn admit(
    net: &SharedNet,
    servers: &[String],
    token: &JoinSecret,
    member: &MemberId,
    key: &MemberKey,
    clock: &SharedClock,
) -> Result<Vec<CertificateDer<'static>>, JoinError> {
    try_servers(servers, member, async |server| {
        admit_at(net, server, token, member, key, clock).await
    })
    .await
}

/// One attempt of [`admit`].
pub(super) async fn admit_at(
    net: &SharedNet,
    server: &str,
    token: &JoinSecret,
    member: &MemberId,
    key: &MemberKey,
    clock: &SharedClock,
) -> Result<Vec<CertificateDer<'static>>, JoinAttemptError> {
    let net: SharedNet = Arc::new(TokenNet {
        net: net.clone(),
        authority: Some(token.authority),
        clock: clock.clone(),
    });
    let request = AdmitRequest {
        secret: token.secret.clone(),
        role: member.role.to_string(),
        name: member.name.clone(),
        public_key: key.public().into(),
    };
    let reply = client(&net, server).await?.admit(request).await?;
    Ok(certificates(reply.into_inner().chain))
}

/// Gets a new certificate from the first server that answers, over connections of a member.
///
/// # Errors
/// The refusal of a server, or else why the last one did not answer.
pub async fn renew(
    members: &SharedNet,
    servers: &[String],
    key: &MemberKey,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut why = "no server is known".to_owned();
    let mut refusal = None;
    for server in servers {
        let renewed = async {
            let request = RenewRequest { public_key: key.public().into() };
            Ok(client(members, server).await?.renew(request).await?.into_inner())
        };
        match renewed.await {
            Ok(reply) => return Ok(certificates(reply.chain)),
            Err(JoinAttemptError::Transient(error) | JoinAttemptError::UnknownAuthority(error)) => {
                why = format!("{server}: {error}")
            }
            Err(JoinAttemptError::Permanent(error)) => refusal = Some(format!("{server}: {error}")),
        }
    }
    Err(refusal.unwrap_or(why))
}

/// Gets the keyring and the authorities, over connections of a server.
///
/// # Errors
/// The cluster refuses it.
pub async fn fetch_keys(
    members: &SharedNet,
    servers: &[String],
    member: &MemberId,
) -> Result<(Keyring, Vec<access::Authority>), JoinError> {
    let reply = try_servers(servers, member, async |server| {
        Ok(client(members, server).await?.keys(KeysRequest {}).await?.into_inner())
    });
    let reply = reply.await?;
    let text = String::from_utf8_lossy(&reply.keyring);
    let keyring = Keyring::parse(&text)
        .map_err(|error| JoinError::Keyring { path: "the cluster's keyring".to_owned(), error })?;
    let authorities = reply.authorities.iter().map(|bytes| rpc::unpack(bytes));
    let authorities: Result<Vec<_>, _> = authorities.collect();
    let authorities = authorities.map_err(|error| JoinError::Damaged {
        path: "the cluster's authority".to_owned(),
        why: error.to_string(),
    })?;
    Ok((keyring, authorities))
}

/// Connections of a host that only has a join token: to the cluster of the authority that it names.
#[derive(Debug)]
pub(super) struct TokenNet {
    pub(super) net: SharedNet,
    /// None accepts any server.
    pub(super) authority: Option<Digest>,
    pub(super) clock: SharedClock,
}

impl Net for TokenNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Listener>> {
        self.net.listen(addr)
    }

    fn connect(
        &self,
        addr: String,
        within: Duration,
    ) -> BoxFuture<'static, io::Result<Connection>> {
        let connecting = self.net.connect(addr, within);
        let config =
            ClientConfig::builder_with_details(provider(), Arc::new(TlsClock(self.clock.clone())));
        let verifier = Arc::new(TokenVerifier { authority: self.authority });
        Box::pin(async move {
            let end = Instant::now() + within;
            let config = config
                .with_protocol_versions(&[&rustls::version::TLS13])
                .map_err(io::Error::other)?
                .dangerous()
                .with_custom_certificate_verifier(verifier)
                .with_no_client_auth();
            let connector = TlsConnector::from(Arc::new(config));
            let handshake = connector.connect(server_name()?, connecting.await?);
            match timeout_at(end, handshake).await {
                Ok(Ok(stream)) => {
                    let stream: Connection = Box::new(stream);
                    Ok(stream)
                }
                Ok(Err(error)) => {
                    let cause =
                        error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
                    let foreign = cause == Some(&wrong_cluster());
                    let error = with_remedy(error);
                    let kind = if foreign { io::ErrorKind::PermissionDenied } else { error.kind() };
                    Err(io::Error::new(kind, error.to_string()))
                }
                Err(_) => Err(timeout_error(within)),
            }
        })
    }
}

fn wrong_cluster() -> rustls::Error {
    let why = "the join token is for another cluster than this server's, or the server has missed \
               orch ca rotate; check the token, or add another server to --join";
    rustls::Error::General(why.to_owned())
}

/// Accepts a server whose certificate comes from the authority that a join token names.
#[derive(Debug)]
struct TokenVerifier {
    authority: Option<Digest>,
}

impl ServerCertVerifier for TokenVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(authority) = self.authority else { return Ok(ServerCertVerified::assertion()) };
        let root = intermediates.iter().find(|certificate| digest(certificate) == authority);
        let root = root.ok_or_else(wrong_cluster)?;
        let verifier = verifier(&[root.clone().into_owned()])
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is accepted".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let provider = provider();
        verify_tls13_signature(message, cert, dss, &provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Accepts any certificate, for connections on which a secret is proved.
pub(super) fn any_server() -> Arc<dyn ServerCertVerifier> {
    Arc::new(TokenVerifier { authority: None })
}
