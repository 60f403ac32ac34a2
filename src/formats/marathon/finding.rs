//! [`Finding`], a field that is not carried over as it is, with the reason and what to do.

use serde::{Deserialize, Serialize};

/// Severity of a finding.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum Weight {
    /// Converted to another form.
    Adapted,
    /// Left out; the job runs without it.
    Lost,
    /// Left out; without it, the job may fail, lose data or be less protected.
    Essential,
    /// No job could be created.
    Blocked,
}

impl Weight {
    /// The name shown to users.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The type that a JSON value has to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JsonType {
    Boolean,
    Integer,
    Number,
    String,
    List,
    Object,
}

/// The cause of a finding, if Marathon's API has its own response to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingCause {
    WrongType(JsonType),
    /// A check uses a port index that the app does not have.
    UnknownPortIndex,
    PersistentVolume,
    /// Cluster networks can't honour the field.
    ClusterNetwork,
    /// A constraint is honoured, but agents need its attribute.
    AgentAttribute,
    /// It stops an import, but the APIs only warn: the task keeps its data and its isolation.
    AcceptedByApi,
    /// The task would run without its data or its isolation, so the APIs refuse it too.
    Unsafe,
}

/// A field that was not converted unchanged.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    /// Id of the app, pod or group; `*` if the finding applies to all.
    pub id: String,
    /// Path of the field, for example `container.docker.privileged`.
    pub field: String,
    /// The field's value, shortened; empty for secrets.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub said: String,
    /// Why it has no equivalent, or how it was converted.
    pub why: String,
    /// What the user can do.
    pub remedy: String,
    /// Severity.
    pub weight: Weight,
    #[serde(skip)]
    pub cause: Option<FindingCause>,
}

/// Turns the unsafe findings that the `stored` definition has too into warnings: its job runs that
/// way already, and has to stay editable.
pub fn accept_stored(findings: &mut [Finding], stored: &[Finding]) {
    let mut stored = Vec::from_iter(stored);
    for finding in findings.iter_mut().filter(|one| one.cause == Some(FindingCause::Unsafe)) {
        // The field is not compared, since it has the position in a list.
        let is_same = |known: &&Finding| known.said == finding.said && known.why == finding.why;
        if let Some(index) = stored.iter().position(is_same) {
            stored.swap_remove(index);
            finding.cause = Some(FindingCause::AcceptedByApi);
        }
    }
}

/// Maximum characters of a truncated value.
const VALUE_PREVIEW_CHARS: usize = 120;

/// Collects the findings of a definition.
#[derive(Debug, Default)]
pub struct FindingCollector {
    /// Id of the definition.
    pub id: String,
    /// Findings in the order they were made.
    pub findings: Vec<Finding>,
    truncates: bool,
}

impl FindingCollector {
    pub(super) fn of(id: &str) -> Self {
        Self { id: id.to_owned(), ..Self::default() }
    }

    /// A collector that truncates long values.
    pub fn truncating(id: &str) -> Self {
        Self { truncates: true, ..Self::of(id) }
    }

    pub fn is_blocked(&self) -> bool {
        self.findings.iter().any(|finding| finding.weight == Weight::Blocked)
    }

    pub fn add(
        &mut self,
        weight: Weight,
        field: &str,
        said: impl Into<String>,
        why: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        let mut said = said.into();
        if self.truncates
            && let Some((end, _)) = said.char_indices().nth(VALUE_PREVIEW_CHARS)
        {
            said.replace_range(end.., "…");
        }
        self.findings.push(Finding {
            id: self.id.clone(),
            field: field.to_owned(),
            said,
            why: why.into(),
            remedy: remedy.into(),
            weight,
            cause: None,
        });
    }

    /// Adds an essential finding about a field that the APIs accept with a warning.
    pub fn essential_in_import(
        &mut self,
        field: &str,
        said: impl Into<String>,
        why: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.add(Weight::Essential, field, said, why, remedy);
        self.caused_by(FindingCause::AcceptedByApi);
    }

    /// Adds an essential finding about a field that gives the task its data or its isolation.
    pub(super) fn unsafe_without(
        &mut self,
        field: &str,
        said: impl Into<String>,
        why: &str,
        fix: &str,
    ) {
        self.essential(field, said, why, fix);
        self.caused_by(FindingCause::Unsafe);
    }

    /// Sets the cause of the last finding.
    pub(super) fn caused_by(&mut self, cause: FindingCause) {
        if let Some(last) = self.findings.last_mut() {
            last.cause = Some(cause);
        }
    }

    pub(super) fn adapted(&mut self, field: &str, said: impl Into<String>, why: &str, fix: &str) {
        self.add(Weight::Adapted, field, said, why, fix);
    }

    pub(super) fn lost(&mut self, field: &str, said: impl Into<String>, why: &str, fix: &str) {
        self.add(Weight::Lost, field, said, why, fix);
    }

    pub(super) fn essential(&mut self, field: &str, said: impl Into<String>, why: &str, fix: &str) {
        self.add(Weight::Essential, field, said, why, fix);
    }

    pub(super) fn blocked(&mut self, field: &str, said: impl Into<String>, why: &str, fix: &str) {
        self.add(Weight::Blocked, field, said, why, fix);
    }
}
