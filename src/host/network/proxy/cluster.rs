//! A proxy's gRPC client, apart from the copy of all services: fetches certificates, reports the
//! proxy's status, and answers searches of its access log.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;
use futures::channel::mpsc::TrySendError;
use futures::future::{BoxFuture, join_all};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;
use tonic::transport::Channel;

use super::Proxy;
use super::tls::certificates::{CertIssueError, Certificates, Issuer};
use crate::access_log::AccessLog;
use crate::auth::authority::{CertificateAuthority, MemberKey};
use crate::clock::SharedClock;
use crate::error::ServerLinkError;
use crate::limits::RPC_MESSAGE_BYTES_MAX;
use crate::model::proxies::proxy::ProxyStatus;
use crate::net::{KeepAlive, MemberClient, SharedNet};
use crate::rpc;
use crate::rpc::v1::proxies_client::ProxiesClient;
use crate::rpc::v1::{
    AccessLogPage, CertificatesRequest, CertifyRequest, HostCertificate, ProxyChecks, ProxyReport,
};
use crate::services::Services;

/// Timeout for connecting to a server, and for its answer.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval and timeout of the reports during a check of a deployment.
const CHECK_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay after a stream has ended.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Interval of checks whether a connection is still alive.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The last logged state of the connection to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    New,
    Up,
    Down,
}

/// A proxy's client of the servers.
#[derive(Debug, Clone)]
pub struct ProxyRpcClient {
    /// Connections to members of the cluster.
    pub net: SharedNet,
    /// For choosing a server.
    pub clock: SharedClock,
    /// gRPC addresses of some servers; `services` has all.
    pub configured: Vec<String>,
    /// The copy of all services.
    pub services: Services,
}

async fn client(net: &SharedNet, server: &str) -> Result<ProxiesClient<Channel>, ServerLinkError> {
    let members =
        MemberClient::new(net, RPC_TIMEOUT).keep_alive(KeepAlive::every(KEEP_ALIVE_INTERVAL));
    let channel = members.connect(server).await?;
    Ok(ProxiesClient::new(channel).max_decoding_message_size(RPC_MESSAGE_BYTES_MAX))
}

impl ProxyRpcClient {
    /// All servers that are known.
    pub fn servers(&self) -> Vec<String> {
        let known = self.services.read().servers.clone();
        if known.is_empty() { self.configured.clone() } else { known }
    }

    /// Keeps the certificates in sync with the cluster until `stop`.
    pub async fn follow(self, certificates: Certificates, stop: CancellationToken) {
        let mut link = ConnectionState::New;
        loop {
            let servers = self.servers();
            let turn = self.clock.random() as usize % servers.len().max(1);
            if let Some(server) = servers.get(turn) {
                let ended = tokio::select! {
                    ended = self.follow_one(server, &certificates, &mut link) => ended,
                    () = stop.cancelled() => return,
                };
                if let Err(why) = ended
                    && link != ConnectionState::Down
                {
                    link = ConnectionState::Down;
                    tracing::warn!(
                        server,
                        why = why.to_string(),
                        "the proxy is not connected to this server; it goes on with what it knows, and \
                         keeps trying"
                    );
                }
            }
            tokio::select! {
                () = tokio::time::sleep(RECONNECT_DELAY) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    async fn follow_one(
        &self,
        server: &str,
        certificates: &Certificates,
        link: &mut ConnectionState,
    ) -> Result<(), ServerLinkError> {
        let mut client = client(&self.net, server).await?;
        let lists = client.certificates(CertificatesRequest {}).await?;
        let mut lists = lists.into_inner();
        if std::mem::replace(link, ConnectionState::Up) != ConnectionState::Up {
            tracing::info!(server, "the proxy is connected");
        }
        let mut all = rpc::v1::CertificateList::default();
        while let Some(list) = lists.message().await? {
            all.certificates.extend(list.certificates);
            all.password_files.extend(list.password_files);
            if list.more {
                continue;
            }
            certificates.set_challenges(list.answers);
            if !list.answers_only {
                certificates.set(std::mem::take(&mut all)).await;
            }
        }
        Ok(())
    }

    /// Sends the counts of running checks to all servers. Never returns.
    pub async fn report_checks(self, proxy: Proxy) {
        loop {
            let counts = rpc::pack(&proxy.0.checks.counts().await).unwrap_or_default();
            let report =
                ProxyChecks { proxy: proxy.0.config.name.to_string(), counts: counts.into() };
            let net = &self.net;
            let report = &report;
            let sending = self.servers().into_iter().map(|server| async move {
                let sending = async {
                    let mut client = client(net, &server).await?;
                    client.report_checks(report.clone()).await.map_err(ServerLinkError::Report)
                };
                if let Ok(Err(why)) = tokio::time::timeout(CHECK_REPORT_TIMEOUT, sending).await {
                    tracing::debug!(%server, "can't report the counts of checks: {why}");
                }
            });
            tokio::join!(join_all(sending), tokio::time::sleep(CHECK_REPORT_INTERVAL));
        }
    }

    /// Keeps a stream for searches open to every server, once there is an access log. Never returns.
    pub async fn serve_access_log(self, name: String, log: AccessLog, all_routes: bool) {
        if !all_routes {
            log.wait_until_used().await;
        }
        let mut streams: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            let servers = self.servers();
            streams.retain(|server, task| servers.contains(server) && !task.is_finished());
            for server in servers {
                streams.entry(server.clone()).or_insert_with(|| {
                    let net = self.net.clone();
                    let name = name.clone();
                    let log = log.clone();
                    AbortOnDropHandle::new(tokio::spawn(async move {
                        let ended = answer_searches(&net, &server, name, &log, all_routes).await;
                        if let Err(why) = ended {
                            tracing::debug!(server, "can't serve the access log: {why}");
                        }
                    }))
                });
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    /// Reports the proxy's status to all servers; a report expires after a while. Returns the refusal
    /// of a server that takes this host for a clone.
    pub async fn report(&self, report: &ProxyStatus, access_log: bool) -> Option<String> {
        let packed = &rpc::pack(report).ok()?;
        let servers = self.servers();
        let sending = servers.iter().map(|server| async move {
            let request = ProxyReport { report: packed.clone().into(), access_log };
            let sending = async {
                client(&self.net, server)
                    .await?
                    .report(request)
                    .await
                    .map_err(ServerLinkError::Report)
            };
            let reply = tokio::time::timeout(RPC_TIMEOUT, sending).await.ok()?;
            Some(reply.inspect_err(|why| tracing::debug!(server, "can't report: {why}")))
        });
        let mut replies = Vec::new();
        let mut refusal = None;
        for reply in join_all(sending).await.into_iter().flatten() {
            match reply {
                Ok(reply) => replies.push(reply.into_inner().node_names),
                Err(ServerLinkError::Report(status)) if status.code() == Code::AlreadyExists => {
                    refusal = Some(status.message().to_owned());
                }
                Err(_) => {}
            }
        }
        if !replies.is_empty() {
            self.services.set_node_names(replies.into_iter().flatten().collect());
        }
        refusal
    }
}

/// Answers the queries of one server, one at a time, until the stream ends.
async fn answer_searches(
    net: &SharedNet,
    server: &str,
    proxy: String,
    log: &AccessLog,
    all_routes: bool,
) -> Result<(), ServerLinkError> {
    let (mut pages, outgoing) = futures::channel::mpsc::channel::<AccessLogPage>(1);
    let first = AccessLogPage { proxy, ..AccessLogPage::default() };
    pages.try_send(first).map_err(TrySendError::into_send_error)?;
    let mut client = client(net, server).await?;
    let mut queries = client.access_log(outgoing).await?.into_inner();
    while let Some(query) = queries.message().await? {
        let page = AccessLogPage { all_routes, ..log.search(query).await };
        pages.send(page).await?;
    }
    Ok(())
}

fn issued(chain: Vec<Bytes>, key: &MemberKey) -> HostCertificate {
    let key = key.private().secret_der().to_vec().into();
    HostCertificate { chain, key, names: Vec::new() }
}

impl Issuer for ProxyRpcClient {
    fn issue(&self, host: String) -> BoxFuture<'static, Result<HostCertificate, CertIssueError>> {
        let this = self.clone();
        Box::pin(async move {
            let key = MemberKey::generate()?;
            let request = CertifyRequest { host, public_key: key.public().into() };
            let mut why = CertIssueError::NoServer;
            for server in this.servers() {
                let answer = async {
                    let mut client = client(&this.net, &server).await?;
                    client.certify(request.clone()).await.map_err(ServerLinkError::Call)
                };
                match tokio::time::timeout(RPC_TIMEOUT, answer).await {
                    Ok(Ok(reply)) => return Ok(issued(reply.into_inner().chain, &key)),
                    Ok(Err(error)) => why = CertIssueError::Link(error),
                    Err(_) => why = CertIssueError::Timeout { server: server.clone() },
                }
            }
            Err(why)
        })
    }
}

/// Issues untrusted certificates, for clusters without an authority.
#[derive(Debug)]
pub struct UntrustedIssuer(pub SharedClock);

impl Issuer for UntrustedIssuer {
    fn issue(&self, host: String) -> BoxFuture<'static, Result<HostCertificate, CertIssueError>> {
        let now = self.0.now();
        Box::pin(async move {
            let key = MemberKey::generate()?;
            let authority = CertificateAuthority::generate(now)?;
            let certificate = authority.sign_for_host(&key.public(), &host, now)?;
            Ok(issued(vec![certificate.to_vec().into()], &key))
        })
    }
}
