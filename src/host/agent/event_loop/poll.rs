//! Polls the runtimes: lists their tasks, and measures resource usage.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::time::Instant;

use super::{Event, EventLoop};
use crate::agent::converge;
use crate::agent::logs::store::LogMeta;
use crate::agent::measurements::MeasureTarget;
use crate::agent::tasks::host_names::HostNames;
use crate::agent::tasks::launch_spec::{TaskKey, published_ports};
use crate::agent::tasks::runtime::{ListedTask, RuntimeError};
use crate::agent::tasks::view::TaskView;
use crate::model::name::{AllocId, TaskName};
use crate::model::time::Timestamp;

/// Timeout of a listing.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

impl EventLoop {
    pub(super) fn list_all(&mut self) {
        let words: Vec<_> = self.runtimes.keys().copied().collect();
        words.into_iter().for_each(|word| self.list(word));
    }

    /// Lists the runtimes again that did not answer, or whose answer is needed.
    pub(super) fn list_again_if_due(&mut self) {
        if self.list_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.list_at = None;
        let unlisted = self.converge.unlisted();
        unlisted.into_iter().for_each(|word| self.list(word));
    }

    pub(super) fn list(&mut self, word: &'static str) {
        let owner = self.owner.borrow().clone();
        let (Some(owner), Some(runtime)) = (owner, self.runtimes.get(word).cloned()) else {
            return;
        };
        // One listing at a time for each runtime: a slow one is not asked repeatedly.
        if let Some(again) = self.listing.get_mut(word) {
            *again = true;
            return;
        }
        self.listing.insert(word, false);
        let since = self.converge.listing_sequence();
        self.spawn(async move {
            let found = match tokio::time::timeout(LIST_TIMEOUT, runtime.list(&owner)).await {
                Ok(found) => found,
                Err(_) => Err(RuntimeError::Unavailable(format!(
                    "the {word} runtime did not answer within {}s",
                    LIST_TIMEOUT.as_secs()
                ))),
            };
            Some(Event::Listed { runtime: word, since, found })
        });
    }

    pub(super) async fn on_listed(
        &mut self,
        runtime: &'static str,
        since: u64,
        found: Result<Vec<ListedTask>, RuntimeError>,
    ) {
        let again = self.listing.remove(runtime).unwrap_or_default();
        if !self.runtimes.contains_key(runtime) {
            // From before the runtime was disconnected.
            return;
        }
        let is_engine = runtime == "docker";
        match found {
            Ok(found) => {
                if is_engine {
                    self.engine_down_since = None;
                    self.spec.send_if_modified(|spec| spec.runtimes.insert(runtime.to_owned()));
                }
                self.reconcile(converge::Event::Listed { runtime, since, found }).await;
            }
            Err(error) => {
                // A hanging engine keeps its event stream open, so `runtime_monitor` misses it.
                if is_engine && self.spec.borrow().runtimes.contains(runtime) {
                    self.engine_down_since.get_or_insert_with(Instant::now);
                }
                let message = error.to_string();
                self.reconcile(converge::Event::Down { runtime, message }).await;
            }
        }
        if again {
            self.list(runtime);
        }
    }

    /// The tasks of an allocation, or only one of them, as sessions see them.
    pub(super) fn views(&self, alloc: AllocId, task: Option<&TaskName>) -> Vec<TaskView> {
        let Some(known) = self.converge.allocs().get(&alloc) else { return Vec::new() };
        let assignment = &known.assignment;
        let spec = |name: &TaskName| assignment.spec.tasks.iter().find(|spec| spec.name == *name);
        let named = known.tasks.iter().filter(|(name, _)| task.is_none_or(|task| task == *name));
        let views = named.map(|(name, task)| {
            let logs = spec(name).map(|spec| spec.options.logs).unwrap_or_default();
            let about = LogMeta {
                project: assignment.spec.project.to_string(),
                job: assignment.spec.name.to_string(),
                index: assignment.index,
                version: assignment.version,
                keep: logs.keep.unwrap_or(self.config.logs_keep),
                size: logs.size.unwrap_or(self.config.logs_size),
            };
            TaskView {
                key: TaskKey { alloc, task: name.clone() },
                runtime: self.runtimes.get(task.runtime()).cloned(),
                handle: task.handle().map(str::to_owned),
                running: task.running(),
                ran: task.started_at().is_some(),
                has_ended: known.outcome.is_some() || known.gone,
                log_meta: about,
                ports: spec(name).map(|spec| published_ports(assignment, spec)).unwrap_or_default(),
                bind_address: self.config.bind_address,
            }
        });
        views.collect()
    }

    /// The tasks to measure: those that run, or have had a kill for memory.
    pub(super) fn targets(&mut self) -> Vec<MeasureTarget> {
        let mut targets = Vec::new();
        for (alloc, known) in self.converge.allocs() {
            let assignment = &known.assignment;
            for (name, task) in
                known.tasks.iter().filter(|(_, task)| task.running() || task.oom_kills() > 0)
            {
                let Some(spec) = assignment.spec.tasks.iter().find(|spec| spec.name == *name)
                else {
                    continue;
                };
                let key = TaskKey { alloc: *alloc, task: name.clone() };
                let runtime = self.runtimes.get(task.runtime()).zip(task.handle());
                let groups = runtime.map(|(runtime, handle)| runtime.groups(&key, handle));
                let ports = published_ports(assignment, spec);
                let metrics = spec.options.metrics.clone().and_then(|source| {
                    let port = ports.iter().find(|port| port.name == source.port)?;
                    if let Some(address) = port.cluster_address {
                        return Some((source, SocketAddr::from((address, port.inside))));
                    }
                    let ip = reachable(port.address_on(self.config.bind_address));
                    Some((source, SocketAddr::new(ip, port.host)))
                });
                let disk = self.disk_usage.get(task.runtime());
                let host_names = self
                    .host_names
                    .entry(*alloc)
                    .or_insert_with(|| HostNames::new(&assignment.spec));
                targets.push(MeasureTarget {
                    disk_used: disk.and_then(|disk| disk.used.get(&key).copied()),
                    key,
                    job: assignment.spec.id(),
                    index: assignment.index,
                    is_canary: assignment.is_canary,
                    is_step: assignment.grant.attempt.is_some(),
                    is_second: false,
                    runtime: spec.runtime.clone(),
                    groups: groups.unwrap_or_default(),
                    started_at: task.started_at(),
                    restarts: task.restarts(),
                    is_running: task.running(),
                    oom_kills: task.oom_kills(),
                    metrics,
                    host_names: host_names.clone(),
                });
            }
        }
        targets
    }

    pub(super) fn sample(&mut self) {
        let mut running: BTreeMap<&'static str, Vec<(TaskKey, String)>> = BTreeMap::new();
        for (alloc, known) in self.converge.allocs() {
            for (name, task) in known.tasks.iter().filter(|(_, task)| task.running()) {
                let Some(handle) = task.handle() else { continue };
                let key = TaskKey { alloc: *alloc, task: name.clone() };
                running.entry(task.runtime()).or_default().push((key, handle.to_owned()));
            }
        }
        self.sampling = true;
        let runtimes = self.runtimes.clone();
        self.spawn(async move {
            let mut samples = Vec::new();
            for (word, tasks) in running {
                let Some(runtime) = runtimes.get(word) else { continue };
                match runtime.usage(&tasks).await {
                    Ok(found) => samples.extend(found),
                    Err(error) => tracing::debug!(%error, "can't measure the usage of tasks"),
                }
            }
            Some(Event::Sampled(Instant::now(), samples))
        });
    }

    /// Measures the disk usage of all tasks for their series, if that is due.
    pub(super) fn refresh_disk_usage(&mut self) {
        let tasks = self.converge.allocs().values().flat_map(|alloc| alloc.tasks.values());
        let mut due: BTreeSet<_> =
            tasks.filter(|task| task.running()).map(|task| task.runtime()).collect();
        due.retain(|word| self.disk_usage.get(word).is_none_or(|last| last.next <= Instant::now()));
        self.measure_disk(due);
    }

    pub(super) fn measure_limited_disks(&mut self) {
        let limited: BTreeSet<_> = self
            .converge
            .allocs()
            .values()
            .flat_map(|alloc| &alloc.assignment.spec.tasks)
            .filter(|task| task.resources.disk.is_some())
            .map(|task| task.runtime.as_str())
            .collect();
        self.measure_disk(limited);
    }

    fn measure_disk(&mut self, runtimes: BTreeSet<&'static str>) {
        let owner = self.owner.borrow().clone();
        let Some(owner) = owner else { return };
        for word in runtimes {
            let Some(runtime) = self.runtimes.get(word).cloned() else { continue };
            // The runtime may have to walk through all files.
            if !self.measuring.insert(word) {
                continue;
            }
            let owner = owner.clone();
            let began = self.time.now();
            let sandboxes = self.sandboxes.clone();
            let offload = self.offload;
            self.spawn(async move {
                let mut used = runtime.disk_used(&owner).await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "can't measure disk usage");
                    BTreeMap::new()
                });
                if let Some(sandboxes) = sandboxes {
                    let add = move || {
                        used.iter_mut().for_each(|(key, used)| *used += sandboxes.disk_used(key));
                        used
                    };
                    used = offload.run(add).await.unwrap_or_default();
                }
                Some(Event::DiskUsed { runtime: word, began, used })
            });
        }
    }

    /// Stops tasks that exceed their disk limit, by a measurement that started at `began`.
    pub(super) async fn enforce_disk_limits(
        &mut self,
        began: Timestamp,
        used: &BTreeMap<TaskKey, u64>,
    ) {
        for (key, used) in used {
            let Some(alloc) = self.converge.allocs().get(&key.alloc) else { continue };
            let task = alloc.tasks.get(&key.task);
            // The measurement may be that of an earlier run.
            if task
                .and_then(|task| task.started_at())
                .is_none_or(|at| at >= began && at <= self.time.now())
            {
                continue;
            }
            let spec = alloc.assignment.spec.tasks.iter().find(|task| task.name == key.task);
            if let Some(limit) = spec.and_then(|task| task.resources.disk)
                && *used > limit
            {
                let key = key.clone();
                let used = *used;
                self.reconcile(converge::Event::OverDisk { key, used, limit }).await;
            }
        }
    }
}

/// The disk usage of a runtime's tasks.
#[derive(Debug)]
pub(super) struct DiskUsage {
    used: BTreeMap<TaskKey, u64>,
    /// When it is measured again, unless a task has a limit.
    next: Instant,
}

impl DiskUsage {
    /// Walking through files gets 0.2 % of the time, at intervals from a minute to six hours.
    pub(super) fn new(used: BTreeMap<TaskKey, u64>, took_ms: u64) -> Self {
        let pause = Duration::from_secs((took_ms / 2).clamp(60, 6 * 3600));
        Self { used, next: Instant::now() + pause }
    }
}

/// The address at which a listener on this address can be reached.
fn reachable(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    }
}
