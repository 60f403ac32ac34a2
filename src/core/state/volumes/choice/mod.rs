//! An operator's choice among the copies of a volume. It deletes nothing: the other copies keep
//! their records, so that they never expire, and can be chosen again.
//!
//! `members` finds what has to be chosen together, which needs all jobs and so is not done in
//! `apply`, and `scope` the replicas that keep other copies. The undo of a move shares `current` with
//! it. Start at `change`.

mod change;
mod current;
mod members;
mod older;
mod scope;

pub use self::change::CopyChoice;
pub use self::members::CopyChoiceError;
pub use self::older::OlderVolume;
