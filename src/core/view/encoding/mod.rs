//! How every value of the API is encoded: open enums, strict requests, times and errors.
//!
//! May use only what the package shares.

pub(crate) mod open_enum;
pub mod checkout;
pub mod problem;
pub mod strict;
pub mod time;
