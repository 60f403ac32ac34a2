//! The leader's work on volumes: `listings` keeps their records current, and `moves` runs an
//! `attempt` for each move, which begins with an `inspection` and relays the data in `transfer`.
//! `staging` ends the staged copies of moves back, and `survey` finds the anonymous volumes that have
//! files. `operations` carries out restores, removals and recoveries.

mod attempt;
mod images;
mod inspection;
mod listings;
mod moves;
mod operations;
mod space;
mod staging;
mod survey;
mod transfer;

pub use self::images::move_image_warnings;
pub use self::inspection::{MoveInspection, inspect_move};
pub(crate) use self::listings::found_volume;
pub(crate) use self::listings::{VolumeListings, list};
pub(crate) use self::moves::VolumeMoves;
pub(crate) use self::operations::VolumeOperations;
pub use self::operations::{UploadError, relay_upload};
pub use self::space::free_volume_bytes;
pub use self::staging::{end_lost_move, lost_move_of};
pub(crate) use self::survey::DrainSurveys;
pub use self::survey::survey_node;
