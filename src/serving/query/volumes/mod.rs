//! Volumes as the API shows them, and the warnings about them. Start at `records` for the status of a
//! copy or a job, and at `submission` for the warnings of a plan.
//!
//! May use only what the package shares.

pub mod choice;
mod constraints;
pub mod held;
pub mod history;
pub mod losses;
pub mod moves;
pub mod operations;
pub mod records;
pub mod recovery;
pub mod submission;
pub mod writers;
