//! The gRPC service for proxies, apart from endpoints: serves certificates, signs for host names,
//! stores each proxy's status report, and accepts the streams of access logs.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::access_log::AccessLogQueries;
use super::certificates::{HostCertificates, Lists};
use super::node_names::names_to_look_up;
use super::reports::ProxyReports;
use crate::agents::clones::ClonedRole;
use crate::agents::{too_old, validate};
use crate::auth::members::GrpcCaller;
use crate::auth::signer::Signer;
use crate::consensus::Consensus;
use crate::limits::{ACCESS_LOG_TIMEOUT_MS, PROXY_REPORT_BYTES_MAX, PUBLIC_KEY_BYTES_MAX};
use crate::model::name::NodeName;
use crate::model::proxies::expose::HostPattern;
use crate::model::proxies::proxy::ProxyStatus;
use crate::rpc;
use crate::rpc::v1;
use crate::rpc::v1::proxies_server::ProxiesServer;
use crate::secrets::vault::Vault;

/// Implements `orch.v1.Proxies`.
#[derive(Debug, Clone)]
pub struct ProxyService {
    consensus: Consensus,
    /// None in a cluster without certificates.
    signer: Option<Arc<Signer>>,
    reports: ProxyReports,
    certificates: HostCertificates,
}

impl ProxyService {
    /// The gRPC service, until `stop`, and the reports that it receives.
    pub fn service(
        consensus: Consensus,
        signer: Option<Arc<Signer>>,
        vault: Vault,
        reports: ProxyReports,
        stop: CancellationToken,
    ) -> ProxiesServer<Self> {
        let certificates = HostCertificates {
            consensus: consensus.clone(),
            signer: signer.clone(),
            vault,
            stop,
            leader_watch: Arc::default(),
        };
        ProxiesServer::new(Self { consensus, signer, reports, certificates })
    }

    /// Refuses host names of the cluster itself: a proxy must not impersonate a server.
    #[allow(clippy::result_large_err, reason = "tonic's type")]
    async fn check_host(&self, host: &HostPattern) -> Result<(), Status> {
        let of_server = |addr: &String| {
            let name = addr.rsplit_once(':').map_or(addr.as_str(), |(name, _)| name);
            let name = name.trim_matches(['[', ']']).to_ascii_lowercase();
            name == host.as_str()
                || name.split_once('.').is_some_and(|(_, domain)| host.domain() == Some(domain))
        };
        let servers = self.consensus.servers().await;
        let mut addrs = servers.iter().flat_map(|s| [&s.server.api_addr, &s.server.rpc_addr]);
        if host.as_str() == "localhost"
            || host.as_str().ends_with(".orch.internal")
            || addrs.any(of_server)
        {
            return Err(Status::permission_denied(format!(
                "{host} is a name of the cluster's servers; bring a certificate for it: orch \
                 certificate add"
            )));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl v1::proxies_server::Proxies for ProxyService {
    type CertificatesStream = Lists;
    type AccessLogStream = AccessLogQueries;

    async fn access_log(
        &self,
        request: Request<Streaming<v1::AccessLogPage>>,
    ) -> Result<Response<AccessLogQueries>, Status> {
        let caller = request.extensions().get::<GrpcCaller>().cloned();
        let mut pages = request.into_inner();
        let timeout = Duration::from_millis(ACCESS_LOG_TIMEOUT_MS);
        let Ok(Ok(Some(first))) = tokio::time::timeout(timeout, pages.message()).await else {
            return Err(Status::invalid_argument("the proxy's name is missing"));
        };
        let name = first.proxy.parse::<NodeName>();
        let name = name.map_err(|error| Status::invalid_argument(error.to_string()))?;
        validate::own_node(caller.as_ref(), &name)?;
        let stop = self.certificates.stop.clone();
        Ok(Response::new(self.reports.access_logs().connect(name.as_str(), pages, stop)))
    }

    async fn certificates(
        &self,
        _request: Request<v1::CertificatesRequest>,
    ) -> Result<Response<Lists>, Status> {
        Ok(Response::new(self.certificates.stream()?))
    }

    async fn report_checks(
        &self,
        request: Request<v1::ProxyChecks>,
    ) -> Result<Response<v1::ProxyReportReply>, Status> {
        let caller = request.extensions().get::<GrpcCaller>().cloned();
        let v1::ProxyChecks { proxy, counts } = request.into_inner();
        if counts.len() > PROXY_REPORT_BYTES_MAX {
            return Err(Status::invalid_argument("the report is too long"));
        }
        let invalid = |error: &dyn std::fmt::Display| Status::invalid_argument(error.to_string());
        let name: NodeName = proxy.parse().map_err(|error| invalid(&error))?;
        validate::own_node(caller.as_ref(), &name)?;
        self.reports.checks.put(proxy, rpc::unpack(&counts).map_err(|error| invalid(&error))?);
        Ok(Response::new(v1::ProxyReportReply::default()))
    }

    async fn certify(
        &self,
        request: Request<v1::CertifyRequest>,
    ) -> Result<Response<v1::AdmitReply>, Status> {
        let Some(signer) = &self.signer else {
            return Err(Status::failed_precondition("this cluster has no authority"));
        };
        let request = request.into_inner();
        if request.public_key.len() > PUBLIC_KEY_BYTES_MAX {
            return Err(Status::invalid_argument("the public key is too long"));
        }
        let host: HostPattern =
            request.host.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
        self.check_host(&host).await?;
        let chain = signer.sign_for_host(&request.public_key, host.as_str());
        let chain = chain.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let chain = chain.into_iter().map(|der| der.to_vec().into()).collect();
        Ok(Response::new(v1::AdmitReply { chain }))
    }

    async fn report(
        &self,
        request: Request<v1::ProxyReport>,
    ) -> Result<Response<v1::ProxyReportReply>, Status> {
        let caller = request.extensions().get::<GrpcCaller>().cloned();
        let v1::ProxyReport { report: packed, access_log } = request.into_inner();
        if packed.len() > PROXY_REPORT_BYTES_MAX {
            return Err(Status::invalid_argument("the report is too long"));
        }
        let invalid = |error: &dyn std::fmt::Display| Status::invalid_argument(error.to_string());
        let report: ProxyStatus = rpc::unpack(&packed).map_err(|error| invalid(&error))?;
        let name: NodeName = report.name.parse().map_err(|error| invalid(&error))?;
        validate::own_node(caller.as_ref(), &name)?;
        let Some(capabilities) = &report.capabilities else {
            let refusal = too_old::refusal(name.as_str(), &report.version);
            self.reports.put_refused(name, report);
            return Err(Status::permission_denied(refusal));
        };
        capabilities.validate().map_err(|error| invalid(&error))?;
        if self.reports.is_from_clone(&name, report.started_at) {
            self.reports.clones.record(ClonedRole::Proxy, &name, caller.as_ref());
            return Err(Status::already_exists(format!(
                "this host is a clone of proxy {name}, which reports from another host; {}",
                ClonedRole::Proxy.remedy()
            )));
        }
        if access_log {
            self.reports.access_logs().register(name.as_str(), None);
        }
        self.reports.put(name, report);
        let state = self.consensus.views().borrow().state.clone();
        let node_names = names_to_look_up(&state).into_iter().map(str::to_owned).collect();
        Ok(Response::new(v1::ProxyReportReply { node_names }))
    }
}
