//! The application of a release: the jobs that were submitted together, with those that earlier
//! releases had beside them. No application has a name or a record of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::ReleaseSubmission;
use super::submit::FormerJob;
use crate::model::deployments::release::{NoUndo, Release, ReleaseMember, ReleasedJob};
use crate::model::images::image::normalized;
use crate::model::name::{JobId, JobName};
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, JobVersion, State};

impl State {
    /// The job that is a member of a release, with its version then, if that is still kept.
    pub fn member_of(&self, release: &Release, name: &JobName) -> Option<(&Job, &JobVersion)> {
        let job = self.job(&release.id.job(name)).filter(|job| !job.purged)?;
        let version = job.version(release.members.get(name)?.version)?;
        // After its deletion, a job of the same name counts its versions again.
        (!release.deleted.contains_key(name)).then_some((&**job, version))
    }

    /// Whether a member of a release has the definition that it had then.
    pub fn is_as_released(&self, release: &Release, name: &JobName) -> bool {
        self.member_of(release, name)
            .is_some_and(|(job, then)| !job.stopped && job.definition() == then.submitted_as())
    }

    /// The last successful release of a job that is not stopped.
    pub fn live_release(&self, id: &JobId) -> Option<&Release> {
        self.job(id).filter(|job| !job.stopped)?;
        let newest = self.releases.with_member(id).find(|release| release.has_succeeded())?;
        self.member_of(newest, &id.name).map(|_| &**newest)
    }

    /// Whether a release has succeeded, still runs, and no later one of its application has
    /// succeeded.
    pub fn is_live(&self, release: &Release) -> bool {
        let runs = |name| self.member_of(release, name).is_some_and(|(job, _)| !job.stopped);
        let all = self.releases.of_project(&release.id.project);
        let mut later = all.take_while(|other| other.id.number > release.id.number);
        release.has_succeeded()
            && release.members.keys().any(runs)
            && !later.any(|other| other.has_succeeded() && share_members(other, release))
    }

    /// The newest release that has a job as it is defined now.
    pub fn release_of(&self, id: &JobId) -> Option<&Release> {
        let mut all = self.releases.with_member(id);
        all.find(|release| self.is_as_released(release, &id.name)).map(|release| &**release)
    }
}

pub(super) fn share_members(one: &Release, other: &Release) -> bool {
    one.members.keys().any(|name| other.members.contains_key(name))
}

impl ApplyContext<'_> {
    /// Adds to the release of a submission what concerns its whole application.
    pub(super) fn complete_application(
        &self,
        draft: &mut Release,
        submission: &ReleaseSubmission,
        former: &BTreeMap<JobId, FormerJob>,
    ) {
        let project = &draft.id.project.clone();
        draft.checkout.clone_from(&submission.checkout);
        draft.built = submission.built.get(project).cloned().unwrap_or_default();
        let own = submission.specs.iter().filter(|spec| spec.project == *project);
        let mut names = BTreeSet::from_iter(own.map(|spec| spec.name.clone()));
        let mut unseen = BTreeSet::from_iter(names.iter().chain(draft.removes.keys()).cloned());
        let mut has_succeeded = false;
        for earlier in self.state.releases.of_project(project) {
            self.work.add_each(earlier.members.len() + earlier.jobs.len(), cost::SCAN);
            let serves = |name| names.contains(name) && self.was_running(draft, name, former);
            has_succeeded |= earlier.has_succeeded()
                && earlier.members.keys().chain(earlier.jobs.keys()).any(serves);
            if unseen.extract_if(.., |name| earlier.members.contains_key(name)).count() > 0 {
                names.extend(earlier.members.keys().cloned());
            }
        }
        self.add_members(draft, names);

        let mut whole = draft.clone();
        self.take_over_open(&mut whole, former);
        let is_first = !has_succeeded && whole.jobs.values().all(|job| job.before.is_none());
        if !is_first {
            *draft = whole;
        }
        if submission.undoes_by_default && !draft.atomic {
            let first = is_first.then_some(NoUndo::FirstRelease);
            draft.no_undo = self.obstacle_to_undo(draft, submission, former).or(first);
            draft.atomic = draft.no_undo.is_none();
        }
    }

    /// Whether a job of a draft is in no release that is live or may become so. Then even unchanged
    /// files make one.
    pub(super) fn has_unrecorded_jobs(&self, draft: &Release) -> bool {
        let all = Vec::from_iter(self.state.releases.of_project(&draft.id.project));
        self.work.add_each(draft.jobs.len() * all.len(), cost::SCAN);
        draft.jobs.keys().any(|name| {
            let newest = all.iter().find(|release| release.members.contains_key(name));
            newest.is_none_or(|release| {
                (release.end.is_some() && !release.has_succeeded())
                    || !self.state.is_as_released(release, name)
            })
        })
    }

    fn was_running(
        &self,
        draft: &Release,
        name: &JobName,
        former: &BTreeMap<JobId, FormerJob>,
    ) -> bool {
        let id = draft.id.job(name);
        match former.get(&id) {
            Some(job) => job.definition.is_some(),
            None => {
                !draft.jobs.contains_key(name)
                    && self.state.job(&id).is_some_and(|job| !job.stopped)
            }
        }
    }

    /// Records the versions of those of the jobs that stay.
    pub(super) fn add_members(&self, release: &mut Release, names: BTreeSet<JobName>) {
        self.work.add_each(names.len(), cost::LOOKUP);
        for name in names.into_iter().filter(|name| !release.removes.contains_key(name)) {
            if let Some(job) = self.state.job(&release.id.job(&name)).filter(|job| !job.stopped) {
                let deferred = release.deferred.get(&name).copied();
                let version = deferred.unwrap_or(job.current().version);
                release.members.insert(name, ReleaseMember { version, is_batch: job.is_batch() });
            }
        }
    }

    /// Takes over the changes of the open releases that a draft supersedes. Its undo then returns to
    /// what was live before them, and not to a mixture.
    fn take_over_open(&self, draft: &mut Release, former: &BTreeMap<JobId, FormerJob>) {
        let definition_before = |id: &JobId| match former.get(id) {
            Some(job) => job.definition,
            None => self.state.job(id).filter(|job| !job.stopped).map(|job| job.definition()),
        };
        let all = self.state.releases.of_project(&draft.id.project);
        for open in all.filter(|release| release.end.is_none()) {
            self.work.add_each(open.jobs.len(), 2 * cost::LOOKUP);
            let unchanged_since = open.jobs.iter().filter(|(name, entry)| {
                !open.deleted.contains_key(*name)
                    && definition_before(&open.id.job(name)) == Some(entry.after)
            });
            let jobs = Vec::from_iter(unchanged_since);
            let is_superseded = jobs.iter().any(|(name, entry)| {
                draft.jobs.get(*name).is_some_and(|own| own.after != entry.after)
            });
            if !is_superseded {
                continue;
            }
            for (name, entry) in
                jobs.into_iter().filter(|(name, _)| !draft.removes.contains_key(*name))
            {
                let returned = if open.is_undo() { open.members.get(name) } else { None };
                let before = returned.map(|member| member.version).or(entry.before);
                let own = draft.jobs.entry(name.clone()).or_insert(*entry);
                *own = ReleasedJob { before, ..*own };
            }
            if !open.is_undo() {
                draft.built = open.built.clone().into_iter().chain(draft.built.clone()).collect();
            }
        }
    }

    /// Points the names that an undone release has moved at the images of the undo's members, so that
    /// the next submission does not deploy the undone build. A later push stays.
    pub(super) fn move_names_back(&mut self, undo: &mut Release, undone: &Release) {
        if undone.built.is_empty() {
            return;
        }
        let project = &undo.id.project;
        self.work.add_each(undo.members.len(), cost::ROW);
        let members = undo.members.keys().filter_map(|name| self.state.member_of(undo, name));
        let pins = Vec::from_iter(members.flat_map(|(job, then)| job.pushed_of(then.version)));
        let earlier =
            BTreeMap::from_iter(pins.into_iter().map(|(name, it)| (normalized(&name), it)));
        for (name, built) in &undone.built {
            self.work.add_each(undone.built.len(), cost::SCAN);
            // The name of a job that the release has added follows one with the same build.
            let mut alike = undone.built.iter().filter(|(_, other)| *other == built);
            let image =
                earlier.get(name).or_else(|| alike.find_map(|(other, _)| earlier.get(other)));
            if let Some(image) = image.filter(|image| *image != built)
                && self.state.pushed_images.named(project, name) == Some(built)
            {
                self.state.pushed_images.move_name(project, name, image);
                undo.built.insert(name.clone(), image.clone());
            }
        }
    }
}
