//! The leader's controller: a loop for each built-in rule, and a task for each group of a rule file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, select_all};
use tokio::time::sleep;

use super::LatestAnnotations;
use super::builtin::{BuiltinEvaluator, BuiltinRule, Condition, RULES};
use super::error::RuleError;
use super::groups::run_files;
use super::transition::{Transitions, while_true};
use crate::artifacts::ArtifactStore;
use crate::consensus::Consensus;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::limits::{BUILTIN_ALERTS_MAX, MESSAGE_BYTES_MAX};
use crate::measurements::MetricsStore;
use crate::model::alerts::alert::{
    ALERT_NAME, Alert, AlertId, RuleFileId, SEVERITY, builtin_id, fingerprint,
};
use crate::model::name::ProjectName;
use crate::model::time::{Millis, Timestamp};
use crate::state::alerts::AlertChange;
use crate::state::{Command, State};

/// The time between two evaluations of a built-in rule.
pub const BUILTIN_INTERVAL: Duration = Duration::from_secs(5);

/// Evaluates all rules.
#[derive(Debug, Clone)]
pub struct AlertController {
    pub consensus: Consensus,
    pub metrics: MetricsStore,
    pub annotations: LatestAnnotations,
    /// Without it, pushed images raise no alerts.
    pub files: Option<ArtifactStore>,
    pub clones: crate::CloneSightings,
}

impl Controller for AlertController {
    const NAME: &'static str = "alerts";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut builtin = Vec::new();
            for rule in RULES {
                builtin.push(Box::pin(self.run_builtin(rule, context.term)));
            }
            tokio::select! {
                biased;
                ended = run_files(self, context.term) => ended,
                _ = select_all(builtin) => Ok(()),
            }
        })
    }
}

/// An error as the state keeps it.
pub(super) fn shortened(error: &str) -> String {
    error[..error.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()
}

impl AlertController {
    pub(super) fn state(&self) -> Arc<State> {
        self.consensus.views().borrow().state.clone()
    }

    /// What fails is proposed again after the next evaluation, which starts from the state.
    pub(super) async fn propose(
        &self,
        term: u64,
        changes: Vec<AlertChange>,
    ) -> Result<(), RuleError> {
        for change in changes {
            let proposed =
                self.consensus.propose_one_in_term(term, Command::from(change).into()).await;
            proposed.map_err(RuleError::Propose)?;
        }
        Ok(())
    }

    async fn run_builtin(&self, rule: &BuiltinRule, term: u64) {
        let mut evaluator = BuiltinEvaluator::new(
            self.consensus.clone(),
            Some(self.metrics.clone()),
            self.files.clone(),
            self.clones.clone(),
        );
        let id = builtin_id(rule.name);
        loop {
            sleep(BUILTIN_INTERVAL).await;
            let state = self.state();
            let now = self.consensus.state_time();
            let table = state.alerts();
            let is_on = table.switch(None, id).unwrap_or(rule.on_by_default)
                || table.is_enabled_anywhere(id);
            let found =
                if is_on { evaluator.evaluate(rule, &state, now).await } else { Ok(Vec::new()) };
            let (changed, error) = match found {
                Ok(conditions) => builtin_changes(rule, conditions, &state, now),
                Err(why) => (Transitions::default(), shortened(&why)),
            };
            let mut changes = changed.changes();
            if !changed.refreshed.is_empty() {
                self.annotations.update(&state, changed.refreshed);
            }
            if table.error(None, id).unwrap_or_default().is_empty() != error.is_empty() {
                changes.push(AlertChange::Health(RuleFileId::default(), vec![(id, error)]));
            }
            if let Err(error) = self.propose(term, changes).await {
                let error = error.to_string();
                tracing::debug!(rule = rule.name, error, "evaluation not committed");
            }
        }
    }
}

/// The rules whose texts change so rarely that the log can follow them.
const RESTATED_RULES: [&str; 3] = ["BackupFailed", "BackupExpiryHeld", "ImageCopiesMissing"];

/// With an error if alerts were left out.
fn builtin_changes(
    rule: &BuiltinRule,
    conditions: Vec<Condition>,
    state: &State,
    now: Timestamp,
) -> (Transitions, String) {
    let table = state.alerts();
    let rule_id = builtin_id(rule.name);
    let mut changed = Transitions::default();
    let mut error = String::new();
    let mut current = BTreeMap::new();
    for Condition { project, mut labels, annotations } in conditions {
        if table.switch(project.as_ref(), rule_id).unwrap_or(rule.on_by_default)
            && state.may_have_alerts(project.as_ref())
        {
            labels.insert(ALERT_NAME.to_owned(), rule.name.to_owned());
            labels.insert(SEVERITY.to_owned(), rule.severity.to_owned());
            let id = AlertId { project, fingerprint: fingerprint(rule_id, &labels) };
            current.insert(id, (labels, annotations));
        }
    }
    let mut counts: BTreeMap<Option<ProjectName>, usize> = BTreeMap::new();
    for known in table.active().filter(|alert| alert.rule == rule_id && alert.file.is_empty()) {
        if current.contains_key(&known.id) {
            *counts.entry(known.id.project.clone()).or_default() += 1;
        } else {
            changed.while_false(known, Millis(0), now);
        }
    }
    for (id, (labels, annotations)) in current {
        let known = table.get(&id);
        let count = counts.entry(id.project.clone()).or_default();
        *count += usize::from(known.is_none());
        if known.is_none() && *count > BUILTIN_ALERTS_MAX {
            error = format!(
                "more than {BUILTIN_ALERTS_MAX} alerts in one project; the rest is left out"
            );
        } else if let Some(times) = while_true(known, rule.hold, now) {
            changed.activate(Alert { id, labels, annotations, rule: rule_id, ..times });
        } else if let Some(known) = known {
            if RESTATED_RULES.contains(&rule.name) {
                changed.restate(known, annotations);
            } else if known.firing_since.is_some() {
                changed.refresh(known, annotations);
            }
        }
    }
    (changed, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Stamp;

    #[test]
    fn a_pending_alert_on_the_copies_of_an_image_follows_its_text() {
        let rule = RULES.iter().find(|rule| rule.name == "ImageCopiesMissing").unwrap();
        let mut state = State::newest();
        let apply = |state: &mut State, command: Command| {
            let stamp = Stamp { index: state.stamp().index + 1, at: Timestamp(0) };
            state.apply(stamp, &command.into()).reply.unwrap();
        };
        for summary in ["on only one server", "on no server"] {
            let mut condition = Condition::default();
            condition.annotations.insert("summary".to_owned(), summary.to_owned());
            let (changed, _) = builtin_changes(rule, vec![condition], &state, Timestamp(0));
            assert!(changed.refreshed.is_empty());
            for change in changed.changes() {
                apply(&mut state, change.into());
            }
            assert_eq!(state.alerts().active().next().unwrap().annotations["summary"], summary);
        }
    }
}
