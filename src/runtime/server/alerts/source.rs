//! Where rules read series from, and the series `ALERTS`.

use futures::future::BoxFuture;

use crate::model::name::ProjectName;
use crate::queries::{MetricsQueryError, MetricsReader};
use crate::series::names::{ALERTS, PROJECT};
use crate::series::{Labels, QueryBudget, SampleBatch, SeriesSelection, SeriesSet, recorded};
use crate::state::State;

/// The series that rules are evaluated on.
pub trait RuleSource: Send {
    /// The selected series of a project, or all. With gaps only if samples may be missing.
    fn read(
        &mut self,
        selection: SeriesSelection,
        project: Option<ProjectName>,
    ) -> BoxFuture<'_, Result<SeriesSet, MetricsQueryError>>;

    /// The budget in which they are reserved.
    fn query_budget(&self) -> QueryBudget;

    /// Whether this is a server that can't be asked: no other one has its own metrics.
    fn is_unreachable(&self, instance: &str) -> bool;
}

impl RuleSource for MetricsReader {
    fn read(
        &mut self,
        selection: SeriesSelection,
        project: Option<ProjectName>,
    ) -> BoxFuture<'_, Result<SeriesSet, MetricsQueryError>> {
        Box::pin(async move {
            self.projects = project.map(|project| [project].into());
            let mut found = self.select(selection).await?;
            found.gaps = self.take_gaps();
            Ok(found)
        })
    }

    fn query_budget(&self) -> QueryBudget {
        self.budget().clone()
    }

    fn is_unreachable(&self, instance: &str) -> bool {
        self.series.unreachable.keys().any(|name| name.as_str() == instance)
    }
}

/// A sample for each active alert, in the project that sees the alert.
pub(crate) fn alert_series(state: &State, at: i64) -> Vec<SampleBatch> {
    let exported = format!("exported_{PROJECT}");
    let mut samples = state.alerts().active().map(|alert| {
        let project = match &alert.id.project {
            Some(project) => (PROJECT, project.as_str()),
            None => (exported.as_str(), alert.label(PROJECT)),
        };
        let own = alert.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let own = own.filter(|(name, _)| *name != PROJECT);
        (Labels::new(ALERTS, [("alertstate", alert.state()), project].into_iter().chain(own)), 1.0)
    });
    recorded::batches(at, &mut samples)
}
