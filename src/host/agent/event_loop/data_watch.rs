//! Reports the host paths and anonymous volumes in which a task has data, so that the servers keep
//! its replica or its next run on this node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use super::hooks::{RunningTask, TaskHook};
use super::{Event, EventLoop};
use crate::agent::converge::{self, Alloc};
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
        !matches!(job.kind, JobKind::System | JobKind::Framework)
            && (spec.legacy_environment.is_none() || spec.is_compose())
            && alloc.assignment.grant.mesos_task.is_none()
            && (spec.has_host_data() || may_have_anonymous(alloc, spec))
    }

    fn start(&self, agent: &EventLoop, task: RunningTask<'_>) -> Option<BoxFuture<'static, ()>> {
        agent.sandboxes.as_ref()?;
        let events = agent.events.clone();
        let RunningTask { key, alloc, spec, runtime, handle, .. } = task;
        let has_anonymous = may_have_anonymous(alloc, spec);
        let paths = Vec::from_iter(spec.host_data_paths().map(str::to_owned));
        let spec = spec.clone();
        Some(Box::pin(async move {
            let local =
                move || Ok(paths.into_iter().filter(|it| is_local(Path::new(it))).collect());
            let local: Vec<_> = blocking(local).await.unwrap_or_default();
            let mut volumes = loop {
                if !has_anonymous {
                    break Vec::new();
                }
                match runtime.anonymous_directories(&handle, &spec).await {
                    Ok(found) => break found,
                    Err(_) => tokio::time::sleep(FIRST_INTERVAL).await,
                }
            };
            volumes.retain(|volume| spec.keeps_anonymous(&volume.target));
            let volumes = Arc::<[AnonymousDirectory]>::from(volumes);
            let mut reported = None;
            let mut interval = FIRST_INTERVAL;
            loop {
                let of_host = local.iter().cloned().map(DataMount::HostPath);
                let found = Vec::from_iter(of_host.chain(written(volumes.clone()).await));
                if reported.replace(found.clone()).is_none_or(|before| before != found) {
                    let event = converge::Event::DataFound { key: key.clone(), found };
                    let _ = events.send(Event::Reconcile(event)).await;
                }
                if volumes.is_empty() {
                    return;
                }
                tokio::time::sleep(interval).await;
                interval = LAST_INTERVAL.min(interval * 2);
            }
        }))
    }
}

fn may_have_anonymous(alloc: &Alloc, spec: &TaskSpec) -> bool {
    let image = alloc.tasks.get(&spec.name).and_then(|task| task.image_volumes());
    matches!(alloc.assignment.spec.kind, JobKind::Service { .. })
        && spec.image().is_some()
        && image.is_none_or(|all| spec.may_keep_anonymous(all))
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
