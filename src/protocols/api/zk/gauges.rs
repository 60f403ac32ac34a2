//! Gauges of znodes, sessions and migrations, computed for each scrape.

use super::view;
use crate::model::time::Timestamp;
use crate::observe::metrics::Metrics;
use crate::state::State;
use crate::view::zk::{MigrationPhase, ZkImportRow};

fn number(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

/// Sets the gauges from the state; `now` is cluster time.
pub(crate) fn export_gauges(metrics: &Metrics, state: &State, now: Timestamp) {
    let tree = state.zk();
    let waiting = tree.waiting_sessions().count();
    let ephemeral = tree.ephemeral_count();
    for (gauges, label, count) in [
        (&metrics.zk_sessions, "active", tree.session_count() - waiting),
        (&metrics.zk_sessions, "waiting", waiting),
        (&metrics.zk_sessions, "revoked", tree.revoked().sessions().count()),
        (&metrics.zk_znodes, "ephemeral", ephemeral),
        (&metrics.zk_znodes, "other", tree.node_count() - ephemeral),
    ] {
        gauges.with_label_values(&[label]).set(number(count));
    }
    metrics.zk_data_bytes.set(number(tree.data_bytes()));
    for gauges in [
        &metrics.zk_migration_phase,
        &metrics.zk_migration_lag,
        &metrics.zk_migration_last_contact,
        &metrics.zk_migration_mismatches,
        &metrics.zk_migration_sessions,
    ] {
        gauges.reset();
    }
    for (name, import) in state.zk_imports().filter(|(_, import)| import.status.live) {
        of_migration(metrics, &view::import(name, import, tree, now));
    }
}

fn of_migration(metrics: &Metrics, row: &ZkImportRow) {
    let name = row.name.as_str();
    metrics.zk_migration_phase.with_label_values(&[name, row.phase.as_str()]).set(1);
    match (&row.phase, &row.clients) {
        (
            MigrationPhase::Copying
            | MigrationPhase::CatchingUp
            | MigrationPhase::Following
            | MigrationPhase::Stopped,
            _,
        ) => {
            let is_known = row.heard > 0 && row.phase != MigrationPhase::Stopped;
            let lag = if is_known { row.lag_transactions } else { None };
            for (gauges, value) in [
                (&metrics.zk_migration_lag, lag),
                (&metrics.zk_migration_last_contact, row.heard_ms_ago.map(|ms| ms / 1000)),
                (&metrics.zk_migration_mismatches, Some(row.mismatches)),
            ] {
                if let Some(value) = value {
                    gauges.with_label_values(&[name]).set(number(value));
                }
            }
        }
        (MigrationPhase::CutOver, Some(clients)) => {
            for (state, count) in [
                ("reconnected", clients.reconnected),
                ("waiting", clients.waiting),
                ("expired", clients.expired),
                ("ended", clients.ended),
            ] {
                metrics.zk_migration_sessions.with_label_values(&[name, state]).set(number(count));
            }
        }
        _ => {}
    }
}
