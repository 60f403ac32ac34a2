//! A proxy of this process: makes it a member, keeps it up to date, and reports its status to the
//! servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use super::error::NodeError;
use super::security;
use crate::agent::measurements::{MeasurementQueue, next_point};
use crate::config::ProxyPart;
use crate::env::{Env, fault};
use crate::limits::PROXY_REPORT_MS;
use crate::model::access::{MemberId, MemberRole};
use crate::model::nodes::capability::Capabilities;
use crate::model::proxies::proxy::{Config, ProxyStatus};
use crate::model::time::Timestamp;
use crate::net::{host_id, host_name};
use crate::network::proxy::{
    BackendMetrics, Certificates, LateIssuer, Proxy, ProxyMetrics, ProxyRpcClient, UntrustedIssuer,
};
use crate::network::{ServiceSource, Services, follow};
use crate::series::{SampleBatch, SampleGroup, names};

/// The copy of all services in the proxy's data directory.
const FILE: &str = "services";
/// The least time between reports that ask for a first replica, or confirm a change.
const EARLY_REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// It is short, since a server that does not answer delays the stop.
const SIGN_OFF_MS: u64 = 600;

/// The proxy as a member of its cluster.
pub(super) fn member(config: &Config) -> MemberId {
    MemberId { role: MemberRole::Proxy, name: config.name.to_string() }
}

/// A proxy that serves what its data directory has. It needs neither a server nor credentials, so
/// it starts before all else.
#[derive(Clone)]
pub(super) struct OfflineProxy {
    pub(super) proxy: Proxy,
    services: Services,
    certificates: Certificates,
    issuer: LateIssuer,
}

impl OfflineProxy {
    pub(super) fn start(config: &Config, env: &Env) -> Result<Self, NodeError> {
        let services = Services::default();
        services.load(&config.data_dir.join(FILE));
        services.set_lost_servers(true);
        let issuer = LateIssuer::default();
        let certificates = Certificates::new(Arc::new(issuer.clone()), Some(&config.data_dir))?;
        let proxy = Proxy::start(config.clone(), services.clone(), certificates.clone(), env);
        Ok(Self { proxy, services, certificates, issuer })
    }
}

/// A proxy; its helpers end when it is dropped.
pub(super) struct RunningProxy {
    pub(super) proxy: Proxy,
    pub(super) services: Services,
    end: DropGuard,
    end_reports: CancellationToken,
    following: tokio::task::JoinHandle<()>,
    reporter: Arc<StatusReporter>,
    _renewing: Option<AbortOnDropHandle<()>>,
}

impl RunningProxy {
    /// Connects a proxy to its cluster. `hosted` is its environment if there is a server in the same
    /// process, and whether that has certificates.
    #[expect(clippy::disallowed_methods, reason = "the simulation has its own proxy")]
    pub(super) async fn start(
        offline: OfflineProxy,
        part: ProxyPart,
        hosted: Option<(Env, bool)>,
        env: &Env,
    ) -> Result<Self, NodeError> {
        let ProxyPart { config, servers, joins } = part;
        let OfflineProxy { proxy, services, certificates, issuer } = offline;
        std::fs::create_dir_all(&config.data_dir)
            .map_err(|error| NodeError::ProxyData { path: config.data_dir.clone(), error })?;
        let file = config.data_dir.join(FILE);
        let is_signed = joins.is_some() || hosted.as_ref().is_some_and(|(_, secure)| *secure);
        let (env, renewing) = match (hosted, &joins) {
            (Some((hosted, _)), _) => (hosted, None),
            (None, Some(joins)) => {
                let dir = &config.data_dir;
                let servers = servers.clone();
                let own = member(&config);
                let joined = security::join(own, joins, dir, move || servers.clone(), env.clone());
                let (env, renewing) = joined.await?;
                (env, Some(renewing))
            }
            (None, None) => (env.clone(), None),
        };
        let end = CancellationToken::new();
        let cluster = ProxyRpcClient {
            net: env.members.clone(),
            clock: env.clock.clone(),
            configured: servers.clone(),
            services: services.clone(),
        };
        if is_signed {
            issuer.set(Arc::new(cluster.clone()));
        } else {
            issuer.set(Arc::new(UntrustedIssuer(env.clock.clone())));
        }
        let (known, servers) = watch::channel(servers);
        let source = ServiceSource {
            net: env.members.clone(),
            clock: env.clock.clone(),
            servers: servers.clone(),
            file,
        };
        let following = tokio::spawn(follow(source, services.clone(), end.clone()));
        tokio::spawn(cluster.clone().follow(certificates, end.clone()));
        let checks = cluster.clone().report_checks(proxy.clone());
        tokio::spawn(end.clone().run_until_cancelled_owned(checks));
        let name = config.name.to_string();
        let log = proxy.access_log();
        let searches = cluster.clone().serve_access_log(name, log, config.access_log);
        tokio::spawn(end.clone().run_until_cancelled_owned(searches));
        let reporter = Arc::new(StatusReporter {
            started_at: env.clock.now(),
            config,
            cluster,
            proxy: proxy.clone(),
            total: AtomicU64::new(0),
        });
        let own = reporter.clone();
        let reporting = async move {
            tokio::join!(own.report(), own.measure(&env, known, servers));
        };
        let end_reports = end.child_token();
        tokio::spawn(end_reports.clone().run_until_cancelled_owned(reporting));
        Ok(Self {
            proxy,
            services,
            end: end.drop_guard(),
            end_reports,
            following,
            reporter,
            _renewing: renewing,
        })
    }

    /// Tells the servers that the proxy leaves. It still follows the services.
    pub(super) async fn sign_off(&self) {
        self.end_reports.cancel();
        let last = ProxyStatus {
            has_left: true,
            traffic: Vec::new(),
            ..self.reporter.current_report(0.0, self.reporter.cluster.services.position())
        };
        let limit = Duration::from_millis(fault::number("PROXY_SIGN_OFF_MS", SIGN_OFF_MS));
        let _ = tokio::time::timeout(limit, self.reporter.cluster.report(&last, false)).await;
    }

    /// Ends its helpers, and saves the services.
    pub(super) async fn finish(self) {
        drop(self.end);
        let _ = self.following.await;
    }
}

/// Reports a proxy's status to the servers.
struct StatusReporter {
    started_at: Timestamp,
    config: Config,
    cluster: ProxyRpcClient,
    proxy: Proxy,
    /// Requests until the last report.
    total: AtomicU64,
}

impl StatusReporter {
    /// Reports to all servers periodically.
    async fn report(&self) {
        let mut tick = tokio::time::interval(Duration::from_millis(PROXY_REPORT_MS));
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut before = Instant::now();
        let mut is_first = true;
        let mut is_refused = false;
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                () = self.proxy.wait_for_held_request() => {}
                () = self.cluster.services.wait_for_exposed_change() => {}
            }
            if !std::mem::take(&mut is_first) {
                tokio::time::sleep_until(before + EARLY_REPORT_INTERVAL).await;
            }
            let since = std::mem::replace(&mut before, Instant::now()).elapsed().as_secs_f64();
            let access_log = self.config.access_log || self.proxy.access_log().is_used();
            // The checks cover at least the services of this position.
            let position = self.cluster.services.position();
            let checks = self.proxy.check_routes().await;
            let status = ProxyStatus {
                failing: Vec::from_iter(checks.failing),
                unreached: Vec::from_iter(checks.unreached),
                refused_auth: Vec::from_iter(checks.refused_auth),
                ..self.current_report(since, position)
            };
            let refusal = self.cluster.report(&status, access_log).await;
            if !std::mem::replace(&mut is_refused, refusal.is_some())
                && let Some(why) = refusal
            {
                tracing::error!("the reports of this proxy are refused: {why}");
            }
        }
    }

    fn current_report(&self, since: f64, position: u64) -> ProxyStatus {
        let measured = self.proxy.metrics();
        let total = measured.services.iter().map(requests).sum::<u64>();
        let new = total.saturating_sub(self.total.swap(total, Relaxed));
        let address = self.config.addresses.iter().find(|address| !address.is_unspecified());
        ProxyStatus {
            name: self.config.name.to_string(),
            address: address.map_or_else(host_name, ToString::to_string),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            capabilities: Some(Capabilities::of_proxy()),
            started_at: self.started_at,
            services: u32::try_from(self.proxy.services()).unwrap_or(u32::MAX),
            connections: u32::try_from(measured.connections).unwrap_or(u32::MAX),
            requests: if since > 0.1 { new as f64 / since } else { 0.0 },
            ports: self.proxy.ports(),
            unshared: self.proxy.unshared(),
            traffic: self.proxy.traffic(),
            groups: self.config.groups.clone(),
            has_left: false,
            position: Some(position),
            host_id: host_id(),
            unresolved: self.proxy.unresolved_jobs(),
            lookups: self.cluster.services.node_lookups(),
            ..ProxyStatus::default()
        }
    }

    /// Sends its counters to the servers that store measurements.
    async fn measure(
        &self,
        env: &Env,
        known: watch::Sender<Vec<String>>,
        servers: watch::Receiver<Vec<String>>,
    ) {
        let (outgoing, _sending) = MeasurementQueue::start(&self.config.name, env, &servers);
        loop {
            let at = next_point(&env.clock).await;
            let now = self.cluster.servers();
            known.send_if_modified(|known| {
                let is_new = *known != now;
                *known = now;
                is_new
            });
            self.proxy.end_interval();
            let groups = groups(&self.proxy.metrics());
            let instance = self.config.name.to_string();
            outgoing.put(SampleBatch { at, instance, groups });
        }
    }
}

/// Requests and connections since the start.
fn requests(service: &BackendMetrics) -> u64 {
    let own = service.replicas.iter();
    let own = own.map(|replica| replica.connections + counted(&replica.statuses));
    own.sum::<u64>() + counted(&service.refused)
}

fn counted(statuses: &[(&'static str, u64)]) -> u64 {
    statuses.iter().map(|(_, count)| count).sum()
}

/// The counts as measurements.
fn groups(measured: &ProxyMetrics) -> Vec<SampleGroup> {
    let mut own = SampleGroup::new([]);
    own.add(names::PROXY_CLIENTS, measured.connections as f64);
    let mut groups = vec![own];
    for service in &measured.services {
        let labels = || {
            [
                (names::PROJECT, service.project.clone()),
                (names::JOB, service.job.clone()),
                (names::PORT, service.port.clone()),
            ]
        };
        let mut group = SampleGroup::new(labels());
        group.add(names::PROXY_RETRIES, service.retries as f64);
        for (bound, count) in &service.times {
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".to_owned() };
            group.add_with(names::PROXY_SECONDS_BUCKET, [("le", bound.as_str())], *count as f64);
        }
        let all = service.times.last().map_or(0, |(_, count)| *count);
        group.add(names::PROXY_SECONDS_COUNT, all as f64);
        group.add(names::PROXY_SECONDS_SUM, service.time_sum);
        for caller in &service.callers {
            let ends = [("source", caller.source.as_str()), ("to", caller.to.as_str())];
            group.add_with(names::PROXY_CALLERS, ends, f64::from(caller.open));
            group.add_with(names::PROXY_CALLERS_CLOSED, ends, f64::from(caller.closed));
        }
        for (class, count) in &service.refused {
            group.add_with(names::PROXY_REQUESTS, [("code", *class)], *count as f64);
        }
        groups.push(group);
        for replica in &service.replicas {
            let number = (names::REPLICA, replica.index.to_string());
            let mut group = SampleGroup::new(labels().into_iter().chain([number]));
            group.add(names::PROXY_ACTIVE, f64::from(replica.active));
            for (class, count) in &replica.statuses {
                group.add_with(names::PROXY_REQUESTS, [("code", *class)], *count as f64);
            }
            if replica.connections > 0 {
                group.add(names::PROXY_CONNECTIONS, replica.connections as f64);
            }
            groups.push(group);
        }
    }
    groups
}
