//! PromQL: questions for measurements, as Prometheus understands them.
//!
//! A question first says which series it needs, so that they can be asked for on several servers; then
//! it is answered from them. Each part is computed for all points in time at once: labels are only
//! handled once for each series. Ranges and look-backs are open on the left, as since Prometheus 3.
//!
//! Start at `query` for questions and answers, at `eval` for how they are computed. `range` has the
//! functions of ranges, `instant` all others, `aggregate` sums and the like, `binary` operators between
//! series. `guard` bounds a text before it is parsed, and `budget` everything after that.

mod aggregate;
mod binary;
mod eval;
mod guard;
mod histogram;
mod instant;
mod needs;
mod query;
mod range;

pub use self::query::{Answer, Data, LOOK_BACK_MS, Query, QueryError, Steps, Values, number};

#[cfg(test)]
mod tests;
