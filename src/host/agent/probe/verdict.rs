//! Combines the results of several checks of one kind: all must pass. Pure.

use crate::agent::converge::CheckOutcome;

/// The last result of each check, and what was reported of them.
#[derive(Debug)]
pub(super) struct CombinedVerdict {
    outcomes: Vec<Option<CheckOutcome>>,
    reported: Option<CheckOutcome>,
}

impl CombinedVerdict {
    pub(super) fn new(checks: usize) -> Self {
        Self { outcomes: vec![None; checks], reported: None }
    }

    /// The common result after a check had a new one, if it is to be reported.
    pub(super) fn update(&mut self, place: usize, finding: CheckOutcome) -> Option<CheckOutcome> {
        if let Some(found) = self.outcomes.get_mut(place) {
            *found = Some(finding);
        }
        let first =
            |is: fn(&CheckOutcome) -> bool| self.outcomes.iter().flatten().find(|found| is(found));
        let fails = first(|found| {
            matches!(found, CheckOutcome::Fails(_) | CheckOutcome::Unhealthy { is_final: true, .. })
        });
        let fails =
            fails.or_else(|| first(|found| matches!(found, CheckOutcome::Unhealthy { .. })));
        let waits = first(|found| matches!(found, CheckOutcome::Pending(_)));
        let all_pass =
            || self.outcomes.iter().all(Option::is_some).then_some(&CheckOutcome::Passes);
        let common = fails.or(waits).or_else(all_pass)?.clone();
        if self.reported.as_ref() == Some(&common) {
            return None;
        }
        self.reported = Some(common.clone());
        Some(common)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_checks_must_pass() {
        let fails = |text: &str| CheckOutcome::Fails(text.to_owned());
        let not_yet = |text: &str| CheckOutcome::Pending(text.to_owned());
        let mut verdict = CombinedVerdict::new(2);
        assert_eq!(verdict.update(0, CheckOutcome::Passes), None, "the other is not known yet");
        assert_eq!(verdict.update(1, not_yet("b")), Some(not_yet("b")));
        assert_eq!(verdict.update(1, CheckOutcome::Passes), Some(CheckOutcome::Passes));
        assert_eq!(verdict.update(1, fails("b")), Some(fails("b")));
        assert_eq!(verdict.update(0, fails("a")), Some(fails("a")));
        assert_eq!(verdict.update(0, CheckOutcome::Passes), Some(fails("b")));
        assert_eq!(verdict.update(1, CheckOutcome::Passes), Some(CheckOutcome::Passes));
        assert_eq!(verdict.update(1, CheckOutcome::Passes), None);
    }
}
