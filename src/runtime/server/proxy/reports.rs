//! The latest report of each proxy, and the controller that records in the state which proxies
//! report, are lost or have left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::access_log::AccessLogStreams;
use super::node_names::{LookupTracker, closes_a_node};
use crate::agents::clones::CloneSightings;
use crate::checks::CheckCountStore;
use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::limits::{PROXIES_MAX, PROXY_LOST_MS};
use crate::model::jobs::job::JobSpec;
use crate::model::name::NodeName;
use crate::model::nodes::node::NodeState;
use crate::model::proxies::proxy::{ProxyRecord, ProxyStatus};
use crate::model::time::Timestamp;
use crate::state::proxies::ProxyChange;
use crate::state::{Command, Request, State};

const LOST_AFTER: Duration = Duration::from_millis(PROXY_LOST_MS);
const INTERVAL: Duration = Duration::from_secs(1);
/// A proxy gives up on a report after this time, so that none arrives later than that. Internal.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(5);

type LatestReports = BTreeMap<NodeName, ReceivedReport>;

#[derive(Debug, Clone)]
pub(super) struct ReceivedReport {
    at: Instant,
    /// When the first report of the same process arrived.
    pub(super) first_at: Instant,
    pub(super) status: ProxyStatus,
    /// The proxy is too old. Its report only shows that it runs.
    is_refused: bool,
}

/// One of the processes that have lately reported under a name.
#[derive(Debug, Clone, Copy)]
struct ProxyProcess {
    first_at: Instant,
    last_at: Instant,
    is_clone: bool,
}

/// The recent reports of proxies. Clones share them.
#[derive(Debug, Clone)]
pub struct ProxyReports {
    created_at: Instant,
    latest: Arc<Mutex<LatestReports>>,
    /// By name and time of start.
    processes: Arc<Mutex<BTreeMap<(NodeName, Timestamp), ProxyProcess>>>,
    pub(crate) clones: CloneSightings,
    arrived: Arc<Notify>,
    access_logs: AccessLogStreams,
    pub(crate) checks: CheckCountStore,
}

impl Default for ProxyReports {
    fn default() -> Self {
        Self {
            created_at: Instant::now(),
            latest: Arc::default(),
            processes: Arc::default(),
            clones: CloneSightings::default(),
            arrived: Arc::default(),
            access_logs: AccessLogStreams::default(),
            checks: CheckCountStore::default(),
        }
    }
}

impl ProxyReports {
    /// How long this server has accepted reports.
    pub(super) fn age(&self) -> Duration {
        self.created_at.elapsed()
    }

    fn recent(&self) -> MutexGuard<'_, LatestReports> {
        let mut reports = self.latest.lock();
        reports.retain(|_, report| report.at.elapsed() < LOST_AFTER);
        reports
    }

    /// The latest report of each proxy that runs, by name.
    pub fn all(&self) -> Vec<ProxyStatus> {
        self.received().into_iter().map(|report| report.status).collect()
    }

    pub(super) fn received(&self) -> Vec<ReceivedReport> {
        let is_valid = |report: &&ReceivedReport| !report.status.has_left && !report.is_refused;
        self.recent().values().filter(is_valid).cloned().collect()
    }

    /// Reads the same reports without copying them.
    pub(super) fn for_each(&self, read: impl FnMut(&ProxyStatus)) {
        let reports = self.recent();
        let valid = reports.values().filter(|one| !one.status.has_left && !one.is_refused);
        valid.map(|one| &one.status).for_each(read);
    }

    /// The release of each proxy that runs, and whose reports are refused.
    pub(super) fn refused(&self) -> BTreeMap<NodeName, String> {
        let reports = self.recent();
        let refused = reports.iter().filter(|(_, one)| one.is_refused && !one.status.has_left);
        refused.map(|(name, one)| (name.clone(), one.status.version.clone())).collect()
    }

    /// The proxies of the state that have not signed off, and of which this server has accepted no
    /// report.
    pub(crate) fn unreported<'s>(&self, state: &'s State) -> Vec<&'s Arc<ProxyRecord>> {
        let reports = self.recent();
        let expected = state.proxies().all().filter(|proxy| proxy.state != NodeState::Left);
        expected.filter(|proxy| reports.get(&proxy.name).is_none_or(|one| one.is_refused)).collect()
    }

    /// The names of the proxies whose counts a check of this job needs.
    pub(crate) fn expected(&self, state: &State, job: &JobSpec) -> Vec<String> {
        let silent = self.unreported(state).into_iter().filter(|proxy| proxy.serves(job));
        let running = if job.expose.is_empty() { Vec::new() } else { self.all() };
        let running = running.into_iter().map(|proxy| proxy.name);
        running.chain(silent.map(|proxy| proxy.name.to_string())).collect()
    }

    /// The proxies that have an access log.
    pub fn access_logs(&self) -> &AccessLogStreams {
        &self.access_logs
    }

    /// Notes a report, and returns whether an older process has gone on reporting beside its sender.
    /// A clone stays one while any other reports, so that the original can restart.
    pub(super) fn is_from_clone(&self, name: &NodeName, started_at: Timestamp) -> bool {
        let mut processes = self.processes.lock();
        processes.retain(|_, process| process.last_at.elapsed() < LOST_AFTER);
        let now = Instant::now();
        let key = (name.clone(), started_at);
        let new = ProxyProcess { first_at: now, last_at: now, is_clone: false };
        let own = processes.remove(&key).unwrap_or(new);
        let mut others = processes.iter().filter(|((of, _), other)| of == name && !other.is_clone);
        let is_clone = others.any(|((_, start), other)| {
            own.is_clone || (*start < started_at && other.last_at > own.first_at + REPORT_DELAY_MAX)
        });
        if processes.len() < 2 * PROXIES_MAX {
            processes.insert(key, ProxyProcess { last_at: now, is_clone, ..own });
        }
        is_clone
    }

    pub(super) fn put(&self, name: NodeName, report: ProxyStatus) {
        self.insert(name, report, false);
    }

    /// Notes that a proxy which is too old runs, so that it is named instead of becoming lost.
    pub(super) fn put_refused(&self, name: NodeName, report: ProxyStatus) {
        self.insert(name, report, true);
    }

    fn insert(&self, name: NodeName, report: ProxyStatus, is_refused: bool) {
        let mut reports = self.latest.lock();
        let at = Instant::now();
        let same = reports.get(&name).filter(|known| known.status.started_at == report.started_at);
        let first_at = same.map_or(at, |known| known.first_at);
        // A report may be overtaken by the last one.
        let is_outdated = same.is_some_and(|known| known.status.has_left);
        if !is_outdated && (reports.contains_key(&name) || reports.len() < PROXIES_MAX) {
            reports.insert(name, ReceivedReport { at, first_at, status: report, is_refused });
            self.arrived.notify_one();
        }
    }

    /// What differs from the state. Silence only counts if this server `has_listened` long enough.
    pub(super) fn changes(&self, state: &State, has_listened: bool) -> Vec<ProxyChange> {
        let table = state.proxies();
        let mut changes = Vec::new();
        for proxy in table.all().filter(|proxy| proxy.state == NodeState::Ready) {
            if has_listened && !self.recent().contains_key(&proxy.name) {
                changes.push(ProxyChange::SetState(proxy.name.clone(), NodeState::Lost));
            }
        }
        let is_full = table.all().nth(PROXIES_MAX).is_some();
        for (name, ReceivedReport { status: report, .. }) in self.recent().iter() {
            if table.get(name).is_some_and(|known| known.capabilities != report.capabilities) {
                let capabilities = report.capabilities.clone();
                changes.push(ProxyChange::SetCapabilities(name.clone(), capabilities));
            }
            let change = match table.get(name) {
                Some(known) if report.has_left && known.state != NodeState::Left => {
                    ProxyChange::SetState(name.clone(), NodeState::Left)
                }
                _ if report.has_left => continue,
                Some(known) if known.state == NodeState::Ready && known.groups == report.groups => {
                    continue;
                }
                None if is_full => continue,
                _ => ProxyChange::Report(name.clone(), report.groups.clone()),
            };
            changes.push(change);
        }
        // One that has left stays until another does its work, so that its services raise an alert.
        for left in table.all().filter(|proxy| proxy.state == NodeState::Left) {
            let mut ready = table.all().filter(|proxy| proxy.state == NodeState::Ready);
            if ready.any(|other| other.groups.is_empty() || other.groups == left.groups)
                && !closes_a_node(state, &left.name)
            {
                changes.insert(0, ProxyChange::Remove(left.name.clone()));
            }
        }
        changes
    }
}

/// Keeps the table of proxies up to date.
#[derive(Debug)]
pub struct ProxyTracker {
    pub consensus: Consensus,
    pub proxies: ProxyReports,
}

impl Controller for ProxyTracker {
    const NAME: &'static str = "proxies";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            // Counted, not timed: a leader that was suspended has not listened.
            let mut rounds = 0;
            let mut lookups = LookupTracker::default();
            let mut last = Instant::now();
            loop {
                let state = self.consensus.views().borrow().state.clone();
                rounds = if last.elapsed() > LOST_AFTER / 2 { 0 } else { rounds + 1 };
                last = Instant::now();
                let is_called = self.consensus.majority_calls().is_recent();
                let has_listened = is_called && INTERVAL * rounds >= LOST_AFTER;
                let mut changes = self.proxies.changes(&state, has_listened);
                changes.extend(lookups.changes(&state, &self.proxies));
                let requests: Vec<Request> =
                    changes.into_iter().map(|one| Command::from(one).into()).collect();
                if !requests.is_empty()
                    && let Err(error) =
                        self.consensus.propose_in_term(context.term, &requests).await
                {
                    context.failed(format!("can't commit the states of proxies: {error}"));
                } else {
                    context.recovered();
                }
                let is_idle = state.proxies().all().next().is_none();
                drop(state);
                if is_idle && self.proxies.recent().is_empty() {
                    self.proxies.arrived.notified().await;
                } else {
                    sleep(INTERVAL).await;
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::nodes::capability::Capabilities;
    use crate::state::Stamp;

    fn apply(state: &mut State, command: Command) {
        let stamp = Stamp { index: state.stamp().index + 1, at: Timestamp(1) };
        state.apply(stamp, &command.into()).reply.expect("a valid command");
    }

    /// The stored capabilities after a report, once nothing is left to propose.
    fn stored_after(state: &mut State, capabilities: Option<Capabilities>) -> Option<Capabilities> {
        let name: NodeName = "p1".parse().expect("a valid name");
        let report = ProxyStatus { name: name.to_string(), capabilities, ..ProxyStatus::default() };
        let reports = ProxyReports::default();
        reports.put(name.clone(), report);
        for _ in 0..2 {
            for change in reports.changes(state, false) {
                apply(state, change.into());
            }
        }
        assert!(reports.changes(state, false).is_empty());
        state.proxies().get(&name).expect("a record").capabilities.clone()
    }

    #[test]
    fn a_refused_proxy_is_recorded_without_capabilities_and_is_lost_only_when_it_is_silent() {
        let mut state = State::newest();
        let name: NodeName = "p1".parse().unwrap();
        stored_after(&mut state, Some(Capabilities::of_proxy()));
        let reports = ProxyReports::default();
        reports.put_refused(name.clone(), ProxyStatus::default());
        for change in reports.changes(&state, true) {
            apply(&mut state, change.into());
        }
        let record = state.proxies().get(&name).unwrap();
        assert_eq!((record.state, &record.capabilities), (NodeState::Ready, &None));
        assert!(reports.all().is_empty() && reports.unreported(&state).len() == 1);
        let silent = ProxyReports::default().changes(&state, true);
        assert!(matches!(silent[..], [ProxyChange::SetState(_, NodeState::Lost)]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_proxy_is_a_clone_while_another_of_its_name_goes_on_reporting() {
        let reports = ProxyReports::default();
        let name: NodeName = "p1".parse().unwrap();
        // The processes that report in each round, by their start, and those that are refused.
        let rounds: [(&[u64], &[u64]); 11] = [
            (&[1], &[]),
            // A restart, whose first report overtakes the last one.
            (&[2, 1], &[]),
            (&[2], &[]),
            (&[2, 3], &[]),
            (&[2, 3], &[3]),
            // A restart of the original.
            (&[3], &[3]),
            (&[3, 4], &[3]),
            (&[3, 4], &[3]),
            (&[3], &[3]),
            (&[3], &[3]),
            (&[3], &[]),
        ];
        for (round, (starts, refused)) in rounds.into_iter().enumerate() {
            let mut starts = starts.to_vec();
            starts.retain(|start| reports.is_from_clone(&name, Timestamp(*start)));
            assert_eq!(starts, refused, "round {round}");
            sleep(Duration::from_secs(7)).await;
        }
    }

    #[test]
    fn the_record_follows_the_reported_capabilities() {
        let mut state = State::newest();
        let sent = Some(Capabilities::of_proxy());
        assert_eq!(stored_after(&mut state, sent.clone()), sent);
    }
}
