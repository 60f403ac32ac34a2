//! The flags of `orch backup put` for single volumes, and its warnings about volumes that are no
//! longer protected.

use std::collections::BTreeSet;

use clap::Args;

use crate::common::failure::Failure;
use crate::common::output::warn;
use crate::model::backups::MountName;
use crate::view::backups::{BackupRow, BackupSettings};
use crate::view::volumes::volume::{isolated_parts, matches_name};

#[derive(Debug, Args)]
pub(super) struct VolumeExceptionFlags {
    /// Read this volume without a local copy or a pause, apart from the others; repeatable
    #[arg(long, value_name = "NAME")]
    live_volume: Vec<String>,
    /// Leave out this volume, host path, or anonymous volume (JOB.REPLICA:/PATH); repeatable
    #[arg(long, value_name = "NAME")]
    exclude_volume: Vec<String>,
    /// End --live-volume or --exclude-volume for this volume; repeatable
    #[arg(long, value_name = "NAME")]
    include_volume: Vec<String>,
}

/// Removes the setting of a volume, and returns whether it had one.
fn remove(settings: &mut BackupSettings, project: &str, typed: &str) -> bool {
    let mount = project.parse().ok().and_then(|project| MountName::resolve(typed, &project));
    let (project, typed) = match &mount {
        Some(name) => (project, name.as_str()),
        None => typed.split_once('/').unwrap_or((project, typed)),
    };
    let lists = [&mut settings.live_volumes, &mut settings.exclude_volumes];
    let is_exact = lists.iter().any(|list| list.iter().any(|name| name == typed));
    let mut removed = 0;
    for list in lists {
        let before = list.len();
        list.retain(|name| {
            let is_own = isolated_parts(name).is_none_or(|(own, _)| own == project);
            if is_exact { name != typed } else { !(is_own && matches_name(name, project, typed)) }
        });
        removed += before - list.len();
    }
    removed > 0
}

impl VolumeExceptionFlags {
    pub(super) fn apply(self, settings: &mut BackupSettings, project: &str) -> Result<(), Failure> {
        for name in &self.include_volume {
            if !remove(settings, project, name) {
                return Err(Failure::usage(format!(
                    "--include-volume: {name} has no --live-volume or --exclude-volume; see: orch \
                     backup status"
                )));
            }
        }
        for name in self.live_volume.iter().chain(&self.exclude_volume) {
            remove(settings, project, name);
        }
        settings.live_volumes.extend(self.live_volume);
        settings.exclude_volumes.extend(self.exclude_volume);
        Ok(())
    }
}

fn is_live_for_several(row: &BackupRow) -> bool {
    row.settings.live && row.settings.volumes.len() != 1
}

fn names(row: &BackupRow) -> BTreeSet<&str> {
    let copies = row.volumes.iter().map(|one| &one.name);
    copies.chain(&row.settings.volumes).map(String::as_str).collect()
}

/// Warns of what a `put` has changed for volumes that it did not name.
pub(super) fn warn_of_changes(old: Option<&BackupRow>, new: &BackupRow) {
    if is_live_for_several(new) && !old.is_some_and(is_live_for_several) {
        warn(
            "--live applies to all volumes of this backup, and tears the snapshot of a database; \
             for one volume, use --live-volume NAME with --max-pause 30s",
        );
    }
    let Some(old) = old.filter(|old| old.settings.volumes != new.settings.volumes) else { return };
    let dropped = Vec::from_iter(names(old).difference(&names(new)).copied());
    if !dropped.is_empty() {
        warn(&format!(
            "--volume replaces the list, so this backup no longer saves {}; name all volumes in \
             one put",
            dropped.join(", ")
        ));
    }
}
