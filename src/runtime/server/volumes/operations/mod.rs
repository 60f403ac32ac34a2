//! The leader's work on the records of restores, removals and recoveries: `driver` makes attempts,
//! `write` gives one volume its data, and `steps` has what they share with an `upload`.

mod driver;
mod steps;
mod upload;
mod write;

pub(crate) use self::driver::VolumeOperations;
pub use self::upload::{UploadError, relay_upload};
