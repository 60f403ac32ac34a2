//! Converts measurements to the load on a service.

use std::collections::BTreeMap;

use super::rule::{ServiceLoad, WARM_UP_MS};
use crate::model::autoscale::ScalingSignal;
use crate::model::name::{AllocId, JobId};
use crate::model::proxy::ServiceTraffic;
use crate::model::time::Timestamp;
use crate::model::topic::TopicRight;
use crate::state::{Job, State};

/// With fewer responses in a report, a single one would decide the latency.
const RESPONSES_MIN: u64 = 10;

/// The measurements for all autoscaled services. What is not measured is absent.
#[derive(Debug, Default)]
pub struct ScalingInputs {
    /// The cluster time.
    pub now: Timestamp,
    /// Cores and bytes.
    pub usage: BTreeMap<AllocId, (f64, u64)>,
    /// An entry for each proxy and port.
    pub traffic: BTreeMap<JobId, Vec<ServiceTraffic>>,
    pub queries: BTreeMap<JobId, f64>,
    /// The replicas that a forecast calls for.
    pub predicted: BTreeMap<JobId, u32>,
}

impl ScalingInputs {
    /// The load by one signal; none without measurements.
    pub(super) fn load(
        &self,
        state: &State,
        (id, job): (&JobId, &Job),
        signal: ScalingSignal,
        target: f64,
    ) -> Option<ServiceLoad> {
        let whole = |total: f64| {
            let load = ServiceLoad { total: total / target, measured: job.replicas(), missing: 0 };
            total.is_finite().then_some(load)
        };
        let latency = match signal {
            ScalingSignal::Backlog => return whole(backlog(state, id, job)? as f64),
            ScalingSignal::Query => return whole(*self.queries.get(id)?),
            ScalingSignal::Requests => {
                return whole(self.traffic.get(id)?.iter().map(|one| one.rate).sum());
            }
            _ if job.replicas() == 0 => return whole(0.0),
            ScalingSignal::Latency => Some(latency(self.traffic.get(id)?)?),
            ScalingSignal::Cpu | ScalingSignal::Memory => None,
        };
        let mut replicas: BTreeMap<u32, Option<f64>> = BTreeMap::new();
        for alloc in state
            .live_of(id)
            .filter(|alloc| alloc.index < job.replicas() && state.serves(job, alloc))
        {
            let used = self.usage.get(&alloc.id).map(|(cores, bytes)| match signal {
                ScalingSignal::Cpu => 100_000.0 * cores / alloc.reserved.cpu_milli as f64,
                _ => 100.0 * *bytes as f64 / alloc.reserved.memory as f64,
            });
            let is_warm = self.now.since(alloc.ready_since).0 >= WARM_UP_MS;
            let value = latency.or(used).filter(|value| is_warm && value.is_finite());
            // Two versions of a replica share its work, but each has its own memory.
            let join = |a: f64, b: f64| if signal == ScalingSignal::Cpu { a + b } else { a.max(b) };
            let known = replicas.entry(alloc.index).or_default();
            *known = [*known, value].into_iter().flatten().reduce(join);
        }
        let measured = replicas.values().flatten().count() as u32;
        let total = replicas.values().flatten().sum::<f64>() / target;
        (measured > 0).then_some(ServiceLoad {
            total,
            measured,
            missing: replicas.len() as u32 - measured,
        })
    }
}

/// The messages that a service has to process; none without the topic or its grant.
fn backlog(state: &State, id: &JobId, job: &Job) -> Option<u64> {
    let source = job.spec().autoscale.as_ref()?.backlog.as_ref()?;
    let topic = source.topic.id(&id.project);
    let topic = state.topics().authorize(&id.project, &topic, TopicRight::Subscribe).ok()?;
    let own = topic.subscriptions().filter(|one| one.id.project == id.project);
    let own = own.filter(|one| match source.subscription.as_deref() {
        Some(name) => name == &*one.id.name,
        // Not those of triggers.
        None => !one.id.name.contains('.'),
    });
    let largest = own.map(|one| one.backlog().saturating_sub(one.delayed())).max();
    // It takes a replica to create the subscription.
    Some(largest.unwrap_or(topic.count().min(1)))
}

/// The 95th percentile in seconds; 0 with little traffic, none if requests pile up unanswered.
fn latency(traffic: &[ServiceTraffic]) -> Option<f64> {
    let mut buckets: BTreeMap<u64, u64> = BTreeMap::new();
    for (bound, count) in traffic.iter().flat_map(|one| &one.latencies) {
        *buckets.entry(*bound).or_default() += u64::from(*count);
    }
    let all = buckets.values().copied().max().unwrap_or(0);
    if all < RESPONSES_MIN {
        let active: u64 = traffic.iter().map(|one| u64::from(one.active)).sum();
        return (active < RESPONSES_MIN).then_some(0.0);
    }
    let (rank, mut low, mut below) = (0.95 * all as f64, 0.0, 0.0);
    for (bound, count) in buckets {
        let (high, count) = (bound as f64 / 1000.0, count as f64);
        if count >= rank {
            return Some(low + (high - low) * (rank - below) / (count - below));
        }
        (low, below) = (high, count);
    }
    None
}
