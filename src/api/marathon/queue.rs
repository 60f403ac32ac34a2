//! `/v2/queue`: the apps and pods with replicas that wait for a node, or for the end of a delay.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use orch_marathon::api::id;
use serde_json::json;

use super::call::Call;
use super::catalog::{Catalog, Entry};
use super::reply::{Answer, Failure, written};
use super::show::Out;
use crate::api::from_state::job::why_unplaced;
use crate::model::access::Verb;
use crate::model::job::JobKind;
use crate::model::resources::ResourceKind;
use crate::planner::scheduler::Refusal;
use crate::planner::{Again, again};
use crate::state::marathon::MarathonChange;
use crate::view::time::Time;

/// Apps for which all nodes are asked why they don't take them, which is expensive. Internal.
const EXPLAINED_MAX: usize = 100;

/// The number of its replicas that have no allocation of the current version.
fn waiting(catalog: &Catalog<'_>, app: &Entry<'_>) -> u32 {
    let JobKind::Service { .. } = app.job.spec().kind else { return 0 };
    let live = catalog.state.live_of(app.job_id);
    let placed = live.filter(|alloc| alloc.wanted() && app.job.runs_current(alloc.version));
    app.job.replicas().saturating_sub(placed.count() as u32)
}

pub(super) async fn list(call: Call) -> Answer {
    call.read(|call, catalog| {
        let queue = catalog.within(id::ROOT).filter(|app| waiting(catalog, app) > 0).enumerate();
        let has_offers = call.all("embed").any(|one| one == "lastUnusedOffers");
        Ok(written(Out::wrapped("queue", |out| {
            out.list(queue, |out, (i, app)| {
                entry(out, catalog, &app, i < EXPLAINED_MAX);
                // There are no offers to show; the summary counts nodes.
                out.raw(if has_offers { ",\"lastUnusedOffers\":[]}" } else { "}" });
            });
        })))
    })
    .await
}

/// An entry without its closing brace.
fn entry(out: &mut Out, catalog: &Catalog<'_>, app: &Entry<'_>, explain: bool) {
    out.raw(&format!("{{\"{}\":", app.kind().word()));
    out.definition(app.id, &app.current().declaration, app.instances());
    out.field("count", &waiting(catalog, app));
    let newest: BTreeMap<_, _> =
        catalog.state.allocs_of(app.job_id).map(|alloc| (alloc.index, alloc)).collect();
    let since_change = newest.values().filter(|last| {
        last.changed_at >= app.job.current().at || app.job.runs_current(last.version)
    });
    let due = since_change.filter_map(|last| match again(app.job, last) {
        Again::At(at) => Some(at),
        Again::Now | Again::Never(_) => None,
    });
    let left = due.max().map_or(0, |at| at.since(catalog.now).0.div_ceil(1000));
    out.field("delay", &json!({ "timeLeftSeconds": left, "overdue": left == 0 }));
    out.field("since", &Time(app.version()));
    let refusals = match explain {
        true => why_unplaced(catalog.state, app.job.spec()).1.refusals,
        false => Default::default(),
    };
    let (mut declined, nodes) = (BTreeMap::new(), catalog.state.nodes().count());
    for (refusal, count) in refusals.counts() {
        *declined.entry(reason(refusal)).or_insert(0) += count;
    }
    let reasons: Vec<_> = declined
        .iter()
        .map(|(reason, count)| json!({ "reason": reason, "declined": count, "processed": nodes }))
        .collect();
    let summary = json!({
        "processedOffersCount": nodes, "unusedOffersCount": declined.values().sum::<u32>(),
        "rejectSummaryLastOffers": reasons, "rejectSummaryLaunchAttempt": reasons,
    });
    out.field("processedOffersSummary", &summary);
}

/// The nearest of Marathon's reasons for declining an offer.
fn reason(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Lacks { resource } | Refusal::TooSmall { resource } => match resource {
            ResourceKind::Cpu => "InsufficientCpus",
            ResourceKind::Memory => "InsufficientMemory",
            ResourceKind::Disk => "InsufficientDisk",
            ResourceKind::Gpu => "InsufficientGpus",
        },
        Refusal::PortTaken { .. } | Refusal::NoPortFree => "InsufficientPorts",
        Refusal::Data { .. } => "NoCorrespondingReservationFound",
        Refusal::NotOfProject { .. } | Refusal::Reserved { .. } | Refusal::Project(_) => {
            "UnfulfilledRole"
        }
        Refusal::NotReady { .. }
        | Refusal::Draining
        | Refusal::NotEligible
        | Refusal::Probation { .. } => "AgentMaintenance",
        _ => "UnfulfilledConstraint",
    }
}

pub(super) async fn reset(call: Call, id: String) -> Answer {
    let job = call.read(move |_, catalog| {
        let app = catalog.any(&id).filter(|app| catalog.sees(&app.job_id.project));
        let app = app.ok_or_else(|| {
            Failure::not_found(format!("Application {id} not found in tasks queue."))
        })?;
        app.needs(Verb::Control)?;
        Ok(app.job_id.clone())
    });
    call.change(MarathonChange::ResetDelay { job: job.await? }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
