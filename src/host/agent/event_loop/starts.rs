//! Starts of tasks, and images and files that are fetched ahead of them.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Event, EventLoop, runtime_unavailable};
use crate::agent::converge;
use crate::agent::event_loop::start::TaskStart;
use crate::agent::images::{self, ImagePrefetch};
use crate::agent::link::ToLink;
use crate::agent::networks::service_dns;
use crate::agent::sandbox::FetchContext;
use crate::agent::tasks::launch_spec::{LaunchSpec, TaskKey};
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::check;
use crate::agent::volumes::handovers::HandoverStore;
use crate::agent::volumes::writer_probe::check_foreign_writers;
use crate::model::images::image::{ImageLookup, ImageQuery};
use crate::model::jobs::allocation::Assignment;
use crate::model::name::{AllocId, JobId};
use crate::rpc::v1::ImagesFetched;

/// For this long, an image that was prefetched for a replacement is not pulled again at its start.
const PREFETCH_TTL: Duration = Duration::from_secs(600);

impl EventLoop {
    pub(super) fn start(
        &mut self,
        key: TaskKey,
        assignment: &Assignment,
        mut reuse: Option<String>,
    ) {
        let owner = self.owner.borrow().clone();
        let address = &self.config.address;
        let bind = self.config.bind_address;
        let mut order =
            owner.and_then(|owner| LaunchSpec::new(assignment, &key.task, &owner, address, bind));
        if let Some(order) = &mut order {
            order.resolver = service_dns::resolver(self.dns.as_ref(), order);
            let known = self.converge.allocs().get(&key.alloc);
            order.expect_mounted_volumes(assignment, |name| {
                let task = known.and_then(|alloc| alloc.tasks.get(name));
                task.is_some_and(|task| task.started_at().is_some())
            });
            if order.spec.expects_mesos() {
                let alloc = self.converge.allocs().get(&key.alloc);
                let task = alloc.and_then(|alloc| alloc.tasks.get(&key.task));
                order.set_mesos_task_id(assignment, task.map_or(0, |task| task.restarts()));
                // An existing container has the ID of its first start.
                reuse = None;
            }
        }
        let call = CancellationToken::new();
        self.start_cancels.insert(key.clone(), call.clone());
        let step = self.step(&key);
        let runtime = order
            .as_ref()
            .and_then(|order| self.runtimes.get(order.spec.runtime.as_str()))
            .cloned();
        let starts = self.starts.clone();
        let events = self.events.clone();
        let fetched = self.fetched.get(&(assignment.spec.id(), assignment.version));
        let is_prefetched = fetched.is_some_and(|at| at.elapsed() < PREFETCH_TTL);
        let has_directories = |order: &LaunchSpec| {
            let spec = &order.spec;
            spec.needs_sandbox() || spec.expects_mesos() || !spec.options.scratch.is_empty()
        };
        let sandboxes =
            if order.as_ref().is_some_and(has_directories) { self.sandboxes.clone() } else { None };
        let version = assignment.version;
        let fetched = is_prefetched
            && reuse.is_none()
            && order.as_ref().is_some_and(|order| order.spec.options.secrets.registry.is_none());
        let takes = |order: &LaunchSpec| !order.spec.options.secrets.is_empty();
        let secrets = order.as_ref().is_some_and(takes).then(|| self.secrets.clone());
        let job = assignment.spec.clone();
        let blobs = self.blobs.clone();
        let handovers = HandoverStore::new(&self.config.data_dir, self.offload);
        self.spawn(async move {
            let began = Instant::now();
            let checked = match (&order, &runtime) {
                (Some(order), Some(runtime)) => match check::check_early(&**runtime, order).await {
                    Ok(()) => check_foreign_writers(&**runtime, order, &job).await,
                    Err(error) => Err(error),
                },
                // Without an order or a runtime, the start fails below.
                _ => Ok(()),
            };
            if let Err(error) = checked {
                return Some(Event::Reconcile(converge::Event::Started {
                    key,
                    result: Err(error),
                }));
            }
            let order = match (order, step) {
                (Some(order), Some(step)) => match step.begin(order, &call).await {
                    Ok((order, Some(text))) => {
                        tracing::warn!(task = %key, "{text}");
                        let warning = converge::Event::Warning { key: key.clone(), text };
                        let _ = events.send(Event::Reconcile(warning)).await;
                        Ok(order)
                    }
                    begun => begun.map(|(order, _)| order),
                },
                (order, _) => order.ok_or_else(runtime_unavailable),
            };
            let order = match (order, secrets) {
                (Ok(order), Some(secrets)) => {
                    let given = call.run_until_cancelled(secrets.inject(order)).await;
                    given.unwrap_or(Err(RuntimeError::Cancelled))
                }
                (order, _) => order,
            };
            let order = match (order, sandboxes) {
                (Ok(mut order), Some(sandboxes)) => {
                    let progress = |text| {
                        let event = converge::Event::Fetching { key: key.clone(), text };
                        // It only changes what users see.
                        let _ = events.try_send(Event::Reconcile(event));
                    };
                    let job = order.job.clone();
                    let credentials = std::mem::take(&mut order.secrets.fetch);
                    let request = FetchContext {
                        job: &job,
                        version,
                        alloc: Some(key.alloc),
                        is_prefetched,
                        credentials: &credentials,
                        progress: &progress,
                    };
                    let prepared = call
                        .run_until_cancelled(sandboxes.prepare(order, request, reuse.is_some()))
                        .await;
                    progress(String::new());
                    prepared.unwrap_or(Err(RuntimeError::Cancelled))
                }
                (order, _) => order,
            };
            let result = match (order, runtime) {
                (Err(error), _) => Err(error),
                (Ok(order), Some(runtime)) => {
                    let start = TaskStart {
                        runtime,
                        order,
                        starts,
                        cancel: call,
                        events: events.clone(),
                        fetched,
                        blobs,
                        handovers,
                    };
                    start.run(reuse.as_deref()).await
                }
                _ => Err(runtime_unavailable()),
            };
            if result.is_ok() {
                let took = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
                let _ = events.send(Event::StartDuration(took)).await;
            }
            Some(Event::Reconcile(converge::Event::Started { key, result }))
        });
    }

    /// Resolves an image name. Credentials in a secret are those of `alloc`.
    pub(super) fn look_up_image(
        &self,
        alloc: AllocId,
        mut query: Box<ImageQuery>,
        mut reply: oneshot::Sender<Result<ImageLookup, RuntimeError>>,
    ) {
        let runtime = self.runtimes.get("docker").cloned();
        let secrets = self.secrets.clone();
        let lookup = async move {
            if query.options.is_some() {
                secrets.add_credentials(alloc, &mut query.task).await?;
            }
            images::lookup(&*runtime.ok_or_else(runtime_unavailable)?, &query).await
        };
        self.spawn(async move {
            tokio::select! {
                found = lookup => drop(reply.send(found)),
                () = reply.closed() => {}
            }
            None
        });
    }

    pub(super) fn fetch(&mut self, mut fetch: ImagePrefetch) {
        // The leader asks again while it has no answer.
        if !self.fetching.insert((fetch.job.clone(), fetch.version)) {
            return;
        }
        let runtime = self.runtimes.get("docker").cloned();
        let mut allocs = self.converge.allocs().iter().filter(|(_, alloc)| alloc.outcome.is_none());
        let running = allocs.find(|(_, alloc)| alloc.assignment.spec.id() == fetch.job);
        let secrets = running.map(|(id, _)| (self.secrets.clone(), *id));
        let sandboxes = self.sandboxes.clone();
        let blobs = self.blobs.clone();
        self.spawn(async move {
            let job = fetch.job.clone();
            let version = fetch.version;
            let all = async {
                for task in &mut fetch.spec.tasks {
                    let Some(sandboxes) = &sandboxes else { break };
                    let has_secrets = !task.options.secrets.fetch.is_empty();
                    let credentials = &match &secrets {
                        Some((secrets, alloc)) if has_secrets => {
                            secrets.fetch_credentials(*alloc, task).await
                        }
                        _ => BTreeMap::new(),
                    };
                    let request = FetchContext {
                        job: &job,
                        version,
                        alloc: None,
                        is_prefetched: false,
                        credentials,
                        progress: &drop,
                    };
                    sandboxes.prefetch(task, request).await?;
                }
                match runtime {
                    Some(runtime) => fetch.run(&*runtime, &blobs).await,
                    None if fetch.spec.tasks.iter().all(|task| task.image().is_none()) => Ok(()),
                    None => Err(runtime_unavailable()),
                }
            };
            let images = all.await;
            Some(Event::Fetched { job, version, images })
        });
    }

    /// Removes the directories of allocations that are gone, in the background.
    #[expect(clippy::disallowed_methods, reason = "only a real host has sandboxes")]
    pub(super) fn remove_sandboxes(&self) -> Option<JoinHandle<()>> {
        let sandboxes = self.sandboxes.clone()?;
        let mut gone = sandboxes.allocs();
        gone.retain(|alloc| !self.converge.allocs().contains_key(alloc));
        let is_needed = !gone.is_empty();
        let remove = move || gone.into_iter().for_each(|alloc| sandboxes.remove(alloc));
        is_needed.then(|| tokio::task::spawn_blocking(remove))
    }

    pub(super) async fn on_fetched(
        &mut self,
        job: JobId,
        version: u64,
        images: Result<(), RuntimeError>,
    ) {
        self.fetching.remove(&(job.clone(), version));
        let error = match images {
            Ok(()) => {
                tracing::info!(%job, version, "its images are here");
                self.fetched.retain(|_, at| at.elapsed() < PREFETCH_TTL);
                self.fetched.insert((job.clone(), version), Instant::now());
                String::new()
            }
            Err(error) => {
                tracing::warn!(%job, version, %error, "can't fetch its images");
                error.to_string()
            }
        };
        let answer = ImagesFetched { job: job.to_string(), version, error };
        let _ = self.to_link.send(ToLink::Fetched(answer)).await;
    }
}
