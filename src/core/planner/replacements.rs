//! Stop-first replacements: a replica is stopped only when a node has free capacity for its
//! replacement, and has the replacement's images and files. Until then it keeps serving.

use std::collections::{BTreeMap, BTreeSet};

use super::scheduler::{PlacementRequest, PreparedNodes};
use super::{Pass, Plan, PlanScope};
use crate::model::name::{JobId, NodeName};
use crate::model::time::{Millis, Timestamp};
use crate::state::Job;

/// Failed attempts after which images count as missing.
const FETCHES_MIN: u32 = 3;
/// The first and the longest delay after a failed attempt.
const FETCH_RETRY_DELAY_MIN: Millis = Millis::from_secs(1);
/// Internal.
const FETCH_RETRY_DELAY_MAX: Millis = Millis::from_secs(60);
/// An unanswered fetch request is repeated after this time, since the agent may have been replaced.
const FETCH_RESPONSE_TIMEOUT: Millis = Millis::from_secs(10);

/// The images of a version on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeImages {
    pub job: JobId,
    /// Its version.
    pub version: u64,
    /// The node that needs them.
    pub node: NodeName,
}

/// The progress of a node in fetching images.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PrefetchStatus {
    /// The node has them.
    pub done: bool,
    /// The attempts that failed since then.
    pub failures: u32,
    /// Why the last one failed.
    pub error: String,
    /// When the request is repeated: after a failure, or if the agent has not answered.
    pub retry_at: Timestamp,
}

/// The replacement of a replica that has to stop first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    /// The version that it will run, and its node.
    pub target: NodeImages,
    /// A node that could not fetch its images.
    pub avoid: Option<NodeName>,
}

/// The leader's record of pending replacements. It is not in the state: a new leader repeats the
/// requests.
#[derive(Debug, Clone, Default)]
pub struct Replacements {
    /// Those that are being prepared, by replica.
    pub chosen: BTreeMap<(JobId, u32), Replacement>,
    /// The images that they need.
    pub images: BTreeMap<NodeImages, PrefetchStatus>,
}

impl Replacements {
    /// Records the result of a pass, and returns the images to request now.
    pub fn record_plan(
        &mut self,
        scope: &PlanScope,
        plan: &Plan,
        now: Timestamp,
    ) -> Vec<NodeImages> {
        self.chosen.retain(|(job, _), _| !scope.all && !scope.jobs.contains(job));
        self.chosen.extend(plan.replacements.clone());
        let needed: BTreeSet<&NodeImages> =
            self.chosen.values().map(|known| &known.target).collect();
        self.images.retain(|on, _| needed.contains(on));
        let mut asked = Vec::new();
        for on in needed {
            let fetch = self.images.entry(on.clone()).or_default();
            if !fetch.done && fetch.retry_at <= now {
                fetch.retry_at = now + FETCH_RESPONSE_TIMEOUT;
                asked.push(on.clone());
            }
        }
        asked
    }

    /// Records an agent's answer. False if no replacement waits for it any more.
    pub fn record_response(
        &mut self,
        on: &NodeImages,
        outcome: Result<(), String>,
        now: Timestamp,
    ) -> bool {
        let Some(fetch) = self.images.get_mut(on) else { return false };
        match outcome {
            Ok(()) => *fetch = PrefetchStatus { done: true, ..PrefetchStatus::default() },
            Err(why) => {
                let delay = FETCH_RETRY_DELAY_MIN.0 << fetch.failures.min(10);
                fetch.retry_at = now + Millis(delay).min(FETCH_RETRY_DELAY_MAX);
                fetch.failures += 1;
                fetch.error = why;
            }
        }
        true
    }

    /// Why the images can't be fetched, after several attempts.
    fn fetch_error(&self, on: &NodeImages) -> Option<&str> {
        let fetch = self.images.get(on)?;
        (!fetch.done && fetch.failures >= FETCHES_MIN).then_some(&fetch.error)
    }
}

/// Whether a replica can be stopped for its replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplacementReadiness {
    /// The replacement can start at once.
    Ready,
    /// Its node is fetching its images.
    Fetching,
    /// Its images can't be fetched at the moment.
    FetchFailed,
    /// No node can take it.
    NoCapacity,
}

impl<'s> Pass<'s> {
    /// Whether the previous allocation of `request` can be stopped. Chooses a node for the
    /// replacement, in addition to all that were chosen before, and requests its images.
    pub(super) fn prepare_replacement(
        &mut self,
        request: &PlacementRequest<'s>,
    ) -> ReplacementReadiness {
        let (known, failed) =
            match self.chosen_replacement(request.id, request.index, request.version) {
                Some(known) => match self.fetch_error(&known.target) {
                    Some(_) => (None, Some(&known.target.node)),
                    None => (Some(&known.target.node), known.avoid.as_ref()),
                },
                None => (None, None),
            };
        let request = PlacementRequest {
            prepared: PreparedNodes { chosen: known, failed },
            ..request.clone()
        };
        let node = match self.node_after_stop(&request) {
            Ok(Some(node)) => node,
            // Its capacity becomes free when the replica has stopped.
            Ok(None) => return ReplacementReadiness::Ready,
            Err(refusals) => {
                // What has to leave its node is no missing replica.
                if !request.must_leave_node(self.state) {
                    self.plan.add_unplaced(request.id, refusals);
                }
                return ReplacementReadiness::NoCapacity;
            }
        };
        let has_images = request
            .spec
            .tasks
            .iter()
            .any(|task| task.image().is_some() || !task.options.fetch.is_empty());
        if !has_images {
            return ReplacementReadiness::Ready;
        }
        let Some(successors) = self.inputs.replacements.as_ref() else {
            return ReplacementReadiness::Ready;
        };
        let on = NodeImages { job: request.id.clone(), version: request.version, node };
        let fetch = successors.images.get(&on).cloned().unwrap_or_default();
        if !fetch.done {
            let now = self.inputs.now;
            let waits = fetch.retry_at > now;
            self.plan.schedule_replan(if waits {
                fetch.retry_at
            } else {
                now + FETCH_RESPONSE_TIMEOUT
            });
        }
        let successor = Replacement { target: on, avoid: failed.cloned() };
        self.plan.replacements.insert((request.id.clone(), request.index), successor);
        match fetch.failures {
            _ if fetch.done => ReplacementReadiness::Ready,
            0 => ReplacementReadiness::Fetching,
            _ => ReplacementReadiness::FetchFailed,
        }
    }

    fn chosen_replacement(&self, id: &JobId, index: u32, version: u64) -> Option<&'s Replacement> {
        let successors = self.inputs.replacements.as_ref()?;
        // Mostly there is none.
        let known =
            successors.chosen.first_key_value().and(successors.chosen.get(&(id.clone(), index)))?;
        (known.target.version == version).then_some(known)
    }

    fn fetch_error(&self, on: &NodeImages) -> Option<&'s str> {
        self.inputs.replacements.as_ref()?.fetch_error(on)
    }

    /// Whether a replica can't be stopped because its replacement's images can't be fetched.
    pub(super) fn waits_for_images(&self, id: &JobId, index: u32, version: u64) -> bool {
        let known = self.chosen_replacement(id, index, version);
        known.is_some_and(|known| self.fetch_error(&known.target).is_some())
    }

    /// The node that was prepared for a replica whose previous allocation has stopped.
    pub(super) fn prepared_nodes(&self, id: &JobId, index: u32, version: u64) -> PreparedNodes<'s> {
        let known = self.chosen_replacement(id, index, version);
        PreparedNodes { chosen: known.map(|known| &known.target.node), failed: None }
    }

    /// Why the current version can't replace a replica: its images can't be fetched.
    pub(super) fn fetch_failure(
        &self,
        id: &JobId,
        job: &Job,
    ) -> Option<(u32, &'s NodeName, &'s str)> {
        let chosen = &self.inputs.replacements.as_ref()?.chosen;
        let first = (id.clone(), 0);
        let mut own = chosen.range(first..).take_while(|((job, _), _)| job == id);
        own.find_map(|((_, index), known)| {
            if !job.runs_current(known.target.version) {
                return None;
            }
            let why = self.fetch_error(&known.target)?;
            Some((*index, &known.target.node, why))
        })
    }

    /// Whether the current version's images can't be fetched on a node.
    pub(super) fn cannot_fetch(&self, id: &JobId, job: &Job, node: &NodeName) -> bool {
        let on = NodeImages { job: id.clone(), version: job.current().version, node: node.clone() };
        self.fetch_error(&on).is_some()
    }

    /// Carries over the entries that this pass did not plan again and that are still needed: the
    /// node of a replica whose previous allocation has stopped, and failed fetches.
    pub(super) fn retain_replacements(&mut self, jobs: &[(&'s JobId, &'s Job)]) {
        let Some(known) = &self.inputs.replacements else { return };
        for (id, job) in jobs {
            let first = ((*id).clone(), 0);
            let own = known.chosen.range(first..).take_while(|((job, _), _)| job == *id);
            for (key, successor) in own {
                let current = job.active() && job.current().version == successor.target.version;
                // It has made way, and its successor is not placed yet.
                let awaited = !self.state.live_in(id, key.1).any(|alloc| alloc.is_active());
                if current && (awaited || self.fetch_error(&successor.target).is_some()) {
                    let successors = &mut self.plan.replacements;
                    successors.entry(key.clone()).or_insert_with(|| successor.clone());
                }
            }
        }
    }
}
