//! Reads which other jobs a job needs, in Compose's short and long forms.

use super::keys;
use super::reader::{Item, Report, word};
use super::tree::Value;
use crate::limits::DEPENDENCIES_MAX;
use crate::model::dependency::{Condition, Dependency};
use crate::model::name::{JobId, JobName, ProjectName};

const WANTED: &str = "a job, a list of jobs, or a map, for example { db: healthy }";

/// The words for how far a job has to be: orch's, then Compose's.
const CONDITIONS: [(&str, Condition); 6] = [
    ("started", Condition::Started),
    ("healthy", Condition::Healthy),
    ("completed", Condition::Completed),
    ("service_started", Condition::Started),
    ("service_healthy", Condition::Healthy),
    ("service_completed_successfully", Condition::Completed),
];

/// The job that reads.
#[derive(Clone, Copy)]
pub(super) struct Reader<'r> {
    pub(super) project: Option<&'r ProjectName>,
    pub(super) name: Option<&'r JobName>,
}

impl Reader<'_> {
    /// Reads the name of another job: one of the same project, or `PROJECT/JOB`.
    fn job(self, item: &Item<'_>, text: &str, report: &mut Report) -> Option<JobId> {
        // Without a valid project, the names are still checked.
        let own = self.project.cloned().unwrap_or_default();
        let job = match JobId::seen_from(&own, text) {
            Ok(job) => job,
            Err(error) => {
                item.wrong(report, format!("{text:?} is not the name of a job: {error}"));
                return None;
            }
        };
        if Some(&job.name) == self.name && job.project == own {
            item.wrong(report, format!("names {text} itself; remove it"));
            return None;
        }
        Some(job)
    }

    /// Reads `placement.with`.
    pub(super) fn companions(self, item: &Item<'_>, report: &mut Report) -> Vec<JobId> {
        let wanted = "a job, or a list of jobs";
        let items = item.list_or_one(report, DEPENDENCIES_MAX, wanted).unwrap_or_default();
        let mut jobs: Vec<JobId> = Vec::new();
        for item in items {
            let Some(text) = item.text(report, wanted) else { continue };
            jobs.extend(self.job(&item, &text, report));
        }
        jobs.sort();
        jobs.dedup();
        jobs
    }

    /// Reads `depends_on`.
    pub(super) fn dependencies(self, item: &Item<'_>, report: &mut Report) -> Vec<Dependency> {
        let mut found = Vec::new();
        if let Value::Map(_) = &item.node.value {
            let Some(fields) = item.fields(report, WANTED) else { return found };
            if fields.len() > DEPENDENCIES_MAX {
                let count = fields.len();
                item.wrong(
                    report,
                    format!("{count} jobs exceed the maximum of {DEPENDENCIES_MAX}"),
                );
                return found;
            }
            for (name, _, item) in fields.each() {
                let job = self.job(&item, name, report);
                let how = how(&item, report);
                if let (Some(job), Some(How { until, optional, restart })) = (job, how) {
                    found.push(Dependency { job, until, optional, restart });
                }
            }
        } else {
            let items = item.list_or_one(report, DEPENDENCIES_MAX, WANTED).unwrap_or_default();
            for item in items {
                let Some(text) = item.text(report, "the name of a job") else { continue };
                if let Some(job) = self.job(&item, &text, report) {
                    let How { until, optional, restart } = How::default();
                    found.push(Dependency { job, until, optional, restart });
                }
            }
        }
        found.sort_by(|one, other| one.job.cmp(&other.job));
        // Two of Compose's forms may name the same job: `db` and `default/db`.
        found.dedup_by(|one, other| one.job == other.job);
        found
    }
}

/// A dependency without its job.
#[derive(Default)]
struct How {
    until: Condition,
    optional: bool,
    restart: bool,
}

/// Reads `healthy`, or Compose's `{ condition: service_healthy, required: false }`.
fn how(item: &Item<'_>, report: &mut Report) -> Option<How> {
    match &item.node.value {
        Value::Null => Some(How::default()),
        Value::Map(_) => {
            let fields = item.fields(report, "a map")?;
            fields.check_keys(report, keys::DEPENDENCY, &[]);
            let until = match fields.get("condition") {
                Some(item) => condition(&item, report)?,
                None => Condition::default(),
            };
            let required = fields.get("required").map(|item| item.truth(report));
            let restart = fields.get("restart").and_then(|item| item.truth(report)) == Some(true);
            Some(How { until, optional: required.flatten() == Some(false), restart })
        }
        _ => Some(How { until: condition(item, report)?, ..How::default() }),
    }
}

fn condition(item: &Item<'_>, report: &mut Report) -> Option<Condition> {
    let text = item.text(report, "started, healthy or completed")?;
    let known = CONDITIONS.iter().find(|(name, _)| *name == text).map(|(_, condition)| *condition);
    if known.is_none() {
        word(item, report, &text, &["started", "healthy", "completed"]);
    }
    known
}
