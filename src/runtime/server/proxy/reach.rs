//! Which proxies can't reach a job, or have not seen its changes.
//!
//! Proxies report to all servers, so each server answers from its own reports. A report has the
//! last event that the proxy knows. Once the next event is a few seconds old, the proxy is named
//! for each job that has changed since, whether it is cut off or follows a server that is behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use super::reports::{ProxyReports, ReceivedReport};
use super::{route_problems, urls};
use crate::agents::too_old;
use crate::env::fault;
use crate::limits::PROXY_CONFIRM_MS;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{AllocId, GroupName, JobId, NodeName, PortName};
use crate::model::networks::{HOST_ATTRIBUTE, PROXY_ATTRIBUTE};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::proxies::expose::ExposeSpec;
use crate::model::proxies::proxy::{PortReport, ProxyStatus};
use crate::model::time::Timestamp;
use crate::state::proxies::certificates::CoveredHosts;
use crate::state::{Event, State};

/// The number of jobs that one warning names.
const JOBS_SHOWN: usize = 5;
const ACCESS_REMEDY: &str = "its host needs an agent with --network-proxy (network_proxy = true \
                             in /etc/orch/agent.toml, then: systemctl restart orch-agent)";
const NO_PROXY: &str =
    "no proxy runs for it, so it is closed; start an agent or orch dev with --proxy";
const LINK_REMEDY: &str = "check that it runs, and reaches port 7401 of all servers";

/// Why the requests for a job may fail at a proxy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ReachProblem {
    /// No agent gives the proxy's host access to cluster networks.
    NoAccess,
    /// No such agent was found, but the proxy or an agent has not identified its host.
    UnknownAccess,
    /// The node on the proxy's host takes no part in cluster networks.
    NodeFault { node: String, why: String },
    /// The proxy has not confirmed a change in time.
    Behind,
    /// This server has no report of the proxy.
    Silent,
    /// The proxy has ejected all replicas.
    Failing,
    /// The proxy has no address for the node of a replica.
    Unresolved { host: String },
    /// The proxy refuses to call the address of `auth.forward`.
    AuthRefused,
}

/// Whether proxies serve the routes of a job whose replicas are up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouteVerdict {
    /// At least one proxy serves each, or none is meant to.
    Served,
    /// This proxy has yet to confirm the job's last change.
    Awaited(String),
    /// All proxies that report refuse a port: its key, and why.
    Refused(String),
}

impl ReachProblem {
    /// Whether the proxy is known to answer no request.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::NoAccess | Self::NodeFault { .. } | Self::Failing | Self::AuthRefused)
    }

    fn describe(&self, proxy: &str, jobs: &str) -> String {
        match self {
            Self::NoAccess => {
                format!("proxy {proxy} can't reach {jobs} over cluster networks; {ACCESS_REMEDY}")
            }
            Self::UnknownAccess => {
                format!("proxy {proxy} may not reach {jobs} over cluster networks; {ACCESS_REMEDY}")
            }
            Self::NodeFault { node, why } => format!(
                "proxy {proxy} can't reach {jobs} over cluster networks (node {node}: {why}); \
                 see: orch network status"
            ),
            Self::Behind => format!(
                "proxy {proxy} has not seen the last change of {jobs}, and may call replicas that \
                 are gone; {LINK_REMEDY}"
            ),
            Self::Silent => format!(
                "proxy {proxy} sends no reports to this server, and may miss changes of {jobs}; \
                 {LINK_REMEDY}, or if it is gone, run: orch proxy rm {proxy}"
            ),
            Self::Failing => format!(
                "proxy {proxy} got no response from any replica of {jobs} at its last attempts; \
                 see its log, and check the firewalls between its host and the nodes; if a node is \
                 known only by name, also check that name's address on the proxy's host"
            ),
            Self::AuthRefused => format!(
                "proxy {proxy} answers 503 for {jobs}, since it does not call the address of \
                 auth.forward; name a job of the project, as in http://JOB.PROJECT.orch"
            ),
            Self::Unresolved { host } => format!(
                "proxy {proxy} can't resolve the host name {host}, and so can't reach the \
                 replicas of {jobs}, or of an auth.forward service, on that node; add the name to \
                 DNS or to the proxy's /etc/hosts"
            ),
        }
    }
}

/// Whether a proxy has the last change of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Confirmation {
    Received,
    Awaited,
    Overdue,
}

/// What a server knows of one proxy.
#[derive(Debug)]
struct ProxyKnowledge {
    name: String,
    groups: Vec<GroupName>,
    /// Why the proxy does not reach cluster networks.
    access: Option<ReachProblem>,
    /// None if the proxy is silent.
    report: Option<ProxyStatus>,
    /// The jobs that have changed since the proxy's last report; none if any may have.
    changed: Option<BTreeSet<JobId>>,
    /// The confirmation of those jobs.
    pending: Confirmation,
}

impl ProxyKnowledge {
    fn confirmation(&self, job: &JobId) -> Confirmation {
        match &self.changed {
            Some(jobs) if !jobs.contains(job) => Confirmation::Received,
            _ => self.pending,
        }
    }
}

/// The proxies as one server sees them at one time.
#[derive(Debug)]
pub struct ProxyReach<'s> {
    state: &'s State,
    proxies: Vec<ProxyKnowledge>,
    /// The releases of those whose reports are refused.
    refused: BTreeMap<NodeName, String>,
    /// Only URLs need it.
    certified: OnceLock<CoveredHosts<'s>>,
}

impl<'s> ProxyReach<'s> {
    /// Compares the reports with the state; `now` is cluster time.
    pub fn new(reports: &ProxyReports, state: &'s State, now: Timestamp) -> Self {
        let timeout = Duration::from_millis(fault::number("PROXY_CONFIRM_MS", PROXY_CONFIRM_MS));
        Self::with_timeout(reports, state, now, timeout)
    }

    fn with_timeout(
        reports: &ProxyReports,
        state: &'s State,
        now: Timestamp,
        timeout: Duration,
    ) -> Self {
        let after = |age: Duration| {
            if age < timeout { Confirmation::Awaited } else { Confirmation::Overdue }
        };
        let received = reports.received();
        let mut agents: Vec<&Node> = Vec::new();
        if !received.is_empty() {
            for node in state.nodes().filter(|node| node.attributes.contains_key(PROXY_ATTRIBUTE)) {
                agents.push(node);
            }
        }
        let mut proxies = Vec::new();
        for ReceivedReport { first_at, status, .. } in received {
            let events = state.events_after(status.position.unwrap_or_default());
            let behind_since = match &events {
                Ok(events) => events.first().map(|record| record.at),
                Err(gone) => state.event_time_after(gone.oldest),
            };
            let age = behind_since.map_or(Duration::MAX, |at| now.since(at).as_duration());
            let changed: Option<BTreeSet<JobId>> = events.ok().map(|events| {
                events.iter().filter_map(|record| changed_job(&record.event)).cloned().collect()
            });
            proxies.push(ProxyKnowledge {
                access: access_problem(&status, &agents),
                name: status.name.clone(),
                groups: status.groups.clone(),
                report: Some(status),
                changed,
                // A proxy that has just started gets the time to catch up with older events too.
                pending: after(age.min(first_at.elapsed())),
            });
        }
        let refused = reports.refused();
        for record in reports.unreported(state) {
            // It has its own warning, and nothing should wait for its confirmation.
            if refused.contains_key(&record.name) {
                continue;
            }
            let is_lost = record.state == NodeState::Lost;
            proxies.push(ProxyKnowledge {
                name: record.name.to_string(),
                groups: record.groups.clone(),
                access: None,
                report: None,
                changed: None,
                pending: if is_lost { Confirmation::Overdue } else { after(reports.age()) },
            });
        }
        Self { state, proxies, refused, certified: OnceLock::new() }
    }

    fn serving(&self, exposed: &ExposeSpec) -> Vec<&ProxyKnowledge> {
        self.proxies.iter().filter(|proxy| exposed.is_served_by(&proxy.groups)).collect()
    }

    /// Whether the requests for a port pass through a cluster network, or those for its
    /// `auth.forward` do.
    fn needs_access(&self, job: &JobSpec, name: &PortName, exposed: &ExposeSpec) -> bool {
        let auth = exposed.rules.auth_job().and_then(|id| self.state.job(&id));
        job.ports().any(|port| port.name == *name && job.is_cluster_port(port))
            || auth.is_some_and(|auth| {
                auth.spec().ports().any(|port| auth.spec().is_cluster_port(port))
            })
    }

    /// The problems of one exposed port, each with the name of its proxy.
    fn problems(&self, job: &JobSpec, name: &PortName) -> Vec<(&str, ReachProblem)> {
        let Some(exposed) = job.expose.get(name) else { return Vec::new() };
        let id = job.id();
        let needs_access = self.needs_access(job, name, exposed);
        let mut found = Vec::new();
        for proxy in self.serving(exposed) {
            let access = if needs_access { proxy.access.clone() } else { None };
            let is_failing =
                proxy.report.as_ref().is_some_and(|report| report.failing.contains(&id));
            let link = match proxy.confirmation(&id) {
                Confirmation::Overdue if proxy.report.is_none() => Some(ReachProblem::Silent),
                Confirmation::Overdue => Some(ReachProblem::Behind),
                Confirmation::Received if access.is_none() && is_failing => {
                    Some(ReachProblem::Failing)
                }
                Confirmation::Received | Confirmation::Awaited => None,
            };
            let mut unresolved = proxy.report.iter().flat_map(|report| &report.unresolved);
            let unresolved = unresolved.find(|(job, _)| *job == id);
            let name = unresolved.map(|(_, host)| ReachProblem::Unresolved { host: host.clone() });
            let is_refused = exposed.rules.auth.is_some()
                && proxy.confirmation(&id) == Confirmation::Received
                && proxy.report.as_ref().is_some_and(|report| report.refused_auth.contains(&id));
            let auth = is_refused.then_some(ReachProblem::AuthRefused);
            let all = [access, link, name, auth].into_iter().flatten();
            found.extend(all.map(|one| (proxy.name.as_str(), one)));
        }
        found
    }

    /// A sentence for each problem of a proxy with an exposed port.
    pub fn of_port(&self, job: &JobSpec, name: &PortName) -> Vec<String> {
        let id = job.id().to_string();
        let problems = self.problems(job, name);
        let mut found: Vec<_> =
            problems.iter().map(|(proxy, problem)| problem.describe(proxy, &id)).collect();
        if let Some(exposed) = job.expose.get(name) {
            let route = format!("{}/{}:{name}", job.project, job.name);
            for report in self.serving(exposed).iter().filter_map(|proxy| proxy.report.as_ref()) {
                found.extend(route_problems::of_route(report, &route, exposed));
            }
        }
        found
    }

    /// The same for all ports of a job, each after its key in the job file.
    pub fn of_job(&self, job: &JobSpec) -> Vec<String> {
        let mut found = Vec::new();
        for (name, exposed) in &job.expose {
            let mut problems = self.of_port(job, name);
            if self.serving(exposed).is_empty() && self.refused.is_empty() {
                problems.push(NO_PROXY.to_owned());
            }
            found.extend(problems.iter().map(|text| format!("expose.{name}: {text}")));
        }
        found
    }

    /// Whether the routes of a job are served. A proxy that is silent or behind decides nothing.
    pub fn verdict(&self, job: &JobSpec) -> RouteVerdict {
        let id = job.id();
        if let Some(proxy) = job.expose.values().flat_map(|one| self.awaited(&id, one)).next() {
            return RouteVerdict::Awaited(proxy);
        }
        let refusal = |(name, exposed): (&PortName, &ExposeSpec)| {
            let mut proxies = self.serving(exposed);
            proxies.retain(|proxy| proxy.confirmation(&id) == Confirmation::Received);
            let problems = self.problems(job, name);
            let refusals = proxies.iter().map(|proxy| {
                let refuses = |(own, problem): &&(&str, ReachProblem)| {
                    *own == proxy.name && problem.is_refusal()
                };
                let problem = problems.iter().find(refuses);
                let route = format!("{}/{}:{name}", job.project, job.name);
                problem
                    .map(|(_, problem)| problem.describe(&proxy.name, &id.to_string()))
                    .or_else(|| route_problems::refusal(proxy.report.as_ref()?, &route, exposed))
                    .or_else(|| self.missing_auth_job(job, exposed))
            });
            let first = refusals.collect::<Option<Vec<_>>>()?.into_iter().next()?;
            Some(format!("expose.{name}: {first}"))
        };
        job.expose.iter().find_map(refusal).map_or(RouteVerdict::Served, RouteVerdict::Refused)
    }

    fn missing_auth_job(&self, job: &JobSpec, exposed: &ExposeSpec) -> Option<String> {
        let auth = exposed.rules.auth_job().filter(|auth| auth.project == job.project)?;
        let runs = self.state.job(&auth).is_some_and(|auth| auth.active());
        (!runs).then(|| format!("requests get 503 until job {auth} of auth.forward runs"))
    }

    /// The first replica of a job that holds up an update, since a proxy can't connect to it.
    pub fn unreached_replica(&self, job: &JobId) -> Option<String> {
        self.proxies.iter().find_map(|proxy| {
            let unreached = proxy.report.as_ref()?.unreached.iter();
            let mut allocs = unreached.filter_map(|id| self.state.alloc(*id));
            let alloc = allocs.find(|alloc| alloc.job == *job)?;
            Some(format!(
                "waiting for proxy {} to reach {job}.{} on {}; check the firewalls between them",
                proxy.name, alloc.index, alloc.node
            ))
        })
    }

    /// The proxies of a port that have not confirmed the job's last change, and still have time.
    pub fn awaited(&self, job: &JobId, exposed: &ExposeSpec) -> Vec<String> {
        let mut proxies = self.serving(exposed);
        proxies.retain(|proxy| proxy.confirmation(job) == Confirmation::Awaited);
        proxies.iter().map(|proxy| proxy.name.clone()).collect()
    }

    /// The URLs of a port's routes that have a host name, by the route's text.
    pub fn urls(&self, exposed: &ExposeSpec) -> BTreeMap<String, String> {
        let reports = self.serving(exposed).into_iter().filter_map(|proxy| proxy.report.as_ref());
        let ports: Vec<&PortReport> = reports.flat_map(|report| &report.ports).collect();
        let state = self.state;
        let certified = self.certified.get_or_init(|| state.certificates().all().collect());
        urls::of_routes(exposed, &ports, certified)
    }

    /// By proxy, a sentence for each kind of problem with the jobs that run.
    pub fn by_proxy(&self) -> BTreeMap<String, Vec<String>> {
        let mut affected = BTreeMap::<_, Vec<String>>::new();
        for (id, job) in self.state.jobs().filter(|(_, job)| job.active()) {
            let spec = self.state.running_spec(job);
            let ports = spec.expose.keys();
            for key in ports.flat_map(|name| self.problems(spec, name)) {
                affected.entry(key).or_default().push(id.to_string());
            }
        }
        let mut sentences = BTreeMap::<String, Vec<String>>::new();
        for ((proxy, problem), mut jobs) in affected {
            jobs.dedup();
            if jobs.len() > JOBS_SHOWN {
                let more = jobs.split_off(JOBS_SHOWN).len();
                jobs.push(format!("and {more} more"));
            }
            let sentence = problem.describe(proxy, &jobs.join(", "));
            sentences.entry(proxy.to_owned()).or_default().push(sentence);
        }
        for report in self.proxies.iter().filter_map(|proxy| proxy.report.as_ref()) {
            for route in report.unshared.keys() {
                let own = sentences.entry(report.name.clone()).or_default();
                own.extend(route_problems::unshared(report, route));
            }
        }
        for (name, version) in &self.refused {
            let refusal = too_old::refusal(name.as_str(), version);
            let sentence = format!("proxy {refusal}; it still gets routes");
            sentences.entry(name.to_string()).or_default().push(sentence);
        }
        sentences
    }
}

/// The replicas with routes that a proxy has not reached yet. One that is behind for longer than it
/// may be is not waited for. `now` is cluster time.
pub(crate) fn unreached(
    reports: &ProxyReports,
    state: &State,
    now: Timestamp,
) -> BTreeSet<AllocId> {
    let mut all = BTreeSet::new();
    reports.for_each(|status| {
        let Ok(unseen) = state.events_after(status.position.unwrap_or_default()) else { return };
        if unseen.first().is_some_and(|first| now.since(first.at).0 >= PROXY_CONFIRM_MS) {
            return;
        }
        all.extend(&status.unreached);
        for record in &unseen {
            if let Event::AllocChanged { job, alloc, .. } = &record.event
                && let Some(job) = state.job(job)
                && job.spec().expose.values().any(|exposed| exposed.is_served_by(&status.groups))
            {
                all.insert(*alloc);
            }
        }
    });
    all
}

/// The job whose replicas or routes an event may change.
fn changed_job(event: &Event) -> Option<&JobId> {
    match event {
        Event::JobChanged { job, .. }
        | Event::JobScaled { job, .. }
        | Event::AllocChanged { job, .. }
        | Event::DeploymentChanged { job, .. } => Some(job),
        _ => None,
    }
}

/// Whether a node is on the host of a proxy. Without both IDs, names and addresses decide.
fn is_beside(proxy: &ProxyStatus, node: &Node) -> bool {
    if let Some(own) = &proxy.host_id
        && let Some(other) = node.attributes.get(HOST_ATTRIBUTE)
    {
        return own == other;
    }
    let host_name = node.attributes.get("hostname");
    node.name.as_str() == proxy.name
        || node.advertised_address() == proxy.address
        || host_name.is_some_and(|name| name.eq_ignore_ascii_case(&proxy.address))
}

/// Why a proxy does not reach cluster networks; `agents` are the nodes with `--network-proxy`.
fn access_problem(proxy: &ProxyStatus, agents: &[&Node]) -> Option<ReachProblem> {
    let is_certain =
        |node: &&Node| proxy.host_id.is_some() && node.attributes.contains_key(HOST_ATTRIBUTE);
    let mut problem = if agents.iter().all(is_certain) {
        ReachProblem::NoAccess
    } else {
        ReachProblem::UnknownAccess
    };
    for node in agents.iter().filter(|node| is_beside(proxy, node)) {
        let why = match node.network_support() {
            Ok(_) if node.state == NodeState::Ready => return None,
            Ok(_) => node.state.as_str(),
            Err(why) => why,
        };
        problem = ReachProblem::NodeFault { node: node.name.to_string(), why: why.to_owned() };
    }
    Some(problem)
}

#[cfg(test)]
mod tests;
