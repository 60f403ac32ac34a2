//! Format versions of log entries, so that servers of two releases can run in one cluster.
//!
//! A release raises [`FORMAT`] by one when it adds a command, or a field that an older release
//! would silently drop, and says in [`Command::format`] what needs the new format. A release that
//! applies a command differently does so only from that format of the state on. During a rolling
//! upgrade the state stays at the older format, and nothing that needs the newer one is written.
//! Once all members support it, the leader raises the state's format, for good. A server whose
//! release does not support the cluster's format can't be a member any more, and reports that.

use std::sync::Arc;

use super::apply::ApplyContext;
use super::projects::ProjectChange;
use super::table::Change;
use super::{Command, Rejected, Reply, State};
use crate::match_command;
use crate::model::allocation::AllocReport;
use crate::model::expression::LongNumbers;
use crate::model::job::{JobSpec, TaskSpec};
use crate::model::marathon::LABEL_ID;
use crate::model::ownership::NameKind;
use crate::model::reason::{Reason, legacy};

/// The format of release 0.1.0.
const FIRST: u32 = 1;
/// The format of release 0.2.0.
///
/// Jobs that need others; tasks with options, and reservations beside limits; ZooKeeper requests of
/// any size, SASL, all names and digests that ensembles have, and comparisons of a copy that correct
/// it; access; workflows; projects, policies, and layers and revisions of variables; Marathon's
/// API; secrets, custom roles and issuers.
pub const SECOND: u32 = 2;
/// The format of release 0.3.0.
///
/// Bounds on the work of a log entry, with a backlog for the rest; bounds on the cells of runs;
/// reservations of layers; snapshots with each version of a workflow once; owners of names, the
/// permissions `engine:job` and `overcommit:job`, the rule `forbid`, and webhooks from secrets;
/// issuers with `groups_separator`; restores without the tokens of another cluster's servers; cluster
/// time that can be set; workflows with cleanup steps, strict needs, and batch jobs that take turns;
/// pinned images, their checks and anonymous volumes; restarts after a dependency; restores that end
/// ZooKeeper's sessions or keep its tree, the origin of an imported tree, and the settings of its source;
/// `max_unavailable` and `max_surge`, checks with `unhealthy_after` or any port, and places on proxies
/// that are shared or waited for; `fetch`, `scratch`, shared networks of tasks, volumes of processes;
/// reasons as values; exits of tasks, and incidents; shares and models of GPUs, `avoid` and `gang`.
pub const THIRD: u32 = 3;
/// The format of release 0.4.0.
///
/// Topics: quotas of the project that acts, the cluster's limit, refused messages, JetStream's rules.
/// Updates of frameworks, and their tasks that wait for a lost node.
/// Restores that keep topics, the progress of schedules, and spending.
/// Releases of sources with their runs and deployed values, syncs that wait, and revoked makers.
/// Shares of the cluster's limits, owners of idempotency keys, records of deleted projects, and
/// snapshots with each alert once.
/// Triggers with `all_of`.
/// Jobs that are shared for `auth.forward`; `default_working_dir`; exact long numbers; kinds of
/// agents' reports, and reasons of refusals; records of volumes, and their keys; records of proxies;
/// faults of nodes; canaries that grow with their share, and checks that fail while paused;
/// `metrics.job`; PagerDuty, filters of receivers and silences, and inhibition by receiver; roles
/// of format 2 that gain the permissions of format 3; service addresses, and keys that lost nodes
/// announce again; `prefix_redirects` and `allow_preflight`; times that events and messages pass on,
/// approvals that started runs have skipped, bounds on learned estimates, and older failed runs.
pub const FOURTH: u32 = 4;
/// The newest format that this release supports.
pub const FORMAT: u32 = FOURTH;

/// The release of a server that reports this version and format: 0.2.0 may report 0.1.0.
pub fn release(version: String, format: u32) -> String {
    if version == "0.1.0" && format == SECOND { "0.2.0".to_owned() } else { version }
}

/// The job as a cluster of `format` stores it: as an older release does, as long as one of its
/// servers may have to read it.
pub fn to_stored(mut job: JobSpec, format: u32) -> JobSpec {
    if format < FOURTH && job.needs_format_4() {
        job.each_part(|part| part.tasks.iter_mut().for_each(TaskSpec::translate_for_format_3));
        job.translate_volumes_for_format_3();
        if job.is_compose() {
            job.endpoint_mode = None;
        }
    }
    if let Some(workflow) = job.workflow.as_mut().filter(|_| format < THIRD) {
        Arc::make_mut(workflow).drop_notes();
    }
    if format < THIRD && job.is_compose() {
        job.depends_on.iter_mut().for_each(|needed| needed.restart = false);
        job.tasks.iter_mut().for_each(|task| task.options.image_check = None);
    }
    if format < THIRD && job.labels.contains_key(LABEL_ID) && job.is_from_marathon() {
        job.translate_for_format_2();
    }
    if format < THIRD {
        job.reserve_defaults();
    }
    if format < SECOND { job.in_format_1() } else { job }
}

impl State {
    /// The format that all servers of the cluster support. Never decreases.
    pub fn format(&self) -> u32 {
        self.format.max(FIRST)
    }

    /// A reason as this cluster stores and proposes it: below format 3, as the text of older releases.
    pub fn stored_reason(&self, reason: Reason) -> Reason {
        if self.format >= THIRD || reason.is_text() {
            reason.truncated(usize::MAX)
        } else {
            legacy::text(&reason).into()
        }
    }

    /// Whether apply bounds its work.
    pub(crate) fn is_bounded(&self) -> bool {
        self.format >= THIRD
    }

    /// How runs and new variables treat long whole numbers.
    pub(crate) fn long_numbers(&self) -> LongNumbers {
        if self.format >= FOURTH { LongNumbers::Exact } else { LongNumbers::Rounded }
    }

    /// Whether runs have to follow the rules of release 0.2.0, which some servers may still have.
    pub(crate) fn is_format_2(&self) -> bool {
        self.format < THIRD
    }
}

impl Command {
    /// The format that a server has to support to apply this command like all others. Fields and
    /// job types that were added later count too.
    pub fn format(&self) -> u32 {
        match_command!(self, |change| change.format(), {
            Self::ChangeProject { change: ProjectChange::Name { name, .. }, .. }
                if name.kind == NameKind::Job =>
            {
                FOURTH
            }
            Self::SubmitJob { spec, .. } | Self::AdoptJob { spec, .. } | Self::ResizeJob { spec, .. }
                if spec.needs_format_4() =>
            {
                FOURTH
            }
            Self::ReportAllocs { reports, .. } if reports.iter().any(AllocReport::needs_format_4) => {
                FOURTH
            }
            Self::SetNodeFault { .. } | Self::Restore { .. } => FOURTH,
            Self::Continue | Self::ReserveLayer { .. } | Self::ReleaseLayer { .. } => THIRD,
            Self::SetTime { .. } | Self::RestoreCommit { keep_zk: true, .. } => THIRD,
            Self::RecordBackup => THIRD,
            Self::ImportZk { step, .. } if step.needs_format_3() => THIRD,
            Self::SetNodeState { reason, .. } | Self::FailDeployment { reason, .. }
                if !reason.is_text() =>
            {
                THIRD
            }
            Self::GiveUpAllocs { allocs } if allocs.iter().any(|(_, why)| !why.is_text()) => THIRD,
            Self::ReportAllocs { reports, .. }
                if reports.iter().flat_map(|one| one.tasks.values()).any(|task| {
                    let counts = task.liveness.as_ref().and_then(|check| check.failures);
                    task.image.is_some() || counts.is_some() || task.exits.is_some() || !task.scrape_error.is_empty()
                }) =>
            {
                THIRD
            }
            Self::ReportAllocs { reports, .. }
                if reports.iter().flat_map(|one| one.tasks.values()).any(|task| task.question.is_some() || !task.usage.is_empty()) =>
            {
                THIRD
            }
            Self::ResizeJob { .. } => THIRD,
            Self::ChangeProject {
                change: ProjectChange::Create { edit, .. } | ProjectChange::Set(edit), ..
            } if edit.needs_format_3() => THIRD,
            Self::ChangeProject { change: ProjectChange::Name { .. }, .. } => THIRD,
            Self::ChangeProject { change: ProjectChange::CreateLike { .. }, .. } => THIRD,
            Self::SubmitJob { spec, .. } | Self::AdoptJob { spec, .. } if spec.needs_format_3() => {
                THIRD
            }
            Self::SubmitJob { spec, .. } | Self::AdoptJob { spec, .. } if spec.needs_format_2() => {
                SECOND
            }
            Self::ImportZk { step, .. } if step.corrects() => SECOND,
            Self::Place(placements) if !placements.step.is_empty() => SECOND,
            Self::FoundCluster { .. }
            | Self::SubmitJob { .. }
            | Self::StopJob { .. }
            | Self::ScaleJob { .. }
            | Self::RegisterNode { .. }
            | Self::SetNodeState { .. }
            | Self::SetEligibility { .. }
            | Self::DrainNode { .. }
            | Self::RemoveNode { .. }
            | Self::Place(_)
            | Self::StopAllocs { .. }
            | Self::ReportAllocs { .. }
            | Self::CollectGarbage { .. }
            | Self::PutVariable { .. }
            | Self::DeleteVariable { .. }
            | Self::RestoreChunk { .. }
            | Self::RestoreCommit { .. }
            | Self::RetireServer { .. }
            | Self::PromoteDeployment { .. }
            | Self::PauseDeployment { .. }
            | Self::CompleteDeployment { .. }
            | Self::FailDeployment { .. }
            | Self::RollbackJob { .. }
            | Self::RestartJob { .. }
            | Self::MoveAllocs { .. }
            | Self::PreemptAllocs { .. }
            | Self::LoseAllocs { .. }
            | Self::GiveUpAllocs { .. }
            | Self::EndProbation { .. }
            | Self::Zk(_)
            | Self::ExpireZkSessions { .. }
            | Self::ImportZk { .. }
            | Self::AdoptJob { .. }
            | Self::RaiseFormat { .. } => FIRST,
            Self::RequestPart { .. }
            | Self::WholeRequest { .. }
            | Self::DropParts { .. }
            | Self::ChangeProject { .. } => SECOND,
        })
    }
}

impl ApplyContext<'_> {
    pub(super) fn raise_format(&mut self, format: u32) -> Result<Reply, Rejected> {
        let before = self.state.format();
        let reaches_third = before < THIRD && format >= THIRD;
        let has_projects = self.state.format() >= SECOND && format >= THIRD;
        self.state.format = self.state.format().max(format);
        if !has_projects {
            self.state.ensure_projects();
        }
        self.begin_separation();
        self.keep_all_auth_jobs(before);
        if before < FOURTH && format >= FOURTH {
            self.begin_volumes();
            self.state.record_past_project_ends();
        }
        if reaches_third {
            self.state.third_since = Some(self.stamp.at);
            self.revoke_tokens_of_other_servers();
        }
        Ok(Reply::Done)
    }
}
