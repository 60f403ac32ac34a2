//! Format versions of the state, so that every log is applied as its release has applied it, and
//! servers of two neighbouring releases can run in one cluster.
//!
//! A release that applies a command differently does so only where the state [has](State::has) a
//! [`Rule`] of a new format. If it adds a command, or a field that the release before would drop, it
//! says so in [`Command::format`]. During a rolling upgrade the state stays at the earlier format, and
//! nothing that needs the newer one is written. Once all members support it, the leader raises the
//! state's format, for good.
//!
//! A state below [`FORMAT_MIN`] is only replayed, and raised before anything else is written. So no
//! code outside of `apply` asks for a rule up to that format.
//!
//! What always holds:
//! - Nothing is written that a member of the cluster can't read (`state/format`). A command that
//!   needs a newer format than the state's is refused by the server that receives it and by the
//!   leader.
//! - What differs between formats is a `Rule` with a name (`state/format/rule`). Code asks
//!   `state.has(Rule::VolumeRecords)`, never for a number. Every log is replayed by the rules of
//!   its formats; old sides of more than a few lines are in `state/replay`.
//! - Only neighbouring releases run side by side. A state below `FORMAT_MIN` is raised before
//!   anything else is written or read linearizably (`consensus/membership/formats`), so only
//!   `apply` knows older formats. Older programs are refused there, in `server/agents/too_old` and
//!   in `api/transport/old_clients`.

mod rule;

pub use self::rule::Rule;
use super::machine::apply::ApplyContext;
use super::machine::cost;
use super::machine::table::Change;
use super::{AccessEvent, Command, Stamp, State};
use crate::match_command;
use crate::model::values::expression::LongNumbers;

/// The format of a state before its first raise, in which no [`Rule`] holds.
const FIRST: u32 = 1;
/// The format of the release before this one: the oldest in which this release serves and writes.
pub const FORMAT_MIN: u32 = 5;
/// The newest format that this release supports.
pub const FORMAT: u32 = 6;

impl State {
    /// The state of a new cluster, which has the newest format. A log is applied to
    /// [`State::before_log`] instead; since the two must not be confused, there is no default.
    pub fn newest() -> Self {
        let mut state = Self::before_log();
        ApplyContext::new(&mut state, Stamp::default()).raise_format(FORMAT);
        state
    }

    /// The format that all servers of the cluster support. Never decreases.
    pub fn format(&self) -> u32 {
        self.format.max(FIRST)
    }

    /// Whether a rule holds in this cluster.
    pub fn has(&self, rule: Rule) -> bool {
        rule.applies_at(self.format())
    }

    /// How runs and new variables treat long whole numbers.
    pub(crate) fn long_numbers(&self) -> LongNumbers {
        if self.has(Rule::ExactLongNumbers) { LongNumbers::Exact } else { LongNumbers::Rounded }
    }
}

impl Command {
    /// The format that a server has to support to apply this command like all others. Fields that
    /// were added later count too.
    pub fn format(&self) -> u32 {
        match_command!(self, |change| change.format(), {
            Self::ResumeServices => Rule::PausedServices.format(),
            _ => FORMAT_MIN,
        })
    }
}

impl ApplyContext<'_> {
    /// Migrates the state for each rule that begins.
    pub(super) fn raise_format(&mut self, format: u32) {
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
        if begins(Rule::AllPermissions) {
            self.work.add_each(self.state.access.rows_count(), cost::LOOKUP);
            for role in self.state.complete_permissions() {
                self.emit_access(AccessEvent::RoleWritten, role.as_str());
            }
        }
        if begins(Rule::HostData) {
            self.state.guard_host_data(&self.work);
        }
        if begins(Rule::EndlessReschedules) {
            self.state.lift_reschedule_limits(&self.work);
        }
        if begins(Rule::DataStamps) {
            self.state.dropped_volumes = Default::default();
        }
        if begins(Rule::RefusalValues) {
            self.work.add(self.state.drop_refusal_sentences());
        }
    }
}
