//! The agent's event loop, which owns all its state: events come in, `converge` decides, background
//! jobs carry the actions out and report back as events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::cleanup::{self, Cleanup};
use super::converge::{self, Action, CheckKind, Converge};
use super::docker::{self, EngineFacts};
use super::error::AgentError;
use super::images::Fetch;
use super::journal::Journal;
use super::kept::Output;
use super::link::{self, ToLink};
use super::local_time::LocalTime;
use super::measure::{Measure, Target};
use super::meter::{Meter, Sample};
use super::names::Names;
use super::order::{Owner, TaskKey};
use super::runtime::{Condition, Found, Runtime, RuntimeError};
use super::runtimes::Runtimes;
use super::secrets::Secrets;
use super::steps::Steps;
use super::store::{self, Store};
use super::view::View;
use super::warden::Warden;
use super::{earlier, facts, names};
use crate::ground::{Ground, Offload};
use crate::limits::{AGENT_QUEUE_MAX, AGENT_STARTS_AT_ONCE};
use crate::model::agent::Config;
use crate::model::image::{ImageLookup, ImageQuery};
use crate::model::job::TaskSpec;
use crate::model::name::{AllocId, JobId, TaskName};
use crate::model::node::NodeSpec;
use crate::model::time::Timestamp;
use crate::network::dns::Dns;

mod engine_access;
mod looks;
mod probes;
mod refresh;
mod reload;
mod saves;
mod secrets;
mod starts;
mod steps;

pub(super) use engine_access::EngineAccess;

/// Interval of full listings, which find changes that no notice reported.
const LIST_PERIOD: Duration = Duration::from_secs(30);
/// Interval of disk usage measurements for tasks with a limit.
const DISK_PERIOD: Duration = Duration::from_secs(30);
/// Interval of CPU and memory measurements.
const USAGE_PERIOD: Duration = Duration::from_secs(2);
/// Interval at which watchdogs, token renewal and file refresh are started for running tasks.
const ATTEND_PERIOD: Duration = Duration::from_secs(2);
/// Delay before changes are saved, so that they are written together.
const SAVE_DELAY: Duration = Duration::from_millis(200);
/// Delay before a failed write is retried.
const SAVE_RETRY: Duration = Duration::from_secs(2);
/// Delay before a runtime is listed again that did not answer, or whose answer is needed.
const LIST_RETRY: Duration = Duration::from_secs(1);
/// An engine that has been unavailable for longer is no longer offered.
const ENGINE_AWAY: Duration = Duration::from_secs(10);
/// Added to the longest grace period when all tasks have to stop.
const END_MARGIN: Duration = Duration::from_secs(20);

/// An event for the keeper.
#[derive(Debug)]
pub(super) enum Event {
    /// An event for `converge`.
    Work(converge::Event),
    /// A leader has registered the agent; its tasks get this owner.
    Welcome(Owner),
    /// The result of a listing that started after operation `since`.
    Listed { runtime: &'static str, since: u64, found: Result<Vec<Found>, String> },
    /// A runtime answers.
    Up { runtime: Arc<dyn Runtime>, engine: Option<EngineFacts> },
    /// A runtime does not answer.
    Down { runtime: &'static str, message: String },
    /// CPU and memory usage of tasks, measured at that time.
    Sampled(Instant, Vec<(TaskKey, Sample)>),
    /// Disk usage of tasks, from a measurement that started at `began`.
    DiskUsed { runtime: &'static str, began: Timestamp, used: BTreeMap<TaskKey, u64> },
    /// A successor needs its images on this node.
    Fetch(Fetch),
    /// They are here, or can't be had.
    Fetched { job: JobId, version: u64, images: Result<(), RuntimeError> },
    /// A session asks what an image name stands for.
    LookUpImage(AllocId, Box<ImageQuery>, oneshot::Sender<Result<ImageLookup, RuntimeError>>),
    /// A session asks for a task of an allocation, or for all of them.
    Lookup { alloc: AllocId, task: Option<TaskName>, reply: oneshot::Sender<Vec<View>> },
    /// A session asks whether the agent does not know yet what runs.
    CatchingUp { reply: oneshot::Sender<bool> },
    /// All tasks are asked for, to keep their output.
    Views { reply: oneshot::Sender<Vec<View>> },
    /// The running tasks are asked for, to measure them.
    Targets { reply: oneshot::Sender<Vec<Target>> },
    /// A session asks for the container runtime; none if it does not answer.
    Containers { reply: oneshot::Sender<Option<Arc<dyn Runtime>>> },
    /// A session asks for the engine, to create containers of its own.
    Engine { reply: oneshot::Sender<Option<EngineAccess>> },
    /// The settings were read again.
    Reloaded(Box<Config>),
    /// The duration of a start in milliseconds.
    StartTook(u32),
    /// Allocations were saved, except for these.
    Saved(Vec<store::Unsaved>),
    /// A stray container was removed, or could not be.
    StrayDone(String),
}

/// Runs an agent until `stop` is cancelled.
///
/// Tasks keep running, and the next agent on the same data directory takes them over. With
/// [`Config::stop_work_on_exit`], all tasks are stopped and removed first.
///
/// # Errors
/// If the data directory can't be used, or `--runtime docker` is set and the engine does not
/// answer.
pub async fn run(
    config: Config,
    ground: Ground,
    stop: CancellationToken,
) -> Result<(), AgentError> {
    run_reloading(watch::channel(config).1, ground, stop).await
}

/// Like [`run`]. Of later settings, it takes what describes the node, and how output is kept.
///
/// # Errors
/// As [`run`].
pub async fn run_reloading(
    mut settings: watch::Receiver<Config>,
    ground: Ground,
    stop: CancellationToken,
) -> Result<(), AgentError> {
    let mut config = settings.borrow_and_update().clone();
    names::add_address(&mut config).await;
    let runtimes = Runtimes::first(&config, &ground).await?;
    keep(config, ground, stop, runtimes, Some(settings)).await
}

/// Like [`run`], with given runtimes.
///
/// # Errors
/// If the data directory can't be used.
pub async fn run_with(
    config: Config,
    ground: Ground,
    stop: CancellationToken,
    runtimes: Runtimes,
) -> Result<(), AgentError> {
    keep(config, ground, stop, runtimes, None).await
}

async fn keep(
    mut config: Config,
    ground: Ground,
    stop: CancellationToken,
    runtimes: Runtimes,
    settings: Option<watch::Receiver<Config>>,
) -> Result<(), AgentError> {
    let clock = ground.clock.clone();
    facts::check(&config)?;
    let store = Arc::new(Store::open(&config.data_dir)?);
    let mut identity = store.identity(|| clock.random())?;
    identity.renamed = earlier::keeps_name(&mut config, &identity);
    let known = earlier::allocs(&store)?;
    let offered = runtimes.offered();
    let time = LocalTime::new(clock.clone());
    let converge = Converge::new(known, offered, time.now(), clock.random());
    let mut spec = facts::node_spec(&config, identity.agent_id);
    spec.runtimes.extend(runtimes.fixed.iter().map(|runtime| runtime.word().to_owned()));
    if let Some(Some((_, engine))) = &runtimes.docker {
        facts::offer_engine(&mut spec, engine);
    }
    let (spec, spec_watch) = watch::channel(spec);
    let (events, inbox) = mpsc::channel(AGENT_QUEUE_MAX);
    let (to_link, from_keeper) = mpsc::channel(AGENT_QUEUE_MAX);
    let (owner, owner_watch) = watch::channel(None);
    // Also cancelled when this future is dropped, so that no async task outlives the agent.
    let down = CancellationToken::new();
    let _down = down.clone().drop_guard();
    let tracker = TaskTracker::new();
    if let Some(settings) = settings {
        tracker.spawn(until(down.clone(), reload::follow(settings, events.clone())));
    }

    if identity.cluster_id != 0 {
        // Until a leader accepts another name, the tasks are those of the old one.
        let node = identity.node.clone().unwrap_or_else(|| config.name.clone());
        let known = Owner { cluster_id: identity.cluster_id, node };
        let _ = owner.send(Some(known));
    }
    let dns = runtimes.names.as_ref().map(|names| names.dns.clone());
    for runtime in runtimes.fixed {
        let warden = Warden::new(&events, &owner_watch, &clock);
        tracker.spawn(until(down.clone(), async move { warden.keep(runtime).await }));
    }
    let no_engine_yet = matches!(runtimes.docker, Some(None));
    if let Some(first) = runtimes.docker {
        let warden = Warden::new(&events, &owner_watch, &clock);
        let settings = docker::Settings::of(&config, dns.clone());
        let keep = async move { warden.keep_docker(first, settings).await };
        tracker.spawn(until(down.clone(), keep));
    }
    let usage = runtimes.here.then(|| facts::Usage::new(store.dir()));
    let output = runtimes.here.then(|| Output::start(store.dir().join("output"), clock.clone()));
    let output =
        output.transpose().map_err(|error| AgentError::Config(format!("output: {error}")))?;
    if let Some(output) = &output {
        tracker.spawn(until(down.clone(), output.clone().run(events.clone())));
    }
    let line = link::Link::new(
        &config,
        identity,
        store.clone(),
        ground.clone(),
        spec_watch,
        (events.clone(), from_keeper),
        (usage, output.clone()),
    );
    if let Some(names) = &runtimes.names {
        tracker.spawn(names.follow(&ground, &store, line.known_servers()));
    }
    let cleanup = Arc::new(Notify::new());
    if runtimes.here {
        let (owner, servers, wake) = (owner_watch.clone(), line.members(), cleanup.clone());
        let task = Cleanup { ground: ground.clone(), events: events.clone(), owner, servers, wake };
        tracker.spawn(until(down.clone(), task.run()));
        let measure = Measure {
            node: config.name.clone(),
            ground: ground.clone(),
            events: events.clone(),
            servers: line.members(),
            services: runtimes.names.as_ref().map(Names::services),
            own: names::own_address(&config),
        };
        tracker.spawn(until(down.clone(), measure.run()));
    }
    let steps = Steps::new(&config, &ground, line.members());
    let steps = runtimes.here.then_some(steps);
    let secrets = runtimes.here.then(|| Secrets::new(&config, &ground, line.members()));
    // An agent that only stops leftover tasks does not connect to a server.
    let line = match stop.is_cancelled() {
        true => tracker.spawn(async { drop(line) }),
        false => tracker.spawn(line.run(down.clone())),
    };

    let keeper = Keeper {
        engine_away: no_engine_yet.then(Instant::now),
        time,
        offload: ground.offload,
        converge,
        store,
        owner,
        spec,
        dns,
        output,
        events,
        to_link,
        runtimes: BTreeMap::new(),
        steps,
        attended: BTreeMap::new(),
        secrets,
        with_secrets: BTreeMap::new(),
        refreshed: BTreeMap::new(),
        calls: BTreeMap::new(),
        probes: BTreeMap::new(),
        strays: BTreeSet::new(),
        fetching: BTreeSet::new(),
        fetched: BTreeMap::new(),
        cleanup,
        list_at: None,
        starts: Arc::new(Semaphore::new(AGENT_STARTS_AT_ONCE)),
        jobs: TaskTracker::new(),
        jobs_end: down.child_token(),
        running: 0,
        journal: Journal::default(),
        meter: Meter::default(),
        sampling: false,
        listing: BTreeMap::new(),
        measuring: BTreeSet::new(),
        unsaved: BTreeSet::new(),
        saving: false,
        unwritable: false,
        save_at: None,
        ending: None,
        config,
    };
    keeper.run(inbox, stop, line).await;
    down.cancel();
    drop(runtimes.names);
    tracker.close();
    tracker.wait().await;
    Ok(())
}

async fn until(down: CancellationToken, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = down.cancelled() => {}
    }
}

struct Keeper {
    config: Config,
    time: LocalTime,
    offload: Offload,
    converge: Converge,
    store: Arc<Store>,
    owner: watch::Sender<Option<Owner>>,
    spec: watch::Sender<NodeSpec>,
    dns: Option<Dns>,
    /// None if tasks don't run on this machine.
    output: Option<Output>,
    events: mpsc::Sender<Event>,
    to_link: mpsc::Sender<ToLink>,
    runtimes: BTreeMap<&'static str, Arc<dyn Runtime>>,
    /// Steps of runs; none if tasks don't run on this machine.
    steps: Option<Steps>,
    /// Looks after running steps.
    attended: BTreeMap<TaskKey, AbortOnDropHandle<()>>,
    /// None if tasks don't run on this machine.
    secrets: Option<Secrets>,
    with_secrets: BTreeMap<TaskKey, secrets::Attended>,
    /// The generation with which the files of a running task are compared, or were.
    refreshed: BTreeMap<TaskKey, (u64, AbortOnDropHandle<()>)>,
    /// Cancels starts in flight.
    calls: BTreeMap<TaskKey, CancellationToken>,
    probes: BTreeMap<(TaskKey, CheckKind), AbortOnDropHandle<()>>,
    /// Handles of stray tasks that are being removed.
    strays: BTreeSet<String>,
    /// Versions of jobs whose images are being fetched.
    fetching: BTreeSet<(JobId, u64)>,
    /// Those whose images were fetched, and when.
    fetched: BTreeMap<(JobId, u64), Instant>,
    /// Wakes the removal of unused images and volumes.
    cleanup: Arc<Notify>,
    /// When to list the runtimes again that need it.
    list_at: Option<Instant>,
    starts: Arc<Semaphore>,
    jobs: TaskTracker,
    jobs_end: CancellationToken,
    engine_away: Option<Instant>,
    running: u32,
    journal: Journal,
    meter: Meter,
    /// A measurement of usage is in flight.
    sampling: bool,
    /// Runtimes that are being listed, and whether to list them again afterwards.
    listing: BTreeMap<&'static str, bool>,
    /// Runtimes whose disk usage is being measured.
    measuring: BTreeSet<&'static str>,
    unsaved: BTreeSet<AllocId>,
    saving: bool,
    /// The last write to the data directory failed.
    unwritable: bool,
    save_at: Option<Instant>,
    /// The deadline for stopping all tasks, once the agent is stopping.
    ending: Option<Instant>,
}

impl Keeper {
    async fn run(
        mut self,
        mut inbox: mpsc::Receiver<Event>,
        stop: CancellationToken,
        line: tokio::task::JoinHandle<()>,
    ) {
        let mut list = tokio::time::interval(LIST_PERIOD);
        let mut usage = tokio::time::interval(USAGE_PERIOD);
        usage.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut attend = tokio::time::interval(ATTEND_PERIOD);
        attend.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut disk = tokio::time::interval(DISK_PERIOD);
        list.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        disk.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.work(converge::Event::Tick).await;
        loop {
            let wake = self.next_wake();
            tokio::select! {
                event = inbox.recv() => match event {
                    Some(event) => self.hear(event).await,
                    None => break,
                },
                () = stop.cancelled(), if self.ending.is_none() => {
                    if !self.config.stop_work_on_exit {
                        break;
                    }
                    self.end_all().await;
                }
                () = tokio::time::sleep_until(wake) => {
                    self.save_if_due();
                    self.drop_engine_if_away().await;
                    self.list_again_if_due();
                    self.work(converge::Event::Tick).await;
                }
                _ = list.tick() => {
                    self.list_all();
                    self.count_gpus_again();
                }
                _ = disk.tick() => self.measure_disk(),
                _ = usage.tick(), if !self.sampling => self.sample(),
                _ = attend.tick() => {
                    self.attend_steps();
                    self.attend_secrets();
                    self.refresh_files();
                }
            }
            if let Some(until) = self.ending {
                let left = self.converge.allocs().len();
                if left == 0 || Instant::now() >= until {
                    if left > 0 {
                        tracing::warn!(left, "some allocations did not stop in time");
                    }
                    self.say_goodbye(line).await;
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
        self.attend_secrets();
        self.save_now().await;
    }

    async fn end_all(&mut self) {
        let graces = self.converge.allocs().values().flat_map(|alloc| &alloc.assignment.spec.tasks);
        let longest = graces.map(|task| task.stop_grace).max().unwrap_or_default();
        self.ending = Some(Instant::now() + longest.as_duration() + END_MARGIN);
        self.work(converge::Event::EndAll).await;
    }

    async fn say_goodbye(&mut self, line: tokio::task::JoinHandle<()>) {
        // A listing also removes the networks that the tasks shared.
        let owner = self.owner.borrow().clone();
        if let (Some(owner), Some(docker)) = (owner, self.runtimes.get("docker").cloned()) {
            let _ = docker.list(&owner).await;
            let _ = cleanup::remove_all_volumes(&*docker, &owner).await;
        }
        let _ = self.to_link.send(ToLink::Goodbye).await;
        let _ = tokio::time::timeout(Duration::from_secs(2), line).await;
    }

    /// The time of day. If the clock was changed, all deadlines move with it.
    fn now(&mut self) -> Timestamp {
        if let Some(by) = self.time.look() {
            tracing::warn!(seconds = by / 1000, "this host's clock was changed");
            self.converge.clock_set(by);
        }
        self.time.now()
    }

    fn next_wake(&mut self) -> Instant {
        let now = self.now();
        let due = self.converge.next_deadline(now).map_or(LIST_PERIOD, |at| {
            // Never zero: something that is due but can't be done must not cause a busy loop.
            at.since(now).as_duration().clamp(Duration::from_millis(1), LIST_PERIOD)
        });
        let due = Instant::now() + due;
        let away = self.engine_away.map(|since| since + ENGINE_AWAY);
        [self.save_at.filter(|_| !self.saving), away, self.ending, self.list_at]
            .into_iter()
            .flatten()
            .fold(due, Instant::min)
    }

    async fn hear(&mut self, event: Event) {
        match event {
            Event::Work(converge::Event::Sync(_) | converge::Event::Orders { .. })
                if self.ending.is_some() => {}
            Event::Work(event) => {
                match &event {
                    converge::Event::Started { key, .. } => drop(self.calls.remove(key)),
                    converge::Event::Orders { forget, .. } if forget.is_empty() => {}
                    converge::Event::Orders { .. }
                    | converge::Event::Sync(_)
                    | converge::Event::Removed { .. } => self.cleanup.notify_one(),
                    _ => {}
                }
                self.work(event).await;
            }
            Event::Listed { runtime, since, found } => {
                self.listed(runtime, since, found).await;
                self.journal.keep(|id| self.converge.allocs().contains_key(id));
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
            Event::Up { runtime, engine } => self.up(runtime, engine),
            Event::Down { runtime, message } => {
                let was_up = self.runtimes.remove(runtime).is_some();
                self.listing.remove(runtime);
                if runtime == "docker" && was_up {
                    tracing::warn!(message, "the Docker engine does not answer");
                    self.engine_away = Some(Instant::now());
                }
                self.work(converge::Event::Down { runtime, message }).await;
            }
            Event::Sampled(at, samples) => {
                self.sampling = false;
                let usage = self.meter.take(at, &samples);
                let _ = self.to_link.send(ToLink::Usage(usage)).await;
            }
            Event::DiskUsed { runtime, began, used } => {
                self.measuring.remove(runtime);
                self.judge_disk(began, &used).await;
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
            Event::Targets { reply } => drop(reply.send(self.targets())),
            Event::Engine { reply } => drop(reply.send(self.engine_access())),
            Event::Containers { reply } => {
                let _ = reply.send(self.runtimes.get("docker").cloned());
            }
            Event::Fetch(fetch) => self.fetch(fetch),
            Event::LookUpImage(alloc, query, reply) => self.look_up_image(alloc, query, reply),
            Event::Fetched { job, version, images } => self.fetched(job, version, images).await,
            Event::StartTook(millis) => {
                let _ = self.to_link.send(ToLink::StartTook(millis)).await;
            }
            Event::Saved(unsaved) => self.saved(unsaved),
            Event::StrayDone(handle) => {
                self.strays.remove(&handle);
            }
        }
    }

    fn up(&mut self, runtime: Arc<dyn Runtime>, engine: Option<EngineFacts>) {
        let word = runtime.word();
        self.runtimes.insert(word, runtime);
        if let Some(engine) = engine {
            self.engine_away = None;
            tracing::info!(version = engine.version, "connected to the Docker engine");
            if !engine.unheld.is_empty() {
                let limits = &engine.unheld;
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

    fn count_gpus_again(&self) {
        self.spec
            .send_if_modified(|spec| facts::count_gpus_again(&self.config, &mut spec.resources));
    }

    async fn drop_engine_if_away(&mut self) {
        if self.engine_away.is_some_and(|since| since.elapsed() >= ENGINE_AWAY) {
            self.engine_away = None;
            self.spec.send_if_modified(|spec| spec.runtimes.remove("docker"));
            self.work(converge::Event::Away { runtime: "docker" }).await;
        }
    }

    // --- acting ---

    async fn work(&mut self, event: converge::Event) {
        let now = self.now();
        let actions = self.converge.handle(now, event);
        for action in actions {
            self.act(action).await;
        }
        self.unsaved.extend(self.converge.take_dirty());
        if !self.unsaved.is_empty() && self.save_at.is_none() {
            self.save_at = Some(Instant::now() + SAVE_DELAY);
        }
        if self.list_at.is_none() {
            let unlisted = self.converge.unlisted();
            let waits = unlisted.iter().any(|word| self.runtimes.contains_key(word));
            self.list_at = waits.then(|| Instant::now() + LIST_RETRY);
        }
        let tasks = self.converge.allocs().values().flat_map(|alloc| alloc.tasks.values());
        let running =
            u32::try_from(tasks.filter(|task| task.running()).count()).unwrap_or(u32::MAX);
        if running != self.running {
            self.running = running;
            let _ = self.to_link.send(ToLink::Running(running)).await;
        }
    }

    async fn act(&mut self, action: Action) {
        match action {
            Action::Report(report) => {
                if let Some(alloc) = self.converge.allocs().get(&report.id) {
                    let now = self.time.now();
                    let (job, index) = (alloc.assignment.spec.id(), alloc.assignment.index);
                    for news in self.journal.news(now, &report, |task| alloc.starts_in(now, task)) {
                        tracing::info!(allocation = %report.id, "{job}.{index} {news}");
                    }
                }
                let _ = self.to_link.send(ToLink::Report(Box::new(report))).await;
            }
            Action::Start { key, assignment, reuse } => self.start(key, &assignment, reuse),
            Action::CancelStart { key } => {
                if let Some(call) = self.calls.remove(&key) {
                    call.cancel();
                }
            }
            Action::Stop { key, runtime, handle, grace } => {
                let runtime = self.runtimes.get(runtime).cloned();
                self.spawn(async move {
                    let result = match &runtime {
                        Some(runtime) => runtime.stop(&key, &handle, grace.as_duration()).await,
                        None => Err(gone()),
                    };
                    Some(Event::Work(converge::Event::Stopped { key, result }))
                });
            }
            Action::Inspect { key, runtime, handle } => {
                let runtime = self.runtimes.get(runtime).cloned();
                let step = self.exit_handler(&key);
                self.spawn(async move {
                    let result = match &runtime {
                        Some(runtime) => match (runtime.inspect(&key, &handle).await, step) {
                            (Ok(Condition::Ended(exit)), Some(step)) => {
                                Ok(Condition::Ended(step.run(&**runtime, &handle, exit).await))
                            }
                            (result, _) => result,
                        },
                        None => Err(gone()),
                    };
                    Some(Event::Work(converge::Event::Inspected { key, result }))
                });
            }
            Action::Remove { key, runtime, handle } => {
                let runtime = self.runtimes.get(runtime).cloned();
                let kept = self.output.clone().zip(self.views(key.alloc, Some(&key.task)).pop());
                let steps = self.steps.clone();
                self.spawn(async move {
                    if let Some(steps) = steps {
                        steps.forget(&key).await;
                    }
                    if let Some((output, view)) = kept {
                        output.end(&view).await;
                    }
                    let result = match &runtime {
                        Some(runtime) => runtime.remove(&key, &handle).await,
                        None => Err(gone()),
                    };
                    Some(Event::Work(converge::Event::Removed { key, result }))
                });
            }
            Action::RemoveStray { runtime, found } => self.remove_stray(runtime, found),
            Action::List { runtime } => self.list(runtime),
            Action::Probe { key, run, kind, assignment, handle } => {
                self.probe(key, run, kind, &assignment, handle);
            }
            Action::EndProbes { key } => self.probes.retain(|(of, _), _| *of != key),
            Action::Drop(id) => {
                self.unsaved.insert(id);
                self.probes.retain(|(key, _), _| key.alloc != id);
            }
        }
    }

    fn remove_stray(&mut self, runtime: &'static str, found: Found) {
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
        let (events, end) = (self.events.clone(), self.jobs_end.clone());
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

fn gone() -> RuntimeError {
    RuntimeError::Unavailable("the runtime does not answer".to_owned())
}
