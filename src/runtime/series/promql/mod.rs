//! PromQL, compatible with Prometheus.
//!
//! A query first lists the series that it needs, so that they can be fetched from several servers;
//! then it is evaluated over them. Each part is computed for all steps at once: labels are only
//! handled once for each series. Ranges and look-backs are open on the left, as since Prometheus 3.
//!
//! Start at `query` for queries and results, at `eval` for their evaluation. `range` has the range
//! functions, `instant` all others, `aggregate` the aggregations, `binary` the binary operators.
//! `guard` bounds a text before it is parsed, and `budget` everything after that.

mod aggregate;
mod binary;
mod eval;
mod guard;
mod histogram;
mod instant;
mod selections;
mod query;
mod range;

pub use self::query::{
    LOOKBACK_MS, Query, QueryData, QueryError, QueryResult, QuerySteps, Values, format_number,
};

#[cfg(test)]
mod tests;
