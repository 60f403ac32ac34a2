//! Runs the built-in rules within a budget of CPU time, and without waiting for other servers.
//!
//! A rule on the state pauses in proportion to its cost. One that asks other servers runs in the
//! background, less often in a large cluster. In between, a rule's last result stands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::measured::{self, QueryAnswers};
use super::{BuiltinRule, Condition, RemoteCheck, RuleInput, RuleSource, cluster, images};
use crate::agents::clones::{CloneSightings, SIGHTING_LIFETIME};
use crate::artifacts::ArtifactStore;
use crate::consensus::Consensus;
use crate::env::Offload;
use crate::env::work::{Cancellation, WorkQueue};
use crate::measurements::MetricsStore;
use crate::model::alerts::alert::{ALERT_NAME, Alert, LabelSet, SEVERITY, builtin_id};
use crate::model::time::Timestamp;
use crate::state::State;

/// A rule on the state pauses this many times its cost: 0.05% of a core for each.
const PAUSE_FACTOR: u32 = 2000;
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// A pause up to this length is over by the next call.
const CALL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval of queries grows by its base for each of this number of nodes or jobs.
const SUBJECTS_PER_INTERVAL: usize = 500;
/// A rule needs no thread if it took less than this, and no table has more than `INLINE_ROWS`.
const INLINE_COST: Duration = Duration::from_millis(1);
const INLINE_ROWS: usize = 200;
const REMOTE_TIMEOUT: Duration = Duration::from_secs(60);
/// After an election, measurements may be missing for this long, since all servers may have been down.
const WARM_UP: Duration = Duration::from_secs(60);

type RuleResult = Result<Vec<Condition>, String>;

/// The evaluations of one rule.
#[derive(Debug, Default)]
pub(super) struct RuleCache {
    pub(super) result: Option<RuleResult>,
    due: Option<Instant>,
    cost: Duration,
    /// The conditions of the last evaluation, also those that were withheld.
    seen: BTreeSet<LabelSet>,
    /// At most one; aborted with the evaluator.
    running: JoinSet<RuleResult>,
}

impl RuleCache {
    pub(super) fn is_due(&self) -> bool {
        self.running.is_empty() && self.due.is_none_or(|due| due <= Instant::now())
    }

    /// Stores the result of a rule on the state.
    pub(super) fn store(&mut self, rule: &BuiltinRule, mut found: Vec<Condition>, cost: Duration) {
        // The lower of two, since a busy host can interrupt any one evaluation.
        let pause = (cost.min(self.cost) * PAUSE_FACTOR).min(LONGEST_PAUSE);
        let seen = found.iter().map(|one| one.labels.clone()).collect();
        if pause > CALL_INTERVAL && rule.hold.0 > 0 {
            // Otherwise one moment would pass for the whole hold.
            found.retain(|one| self.seen.contains(&one.labels));
        }
        (self.seen, self.cost) = (seen, cost);
        (self.result, self.due) = (Some(Ok(found)), Some(Instant::now() + pause));
    }

    pub(super) fn start(
        &mut self,
        interval: Duration,
        work: impl Future<Output = RuleResult> + Send + 'static,
    ) {
        self.due = Some(Instant::now() + interval);
        self.running.spawn(work);
    }

    pub(super) fn poll(&mut self) {
        if let Some(ended) = self.running.try_join_next() {
            self.result = Some(ended.unwrap_or_else(|error| Err(error.to_string())));
        }
    }
}

/// Evaluates built-in rules during one term of a leader.
#[derive(Debug)]
pub struct BuiltinEvaluator {
    sources: RemoteSources,
    caches: BTreeMap<&'static str, RuleCache>,
}

impl BuiltinEvaluator {
    pub fn new(
        consensus: Consensus,
        metrics: Option<MetricsStore>,
        files: Option<ArtifactStore>,
        clones: CloneSightings,
    ) -> Self {
        let metrics = metrics.filter(MetricsStore::is_enabled);
        let sources =
            RemoteSources { consensus, metrics, files, clones, elected_at: Instant::now() };
        Self { sources, caches: BTreeMap::new() }
    }

    /// The conditions of a rule at the cluster time `now`. Until this leader has a result, they are
    /// those of the rule's alerts.
    ///
    /// # Errors
    /// A query has failed; the rule's alerts should stay as they are.
    pub async fn evaluate(
        &mut self,
        rule: &BuiltinRule,
        state: &Arc<State>,
        now: Timestamp,
    ) -> Result<Vec<Condition>, String> {
        let cache = self.caches.entry(rule.name).or_default();
        cache.poll();
        if cache.is_due() {
            let mut input = RuleInput::new(state.clone(), now, stored(state, rule, true));
            input.series = self.sources.metrics.as_ref().and_then(MetricsStore::fullest_limit);
            match rule.source {
                RuleSource::State(check) => {
                    let is_cheap = cache.cost < INLINE_COST && is_small(state);
                    let offload = if is_cheap {
                        Offload::Inline
                    } else {
                        self.sources.consensus.env().offload
                    };
                    let work = offload.run(move || {
                        let began = Instant::now();
                        (check(&input), began.elapsed())
                    });
                    let (found, cost) = work.await.map_err(|error| error.to_string())?;
                    cache.store(rule, found, cost);
                }
                RuleSource::Remote(check) => {
                    cache.start(interval(check, state), self.sources.clone().run(check, input));
                }
            }
        }
        cache.result.clone().unwrap_or_else(|| Ok(stored(state, rule, false)))
    }
}

/// A rule's alerts in the state, as the conditions that they came from.
fn stored(state: &State, rule: &BuiltinRule, only_firing: bool) -> Vec<Condition> {
    let condition = |alert: &Arc<Alert>| {
        let mut labels = alert.labels.clone();
        labels.remove(ALERT_NAME);
        labels.remove(SEVERITY);
        Condition {
            project: alert.id.project.clone(),
            labels,
            annotations: alert.annotations.clone(),
        }
    };
    let id = builtin_id(rule.name);
    let own = state.alerts().active().filter(|alert| alert.rule == id);
    own.filter(|alert| !only_firing || alert.firing_since.is_some()).map(condition).collect()
}

fn is_small(state: &State) -> bool {
    state.jobs().nth(INLINE_ROWS).is_none()
        && state.nodes().nth(INLINE_ROWS).is_none()
        && state.allocs().nth(INLINE_ROWS).is_none()
}

fn interval(check: RemoteCheck, state: &State) -> Duration {
    let (seconds, subjects) = match check {
        RemoteCheck::Servers | RemoteCheck::ServerFaults | RemoteCheck::OldServers => (0, 0),
        RemoteCheck::Clones => (0, 0),
        RemoteCheck::OtherClusters => (10, 0),
        RemoteCheck::Disks => (60, state.nodes().count()),
        RemoteCheck::Certificates => (30, state.nodes().count()),
        RemoteCheck::Proxies => (15, state.jobs().count()),
        RemoteCheck::LostImages | RemoteCheck::ImageCopies => {
            (15, state.pushed_images().projects().map(|(_, images)| images.blobs.len()).sum())
        }
    };
    Duration::from_secs(seconds * (1 + subjects / SUBJECTS_PER_INTERVAL) as u64)
}

#[derive(Debug, Clone)]
struct RemoteSources {
    consensus: Consensus,
    metrics: Option<MetricsStore>,
    files: Option<ArtifactStore>,
    clones: CloneSightings,
    elected_at: Instant,
}

impl RemoteSources {
    async fn run(self, check: RemoteCheck, mut input: RuleInput) -> RuleResult {
        let queries = match check {
            RemoteCheck::Servers => {
                let servers = self.consensus.servers().await;
                let down = servers.iter().filter(|one| !one.reachable && one.fault.is_none());
                return Ok(down.map(|one| cluster::server_down(&one.server.name)).collect());
            }
            RemoteCheck::ServerFaults => {
                return Ok(cluster::failing_servers(&input, &self.consensus.servers().await));
            }
            RemoteCheck::OtherClusters => {
                return Ok(cluster::other_clusters(&input, &self.consensus.servers().await));
            }
            RemoteCheck::Clones => {
                let mut found =
                    Vec::from_iter(self.clones.recent().iter().map(cluster::cloned_host));
                if found.is_empty() && self.elected_at.elapsed() < SIGHTING_LIFETIME {
                    found = input.firing;
                }
                return Ok(found);
            }
            RemoteCheck::OldServers if input.state.recovery().is_none() => return Ok(Vec::new()),
            RemoteCheck::OldServers => {
                return Ok(cluster::old_servers(&input, &self.consensus.servers().await));
            }
            RemoteCheck::LostImages | RemoteCheck::ImageCopies => {
                let Some(files) = &self.files else { return Ok(Vec::new()) };
                let copies = files.all_image_copies().await;
                if copies.is_empty() {
                    return Ok(Vec::new());
                }
                // An image that was removed meanwhile is not lost.
                input.state = self.consensus.views().borrow().state.clone();
                let found = self.consensus.env().offload.run(move || match check {
                    RemoteCheck::LostImages => images::lost(&input, &copies),
                    _ => images::too_few_copies(&input, &copies),
                });
                return found.await.map_err(|error| error.to_string());
            }
            RemoteCheck::Disks => measured::disk_queries(),
            RemoteCheck::Certificates => measured::certificate_queries(),
            RemoteCheck::Proxies => measured::proxy_queries(),
        };
        let permit = WorkQueue::new(self.consensus.env().offload, 1).enter().await;
        let work =
            permit.run_async(move |cancellation| self.query(check, queries, input, cancellation));
        match timeout(REMOTE_TIMEOUT, work).await {
            Ok(result) => result.map_err(|error| error.to_string())?,
            Err(_) => Err("the query timed out".to_owned()),
        }
    }

    async fn query(
        self,
        check: RemoteCheck,
        queries: Vec<String>,
        input: RuleInput,
        cancellation: Cancellation,
    ) -> RuleResult {
        let at = self.consensus.env().clock.now();
        let mut found = match check {
            RemoteCheck::Certificates => cluster::expiring_hosts(&input.state, at),
            _ => Vec::new(),
        };
        let Some(metrics) = &self.metrics else { return Ok(found) };
        let mut reader = metrics.reader(cancellation);
        let mut results = Vec::new();
        for query in &queries {
            let rows =
                reader.at(query, at.0.cast_signed()).await.map_err(|error| error.to_string())?;
            if rows.is_empty() {
                break;
            }
            results.push(BTreeMap::from_iter(rows));
        }
        let is_complete = reader.gaps.is_empty() && self.elected_at.elapsed() > WARM_UP;
        let answers = QueryAnswers { results, at, is_complete };
        found.extend(match check {
            RemoteCheck::Servers
            | RemoteCheck::ServerFaults
            | RemoteCheck::OtherClusters
            | RemoteCheck::OldServers
            | RemoteCheck::Clones
            | RemoteCheck::LostImages
            | RemoteCheck::ImageCopies => Vec::new(),
            RemoteCheck::Disks => measured::disks(&input, &answers),
            RemoteCheck::Certificates => measured::certificates(&input, &answers),
            RemoteCheck::Proxies => measured::proxy_errors(&input, &answers),
        });
        Ok(found)
    }
}
