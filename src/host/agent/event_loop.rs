//! The agent's event loop, which owns all its state: events come in, `converge` decides, background
//! jobs carry the actions out and report back as events.
//!
//! The folder also has what only the loop uses: starts, cleanup, recovery and the choice of
//! runtimes. May use `host`, `tasks`, `logs`, `images`, `secrets`, `volumes`, `converge`,
//! `measurements`, `probe`, `runs`, `networks`, `sandbox`, `process`, `docker`, `facts`,
//! `sessions`, `backups` and `link`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use self::cleanup::GarbageCollector;
use self::journal::AllocJournal;
use self::runtime_monitor::RuntimeMonitor;
use self::runtimes::Runtimes;
use super::converge::{self, Action, AllocReconciler, CheckKind};
use super::docker::{self, EngineFacts};
use super::error::AgentError;
use super::event::Event;
use super::facts;
use super::host::local_time::LocalTime;
use super::images::BlobClient;
use super::link::drain::SelfDrain;
use super::link::{self, ToLink};
use super::logs::store::TaskLogStore;
use super::measurements::MeasurementLoop;
use super::networks::overlay::NetworkFollower;
use super::networks::service_dns;
use super::networks::service_dns::ServiceDns;
use super::networks::stand_in::StandIn;
use super::runs::StepManager;
use super::sandbox::Sandboxes;
use super::secrets::SecretManager;
use super::store::AgentStore;
use super::tasks::host_names::HostNames;
use super::tasks::launch_spec::{TaskKey, TaskOwner};
use super::tasks::runtime::{ListedTask, Runtime, RuntimeError};
use super::tasks::usage::UsageMeter;
use crate::env::{Env, Offload};
use crate::limits::{AGENT_QUEUE_MAX, AGENT_STARTS_AT_ONCE};
use crate::model::jobs::job::TaskSpec;
use crate::model::name::{AllocId, JobId};
use crate::model::nodes::agent::Config;
use crate::model::nodes::node::NodeSpec;
use crate::model::time::Timestamp;
use crate::network::dns::Dns;

mod data_watch;
mod cleanup;
mod engine_access;
pub(crate) mod entry;
mod hooks;
mod inspections;
mod journal;
mod poll;
mod probes;
mod questions;
pub(crate) mod recovery;
mod refresh;
mod reload;
mod runs;
mod runtime_monitor;
pub(crate) mod runtimes;
mod saves;
mod scans;
mod secrets;
mod start;
mod starts;

/// Interval of full listings, which find changes that no notice reported.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of disk usage measurements for tasks with a limit.
const DISK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of CPU and memory measurements.
const USAGE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which hooks are started for running tasks.
const HOOK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before changes are saved, so that they are written together.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// Delay before a failed write is retried.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Delay before a runtime is listed again that did not answer, or whose answer is needed.
const LIST_RETRY_DELAY: Duration = Duration::from_secs(1);
/// An engine that has been unavailable for longer is no longer offered.
const ENGINE_DOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// Added to the longest grace period when all tasks have to stop.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(20);

async fn run_agent(
    mut config: Config,
    env: Env,
    stop: CancellationToken,
    runtimes: Runtimes,
    settings: Option<watch::Receiver<Config>>,
    registered: CancellationToken,
    linger: BoxFuture<'static, ()>,
) -> Result<(), AgentError> {
    let clock = env.clock.clone();
    facts::validate_config(&config)?;
    crate::facts::addresses::warn_of_attributes(&config.attributes);
    let store = Arc::new(AgentStore::open(&config.data_dir)?);
    let data_dir = config.data_dir.clone();
    crate::backups::remove_leftovers(&data_dir);
    let identity = store.identity(|| clock.random())?;
    recovery::restore_node_name(&mut config, &identity);
    let known = recovery::load_allocs(&store)?;
    let offered = runtimes.offered();
    let time = LocalTime::new(clock.clone());
    let converge = AllocReconciler::new(known, offered, time.now(), clock.random());
    let mut spec = facts::node_spec(&config, identity.agent_id);
    spec.runtimes.extend(runtimes.fixed.iter().map(|runtime| runtime.name().to_owned()));
    match &runtimes.docker {
        Some(Some((_, engine))) => facts::offer_engine(&mut spec, engine),
        Some(None) => facts::await_engine(&mut spec),
        None => {}
    }
    let (spec, mut spec_watch) = watch::channel(spec);
    let (events, inbox) = mpsc::channel(AGENT_QUEUE_MAX);
    let (to_link, from_event_loop) = mpsc::channel(AGENT_QUEUE_MAX);
    let (owner, owner_watch) = watch::channel(None);
    // Also cancelled when this future is dropped, so that no async task outlives the agent.
    let down = CancellationToken::new();
    let _down = down.clone().drop_guard();
    let tracker = TaskTracker::new();
    if let Some(settings) = settings {
        tracker.spawn(until_cancelled(down.clone(), reload::follow(settings, events.clone())));
    }

    if identity.cluster_id != 0 {
        // Until a leader accepts another name, the tasks are those of the old one.
        let node = identity.node.clone().unwrap_or_else(|| config.name.clone());
        let known = TaskOwner { cluster_id: identity.cluster_id, node };
        let _ = owner.send(Some(known));
    }
    let dns = runtimes.service_dns.as_ref().map(|names| names.dns.clone());
    let network = runtimes.network;
    let follower = (runtimes.docker.is_some() || (runtimes.is_real_host && config.network.proxy))
        .then(|| NetworkFollower::new(&config, &env, &spec, dns.clone(), network.clone()))
        .flatten();
    if runtimes.is_real_host {
        tracker.spawn(until_cancelled(down.clone(), crate::facts::addresses::report(spec.clone())));
    }
    spec_watch.mark_unchanged();
    for runtime in runtimes.fixed {
        let monitor = RuntimeMonitor::new(&events, &owner_watch, &clock);
        tracker.spawn(until_cancelled(down.clone(), async move { monitor.run(runtime).await }));
    }
    let no_engine_yet = matches!(runtimes.docker, Some(None));
    if let Some(first) = runtimes.docker {
        let monitor = RuntimeMonitor::new(&events, &owner_watch, &clock);
        let settings = docker::DockerSettings::of(&config, dns.clone(), network.clone());
        let keep = async move { monitor.run_docker(first, settings).await };
        tracker.spawn(until_cancelled(down.clone(), keep));
    }
    let usage = runtimes.is_real_host.then(|| facts::HostUsage::new(&config));
    let output = runtimes
        .is_real_host
        .then(|| TaskLogStore::start(store.dir().join("output"), clock.clone()));
    let output =
        output.transpose().map_err(|error| AgentError::Config(format!("output: {error}")))?;
    if let Some(output) = &output {
        tracker.spawn(until_cancelled(down.clone(), output.clone().run(events.clone())));
    }
    let agent_id = identity.agent_id;
    let mut leader_link = link::LeaderLink::new(
        &config,
        identity,
        store.clone(),
        env.clone(),
        spec_watch,
        (events.clone(), from_event_loop),
        (usage, output.clone()),
    );
    leader_link.network = network.clone();
    leader_link.registered = registered;
    let mut drain = SelfDrain::new(&config, agent_id, &env, leader_link.known_servers());
    let to_uninstall = if config.stop_work_on_exit { follower.clone() } else { None };
    if let Some(follower) = follower
        && !stop.is_cancelled()
    {
        tracker.spawn(until_cancelled(down.clone(), follower.run(leader_link.known_servers())));
    }
    if let Some(names) = &runtimes.service_dns {
        tracker.spawn(names.follow(&env, &store, leader_link.known_servers()));
    }
    let cleanup = Arc::new(Notify::new());
    let mut sandboxes = None;
    if runtimes.is_real_host {
        let owner = owner_watch.clone();
        let servers = leader_link.members();
        let wake = cleanup.clone();
        let task =
            GarbageCollector { env: env.clone(), events: events.clone(), owner, servers, wake };
        tracker.spawn(until_cancelled(down.clone(), task.run()));
        let services = runtimes.service_dns.as_ref().map(ServiceDns::services).or_else(|| {
            let servers = leader_link.known_servers();
            let (services, following) =
                service_dns::follow_without_dns(&env, &store, servers, down.clone());
            tracker.spawn(following);
            Some(services)
        });
        let known = services.clone().unwrap_or_default();
        sandboxes = Some(Arc::new(Sandboxes::new(&config, env.egress.clone(), known)));
        let measure = MeasurementLoop {
            node: config.name.clone(),
            env: env.clone(),
            events: events.clone(),
            servers: leader_link.members(),
            services,
            scrape_series: config.scrape_series as usize,
            own: service_dns::own_address(&config),
        };
        tracker.spawn(until_cancelled(down.clone(), measure.run()));
        tracker
            .spawn(until_cancelled(down.clone(), super::host::cgroup::memory::protect_reserved()));
    }
    let steps = StepManager::new(&config, &env, leader_link.members());
    let blobs = BlobClient::new(&env, leader_link.members());
    let secrets = SecretManager::new(&config, &env, leader_link.members());
    // An agent that only stops leftover tasks does not connect to a server.
    let leader_link = if stop.is_cancelled() {
        tracker.spawn(async { drop(leader_link) })
    } else {
        tracker.spawn(leader_link.run(down.clone()))
    };

    let has_tasks = watch::Sender::new(false);
    let stand_in = runtimes
        .is_real_host
        .then(|| StandIn::new(dns.clone(), network.clone(), data_dir).keep(has_tasks.subscribe()));
    let event_loop = EventLoop {
        has_tasks,
        engine_down_since: no_engine_yet.then(Instant::now),
        time,
        offload: env.offload,
        converge,
        store,
        owner,
        spec,
        dns,
        output,
        events: events.clone(),
        to_link,
        runtimes: BTreeMap::new(),
        steps,
        blobs,
        secrets,
        sandboxes,
        hooks: hooks::HookTasks::default(),
        start_cancels: BTreeMap::new(),
        probes: BTreeMap::new(),
        host_names: BTreeMap::new(),
        strays: BTreeSet::new(),
        fetching: BTreeSet::new(),
        fetched: BTreeMap::new(),
        cleanup,
        list_at: None,
        starts: Arc::new(Semaphore::new(AGENT_STARTS_AT_ONCE)),
        jobs: TaskTracker::new(),
        jobs_end: down.child_token(),
        running: 0,
        journal: AllocJournal::default(),
        meter: UsageMeter::default(),
        sampling: false,
        listing: BTreeMap::new(),
        measuring: BTreeSet::new(),
        disk_usage: BTreeMap::new(),
        unsaved: BTreeSet::new(),
        saving: false,
        unwritable: false,
        save_at: None,
        shutdown_deadline: None,
        config,
    };
    let drained = CancellationToken::new();
    let draining = async {
        drain.run(&stop, &events).await;
        drained.cancel();
    };
    let running = event_loop.run(inbox, drained.clone(), leader_link, linger);
    tokio::join!(draining, running, OptionFuture::from(stand_in));
    down.cancel();
    drop(runtimes.service_dns);
    tracker.close();
    tracker.wait().await;
    if let Some(follower) = to_uninstall {
        follower.uninstall().await;
    }
    drain.finish().await
}

async fn until_cancelled(down: CancellationToken, work: impl Future<Output = ()>) {
    down.run_until_cancelled(work).await;
}

struct EventLoop {
    config: Config,
    time: LocalTime,
    offload: Offload,
    converge: AllocReconciler,
    store: Arc<AgentStore>,
    owner: watch::Sender<Option<TaskOwner>>,
    spec: watch::Sender<NodeSpec>,
    dns: Option<Dns>,
    /// None if tasks don't run on this machine.
    output: Option<TaskLogStore>,
    events: mpsc::Sender<Event>,
    to_link: mpsc::Sender<ToLink>,
    runtimes: BTreeMap<&'static str, Arc<dyn Runtime>>,
    steps: StepManager,
    blobs: BlobClient,
    secrets: SecretManager,
    /// None if tasks don't run on this machine.
    sandboxes: Option<Arc<Sandboxes>>,
    hooks: hooks::HookTasks,
    /// Cancels starts in flight.
    start_cancels: BTreeMap<TaskKey, CancellationToken>,
    probes: BTreeMap<(TaskKey, CheckKind), AbortOnDropHandle<()>>,
    host_names: BTreeMap<AllocId, Arc<HostNames>>,
    /// Handles of stray tasks that are being removed.
    strays: BTreeSet<String>,
    /// Versions of jobs whose images are being fetched.
    fetching: BTreeSet<(JobId, u64)>,
    /// Versions whose images were fetched, and when.
    fetched: BTreeMap<(JobId, u64), Instant>,
    /// Wakes the removal of unused images and volumes.
    cleanup: Arc<Notify>,
    /// When to list the runtimes again that need it.
    list_at: Option<Instant>,
    starts: Arc<Semaphore>,
    jobs: TaskTracker,
    jobs_end: CancellationToken,
    engine_down_since: Option<Instant>,
    running: u32,
    /// Whether tasks would be left if the agent ended now.
    has_tasks: watch::Sender<bool>,
    journal: AllocJournal,
    meter: UsageMeter,
    /// A measurement of usage is in flight.
    sampling: bool,
    /// Runtimes that are being listed, and whether to list them again afterwards.
    listing: BTreeMap<&'static str, bool>,
    /// The last measurement of each runtime.
    disk_usage: BTreeMap<&'static str, poll::DiskUsage>,
    /// Runtimes whose disk usage is being measured.
    measuring: BTreeSet<&'static str>,
    unsaved: BTreeSet<AllocId>,
    saving: bool,
    /// The last write to the data directory failed.
    unwritable: bool,
    save_at: Option<Instant>,
    /// The deadline for stopping all tasks, once the agent is stopping.
    shutdown_deadline: Option<Instant>,
}

impl EventLoop {
    async fn run(
        mut self,
        mut inbox: mpsc::Receiver<Event>,
        stop: CancellationToken,
        leader_link: tokio::task::JoinHandle<()>,
        linger: BoxFuture<'static, ()>,
    ) {
        let mut list = tokio::time::interval(LIST_INTERVAL);
        let mut usage = tokio::time::interval(USAGE_INTERVAL);
        usage.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut hooks = tokio::time::interval(HOOK_INTERVAL);
        hooks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut disk = tokio::time::interval(DISK_INTERVAL);
        list.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        disk.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.reconcile(converge::Event::Tick).await;
        loop {
            let wake = self.next_wake();
            tokio::select! {
                            event = inbox.recv() => match event {
                                Some(event) => self.handle_event(event).await,
                                None => break,
                            },
                            () = stop.cancelled(), if self.shutdown_deadline.is_none() => {
                                if !self.config.stop_work_on_exit && self.config.drain_on_stop.is_none() {
                                    break;
                                }
                                self.stop_all().await;
                            }
                            () = tokio::time::sleep_until(wake) => {
                                self.save_if_due();
                                self.drop_engine_if_down().await;
                                self.list_again_if_due();
                                self.reconcile(converge::Event::Tick).await;
                            }
                            _ = list.tick() => {
                                self.list_all();
                                self.recount_gpus();
                                self.remove_sandboxes();
                            }
                            _ = disk.tick() => self.measure_limited_disks(),
                            _ = usage.tick(), if !self.sampling => self.sample(),
                            _ = hooks.tick() => {
            self.reconcile_hooks();
            self.remove_unused_secrets();
                            }
                        }
            if let Some(until) = self.shutdown_deadline {
                let left = self.converge.allocs().len();
                if left == 0 || Instant::now() >= until {
                    if left > 0 {
                        tracing::warn!(left, "some allocations did not stop in time");
                    }
                    self.disconnect(leader_link).await;
                    break;
                }
            }
        }
        self.jobs_end.cancel();
        self.probes.clear();
        self.jobs.close();
        // Events that arrive from here on are dropped.
        inbox.close();
        self.jobs.wait().await;
        self.abort_sessions().await;
        self.remove_unused_secrets();
        if let Some(removal) = self.remove_sandboxes() {
            let _ = removal.await;
        }
        self.save_now().await;
        linger.await;
    }

    async fn stop_all(&mut self) {
        let graces = self.converge.allocs().values().flat_map(|alloc| &alloc.assignment.spec.tasks);
        let longest = graces.map(|task| task.stop_grace).max().unwrap_or_default();
        self.shutdown_deadline = Some(Instant::now() + longest.as_duration() + SHUTDOWN_MARGIN);
        self.reconcile(converge::Event::StopAll).await;
    }

    async fn disconnect(&mut self, leader_link: tokio::task::JoinHandle<()>) {
        // A listing also removes the networks that the tasks shared.
        let owner = self.owner.borrow().clone();
        if let (Some(owner), Some(docker)) = (owner, self.runtimes.get("docker").cloned()) {
            let _ = docker.list(&owner).await;
            if self.config.stop_work_on_exit {
                let _ = cleanup::remove_all_volumes(&*docker, &owner).await;
            }
        }
        let _ = self.to_link.send(ToLink::Goodbye).await;
        let _ = tokio::time::timeout(Duration::from_secs(2), leader_link).await;
    }

    /// The time of day. If the clock was changed, all deadlines move with it.
    fn now(&mut self) -> Timestamp {
        if let Some(by) = self.time.detect_jump() {
            tracing::warn!(seconds = by / 1000, "this host's clock was changed");
            self.converge.shift_clock(by);
        }
        self.time.now()
    }

    fn next_wake(&mut self) -> Instant {
        let now = self.now();
        let due = self.converge.next_deadline(now).map_or(LIST_INTERVAL, |at| {
            // Never zero: something that is due but can't be done must not cause a busy loop.
            at.since(now).as_duration().clamp(Duration::from_millis(1), LIST_INTERVAL)
        });
        let due = Instant::now() + due;
        let away = self.engine_down_since.map(|since| since + ENGINE_DOWN_TIMEOUT);
        let save_at = if self.saving { None } else { self.save_at };
        [save_at, away, self.shutdown_deadline, self.list_at]
            .into_iter()
            .flatten()
            .fold(due, Instant::min)
    }

    async fn handle_event(&mut self, event: Event) {
        match event {
            Event::Reconcile(converge::Event::Sync(_) | converge::Event::Orders { .. })
                if self.shutdown_deadline.is_some() => {}
            Event::Reconcile(event) => {
                match &event {
                    converge::Event::Started { key, .. } => drop(self.start_cancels.remove(key)),
                    converge::Event::Orders { forget, .. } if forget.is_empty() => {}
                    converge::Event::Orders { .. }
                    | converge::Event::Sync(_)
                    | converge::Event::Removed { .. } => self.cleanup.notify_one(),
                    _ => {}
                }
                self.reconcile(event).await;
            }
            Event::Listed { runtime, since, found } => {
                self.on_listed(runtime, since, found).await;
                self.journal.retain(|id| self.converge.allocs().contains_key(id));
            }
            Event::Reloaded(config) => self.reload(*config),
            Event::Welcome(owner) => {
                let changed = self.owner.send_if_modified(|known| {
                    let changed = known.as_ref() != Some(&owner);
                    *known = Some(owner);
                    changed
                });
                if changed {
                    self.list_all();
                }
            }
            Event::Up { runtime, engine } => self.on_runtime_up(runtime, engine),
            Event::Down { runtime, message } => {
                let was_up = self.runtimes.remove(runtime).is_some();
                self.listing.remove(runtime);
                if runtime == "docker" && was_up {
                    tracing::warn!(message, "the Docker engine does not answer");
                    self.engine_down_since = Some(Instant::now());
                }
                self.reconcile(converge::Event::Down { runtime, message }).await;
            }
            Event::Sampled(at, samples) => {
                self.sampling = false;
                let usage = self.meter.update(at, &samples);
                let _ = self.to_link.send(ToLink::Usage(usage)).await;
            }
            Event::DiskUsed { runtime, began, used } => {
                self.measuring.remove(runtime);
                self.enforce_disk_limits(began, &used).await;
                let took = self.time.now().since(began);
                self.disk_usage.insert(runtime, poll::DiskUsage::new(used, took.0));
            }
            Event::Lookup { alloc, task, reply } => {
                let _ = reply.send(self.views(alloc, task.as_ref()));
            }
            Event::CatchingUp { reply } => {
                let _ =
                    reply.send(self.converge.is_catching_up(self.time.now(), self.listing.keys()));
            }
            Event::Views { reply } => {
                let all = self.converge.allocs().keys().flat_map(|alloc| self.views(*alloc, None));
                let _ = reply.send(all.collect());
            }
            Event::Targets { reply } => {
                self.refresh_disk_usage();
                let _ = reply.send(self.targets());
            }
            Event::Engine { reply } => drop(reply.send(self.engine_access())),
            Event::Volumes { reply } => drop(reply.send(self.volume_access())),
            Event::Containers { reply } => {
                let _ = reply.send(self.runtimes.get("docker").cloned());
            }
            Event::Fetch(fetch) => self.fetch(fetch),
            Event::LookUpImage(alloc, query, reply) => self.look_up_image(alloc, query, reply),
            Event::Fetched { job, version, images } => self.on_fetched(job, version, images).await,
            Event::StartDuration(millis) => {
                let _ = self.to_link.send(ToLink::StartDuration(millis)).await;
            }
            Event::Saved(unsaved) => self.on_saved(unsaved),
            Event::StrayDone(handle) => {
                self.strays.remove(&handle);
            }
        }
    }

    fn on_runtime_up(&mut self, runtime: Arc<dyn Runtime>, engine: Option<EngineFacts>) {
        let word = runtime.name();
        self.runtimes.insert(word, runtime);
        if let Some(engine) = engine {
            self.engine_down_since = None;
            tracing::info!(version = engine.version, "connected to the Docker engine");
            if !engine.unenforced.is_empty() {
                let limits = &engine.unenforced;
                tracing::warn!(
                    limits,
                    "this host's kernel does not enforce these container limits"
                );
            }
            self.spec.send_if_modified(|spec| {
                let before = spec.clone();
                facts::offer_engine(spec, &engine);
                *spec != before
            });
        } else {
            self.spec.send_if_modified(|spec| spec.runtimes.insert(word.to_owned()));
        }
        self.list(word);
    }

    fn recount_gpus(&self) {
        self.spec.send_if_modified(|spec| {
            let more = facts::recount_gpus(&self.config, &mut spec.resources);
            (spec.resources.gpu > 0 && facts::add_gpu_model(&mut spec.attributes)) || more
        });
    }

    async fn drop_engine_if_down(&mut self) {
        if self.engine_down_since.is_some_and(|since| since.elapsed() >= ENGINE_DOWN_TIMEOUT) {
            self.engine_down_since = None;
            self.spec.send_if_modified(|spec| spec.runtimes.remove("docker"));
            self.reconcile(converge::Event::Unreachable { runtime: "docker" }).await;
        }
    }

    // --- acting ---

    async fn reconcile(&mut self, event: converge::Event) {
        let now = self.now();
        let actions = self.converge.handle(now, event);
        for action in actions {
            self.execute(action).await;
        }
        self.unsaved.extend(self.converge.take_dirty());
        self.refresh_host_names();
        if !self.unsaved.is_empty() && self.save_at.is_none() {
            self.save_at = Some(Instant::now() + SAVE_DELAY);
        }
        if self.list_at.is_none() {
            let unlisted = self.converge.unlisted();
            let waits = unlisted.iter().any(|word| self.runtimes.contains_key(word));
            self.list_at = waits.then(|| Instant::now() + LIST_RETRY_DELAY);
        }
        let has_tasks = self.shutdown_deadline.is_none() && !self.converge.allocs().is_empty();
        self.has_tasks.send_if_modified(|old| std::mem::replace(old, has_tasks) != has_tasks);
        let tasks = self.converge.allocs().values().flat_map(|alloc| alloc.tasks.values());
        let running =
            u32::try_from(tasks.filter(|task| task.running()).count()).unwrap_or(u32::MAX);
        if running != self.running {
            self.running = running;
            let _ = self.to_link.send(ToLink::Running(running)).await;
        }
    }

    async fn execute(&mut self, action: Action) {
        match action {
            Action::Report(report) => {
                if let Some(alloc) = self.converge.allocs().get(&report.id) {
                    let now = self.time.now();
                    let job = alloc.assignment.spec.id();
                    let index = alloc.assignment.index;
                    for entry in
                        self.journal.lines_for(now, &report, |task| alloc.starts_in(now, task))
                    {
                        tracing::info!(allocation = %report.id, "{job}.{index} {entry}");
                    }
                }
                let _ = self.to_link.send(ToLink::Report(Box::new(report))).await;
            }
            Action::Start { key, assignment, reuse } => self.start(key, &assignment, reuse),
            Action::CancelStart { key } => {
                if let Some(call) = self.start_cancels.remove(&key) {
                    call.cancel();
                }
            }
            Action::Stop { key, runtime, handle, grace } => {
                let runtime = self.runtimes.get(runtime).cloned();
                self.spawn(async move {
                    let result = match &runtime {
                        Some(runtime) => runtime.stop(&key, &handle, grace.as_duration()).await,
                        None => Err(runtime_unavailable()),
                    };
                    Some(Event::Reconcile(converge::Event::Stopped { key, result }))
                });
            }
            Action::Inspect { key, runtime, handle } => self.inspect(key, runtime, handle),
            Action::Remove { key, runtime, handle } => {
                let runtime = self.runtimes.get(runtime).cloned();
                let kept = self.output.clone().zip(self.views(key.alloc, Some(&key.task)).pop());
                let steps = self.steps.clone();
                self.spawn(async move {
                    steps.remove(&key).await;
                    if let Some((output, view)) = kept {
                        output.flush(&view).await;
                    }
                    let result = match &runtime {
                        Some(runtime) => runtime.remove(&key, &handle).await,
                        None => Err(runtime_unavailable()),
                    };
                    Some(Event::Reconcile(converge::Event::Removed { key, result }))
                });
            }
            Action::RemoveStray { runtime, found } => self.remove_stray(runtime, found),
            Action::List { runtime } => self.list(runtime),
            Action::Scan { runtime, directory, mounted } => self.scan(runtime, directory, mounted),
            Action::Probe { key, run, kind, assignment, handle } => {
                self.probe(key, run, kind, &assignment, handle);
            }
            Action::StopProbes { key } => self.probes.retain(|(of, _), _| *of != key),
            Action::Drop(id) => {
                self.unsaved.insert(id);
                self.probes.retain(|(key, _), _| key.alloc != id);
            }
        }
    }

    fn remove_stray(&mut self, runtime: &'static str, found: ListedTask) {
        let Some(runtime) = self.runtimes.get(runtime).cloned() else { return };
        // A listing that is older than its end may contain it again.
        if !self.strays.insert(found.handle.clone()) {
            return;
        }
        tracing::info!(
            task = %found.key,
            handle = found.handle,
            "stopping a stray task that belongs to no allocation"
        );
        self.spawn(async move {
            let grace = TaskSpec::stop_grace_default().as_duration();
            if found.running
                && let Err(error) = runtime.stop(&found.key, &found.handle, grace).await
            {
                tracing::warn!(task = %found.key, %error, "can't stop a stray task");
            }
            if let Err(error) = runtime.remove(&found.key, &found.handle).await {
                tracing::warn!(task = %found.key, %error, "can't remove a stray task");
            }
            Some(Event::StrayDone(found.handle))
        });
    }

    fn spawn(&self, job: impl Future<Output = Option<Event>> + Send + 'static) {
        let events = self.events.clone();
        let end = self.jobs_end.clone();
        self.jobs.spawn(async move {
            tokio::select! {
                event = job => if let Some(event) = event {
                    let _ = events.send(event).await;
                },
                () = end.cancelled() => {}
            }
        });
    }
}

fn runtime_unavailable() -> RuntimeError {
    RuntimeError::Unavailable("the runtime does not answer".to_owned())
}
