//! The types of volumes, their copies and moves.
//!
//! May use `values`, `images` and `projects`.

pub mod data;
pub mod directory;
pub mod moves;
pub mod stamp;
pub mod survey;
pub mod volume;
pub mod writers;
