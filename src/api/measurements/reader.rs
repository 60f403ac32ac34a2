//! Evaluates PromQL queries against the metrics store, for several routes.
//!
//! A request runs on a thread of its own from its first query to its encoded response, with one
//! timeout and one memory budget.

use std::time::Duration;

use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::guard::ProjectScope;
use crate::api::work_queues::{READ_TIMEOUT, panicked, timed_out};
use crate::env::work::WorkQueue;
use crate::model::name::ProjectName;
use crate::model::time::Timestamp;
use crate::series::names::PROJECT;
use crate::series::promql::{Query, QueryData, QueryError, QueryResult, QuerySteps};
use crate::series::{
    BudgetError, Labels, Matcher, QueryBudget, SeriesError, SeriesSelection, SeriesSet,
};
use crate::server::{MetricsStore, SeriesReader};

/// Why a query failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MetricsQueryError {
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
    pub(super) fn is_busy(&self) -> bool {
        matches!(
            self,
            Self::Query(QueryError::Budget(BudgetError::Busy))
                | Self::Refused(SeriesError::Budget(BudgetError::Busy))
        )
    }
}

impl From<MetricsQueryError> for Problem {
    fn from(error: MetricsQueryError) -> Self {
        if error.is_busy() {
            Self::unavailable("throttled", error.to_string())
        } else {
            Self::invalid(error.to_string())
        }
    }
}

/// A timestamp in milliseconds, as series store it.
pub(crate) fn millis(at: Timestamp) -> i64 {
    i64::try_from(at.0).unwrap_or(i64::MAX)
}

/// The metrics store.
///
/// # Errors
/// The cluster collects no metrics.
pub(crate) fn history(context: &Context) -> Result<&MetricsStore, Problem> {
    context.history.as_ref().ok_or_else(|| Problem::unavailable("no_leader", "nothing is measured"))
}

/// Runs a request in its queue; none if it has timed out.
pub(super) async fn run_in_queue<F>(
    history: &MetricsStore,
    (queue, timeout): (&WorkQueue, Duration),
    work: impl FnOnce(MetricsReader) -> F,
) -> Option<std::io::Result<F::Output>>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let work = |cancellation| {
        work(MetricsReader {
            series: history.reader(cancellation),
            projects: ProjectScope::All,
            gaps: Vec::new(),
        })
    };
    tokio::time::timeout(timeout, async { queue.enter().await.run_async(work).await }).await.ok()
}

/// Runs a request with orch's own queries; `name` is for the message of its timeout.
pub(crate) async fn report<T: Send + 'static, F>(
    context: &Context,
    name: &str,
    work: impl FnOnce(MetricsReader) -> F,
) -> Result<T, Problem>
where
    F: Future<Output = Result<T, Problem>> + Send + 'static,
{
    let done = run_in_queue(history(context)?, (&context.work.reports, READ_TIMEOUT), work).await;
    done.ok_or_else(|| timed_out(name, "ask for one project or a shorter time"))?
        .map_err(panicked)?
}

/// Evaluates the queries of one request.
#[derive(Debug)]
pub(crate) struct MetricsReader {
    series: SeriesReader,
    /// The projects whose series it finds; those of hosts belong to none.
    pub(super) projects: ProjectScope,
    /// Why data is missing from the results so far.
    pub(crate) gaps: Vec<String>,
}

impl MetricsReader {
    pub(super) fn budget(&self) -> &QueryBudget {
        self.series.budget()
    }

    /// Every series is read here, so that no query can reach beyond `projects`.
    async fn select(&mut self, selection: SeriesSelection) -> Result<SeriesSet, MetricsQueryError> {
        let mut found = match &self.projects {
            ProjectScope::All => self.series.select(selection).await?,
            ProjectScope::Only(projects) => {
                let each = match projects.first().filter(|_| projects.len() == 1) {
                    Some(only) => Ok(vec![Matcher::is(PROJECT, only.as_str())]),
                    None => Matcher::each_of(PROJECT, projects.iter().map(ProjectName::as_str)),
                };
                let (mut all, before) = (SeriesSet::default(), self.budget().used());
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

    /// Evaluates an instant or range query. The result's memory stays reserved in the budget.
    pub(super) async fn evaluate(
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
    pub(crate) async fn at(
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
    pub(crate) async fn labels(
        &mut self,
        selections: Vec<SeriesSelection>,
    ) -> Result<SeriesSet, MetricsQueryError> {
        let (mut all, before) = (SeriesSet::default(), self.budget().used());
        for selection in selections {
            all.add(self.select(SeriesSelection { labels_only: true, ..selection }).await?)?;
            self.budget().settle(before + all.bytes())?;
        }
        Ok(all)
    }
}
