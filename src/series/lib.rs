//! What was measured, kept on the disk of a server: series of numbers on a common grid of 15 seconds,
//! and PromQL to ask for them.
//!
//! Nothing here enters the log. Start at `store` for how measurements are kept, at `block` for the
//! files, at `column` for how numbers get small, at `promql/mod` for questions.

use orch_ground::{disk, work};
use orch_model::limits;

mod batch;
mod block;
mod budget;
mod column;
mod found;
mod head;
mod labels;
pub mod names;
mod pattern;
mod points;
pub mod promql;
mod select;
mod store;
mod thin;

pub use self::batch::{Batch, BatchError, Group, Sample};
pub use self::budget::{Budget, BudgetError, QueryMemory};
pub use self::found::Found;
pub use self::labels::Labels;
pub use self::points::{Points, Row, Series};
pub use self::select::{Matcher, MatcherError, Selection};
pub use self::store::{Refused, Size, Store};

/// Milliseconds between two measurements: all agents measure at multiples of it.
pub const GRID_MS: i64 = 15_000;
