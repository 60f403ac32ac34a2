//! The records of releases, and the counter of each project.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::limits::{RELEASES_KEPT, RELEASES_RETURNABLE};
use crate::machine::table::CounterJump;
use crate::model::deployments::release::{JobDeletion, JobRemoval, Release, ReleaseEnd, ReleaseId};
use crate::model::name::{JobId, ProjectName};
use crate::model::values::work;
use crate::state::machine::cost;
use crate::state::machine::table::Table;
use crate::state::{ApplyContext, State};

/// The newest releases of a job whose earlier versions are kept. A submission has a record while it
/// is applied, even if it turns out to change nothing, so one would not be enough.
const PROTECTING_RELEASES: usize = 2;

/// Empty below format 5.
#[derive(Debug, Clone, Default)]
pub struct ReleaseTable {
    all: OrdMap<ReleaseId, Arc<Release>>,
    /// The number of each project's last release.
    counters: OrdMap<ProjectName, u64>,
    // Indexes, derived from `all`.
    open: OrdSet<ReleaseId>,
    by_job: OrdMap<JobId, OrdSet<u64>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum ReleaseRow {
    Counter(ProjectName, u64),
    Record(Arc<Release>),
}

impl ReleaseTable {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn get(&self, id: &ReleaseId) -> Option<&Arc<Release>> {
        self.all.get(id)
    }

    /// By project, oldest first.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Release>> {
        self.all.values()
    }

    /// Those that have not ended.
    pub fn open(&self) -> impl Iterator<Item = &Arc<Release>> {
        self.open.iter().filter_map(|id| self.all.get(id))
    }

    /// Those of a project, newest first.
    pub fn of_project(
        &self,
        project: &ProjectName,
    ) -> impl Iterator<Item = &Arc<Release>> + use<'_> {
        let first = ReleaseId { project: project.clone(), number: 0 };
        let project = project.clone();
        let own = self.all.range(first..).take_while(|(id, _)| id.project == project);
        Vec::from_iter(own.map(|(_, release)| release)).into_iter().rev()
    }

    /// Those that change or remove a job, newest first.
    pub fn of_job(&self, id: &JobId) -> impl Iterator<Item = &Arc<Release>> + use<'_> {
        let project = id.project.clone();
        let numbers = self.by_job.get(id).into_iter().flat_map(|numbers| numbers.iter().rev());
        numbers.filter_map(move |number| {
            self.all.get(&ReleaseId { project: project.clone(), number: *number })
        })
    }

    /// Whether the newest release of a job has yet to stop it, or has ended before it did.
    pub fn is_leaving(&self, id: &JobId) -> bool {
        let removal = self.of_job(id).next().and_then(|release| release.removes.get(&id.name));
        removal.is_some_and(JobRemoval::is_pending)
    }

    /// Those whose application has a job, newest first.
    pub fn with_member(&self, id: &JobId) -> impl Iterator<Item = &Arc<Release>> + use<'_> {
        let name = id.name.clone();
        self.of_project(&id.project).filter(move |release| release.members.contains_key(&name))
    }

    /// Those of a project to which it can return.
    fn returnable(&self, project: &ProjectName) -> impl Iterator<Item = &Arc<Release>> + use<'_> {
        let whole = self.of_project(project).filter(|release| !release.members.is_empty());
        whole.filter(|release| release.has_succeeded()).take(RELEASES_RETURNABLE)
    }

    /// The versions of a job that an undo may need.
    pub(crate) fn kept_versions(&self, id: &JobId) -> BTreeSet<u64> {
        let mut kept = BTreeSet::new();
        for release in self.of_job(id).take(PROTECTING_RELEASES) {
            kept.extend(release.before(&id.name));
            kept.extend(release.deferred.get(&id.name));
        }
        let open = self.with_member(id).take(1);
        let members = self.returnable(&id.project).chain(open);
        kept.extend(members.filter_map(|release| Some(release.members.get(&id.name)?.version)));
        kept
    }

    pub(super) fn last_number(&self, project: &ProjectName) -> u64 {
        self.counters.get(project).copied().unwrap_or(0)
    }

    /// Replaces a record by one with the same jobs.
    pub(super) fn update(&mut self, release: Arc<Release>) {
        if release.end.is_some() {
            self.open.remove(&release.id);
        } else {
            self.open.insert(release.id.clone());
        }
        self.all.insert(release.id.clone(), release);
    }

    pub(super) fn insert(&mut self, release: Arc<Release>) {
        for name in release.names().filter(|name| !release.deleted.contains_key(*name)) {
            self.by_job.entry(release.id.job(name)).or_default().insert(release.id.number);
        }
        self.update(release);
    }

    pub(super) fn remove(&mut self, id: &ReleaseId) {
        let Some(release) = self.all.remove(id) else { return };
        self.open.remove(id);
        for job in release.names().map(|name| id.job(name)) {
            if let Some(numbers) = self.by_job.get_mut(&job) {
                numbers.remove(&id.number);
                if numbers.is_empty() {
                    self.by_job.remove(&job);
                }
            }
        }
    }

    fn remove_records(&mut self, project: &ProjectName) {
        for id in Vec::from_iter(self.of_project(project).map(|release| release.id.clone())) {
            self.remove(&id);
        }
    }

    /// Later writes that the state lacks may have ended them, so they must stop and undo nothing.
    fn supersede_open(&mut self) {
        for id in &std::mem::take(&mut self.open) {
            if let Some(release) = self.all.get_mut(id) {
                Arc::make_mut(release).end = Some(ReleaseEnd::Superseded);
            }
        }
    }

    fn is_newest_of_a_job(&self, release: &Release) -> bool {
        release.names().any(|name| {
            self.of_job(&release.id.job(name)).next().is_some_and(|newest| newest.id == release.id)
        })
    }
}

impl Table for ReleaseTable {
    type Row = ReleaseRow;

    fn rows(&self) -> impl Iterator<Item = ReleaseRow> {
        let counters =
            self.counters.iter().map(|(project, last)| ReleaseRow::Counter(project.clone(), *last));
        counters.chain(self.all.values().cloned().map(ReleaseRow::Record))
    }

    fn put_row(&mut self, row: ReleaseRow) {
        match row {
            ReleaseRow::Counter(project, last) => {
                self.counters.insert(project, last);
            }
            ReleaseRow::Record(release) => self.insert(release),
        }
    }

    /// A number never stands for two releases.
    fn merge_current(&mut self, now: &State, _from_other_cluster: bool) {
        for (project, last) in &now.releases.counters {
            let last = self.last_number(project).max(*last);
            self.counters.insert(project.clone(), last);
        }
        self.supersede_open();
    }

    /// The next number follows that of the recovery; see [`State::number_after`].
    fn recover(&mut self, _jump: CounterJump) {
        self.supersede_open();
    }

    fn project_removal_work(&self, project: &ProjectName) -> u64 {
        self.of_project(project).map(|release| release.names().count() as u64 * cost::ROW).sum()
    }

    fn remove_project(&mut self, project: &ProjectName) {
        self.remove_records(project);
        self.counters.remove(project);
    }

    /// The restored jobs have other versions than the records name.
    fn restore_project(&mut self, project: &ProjectName, _backup: &State) {
        self.remove_records(project);
    }
}

impl ApplyContext<'_> {
    /// Adds the next release of a project, and removes the old ones that nothing needs.
    pub(super) fn store_release(&mut self, release: Release) {
        let project = release.id.project.clone();
        self.work.add_each(release.names().count(), cost::ROW);
        self.work.add_each(release.members.len(), cost::LOOKUP);
        let table = &mut self.state.releases;
        table.counters.insert(project.clone(), release.id.number);
        table.insert(Arc::new(release));
        let returnable = Vec::from_iter(table.returnable(&project).map(|one| one.id.number));
        for old in Vec::from_iter(table.of_project(&project).skip(RELEASES_KEPT).cloned()) {
            self.work.add_each(old.names().count(), cost::LOOKUP);
            if old.end.is_some()
                && !returnable.contains(&old.id.number)
                && !table.is_newest_of_a_job(&old)
            {
                table.remove(&old.id);
            }
        }
    }

    /// A copy of a record, for [`ReleaseTable::update`].
    pub(super) fn copy_release(&self, release: &Release) -> Release {
        self.work.add(cost::ROW + work::of(release));
        release.clone()
    }

    /// Follows the deletion of a job, after which its version numbers are used again.
    pub(crate) fn forget_released_job(&mut self, id: &JobId, is_purged: bool) {
        let deletion = if is_purged { JobDeletion::Purged } else { JobDeletion::Expired };
        let table = &self.state.releases;
        let as_member = table.with_member(id).filter(|one| !one.deleted.contains_key(&id.name));
        let named = table.of_job(id).chain(as_member).map(|one| (one.id.number, one.clone()));
        for known in BTreeMap::from_iter(named).into_values() {
            let mut release = self.copy_release(&known);
            release.deleted.insert(id.name.clone(), deletion);
            self.state.releases.update(Arc::new(release));
        }
        self.state.releases.by_job.remove(id);
    }
}
