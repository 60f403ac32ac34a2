//! Named volumes: which nodes have copies of them, and which copy each replica has.
//!
//! A record outlives jobs and nodes. Agents hold the data; the leader records what they list
//! (`change`). `binding` decides where a replica may run, `replicas` follows allocations, `moves`
//! takes copies to other nodes, and `recovery` makes the records after an upgrade or a restore.
//! `handover` covers the moves that those records lack. Start at `table`.

mod binding;
mod change;
mod handover;
mod moves;
mod recovery;
mod replicas;
mod table;

pub use self::binding::{CopyCondition, VolumeWait, job_in_words};
pub use self::change::{FoundVolume, VolumeChange, VolumeListing};
pub use self::handover::HandoverTarget;
pub use self::moves::{MoveChange, MoveStep};
pub use self::table::{
    CopyId, CopyStatus, Volume, VolumeCopy, VolumeTable, VolumeUser, VolumeWrite,
};
