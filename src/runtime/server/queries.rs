//! Evaluates PromQL queries on the series of all servers, within one budget and a set of projects.

use std::collections::BTreeSet;

use crate::measurements::SeriesReader;
use crate::model::name::ProjectName;
use crate::series::names::PROJECT;
use crate::series::promql::{Query, QueryData, QueryError, QueryResult, QuerySteps};
use crate::series::{
    BudgetError, Labels, Matcher, QueryBudget, SeriesError, SeriesSelection, SeriesSet, SeriesStore,
};

/// Why a query failed.
#[derive(Debug, thiserror::Error)]
pub enum MetricsQueryError {
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Refused(#[from] SeriesError),
}

impl From<BudgetError> for MetricsQueryError {
    fn from(error: BudgetError) -> Self {
        Self::Query(error.into())
    }
}

impl MetricsQueryError {
    /// Whether other queries are the cause, so that it may succeed later.
    pub fn is_busy(&self) -> bool {
        matches!(
            self,
            Self::Query(QueryError::Budget(BudgetError::Busy))
                | Self::Refused(SeriesError::Budget(BudgetError::Busy))
        )
    }
}

/// Evaluates the queries of one request.
#[derive(Debug)]
pub struct MetricsReader {
    pub(crate) series: SeriesReader,
    /// The projects whose series it finds; none: all series, also those of hosts.
    pub projects: Option<BTreeSet<ProjectName>>,
    /// Why data is missing from the results so far.
    pub gaps: Vec<String>,
}

impl MetricsReader {
    pub(crate) fn new(series: SeriesReader) -> Self {
        Self { series, projects: None, gaps: Vec::new() }
    }

    pub fn budget(&self) -> &QueryBudget {
        self.series.budget()
    }

    /// The gaps so far, if samples may be missing: each is on two servers.
    pub(crate) fn take_gaps(&mut self) -> Vec<String> {
        let gaps = std::mem::take(&mut self.gaps);
        if gaps.len() == 1 && self.series.unreachable.len() == 1 { Vec::new() } else { gaps }
    }

    /// Every series is read here, so that no query can reach beyond `projects`.
    pub(crate) async fn select(
        &mut self,
        selection: SeriesSelection,
    ) -> Result<SeriesSet, MetricsQueryError> {
        let mut found = match self.projects.clone() {
            None => self.series.select(selection).await?,
            Some(mut projects) => {
                let mut all = SeriesSet::default();
                let before = self.budget().used();
                for project in projects.clone() {
                    if let Some(end) = self.series.earlier_project_end(&project) {
                        all.add(self.select_after(selection.clone(), &project, end).await?)?;
                        self.budget().settle(before + all.bytes())?;
                        projects.remove(&project);
                    }
                }
                let each = match projects.first() {
                    Some(only) if projects.len() == 1 => {
                        Ok(vec![Matcher::is(PROJECT, only.as_str())])
                    }
                    _ => Matcher::each_of(PROJECT, projects.iter().map(ProjectName::as_str)),
                };
                for matcher in each.map_err(|error| QueryError::Invalid(error.to_string()))? {
                    let mut limited = selection.clone();
                    limited.matchers.insert(0, matcher);
                    all.add(self.series.select(limited).await?)?;
                    self.budget().settle(before + all.bytes())?;
                }
                all
            }
        };
        self.gaps.append(&mut found.gaps);
        self.gaps.sort();
        self.gaps.dedup();
        Ok(found)
    }

    /// The series of one project, without what a deleted one of its name has left up to `end`.
    async fn select_after(
        &mut self,
        mut selection: SeriesSelection,
        project: &ProjectName,
        end: i64,
    ) -> Result<SeriesSet, SeriesError> {
        selection.matchers.insert(0, Matcher::is(PROJECT, project.as_str()));
        // Files have labels for their whole time, so only samples show whose series they are.
        let apart =
            if selection.labels_only { SeriesStore::first_time_apart_from(end) } else { i64::MAX };
        let from = selection.from.max(end);
        let to = selection.to.min(apart);
        let mut found = SeriesSet::default();
        if from < to {
            let samples = SeriesSelection { from, to, labels_only: false, ..selection.clone() };
            found = self.series.select(samples).await?;
            found.remove_until(end);
        }
        if apart < selection.to {
            found.add(
                self.series.select(SeriesSelection { from: from.max(apart), ..selection }).await?,
            )?;
        }
        Ok(found)
    }

    /// Evaluates an instant or range query. The result's memory stays reserved in the budget.
    pub async fn evaluate(
        &mut self,
        text: &str,
        (steps, once): (QuerySteps, Option<i64>),
    ) -> Result<QueryResult, MetricsQueryError> {
        let before = self.budget().used();
        let query = Query::parse_within(text, self.budget())?;
        let mut data = QueryData::within(self.budget().clone());
        for (key, selection) in query.selections(steps)? {
            data.put(key, self.select(selection).await?);
        }
        let answer = match once {
            Some(at) => query.evaluate_instant(at, &data)?,
            None => query.evaluate_range(steps, &data)?,
        };
        drop((query, data));
        self.budget().settle(before + answer.bytes())?;
        Ok(answer)
    }

    /// The series at one point in time, with their values.
    pub async fn at(
        &mut self,
        text: &str,
        at: i64,
    ) -> Result<Vec<(Labels, f64)>, MetricsQueryError> {
        Ok(match self.evaluate(text, (QuerySteps::once(at), Some(at))).await? {
            QueryResult::Vector(lines) => {
                lines.into_iter().map(|(labels, _, value)| (labels, value)).collect()
            }
            _ => Vec::new(),
        })
    }

    /// The labels of all series that match any of these selections.
    pub async fn labels(
        &mut self,
        selections: Vec<SeriesSelection>,
    ) -> Result<SeriesSet, MetricsQueryError> {
        let mut all = SeriesSet::default();
        let before = self.budget().used();
        for selection in selections {
            all.add(self.select(SeriesSelection { labels_only: true, ..selection }).await?)?;
            self.budget().settle(before + all.bytes())?;
        }
        Ok(all)
    }
}
