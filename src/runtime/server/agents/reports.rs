//! Proposes the reports of all agents: those that arrive while a log entry is in flight share the
//! next one. Reports that the state has already, as after a leader change, are not proposed.

use std::collections::BTreeSet;

use tokio::sync::{mpsc, oneshot};

use super::redactor::ReportCleaner;
use crate::consensus::{Consensus, ProposeError};
use crate::limits::REPORTS_PER_PROPOSAL_MAX;
use crate::model::jobs::allocation::AllocReport;
use crate::model::name::NodeName;
use crate::secrets::vault::Vault;
use crate::state::{Command, Request, State};

/// Reports of one agent.
#[derive(Debug)]
pub(crate) struct NodeReports {
    pub(crate) node: NodeName,
    pub(crate) agent_id: u64,
    /// They are applied in this term or never.
    pub(crate) term: u64,
    pub(crate) reports: Vec<AllocReport>,
    pub(crate) reply: oneshot::Sender<Result<(), ProposeError>>,
}

/// Runs until the queue is closed.
pub(super) async fn run(
    consensus: &Consensus,
    vault: Option<&Vault>,
    queue: &mut mpsc::Receiver<NodeReports>,
) {
    // The term of the last proposal, if it succeeded. Otherwise the log may have reports that are
    // not applied yet, and a comparison with the state proves nothing.
    let mut settled = None;
    let mut next = None;
    loop {
        if next.is_none() {
            next = queue.recv().await;
        }
        let Some(term) = next.as_ref().map(|first| first.term) else { return };
        let mut requests = Vec::new();
        let mut replies = Vec::new();
        let mut nodes = BTreeSet::new();
        let mut count = 0;
        let mut cleaner = ReportCleaner::new(vault);
        while let Some(one) = next.take().or_else(|| queue.try_recv().ok()) {
            let is_full = count > 0 && count + one.reports.len() > REPORTS_PER_PROPOSAL_MAX;
            // A node's second stream has to see the effect of its first.
            if is_full || one.term != term || !nodes.insert(one.node.clone()) {
                next = Some(one);
                break;
            }
            let NodeReports { node, agent_id, mut reports, reply, .. } = one;
            count += reports.len();
            // Read after the reports arrived, so that it has the orders that they follow.
            let state = consensus.views().borrow().state.clone();
            reports.iter_mut().for_each(|report| cleaner.clean(&state, report));
            if settled == Some(term) {
                reports.retain(|report| !is_recorded(&state, report));
            }
            if reports.is_empty() {
                let _ = reply.send(Ok(()));
            } else {
                requests.push(Request::from(Command::ReportAllocs { node, agent_id, reports }));
                replies.push(reply);
            }
        }
        if requests.is_empty() {
            tokio::task::yield_now().await;
            continue;
        }
        let results = propose(consensus, term, requests).await;
        settled = results.iter().all(Result::is_ok).then_some(term);
        for (reply, result) in replies.into_iter().zip(results) {
            let _ = reply.send(result);
        }
    }
}

async fn propose(
    consensus: &Consensus,
    term: u64,
    requests: Vec<Request>,
) -> Vec<Result<(), ProposeError>> {
    let outcome = consensus.propose_in_term(term, &requests).await;
    match outcome {
        Ok(done) => done
            .replies
            .into_iter()
            .map(|reply| reply.map(drop).map_err(ProposeError::Rejected))
            .collect(),
        // Nothing was written, because of one request, which must not fail the others.
        Err(ProposeError::Rejected(_) | ProposeError::TooLarge(_)) => {
            let mut results = Vec::new();
            for request in requests {
                results.push(consensus.propose_one_in_term(term, request).await.map(drop));
            }
            results
        }
        Err(error) => vec![Err(error); requests.len()],
    }
}

/// Whether applying the report would certainly change nothing.
pub(super) fn is_recorded(state: &State, report: &AllocReport) -> bool {
    let AllocReport { id, generation: _, status, health, ready, tasks, message, kind: _ } = report;
    state.alloc(*id).is_some_and(|alloc| {
        (alloc.status, alloc.health, alloc.ready) == (*status, *health, *ready)
            && message.is_empty()
            && alloc.message.is_empty()
            && alloc.tasks.iter().eq(tasks.iter())
    })
}
