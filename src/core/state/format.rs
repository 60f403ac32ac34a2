//! Format versions of log entries, so that servers of two releases can run in one cluster.
//!
//! A release that adds a command, or a field that an older release would silently drop, adds a
//! [`Rule`] to a new format, and says in [`Command::format`] what needs it. A release that applies a
//! command differently does so only where the state [has](State::has) the rule. During a rolling
//! upgrade the state stays at the older format, and nothing that needs the newer one is written.
//! Once all members support it, the leader raises the state's format, for good, and by several at
//! once if the upgrade has skipped releases. A server whose release does not support the cluster's
//! format can't be a member any more, and reports that.

mod rule;

use std::sync::Arc;

pub use self::rule::Rule;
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
use crate::model::quota::Measure;
use crate::model::reason::{Reason, legacy};

/// The format of release 0.1.0, in which no [`Rule`] holds.
const FIRST: u32 = 1;
/// The format of release 0.2.0.
const SECOND: u32 = 2;
/// The newest format that this release supports.
pub const FORMAT: u32 = 5;

/// The release of a server that reports this version and format: 0.2.0 may report 0.1.0.
pub fn release(version: String, format: u32) -> String {
    if version == "0.1.0" && format == SECOND { "0.2.0".to_owned() } else { version }
}

/// The job as a cluster of `format` stores it: as an older release does, as long as one of its
/// servers may have to read it.
pub fn to_stored(mut job: JobSpec, format: u32) -> JobSpec {
    if !Rule::ConnectionKeys.applies_at(format) && job.is_compose() && job.needs_format_5() {
        job.tasks.iter_mut().for_each(|task| task.edit_mounts(|how| how.is_file = false));
    }
    if !Rule::JobKeysOfFormat4.applies_at(format) && job.needs_format_4() {
        job.each_part(|part| part.tasks.iter_mut().for_each(TaskSpec::translate_for_format_3));
        job.translate_volumes_for_format_3();
        if job.is_compose() {
            job.endpoint_mode = None;
        }
    }
    if !Rule::JobKeysOfFormat3.applies_at(format) {
        if let Some(workflow) = &mut job.workflow {
            Arc::make_mut(workflow).drop_notes();
        }
        if job.is_compose() {
            job.depends_on.iter_mut().for_each(|needed| needed.restart = false);
            job.tasks.iter_mut().for_each(|task| task.options.image_check = None);
        }
        if job.labels.contains_key(LABEL_ID) && job.is_from_marathon() {
            job.translate_for_format_2();
        }
        job.reserve_defaults();
    }
    if Rule::JobKeysOfFormat2.applies_at(format) { job } else { job.in_format_1() }
}

impl State {
    /// The format that all servers of the cluster support. Never decreases.
    pub fn format(&self) -> u32 {
        self.format.max(FIRST)
    }

    /// Whether a rule holds in this cluster.
    pub fn has(&self, rule: Rule) -> bool {
        rule.applies_at(self.format())
    }

    /// A job as this cluster stores it.
    pub fn stored_job(&self, mut job: JobSpec) -> JobSpec {
        self.translate_disk(&mut job);
        to_stored(job, self.format())
    }

    /// Converts the reservations of disk that this cluster can't store yet, or that the default of
    /// the job's project limits.
    pub fn translate_disk(&self, job: &mut JobSpec) {
        let project = self.projects.get(&job.project);
        let default = project.and_then(|own| own.settings.defaults.get(Measure::Disk));
        if job.has_unlimited_disk() && (default.is_some() || !self.has(Rule::ConnectionKeys)) {
            job.translate_disk_for_format_4(default);
        }
    }

    /// A reason as this cluster stores and proposes it: as a value, or as the text of older releases.
    pub fn stored_reason(&self, reason: Reason) -> Reason {
        if self.has(Rule::ReasonValues) || reason.is_text() {
            reason.truncated(usize::MAX)
        } else {
            legacy::text(&reason).into()
        }
    }

    /// How runs and new variables treat long whole numbers.
    pub(crate) fn long_numbers(&self) -> LongNumbers {
        if self.has(Rule::ExactLongNumbers) { LongNumbers::Exact } else { LongNumbers::Rounded }
    }
}

impl Command {
    /// The format that a server has to support to apply this command like all others. Fields and
    /// job types that were added later count too.
    pub fn format(&self) -> u32 {
        match_command!(self, |change| change.format(), {
            Self::RegisterNode { spec } if spec.capabilities.is_some() => Rule::Capabilities.format(),
            Self::SetNodeCapabilities { .. } => Rule::Capabilities.format(),
            Self::Restore { options, .. } if options.rehearsal => Rule::RestorePauses.format(),
            Self::ResumeRestore => Rule::RestorePauses.format(),
            Self::ChangeProject {
                change:
                    ProjectChange::Create { edit, .. }
                    | ProjectChange::CreateLike { edit, .. }
                    | ProjectChange::Set(edit),
                ..
            } if edit.needs_format_5() => Rule::PushedImages.format(),
            Self::ChangeProject {
                change:
                    ProjectChange::Create { edit, .. }
                    | ProjectChange::CreateLike { edit, .. }
                    | ProjectChange::Set(edit),
                ..
            } if edit.own_ids.is_some() => Rule::OwnIds.format(),
            Self::MarkTime { .. } => Rule::TimeGaps.format(),
            Self::SubmitJob { spec, .. } | Self::AdoptJob { spec, .. } | Self::ResizeJob { spec, .. }
                if spec.needs_format_5() =>
            {
                Rule::ConnectionKeys.format()
            }
            Self::ReportAllocs { reports, .. } if reports.iter().any(AllocReport::needs_format_5) => {
                Rule::SingleWriters.format()
            }
            Self::ChangeProject { change: ProjectChange::Name { name, .. }, .. }
                if name.kind == NameKind::Job =>
            {
                Rule::SharedAuthJobs.format()
            }
            Self::SubmitJob { spec, .. } | Self::AdoptJob { spec, .. } | Self::ResizeJob { spec, .. }
                if spec.needs_format_4() =>
            {
                Rule::JobKeysOfFormat4.format()
            }
            Self::ReportAllocs { reports, .. } if reports.iter().any(AllocReport::needs_format_4) => {
                Rule::ReportKinds.format()
            }
            Self::SetNodeFault { .. } => Rule::NodeFaults.format(),
            Self::Restore { .. } => Rule::RestoresKeepTopics.format(),
            Self::Continue => Rule::BoundedWork.format(),
            Self::ReserveLayer { .. } | Self::ReleaseLayer { .. } => {
                Rule::LayerReservations.format()
            }
            Self::SetTime { .. } => Rule::SettableTime.format(),
            Self::RestoreCommit { keep_zk: true, .. } => Rule::ZkRestores.format(),
            Self::RecordBackup => Rule::SnapshotRecords.format(),
            Self::ImportZk { step, .. } if step.needs_format_3() => Rule::ZkImportOrigin.format(),
            Self::SetNodeState { reason, .. } | Self::FailDeployment { reason, .. }
                if !reason.is_text() =>
            {
                Rule::ReasonValues.format()
            }
            Self::GiveUpAllocs { allocs } if allocs.iter().any(|(_, why)| !why.is_text()) => {
                Rule::ReasonValues.format()
            }
            Self::ReportAllocs { reports, .. } if reports.iter().any(has_task_details) => {
                Rule::TaskDetails.format()
            }
            Self::ResizeJob { .. } => Rule::Resizing.format(),
            Self::ChangeProject {
                change: ProjectChange::Create { edit, .. } | ProjectChange::Set(edit), ..
            } if edit.needs_format_3() => Rule::Topics.format(),
            Self::ChangeProject { change: ProjectChange::Name { .. }, .. } => {
                Rule::NameOwners.format()
            }
            Self::ChangeProject { change: ProjectChange::CreateLike { .. }, .. } => {
                Rule::ProjectTemplates.format()
            }
            Self::SubmitJob { spec, .. } | Self::AdoptJob { spec, .. } if spec.needs_format_3() => {
                Rule::JobKeysOfFormat3.format()
            }
            Self::SubmitJob { spec, .. } | Self::AdoptJob { spec, .. } if spec.needs_format_2() => {
                Rule::JobKeysOfFormat2.format()
            }
            Self::ImportZk { step, .. } if step.corrects() => Rule::ZkCorrections.format(),
            Self::Place(placements) if !placements.step.is_empty() => Rule::Workflows.format(),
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
            Self::RequestPart { .. } | Self::WholeRequest { .. } | Self::DropParts { .. } => {
                Rule::RequestsInParts.format()
            }
            Self::ChangeProject { .. } => Rule::Projects.format(),
        })
    }
}

/// Whether a report has a field of [`Rule::TaskDetails`].
fn has_task_details(report: &AllocReport) -> bool {
    report.tasks.values().any(|task| {
        task.image.is_some()
            || task.liveness.as_ref().is_some_and(|check| check.failures.is_some())
            || task.exits.is_some()
            || !task.scrape_error.is_empty()
            || task.question.is_some()
            || !task.usage.is_empty()
    })
}

impl ApplyContext<'_> {
    pub(super) fn raise_format(&mut self, format: u32) -> Result<Reply, Rejected> {
        let before = self.state.format();
        let begins = |rule: Rule| !rule.applies_at(before) && rule.applies_at(format);
        // Up to format 2, every raise looks for missing projects; that work is not bounded.
        let has_projects =
            Rule::Projects.applies_at(before) && Rule::BoundedWork.applies_at(format);
        self.state.format = before.max(format);
        if !has_projects {
            self.state.ensure_projects();
        }
        self.begin_separation();
        self.keep_all_auth_jobs(before);
        if begins(Rule::VolumeRecords) {
            self.begin_volumes();
        }
        if begins(Rule::DeletedProjects) {
            self.state.record_past_project_ends();
        }
        if begins(Rule::FinerPermissions) {
            self.state.third_since = Some(self.stamp.at);
        }
        if begins(Rule::NoForeignServerTokens) {
            self.revoke_tokens_of_other_servers();
        }
        if begins(Rule::SingleWriters) {
            self.record_sharers();
        }
        if begins(Rule::GuardedExpiry) {
            self.begin_guarded_expiry();
        }
        Ok(Reply::Done)
    }
}
