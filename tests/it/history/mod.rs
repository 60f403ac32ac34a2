//! What was measured and printed, and can be seen later.

mod bounds;
mod measured;
mod output;
mod prometheus;
