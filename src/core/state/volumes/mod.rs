//! Named volumes: which nodes have copies of them, and which copy each replica has.
//!
//! A record outlives jobs and nodes. Agents hold the data; the leader records what they list
//! (`change`). `binding` decides where a replica may run, `replicas` follows allocations, `moves`
//! takes copies to other nodes, and `recovery` makes the records after an upgrade or a restore.
//! `awaited` has the nodes that have yet to confirm those records, and `lost_writes` those that
//! they lack. `copies` has the states of a copy and the steps between them; `history` keeps where
//! it came from. An operator decides among several copies with `choice`, to which `advice` leads.
//! `losses` has the data that a new version would start without, by its `mounts`, and `writers` the
//! databases in volumes. `turns` keeps their writers first. `frameworks` and `system` cover the
//! jobs that no copy binds to a node. `stamps` notices a disk or a host that was rolled back.
//! `operations` has the restores, uploads, removals and recoveries. Start at `table`.
//!
//! `homes` keeps a replica with its host paths and anonymous volumes, and `choice/older` a service
//! from a volume that lacks its later writes.
//!
//! May use `allocations`.
//!
//! What always holds:
//! - No task starts on a new copy of a volume in place of a known one: `state/volumes/binding`
//!   chooses the node, and `agent/volumes/check` compares its identity and its stamp with the
//!   record. A stamp that is due goes only on the files that a move, a restore or a consent has
//!   named (`model/volumes/stamp`). A restore keeps the records.
//! - A volume that moves has one copy in its record at any time. The switch is one entry, and is
//!   refused if a replica may have run since the last pass began (`state/volumes/moves`). It is
//!   undone only if no task can have started on the new copies. A move back writes beside the
//!   outdated copy, which is only replaced after the switch (`agent/volumes/staging`).
//! - An operator's choice among copies deletes none (`state/volumes/choice`). A copy that returns
//!   after its replicas have continued without it awaits that choice (`state/volumes/copies`).
//! - A restore, upload, removal or recovery of volumes is in the log before an agent changes
//!   anything, and blocks every other use of them until that agent is known to have stopped. Its
//!   volumes are recorded together, and no job gets one whose outcome is unknown
//!   (`state/volumes/operations`). The agent runs one attempt at a time, and reports what it has
//!   changed (`agent/volumes/fence`).

mod advice;
mod awaited;
mod binding;
mod change;
mod choice;
mod copies;
mod frameworks;
mod history;
mod homes;
mod losses;
mod lost_writes;
mod mounts;
mod moves;
mod operations;
mod pinned;
mod recovery;
mod replicas;
mod stamps;
mod system;
mod table;
mod turns;
mod writers;

pub use self::binding::{VolumeWait, job_in_words};
pub use self::change::{FoundVolume, VolumeChange, VolumeListing};
pub use self::choice::{CopyChoice, CopyChoiceError, OlderVolume};
pub use self::copies::{AsideCause, CopyLoss, CopyState, HandoverTarget};
pub use self::history::{CopyEnd, CopyOrigin, CopyOriginKind, FormerCopy, SIZE_UNKNOWN};
pub(crate) use self::homes::PurgedDataTable;
pub use self::homes::{MountRecord, PurgedVolume};
pub use self::losses::{DataLoss, MountedData, nodes_in_words};
pub use self::mounts::MountStorage;
pub(crate) use self::mounts::StorageMount;
pub use self::moves::{MoveChange, MoveStep, STABLE_MIN};
pub use self::operations::{
    AnonymousMount, OperationChange, OperationFault, OperationKind, OperationOrder, OperationPhase,
    OperationProgress, OperationRecord, OperationResult, OperationSnapshot, OperationSource,
    OperationStep, OperationVolume, OperationVolumeStatus,
};
pub use self::stamps::import::ListedMark;
pub use self::table::{
    CopyId, CopyStatus, SavedCopy, Volume, VolumeCopy, VolumeTable, VolumeUser, VolumeWrite,
};
pub use self::writers::GuardedMount;
