//! Prints the output of the migrations of `orch run` while they run. Without `logs:job`, or if their
//! node does not answer, there is none.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::common::context::Context;
use crate::common::failure::Failure;
use crate::common::output::escapes::plain;
use crate::common::output::note;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::monitoring::logs::for_each_line;
use crate::view::jobs::job::SubmittedJob;

/// How long the last lines are waited for.
const REST_TIMEOUT: Duration = Duration::from_secs(3);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

struct Migration {
    id: JobId,
    version: u64,
    /// The lines that were printed.
    shown: usize,
}

pub(crate) struct MigrationOutput {
    migrations: Vec<Migration>,
}

impl Migration {
    /// Reads all its output, and prints what is new.
    async fn print(&mut self, follow: bool, context: &Context) -> Result<(), Failure> {
        let Self { id, version, shown } = self;
        let mut seen = 0;
        let print = |line: String| {
            seen += 1;
            if seen > *shown {
                *shown = seen;
                note(&format!("{} | {}", id.name, plain(&line)));
            }
        };
        for_each_line(id, *version, follow, print, context).await
    }
}

impl MigrationOutput {
    /// For those of the `changed` jobs that are batch jobs on which another of `specs` depends.
    pub(crate) fn of<'j>(
        specs: &[&JobSpec],
        changed: impl Iterator<Item = &'j SubmittedJob>,
    ) -> Self {
        let needed = BTreeSet::from_iter(specs.iter().flat_map(|spec| spec.needs()));
        let migration = |job: &SubmittedJob| {
            let id = JobId { project: job.project.parse().ok()?, name: job.job.parse().ok()? };
            let is_batch =
                |spec: &&JobSpec| spec.id() == id && matches!(spec.kind, JobKind::Batch { .. });
            (needed.contains(&id) && specs.iter().any(is_batch)).then_some(Migration {
                id,
                version: job.version,
                shown: 0,
            })
        };
        Self { migrations: changed.filter_map(migration).collect() }
    }

    /// Prints the output until `work` ends, and then its rest.
    pub(crate) async fn show_during<T>(
        &mut self,
        work: impl Future<Output = T>,
        context: &Context,
    ) -> T {
        let context = &Context { client: context.client.quietly(), ..context.clone() };
        let follow = self.migrations.iter_mut().map(async |migration| {
            while !migration.print(true, context).await.is_err_and(|it| it.is_denied) {
                tokio::time::sleep(RECONNECT_DELAY).await;
            }
        });
        let follow = async {
            futures::future::join_all(follow).await;
            std::future::pending().await
        };
        let result = tokio::select! {
            result = work => result,
            never = follow => never,
        };
        let rest = self.migrations.iter_mut().map(|migration| migration.print(false, context));
        let _ = tokio::time::timeout(REST_TIMEOUT, futures::future::join_all(rest)).await;
        result
    }

    /// The jobs of which it has printed a line.
    pub(crate) fn shown_jobs(self) -> BTreeSet<String> {
        let shown = self.migrations.into_iter().filter(|migration| migration.shown > 0);
        shown.map(|migration| migration.id.to_string()).collect()
    }
}
