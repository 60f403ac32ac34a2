//! A server's time series database: samples on a common grid of 15 seconds, and PromQL to query
//! them.
//!
//! Nothing here enters the Raft log. Start at `store` for how samples are stored, at `block` for
//! the files, at `column` for their compression, at `promql/mod` for queries.
//!
//! All agents measure at the same moments. So a series stores only values, no timestamps, and the
//! values of many hosts can be added without interpolation.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use orch_env::{disk, work};

pub mod limits;
pub mod analysis;
mod batch;
mod block;
mod budget;
mod column;
mod series_set;
mod head;
pub mod job_label;
mod labels;
pub mod names;
mod pattern;
mod points;
pub mod promql;
pub mod re2;
pub mod recorded;
mod retention;
mod select;
mod store;
mod downsample;
pub mod varint;

pub use self::batch::{BatchError, Sample, SampleBatch, SampleGroup};
pub use self::budget::{BudgetError, QueryBudget, QueryMemory};
pub use self::labels::Labels;
pub use self::pattern::LabelPatternError;
pub use self::points::{Points, Rollup, Series};
pub use self::select::{Matcher, MatcherError, SeriesSelection};
pub use self::series_set::SeriesSet;
pub use self::store::{SeriesError, SeriesStore, StoreSize};

/// Milliseconds between two measurements: all agents measure at multiples of it.
pub const GRID_MS: i64 = 15_000;
