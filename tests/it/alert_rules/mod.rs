//! Rule files: evaluated on samples of the test's own (`harness`), compared with Prometheus, and in a
//! cluster.

mod cluster;
mod evaluation;
mod harness;
mod projects;
mod promtool;
