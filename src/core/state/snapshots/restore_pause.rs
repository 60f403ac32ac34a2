//! What restores have paused, so that a copy of a cluster does not act as its original. Empty below
//! format 5.
//!
//! A rehearsal is one fact, which the supervisor of controllers and the planners ask. Receivers of
//! another cluster wait for a new agent. Backups, pools and sources have pauses of their own, which
//! operators also use, so the table only records which of those a restore has caused.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::backups::BackupAction;
use crate::format::Rule;
use crate::machine::table::{CounterJump, Table};
use crate::model::alerts::notification::ReceiverId;
use crate::model::backups::{BackupEvent, BackupId, BackupPlan};
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::JobKind;
use crate::model::name::{PoolName, ProjectName, SourceId};
use crate::model::nodes::pool::{Pool, PoolEvent};
use crate::model::sources::source::SourceEvent;
use crate::model::time::{TimeShift, Timestamp};
use crate::sources::SourceAction;
use crate::{ApplyContext, Command, Event, Job, Rejected, RejectedCode, Reply, State};

/// Why something does not start in a rehearsal, as a clause.
pub const REHEARSAL_WAIT: &str = "paused, since the cluster is a rehearsal; only if the original \
     cluster is gone for good, end that with: orch snapshot resume";

/// Why a service of a rehearsal's snapshot does not start, as a clause.
const SERVICE_WAIT: &str = "paused, since the cluster is a rehearsal; if its hosts can't reach the \
     original cluster or its outside services, run: orch snapshot resume --services";

/// An object that acts on the outside.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PausedObject {
    Receiver(ReceiverId),
    Backup(BackupId),
    Pool(PoolName),
    Source(SourceId),
}

impl PausedObject {
    /// Its project; none if it belongs to the cluster.
    pub fn project(&self) -> Option<&ProjectName> {
        match self {
            Self::Receiver(id) => id.project.as_ref(),
            Self::Backup(id) => Some(&id.project),
            Self::Pool(_) => None,
            Self::Source(id) => Some(&id.project),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestorePause {
    /// The time of the last restore of a rehearsal.
    rehearsal: Option<Timestamp>,
    /// Some may have been resumed or removed since.
    objects: BTreeSet<PausedObject>,
    /// While receivers wait: the agents from before the restore. They don't end the wait, since
    /// every `orch dev` has one.
    known_agents: Option<BTreeSet<u64>>,
    /// The services and system jobs of a rehearsal's snapshot don't start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    holds_services: bool,
}

/// Has a row only after a restore that has paused something.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RestorePauseTable(Option<Arc<RestorePause>>);

impl RestorePauseTable {
    fn objects(&self) -> impl Iterator<Item = &PausedObject> {
        self.0.iter().flat_map(|pause| &pause.objects)
    }

    fn contains(&self, object: &PausedObject) -> bool {
        self.0.as_ref().is_some_and(|pause| pause.objects.contains(object))
    }

    fn known_agents(&self) -> Option<&BTreeSet<u64>> {
        self.0.as_ref()?.known_agents.as_ref()
    }

    fn edit(&mut self, edit: impl FnOnce(&mut RestorePause)) {
        let mut pause = self.0.take().unwrap_or_default();
        edit(Arc::make_mut(&mut pause));
        if pause.rehearsal.is_some() || !pause.objects.is_empty() {
            self.0 = Some(pause);
        }
    }

    /// Drops an object that an operator has replaced or removed.
    pub(crate) fn forget(&mut self, object: &PausedObject) {
        if self.contains(object) {
            self.edit(|pause| pause.objects.retain(|other| other != object));
        }
    }

    /// Resumes the receivers if this agent is new.
    pub(crate) fn on_agent_registered(&mut self, agent_id: u64) {
        if self.known_agents().is_some_and(|known| !known.contains(&agent_id)) {
            self.edit(|pause| {
                pause.known_agents = None;
                pause.objects.retain(|object| !matches!(object, PausedObject::Receiver(_)));
            });
        }
    }
}

impl Table for RestorePauseTable {
    type Row = Arc<RestorePause>;

    fn rows(&self) -> impl Iterator<Item = Self::Row> {
        self.0.clone().into_iter()
    }

    fn put_row(&mut self, row: Self::Row) {
        self.0 = Some(row);
    }

    fn shift_times(&mut self, by: &TimeShift) {
        self.edit(|pause| pause.rehearsal = pause.rehearsal.map(|at| by.apply(at)));
    }

    /// A recovery pauses all pools for a reason of its own.
    fn recover(&mut self, _: CounterJump) {
        self.edit(|pause| pause.objects.retain(|object| !matches!(object, PausedObject::Pool(_))));
    }

    fn remove_project(&mut self, project: &ProjectName) {
        self.edit(|pause| pause.objects.retain(|object| object.project() != Some(project)));
    }
}

fn conflict(message: String) -> Result<(), Rejected> {
    Err(Rejected::new(RejectedCode::Conflict, message))
}

impl State {
    fn rehearsal_since(&self) -> Option<Timestamp> {
        self.restore_pause.0.as_ref()?.rehearsal
    }

    /// Whether the cluster is a copy that must not act on the outside.
    pub fn is_rehearsal(&self) -> bool {
        self.rehearsal_since().is_some()
    }

    /// Whether an allocation came with a rehearsal's snapshot, and so runs in the original cluster.
    pub fn is_of_original(&self, alloc: &Allocation) -> bool {
        self.rehearsal_since().is_some_and(|since| alloc.created_at <= since)
    }

    /// Whether a job is unfinished batch work that came with a rehearsal's snapshot.
    pub fn is_batch_paused(&self, job: &Job) -> bool {
        self.rehearsal_since().is_some_and(|since| job.current().at <= since)
            && job.active()
            && matches!(job.spec().kind, JobKind::Batch { .. })
    }

    /// Whether the services of a rehearsal's snapshot wait for [`Command::ResumeServices`].
    pub fn holds_services(&self) -> bool {
        self.restore_pause.0.as_ref().is_some_and(|pause| pause.holds_services)
    }

    /// Whether a job is one of those. Its versions don't count, since the cluster makes some itself.
    pub fn is_service_paused(&self, job: &Job) -> bool {
        self.holds_services()
            && self.rehearsal_since().is_some_and(|since| job.created_at <= since)
            && job.active()
            && matches!(job.spec().kind, JobKind::Service { .. } | JobKind::System)
    }

    /// Why a rehearsal keeps a job from starting, as a clause.
    pub fn rehearsal_wait(&self, job: &Job) -> Option<&'static str> {
        let batch = self.is_batch_paused(job).then_some(REHEARSAL_WAIT);
        batch.or_else(|| self.is_service_paused(job).then_some(SERVICE_WAIT))
    }

    pub fn is_receiver_paused(&self, id: &ReceiverId) -> bool {
        self.is_rehearsal() || self.restore_pause.contains(&PausedObject::Receiver(id.clone()))
    }

    /// The objects that act again after [`Command::ResumeRestore`].
    pub fn paused_by_restore(&self) -> BTreeSet<PausedObject> {
        let mut all = BTreeSet::from_iter(self.still_paused().cloned());
        if self.is_rehearsal() {
            let objects = self.outside_objects(self.last.at);
            all.extend(objects.filter(|(_, is_paused)| !is_paused).map(|(object, _)| object));
        }
        all
    }

    /// The objects that are paused as a restore has left them.
    fn still_paused(&self) -> impl Iterator<Item = &PausedObject> {
        self.restore_pause.objects().filter(|object| match object {
            PausedObject::Receiver(id) => self.notifications.queue(id).is_some(),
            PausedObject::Backup(id) => self.backup_plans.get(id).is_some_and(|it| it.is_paused),
            PausedObject::Pool(name) => self.pools.get(name).is_some_and(|pool| pool.paused),
            PausedObject::Source(id) => {
                self.sources.get(id).is_some_and(|source| source.is_suspended_by_restore())
            }
        })
    }

    /// All objects that act on the outside, each with whether it has a pause of its own.
    fn outside_objects(&self, now: Timestamp) -> impl Iterator<Item = (PausedObject, bool)> {
        let receivers = self.notifications.queues();
        let receivers = receivers.map(|it| (PausedObject::Receiver(it.receiver.id.clone()), false));
        let backups = self.backup_plans.all();
        let backups = backups.map(|plan| (PausedObject::Backup(plan.id.clone()), plan.is_paused));
        let pools = self.pools.all();
        let pools = pools.map(|pool| (PausedObject::Pool(pool.spec.name.clone()), pool.paused));
        let sources = self.sources.all().map(move |(id, source)| {
            let suspension = source.suspension.as_ref();
            let is_paused = suspension.is_some_and(|it| it.until.is_none_or(|until| now < until));
            (PausedObject::Source(id.clone()), is_paused)
        });
        receivers.chain(backups).chain(pools).chain(sources)
    }

    /// The objects that are paused for another reason than a restore.
    fn paused_otherwise(&self, now: Timestamp) -> BTreeSet<PausedObject> {
        let restored = BTreeSet::from_iter(self.still_paused());
        let paused = self.outside_objects(now).filter(|(_, is_paused)| *is_paused);
        paused.map(|(object, _)| object).filter(|object| !restored.contains(object)).collect()
    }

    /// Refuses a rehearsal that would pause a cluster in use. `only` is the project to restore.
    pub(super) fn check_rehearsal(
        &self,
        saved: &Self,
        only: Option<&ProjectName>,
    ) -> Result<(), Rejected> {
        if self.is_rehearsal() {
            return Ok(());
        }
        if saved.cluster_id == self.cluster_id {
            let message = "--rehearsal would replace and pause the cluster that the snapshot comes \
                           from; start a new server, and pass its --addr";
            return conflict(message.to_owned());
        }
        match only.and_then(|only| self.jobs().find(|(id, _)| id.project != *only)) {
            Some((id, _)) => conflict(format!(
                "--rehearsal pauses the whole cluster, which also has job {id}; start a new server, \
                 and pass its --addr"
            )),
            None => Ok(()),
        }
    }

    /// Refuses work that would wait for a controller that a rehearsal has paused.
    pub(crate) fn check_not_paused(&self, command: &Command) -> Result<(), Rejected> {
        if !self.is_rehearsal() {
            return Ok(());
        }
        match command {
            Command::ChangeBackup(change)
                if change.action.starts_run()
                    || matches!(change.action, BackupAction::Put { start: true, .. }) =>
            {
                conflict(format!("backups are {REHEARSAL_WAIT}"))
            }
            Command::ChangeSource(change) => match change.action {
                SourceAction::Put(_)
                | SourceAction::Resume
                | SourceAction::Request(_)
                | SourceAction::Rollback { .. } => {
                    conflict(format!("sources are {REHEARSAL_WAIT}"))
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

impl ApplyContext<'_> {
    /// Records what the restore of `saved` over `before` has paused. A rehearsal continues.
    pub(crate) fn record_restore_pause(&mut self, before: &State, saved: &State) {
        if !self.state.has(Rule::RestorePauses) {
            return;
        }
        let now = self.stamp.at;
        let mut otherwise = before.paused_otherwise(now);
        otherwise.extend(saved.paused_otherwise(now));
        let paused = self.state.outside_objects(now).filter(|(_, is_paused)| *is_paused);
        let mut objects = BTreeSet::from_iter(paused.map(|(object, _)| object));
        objects.retain(|object| !otherwise.contains(object));
        let mut has_receivers = false;
        for queue in self.state.notifications.queues() {
            let known = before.notifications.queue(&queue.receiver.id);
            let is_new = known.is_none_or(|known| known.receiver.sealed != queue.receiver.sealed);
            let object = PausedObject::Receiver(queue.receiver.id.clone());
            if (is_new && saved.cluster_id != before.cluster_id)
                || before.restore_pause.contains(&object)
            {
                objects.insert(object);
                has_receivers = true;
            }
        }
        let known_agents: Option<BTreeSet<u64>> = has_receivers.then(|| {
            let earlier = before.restore_pause.known_agents().into_iter().flatten().copied();
            before.nodes().map(|node| node.agent_id).chain(earlier).collect()
        });
        let rehearsal = before.is_rehearsal().then_some(now);
        let holds_services = rehearsal.is_some() && self.state.has(Rule::PausedServices);
        self.state.restore_pause.edit(|pause| {
            *pause = RestorePause { rehearsal, objects, known_agents, holds_services };
        });
    }

    pub(super) fn begin_rehearsal(&mut self) {
        let now = self.stamp.at;
        let holds_services = self.state.has(Rule::PausedServices);
        self.state.restore_pause.edit(|pause| {
            pause.rehearsal = Some(now);
            pause.holds_services = holds_services;
        });
    }

    pub(crate) fn resume_services(&mut self) -> Reply {
        self.state.restore_pause.edit(|pause| pause.holds_services = false);
        Reply::Done
    }

    pub(crate) fn resume_restore(&mut self) -> Reply {
        let objects = Vec::from_iter(self.state.still_paused().cloned());
        self.state.restore_pause = RestorePauseTable::default();
        for object in objects {
            self.resume_object(object);
        }
        Reply::Done
    }

    fn resume_object(&mut self, object: PausedObject) {
        let message = "resumed after a restore".to_owned();
        match object {
            PausedObject::Receiver(_) => {}
            PausedObject::Backup(backup) => {
                let Some(known) = self.state.backup_plans.get(&backup) else { return };
                let plan = BackupPlan { is_paused: false, ..BackupPlan::clone(known) };
                self.state.backup_plans.put_row(Arc::new(plan));
                self.emit(Event::BackupChanged { backup, change: BackupEvent::Written, message });
            }
            PausedObject::Pool(name) => {
                let Some(known) = self.state.pools.get(&name) else { return };
                let pool = Pool { paused: false, index: self.stamp.index, ..Pool::clone(known) };
                self.state.pools.put_row(Arc::new(pool));
                let name = name.to_string();
                self.emit(Event::PoolChanged { name, change: PoolEvent::Written, message });
            }
            PausedObject::Source(source) => {
                self.state.sources.end_suspension(&source);
                let message = String::new();
                self.emit(Event::SourceChanged { source, change: SourceEvent::Resumed, message });
            }
        }
    }
}
