//! Collects the findings about one line or job.

use super::marathon::{Finding, Weight};

/// Collects findings.
#[derive(Debug, Default)]
pub(super) struct CronFindings {
    /// The subject of the findings: `line-3`, the name of a job, or `*`.
    pub(super) id: String,
    pub(super) findings: Vec<Finding>,
}

impl CronFindings {
    pub(super) fn new(id: &str) -> Self {
        Self { id: id.to_owned(), findings: Vec::new() }
    }

    pub(super) fn add(
        &mut self,
        weight: Weight,
        field: &str,
        said: impl Into<String>,
        why: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.findings.push(Finding {
            id: self.id.clone(),
            field: field.to_owned(),
            said: truncate(&said.into()),
            why: why.into(),
            remedy: remedy.into(),
            weight,
        });
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.findings.iter().any(|finding| finding.weight == Weight::Blocked)
    }
}

/// Maximum characters of a value shown in a finding.
const VALUE_PREVIEW_CHARS: usize = 120;

fn truncate(text: &str) -> String {
    match text.char_indices().nth(VALUE_PREVIEW_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
