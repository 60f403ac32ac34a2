//! Serves the command line of release 0.4.0, which can't read a backup with an unknown setting.
//!
//! Its `put` reads the settings, changes some, and sends all back. So it gets none of the later
//! ones, and they stay as they are in its `put`.

use axum::http::HeaderMap;

use crate::http::older_program::OlderProgram;
use crate::view::backup::{BackupRow, BackupSettings};

/// The settings that release 0.4.0 has of `older`, and the others of `later`.
pub(super) fn combine(older: BackupSettings, later: BackupSettings) -> BackupSettings {
    BackupSettings {
        keep_weekly: later.keep_weekly,
        keep_monthly: later.keep_monthly,
        keep_yearly: later.keep_yearly,
        live_volumes: later.live_volumes,
        exclude_volumes: later.exclude_volumes,
        before_timeout: later.before_timeout,
        ..older
    }
}

/// The row as the sender of these headers can read it.
pub(super) fn readable(mut row: BackupRow, headers: &HeaderMap) -> BackupRow {
    let Some(program) = OlderProgram::of(headers) else { return row };
    let settings = combine(row.settings.clone(), BackupSettings::default());
    if settings != row.settings {
        row.settings = settings;
        row.warnings.push(format!(
            "{program} can't show or change some settings of this backup, which stay in effect; \
             install the servers' release on this host"
        ));
    }
    row
}
