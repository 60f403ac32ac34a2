//! The leader's work on backups: it begins runs on their schedules, and makes each `run` as a call of
//! the outbox, so that the next leader repeats it. `repository` starts the workers.

mod before;
mod repository;
mod run;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

pub use self::repository::{BackupRepository, BackupRepositoryError};
use crate::ServerHandle;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::model::backup::{BackupId, BackupPlan};
use crate::model::name::ProjectName;
use crate::outbox::{self, Outbox};
use crate::secrets::vault::Vault;
use crate::state::backups::BackupAction;
use crate::state::{Command, State};

const SCHEDULE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct BackupController {
    pub vault: Vault,
    pub agents: ServerHandle,
}

impl Controller for BackupController {
    const NAME: &'static str = "backups";
    const SCOPE: Scope = Scope::Leader;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            tokio::select! {
                biased;
                done = outbox::run(&*self, self.vault.consensus(), context) => done,
                () = self.follow_schedules(context) => Ok(()),
            }
        })
    }
}

impl BackupController {
    fn state(&self) -> Arc<State> {
        self.vault.consensus().views().borrow().state.clone()
    }

    async fn follow_schedules(&self, context: &RunContext) {
        let consensus = self.vault.consensus();
        let mut views = consensus.event_views();
        while views.wait_for(|view| view.state.backup_plans().all().next().is_some()).await.is_ok()
        {
            let due = Vec::from_iter(self.state().backup_plans().all().filter_map(|plan| {
                let (_, retry) = plan.next_run().filter(|(at, _)| *at <= consensus.state_time())?;
                Some(
                    BackupAction::Due { after: plan.runs.first().map(|run| run.id), retry }
                        .on(&plan.id),
                )
            }));
            // A snapshot with a wrong time would later be taken for the newest.
            let is_held = consensus.clock_doubt().is_some();
            let due = if is_held { Vec::new() } else { due };
            for command in due {
                if let Err(error) = consensus.propose(command.into()).await {
                    context.failed(format!("can't begin a backup: {error}"));
                }
            }
            tokio::time::sleep(SCHEDULE_INTERVAL).await;
        }
    }
}

impl Outbox for BackupController {
    const CONCURRENCY: usize = crate::limits::BACKUP_RUNS_IN_FLIGHT;
    type Key = BackupId;
    type Input = (Arc<BackupPlan>, u64);

    fn pending(state: &State) -> impl Iterator<Item = (&BackupId, Self::Input)> {
        let plans = state.backup_plans().all();
        plans.filter_map(|plan| Some((&plan.id, (plan.clone(), plan.running()?.id))))
    }

    fn project(id: &BackupId) -> Option<&ProjectName> {
        Some(&id.project)
    }

    fn subject(id: &BackupId) -> String {
        format!("backup {id}")
    }

    async fn call(&self, id: &BackupId, (plan, run): Self::Input) -> Option<Command> {
        let mut views = self.vault.consensus().event_views();
        let is_current = |state: &State| {
            state.backup_plans().get(id).and_then(|it| it.running()).is_some_and(|it| it.id == run)
        };
        let cancelled =
            async { while is_current(&self.state()) && views.changed().await.is_ok() {} };
        tokio::select! {
            report = run::run(self, &plan, run) => {
                Some(BackupAction::Report { run, report, saved: Vec::new(), has_ended: true }.on(id))
            }
            () = cancelled => None,
        }
    }
}
