//! Reports the host paths and anonymous volumes in which a task has data, so that the servers keep
//! its replica or its next run on this node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use super::hooks::{RunningTask, TaskHook};
use super::{Event, EventLoop};
use crate::agent::converge::{self, Alloc};
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::{Runtime, RuntimeError};
use crate::agent::volumes::data::{AnonymousDirectory, is_local, is_written};
use crate::agent::volumes::store::blocking;
use crate::model::jobs::job::{JobKind, TaskSpec};
use crate::model::volumes::data::DataMount;

/// A database writes its first files at once, so the interval grows with the age of a task.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
const LAST_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct DataWatch;

impl TaskHook for DataWatch {
    fn name(&self) -> &'static str {
        "data"
    }

    fn applies_to(&self, alloc: &Alloc, spec: &TaskSpec) -> bool {
        let job = &alloc.assignment.spec;
        // Marathon's apps and Mesos' tasks have their own rules of placement.
        job.kind != JobKind::Framework
            && (spec.legacy_environment.is_none() || spec.is_compose())
            && alloc.assignment.grant.mesos_task.is_none()
            && (spec.has_host_data() || may_have_anonymous(alloc, spec))
    }

    fn start(&self, agent: &EventLoop, task: RunningTask<'_>) -> Option<BoxFuture<'static, ()>> {
        agent.sandboxes.as_ref()?;
        let events = agent.events.clone();
        let RunningTask { key, alloc, spec, runtime, handle, .. } = task;
        let search = DataSearch::new(alloc, spec);
        Some(Box::pin(async move {
            let places = loop {
                match search.places(&*runtime, &handle).await {
                    Ok(places) => break places,
                    Err(_) => tokio::time::sleep(FIRST_INTERVAL).await,
                }
            };
            let mut reported = None;
            let mut interval = FIRST_INTERVAL;
            loop {
                let found = places.with_data().await;
                if reported.replace(found.clone()).is_none_or(|before| before != found) {
                    let event = converge::Event::DataFound { key: key.clone(), found };
                    let _ = events.send(Event::Reconcile(event)).await;
                }
                if places.volumes.is_empty() {
                    return;
                }
                tokio::time::sleep(interval).await;
                interval = LAST_INTERVAL.min(interval * 2);
            }
        }))
    }
}

impl EventLoop {
    /// The search that has to follow the end of a task, which may write its first file when it stops.
    pub(super) fn data_search(&self, key: &TaskKey) -> Option<DataSearch> {
        self.sandboxes.as_ref()?;
        let alloc = self.converge.allocs().get(&key.alloc).filter(|it| it.outcome.is_none())?;
        let spec = alloc.assignment.spec.tasks.iter().find(|spec| spec.name == key.task)?;
        DataWatch.applies_to(alloc, spec).then(|| DataSearch::new(alloc, spec))
    }
}

pub(super) struct DataSearch {
    spec: TaskSpec,
    has_anonymous: bool,
}

/// The mounts of a task that can have data on this node.
struct DataPlaces {
    paths: Vec<String>,
    volumes: Arc<[AnonymousDirectory]>,
}

impl DataSearch {
    fn new(alloc: &Alloc, spec: &TaskSpec) -> Self {
        Self { spec: spec.clone(), has_anonymous: may_have_anonymous(alloc, spec) }
    }

    /// The mounts in which a task that still exists has data.
    pub(super) async fn run(
        &self,
        runtime: &dyn Runtime,
        handle: &str,
    ) -> Result<Vec<DataMount>, RuntimeError> {
        Ok(self.places(runtime, handle).await?.with_data().await)
    }

    async fn places(
        &self,
        runtime: &dyn Runtime,
        handle: &str,
    ) -> Result<DataPlaces, RuntimeError> {
        let mut volumes = Vec::new();
        if self.has_anonymous {
            volumes = runtime.anonymous_directories(handle, &self.spec).await?;
            volumes.retain(|volume| self.spec.keeps_anonymous(&volume.target));
        }
        let paths = Vec::from_iter(self.spec.host_data_paths().map(str::to_owned));
        let local = move || Ok(paths.into_iter().filter(|it| is_local(Path::new(it))).collect());
        Ok(DataPlaces { paths: blocking(local).await?, volumes: volumes.into() })
    }
}

impl DataPlaces {
    async fn with_data(&self) -> Vec<DataMount> {
        let written = written(self.volumes.clone()).await;
        self.paths.iter().cloned().map(DataMount::HostPath).chain(written).collect()
    }
}

fn may_have_anonymous(alloc: &Alloc, spec: &TaskSpec) -> bool {
    let image = alloc.tasks.get(&spec.name).and_then(|task| task.image_volumes());
    alloc.assignment.spec.is_long_running()
        && spec.image().is_some()
        && (image.is_none_or(|all| spec.may_keep_anonymous(all))
            || !alloc.assignment.expected.anonymous.is_empty())
}

/// Those that were written to, or that the agent can't read.
async fn written(volumes: Arc<[AnonymousDirectory]>) -> Vec<DataMount> {
    let search = move || {
        let found =
            volumes.iter().filter(|it| is_written(&it.path, &it.mount_points).unwrap_or(true));
        Ok(found.map(|volume| DataMount::Anonymous(volume.target.clone())).collect())
    };
    blocking(search).await.unwrap_or_default()
}
