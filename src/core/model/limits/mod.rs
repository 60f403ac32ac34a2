//! The limits that validation and `apply` need, named with their units.
//!
//! A number that limits what outside input can make the program store, send or wait for is a limit.
//! The others are in the `limits.rs` of the package that enforces them, or of the one that all their
//! users build on, so that a new one recompiles little.
//!
//! The manual's `limits.md` has a table for each section and a row for each constant, in the words
//! of its doc comment. That of a limit which users don't meet ends with the sentence "Internal."
//! A value is a whole number or a range of them; `BYTES` or `MS` in its name is the unit.

mod agents;
mod alerts;
mod git;
mod images;
mod jobs;
mod mesos;
mod migration;
mod servers;
mod sources;
mod topics;

pub use self::agents::*;
pub use self::alerts::*;
pub use self::git::*;
pub use self::images::*;
pub use self::jobs::*;
pub use self::mesos::*;
pub use self::migration::*;
pub use self::servers::*;
pub use self::sources::*;
pub use self::topics::*;
