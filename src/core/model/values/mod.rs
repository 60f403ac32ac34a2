//! Small values that several capabilities have: amounts, addresses, patterns, expressions,
//! schedules and texts.
//!
//! May use only what the package shares.

pub mod address;
pub mod checkout;
pub mod expression;
pub mod measured;
pub mod pattern;
pub mod problem;
pub mod raw_bytes;
pub mod resources;
pub mod schedule;
pub mod share;
pub mod small_map;
pub mod sparse;
pub mod text;
pub mod trace;
pub mod url;
pub mod validate;
pub mod work;
