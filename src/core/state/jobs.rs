//! Jobs and their versions.
//!
//! Changing replicas, labels or priority creates a version but restarts nothing: versions that run
//! the same share a mark (`JobVersion.runs_as`). A rollback takes the mark of the old version
//! again, and so restarts only the replicas that had changed. A revert is a new version with the
//! old spec: history only grows.
//!
//! The folder also has their stops, scaling, dependencies and schema migrations. May use `proxies`,
//! `images`, `allocations` and `projects`.
//!
//! What always holds:
//! - Only `orch stop`, its timeout or its node end a migration that is placed (`planner/batch`).
//! - A new default alone replaces no replica. Stored jobs get it when the format is raised
//!   (`state/jobs/defaults`), or with the next change of their file (`control/admission/defaults`).

mod adoptions;
pub mod autoscale;
mod defaults;
pub mod dependencies;
mod resize;
pub mod schema_migrations;
mod stops;
mod waiting;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::schema_migrations::Withdrawal;
use super::allocations::incidents::FailureHistory;
use super::format::Rule;
use super::images::{ImagePins, PushedPins};
use super::machine::backlog::FollowUp;
use super::machine::bulk::JobAction;
use super::machine::cost;
use super::projects::SpecOrigin;
use super::projects::ownership::SeparationExceptions;
use super::proxies::expose::route_count;
use super::{ApplyContext, Event, JobChange, Rejected, RejectedCode, Reply, State};
use crate::limits::{CHECK_WORK_MS, JOB_VERSIONS_KEPT};
use crate::model::configuration::signalled_files;
use crate::model::deployments::deployment::DeploymentId;
use crate::model::images::image::ImageUpdate;
use crate::model::jobs::allocation::{AllocStatus, Allocation};
use crate::model::jobs::autoscale::ScalingState;
use crate::model::jobs::job::{JobKind, JobSpec, UpdateStrategy};
use crate::model::mesos::marathon::{Declaration, LABEL_ID};
use crate::model::name::{JobId, NodeName};
use crate::model::projects::policy::PolicyCheck;
use crate::model::reason::Reason;
use crate::model::sources::source::SourceCommit;
use crate::model::time::{Millis, Timestamp};
use crate::model::values::trace::SpanContext;
use crate::model::values::work::{self, MILLISECOND};
use crate::model::volumes::writers::DatabaseKind;

/// A job with its versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Oldest first; the last one is current. Never empty.
    pub versions: Vec<JobVersion>,
    /// It was stopped by a user.
    pub stopped: bool,
    /// It will be deleted when its allocations have ended.
    pub purged: bool,
    /// The last version all of whose replicas were ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stable: Option<u64>,
    /// Its deployments, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployments: Vec<DeploymentId>,
    /// The node with the data of each replica, if the job has named volumes.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub homes: OrdMap<u32, NodeName>,
    /// The node with the anonymous volumes of each replica; in a job file, of those with data.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub volume_nodes: OrdMap<u32, NodeName>,
    /// The host paths and anonymous volumes in which agents have found the data of each replica.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub data_homes: OrdMap<u32, crate::model::volumes::data::DataHome>,
    /// The last node on which a replica had to leave its anonymous volumes, until the job is restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes_left_on: Option<NodeName>,
    /// The images that the image names of its versions are pinned to, by their `runs_as`.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub images: OrdMap<u64, ImagePins>,
    /// The version with which a batch job was last started again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begun: Option<u64>,
    /// The outcome of a batch job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<JobOutcome>,
    /// Failures until then cause no delay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_reset_at: Option<Timestamp>,
    /// When it got its label `marathon.id`, if that was later than its submission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labelled_at: Option<Timestamp>,
    /// Its exceptions to the separation of projects, from before that applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exceptions: Option<Arc<SeparationExceptions>>,
    /// The failures of its tasks; none before the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<Arc<FailureHistory>>,
    /// Its number of replicas, if the current version has `autoscale`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaling: Option<Arc<ScalingState>>,
    /// The least number of replicas until the current version starts, which could lower it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_replicas: Option<u32>,
    /// The lowest number of its next version: writes that a recovery has undone may have used others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_floor: Option<u64>,
    /// The databases that agents have found since it was last started, by the name of the volume.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub databases: OrdMap<String, DatabaseKind>,
    /// Whether its order depends on its data in paths of the host, or on its image's volumes:
    /// it has had such a version under `Rule::HostData`, or an agent has searched those volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guards_host_data: bool,
    /// It is a migration that was stopped by its removal, so that its started runs continue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub finishes_runs: bool,
    /// When it was first submitted.
    pub created_at: Timestamp,
    /// The last change by a user.
    pub changed_at: Timestamp,
    /// The directories that are created for it, and that agents have found on a network file system.
    #[serde(default, skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub shared_paths: std::collections::BTreeSet<String>,
}

/// One version of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobVersion {
    /// Numbered from 1.
    pub version: u64,
    /// The first version that runs identical replicas, which need no replacement.
    pub runs_as: u64,
    /// All its replicas were ready at some time.
    #[serde(default)]
    pub was_healthy: bool,
    /// The specification.
    pub spec: Arc<JobSpec>,
    /// When it was created.
    pub at: Timestamp,
    /// What created it.
    pub change: JobChange,
    /// Its declaration as an app or pod, if it came from Marathon or through its API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marathon: Option<Arc<Declaration>>,
    /// The span that has caused it; none below format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<SpanContext>,
    /// The commit, if a source has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<Arc<SourceCommit>>,
    /// See [`Self::submitted_as`]; none below format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) submitted_as: Option<u64>,
    /// It waits for no job to complete: it goes back to an earlier version, or continues one that
    /// was healthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_migrations: bool,
    /// See [`State::held_until`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_held: bool,
    /// It is of a batch job, and had completed when the next version came.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_completed: bool,
    /// The versions of other jobs that were withdrawn because this one went back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<Withdrawal>,
}

/// The outcome of a batch job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobOutcome {
    /// Enough runs have succeeded.
    Complete,
    /// A run has failed, and its attempts are used up.
    Failed,
}

impl Job {
    /// The current version.
    pub fn current(&self) -> &JobVersion {
        // Never empty: created with one version, and pruning keeps the last.
        &self.versions[self.versions.len() - 1]
    }

    /// The number of the version that follows the current one.
    pub fn next_version(&self) -> u64 {
        self.version_after(self.current().version)
    }

    /// The number of the version that a write gives it if `version` is current then.
    pub fn version_after(&self, version: u64) -> u64 {
        self.version_floor.unwrap_or(0).max(version + 1)
    }

    /// The version before the current one, if it is still kept.
    pub fn previous_version(&self) -> Option<&JobVersion> {
        let current = self.current().version;
        let before = self.versions.iter().nth_back(1)?;
        let is_next = before.version + 1 == current || self.version_floor == Some(current);
        is_next.then_some(before)
    }

    /// The current spec.
    pub fn spec(&self) -> &Arc<JobSpec> {
        &self.current().spec
    }

    /// The specification for an allocation of `version`.
    pub fn spec_of(&self, version: u64) -> &Arc<JobSpec> {
        self.versions
            .iter()
            .find(|known| known.version == version)
            .map_or_else(|| self.spec(), |known| &known.spec)
    }

    /// A version, if it is still kept.
    pub fn version(&self, version: u64) -> Option<&JobVersion> {
        self.versions.iter().find(|known| known.version == version)
    }

    /// The versions that a rollback may choose, newest first: the healthy ones that run something
    /// else or have other rules for their routes; of a batch job, the others that have completed.
    pub(super) fn rollback_candidates(&self) -> impl Iterator<Item = &JobVersion> {
        let is_target = move |known: &&JobVersion| {
            if known.had_completed {
                return known.submitted_as() != self.current().submitted_as();
            }
            known.was_healthy
                && !(self.runs_current(known.version)
                    && known.spec.route_rules().eq(self.spec().route_rules()))
        };
        self.versions.iter().rev().filter(is_target)
    }

    /// Whether allocations of both versions are identical.
    pub fn runs_alike(&self, one: u64, other: u64) -> bool {
        let runs_as = |version| self.version(version).map(|known| known.runs_as);
        runs_as(one) == runs_as(other)
    }

    /// The policies for an allocation of `version`: those of the newest version with identical
    /// replicas, since policies change without a restart.
    pub fn policies_of(&self, version: u64) -> &Arc<JobSpec> {
        let runs_as = self.version(version).map(|known| known.runs_as);
        let mut newest_first = self.versions.iter().rev();
        newest_first
            .find(|known| Some(known.runs_as) == runs_as)
            .map_or_else(|| self.spec(), |known| &known.spec)
    }

    /// Whether an allocation of `version` is identical to those of the current version.
    pub fn runs_current(&self, version: u64) -> bool {
        // Versions in use are never pruned.
        self.version(version).is_some_and(|known| known.runs_as == self.current().runs_as)
    }

    /// Whether a replacement may run beside the allocation that it replaces.
    pub fn allows_overlap(&self) -> bool {
        self.spec().asks_for_overlap()
            && (self.spec().update.strategy != UpdateStrategy::Rolling || !self.must_stop_first())
    }

    /// Whether autoscaling or another system decides the number of replicas.
    pub fn replicas_owned(&self) -> bool {
        self.spec().replicas_owner.is_some() || self.scaling.is_some()
    }

    /// The plan of Marathon's API that has made its current version.
    pub fn plan(&self) -> Option<u64> {
        self.current().marathon.as_ref()?.plan
    }

    /// Whether the delay after this failed allocation was reset.
    pub fn is_delay_reset(&self, failed: &Allocation) -> bool {
        self.delay_reset_at.is_some_and(|at| failed.changed_at <= at)
    }

    /// Whether it should run.
    pub fn active(&self) -> bool {
        !self.stopped && self.outcome.is_none()
    }

    /// Whether one of its versions has a route with `allow` or `auth`.
    pub fn has_restricted_route(&self) -> bool {
        let mut routes = self.versions.iter().flat_map(|version| version.spec.expose.values());
        routes.any(|route| route.rules.restricts_access())
    }

    /// The desired number of replicas of a service or batch job; a system job depends on the nodes
    /// instead.
    pub fn replicas(&self) -> u32 {
        match self.kind() {
            _ if !self.active() => 0,
            JobKind::Service { replicas } => replicas,
            JobKind::Batch { completions, .. } => completions,
            JobKind::System | JobKind::Workflow | JobKind::Framework => 0,
        }
    }
}

/// A return to an earlier version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reversion {
    /// The version; its remaining replicas need no replacement.
    pub(super) to: u64,
    /// The deployment that this one reverts.
    pub(super) reverts: Option<DeploymentId>,
}

impl State {
    pub(super) fn prune_versions(&self, id: &JobId, job: &mut Job) {
        let stable = job.stable;
        if job.versions.len() <= JOB_VERSIONS_KEPT {
            return;
        }
        // The version of a successful run is needed to tell whether it counts.
        let counts =
            |alloc: &&Arc<Allocation>| !alloc.ended() || alloc.status == AllocStatus::Complete;
        let mut used: BTreeSet<u64> =
            self.allocs_of(id).filter(counts).map(|alloc| alloc.version).collect();
        used.extend(job.last_completed().map(|known| known.version));
        used.extend(self.releases.kept_versions(id));
        let is_kept = |version: u64| stable == Some(version) || used.contains(&version);
        while job.versions.len() > JOB_VERSIONS_KEPT {
            let last = job.versions.len() - 1;
            let mut free = (0..last).filter(|place| !is_kept(job.versions[*place].version));
            // Many versions may differ only in their number of replicas: of those with identical
            // replicas, one healthy version is enough for a rollback.
            let spare = |place: &usize| {
                let known = &job.versions[*place];
                let as_good = |(other, version): (usize, &JobVersion)| {
                    other != *place
                        && version.runs_as == known.runs_as
                        && (version.was_healthy || !known.was_healthy)
                };
                job.versions.iter().enumerate().any(as_good)
            };
            let Some(goes) = free.clone().find(spare).or_else(|| free.next()) else { break };
            job.versions.remove(goes);
        }
        job.prune_pins();
    }
}

impl ApplyContext<'_> {
    /// A policy that is newer than the job only refuses what makes it worse.
    pub(super) fn check_scale(&self, spec: &JobSpec, from: u32, to: u32) -> Result<(), Rejected> {
        let pinned = spec.autoscale.as_ref().map(|_| spec.with_fixed_replicas(to));
        let spec = pinned.as_ref().unwrap_or(spec);
        let is_worse = |check: &PolicyCheck| match check {
            PolicyCheck::Largest(_) => to > from,
            PolicyCheck::MinReplicas(_) => to < from,
            _ => false,
        };
        self.metered(|state, meter| state.check_by(spec, is_worse, meter))
    }

    /// Counts the work of scanning the allocations of a job.
    pub(super) fn count_allocs_of(&self, id: &JobId) {
        let count = self.state.alloc_ids_of(id).map_or(0, |ids| ids.len());
        self.work.add_each(count, cost::LOOKUP);
    }

    pub(super) fn submit_job(
        &mut self,
        spec: &Arc<JobSpec>,
        if_version: Option<u64>,
    ) -> Result<Reply, Rejected> {
        let id = spec.id();
        let version_now = self.state.jobs.get(&id).map_or(0, |job| job.current().version);
        if let Some(expected) = if_version
            && expected != version_now
        {
            let message = match version_now {
                0 => format!("there is no job {id}, and version {expected} was expected"),
                now => format!("job {id} is at version {now}, not at {expected} as expected"),
            };
            return Err(Rejected::new(RejectedCode::Conflict, message));
        }
        let Some(update) = &spec.image_update else {
            return self.store_job(&self.accept(spec, SpecOrigin::New)?, None);
        };
        let spec = Arc::new(JobSpec { image_update: None, ..(**spec).clone() });
        self.state
            .check_pushed(&id.project, update.pushed.iter().map(|(name, one)| (name, one)))?;
        let reply = self.store_job_with(&self.accept(&spec, SpecOrigin::New)?, None, update)?;
        self.update_images(&id, update);
        Ok(reply)
    }

    /// Creates a job, or a new version of it, that its project has accepted.
    pub(super) fn store_job(
        &mut self,
        spec: &Arc<JobSpec>,
        marathon: Option<Arc<Declaration>>,
    ) -> Result<Reply, Rejected> {
        self.store_job_with(spec, marathon, &ImageUpdate::default())
    }

    pub(super) fn store_job_with(
        &mut self,
        spec: &Arc<JobSpec>,
        marathon: Option<Arc<Declaration>>,
        update: &ImageUpdate,
    ) -> Result<Reply, Rejected> {
        let id = spec.id();
        let at = self.stamp.at;
        self.check_dependencies(spec)?;
        let spec = self.check_exposed(spec)?;
        let spec = &self.claim_names(spec);
        let pushed = self.state.pushed_for(spec, update);
        let Some(known) = self.state.jobs.get(&id).cloned() else {
            self.work.add(cost::JOB + work::of(&marathon));
            self.state.ensure_project(&id.project, at);
            self.record_dropped_volumes(None, spec);
            let first = JobVersion {
                version: 1,
                runs_as: 1,
                was_healthy: false,
                trace: self.trace,
                commit: self.commit.clone(),
                spec: spec.clone(),
                at,
                change: JobChange::Created,
                marathon,
                submitted_as: self.state.has(Rule::Migrations).then_some(1),
                skips_migrations: false,
                is_held: false,
                had_completed: false,
                withdrawn: Vec::new(),
            };
            let mut job = Job {
                failures: None,
                scaling: self.next_scaling(None, spec, true),
                kept_replicas: None,
                versions: vec![first],
                stable: None,
                deployments: Vec::new(),
                homes: OrdMap::new(),
                volume_nodes: OrdMap::new(),
                data_homes: OrdMap::new(),
                volumes_left_on: None,
                images: OrdMap::new(),
                begun: None,
                stopped: false,
                purged: false,
                outcome: None,
                delay_reset_at: None,
                labelled_at: None,
                exceptions: None,
                version_floor: None,
                databases: OrdMap::new(),
                guards_host_data: self.state.guards_host_data(spec),
                finishes_runs: false,
                created_at: at,
                changed_at: at,
                shared_paths: Default::default(),
            };
            self.resume_purged_data(&mut job, spec);
            self.state.pin_pushed(&mut job, pushed);
            let change = JobChange::Created;
            self.emit(Event::JobChanged { job: id.clone(), version: 1, change });
            self.begin_deployment(&id, &mut job, None);
            self.state.put_job(id, Arc::new(job));
            return Ok(Reply::Job { version: 1, changed: true });
        };
        let version_now = known.current().version;
        let spec = self.state.with_owned_replicas(spec);
        let change = known.change_with(&spec, update, &pushed);
        if known.active() && *known.spec() == spec && change == JobChange::Updated {
            return Ok(Reply::Job { version: version_now, changed: false });
        }
        let mut job = (*known).clone();
        self.push_declared(&id, &mut job, (spec, marathon), change, None, Some(pushed));
        Ok(Reply::Job { version: job.current().version, changed: true })
    }

    /// Makes a variant of the current version, or of an earlier one, the current one. It keeps that
    /// version's declaration as an app or pod.
    pub(super) fn push_version(
        &mut self,
        id: &JobId,
        job: &mut Job,
        spec: Arc<JobSpec>,
        change: JobChange,
        back: Option<Reversion>,
    ) {
        let like = back.and_then(|back| job.version(back.to)).unwrap_or(job.current());
        let marathon = like.marathon.as_deref().map(|known| {
            let after = job.current().marathon.as_ref().map(|now| now.version + Millis(1));
            let version = self.stamp.at.max(after.unwrap_or_default());
            let configured_at =
                if change == JobChange::Scaled { known.configured_at } else { version };
            Arc::new(Declaration { version, configured_at, plan: None, ..known.clone() })
        });
        self.push_declared(id, job, (spec, marathon), change, back, None);
    }

    /// Makes a version the current one and starts its deployment. `pushed` defaults to
    /// [`State::pushed_after`].
    pub(super) fn push_declared(
        &mut self,
        id: &JobId,
        job: &mut Job,
        (spec, marathon): (Arc<JobSpec>, Option<Arc<Declaration>>),
        change: JobChange,
        back: Option<Reversion>,
        pushed: Option<PushedPins>,
    ) {
        let version = job.next_version();
        let pushed = pushed.unwrap_or_else(|| self.state.pushed_after(job, &spec, change));
        // These may bring back a version whose names were released.
        let is_earlier = back.is_some() || !job.active();
        let spec = if is_earlier { self.claim_names(spec) } else { spec };
        if job.purged {
            job.exceptions = None;
            self.resume_purged_data(job, &spec);
        }
        if job.stopped && self.state.has(Rule::StoppedSchedules) {
            self.state.runs.clear_planned_of(id);
        }
        self.record_dropped_volumes(Some(&*job), &spec);
        self.end_consents(&spec);
        self.update_volume_keys(id, &spec);
        // It is copied, and compared with each version; a very large one only with the newest.
        let size = work::of(&spec);
        let compared = if self.state.has(Rule::BoundedWork) {
            job.versions.len().min(1 + (CHECK_WORK_MS * MILLISECOND / size) as usize)
        } else {
            job.versions.len()
        };
        self.work.add(cost::JOB + size + work::of(&marathon));
        self.work.add_each(compared, size / 4);
        self.work.add_each(route_count(&spec) + route_count(job.spec()), cost::ROW);
        if job.versions.len() >= JOB_VERSIONS_KEPT {
            self.count_allocs_of(id);
        }
        // A batch job that is submitted again runs again, and so does a stopped job.
        let anew = !job.active() || change.replaces_replicas();
        // If replicas of an earlier version still run, a rollback to it only replaces the others.
        let mut newest = job.versions.iter().rev().take(compared);
        let same = match back {
            Some(back) => job.version(back.to),
            None => newest
                .find(|known| known.spec.runs_the_same_as(&spec))
                .filter(|known| self.may_share_pins(id, job, known, change, &pushed)),
        };
        // Runs from before the last start of a batch job don't count.
        let is_batch = matches!(spec.kind, JobKind::Batch { .. });
        let same = same.filter(|known| !is_batch || job.begun <= Some(known.version));
        let runs_as = match same {
            Some(known) if !anew => known.runs_as,
            _ => version,
        };
        let at = self.stamp.at;
        // A batch job that only runs again has not changed.
        let is_replaced = runs_as != job.current().runs_as
            && (!is_batch || change.replaces_replicas() || !job.spec().runs_the_same_as(&spec));
        job.inherit_pins(runs_as, change, back.map(|back| back.to));
        if !job.active() {
            // A stopped version is not one to revert to.
            job.stable = None;
            // Its volumes may have other contents now.
            job.databases.clear();
        }
        job.retain_databases(&spec);
        job.guards_host_data |= self.state.guards_host_data(&spec);
        let other_writers =
            self.state.has(Rule::SingleWriters) && job.changes_writers(runs_as, &spec);
        let running = job.versions.iter().rfind(|known| known.runs_as == runs_as);
        let other_hosts = self.state.has(Rule::CheckHosts)
            && running.is_some_and(|known| spec.changes_check_hosts(&known.spec));
        let before = job.spec();
        // Agents apply these policies, also to running allocations.
        let needs_new_orders = job.current().runs_as == runs_as
            && (before.shutdown_delay != spec.shutdown_delay
                || before.disconnect != spec.disconnect);
        let files = |spec: &JobSpec| -> Vec<String> {
            spec.tasks
                .iter()
                .flat_map(signalled_files)
                .map(|(_, text, _)| text.to_owned())
                .collect()
        };
        let other_files = job.current().runs_as == runs_as && files(before) != files(&spec);
        let was_workflow = before.kind == JobKind::Workflow;
        let had = if job.purged { None } else { before.labels.get(LABEL_ID) };
        if spec.labels.get(LABEL_ID).is_some_and(|id| had != Some(id))
            && self.state.has(Rule::MarathonApi)
        {
            job.labelled_at = Some(at);
        }
        if was_workflow && spec.kind != JobKind::Workflow {
            self.stop_runs(id);
        }
        if anew && is_batch {
            job.begun = Some(version);
        }
        let kept_replicas = self.state.next_kept_replicas(job, &spec, change);
        job.scaling = self.next_scaling(Some(&*job), &spec, is_replaced);
        job.kept_replicas = kept_replicas;
        let has_migrations = self.state.has(Rule::Migrations);
        let submitted_as = has_migrations.then(|| job.next_submitted_as(&spec, change, back));
        let skips_migrations = has_migrations && job.next_skips_migrations(change, back);
        let goes_back = has_migrations && job.goes_back(&spec, change, back);
        let withdrawn = if goes_back { self.find_withdrawals(id) } else { Vec::new() };
        if let Some(current) = job.versions.last_mut() {
            current.had_completed = has_migrations && job.outcome == Some(JobOutcome::Complete);
        }
        job.versions.push(JobVersion {
            version,
            runs_as,
            was_healthy: false,
            trace: self.trace,
            commit: self.commit.clone(),
            spec,
            at,
            change,
            marathon,
            submitted_as,
            skips_migrations,
            is_held: false,
            had_completed: false,
            withdrawn: withdrawn.clone(),
        });
        self.state.pin_pushed(job, pushed);
        job.stopped = false;
        job.finishes_runs = false;
        job.purged = false;
        job.outcome = None;
        job.changed_at = at;
        self.state.prune_versions(id, job);
        self.emit(Event::JobChanged { job: id.clone(), version, change });
        self.begin_deployment(id, job, back.and_then(|back| back.reverts));
        self.state.put_job(id.clone(), Arc::new(job.clone()));
        if needs_new_orders {
            self.resend_orders(id, &Reason::StopSettingsChanged, false);
        } else if other_files || other_writers || other_hosts {
            self.resend_orders(id, &Reason::ConfigChanged, false);
        }
        self.withdraw(id, &withdrawn);
        if is_replaced {
            self.restart_dependents(id);
        }
        // The new version may need fewer runs than have succeeded.
        self.end_if_complete(id);
    }

    /// Submits an earlier version again, with the current number of replicas.
    pub(super) fn rollback_job(&mut self, id: &JobId, to: Option<u64>) -> Result<Reply, Rejected> {
        self.state.check_not_framework(id)?;
        let mut job = self.require_job(id)?;
        let refused = |code, message: String| Err(Rejected::new(code, message));
        let target = self.state.rollback_target(&job, to);
        let Some(target) = target else {
            return match to {
                Some(to) => refused(
                    RejectedCode::NotFound,
                    format!(
                        "version {to} of job {id} is not kept; its history lists those that are"
                    ),
                ),
                None if self.state.releases().of_job(id).any(|one| one.undone_by.is_some()) => {
                    refused(
                        RejectedCode::Conflict,
                        format!(
                            "job {id} has no healthy earlier version to go back to; those of a \
                         release that failed and was undone don't count, see: orch release ls"
                        ),
                    )
                }
                None => refused(
                    RejectedCode::Conflict,
                    format!(
                        "no earlier version of job {id} that runs something else was ever \
                         healthy; name the version to go back to"
                    ),
                ),
            };
        };
        let mut spec = (*target.spec).clone();
        if let (JobKind::Service { replicas: now }, JobKind::Service { replicas }) =
            (self.state.kind_for(&job, &spec), &mut spec.kind)
        {
            *replicas = now;
        }
        self.check_dependencies(&spec)?;
        self.state.check_pushed(&id.project, job.pushed_of(target.version).iter())?;
        self.check_locked_values(&spec)?;
        let spec = self.check_exposed(&self.accept(&Arc::new(spec), SpecOrigin::Stored)?)?;
        let back = Reversion { to: target.version, reverts: None };
        let version = job.current().version;
        if job.active() && *job.spec() == spec && job.runs_current(back.to) {
            return Ok(Reply::Job { version, changed: false });
        }
        self.push_version(id, &mut job, spec, JobChange::RolledBack, Some(back));
        Ok(Reply::Job { version: job.current().version, changed: true })
    }

    /// Creates a version with the same specification, whose deployment replaces all replicas.
    pub(super) fn restart_job(&mut self, id: &JobId) -> Result<Reply, Rejected> {
        self.state.check_not_framework(id)?;
        let mut job = self.require_job(id)?;
        let mut spec = self.check_exposed(job.spec())?;
        if !job.active() {
            spec = self.accept_again(&spec)?;
        }
        job.volumes_left_on = None;
        self.push_version(id, &mut job, spec, JobChange::Restarted, None);
        Ok(Reply::Job { version: job.current().version, changed: true })
    }

    pub(super) fn require_job(&self, id: &JobId) -> Result<Job, Rejected> {
        match self.state.jobs.get(id) {
            Some(job) => Ok((**job).clone()),
            None => Err(Rejected::not_found("job", id)),
        }
    }

    /// Records the outcome of a batch job.
    pub(super) fn end_job(&mut self, id: &JobId, outcome: JobOutcome) {
        let Some(known) = self.state.jobs.get(id) else { return };
        let mut job = (**known).clone();
        let version = job.current().version;
        job.outcome = Some(outcome);
        self.state.put_job(id.clone(), Arc::new(job));
        let change = match outcome {
            JobOutcome::Complete => JobChange::Completed,
            JobOutcome::Failed => JobChange::Failed,
        };
        self.emit(Event::JobChanged { job: id.clone(), version, change });
    }

    pub(super) fn expire_job(&mut self, id: &JobId) {
        let Some(job) = self.state.jobs.get(id).cloned() else { return };
        let version = job.current().version;
        let done =
            matches!(job.spec().kind, JobKind::Batch { .. } | JobKind::Framework) && !job.active();
        if !(job.purged || done) || self.state.live_of(id).next().is_some() {
            return;
        }
        // Its runs are still being cancelled; their end makes the planner ask again.
        if self.state.backlog() > 0 && !self.state.runs.active_of(id).is_empty() {
            return;
        }
        let mut is_empty = self.remove_runs(id);
        for &alloc in &self.state.alloc_ids_of(id).cloned().unwrap_or_default() {
            is_empty &= !self.must_pause();
            if !is_empty {
                break;
            }
            self.expire_alloc(alloc);
        }
        if !is_empty {
            return self.defer(FollowUp::Jobs(vec![id.clone()], JobAction::Forget));
        }
        self.work.add(cost::JOB);
        self.work.add_each(job.versions.len(), work::of(job.spec()) / 2);
        self.record_purposes(id, &job);
        self.end_sharing(id, &job);
        self.forget_released_job(id, job.purged);
        self.state.runs.remove_job(id);
        self.state.anomalies.remove_job(id);
        self.state.budgets.remove_job(id);
        self.state.frameworks.remove_job(id);
        for deployment in &job.deployments {
            self.state.deployments.remove(deployment);
        }
        self.state.remove_job(id);
        let change = JobChange::Purged;
        self.emit(Event::JobChanged { job: id.clone(), version, change });
        self.finish_deletion(&id.project);
    }
}
