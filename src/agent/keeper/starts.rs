//! Starts of tasks, and images that are fetched ahead of them.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Event, Keeper, gone};
use crate::agent::images::{self, Fetch};
use crate::agent::link::ToLink;
use crate::agent::order::{TaskKey, TaskOrder};
use crate::agent::runtime::RuntimeError;
use crate::agent::start::Start;
use crate::agent::{converge, names};
use crate::model::allocation::Assignment;
use crate::model::image::{ImageLookup, ImageQuery};
use crate::model::name::{AllocId, JobId};
use crate::rpc::v1::ImagesFetched;

/// So long an image that was fetched for a successor is not pulled again for its start.
const FETCHED_LASTS: Duration = Duration::from_secs(600);

impl Keeper {
    pub(super) fn start(&mut self, key: TaskKey, assignment: &Assignment, reuse: Option<String>) {
        let owner = self.owner.borrow().clone();
        let (address, bind) = (&self.config.address, self.config.bind_address);
        let mut order =
            owner.and_then(|owner| TaskOrder::new(assignment, &key.task, &owner, address, bind));
        if let Some(order) = &mut order {
            order.resolver = names::resolver(self.dns.as_ref(), order);
        }
        let call = CancellationToken::new();
        self.calls.insert(key.clone(), call.clone());
        let step = self.step(&key);
        let runtime =
            order.as_ref().and_then(|order| self.runtimes.get(order.spec.runtime.word())).cloned();
        let (starts, events) = (self.starts.clone(), self.events.clone());
        let fetched = self.fetched.get(&(assignment.spec.id(), assignment.version));
        let fetched = fetched.is_some_and(|at| at.elapsed() < FETCHED_LASTS)
            && reuse.is_none()
            && order.as_ref().is_some_and(|order| order.spec.options.secrets.registry.is_none());
        let takes = |order: &TaskOrder| !order.spec.options.secrets.is_empty();
        let secrets = self.secrets.clone().filter(|_| order.as_ref().is_some_and(takes));
        self.spawn(async move {
            let began = Instant::now();
            let order = match (order, step) {
                (Some(order), Some(step)) => match step.begin(order, &call).await {
                    Ok((order, Some(text))) => {
                        tracing::warn!(task = %key, "{text}");
                        let warning = converge::Event::Warning { key: key.clone(), text };
                        let _ = events.send(Event::Work(warning)).await;
                        Ok(order)
                    }
                    begun => begun.map(|(order, _)| order),
                },
                (order, _) => order.ok_or_else(gone),
            };
            let order = match (order, secrets) {
                (Ok(order), Some(secrets)) => {
                    let given = call.run_until_cancelled(secrets.begin(order)).await;
                    given.unwrap_or(Err(RuntimeError::Cancelled))
                }
                (order, _) => order,
            };
            let result = match (order, runtime) {
                (Err(error), _) => Err(error),
                (Ok(order), Some(runtime)) => {
                    let start =
                        Start { runtime, order, starts, call, events: events.clone(), fetched };
                    start.carry_out(reuse.as_deref()).await
                }
                _ => Err(gone()),
            };
            if result.is_ok() {
                let took = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
                let _ = events.send(Event::StartTook(took)).await;
            }
            Some(Event::Work(converge::Event::Started { key, result }))
        });
    }

    /// Answers what an image name stands for. Credentials in a secret are those of `alloc`.
    pub(super) fn look_up_image(
        &self,
        alloc: AllocId,
        mut query: Box<ImageQuery>,
        mut reply: oneshot::Sender<Result<ImageLookup, RuntimeError>>,
    ) {
        let (runtime, secrets) = (self.runtimes.get("docker").cloned(), self.secrets.clone());
        let lookup = async move {
            if let Some(secrets) = secrets.filter(|_| query.options.is_some()) {
                secrets.add_credentials(alloc, &mut query.task).await?;
            }
            images::lookup(&*runtime.ok_or_else(gone)?, &query).await
        };
        self.spawn(async move {
            tokio::select! {
                found = lookup => drop(reply.send(found)),
                () = reply.closed() => {}
            }
            None
        });
    }

    pub(super) fn fetch(&mut self, fetch: Fetch) {
        // The leader asks again while it has no answer.
        if !self.fetching.insert((fetch.job.clone(), fetch.version)) {
            return;
        }
        let runtime = self.runtimes.get("docker").cloned();
        self.spawn(async move {
            let images = match runtime {
                Some(runtime) => fetch.carry_out(&*runtime).await,
                None => Err(gone()),
            };
            Some(Event::Fetched { job: fetch.job, version: fetch.version, images })
        });
    }

    pub(super) async fn fetched(
        &mut self,
        job: JobId,
        version: u64,
        images: Result<(), RuntimeError>,
    ) {
        self.fetching.remove(&(job.clone(), version));
        let error = match images {
            Ok(()) => {
                tracing::info!(%job, version, "its images are here");
                self.fetched.retain(|_, at| at.elapsed() < FETCHED_LASTS);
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
