//! The leader's planning loop: collects changes, runs the planners on them, proposes the returned
//! commands, and waits until they are applied before it plans again.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::offers::OfferExchange;
use crate::agents::hub::{AgentPeers, HubEvent, ImageFetchResult};
use crate::agents::too_old;
use crate::agents::usage::MISSED_HEARTBEATS;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, Leadership, View};
use crate::env::Offload;
use crate::env::retry::Backoff;
use crate::env::suspend::SuspendDetector;
use crate::handle::Config;
use crate::model::name::NodeName;
use crate::model::nodes::node::NodeState;
use crate::model::time::{Millis, Timestamp};
use crate::observe::metrics::Metrics;
use crate::planner::{Plan, PlanInputs, Planner, Replacements};
use crate::state::{Command, Reply, Request, State};

/// Delays after a failed pass, doubling from the first to the last.
const BACKOFF_FIRST: Duration = Duration::from_millis(10);
const BACKOFF_LAST: Duration = Duration::from_secs(2);
/// How long the set of suspect nodes is used.
const SUSPECT_INTERVAL: Duration = Duration::from_millis(200);
/// Internal.
const GRACE_MAX: Duration = Duration::from_secs(120);
/// Minimum interval of checks for lost nodes.
const LIVENESS_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// The same while a node is overdue.
const LIVENESS_INTERVAL_OVERDUE: Duration = Duration::from_millis(50);
/// With more nodes and allocations, a pass runs on a separate thread.
const OFFLOAD_THRESHOLD: usize = 2_000;

/// The planning loop.
pub(crate) struct PlanningLoop {
    pub(crate) consensus: Consensus,
    pub(crate) config: Config,
    pub(crate) metrics: Metrics,
    pub(crate) peers: watch::Receiver<AgentPeers>,
    /// When this server last failed to connect an agent in time.
    pub(crate) busy_at: watch::Receiver<Option<Instant>>,
    pub(crate) hub: mpsc::Sender<HubEvent>,
    pub(crate) fetched: mpsc::Receiver<ImageFetchResult>,
    pub(crate) offers: OfferExchange,
    pub(crate) proxies: crate::ProxyReports,
}

/// The result of a pass.
struct PassOutcome {
    /// The next pass needs a view with at least this index.
    min_index: u64,
    /// Whether everything was applied as planned.
    is_complete: bool,
}

impl Controller for PlanningLoop {
    const NAME: &'static str = "planner";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let term = context.term;
            tracing::info!(term, "planning started");
            let suspend_detector = SuspendDetector::default();
            tokio::select! {
                biased;
                () = suspend_detector.watch() => {}
                () = self.lead(term, &suspend_detector) => {}
            }
            Ok(())
        })
    }

    fn on_leadership_lost(&mut self, term: u64, now: &Leadership) {
        if now.term == term {
            tracing::info!(term, "planning stopped: leadership is uncertain");
        } else {
            tracing::info!(term, "planning stopped: a new term has begun");
        }
    }
}

impl PlanningLoop {
    /// Plans until the state can no longer be followed, or the future is dropped.
    async fn lead(&mut self, term: u64, suspend_detector: &SuspendDetector) {
        let grace = self.config.node_timeout.as_duration();
        let retry_interval = too_old::retry_interval(&self.consensus);
        let mut liveness =
            Liveness { since: Instant::now(), grace, connected: 0, busy_at: None, retry_interval };
        let mut suspect = BTreeSet::new();
        let mut suspect_until = Instant::now();
        let mut views = self.consensus.views();
        let mut event_views = self.consensus.event_views();
        let mut planner = Planner::default();
        let mut sweep_at = Instant::now();
        let mut successors = Replacements::default();
        let mut time_set = views.borrow().state.time_set();
        let mut floor = 0;
        let mut backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_LAST);
        let mut not_before = Instant::now();
        let mut judge_at = Instant::now();
        loop {
            // Before the view is taken, so that later changes are noticed.
            event_views.mark_unchanged();
            let view = match views.wait_for(|view| view.applied_index >= floor).await {
                Ok(view) => view.clone(),
                Err(_) => return,
            };
            planner.observe(&view.state, self.consensus.state_time());
            if std::mem::replace(&mut time_set, view.state.time_set()) != time_set {
                // They have times of their own.
                successors = Replacements::default();
            }
            liveness.since = liveness.since.max(suspend_detector.resumed_at());
            // Agents may be unable to call this server whenever the other servers are.
            let calls = self.consensus.majority_calls();
            liveness.since = liveness.since.max(calls.since);
            liveness.observe_agents(self.peers.borrow().len(), Instant::now());
            liveness.busy_at = *self.busy_at.borrow();
            let now = Instant::now();
            let wait_until = if now < not_before {
                not_before
            } else {
                let silent = now >= judge_at && {
                    let timeout = self.config.node_timeout.as_duration();
                    let oldest = self.max_heartbeat_age(&liveness, &view.state, now);
                    // Others may be due soon after. If the planners ignore this one, they are not
                    // called continuously.
                    judge_at = now
                        + match timeout.checked_sub(oldest) {
                            Some(left) => left.max(LIVENESS_INTERVAL_MIN),
                            None => LIVENESS_INTERVAL_OVERDUE,
                        };
                    oldest >= timeout && calls.last + timeout / 2 >= now
                };
                if silent {
                    planner.mark_nodes();
                }
                if now >= sweep_at {
                    planner.mark_all();
                    sweep_at = now + self.config.full_pass.as_duration();
                }
                let time = self.consensus.state_time();
                if planner.is_due(time) {
                    let overdue = silent.then_some(&liveness);
                    if silent || now >= suspect_until {
                        (suspect, suspect_until) =
                            (self.suspect_nodes(&view.state, now), now + SUSPECT_INTERVAL);
                    }
                    let inputs = self.inputs(overdue, suspect.clone(), &view.state, now);
                    let outcome =
                        self.pass(term, &view, &mut planner, inputs, &mut successors).await;
                    floor = outcome.min_index;
                    if outcome.is_complete {
                        // The retry of a failed pass may follow a pass for something else.
                        if now >= not_before + BACKOFF_FIRST {
                            backoff.reset();
                        }
                    } else {
                        not_before = Instant::now() + backoff.next_delay();
                    }
                    // A pass without commands awaits nothing.
                    tokio::task::yield_now().await;
                    continue;
                }
                let delay = planner.due_at().map(|at| at.since(time).min(self.config.full_pass));
                delay
                    .map_or(sweep_at, |delay| sweep_at.min(now + delay.as_duration()))
                    .min(judge_at)
            };
            drop(view);
            tokio::select! {
                changed = event_views.changed(), if wait_until != not_before => {
                    if changed.is_err() {
                        return;
                    }
                }
                Some(ImageFetchResult { on, outcome }) = self.fetched.recv() => {
                    let now = self.consensus.state_time();
                    if successors.record_response(&on, outcome, now) {
                        planner.mark_job(on.job);
                    }
                }
                () = sleep_until(wait_until) => {}
            }
        }
    }

    /// Plans and proposes.
    async fn pass(
        &self,
        term: u64,
        view: &View,
        planner: &mut Planner,
        inputs: PlanInputs,
        successors: &mut Replacements,
    ) -> PassOutcome {
        let now = Instant::now();
        let inputs = PlanInputs { replacements: Some(successors.clone()), ..inputs };
        if self.consensus.views().borrow().state.time_set() != view.state.time_set() {
            // The view has the times of before, and all its deadlines might seem to have passed.
            return PassOutcome { min_index: view.applied_index + 1, is_complete: true };
        }
        planner.set_framework_projects(self.offers.waiting_projects.borrow().clone());
        let planned = plan(self.consensus.env().offload, view, inputs, planner).await;
        self.metrics.planner_pass_seconds.observe(now.elapsed().as_secs_f64());
        let Some(plan) = planned else {
            tracing::error!("a planner panicked (bug); please report it");
            return PassOutcome { min_index: view.applied_index, is_complete: false };
        };
        if !plan.only_nodes {
            let asked = successors.record_plan(planner.scope(), &plan, self.consensus.state_time());
            if !asked.is_empty() {
                // Without the hub this server is stopping.
                let _ = self.hub.send(HubEvent::Fetch(asked)).await;
            }
        }
        let outcome = self.propose_commands(term, plan.commands, view.applied_index, planner).await;
        if *self.offers.reserved_nodes.borrow() != *planner.reserved_nodes() {
            self.offers.reserved_nodes.send_replace(planner.reserved_nodes().clone());
        }
        if !outcome.is_complete {
            planner.retry();
        }
        outcome
    }

    /// The longest time without a heartbeat of any ready node.
    fn max_heartbeat_age(&self, liveness: &Liveness, state: &State, now: Instant) -> Duration {
        let peers = self.peers.borrow();
        let time = self.consensus.state_time();
        liveness
            .heartbeat_ages(state, &peers, now, time)
            .map(|(_, silent)| silent)
            .max()
            .unwrap_or_default()
    }

    fn suspect_nodes(&self, state: &State, now: Instant) -> BTreeSet<NodeName> {
        let peers = self.peers.borrow();
        let limit = self.config.heartbeat.as_duration() * MISSED_HEARTBEATS as u32;
        let is_suspect = |name: &&NodeName| {
            peers.get(*name).is_none_or(|peer| peer.last_heartbeat.borrow().at + limit < now)
        };
        let ready = state.nodes().filter(|node| node.state == NodeState::Ready);
        ready.map(|node| &node.name).filter(is_suspect).cloned().collect()
    }

    /// The planners only get overdue nodes; for the others this loop has a timer. `liveness` is
    /// given if a node is overdue.
    fn inputs(
        &self,
        liveness: Option<&Liveness>,
        suspect: BTreeSet<NodeName>,
        state: &State,
        now: Instant,
    ) -> PlanInputs {
        let peers = self.peers.borrow();
        let time = self.consensus.state_time();
        let node_timeout = self.config.node_timeout;
        let last_heartbeats = liveness
            .into_iter()
            .flat_map(|liveness| liveness.heartbeat_ages(state, &peers, now, time))
            .filter(|(_, silent)| *silent >= node_timeout.as_duration())
            .map(|(node, silent)| (node.clone(), time - millis(silent)))
            .collect();
        PlanInputs {
            now: time,
            last_heartbeat: last_heartbeats,
            node_timeout,
            suspect,
            unreached: crate::proxy::reach::unreached(&self.proxies, state, time),
            replacements: None,
            is_time_in_doubt: self.consensus.clock_doubt().is_some(),
        }
    }

    /// Proposes the commands in order; refused ones are planned again.
    async fn propose_commands(
        &self,
        term: u64,
        commands: Vec<Command>,
        floor: u64,
        planner: &mut Planner,
    ) -> PassOutcome {
        let requests: Vec<Request> = commands.into_iter().map(Request::from).collect();
        let decided = match self.consensus.propose_in_term(term, &requests).await {
            Ok(decided) => decided,
            Err(error) => {
                tracing::warn!(%error, "can't commit a plan; planning again");
                return PassOutcome { min_index: floor, is_complete: false };
            }
        };
        let mut whole = true;
        for (request, reply) in requests.iter().zip(decided.replies) {
            match reply {
                Ok(Reply::Placed { placed, refused }) => {
                    self.metrics.scheduler_placed.inc_by(u64::from(placed));
                    if refused > 0 {
                        // The state had changed, or they were too much for one entry.
                        tracing::info!(
                            placed,
                            refused,
                            "some placements were not applied; planning again"
                        );
                        planner.retry();
                        whole &= placed > 0;
                    }
                }
                Ok(_) => {}
                Err(rejected) => {
                    let command = request.command.as_str();
                    tracing::warn!(command, %rejected, "a planned command was refused");
                    whole = false;
                }
            }
        }
        PassOutcome { min_index: floor.max(decided.index), is_complete: whole }
    }
}

/// Runs one pass; none if it panicked, which leaves a new planner.
async fn plan(
    offload: Offload,
    view: &View,
    inputs: PlanInputs,
    planner: &mut Planner,
) -> Option<Plan> {
    let state = view.state.clone();
    let mut taken = std::mem::take(planner);
    let large = state.node_count() + state.alloc_count() > OFFLOAD_THRESHOLD;
    let work = move || {
        let plan = std::panic::catch_unwind(AssertUnwindSafe(|| taken.plan(&state, &inputs)));
        Some((plan.ok()?, taken))
    };
    let (plan, kept) = if large { offload.run(work).await.ok()?? } else { work()? };
    *planner = kept;
    Some(plan)
}

/// Tracks the last heartbeats. A new leader has received none yet, and agents of a failed leader
/// need some time to notice. So missing ones are excused for a while after this server became the
/// leader, or after its process was suspended.
struct Liveness {
    since: Instant,
    grace: Duration,
    /// The number of agents when the grace period was last extended.
    connected: usize,
    /// Agents without a stream may have tried in vain to get one until then.
    busy_at: Option<Instant>,
    /// The further grace for a node whose agent may be too old, and so only tries now and then.
    retry_interval: Duration,
}

impl Liveness {
    /// Extends the grace period while agents are still arriving: the missing ones may wait for
    /// this server, and replacing their replicas would only slow it further.
    fn observe_agents(&mut self, connected: usize, now: Instant) {
        let leading = now.saturating_duration_since(self.since);
        if connected > self.connected && leading <= GRACE_MAX {
            (self.connected, self.grace) = (connected, self.grace.max(leading));
        }
    }

    /// The time without a heartbeat of each ready node. `now` corresponds to the cluster
    /// time `time`; durations are measured with a monotonic clock.
    fn heartbeat_ages<'s>(
        &self,
        state: &'s State,
        peers: &AgentPeers,
        now: Instant,
        time: Timestamp,
    ) -> impl Iterator<Item = (&'s NodeName, Duration)> {
        let leading = now.saturating_duration_since(self.since);
        let ready = state.nodes().filter(|node| node.state == NodeState::Ready);
        ready.map(move |node| {
            let peer = peers.get(&node.name);
            let silent = match peer {
                Some(peer) => {
                    now.saturating_duration_since(peer.last_heartbeat.borrow().at).min(leading)
                }
                // It has just registered, or was ready before this term.
                None => {
                    let ready_for = time.since(node.state_since).as_duration();
                    let may_be_old = node.capabilities.is_none();
                    let retry = if may_be_old { self.retry_interval } else { Duration::ZERO };
                    ready_for.min(leading.saturating_sub(self.grace + retry))
                }
            };
            let is_connected = peer.is_some_and(|peer| peer.connected);
            let busy_at = if is_connected { None } else { self.busy_at };
            let excused =
                busy_at.map_or(silent, |at| silent.min(now.saturating_duration_since(at)));
            (&node.name, excused.max(silent.saturating_sub(GRACE_MAX)))
        })
    }
}

fn millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agents::hub::{AgentPeer, LastHeartbeat};
    use crate::model::nodes::capability::Capabilities;
    use crate::model::nodes::node::{Node, NodeSpec};
    use crate::state::Stamp;

    const TIME: Timestamp = Timestamp(1_000_000);

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// A state in which each of these nodes became ready so many seconds before [`TIME`].
    fn nodes(ages: &[(&str, u64)]) -> State {
        let mut state = State::newest();
        let mut oldest_first = ages.to_vec();
        oldest_first.sort_by_key(|(_, age)| std::cmp::Reverse(*age));
        for (index, (name, age)) in (1..).zip(oldest_first) {
            let stamp = Stamp { index, at: TIME - Millis::from_secs(age) };
            let capabilities = (name != "old").then(Capabilities::of_agent);
            let spec = NodeSpec { capabilities, ..Node::example(name).spec };
            let command = Command::RegisterNode { spec };
            assert_eq!(state.apply(stamp, &command.into()).reply, Ok(Reply::Done));
        }
        state
    }

    fn peers_with_ages(now: Instant, ages: &[(&str, u64)]) -> AgentPeers {
        let peer = |(name, age): &(&str, u64)| {
            let last_heartbeat =
                watch::channel(LastHeartbeat { at: now - seconds(*age), sequence: 0, stats: None })
                    .1;
            let peer = AgentPeer { last_heartbeat, connected: true, reconnection: None };
            (name.parse().expect("a valid name"), peer)
        };
        ages.iter().map(peer).collect()
    }

    fn silence(leading: u64, state: &State, peers: &[(&str, u64)]) -> Vec<(String, u64)> {
        let now = Instant::now() + seconds(100_000);
        let liveness = Liveness {
            since: now - seconds(leading),
            grace: seconds(10),
            connected: 0,
            busy_at: None,
            retry_interval: seconds(3),
        };
        liveness
            .heartbeat_ages(state, &peers_with_ages(now, peers), now, TIME)
            .map(|(node, silent)| (node.to_string(), silent.as_secs()))
            .collect()
    }

    #[test]
    fn a_new_leader_gives_every_node_its_time() {
        let state = nodes(&[("n1", 900), ("n2", 900)]);
        let expected = [("n1".to_owned(), 3), ("n2".to_owned(), 0)];
        assert_eq!(silence(3, &state, &[("n1", 500)]), expected);
        let expected = [("n1".to_owned(), 1), ("n2".to_owned(), 5)];
        assert_eq!(silence(15, &state, &[("n1", 1)]), expected);
    }

    #[test]
    fn a_new_leader_also_waits_for_the_next_attempt_of_an_old_agent() {
        let state = nodes(&[("n1", 900), ("old", 900)]);
        assert_eq!(silence(15, &state, &[]), [("n1".to_owned(), 5), ("old".to_owned(), 2)]);
    }

    #[test]
    fn a_node_is_silent_since_it_answered_or_registered() {
        let state = nodes(&[("n1", 900), ("n2", 2), ("n3", 900)]);
        let expected = [("n1".to_owned(), 7), ("n2".to_owned(), 2), ("n3".to_owned(), 590)];
        assert_eq!(silence(600, &state, &[("n1", 7)]), expected);
    }

    #[test]
    fn the_grace_period_lasts_while_agents_arrive() {
        let since = Instant::now();
        let mut liveness = Liveness {
            since,
            grace: seconds(10),
            connected: 0,
            busy_at: None,
            retry_interval: seconds(3),
        };
        let graces = [(3, 1000), (20, 2000), (30, 2010), (500, 5000)].map(|(at, connected)| {
            liveness.observe_agents(connected, since + seconds(at));
            liveness.grace.as_secs()
        });
        assert_eq!(graces, [10, 20, 30, 30]);
    }

    #[test]
    fn a_busy_leader_excuses_agents_without_a_stream_for_a_while() {
        let state = nodes(&[("n1", 900), ("n2", 900), ("n3", 900)]);
        let now = Instant::now() + seconds(1000);
        let mut peers = peers_with_ages(now, &[("n1", 50), ("n2", 50)]);
        peers.get_mut(&"n2".parse::<NodeName>().unwrap()).unwrap().connected = false;
        let since = now - seconds(140);
        let busy_at = Some(now - seconds(2));
        let liveness = Liveness {
            since,
            grace: seconds(10),
            connected: 0,
            busy_at,
            retry_interval: seconds(3),
        };
        let ages = liveness.heartbeat_ages(&state, &peers, now, TIME);
        assert_eq!(ages.map(|(_, age)| age.as_secs()).collect::<Vec<_>>(), [50, 2, 10]);
    }

    #[test]
    fn only_ready_nodes_are_judged() {
        let mut state = nodes(&[("n1", 900)]);
        let lost = Command::SetNodeState {
            node: "n1".parse().expect("a valid name"),
            agent_id: Node::example("n1").agent_id,
            state: NodeState::Lost,
            reason: "".into(),
        };
        let stamp = Stamp { index: 9, at: TIME };
        assert_eq!(state.apply(stamp, &lost.into()).reply, Ok(Reply::Done));
        assert_eq!(silence(600, &state, &[("n1", 50)]), []);
    }
}
