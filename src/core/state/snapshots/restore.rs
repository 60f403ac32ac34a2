//! Restores a snapshot through the log, chunk by chunk, and then replaces the state with it.
//!
//! So all servers replace their state at the same index. Counters and event indices never go back.
//! Access stays as it is, so that a backup brings back no revoked token.

use std::io::{self, Read};
use std::sync::Arc;

use imbl::Vector;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::snapshot;
use crate::format::Rule;
use crate::limits::{RESTORE_BYTES_MAX, RESTORE_CHUNK_BYTES};
use crate::machine::backlog::FollowUp;
use crate::machine::table::Table;
use crate::model::access::KeyId;
use crate::model::name::ProjectName;
use crate::model::time::{TimeShift, Timestamp};
use crate::volumes::OlderVolume;
use crate::{ApplyContext, Event, Rejected, RejectedCode, Reply, State};

/// What a restore replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// Only this project of the snapshot.
    pub project: Option<ProjectName>,
    /// Leave ZooKeeper's tree, sessions and imports as they are.
    pub keep_zk: bool,
    /// Also if keys of the snapshot are missing.
    pub without_keys: bool,
    /// Also the topics that exist, as always below format 4.
    pub replace_topics: bool,
    /// Pause all that acts on the outside; see [`restore_pause`](super::restore_pause).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
}

/// The chunks received so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct StagedSnapshot {
    pub(crate) chunks: Vector<Arc<[u8]>>,
    pub(crate) length: u64,
    /// When the last one arrived.
    pub(crate) at: Timestamp,
}

impl State {
    /// Whether the servers have a key in their keyrings.
    pub(crate) fn has_key(&self, id: &KeyId) -> bool {
        self.secrets.keys().contains(id) || self.access.sealed_by().any(|own| own == *id)
    }

    /// The older volumes to which the restore of a snapshot would take services.
    pub fn older_volumes_in<'s>(
        &'s self,
        saved: &'s Self,
        options: &'s RestoreOptions,
    ) -> impl Iterator<Item = OlderVolume> {
        let jobs = saved.jobs().filter(|(id, job)| {
            !job.purged && options.project.as_ref().is_none_or(|only| id.project == *only)
        });
        jobs.filter_map(|(_, job)| self.older_volume(job.spec()))
    }

    /// When the last chunk of an incomplete snapshot arrived.
    pub fn last_chunk_at(&self) -> Option<Timestamp> {
        (self.staging.length > 0).then_some(self.staging.at)
    }
}

/// The chunks as one stream.
struct StagedReader<'s, I> {
    next: I,
    rest: &'s [u8],
}

impl<'s, I: Iterator<Item = &'s Arc<[u8]>>> Read for StagedReader<'s, I> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.next.next() {
                Some(piece) => self.rest = piece,
                None => return Ok(0),
            }
        }
        self.rest.read(out)
    }
}

fn invalid<T>(message: String) -> Result<T, Rejected> {
    Err(Rejected::new(RejectedCode::Invalid, message))
}

impl ApplyContext<'_> {
    pub(crate) fn restore_chunk(&mut self, offset: u64, bytes: &[u8]) -> Result<Reply, Rejected> {
        if offset == 0 {
            self.state.staging = StagedSnapshot::default();
        }
        let staging = &mut self.state.staging;
        if offset != staging.length {
            let message = format!(
                "a piece at byte {offset} came where byte {} was expected; is someone else \
                 restoring too? Start again",
                staging.length
            );
            return Err(Rejected::new(RejectedCode::Conflict, message));
        }
        if bytes.len() > RESTORE_CHUNK_BYTES || offset + bytes.len() as u64 > RESTORE_BYTES_MAX {
            let message = format!("a snapshot over {RESTORE_BYTES_MAX} bytes can't be restored");
            return Err(Rejected::new(RejectedCode::TooLarge, message));
        }
        staging.length += bytes.len() as u64;
        staging.at = self.stamp.at;
        staging.chunks.push_back(bytes.into());
        Ok(Reply::Done)
    }

    /// Restores from the snapshot whose chunks have arrived, and removes those unless that is refused.
    pub(crate) fn with_uploaded<T>(
        &mut self,
        (length, checksum): (u64, u64),
        restore: impl FnOnce(&mut Self, State) -> Result<T, Rejected>,
    ) -> Result<T, Rejected> {
        let staging = std::mem::take(&mut self.state.staging);
        let result = self.read(&staging, length, checksum).and_then(|saved| restore(self, saved));
        if result.is_err() && self.state.has(Rule::KeptUploads) {
            self.state.staging = staging;
        }
        result
    }

    fn read(
        &self,
        staging: &StagedSnapshot,
        length: u64,
        checksum: u64,
    ) -> Result<State, Rejected> {
        let mut hasher = Xxh3::new();
        staging.chunks.iter().for_each(|chunk| hasher.update(chunk));
        if staging.length != length || hasher.digest() != checksum {
            return invalid("the snapshot did not arrive whole; start again".to_owned());
        }
        // Not the format that this release supports: all servers have to agree whether it can be
        // read.
        let format = self.state.format();
        let mut pieces = StagedReader { next: staging.chunks.iter(), rest: &[] };
        snapshot::read_up_to(&mut pieces, format)
            .or_else(|error| invalid(format!("the snapshot can't be read: {error}")))
    }

    /// Restores the snapshot with this length and checksum.
    pub(crate) fn restore_commit(
        &mut self,
        upload: (u64, u64),
        options: &RestoreOptions,
    ) -> Result<Reply, Rejected> {
        self.with_uploaded(upload, |all, saved| {
            if !options.without_keys && options.project.is_none() {
                all.check_restored_keys(&saved)?;
            }
            if let Some(older) = all.state.older_volumes_in(&saved, options).next() {
                return Err(Rejected::new(RejectedCode::Conflict, older.refusal()));
            }
            all.restore(saved, options)
        })
    }

    /// Refuses a snapshot if the servers lack a key that seals something in it.
    fn check_restored_keys(&self, restored: &State) -> Result<(), Rejected> {
        let secure = self.state.access.signer().is_some() && restored.only_project.is_none();
        let needed = restored.tables().map(Table::needed_keys);
        let missing = needed.into_iter().flatten().find(|id| !self.state.has_key(id));
        if secure && let Some(id) = missing {
            let id = hex::encode(id);
            return invalid(format!(
                "the snapshot comes from another cluster and is sealed with its key {id}; restore it \
                 with --keyring FILE, a copy of that cluster's keyring, or if that is lost with \
                 --without-keyring"
            ));
        }
        Ok(())
    }

    fn restore(&mut self, saved: State, options: &RestoreOptions) -> Result<Reply, Rejected> {
        if options.rehearsal {
            self.state
                .check_rehearsal(&saved, options.project.as_ref().or(saved.only_project()))?;
        }
        let reply = self.replace_state(saved, options)?;
        if options.rehearsal {
            self.begin_rehearsal();
        }
        Ok(reply)
    }

    /// Replaces the state, or one project.
    fn replace_state(
        &mut self,
        mut restored: State,
        options: &RestoreOptions,
    ) -> Result<Reply, Rejected> {
        // It was saved while cluster time was ahead, and its deadlines would not pass until then.
        if self.state.has(Rule::SettableTime) && restored.last.at > self.stamp.at {
            restored.shift_times(&TimeShift::uniform(self.stamp.at.ahead_of(restored.last.at)));
        }
        if self.state.has(Rule::HostData) && !restored.has(Rule::HostData) {
            restored.guard_host_data(&self.work);
        }
        if self.state.has(Rule::EndlessReschedules) && !restored.has(Rule::EndlessReschedules) {
            restored.lift_reschedule_limits(&self.work);
        }
        if let Some(project) = options.project.as_ref().or(restored.only_project()) {
            return self
                .restore_project(project, &restored, options.replace_topics)
                .map(|()| Reply::Done);
        }
        if self.state.has(Rule::AllPermissions) && !restored.has(Rule::AllPermissions) {
            restored.complete_permissions();
        }
        let saved = restored.clone();
        let now: &State = self.state;
        if options.keep_zk {
            restored.keep_zk_of(now);
        } else if !now.has(Rule::ZkRestores) {
            restored.zk.take_over_from(&now.zk);
        } else {
            restored.restore_zk_over(now)?;
        }
        let other = restored.cluster_id != now.cluster_id;
        let saved_format = restored.format();
        let saved_cluster = restored.cluster_id;
        for table in restored.tables_mut() {
            table.merge_current(now, other);
        }
        // Counters and time never go back, so that IDs stay unique and streams can resume.
        restored.cluster_id = now.cluster_id;
        restored.format = now.format;
        restored.staging = StagedSnapshot::default();
        restored.parts = now.parts.clone();
        restored.last = now.last;
        restored.time_set = now.time_set;
        restored.next_alloc = restored.next_alloc.max(now.next_alloc);
        restored.next_event = restored.next_event.max(now.next_event);
        restored.next_deployment = restored.next_deployment.max(now.next_deployment);
        restored.events = now.events.clone();
        restored.replies = now.replies.clone();
        restored.retired_servers = now.retired_servers.clone();
        restored.projects.users = restored.projects.users.max(now.projects.users);
        restored.ensure_projects();
        if now.has(Rule::RestoresKeepTopics) {
            restored.merge_topics(now, options.replace_topics);
        }
        if now.has(Rule::RestoresKeepProgress) && !other {
            restored.runs.keep_progress(&now.runs);
            for project in restored.projects.all() {
                restored.budgets.keep_spending(&now.budgets, &project.name);
            }
        }
        for (id, _) in restored.secrets.clone().all() {
            restored.ensure_project(&id.project, self.stamp.at);
        }
        for plan in now.backup_plans.all() {
            restored.ensure_project(&plan.id.project, self.stamp.at);
        }
        if !other {
            // Members are access, too.
            for project in restored.projects.clone().all() {
                let mut project = (**project).clone();
                let known = now.projects.get(&project.name);
                project.settings.members =
                    known.map(|one| one.settings.members.clone()).unwrap_or_default();
                restored.put_project(project);
            }
            restored.keep_tasks_ended(now);
        }
        restored.renew_orders(self.stamp.index);
        let before = std::mem::replace(self.state, restored);
        self.record_restore_pause(&before, &saved);
        self.keep_node_specs(&before);
        self.restore_volumes(&before, saved_format, saved_cluster);
        self.begin_separation();
        self.keep_all_auth_jobs(saved_format);
        self.sync_receivers();
        if before.has(Rule::RestoresKeepTopics) {
            // Restored triggers subscribe, and take what is waiting.
            for topic in self.state.topics.clone().all() {
                self.defer(FollowUp::Topic(topic.id.clone()));
            }
        }
        self.emit(Event::Restored);
        Ok(Reply::Done)
    }
}

impl State {
    /// The state that restoring `saved` would give, whatever keys it needs.
    pub fn after_restore(
        &self,
        saved: &Self,
        options: &RestoreOptions,
        at: Timestamp,
    ) -> Result<Self, Rejected> {
        let mut after = self.clone();
        let stamp = crate::Stamp { at: at.max(self.last.at), ..self.last };
        let mut context = ApplyContext::new(&mut after, stamp);
        context.restore(saved.clone(), options)?;
        context.follow_up();
        after.apply_to_completion(stamp, &crate::Command::Continue.into());
        Ok(after)
    }

    /// The snapshot that was uploaded, if it is complete. Reads all of it.
    pub fn staged(&self) -> Option<Self> {
        let mut pieces = StagedReader { next: self.staging.chunks.iter(), rest: &[] };
        snapshot::read_up_to(&mut pieces, self.format()).ok()
    }
}
