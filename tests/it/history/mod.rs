//! What was measured and printed, and can be seen later.

mod advice;
mod bounds;
mod canaries;
mod incidents;
mod measured;
mod node_exporter;
mod output;
mod prometheus;
