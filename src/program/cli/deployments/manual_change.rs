//! Warns before a change by hand that a source will undo. Never fails the change.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;

use crate::common::client::ApiCall;
use crate::common::context::Context;
use crate::common::failure::Failure;
use crate::common::job_status::fetch;
use crate::common::output::warn;
use crate::model::name::JobId;
use crate::view::Page;
use crate::view::jobs::job::JobStatus;
use crate::view::query::{ConsistencyChoice, ProjectRead};
use crate::view::sources::source::SourceRow;

/// The longest delay of the change.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Requests at the same time.
pub(crate) const PARALLEL_READS: usize = 50;

#[derive(Debug, Clone, Copy)]
pub(crate) enum ManualChange {
    Update,
    Scale,
    Stop,
}

impl ManualChange {
    fn is_drift(self, job: &JobStatus) -> bool {
        match self {
            Self::Update => true,
            Self::Scale => {
                ["autoscale", "replicas_owner"].into_iter().all(|key| job.spec[key].is_null())
            }
            Self::Stop => job.row.r#type != "batch",
        }
    }

    pub(crate) async fn warn_of_sources(self, mut jobs: Vec<JobId>, context: &Context) {
        // A stale read needs no leader.
        let client = context.client.quietly();
        let consistency = ConsistencyChoice::Stale;
        let context = Context { client, consistency, ..context.clone() };
        let lookup = async {
            if jobs.len() > 1 {
                let projects: BTreeSet<_> = jobs.iter().map(|job| job.project.clone()).collect();
                for project in projects {
                    let sources = rows(Some(project.to_string()), &context).await;
                    if context
                        .optional_if_found("the sources", sources)
                        .unwrap_or_default()
                        .is_empty()
                    {
                        jobs.retain(|job| job.project != project);
                    }
                }
            }
            let reads = jobs.iter().map(async |id| (id, fetch(id, &context).await));
            let mut reads = futures::stream::iter(reads).buffered(PARALLEL_READS);
            while let Some((id, job)) = reads.next().await {
                if let Some(job) =
                    context.optional_if_found(&format!("the source of job {id}"), job)
                    && let Some(source) = &job.source
                    && self.is_drift(&job)
                {
                    warn(&source.warning);
                }
            }
        };
        // The change itself reports servers that don't respond.
        let _ = tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(lookup)).await;
    }
}

pub(crate) async fn rows(
    project: Option<String>,
    context: &Context,
) -> Result<Vec<SourceRow>, Failure> {
    let query = ProjectRead { project, consistency: context.consistency };
    let page: Page<SourceRow> =
        context.client.json(ApiCall::get(["sources"]).query(&query)).await?;
    Ok(page.items)
}
