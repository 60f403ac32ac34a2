//! Saves the host paths and anonymous volumes of a group at the same moment as its named volumes,
//! which their failure does not keep from being saved.

use std::path::Path;

use tokio::sync::watch;

use super::queue::describe;
use super::{BackupAttempt, BackupRunError, SavedGroup};
use crate::AgentCallError;
use crate::model::backups::{BackupSnapshot, BackupTarget, CopyBackup, name_in_command};
use crate::model::reason::search;
use crate::model::volumes::volume::VolumeIdentity;
use crate::rpc::AgentErrorCode;
use crate::rpc::backup::WorkerProgress;
use crate::rpc::v1::VolumeRequest;
use crate::state::backups::BackupSource;
use crate::state::volumes::SavedCopy;
use crate::volumes::list;

impl BackupAttempt<'_> {
    /// What was saved of a group, and the errors for the rest.
    pub(super) async fn save_parts(
        &self,
        group: &[BackupSource],
        progress: watch::Sender<WorkerProgress>,
    ) -> (Option<SavedGroup>, Vec<String>) {
        let mut errors = Vec::new();
        let mut usable = Vec::new();
        for source in group {
            if source.is_mount()
                && let Err(why) = self.inspect_mount(source, &BackupSnapshot::default()).await
            {
                errors.push(self.mount_error(std::slice::from_ref(source), &why));
            } else {
                usable.push(source.clone());
            }
        }
        let mut saved = self.save_group(&usable, progress.clone()).await;
        let (mounts, named): (Vec<_>, Vec<_>) = usable.into_iter().partition(|it| it.is_mount());
        if let Err(why) = &saved
            && !mounts.is_empty()
        {
            let error = self.mount_error(&mounts, why);
            saved = self.save_group(&named, progress).await;
            // Otherwise the named volumes are the cause, and an exclusion would not help.
            let follows =
                || format!("{}: not saved without {}", describe(&mounts), describe(&named));
            errors.push(if saved.is_ok() { error } else { follows() });
        }
        match saved {
            Ok(saved) => (saved, errors),
            Err(why) => {
                let why = self.with_own_remedy(&named, why).await;
                errors.insert(0, format!("{}: {why}", describe(&named)));
                (None, errors)
            }
        }
    }

    /// The mount as its node has it now; none if it is on no local disk.
    pub(super) async fn inspect_mount(
        &self,
        source: &BackupSource,
        snapshot: &BackupSnapshot,
    ) -> Result<Option<SavedCopy>, BackupRunError> {
        let BackupSource { volume, copy, record, .. } = source;
        let failed = |why: &str| BackupRunError::WithRemedy(why.to_owned());
        if let BackupTarget::Directory { node, path } = &self.plan.spec.target
            && *node == copy.node
            && Path::new(path).starts_with(&volume.name)
        {
            return Err(failed("it has the target of this backup"));
        }
        let state = self.controller.state();
        state.check_unfenced(&copy.node, volume).map_err(BackupRunError::Fenced)?;
        let request =
            VolumeRequest { name: source.name(), process: volume.is_process, ..Default::default() };
        let found = match list(&self.repository, &copy.node, request).await {
            // Only an agent that does not know such names refuses one.
            Err(AgentCallError::Reported { code: AgentErrorCode::Refused, .. }) => {
                return Err(failed("its agent is older than 0.6.0"));
            }
            listed => listed?.pop().ok_or_else(|| failed("it is missing"))?,
        };
        let backup = CopyBackup {
            backup: self.plan.id.clone(),
            series: record.series().unwrap_or_default().to_owned(),
            at: snapshot.at,
            is_restored: false,
        };
        let identity = VolumeIdentity(found.identity);
        let saved = SavedCopy { volume: volume.clone(), copy: copy.clone(), identity, backup };
        Ok((!found.has_driver).then_some(saved))
    }

    fn mount_error(&self, mounts: &[BackupSource], why: &BackupRunError) -> String {
        let put = |flag: &str| {
            let each = mounts.iter().map(|it| format!(" {flag} {}", name_in_command(&it.name())));
            self.plan.id.command("put") + &String::from_iter(each)
        };
        let mut text = format!("{}: {why}", describe(mounts));
        if let Some(cause) = search::before_live_advice(&text) {
            let live = put("--live-volume");
            text = format!("{cause}{live}, which is only safe if its files don't change");
        }
        // What a backup names can't be excluded.
        if self.plan.spec.volumes.is_empty() {
            text += &format!("; to leave it out: {}", put("--exclude-volume"));
        }
        text
    }
}
