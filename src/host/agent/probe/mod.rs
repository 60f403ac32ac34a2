//! Health checks: probes a task periodically, and reports when the result changes. Each check is in
//! flight once at a time; a slow one delays its next run, so they never pile up. Several checks of
//! a kind have one result: all must pass.
//!
//! Never decides what follows from a result; that is `converge`. Start at [`watch`]; `schedule`
//! counts results, `verdict` combines them, `execute` runs one check.
//!
//! May use `tasks` and `converge`.

mod execute;
mod http;
mod image;
mod routes;
mod schedule;
mod suspension;
mod verdict;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;

use self::execute::ProbeError;
pub(super) use self::image::watch_image;
pub(super) use self::routes::watch_routes;
use self::schedule::ProbeSchedule;
pub(super) use self::suspension::Suspension;
use self::verdict::CombinedVerdict;
use super::converge::{self, CheckKind};
use super::event::Event;
use super::tasks::host_names::HostNames;
use super::tasks::launch_spec::TaskKey;
use super::tasks::runtime::Runtime;
use crate::model::jobs::job::{HealthCheck, JobSpec, TaskSpec};
use crate::model::name::PortName;
use crate::model::time::Millis;

/// The task to check.
#[derive(Debug)]
pub(super) struct ProbeTarget {
    pub(super) key: TaskKey,
    /// The run of the task; results of an earlier one are ignored.
    pub(super) run: u64,
    pub(super) kind: CheckKind,
    pub(super) handle: String,
    pub(super) host_names: Arc<HostNames>,
    /// Its host ports, by name.
    pub(super) ports: BTreeMap<PortName, u16>,
    /// The addresses of those that are not published on `bind_address`.
    pub(super) addresses: BTreeMap<PortName, IpAddr>,
    /// The address on which the others are published.
    pub(super) bind_address: IpAddr,
    /// The address on which an adopted task may listen itself, if it uses the host's network.
    pub(super) own_address: Option<IpAddr>,
    pub(super) runtime: Option<Arc<dyn Runtime>>,
    /// How long it has already been running.
    pub(super) running_for: Millis,
}

/// The addresses of a job's ports that are not published on the agent's own address.
pub(super) fn addresses(spec: &JobSpec) -> BTreeMap<PortName, IpAddr> {
    let addresses = spec.tasks.iter().flat_map(|task| &task.options.addresses);
    addresses.map(|(name, address)| (name.clone(), *address)).collect()
}

/// The checks of a kind that a task has.
pub(super) fn checks(task: &TaskSpec, kind: CheckKind) -> Vec<HealthCheck> {
    let (first, further) = match kind {
        CheckKind::Liveness => (&task.healthcheck, &task.options.healthchecks),
        CheckKind::Readiness => (&task.readiness, &task.options.readiness),
    };
    let all = first.iter().chain(further).cloned();
    if kind == CheckKind::Liveness && task.is_compose() {
        return all.map(HealthCheck::as_in_compose).collect();
    }
    all.collect()
}

/// Runs the checks until it is dropped, and reports their common result.
pub(super) async fn watch(
    target: ProbeTarget,
    checks: Vec<HealthCheck>,
    events: mpsc::Sender<Event>,
) {
    let mut verdict = CombinedVerdict::new(checks.len());
    let (findings, mut found) = mpsc::channel(checks.len().max(1));
    let watches = checks.into_iter().enumerate();
    let watches = watches.map(|(place, check)| probe_loop(&target, place, check, findings.clone()));
    let mut running: FuturesUnordered<_> = watches.collect();
    drop(findings);
    loop {
        let (place, finding) = tokio::select! {
            Some(finding) = found.recv() => finding,
            // They never end by themselves.
            Some(()) = running.next() => return,
            else => return,
        };
        if let Some(finding) = verdict.update(place, finding) {
            let key = target.key.clone();
            let run = target.run;
            let kind = target.kind;
            let event = converge::Event::Checked { key, run, kind, finding };
            if events.send(Event::Reconcile(event)).await.is_err() {
                return;
            }
        }
    }
}

/// Runs one check repeatedly. The interval starts at the end of a check.
async fn probe_loop(
    target: &ProbeTarget,
    place: usize,
    check: HealthCheck,
    findings: mpsc::Sender<(usize, converge::CheckOutcome)>,
) {
    let mut schedule = ProbeSchedule::new(check.clone(), target.running_for);
    let suspensions = suspension::count_of(target.key.alloc);
    let mut suspended = suspensions.subscribe();
    loop {
        drop(suspended.wait_for(|count| *count == 0).await);
        let began = tokio::time::Instant::now();
        let outcome = match execute::run_check(target, &check).await {
            Ok(()) => Ok(()),
            Err(_) if suspended.has_changed().unwrap_or_default() => continue,
            Err(ProbeError::Task(message)) => Err(message),
            Err(ProbeError::Runtime) => {
                tokio::time::sleep(check.interval.as_duration()).await;
                continue;
            }
        };
        let took = Millis(u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX));
        let (changed, pause) = schedule.result(took, outcome);
        if let Some(finding) = changed
            && findings.send((place, finding)).await.is_err()
        {
            return;
        }
        tokio::time::sleep(pause.as_duration()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::jobs::job::{LegacyEnvironment, Probe, PullPolicy, TaskRuntime};

    #[test]
    fn the_check_of_a_compose_service_kills_only_if_its_file_says_when() {
        let limits = |is_compose: bool, unhealthy_after| {
            let image = "a".to_owned();
            let runtime = TaskRuntime::Docker { image, pull: PullPolicy::Missing, registry: None };
            let mut task = TaskSpec::new("a".parse().unwrap(), runtime);
            task.legacy_environment = is_compose.then_some(LegacyEnvironment::Compose);
            let usual = HealthCheck::new(Probe::Command { command: vec!["check".to_owned()] });
            task.healthcheck = Some(HealthCheck { retries: 5, unhealthy_after, ..usual });
            let check = checks(&task, CheckKind::Liveness).remove(0);
            (check.unhealthy_after, check.retries)
        };
        assert_eq!(limits(true, None), (Some(5), HealthCheck::UNLIMITED));
        assert_eq!(limits(true, Some(2)), (Some(2), 5));
        assert_eq!(limits(false, None), (None, 5));
    }
}
