//! Checks a rule file before it is stored.

use std::collections::BTreeSet;

use orch_jobfile::{Format, RulePart, read_rules};

use super::source::RuleSource;
use super::template::{Template, TemplateQueries};
use crate::model::alert::{RuleFile, RuleFileId};
use crate::model::name::ProjectName;
use crate::model::problem::Problem;
use crate::series::names::{ALERTS, MEASURED, PROJECT};
use crate::series::promql::{Query, QueryData, QueryError, QueryResult, QuerySteps};
use crate::series::{Labels, Matcher, QueryBudget, SeriesSelection, SeriesSet};

const HOUR_MS: i64 = 3_600_000;

/// Reads and checks a rule file.
///
/// # Errors
/// All problems, in the order of the lines.
pub fn read_rule_file(
    text: &str,
    format: Format,
    (project, name): RuleFileId,
) -> Result<RuleFile, Vec<Problem>> {
    let groups = read_rules(text, format, &|part, text| check(part, text, project.as_ref()))?;
    let mut file = RuleFile { project, name, groups };
    file.assign_ids();
    Ok(file)
}

fn check(part: RulePart<'_>, text: &str, project: Option<&ProjectName>) -> Result<(), String> {
    let template = || Template::parse(text).map_err(|why| format!("invalid template: {why}"));
    match part {
        RulePart::Expression => check_expression(text).map_err(|error| format!("{error}; see: orch help monitoring")),
        RulePart::RecordedName => check_name(text),
        RulePart::Annotation => template().map(drop),
        RulePart::Label(PROJECT) if project.is_some_and(|own| own.as_str() != text) => {
            Err("is always the project of the rule; remove it".to_owned())
        }
        RulePart::Label(_) if template()?.prints_value() => {
            Err("contains the value, so each evaluation would start a new alert; move it to annotations".to_owned())
        }
        RulePart::Label(_) => Ok(()),
    }
}

impl Template {
    /// Whether it follows the value, and does not just choose among a few texts by it.
    fn prints_value(&self) -> bool {
        let (labels, queries) = (Labels::default(), TemplateQueries::new());
        let mut texts = BTreeSet::new();
        (1..=8).all(|step| {
            self.expand(&labels, 1111.0 * f64::from(step), &queries)
                .is_ok_and(|text| texts.insert(text))
        })
    }
}

/// Evaluates it without series, which finds unsupported functions.
fn check_expression(text: &str) -> Result<(), QueryError> {
    let query = Query::parse(text)?;
    let mut data = QueryData::within(QueryBudget::fixed(1 << 20, 10_000));
    for key in query.selections(QuerySteps::once(0))?.into_keys() {
        data.put(key, SeriesSet::default());
    }
    match query.evaluate_instant(0, &data) {
        Ok(QueryResult::Matrix(_) | QueryResult::Text(_)) => Err(QueryError::Invalid(
            "returns a range or a string; use an instant vector, for example rate(x[5m]) > 0"
                .to_owned(),
        )),
        Err(error @ QueryError::Invalid(_)) => Err(error),
        _ => Ok(()),
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':');
    if !is_valid {
        return Err(format!(
            "{name:?} is not a valid metric name; use for example job:requests:rate5m"
        ));
    }
    let prefixes = ["orch_", "container_", "node_", "machine_", "scrape_", ALERTS];
    let is_own = name == "up"
        || prefixes.iter().any(|prefix| name.starts_with(prefix))
        || MEASURED.iter().any(|(known, _)| *known == name);
    if is_own && !name.contains(':') {
        return Err(format!(
            "{name} is reserved for orch's own series; use a name with a colon, for example job:{name}"
        ));
    }
    Ok(())
}

/// A warning for each metric that a file reads, but that had no series in the hour before `now`.
/// Of its labels only `job` counts: published rules assume one, and others may select rare failures.
///
/// # Errors
/// The series can't be read.
pub async fn missing_metrics(
    source: &mut dyn RuleSource,
    file: &RuleFile,
    now: i64,
) -> Result<Vec<String>, String> {
    let recorded: BTreeSet<String> =
        file.rules().filter(|rule| rule.is_recording).map(|rule| rule.name.clone()).collect();
    let mut seen = BTreeSet::new();
    let mut wanted = Vec::new();
    for rule in file.rules() {
        let selections =
            Query::parse(&rule.expr).and_then(|query| query.selections(QuerySteps::once(now)));
        for selection in selections.unwrap_or_default().values() {
            let Some(name) = selection.name() else { continue };
            let job = selection.value_of("job").map(str::to_owned);
            if name != ALERTS
                && !recorded.contains(name)
                && seen.insert((name.to_owned(), job.clone()))
            {
                wanted.push((rule.name.clone(), name.to_owned(), job));
            }
        }
    }
    let place =
        file.project.as_ref().map(|project| format!(" in project {project}")).unwrap_or_default();
    let mut warnings = Vec::new();
    for (rule, name, job) in wanted {
        let mut matchers = vec![Matcher::named(&name)];
        matchers.extend(job.as_deref().map(|job| Matcher::is("job", job)));
        let selection =
            SeriesSelection { matchers, from: now - HOUR_MS, to: now, labels_only: true };
        let found = source.read(selection, file.project.clone()).await?;
        source.query_budget().release(found.bytes());
        if found.is_empty() {
            let job = job.map(|job| format!("{{job={job:?}}}")).unwrap_or_default();
            warnings.push(format!("{rule}: {name}{job} has no series{place} in the last hour; check the selector: orch help series"));
        }
    }
    Ok(warnings)
}
