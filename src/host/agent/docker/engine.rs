//! The Docker engine as a runtime: lists, watches, starts and stops the containers with its labels.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bollard::errors::Error as EngineError;
use bollard::models::ContainerSummaryStateEnum;
use bollard::query_parameters::{EventsOptionsBuilder, StopContainerOptionsBuilder};
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;

use super::client::Client;
use super::connection::{DockerSettings, EngineFacts};
use super::containers::config_files::ConfigFiles;
use super::containers::exits::ExitMonitor;
use super::containers::inspection::ContainerState;
use super::containers::{adopt, create, exec, files, logs, usage};
use super::images::pulled::PulledImages;
use super::images::{self, registry};
use super::messages::is_missing_image;
use super::networks::cluster_network::CLUSTER;
use super::networks::{self, SharedNetworks};
use super::podman;
use super::volumes::anonymous::AnonymousVolumes;
use super::warm::WarmPool;
use crate::agent::images::ImageLoad;
use crate::agent::logs::files::LogFiles;
use crate::agent::tasks::launch_spec::{LaunchSpec, TaskKey, TaskOwner};
use crate::agent::tasks::runtime::{
    ExecInput, ExecOutput, ExecSpec, ListedTask, LogQuery, OutputLine, Runtime, RuntimeError,
    RuntimeFuture, RuntimeNotice, TaskCondition, TaskExit, tail_text,
};
use crate::agent::tasks::usage::UsageSample;
use crate::archive::pattern::PathPattern;
use crate::model::images::image::{Image, with_digest};
use crate::model::jobs::job::{HealthCheck, PullPolicy, TaskSpec};
use crate::model::time::Timestamp;
use crate::rpc::v1::{EngineVolume, FileInfo, FoundContainer, RemovableReply, RemovableRequest};

/// Exit code after SIGKILL.
const KILLED: i32 = 137;
/// Number of inspections to learn whether memory ran out, `OOM_POLL_INTERVAL` apart.
const OOM_POLL_ATTEMPTS: u32 = 4;
/// Timeout for reading the last lines of a stopped container.
const TAIL_TIMEOUT: Duration = Duration::from_secs(3);
const OOM_POLL_INTERVAL: Duration = Duration::from_millis(60);

/// Added to a task's grace period for the engine's own work.
const STOP_MARGIN: Duration = Duration::from_secs(30);

pub(super) const LABEL_CLUSTER: &str = "orch.cluster";
pub(super) const LABEL_NODE: &str = "orch.node";
pub(super) const LABEL_ALLOC: &str = "orch.alloc";
pub(super) const LABEL_TASK: &str = "orch.task";
pub(super) const LABEL_GENERATION: &str = "orch.generation";
pub(super) const LABEL_JOB: &str = "orch.job";

/// The host's Docker engine as a runtime.
#[derive(Debug, Clone)]
pub(crate) struct Docker {
    pub(super) engine: Client,
    pub(super) settings: DockerSettings,
    pub(super) networks: Arc<SharedNetworks>,
    pub(super) files: Arc<ConfigFiles>,
    pulled: Arc<PulledImages>,
    usage: Arc<usage::ContainerUsage>,
    exits: Arc<ExitMonitor>,
    pub(super) anonymous: Arc<AnonymousVolumes>,
    pub(super) warm: Arc<WarmPool>,
}

impl Docker {
    /// Connects to the engine.
    ///
    /// # Errors
    /// If it does not answer.
    pub(crate) async fn connect(
        settings: DockerSettings,
    ) -> Result<(Self, EngineFacts), RuntimeError> {
        let (engine, facts) = settings.connect().await?;
        let networks = Arc::new(SharedNetworks::default());
        networks.may_exist();
        let files = Arc::new(ConfigFiles::in_directory(settings.allowed.config_dir.clone()));
        let pulled = Arc::new(PulledImages::open(&settings.data_dir, settings.image_gc_threshold));
        let anonymous = Arc::new(AnonymousVolumes::open(&settings.data_dir));
        let warm = WarmPool::of(&settings.data_dir);
        let this = Self {
            engine,
            settings,
            networks,
            files,
            pulled,
            usage: Arc::default(),
            exits: Arc::default(),
            anonymous,
            warm,
        };
        this.publish_networks().await;
        Ok((this, facts))
    }

    /// Passes the engine's networks to the DNS server.
    pub(super) async fn publish_networks(&self) {
        if let Some(dns) = &self.settings.dns {
            dns.set_bridge(networks::bridge(&self.engine).await);
        }
    }

    async fn list_sized(
        &self,
        owner: &TaskOwner,
        size: bool,
    ) -> Result<Vec<(ListedTask, Option<i64>)>, RuntimeError> {
        let list = self.engine.list(true, size, &owned_by(owner, &[])).await?;
        super::containers::temporary::remove_abandoned(&self.engine, &list).await;
        self.resume_restores(owner);
        self.remove_unused_warm(&list).await;
        let found = list.into_iter().filter_map(|container| {
            let labels = container.labels?;
            let key = key_of(|label| labels.get(label))?;
            let running = matches!(
                container.state?,
                ContainerSummaryStateEnum::RUNNING
                    | ContainerSummaryStateEnum::PAUSED
                    | ContainerSummaryStateEnum::RESTARTING
            );
            Some((ListedTask { key, handle: container.id?, running }, container.size_rw))
        });
        Ok(found.collect())
    }

    async fn start_container(
        &self,
        order: &LaunchSpec,
        reuse: Option<&str>,
    ) -> Result<String, RuntimeError> {
        let engine = &self.engine;
        let allowed = &self.settings.allowed;
        let member = self.cluster_member(order).await?;
        if let Some(handle) = reuse
            && create::has_same_paths(engine, handle, order, allowed).await?
        {
            podman::isolate_networks(engine, order, allowed).await?;
            if let Some(member) = &member {
                member.configure_bridge().await?;
            }
            match create::start_existing(engine, handle, member.as_ref()).await {
                Ok(()) => return Ok(handle.to_owned()),
                Err(error @ RuntimeError::Unavailable(_)) => return Err(error),
                // The container does not exist any more, or can't be reused.
                Err(_) => {}
            }
        }
        let networks = (&*self.networks, member.as_ref());
        let data_dir = &self.settings.data_dir;
        let started =
            create::start(engine, order, allowed, networks, &self.files, &self.anonymous, data_dir)
                .await;
        if !order.spec.options.networks.is_empty() {
            self.publish_networks().await;
        }
        started
    }

    pub(super) async fn condition(&self, handle: &str) -> Result<TaskCondition, RuntimeError> {
        let state = match self.engine.inspect(handle).await {
            Ok(container) => container.state.unwrap_or_default(),
            Err(RuntimeError::NotFound(_)) => return Ok(TaskCondition::Absent),
            Err(error) => return Err(error),
        };
        if state.running == Some(true) {
            let started_at = state.started_at.as_deref().and_then(time);
            return Ok(TaskCondition::Running { started_at });
        }
        // It was created, but never started.
        let Some(finished_at) = state.finished_at.as_deref().and_then(time) else {
            return Ok(TaskCondition::Absent);
        };
        // Reading a log without rotation may take minutes, and delays the restart.
        let tail = tokio::time::timeout(TAIL_TIMEOUT, self.tail(handle)).await.unwrap_or_default();
        let mut exit = exit(&state, finished_at, tail);
        // Podman keeps the flag in all later runs of the container.
        if self.engine.podman.is_some() && exit.code != KILLED {
            exit.oom_killed = false;
        }
        if exit.code == KILLED && !exit.oom_killed {
            exit.oom_killed = self.was_oom_killed(handle).await;
        }
        Ok(TaskCondition::Ended(exit))
    }

    /// Whether the container was killed because it ran out of memory. The engine may learn this
    /// after the exit itself.
    async fn was_oom_killed(&self, handle: &str) -> bool {
        for _ in 0..OOM_POLL_ATTEMPTS {
            tokio::time::sleep(OOM_POLL_INTERVAL).await;
            let again = self.engine.inspect(handle).await;
            let state = again.ok().and_then(|container| container.state);
            if state.and_then(|state| state.oom_killed) == Some(true) {
                return true;
            }
        }
        false
    }

    /// The last lines of output; empty if they can't be read.
    async fn tail(&self, handle: &str) -> String {
        let (sink, mut lines) = mpsc::channel(64);
        let query = LogQuery { tail: Some(50), ..LogQuery::default() };
        let read = logs::lines(&self.engine, handle, query, sink);
        let collect = async {
            let mut tail = Vec::new();
            while let Some(line) = lines.recv().await {
                tail.extend_from_slice(&line.text);
                tail.push(b'\n');
            }
            tail
        };
        let (_, tail) = futures::future::join(read, collect).await;
        tail_text(&tail)
    }
}

impl Runtime for Docker {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn list<'a>(&'a self, owner: &'a TaskOwner) -> RuntimeFuture<'a, Vec<ListedTask>> {
        async {
            self.anonymous.adopt_unlabelled(&self.engine, owner).await?;
            // A listing follows the end of containers.
            self.networks.remove_unused(&self.engine, owner, &self.settings.network).await;
            self.files.remove_unused(&self.engine, owner).await;
            let list = self.list_sized(owner, false).await?;
            let list: Vec<ListedTask> = list.into_iter().map(|(found, _)| found).collect();
            self.attach_listed(&list).await;
            Ok(list.into_iter().chain(self.warm.list(owner)).collect())
        }
        .boxed()
    }

    fn volume_store(&self) -> Option<&dyn crate::agent::volumes::store::VolumeStore> {
        Some(self)
    }

    fn anonymous_directories<'a>(
        &'a self,
        handle: &'a str,
        spec: &'a crate::model::jobs::job::TaskSpec,
    ) -> RuntimeFuture<'a, Vec<crate::agent::volumes::data::AnonymousDirectory>> {
        Box::pin(self.volume_directories(handle, spec))
    }

    fn writer_probe(&self) -> Option<&dyn crate::agent::volumes::writer_probe::WriterProbe> {
        Some(self)
    }

    fn volumes<'a>(
        &'a self,
        owner: &'a TaskOwner,
        name: &'a str,
        sizes: bool,
    ) -> RuntimeFuture<'a, Vec<EngineVolume>> {
        self.list_volumes(owner, name, sizes).boxed()
    }

    fn watch<'a>(
        &'a self,
        owner: &'a TaskOwner,
        since: Timestamp,
        sink: mpsc::Sender<RuntimeNotice>,
    ) -> RuntimeFuture<'a, ()> {
        self.warm.notify(sink.clone());
        self.exits.notify(sink.clone());
        async move {
            // Without this filter, the events of health checks would flood the stream.
            // Podman matches its own names for the first two.
            let actions = ["die", "destroy", "restart", "died", "remove"];
            let filters = [("type", &["container"][..]), ("event", &actions[..])];
            let own: BTreeMap<_, _> = owned_by(owner, &filters).into_iter().collect();
            // Adopted containers don't have orch's labels, so they are found by Mesos' own.
            let mut taken = own.clone();
            taken.insert("label".to_owned(), vec![adopt::LABEL.to_owned()]);
            let since = (since.0 / 1000).to_string();
            let stream = |filters: &BTreeMap<String, Vec<String>>| {
                let filters = filters.clone().into_iter().collect();
                let options = EventsOptionsBuilder::new().since(&since).filters(&filters).build();
                self.engine.events(Some(options))
            };
            let own = stream(&own).map(|event| (event, false));
            let taken = stream(&taken).map(|event| (event, true));
            let mut events = std::pin::pin!(futures::stream::select(own, taken));
            while let Some((event, taken)) = events.next().await {
                let event = event.map_err(|e| RuntimeError::Unavailable(text(&e)))?;
                let Some(actor) = event.actor else { continue };
                if event.action.as_deref() == Some("restart")
                    && let Some(id) = &actor.id
                    && let Err(error) = self.reconnect(owner, id).await
                {
                    tracing::warn!(id, %error, "a restarted container may lack its network");
                }
                let notice = if taken {
                    actor.id.map(RuntimeNotice::Container)
                } else {
                    let labels = actor.attributes;
                    labels
                        .and_then(|labels| key_of(|label| labels.get(label)))
                        .map(RuntimeNotice::Task)
                };
                if let Some(notice) = notice
                    && sink.send(notice).await.is_err()
                {
                    return Ok(());
                }
            }
            Err(RuntimeError::Unavailable(
                "the connection to the Docker engine was closed".to_owned(),
            ))
        }
        .boxed()
    }

    fn find<'a>(&'a self, mesos_tasks: &'a [String]) -> RuntimeFuture<'a, Vec<FoundContainer>> {
        adopt::find(&self.engine, mesos_tasks).boxed()
    }

    fn image<'a>(
        &'a self,
        task: &'a TaskSpec,
        reference: &'a str,
    ) -> RuntimeFuture<'a, Option<Image>> {
        async move {
            let Some((name, policy)) = task.image() else { return Ok(None) };
            let mut image = images::inspect(&self.engine, name, reference).await?;
            // With Podman, a local build has a digest too; in containerd's store, that is its ID.
            if let Some(Image { reference: found, .. }) = &mut image
                && let Some(digest) = &found.digest
                && (*digest == found.id || self.engine.podman.is_some())
            {
                let pinned = with_digest(name, digest);
                // The origin of an image that is pinned by its ID is known, and never asked for.
                let may_ask = policy != PullPolicy::Never && reference != found.id;
                let ask = registry::has(&self.engine, &self.settings.credentials, task, &pinned);
                let ask = may_ask.then_some(ask);
                if reference != pinned && !self.pulled.is_from_registry(&found.id, ask).await {
                    found.digest = None;
                }
            }
            Ok(image)
        }
        .boxed()
    }

    fn pull<'a>(&'a self, task: &'a TaskSpec, reference: &'a str) -> RuntimeFuture<'a, ()> {
        let pull = registry::pull(&self.engine, &self.settings.credentials, task, reference);
        self.pulled.record(&self.engine, reference, pull).boxed()
    }

    fn load_image<'a>(&'a self, load: &'a ImageLoad<'a>) -> RuntimeFuture<'a, Image> {
        self.pulled.loaded.load(&self.engine, load).boxed()
    }

    fn is_image_hidden<'a>(&'a self, reference: &'a str, id: &'a str) -> RuntimeFuture<'a, bool> {
        self.pulled.loaded.is_hidden(&self.engine, reference, id).boxed()
    }

    fn registry_digest<'a>(&'a self, task: &'a TaskSpec) -> RuntimeFuture<'a, String> {
        let name = task.image().map_or("", |(name, _)| name);
        registry::digest(&self.engine, &self.settings.credentials, task, name).boxed()
    }

    fn image_check<'a>(&'a self, handle: &'a str) -> RuntimeFuture<'a, Option<HealthCheck>> {
        images::health_check(&self.engine, handle).boxed()
    }

    fn take_start_warning(&self, order: &LaunchSpec) -> Option<String> {
        self.anonymous.take_warning(order)
    }

    fn cleanup_candidates<'a>(
        &'a self,
        owner: &'a TaskOwner,
    ) -> RuntimeFuture<'a, RemovableRequest> {
        async {
            let volumes = self.anonymous.list(&self.engine, owner).await?;
            let images = self.pulled.candidates(&self.engine).await?;
            Ok(RemovableRequest { cluster_id: owner.cluster_id, images, volumes })
        }
        .boxed()
    }

    fn clean_up(&self, removable: RemovableReply) -> RuntimeFuture<'_, ()> {
        async move {
            for name in &removable.volumes {
                self.anonymous.remove(&self.engine, name).await;
            }
            for name in &removable.volumes_unless_written {
                self.anonymous.remove_unwritten(&self.engine, name, Vec::new()).await;
            }
            self.pulled.remove(&self.engine, &removable.images).await
        }
        .boxed()
    }

    fn start<'a>(
        &'a self,
        order: &'a LaunchSpec,
        reuse: Option<&'a str>,
    ) -> RuntimeFuture<'a, String> {
        async move {
            self.check_restored(order).await?;
            if let Some(step) = &order.step
                && order.spec.options.step.warm
            {
                return self.start_warm(order, step).boxed().await;
            }
            self.exits.forget(&order.key);
            let handle = self.start_container(order, reuse).await?;
            // A step gets no traffic.
            if order.step.is_none() {
                self.exits.watch(&self.engine, &order.key, &handle).await;
            }
            Ok(handle)
        }
        .boxed()
    }

    fn working_dir<'a>(&'a self, key: &'a TaskKey, handle: &'a str) -> RuntimeFuture<'a, String> {
        let handle = self.warm.container(key, handle);
        files::working_dir(&self.engine, handle).boxed()
    }

    fn stop<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        grace: Duration,
    ) -> RuntimeFuture<'a, ()> {
        if let Some(attempt) = self.warm.attempt(key, handle) {
            return self.stop_warm(attempt, grace).boxed();
        }
        async move {
            // The engine responds only when the container has stopped.
            let engine = self.engine.with_timeout(grace + STOP_MARGIN);
            let seconds = i32::try_from(grace.as_millis().div_ceil(1000)).unwrap_or(i32::MAX);
            let options = StopContainerOptionsBuilder::new().t(seconds).build();
            engine.stop_container(handle, Some(options)).await.map(drop).map_err(error)
        }
        .boxed()
    }

    fn refresh<'a>(&'a self, order: &'a LaunchSpec, handle: &'a str) -> RuntimeFuture<'a, ()> {
        self.files.refresh(&self.engine, order, handle).boxed()
    }

    fn signal<'a>(
        &'a self,
        _: &'a TaskKey,
        handle: &'a str,
        name: &'a str,
    ) -> RuntimeFuture<'a, ()> {
        super::containers::config_files::signal(&self.engine, handle, name).boxed()
    }

    fn release_step<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        result: &'a TaskExit,
    ) -> RuntimeFuture<'a, ()> {
        match self.warm.attempt(key, handle) {
            Some(attempt) => self.release_warm(attempt, result.clone()).boxed(),
            None => std::future::ready(Ok(())).boxed(),
        }
    }

    fn released_step(&self, key: &TaskKey, handle: &str) -> Option<TaskExit> {
        self.warm.result(key, handle)
    }

    fn remove<'a>(&'a self, key: &'a TaskKey, handle: &'a str) -> RuntimeFuture<'a, ()> {
        if let Some(attempt) = self.warm.attempt(key, handle) {
            return self.remove_warm(attempt).boxed();
        }
        self.exits.forget(key);
        self.anonymous.remove_container(&self.engine, handle).boxed()
    }

    fn inspect<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
    ) -> RuntimeFuture<'a, TaskCondition> {
        if let Some(attempt) = self.warm.attempt(key, handle) {
            return self.inspect_warm(attempt).boxed();
        }
        async move {
            self.exits.wait_for_report(&self.engine, key, handle).await?;
            self.condition(handle).await
        }
        .boxed()
    }

    fn logs<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        query: LogQuery,
        sink: mpsc::Sender<OutputLine>,
    ) -> RuntimeFuture<'a, ()> {
        if let Some(attempt) = self.warm.attempt(key, handle) {
            return self.warm_logs(attempt, query, sink).boxed();
        }
        logs::lines(&self.engine, handle, query, sink).boxed()
    }

    fn output<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
    ) -> RuntimeFuture<'a, Option<LogFiles>> {
        if let Some(attempt) = self.warm.attempt(key, handle) {
            return std::future::ready(Ok(Some(self.warm.log_files(&attempt)))).boxed();
        }
        logs::output(&self.engine, handle).boxed()
    }

    fn groups(&self, key: &TaskKey, handle: &str) -> Vec<String> {
        let handle = self.warm.container(key, handle);
        self.usage.groups(&self.engine, handle)
    }

    fn exec<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        order: ExecSpec,
        input: mpsc::Receiver<ExecInput>,
        output: mpsc::Sender<ExecOutput>,
    ) -> RuntimeFuture<'a, i32> {
        let handle = self.warm.container(key, handle);
        exec::run(&self.engine, handle, order, input, output).boxed()
    }

    fn stat<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        path: &'a str,
    ) -> RuntimeFuture<'a, FileInfo> {
        let handle = self.warm.container(key, handle);
        files::stat(&self.engine, handle, path).boxed()
    }

    fn read_files<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        path: &'a str,
        output: mpsc::Sender<ExecOutput>,
    ) -> RuntimeFuture<'a, ()> {
        let handle = self.warm.container(key, handle);
        files::read(&self.engine, handle, path, output).boxed()
    }

    fn find_files<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        dir: &'a str,
        pattern: &'a PathPattern,
    ) -> RuntimeFuture<'a, Vec<PathBuf>> {
        let handle = self.warm.container(key, handle);
        files::find(&self.engine, handle, dir, pattern).boxed()
    }

    fn write_files<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
        path: &'a str,
        input: mpsc::Receiver<ExecInput>,
    ) -> RuntimeFuture<'a, ()> {
        let handle = self.warm.container(key, handle);
        files::write(&self.engine, handle, path, input).boxed()
    }

    fn container_address<'a>(
        &'a self,
        key: &'a TaskKey,
        handle: &'a str,
    ) -> RuntimeFuture<'a, Option<IpAddr>> {
        let handle = self.warm.container(key, handle);
        async move {
            let mut container = self.engine.inspect(handle).await?;
            let mode =
                container.host_config.take().and_then(|host| host.network_mode).unwrap_or_default();
            if mode == "host" {
                return Ok(None);
            }
            if let Some(other) = mode.strip_prefix("container:") {
                container = self.engine.inspect(other).await?;
            }
            let networks = container.network_settings.and_then(|network| network.networks);
            let mut networks = networks.unwrap_or_default();
            let addresses = networks.remove(CLUSTER).into_iter().chain(networks.into_values());
            let address =
                addresses.filter_map(|network| network.ip_address?.parse::<IpAddr>().ok()).next();
            match address {
                Some(address) => Ok(Some(address)),
                None => Err(RuntimeError::Refused(
                    "the container has no address of its own; only its published ports can be \
                     reached"
                        .to_owned(),
                )),
            }
        }
        .boxed()
    }

    fn usage<'a>(
        &'a self,
        tasks: &'a [(TaskKey, String)],
    ) -> RuntimeFuture<'a, Vec<(TaskKey, UsageSample)>> {
        let tasks: Vec<_> = tasks
            .iter()
            .map(|(key, handle)| (key.clone(), self.warm.container(key, handle).to_owned()))
            .collect();
        async move { self.usage.samples(&self.engine, &tasks).await }.boxed()
    }

    fn disk_used<'a>(&'a self, owner: &'a TaskOwner) -> RuntimeFuture<'a, BTreeMap<TaskKey, u64>> {
        async {
            let list = self.list_sized(owner, true).await?;
            let sizes = list.into_iter().filter_map(|(found, size)| {
                Some((found.key, u64::try_from(size?).unwrap_or_default()))
            });
            Ok(sizes.collect())
        }
        .boxed()
    }
}

/// Filters for the engine's lists, with the accepted values of each key.
pub(super) fn owned_by(owner: &TaskOwner, more: &[(&str, &[&str])]) -> Vec<(String, Vec<String>)> {
    let labels = vec![
        format!("{LABEL_CLUSTER}={}", owner.cluster_label()),
        format!("{LABEL_NODE}={}", owner.node),
    ];
    let more = more.iter().map(|(key, values)| {
        ((*key).to_owned(), values.iter().map(|value| (*value).to_owned()).collect())
    });
    std::iter::once(("label".to_owned(), labels)).chain(more).collect()
}

fn key_of<'l>(label: impl Fn(&str) -> Option<&'l String>) -> Option<TaskKey> {
    Some(TaskKey {
        alloc: label(LABEL_ALLOC)?.parse().ok()?,
        task: label(LABEL_TASK)?.parse().ok()?,
    })
}

/// Parses the engine's timestamps; none for the year 1, which means "never".
fn time(text: &str) -> Option<Timestamp> {
    let at: jiff::Timestamp = text.parse().ok()?;
    u64::try_from(at.as_millisecond()).ok().filter(|at| *at > 0).map(Timestamp)
}

fn exit(state: &ContainerState, finished_at: Timestamp, tail: String) -> TaskExit {
    let code = state.exit_code.unwrap_or_default();
    TaskExit {
        code: i32::try_from(code).unwrap_or(i32::MAX),
        oom_killed: state.oom_killed.unwrap_or_default(),
        finished_at: Some(finished_at),
        error: state.error.clone().unwrap_or_default(),
        tail,
        ..TaskExit::default()
    }
}

/// The engine's error message.
pub(super) fn text(error: &EngineError) -> String {
    match error {
        EngineError::DockerResponseServerError { message, .. } => message.trim().to_owned(),
        EngineError::DockerStreamError { error } => error.trim().to_owned(),
        other => other.to_string(),
    }
}

pub(super) fn error(error: EngineError) -> RuntimeError {
    let text = text(&error);
    match error {
        EngineError::DockerResponseServerError { status_code: 404, .. }
            if is_missing_image(&text) =>
        {
            RuntimeError::ImageMissing(text)
        }
        EngineError::DockerResponseServerError { status_code: 404, .. } => {
            RuntimeError::NotFound(text)
        }
        // Gateway errors, and the response of an engine that is shutting down.
        EngineError::DockerResponseServerError { status_code: 502..=504, .. }
        | EngineError::IOError { .. }
        | EngineError::HyperResponseError { .. }
        | EngineError::HyperLegacyError { .. }
        | EngineError::SocketNotFoundError(_)
        | EngineError::RequestTimeoutError => {
            RuntimeError::Unavailable(format!("the Docker engine does not answer: {text}"))
        }
        _ => RuntimeError::Failed(text),
    }
}
