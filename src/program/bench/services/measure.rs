//! The measurements, the same for both sides.

use std::time::Instant;

use serde::Serialize;

use super::super::cluster::{POLL_INTERVAL, WAIT_TIMEOUT};
use super::super::engine::docker;
use super::super::error::BenchError;
use super::super::millis;
use super::load::{self, RequestCounts};
use super::orchestrator::{
    BenchService, BenchUpdateOrder, ContainerBehavior, Orchestrator, ReportedReplica,
};

/// What to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceScenario {
    /// Recovery after `docker kill`: the time until all replicas are healthy again.
    Kill,
    /// The same with a health check.
    KillChecked,
    /// The time from submission until all replicas run.
    Start,
    /// The same until all pass their health check.
    StartChecked,
    /// An update one by one that starts the new replica first.
    Update,
    /// An update that stops the old replica first.
    UpdateStopFirst,
    /// An update of web servers with a health check, while a client sends requests.
    UpdateUnderLoad,
    /// Draining a node.
    Drain,
    /// The automatic rollback of a failed update.
    Rollback,
}

/// Replicas in the measurements of a kill and a failed update.
const FEW: u32 = 4;
/// Replicas in the measurements of an update and a drain.
pub(super) const SEVERAL: u32 = 10;

impl ServiceScenario {
    /// All measurements in the order of the table.
    pub const ALL: [Self; 9] = [
        Self::Kill,
        Self::KillChecked,
        Self::Start,
        Self::StartChecked,
        Self::Update,
        Self::UpdateStopFirst,
        Self::UpdateUnderLoad,
        Self::Drain,
        Self::Rollback,
    ];

    /// The row's title.
    pub fn title(self, replicas: u32) -> String {
        match self {
            Self::Kill => format!("docker kill of 1 of {FEW}, until {FEW} are healthy"),
            Self::KillChecked => "the same, with a check every 1 s".to_owned(),
            Self::Start => format!("{replicas} replicas started"),
            Self::StartChecked => format!("{replicas} replicas healthy, check every 1 s"),
            Self::Update => format!("update of {SEVERAL}, 1 at a time, start-first"),
            Self::UpdateStopFirst => format!("update of {SEVERAL}, 1 at a time, stop-first"),
            Self::UpdateUnderLoad => format!("update of {SEVERAL} web servers under load"),
            Self::Drain => format!("drain of a node, {SEVERAL} replicas"),
            Self::Rollback => format!("failed update of {FEW}, until reverted"),
        }
    }

    /// Why Swarm can't do this; none if it can.
    pub(super) fn swarm_limitation(self) -> Option<&'static str> {
        (self == Self::Drain).then_some("a drain needs a second engine")
    }

    /// The service to start with.
    pub(super) fn service(self, replicas: u32) -> BenchService {
        let (replicas, checked) = match self {
            Self::Kill | Self::Rollback => (FEW, false),
            Self::KillChecked => (FEW, true),
            Self::Start => (replicas, false),
            Self::StartChecked => (replicas, true),
            Self::Update | Self::UpdateStopFirst | Self::Drain => (SEVERAL, false),
            Self::UpdateUnderLoad => (SEVERAL, true),
        };
        let order = match self {
            Self::UpdateStopFirst => BenchUpdateOrder::StopFirst,
            _ => BenchUpdateOrder::StartFirst,
        };
        let behavior = match self {
            Self::UpdateUnderLoad => ContainerBehavior::Serve,
            _ => ContainerBehavior::Run,
        };
        BenchService { replicas, version: 1, behavior, checked, order }
    }
}

/// The result of one run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ScenarioResult {
    pub(super) millis: f64,
    /// The fewest healthy replicas seen during the run, where this is relevant.
    pub(super) min_healthy: Option<u32>,
    pub(super) requests: Option<RequestCounts>,
}

impl ScenarioResult {
    pub(super) fn since(begin: Instant, min_healthy: Option<u32>) -> Self {
        Self { millis: millis(begin), min_healthy, requests: None }
    }
}

/// Takes one measurement and removes what it created.
pub(super) async fn measure(
    part: ServiceScenario,
    side: &impl Orchestrator,
    replicas: u32,
) -> Result<ScenarioResult, BenchError> {
    side.remove().await?;
    let measured = run_once(part, side, part.service(replicas)).await;
    side.remove().await.and(measured)
}

async fn run_once(
    part: ServiceScenario,
    side: &impl Orchestrator,
    service: BenchService,
) -> Result<ScenarioResult, BenchError> {
    let begin = Instant::now();
    let version = side.submit(service).await?;
    let wanted = service.replicas;
    let copies = wait_until_healthy(side, wanted).await?;
    match part {
        ServiceScenario::Start | ServiceScenario::StartChecked | ServiceScenario::Drain => {
            Ok(ScenarioResult::since(begin, None))
        }
        ServiceScenario::Kill | ServiceScenario::KillChecked => kill(side, wanted, &copies).await,
        ServiceScenario::Update | ServiceScenario::UpdateStopFirst => {
            wait_until_stable(side, version).await?;
            update(side, service).await
        }
        ServiceScenario::UpdateUnderLoad => {
            wait_until_stable(side, version).await?;
            update_under_load(side, service).await
        }
        ServiceScenario::Rollback => {
            wait_until_stable(side, version).await?;
            rollback(side, service).await
        }
    }
}

/// Waits until all replicas are healthy.
pub(super) async fn wait_until_healthy(
    side: &impl Orchestrator,
    wanted: u32,
) -> Result<Vec<ReportedReplica>, BenchError> {
    poll_until(side, "all replicas to start", |copies| ready(copies) == wanted).await
}

/// Waits until a rollback would return to this version.
async fn wait_until_stable(side: &impl Orchestrator, version: u64) -> Result<(), BenchError> {
    let begin = Instant::now();
    while !side.is_stable(version).await? {
        pause(begin, "the end of the first deployment").await?;
    }
    Ok(())
}

async fn kill(
    side: &impl Orchestrator,
    wanted: u32,
    copies: &[ReportedReplica],
) -> Result<ScenarioResult, BenchError> {
    let victim = copies.iter().find(|copy| copy.ready && copy.container.is_some());
    let Some((victim, container)) = victim.and_then(|it| it.container.as_ref().map(|c| (it, c)))
    else {
        return Err(BenchError::Missing("no replica reports its container".to_owned()));
    };
    let begin = Instant::now();
    docker(&["kill", container]).await?;
    poll_until(side, "the restart of a killed replica", |copies| {
        copies.iter().filter(|copy| copy.ready && copy.run != victim.run).count() == wanted as usize
    })
    .await?;
    Ok(ScenarioResult::since(begin, None))
}

async fn update(side: &impl Orchestrator, old: BenchService) -> Result<ScenarioResult, BenchError> {
    let begin = Instant::now();
    let version = side.submit(BenchService { version: old.version + 1, ..old }).await?;
    let mut least = old.replicas;
    poll_until(side, "the end of an update", |copies| {
        least = least.min(ready(copies));
        all_of(copies, old.replicas, |of| of == version)
    })
    .await?;
    Ok(ScenarioResult::since(begin, Some(least)))
}

async fn update_under_load(
    side: &impl Orchestrator,
    old: BenchService,
) -> Result<ScenarioResult, BenchError> {
    let client = side.start_client().await?;
    let begin = Instant::now();
    while RequestCounts::of(&load::outcomes(&client).await?).answered == 0 {
        pause(begin, "the first answer to the client").await?;
    }
    let before = load::outcomes(&client).await?.len();
    let updated = update(side, old).await?;
    // The request that is under way counts too.
    let at_end = load::outcomes(&client).await?.len();
    let begin = Instant::now();
    loop {
        let all = load::outcomes(&client).await?;
        if all.len() > at_end {
            let requests = Some(RequestCounts::of(&all[before..]));
            return Ok(ScenarioResult { requests, ..updated });
        }
        pause(begin, "the client's last request").await?;
    }
}

async fn rollback(
    side: &impl Orchestrator,
    good: BenchService,
) -> Result<ScenarioResult, BenchError> {
    let begin = Instant::now();
    let bad = BenchService { version: good.version + 1, behavior: ContainerBehavior::Fail, ..good };
    let bad = side.submit(bad).await?;
    let mut least = good.replicas;
    loop {
        // In this order, because the state seen after the start of the rollback counts.
        let back = side.is_reverting(bad).await?;
        let copies = side.replicas().await?;
        let healthy = copies.iter().filter(|copy| copy.ready && copy.version != bad).count();
        least = least.min(u32::try_from(healthy).unwrap_or(u32::MAX));
        if back && all_of(&copies, good.replicas, |of| of != bad) {
            return Ok(ScenarioResult::since(begin, Some(least)));
        }
        pause(begin, "the revert of a failed update").await?;
    }
}

/// Polls the replicas until a condition is met.
async fn poll_until(
    side: &impl Orchestrator,
    what: &str,
    mut holds: impl FnMut(&[ReportedReplica]) -> bool,
) -> Result<Vec<ReportedReplica>, BenchError> {
    let begin = Instant::now();
    loop {
        let copies = side.replicas().await?;
        if holds(&copies) {
            return Ok(copies);
        }
        pause(begin, what).await?;
    }
}

async fn pause(begin: Instant, what: &str) -> Result<(), BenchError> {
    if begin.elapsed() > WAIT_TIMEOUT {
        return Err(BenchError::Timeout(what.to_owned(), WAIT_TIMEOUT.as_secs()));
    }
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}

/// Number of healthy replicas.
pub(super) fn ready(copies: &[ReportedReplica]) -> u32 {
    u32::try_from(copies.iter().filter(|copy| copy.ready).count()).unwrap_or(u32::MAX)
}

/// Whether exactly `count` replicas of the wanted versions are ready and no others run.
pub(super) fn all_of(copies: &[ReportedReplica], count: u32, wanted: impl Fn(u64) -> bool) -> bool {
    let mut live = copies.iter().filter(|copy| !copy.ended);
    live.clone().count() == count as usize && live.all(|copy| copy.ready && wanted(copy.version))
}
