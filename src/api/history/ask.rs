//! Answers questions in PromQL about what was measured, for several routes.
//!
//! A request runs on a thread of its own from its first question to its encoded response, with one
//! timeout and one budget of memory.

use std::time::Duration;

use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::guard::Listed;
use crate::api::work::{READ_TIMEOUT, panicked, timed_out};
use crate::ground::work::WorkQueue;
use crate::model::name::ProjectName;
use crate::model::time::Timestamp;
use crate::series::names::PROJECT;
use crate::series::promql::{Answer, Data, Query, QueryError, Steps};
use crate::series::{Budget, BudgetError, Found, Labels, Matcher, Refused, Selection};
use crate::server::{History, SeriesReader};

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unanswered {
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Refused(#[from] Refused),
}

impl From<BudgetError> for Unanswered {
    fn from(error: BudgetError) -> Self {
        Self::Query(error.into())
    }
}

impl Unanswered {
    /// Whether other queries are the cause, so that it may succeed later.
    pub(super) fn is_busy(&self) -> bool {
        matches!(
            self,
            Self::Query(QueryError::Budget(BudgetError::Busy))
                | Self::Refused(Refused::Budget(BudgetError::Busy))
        )
    }
}

impl From<Unanswered> for Problem {
    fn from(error: Unanswered) -> Self {
        match error.is_busy() {
            true => Self::unavailable("throttled", error.to_string()),
            false => Self::invalid(error.to_string()),
        }
    }
}

/// A time as series have it.
pub(crate) fn millis(at: Timestamp) -> i64 {
    i64::try_from(at.0).unwrap_or(i64::MAX)
}

/// What was measured.
///
/// # Errors
/// This server is of a cluster that measures nothing.
pub(crate) fn history(context: &Context) -> Result<&History, Problem> {
    context.history.as_ref().ok_or_else(|| Problem::unavailable("no_leader", "nothing is measured"))
}

/// Runs a request in its queue; none if it has timed out.
pub(super) async fn within<F>(
    history: &History,
    (queue, timeout): (&WorkQueue, Duration),
    work: impl FnOnce(Reader) -> F,
) -> Option<std::io::Result<F::Output>>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let work = |cancellation| {
        work(Reader {
            series: history.reader(cancellation),
            projects: Listed::All,
            gaps: Vec::new(),
        })
    };
    tokio::time::timeout(timeout, async { queue.enter().await.run_async(work).await }).await.ok()
}

/// Runs a request whose questions are orch's own; `name` is for the message of its timeout.
pub(crate) async fn report<T: Send + 'static, F>(
    context: &Context,
    name: &str,
    work: impl FnOnce(Reader) -> F,
) -> Result<T, Problem>
where
    F: Future<Output = Result<T, Problem>> + Send + 'static,
{
    let done = within(history(context)?, (&context.work.reports, READ_TIMEOUT), work).await;
    done.ok_or_else(|| timed_out(name, "ask for one project or a shorter time"))?
        .map_err(panicked)?
}

/// Answers the questions of one request.
#[derive(Debug)]
pub(crate) struct Reader {
    series: SeriesReader,
    /// The projects whose series it finds; those of hosts belong to none.
    pub(super) projects: Listed,
    /// Why something is missing in the answers so far.
    pub(crate) gaps: Vec<String>,
}

impl Reader {
    pub(super) fn budget(&self) -> &Budget {
        self.series.budget()
    }

    /// Every series is read here, so that no query can reach beyond `projects`.
    async fn select(&mut self, selection: Selection) -> Result<Found, Unanswered> {
        let mut found = match &self.projects {
            Listed::All => self.series.select(selection).await?,
            Listed::Only(projects) => {
                let each = match projects.first().filter(|_| projects.len() == 1) {
                    Some(only) => Ok(vec![Matcher::is(PROJECT, only.as_str())]),
                    None => Matcher::each_of(PROJECT, projects.iter().map(ProjectName::as_str)),
                };
                let (mut all, before) = (Found::default(), self.budget().used());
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

    /// Answers a question for one point in time, or for several. The answer stays reserved.
    pub(super) async fn ask(
        &mut self,
        text: &str,
        (steps, once): (Steps, Option<i64>),
    ) -> Result<Answer, Unanswered> {
        let before = self.budget().used();
        let query = Query::parse_within(text, self.budget())?;
        let mut data = Data::within(self.budget().clone());
        for (key, selection) in query.needs(steps)? {
            data.put(key, self.select(selection).await?);
        }
        let answer = match once {
            Some(at) => query.at(at, &data)?,
            None => query.over(steps, &data)?,
        };
        drop((query, data));
        self.budget().settle(before + answer.bytes())?;
        Ok(answer)
    }

    /// The series of one point in time with their numbers.
    pub(crate) async fn at(
        &mut self,
        text: &str,
        at: i64,
    ) -> Result<Vec<(Labels, f64)>, Unanswered> {
        Ok(match self.ask(text, (Steps::once(at), Some(at))).await? {
            Answer::Vector(lines) => {
                lines.into_iter().map(|(labels, _, value)| (labels, value)).collect()
            }
            _ => Vec::new(),
        })
    }

    /// The labels of all series that match any of these selections.
    pub(crate) async fn labels(&mut self, selections: Vec<Selection>) -> Result<Found, Unanswered> {
        let (mut all, before) = (Found::default(), self.budget().used());
        for selection in selections {
            all.add(self.select(Selection { labels_only: true, ..selection }).await?)?;
            self.budget().settle(before + all.bytes())?;
        }
        Ok(all)
    }
}
