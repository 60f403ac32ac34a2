//! Turns the data directory of a stopped server into a snapshot, for the command line.

use std::io;
use std::path::Path;

use crate::consensus::salvage::{MissingEntries, StoppedServer};
use crate::view::salvage::{MissingWrites, SalvageReport, SalvagedSnapshot};

/// Reads `data_dir` up to its last good entry, with temporary files below `scratch`.
///
/// # Errors
/// The directory is in use, unreadable, or of a newer release; the message names it.
pub fn salvage_snapshot(data_dir: &Path, scratch: &Path) -> io::Result<SalvagedSnapshot> {
    let server = StoppedServer::read(data_dir, scratch).map_err(io::Error::other)?;
    let mut bytes = Vec::new();
    orch_backup::write(&server.state, &mut bytes).map_err(io::Error::other)?;
    Ok(SalvagedSnapshot { bytes, report: report(&server) })
}

pub(super) fn report(server: &StoppedServer) -> SalvageReport {
    let own = server.identity.map(|identity| identity.server_id);
    let others = server.membership.nodes().filter(|(id, _)| Some(**id) != own);
    SalvageReport {
        missing: match server.missing {
            MissingEntries::Nothing => MissingWrites::Nothing,
            MissingEntries::From { index, count } => MissingWrites::Entries { from: index, count },
            MissingEntries::Everything => MissingWrites::Everything,
        },
        unconfirmed_entries: server.unconfirmed,
        other_servers: others.map(|(_, member)| member.name.clone()).collect(),
        damage: server.damage.clone(),
    }
}
