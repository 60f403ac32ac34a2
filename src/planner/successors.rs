//! Replicas that have to stop before their successor starts: one is stopped only when a node has
//! room for its successor, and that one's images. Until then it goes on serving.

use std::collections::{BTreeMap, BTreeSet};

use super::scheduler::{Ask, Prepared};
use super::{Pass, Plan, Scope};
use crate::model::job::TaskRuntime;
use crate::model::name::{JobId, NodeName};
use crate::model::time::{Millis, Timestamp};
use crate::state::Job;

/// Failed attempts after which images count as missing.
const FETCHES_MIN: u32 = 3;
/// The first and the longest delay after a failed attempt.
const FETCH_AGAIN_MIN: Millis = Millis::from_secs(1);
/// Internal.
const FETCH_AGAIN_MAX: Millis = Millis::from_secs(60);
/// An agent that has not answered is asked again after this time: it may have been replaced.
const ANSWER_WAIT: Millis = Millis::from_secs(10);

/// The images of a version on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImagesOn {
    /// The job.
    pub job: JobId,
    /// Its version.
    pub version: u64,
    /// The node that needs them.
    pub node: NodeName,
}

/// How far a node is with fetching images.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fetch {
    /// The node has them.
    pub done: bool,
    /// The attempts that failed since then.
    pub failures: u32,
    /// Why the last one failed.
    pub why: String,
    /// When its agent is asked again: after a failure, or if it has not answered.
    pub again_at: Timestamp,
}

/// The successor of a replica that has to stop first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Successor {
    /// The version that it will run, and the node where it will.
    pub on: ImagesOn,
    /// A node that could not fetch its images.
    pub avoid: Option<NodeName>,
}

/// What the leader knows about successors. It is not in the state: a new leader asks again.
#[derive(Debug, Clone, Default)]
pub struct Successors {
    /// Those that are being prepared, by replica.
    pub chosen: BTreeMap<(JobId, u32), Successor>,
    /// The images that they need.
    pub images: BTreeMap<ImagesOn, Fetch>,
}

impl Successors {
    /// Records the result of a pass, and returns the images to ask for now.
    pub fn planned(&mut self, scope: &Scope, plan: &Plan, now: Timestamp) -> Vec<ImagesOn> {
        self.chosen.retain(|(job, _), _| !scope.all && !scope.jobs.contains(job));
        self.chosen.extend(plan.successors.clone());
        let needed: BTreeSet<&ImagesOn> = self.chosen.values().map(|known| &known.on).collect();
        self.images.retain(|on, _| needed.contains(on));
        let mut asked = Vec::new();
        for on in needed {
            let fetch = self.images.entry(on.clone()).or_default();
            if !fetch.done && fetch.again_at <= now {
                fetch.again_at = now + ANSWER_WAIT;
                asked.push(on.clone());
            }
        }
        asked
    }

    /// Records an agent's answer. False if nobody waits for it any more.
    pub fn answered(&mut self, on: &ImagesOn, outcome: Result<(), String>, now: Timestamp) -> bool {
        let Some(fetch) = self.images.get_mut(on) else { return false };
        match outcome {
            Ok(()) => *fetch = Fetch { done: true, ..Fetch::default() },
            Err(why) => {
                let delay = FETCH_AGAIN_MIN.0 << fetch.failures.min(10);
                fetch.again_at = now + Millis(delay).min(FETCH_AGAIN_MAX);
                fetch.failures += 1;
                fetch.why = why;
            }
        }
        true
    }

    /// Why the images can't be had, after several attempts.
    fn missing(&self, on: &ImagesOn) -> Option<&str> {
        let fetch = self.images.get(on)?;
        (!fetch.done && fetch.failures >= FETCHES_MIN).then_some(&fetch.why)
    }
}

/// Whether a replica can make way for its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// The successor can start at once.
    Clear,
    /// Its node is fetching its images.
    Fetching,
    /// Its images can't be had at the moment.
    Missing,
    /// No node can take it.
    NoRoom,
}

impl<'s> Pass<'s> {
    /// Whether the previous allocation of `ask` can be stopped. Chooses a node for the successor,
    /// beside all that were chosen before, and asks for its images.
    pub(super) fn way_for(&mut self, ask: &Ask<'s>) -> Way {
        let (known, failed) = match self.chosen(ask.id, ask.index, ask.version) {
            Some(known) => match self.missing(&known.on) {
                Some(_) => (None, Some(&known.on.node)),
                None => (Some(&known.on.node), known.avoid.as_ref()),
            },
            None => (None, None),
        };
        let ask = Ask { prepared: Prepared { on: known, not_on: failed }, ..ask.clone() };
        let node = match self.room_after(&ask) {
            Ok(Some(node)) => node,
            // Its room is made when the replica has stopped.
            Ok(None) => return Way::Clear,
            Err(refusals) => {
                // What has to leave its node is no missing replica.
                if !ask.leaves(self.state) {
                    self.plan.cannot_place(ask.id, refusals);
                }
                return Way::NoRoom;
            }
        };
        let has_images =
            ask.spec.tasks.iter().any(|task| matches!(task.runtime, TaskRuntime::Docker { .. }));
        let Some(successors) = self.inputs.successors.as_ref().filter(|_| has_images) else {
            return Way::Clear;
        };
        let on = ImagesOn { job: ask.id.clone(), version: ask.version, node };
        let fetch = successors.images.get(&on).cloned().unwrap_or_default();
        if !fetch.done {
            let now = self.inputs.now;
            let waits = fetch.again_at > now;
            self.plan.look_at(if waits { fetch.again_at } else { now + ANSWER_WAIT });
        }
        let successor = Successor { on, avoid: failed.cloned() };
        self.plan.successors.insert((ask.id.clone(), ask.index), successor);
        match fetch.failures {
            _ if fetch.done => Way::Clear,
            0 => Way::Fetching,
            _ => Way::Missing,
        }
    }

    fn chosen(&self, id: &JobId, index: u32, version: u64) -> Option<&'s Successor> {
        let successors = self.inputs.successors.as_ref()?;
        // Mostly there is none.
        let known =
            successors.chosen.first_key_value().and(successors.chosen.get(&(id.clone(), index)))?;
        (known.on.version == version).then_some(known)
    }

    fn missing(&self, on: &ImagesOn) -> Option<&'s str> {
        self.inputs.successors.as_ref()?.missing(on)
    }

    /// Whether a replica can't make way because its successor's images can't be had.
    pub(super) fn waits_for_images(&self, id: &JobId, index: u32, version: u64) -> bool {
        let known = self.chosen(id, index, version);
        known.is_some_and(|known| self.missing(&known.on).is_some())
    }

    /// The node that was prepared for a replica whose predecessor has stopped.
    pub(super) fn prepared(&self, id: &JobId, index: u32, version: u64) -> Prepared<'s> {
        let known = self.chosen(id, index, version);
        Prepared { on: known.map(|known| &known.on.node), not_on: None }
    }

    /// Why the current version can't replace a replica: its images can't be fetched.
    pub(super) fn unfetched(&self, id: &JobId, job: &Job) -> Option<(u32, &'s NodeName, &'s str)> {
        let chosen = &self.inputs.successors.as_ref()?.chosen;
        let first = (id.clone(), 0);
        let mut own = chosen.range(first..).take_while(|((job, _), _)| job == id);
        own.find_map(|((_, index), known)| {
            let current = job.runs_current(known.on.version);
            let why = self.missing(&known.on).filter(|_| current)?;
            Some((*index, &known.on.node, why))
        })
    }

    /// Whether the current version's images can't be fetched on a node.
    pub(super) fn cannot_fetch(&self, id: &JobId, job: &Job, node: &NodeName) -> bool {
        let on = ImagesOn { job: id.clone(), version: job.current().version, node: node.clone() };
        self.missing(&on).is_some()
    }

    /// Keeps what is still needed of what this pass did not look at again: the node of a replica
    /// whose predecessor has stopped, and what could not be fetched.
    pub(super) fn keep_successors(&mut self, jobs: &[(&'s JobId, &'s Job)]) {
        let Some(known) = &self.inputs.successors else { return };
        for (id, job) in jobs {
            let first = ((*id).clone(), 0);
            let own = known.chosen.range(first..).take_while(|((job, _), _)| job == *id);
            for (key, successor) in own {
                let current = job.active() && job.current().version == successor.on.version;
                // It has made way, and its successor is not placed yet.
                let awaited = !self.state.live_in(id, key.1).any(|alloc| alloc.wanted());
                if current && (awaited || self.missing(&successor.on).is_some()) {
                    let successors = &mut self.plan.successors;
                    successors.entry(key.clone()).or_insert_with(|| successor.clone());
                }
            }
        }
    }
}
